//! This broker's own invitation, which a renewal replaces.
//!
//! A leaf broker stores the renewal that its parent has sent in the file `renewed-invitation`. A start uses the latest
//! invitation among the configured one, that file, and the broker's own [`renewals`].

use crate::invitation::{Invitation, SignedInvitation};
use crate::membership::renewals;
use crate::storage::data_dir::replace;
use bytes::Bytes;
use enroute_broker::Bound;
use enroute_filter::Event;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::watch;

/// The file in the data directory, with one line.
const FILE: &str = "renewed-invitation";

/// The invitation that this broker presents, if it has one.
#[derive(Debug, Default)]
pub(crate) struct OwnInvitation(watch::Sender<Option<Current>>);

#[derive(Debug)]
struct Current {
    signed: SignedInvitation,
    /// The filters that other brokers enforce.
    bound: Option<Arc<Bound>>,
}

impl OwnInvitation {
    pub(crate) fn new(signed: Option<SignedInvitation>) -> OwnInvitation {
        let own = OwnInvitation::default();
        if let Some(signed) = signed {
            own.replace(signed);
        }
        own
    }

    pub(crate) fn get(&self) -> Option<Invitation> {
        Some(self.0.borrow().as_ref()?.signed.invitation.clone())
    }

    /// The binary form, for a hello or a link state.
    pub(crate) fn bytes(&self) -> Option<Bytes> {
        Some(self.0.borrow().as_ref()?.signed.bytes.clone())
    }

    /// The filters that other brokers enforce, or `None` if the broker is unrestricted.
    pub(crate) fn bound(&self) -> Option<Arc<Bound>> {
        self.0.borrow().as_ref()?.bound.clone()
    }

    /// Whether other brokers reject an event of this broker.
    pub(crate) fn forbids(&self, event: &Event) -> bool {
        self.0.borrow().as_ref().and_then(|it| it.bound.as_ref()).is_some_and(|bound| !bound.may_publish(event))
    }

    pub(crate) fn replace(&self, signed: SignedInvitation) {
        self.0.send_replace(Some(Current { bound: signed.invitation.bound(), signed }));
    }

    /// Returns a receiver that is notified of each renewal.
    pub(crate) fn subscribe(&self) -> watch::Receiver<impl Sized + use<>> {
        self.0.subscribe()
    }
}

/// Stores a renewal. After a failure the broker still uses it, and its parent sends it again after the next start.
pub(crate) async fn store_renewal(dir: &Path, renewal: &SignedInvitation) {
    let (dir, line) = (dir.to_owned(), renewal.to_line() + "\n");
    if let Ok(Err(error)) = tokio::task::spawn_blocking(move || replace(&dir, FILE, line.as_bytes())).await {
        tracing::warn!(%error, "cannot store the renewed invitation, so it lasts only until the broker stops");
    }
}

/// The latest renewal of an invitation in a data directory. A damaged file must not keep an unattended site from
/// starting, so it only causes a warning.
pub(crate) fn stored_renewal(dir: &Path, current: &Invitation) -> Option<SignedInvitation> {
    let stored = renewals::read_file(&dir.join(FILE));
    if let Some(fault) = &stored.fault {
        tracing::warn!("ignoring the stored renewal: {fault}");
    }
    let all = stored.invitations.into_iter().chain(renewals::read_file(&dir.join(renewals::FILE)).invitations);
    all.filter(|it| it.invitation.renews(current)).max_by_key(|it| (it.invitation.since, it.invitation.until))
}
