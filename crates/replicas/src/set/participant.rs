//! A replica's part in Raft under one id.

use super::leader::Leading;
use super::observer::Observer;
use super::plan;
use super::report::Stage;
use super::supervisor::{Opened, Supervisor, TICK};
use super::timers::{HEARTBEAT_INTERVAL, Timers};
use crate::machine::Machine;
use crate::net::{Feeds, Network};
use crate::store::{Fault, LogKind, Store};
use crate::types::{LogEnd, Member, Types};
use crate::{Error, ReplicaId};
use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, RaftMetrics, ServerState};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::timeout;

const PURGE_INTERVAL: Duration = Duration::from_millis(250);
const SCRUB_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
/// How long Raft may take to stop. It can be waiting for a full disk.
const RAFT_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) type Raft = openraft::Raft<Types, Machine>;

/// The reason why a replica has left Raft.
pub(super) enum End {
    Stopped,
    Damaged(String),
    /// See [`plan::is_abandoned`].
    Abandoned,
    /// Its log diverges from that of the majority.
    Outvoted,
    /// It returns at once, with these timers.
    Retimed(Timers),
    Failed(Error),
}

pub(super) struct Participant<'a> {
    pub(super) supervisor: &'a Supervisor,
    pub(super) store: &'a Store,
    pub(super) machine: &'a Machine,
    pub(super) raft: &'a Raft,
    pub(super) feeds: &'a Feeds,
    pub(super) timers: Timers,
}

