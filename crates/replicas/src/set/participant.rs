//! A replica's part in Raft under one id.

use super::leader::Leading;
use super::plan;
use super::report::{self, Stage};
use super::supervisor::{Opened, Supervisor, TICK};
use crate::machine::{Machine, Members};
use crate::store::{Fault, Store};
use crate::types::{Member, Types};
use crate::{Error, ReplicaId};
use enroute_session::ReplicaRole;
use openraft::async_runtime::WatchReceiver;
use openraft::{Config, Instant as _, RaftMetrics, ServerState, SnapshotPolicy};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// A leader that no majority has confirmed for this long halts its node, and its followers are no longer ready.
pub(super) const MAJORITY_TIMEOUT: Duration = Duration::from_secs(2);
const PURGE_INTERVAL: Duration = Duration::from_secs(1);
const SCRUB_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
/// How long a replica waits for its set before it logs the reason.
const WARNING_DELAY: Duration = Duration::from_secs(5);
/// How long Raft may take to stop. It can be waiting for a full disk.
const RAFT_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) type Raft = openraft::Raft<Types, Machine>;

/// The reason why a replica has left Raft.
pub(super) enum End {
    Stopped,
    Damaged(String),
    /// See [`plan::is_abandoned`].
    Abandoned,
    Failed(Error),
}

/// The replica that runs the broker, as far as this one knows.
#[derive(PartialEq, Eq)]
enum Leader {
    Unknown,
    Local,
    Remote(String),
}

pub(super) struct Participant<'a> {
    pub(super) supervisor: &'a Supervisor,
    pub(super) store: &'a Store,
    pub(super) machine: &'a Machine,
    pub(super) raft: &'a Raft,
    /// Whether a scrub has verified the whole directory since the start.
    is_verified: AtomicBool,
}

fn raft_config() -> Config {
    Config {
        cluster_name: "enroute".to_owned(),
        heartbeat_interval: 100,
        election_timeout_min: 300,
        election_timeout_max: 600,
        enable_pre_vote: Some(true),
        quorum_loss_probe_interval: Some(1200),
        // A restarted leader must win an election, because it may have lost entries that it had sent but not synced.
        enable_leader_restore: Some(false),
        // A follower that was restored from a backup, against advice, is sent what it lacks. Otherwise it would stall
        // or crash the leader's replication. Damage never comes this far: a damaged replica changes its id.
        allow_log_reversion: Some(true),
        // The state machine decides when to take snapshots, and the store how much to purge.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        ..Config::default()
    }
}

