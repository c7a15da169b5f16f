//! The duties of a leader: it runs the broker, keeps three voters in the set, and hands over when it cannot go on.

use super::deficits::Deficits;
use super::file::REPLICAS;
use super::participant::Participant;
use super::plan::{self, Situation, Step};
use super::report::{Leadership, Report};
use super::rollback;
use super::supervisor::TICK;
use super::tenure::Tenure;
use crate::ReplicaId;
use crate::types::{Member, Types};
use openraft::async_runtime::WatchReceiver;
use openraft::{ChangeMembers, Instant as _, LogIdOptionExt, Precondition, RaftMetrics, ServerState};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// How long a leader waits for a change of membership before it decides again.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which a leader compares the growth of its log with what the members have received.
const PACE_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct Leading<'a> {
    replica: &'a Participant<'a>,
    /// The number of committed entries at each tick within the maximum lag, oldest first.
    commits: Mutex<VecDeque<(Instant, u64)>>,
    deficits: Mutex<Deficits>,
    /// Halts the node of the latest tenure.
    halt: Mutex<CancellationToken>,
    /// Held during a transfer of leadership, in which no tenure begins and this replica does not campaign.
    handover: tokio::sync::Mutex<()>,
}

impl<'a> Leading<'a> {
    pub(super) fn new(replica: &'a Participant<'a>) -> Leading<'a> {
        let deficits = Mutex::new(Deficits::new(replica.supervisor.disk.limits.deficit_bytes));
        Leading { replica, commits: Mutex::default(), deficits, halt: Mutex::default(), handover: Default::default() }
    }

    /// Does a leader's work whenever this replica leads. Dropping the future halts the node.
    pub(super) async fn lead(&self) -> Infallible {
        tokio::select! {
            biased;
            never = self.run_tenures() => never,
            never = self.manage_members() => never,
            never = self.avoid_bad_disk() => never,
            never = self.find_slow_members() => never,
        }
    }

    /// Returns what the leader knows about the members, or `None` if this replica does not lead.
    pub(super) fn describe(&self, metrics: &RaftMetrics<Types>) -> Option<Leadership> {
        let mut commits = self.commits.lock();
        commits.push_back((Instant::now(), metrics.local_committed.next_index()));
        while commits.front().is_some_and(|(sampled, _)| sampled.elapsed() > self.replica.timers.max_lag()) {
            commits.pop_front();
        }
        if !self.replica.has_majority(metrics) {
            return None;
        }
        let required = commits.front().map_or(0, |(_, committed)| *committed).max(1);
        let length = metrics.last_log_index.map_or(0, |index| index + 1);
        let mut too_slow = self.deficits.lock().too_slow();
        too_slow.extend(self.replica.feeds.cut_off_members());
        let mut state = Leadership { too_slow, settled: is_settled(metrics), ..Leadership::default() };
        for (id, matched) in metrics.replication.iter().flatten() {
            let answered = metrics.heartbeat.as_ref().and_then(|answers| *answers.get(id)?);
            let responds = answered.is_some_and(|answered| answered.elapsed() < self.replica.timers.majority());
            if *id == metrics.id || (responds && matched.next_index() >= required) {
                state.in_sync.insert(*id);
            }
            state.lag.push((*id, if *id == metrics.id { 0 } else { length.saturating_sub(matched.next_index()) }));
        }
        Some(state)
    }

    /// The last index that all members which are in sync have. It has no limit if this replica does not lead.
    pub(super) fn replicated_upto(&self) -> u64 {
        let metrics = self.replica.metrics();
        let in_sync = self.describe(&metrics).map(|state| state.in_sync).unwrap_or_default();
        let members = metrics.replication.iter().flatten().filter(|(id, _)| in_sync.contains(id));
        members.filter_map(|(_, matched)| matched.index()).min().unwrap_or(u64::MAX)
    }

    async fn run_tenures(&self) -> Infallible {
        let Participant { supervisor, machine, raft, .. } = self.replica;
        loop {
            self.wait_until(|metrics| self.replica.has_majority(metrics) && self.may_begin(metrics)).await;
            let term = self.replica.metrics().current_term;
            let view = &supervisor.view;
            let (halt, released) = (CancellationToken::new(), CancellationToken::new());
            *self.halt.lock() = halt.clone();
            let halt_on_drop = halt.clone().drop_guard();
            let deposed =
                self.wait_until(|metrics| metrics.current_term != term || !self.replica.has_majority(metrics));
            let live = async {
                let released = released.clone().drop_guard();
                let clock = plan::agreed_clock(self.replica.id(), (view.clock)(), &view.reports())?;
                let storage = machine.begin_tenure(raft, clock, halt.clone()).await?;
                let (losses, storage) = (storage.losses(), Some(storage));
                let tenure = Tenure { view: view.clone(), storage, halt: halt.clone(), _released: released };
                supervisor.tenures.send(Ok(tenure)).ok()?;
                rollback::record_losses(view, losses).await;
                std::future::pending::<Option<()>>().await
            };
            tokio::select! {
                biased;
                () = deposed => match self.replica.metrics().state {
                    ServerState::Leader => tracing::warn!("no majority of the replicas answers; stopping the broker"),
                    _ => tracing::info!("this replica no longer leads; stopping the broker"),
                },
                () = halt.cancelled() => {}
                _ = live => {}
            }
            drop(halt_on_drop);
            released.cancelled().await;
            tokio::time::sleep(TICK).await; // sleep: a refused beginning is repeated after a pause
        }
    }

    /// The broker first starts when the set has three voters, so that nothing is acknowledged by the founder alone.
    fn may_begin(&self, metrics: &RaftMetrics<Types>) -> bool {
        let configs = metrics.committed_membership_config.get_joint_config();
        configs.first().is_some_and(|voters| voters.len() >= REPLICAS)
            && !self.replica.supervisor.stop.is_cancelled()
            && !self.replica.supervisor.view.own().disk_stalled
            && !self.is_handing_over()
    }

    pub(super) fn is_handing_over(&self) -> bool {
        self.handover.try_lock().is_err()
    }

    async fn wait_until(&self, condition: impl Fn(&RaftMetrics<Types>) -> bool) {
        let mut changes = self.replica.raft.server_metrics();
        while !condition(&self.replica.metrics()) {
            if let Ok(Err(_)) = timeout(TICK, changes.changed()).await {
                // Raft has stopped, which ends the participant.
                std::future::pending::<()>().await;
            }
        }
    }

    async fn manage_members(&self) -> Infallible {
        let Participant { supervisor, raft, .. } = self.replica;
        loop {
            tokio::time::sleep(TICK).await; // sleep: polls the answers to the probes
            let metrics = self.replica.metrics();
            let Some(Leadership { in_sync, .. }) = self.describe(&metrics) else { continue };
            let membership = &metrics.membership_config;
            if membership.log_id() != metrics.committed_membership_config.log_id() {
                continue;
            }
            if membership.voter_ids().count() == 1 && metrics.purged.is_none() {
                // A converted log is not in the Raft log. Purging makes the learners fetch it as a snapshot.
                let _ = match metrics.snapshot {
                    Some(snapshot) => raft.trigger().purge_log(snapshot.index).await,
                    None if metrics.last_applied.is_some() => raft.trigger().snapshot().await,
                    None => Ok(()),
                };
                continue;
            }
            let view = &supervisor.view;
            let situation = Situation {
                own: metrics.id,
                membership,
                file: &view.set.addresses,
                reports: &view.reports(),
                in_sync: &in_sync,
                relocate: view.requested_move(),
            };
            if let Some(step) = situation.next_step() {
                self.take(step, &metrics).await;
            }
        }
    }

    async fn take(&self, step: Step, metrics: &RaftMetrics<Types>) {
        let membership = &metrics.membership_config;
        let (change, outcome) = match step {
            Step::HandOver => return self.hand_over().await,
            Step::AddLearner(id, member) => {
                let outcome = format!("replica {id} at {} is catching up", member.address);
                (ChangeMembers::AddNodes(BTreeMap::from([(id, member)])), outcome)
            }
            Step::RemoveLearner(id) => (
                ChangeMembers::RemoveNodes(BTreeSet::from([id])),
                format!("replica {id} has left before it could vote"),
            ),
            Step::Readdress(moved) => {
                let outcome = format!("replicas have moved to new addresses: {moved:?}");
                let members = moved.into_iter().map(|(address, id)| (id, Member { address }));
                (ChangeMembers::SetNodes(members.collect()), outcome)
            }
            Step::SetVoters(voters) => {
                let outcome = match membership.voter_ids().find(|id| !voters.contains(id)) {
                    Some(id) => format!("replaced replica {id}; the voters are {voters:?}"),
                    None => format!("the set has formed; the voters are {voters:?}"),
                };
                (ChangeMembers::ReplaceAllVoters(voters), outcome)
            }
        };
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *membership.log_id() };
        match timeout(CHANGE_TIMEOUT, self.replica.raft.change_membership_if(change, false, [unchanged])).await {
            Ok(Ok(_)) => tracing::info!("{outcome}"),
            Ok(Err(error)) => tracing::debug!(%error, "a change of membership was refused"),
            Err(_) => tracing::debug!("a change of membership is taking long"),
        }
    }

    async fn find_slow_members(&self) -> Infallible {
        let Participant { supervisor, store, feeds, .. } = self.replica;
        loop {
            let appended_before = store.raft.appended_bytes();
            tokio::time::sleep(PACE_INTERVAL).await; // sleep: the sampling interval
            let Leadership { in_sync, lag, .. } = self.describe(&self.replica.metrics()).unwrap_or_default();
            let mut behind: Vec<ReplicaId> = lag.iter().map(|(id, _)| *id).filter(|id| !in_sync.contains(id)).collect();
            feeds.forget_caught_up(&behind);
            // A member that is down receives nothing, whatever its link.
            behind.retain(|id| supervisor.view.reports().values().any(|it| it.id == Some(*id) && it.is_working()));
            let appended = store.raft.appended_bytes() - appended_before;
            self.deficits.lock().update(&behind, appended, &feeds.take_delivered());
        }
    }

    /// A leader whose disk is full or has stalled hands over if another can lead. Otherwise it goes on serving what it can.
    async fn avoid_bad_disk(&self) -> Infallible {
        loop {
            tokio::time::sleep(TICK).await; // sleep: a disk stalls by the passing of time
            let view = &self.replica.supervisor.view;
            if self.successor(&self.replica.metrics()).is_some()
                && let Some(trouble) = plan::disk_trouble(&view.own(), &view.other_voters())
            {
                tracing::warn!("{trouble}; handing over to another replica");
                self.hand_over().await;
            }
        }
    }

    /// Halts the node and transfers leadership, if this replica leads and another can.
    pub(super) async fn hand_over(&self) {
        let _exclusive = self.handover.lock().await;
        let Some(successor) = self.successor(&self.replica.metrics()) else { return };
        // Raft would campaign again after one election timeout. The observer allows that when the handover is over.
        self.replica.raft.runtime_config().elect(false);
        self.halt.lock().cancel();
        let transfer = async {
            if self.replica.raft.trigger().transfer_leader(successor).await.is_ok() {
                // This replica stays until the election is over, because its vote may be needed.
                self.wait_until(|metrics| metrics.current_leader.is_some_and(|leader| leader != metrics.id)).await;
            }
        };
        let _ = timeout(self.replica.timers.majority(), transfer).await;
    }

    /// Returns the healthy voter that lacks the fewest entries.
    fn successor(&self, metrics: &RaftMetrics<Types>) -> Option<ReplicaId> {
        let Leadership { in_sync, lag, .. } = self.describe(metrics)?;
        let reports = self.replica.supervisor.view.reports();
        // A large checkpoint keeps all disks busy at once, and a handover would not help.
        let is_able = |report: &Report| report.is_working() && report.disk_wait < self.replica.timers.max_lag();
        let is_fit = |id: ReplicaId| {
            id != metrics.id
                && in_sync.contains(&id)
                && metrics.membership_config.voter_ids().any(|voter| voter == id)
                && reports.values().any(|report| report.id == Some(id) && is_able(report))
        };
        lag.into_iter().filter(|(id, _)| is_fit(*id)).min_by_key(|(_, lag)| *lag).map(|(id, _)| id)
    }
}

fn is_settled(metrics: &RaftMetrics<Types>) -> bool {
    let membership = &metrics.membership_config;
    membership.log_id() == metrics.committed_membership_config.log_id()
        && matches!(&membership.get_joint_config()[..], [voters] if voters.len() == REPLICAS)
}