impl Participant<'_> {
    /// Takes part in Raft until there is a reason to stop, and then closes the directory.
    pub(super) async fn run(supervisor: &Supervisor, (store, machine): Opened) -> End {
        let Supervisor { server, view, .. } = supervisor;
        server.set_lineage(machine.lineage());
        server.require_log(Some(LogEnd::UNKNOWN));
        let timers = view.timers();
        let config = Arc::new(timers.raft_config());
        let feeds = Arc::new(Feeds::default());
        let network = Network::new(server.dialer(), feeds.clone(), supervisor.disk.limits.append_window);
        let end = match Raft::new(store.id, config, network, store.raft.clone(), machine.clone()).await {
            Ok(raft) => {
                tracing::info!(id = %store.id, "replica started");
                let end =
                    Participant { supervisor, store: &store, machine: &machine, raft: &raft, feeds: &feeds, timers }
                        .serve()
                        .await;
                server.detach();
                view.close(None);
                let _ = timeout(RAFT_SHUTDOWN_TIMEOUT, raft.shutdown()).await;
                end
            }
            Err(fatal) => end_of(&store, &fatal),
        };
        machine.close().await;
        store.close().await;
        if matches!(end, End::Stopped)
            && view.announce_stop(&server.dialer(), store.id, store.raft.last().map(Into::into)).await
            && store.faults().borrow().is_none()
            && let Err(error) = supervisor.disk.run(move || store.mark_complete()).await
        {
            tracing::warn!(%error, "if this replica is detached, it will report a gap although it lacks nothing");
        }
        end
    }

    async fn serve(&self) -> End {
        // The metrics show an empty replica until Raft's task has run once.
        if let Err(fatal) = self.raft.is_initialized().await {
            return end_of(self.store, &fatal);
        }
        let leading = Leading::new(self);
        let stopping = async {
            self.supervisor.stop.cancelled().await;
            self.supervisor.view.update(|own| own.stopping = true);
            leading.hand_over().await;
        };
        tokio::select! {
            biased;
            end = Observer::new(self, &leading).run() => end,
            never = self.accept_messages() => match never {},
            never = self.send_heartbeats() => match never {},
            () = stopping => End::Stopped,
            end = self.form() => end,
            never = leading.lead() => match never {},
            never = self.take_snapshots() => match never {},
            never = self.purge(&leading) => match never {},
            error = self.scrub() => end_of(self.store, &error),
        }
    }

    pub(super) fn id(&self) -> ReplicaId {
        self.store.id
    }

    pub(super) fn metrics(&self) -> RaftMetrics<Types> {
        self.raft.metrics().borrow_watched().clone()
    }

    /// Whether this replica leads, and a majority has recently confirmed that.
    pub(super) fn has_majority(&self, metrics: &RaftMetrics<Types>) -> bool {
        metrics.state == ServerState::Leader
            && metrics.last_quorum_acked.is_some_and(|confirmed| confirmed.elapsed() < self.timers.majority())
    }

    /// Accepts Raft's messages, except while the Raft log has stalled. A leader's retries would then fill the memory.
    async fn accept_messages(&self) -> Infallible {
        let Supervisor { server, disk, .. } = self.supervisor;
        let wait_for = async |is_stalled: bool| {
            while (disk.monitor.wait_of(LogKind::Raft) > disk.monitor.stall_limit()) != is_stalled {
                tokio::time::sleep(TICK).await; // sleep: a disk stalls by the passing of time
            }
        };
        loop {
            server.attach(self.id(), self.raft.clone(), self.store.files.clone());
            wait_for(true).await;
            tracing::warn!("the disk does not complete a write; this replica neither votes nor stores until it does");
            server.detach();
            wait_for(false).await;
            tracing::info!("the disk works again");
        }
    }

    async fn send_heartbeats(&self) -> Infallible {
        loop {
            if self.raft.metrics().borrow_watched().state == ServerState::Leader {
                let _ = self.raft.trigger().heartbeat().await;
            }
            tokio::time::sleep(HEARTBEAT_INTERVAL).await; // sleep: the schedule of the heartbeats
        }
    }

    /// Founds the set if that falls to this replica. Returns only if the replica must start again.
    async fn form(&self) -> End {
        let view = &self.supervisor.view;
        loop {
            tokio::time::sleep(TICK).await; // sleep: polls the answers to the probes
            let own = view.own();
            let reports = view.reports();
            let addresses = &view.set.addresses;
            match own.stage {
                Stage::Empty | Stage::Converted => {
                    let address =
                        addresses.iter().find(|address| reports.get(*address).is_some_and(|at| at.id == own.id));
                    if let Some(address) = address
                        && plan::founder(addresses, view.set.converted, &reports) == Ok(self.id())
                    {
                        let founder = BTreeMap::from([(self.id(), Member { address: address.clone() })]);
                        match self.raft.initialize(founder).await {
                            Ok(()) => tracing::info!("all replicas have answered; forming the set"),
                            Err(error) => tracing::debug!(%error, "cannot found the set"),
                        }
                    }
                }
                // The copies of a converted log are kept, because they may be the only ones.
                Stage::Forming { .. } if !view.set.converted && plan::is_abandoned(addresses, &reports) => {
                    return End::Abandoned;
                }
                Stage::Formed if own.id.is_some() => return std::future::pending().await,
                Stage::Forming { .. } | Stage::Formed => {}
            }
        }
    }

    async fn take_snapshots(&self) -> Infallible {
        loop {
            self.machine.snapshot_due().await;
            if self.raft.trigger().snapshot().await.is_err() {
                // The observer reports why Raft has stopped.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Frees the disk space and the memory of the entries that are no longer needed.
    async fn purge(&self, leading: &Leading<'_>) -> Infallible {
        loop {
            tokio::time::sleep(PURGE_INTERVAL).await; // sleep: the limit moves with the log and with retention
            let replicated = leading.replicated_upto();
            if let Some(index) = self.store.purge_index(replicated) {
                let _ = self.raft.trigger().purge_log(index).await;
            }
            self.feeds.set_cutoff(self.store.cutoff_index(replicated));
            if let Some(applied) = self.metrics().last_applied {
                self.store.raft.evict(applied.index.min(replicated));
            }
            self.supervisor.view.set_buffered_bytes(self.store.raft.cached_bytes() + self.machine.queued_bytes());
        }
    }

    /// Verifies the directory at the start and then daily, until that fails.
    async fn scrub(&self) -> Error {
        /// Stops a scrub that is in progress.
        struct StopOnDrop(Arc<AtomicBool>);
        impl Drop for StopOnDrop {
            fn drop(&mut self) {
                self.0.store(true, Ordering::Relaxed);
            }
        }
        let stop = StopOnDrop(Arc::default());
        loop {
            let (store, stop) = (self.store.clone(), stop.0.clone());
            if let Err(error) = self.supervisor.disk.run(move || store.scrub(&stop)).await {
                return error;
            }
            *self.supervisor.verified.lock() = Some(self.id());
            tokio::time::sleep(SCRUB_INTERVAL).await; // sleep: the schedule of the scrub
        }
    }
}

pub(super) fn fault_of(store: &Store) -> Option<End> {
    match store.faults().borrow().clone()? {
        Fault::DiskFull => None,
        Fault::Damaged(damage) => Some(End::Damaged(damage)),
        Fault::Diverged => Some(End::Outvoted),
        Fault::Failed(failure) => Some(End::Failed(Error::Set(format!("the replica's storage has failed: {failure}")))),
    }
}

/// Explains an error by the store's fault, if there is one, because openraft reduces storage errors to text.
pub(super) fn end_of(store: &Store, error: &dyn std::error::Error) -> End {
    fault_of(store).unwrap_or_else(|| End::Failed(Error::Set(format!("the replica has failed: {error}"))))
}