impl Participant<'_> {
    /// Takes part in Raft until there is a reason to stop, and then closes the directory.
    pub(super) async fn run(supervisor: &Supervisor, (store, machine): Opened) -> End {
        let Supervisor { server, view, .. } = supervisor;
        let config = Arc::new(raft_config());
        let end =
            match Raft::new(store.id, config, server.dialer().network(), store.raft.clone(), machine.clone()).await {
                Ok(raft) => {
                    tracing::info!(id = %store.id, "replica started");
                    server.attach(store.id, raft.clone(), store.files.clone());
                    let is_verified = AtomicBool::new(false);
                    let end = Participant { supervisor, store: &store, machine: &machine, raft: &raft, is_verified }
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
            end = self.observe(&leading) => end,
            () = stopping => End::Stopped,
            end = self.form() => end,
            never = leading.lead() => match never {},
            never = self.take_snapshots() => match never {},
            never = self.purge() => match never {},
            error = self.scrub() => end_of(self.store, &error),
        }
    }

    pub(super) fn id(&self) -> ReplicaId {
        self.store.id
    }

    pub(super) fn metrics(&self) -> RaftMetrics<Types> {
        self.raft.metrics().borrow_watched().clone()
    }

    pub(super) fn is_disk_full(&self) -> bool {
        matches!(*self.store.faults().borrow(), Some(Fault::DiskFull))
    }

    /// Keeps this replica's report current, until Raft or the store fails.
    async fn observe(&self, leading: &Leading<'_>) -> End {
        let mut waiting = Waiting { since: Instant::now(), logged: None };
        let mut logged_leader = Leader::Unknown;
        loop {
            let metrics = self.metrics();
            if let Some(end) = fault_of(self.store) {
                return end;
            }
            if let Err(fatal) = &metrics.running_state {
                return end_of(self.store, fatal);
            }
            if let Some(original) = self.supervisor.view.original() {
                let damage = format!("its data is a copy of the replica at {original}");
                tracing::error!("this replica is damaged: {damage}");
                return End::Damaged(damage);
            }
            let heard = timeout(TICK, self.raft.with_raft_state(|state| state.vote_last_modified())).await;
            // Raft does not answer while it waits for the disk. The leader's report still counts then.
            let hears_leader = match heard {
                Ok(Ok(heard)) => heard.is_some_and(|heard| heard.elapsed() < MAJORITY_TIMEOUT),
                _ => report::leader(&self.supervisor.view.reports()).is_some(),
            };
            let leader = self.publish(&self.metrics(), leading, hears_leader);
            if leader != logged_leader {
                match &leader {
                    Leader::Local => tracing::info!(term = metrics.current_term, "this replica leads"),
                    Leader::Remote(leader) => tracing::info!(leader, "this replica follows"),
                    Leader::Unknown => tracing::info!("this replica has no leader"),
                }
            }
            waiting.update(self.supervisor, leader == Leader::Unknown);
            logged_leader = leader;
            tokio::time::sleep(TICK).await; // sleep: a majority is lost by the passing of time
        }
    }

    /// Updates this replica's report, and returns the leader.
    fn publish(&self, metrics: &RaftMetrics<Types>, leading: &Leading<'_>, hears_leader: bool) -> Leader {
        let (view, id, membership) = (&self.supervisor.view, self.id(), &metrics.membership_config);
        let stage = plan::stage_of(metrics, self.store.holds_converted_log);
        let address_of = |id: &ReplicaId| membership.get_node(id).map(|member| member.address.clone());
        let voters = membership.get_joint_config().last().into_iter().flatten();
        let voters: BTreeMap<String, ReplicaId> = voters.filter_map(|id| Some((address_of(id)?, *id))).collect();
        let leadership = leading.describe(metrics);

        let reports = view.reports();
        self.machine.set_members(Members { format: plan::common_format(membership, &reports) });
        let reported = report::leader(&reports).filter(|(_, leader)| leader.id != Some(id));
        let followed = metrics.current_leader.filter(|leader| *leader != id && hears_leader);
        let is_voter = voters.values().any(|voter| *voter == id);
        let leader = match followed.as_ref().and_then(address_of) {
            _ if leadership.is_some() => Leader::Local,
            Some(address) if stage == Stage::Formed => Leader::Remote(address),
            // A replica that is not a member yet hears no heartbeats.
            _ => reported.filter(|_| !is_voter).map_or(Leader::Unknown, |(address, _)| Leader::Remote(address.clone())),
        };
        let reported = reported.and_then(|(_, leader)| Some((leader, leader.leadership.as_ref()?)));
        let was_removed = reported.is_some_and(|(_, state)| state.lag.iter().all(|(member, _)| *member != id));
        let role = match (stage, &leader) {
            (Stage::Formed, Leader::Local) => ReplicaRole::Leader,
            (Stage::Formed, Leader::Remote(_)) if is_voter => ReplicaRole::Follower,
            (Stage::Formed, Leader::Unknown) if is_voter && !was_removed => ReplicaRole::Candidate,
            _ if followed.is_some() => ReplicaRole::Learner,
            _ => ReplicaRole::Joining,
        };
        let has_caught_up = match role {
            ReplicaRole::Leader => self.machine.has_begun(),
            ReplicaRole::Follower => {
                let is_settled = metrics.committed_membership_config.voter_ids().any(|voter| voter == id)
                    && membership.get_joint_config().len() == 1;
                is_settled && reported.is_some_and(|(_, state)| state.in_sync.contains(&id))
            }
            _ => false,
        };
        let disk_full = self.is_disk_full();
        view.update(|own| {
            own.id = Some(id);
            own.stage = stage;
            own.role = role;
            own.ready = has_caught_up && self.is_verified.load(Ordering::Relaxed) && !disk_full && !own.stopping;
            own.term = metrics.current_term;
            own.applied = metrics.last_applied.map_or(0, |applied| applied.index);
            own.voters = voters;
            own.membership_index = membership.log_id().map_or(0, |entry| entry.index);
            own.leadership = leadership;
            own.disk_full = disk_full;
        });
        if stage == Stage::Formed || leader != Leader::Local { leader } else { Leader::Unknown }
    }

    /// Founds the set if that falls to this replica. Returns only if the replica must start again.
    async fn form(&self) -> End {
        let view = &self.supervisor.view;
        loop {
            tokio::time::sleep(TICK).await; // sleep: polls the answers to the probes
            let (own, reports, addresses) = (view.own(), view.reports(), &view.set.addresses);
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
                // `observe` reports why Raft has stopped.
                return std::future::pending().await;
            }
        }
    }

    async fn purge(&self) -> Infallible {
        loop {
            tokio::time::sleep(PURGE_INTERVAL).await; // sleep: the limit moves with the log and with retention
            if let Some(index) = self.store.purge_index() {
                let _ = self.raft.trigger().purge_log(index).await;
            }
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
            self.is_verified.store(true, Ordering::Relaxed);
            tokio::time::sleep(SCRUB_INTERVAL).await; // sleep: the schedule of the scrub
        }
    }
}

/// Whether this replica leads, and a majority has recently confirmed that.
pub(super) fn has_majority(metrics: &RaftMetrics<Types>) -> bool {
    metrics.state == ServerState::Leader
        && metrics.last_quorum_acked.is_some_and(|confirmed| confirmed.elapsed() < MAJORITY_TIMEOUT)
}

fn fault_of(store: &Store) -> Option<End> {
    match store.faults().borrow().clone()? {
        Fault::DiskFull => None,
        Fault::Damaged(damage) => Some(End::Damaged(damage)),
        Fault::Failed(failure) => Some(End::Failed(Error::Set(format!("the replica's storage has failed: {failure}")))),
    }
}

/// Explains an error by the store's fault, if there is one, because openraft reduces storage errors to text.
fn end_of(store: &Store, error: &dyn std::error::Error) -> End {
    fault_of(store).unwrap_or_else(|| End::Failed(Error::Set(format!("the replica has failed: {error}"))))
}

/// Logs why the broker is unavailable, once for each cause.
struct Waiting {
    since: Instant,
    logged: Option<String>,
}

impl Waiting {
    fn update(&mut self, supervisor: &Supervisor, is_waiting: bool) {
        if !is_waiting {
            *self = Waiting { since: Instant::now(), logged: None };
        } else if self.since.elapsed() > WARNING_DELAY {
            self.since = Instant::now();
            let problems = supervisor.view.set_status().problems;
            let causes = problems.iter().map(|problem| problem.cause.as_str()).collect::<Vec<_>>().join("; ");
            // A replica that was moved away is no longer a problem of the set.
            let causes =
                if causes.is_empty() { supervisor.view.own_status().problem.unwrap_or_default() } else { causes };
            if !causes.is_empty() && self.logged.as_ref() != Some(&causes) {
                tracing::warn!("{causes}");
                self.logged = Some(causes);
            }
        }
    }
}
