//! Stores and enforces the revocations that reach this broker.

use crate::NodeError;
use crate::channels::event_loop::{ControlInput, CoreHandle};
use crate::invitation::{REVOCATION, Revocation};
use crate::security::admission::Admission;
use crate::storage::data_dir::read_if_exists;
use crate::storage::file_writer::FileWriter;
use crate::storage::replication::ReplicatedFiles;
use enroute_filter::Event;
use libp2p::PeerId;
use parking_lot::Mutex;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::SetOnce;

/// The file in the data directory, with one revocation per line.
const FILE: &str = "revocations";
const REMEDY: &str = "Restore the file, or delete it so that the broker fetches the revocations from its neighbours";

/// Keeps the stored list of revocations and the connected peers consistent with the [`Admission`].
pub(crate) struct Revocations {
    peer: PeerId,
    admission: Arc<Admission>,
    core: CoreHandle,
    replicated_files: Option<ReplicatedFiles>,
    /// Held while the list is changed and stored, so that an older list never replaces a newer one.
    storing: Mutex<()>,
    /// Set once the node's own client has subscribed to the revocations that are published here.
    pub(crate) followed: SetOnce<()>,
}

/// Logs and returns the problem of an unattended broker that has started with a damaged file.
pub(crate) fn damage_problem(file: &Path) -> enroute_types::Problem {
    let cause = format!(
        "{} was damaged at the start, so revoked peers may be admitted until another broker has sent its revocations",
        file.display()
    );
    tracing::warn!("{cause}");
    let remedy = "restart the broker after it has had a link; if this remains, remove the invalid lines, and the \
                  file only if it has no others";
    enroute_types::Problem::new("revocations_damaged", cause, remedy)
}

impl Revocations {
    pub(crate) fn new(
        peer: PeerId,
        admission: Arc<Admission>,
        core: CoreHandle,
        replicated_files: Option<ReplicatedFiles>,
    ) -> Revocations {
        Revocations { peer, admission, core, replicated_files, storing: Mutex::default(), followed: SetOnce::new() }
    }

    /// Loads the stored revocations. An unreadable file is an error, because ignoring it would admit revoked peers.
    /// Its valid lines apply nevertheless.
    pub(crate) fn load(&self, dir: &Path) -> Result<(), NodeError> {
        let path = dir.join(FILE);
        let admission = &self.admission;
        let stored =
            self.replicated_files.as_ref().map_or_else(|| read_if_exists(&path), |files| Ok(files.get(FILE)))?;
        let Some(bytes) = stored else { return Ok(()) };
        // The file is only ever written with a revocation in it.
        if bytes.is_empty() {
            return Err(NodeError::Damaged { path, reason: format!("it is empty. {REMEDY}") });
        }
        let mut first_invalid = None;
        for (number, line) in (1..).zip(String::from_utf8_lossy(&bytes).lines()) {
            if admission.revoke(line).is_none() && !line.trim().is_empty() && Revocation::verify(line).is_none() {
                first_invalid.get_or_insert(number);
            }
        }
        let Some(number) = first_invalid else { return Ok(()) };
        Err(NodeError::Damaged { path, reason: format!("line {number} is not a valid revocation. {REMEDY}") })
    }

    /// Refuses a client's event that looks like a revocation but would have no effect at this broker. It adds a
    /// valid one to `revocations`, for [`Revocations::prepare`].
    #[inline(never)]
    pub(crate) fn check_published(&self, event: &Event, revocations: &mut Vec<Event>) -> Result<(), String> {
        let Some(value) = event.get(REVOCATION) else { return Ok(()) };
        let admission = &self.admission;
        let line = value.as_str().unwrap_or_default();
        // Brokers pass revocations on in the payload.
        if line.is_empty() && !event.payload().is_empty() {
            return Ok(());
        }
        let Some(Revocation { network, .. }) = Revocation::verify(line) else {
            return Err(
                "the revocation is invalid or incomplete: publish the output of `enroute network revoke`".into()
            );
        };
        match admission.network() {
            _ if admission.trusts(network) => {
                revocations.push(event.clone());
                Ok(())
            }
            Some(own) => Err(format!(
                "the revocation is signed by network {network}, but this broker belongs to network {own}: check \
                 --network-key and --broker"
            )),
            None => Err(format!(
                "this broker is not in a closed network, so it cannot enforce a revocation: publish it at a broker of \
                 network {network}, or remove the peer from `allow`"
            )),
        }
    }

    /// Waits until the revocations that a client publishes cannot miss this broker. A replicated broker enforces and
    /// replicates them first. The events get their receipts only afterwards. Returns false if the node has stopped.
    pub(crate) async fn prepare(&self, events: Vec<Event>) -> bool {
        let Some(files) = &self.replicated_files else {
            self.followed.wait().await;
            return true;
        };
        let (peers, stored) = {
            let _guard = self.storing.lock();
            let peers = events.iter().flat_map(|event| add_new(&self.admission, event).0).collect();
            // A revocation that is known may still be on its way to the other replicas, so the list is always stored.
            let lines = self.admission.revocations();
            (peers, (!lines.is_empty()).then(|| files.write(FILE, to_text(&lines))))
        };
        self.disconnect(peers).await;
        match stored {
            Some(stored) => stored.await.is_ok(),
            None => true,
        }
    }

    /// Stores and enforces the new revocations in an event, and returns their lines.
    pub(crate) async fn apply(&self, event: &Event, file_writer: Option<&FileWriter>) -> Vec<String> {
        let admission = &self.admission;
        let (peers, lines) = {
            let _guard = self.storing.lock();
            let (peers, lines) = add_new(admission, event);
            if let Some(file_writer) = file_writer.filter(|_| !peers.is_empty()) {
                file_writer.write((FILE, to_text(&admission.revocations())));
            }
            (peers, lines)
        };
        self.disconnect(peers).await;
        lines
    }

    async fn disconnect(&self, revoked: Vec<PeerId>) {
        for peer in revoked {
            super::roster::revoked(&self.core, &self.admission, peer).await;
            if peer == self.peer {
                tracing::warn!("the network has revoked this broker's earlier invitations");
            } else if self.admission.must_disconnect(&peer) {
                tracing::warn!(%peer, "the network has revoked the invitation of a peer");
                let _ = self.core.control.send(ControlInput::Evict(peer)).await;
            } else {
                tracing::warn!(%peer, "a revoked peer stays connected, because it has a newer invitation");
            }
        }
    }
}

/// Adds the revocations in an event to the list, and returns the peers and the lines of those that are new.
fn add_new(admission: &Admission, event: &Event) -> (Vec<PeerId>, Vec<String>) {
    let payload = event.payload();
    let own = event.get(REVOCATION).and_then(|value| value.as_str());
    let lines = own.into_iter().chain(std::str::from_utf8(&payload).unwrap_or_default().lines());
    lines.filter_map(|line| Some((admission.revoke(line)?, line.trim().to_owned()))).unzip()
}

pub(crate) fn to_text(lines: &[String]) -> String {
    lines.iter().flat_map(|line| [line, "\n"]).collect()
}
