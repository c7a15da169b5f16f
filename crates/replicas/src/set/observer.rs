//! Keeps a replica's report current, and decides when the replica has to leave Raft.

use super::file::REPLICAS;
use super::leader::Leading;
use super::participant::{End, Participant, end_of, fault_of};
use super::report::{self, Report, Stage};
use super::supervisor::{Supervisor, TICK};
use super::timers::{Occasion, Timers, Tuner};
use super::{plan, rollback};
use crate::ReplicaId;
use crate::machine::Members;
use crate::store::Fault;
use crate::types::Types;
use enroute_client_core::ReplicaRole;
use openraft::{Instant as _, RaftMetrics};
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long a replica waits for its set before it logs the reason.
const WARNING_DELAY: Duration = Duration::from_secs(5);

/// The replica that runs the broker, as far as this one knows.
#[derive(PartialEq, Eq)]
enum Leader {
    Unknown,
    Local,
    Remote(String),
}

pub(super) struct Observer<'a> {
    replica: &'a Participant<'a>,
    leading: &'a Leading<'a>,
    leader: Leader,
    leader_changed: Instant,
    waiting: Waiting,
    tuner: Tuner,
    started: Instant,
}

impl<'a> Observer<'a> {
    pub(super) fn new(replica: &'a Participant<'a>, leading: &'a Leading<'a>) -> Observer<'a> {
        let waiting = Waiting { since: Instant::now(), logged: None };
        let tuner = Tuner::new(replica.timers, replica.supervisor.view.configured_timers);
        Observer {
            replica,
            leading,
            leader: Leader::Unknown,
            leader_changed: Instant::now(),
            waiting,
            tuner,
            started: Instant::now(),
        }
    }

    pub(super) async fn run(mut self) -> End {
        let Participant { supervisor, machine, .. } = self.replica;
        let mut old_readers = BTreeSet::new();
        loop {
            if let Some(end) = self.failure() {
                return end;
            }
            let hears_leader = self.hears_leader().await;
            let (metrics, others) = (self.replica.metrics(), supervisor.view.other_voters());
            self.note_leader(self.publish(&metrics, hears_leader), metrics.current_term);
            let reports = supervisor.view.reports();
            let format = plan::common_format(&metrics.membership_config, &reports);
            plan::update_old_readers(&mut old_readers, &metrics.membership_config, &reports);
            let read_bundles = old_readers.is_empty();
            machine.set_members(Members { format, read_bundles, room: plan::most_room(&others) });
            if let Some(end) = self.compare_logs(&others) {
                return end;
            }
            if let Some(timers) = self.new_timers(&others) {
                return End::Retimed(timers);
            }
            tokio::time::sleep(TICK).await; // sleep: a majority is lost by the passing of time
        }
    }

    fn failure(&self) -> Option<End> {
        let Participant { supervisor, store, .. } = self.replica;
        if let Err(fatal) = &self.replica.metrics().running_state {
            return Some(end_of(store, fatal));
        }
        fault_of(store).or_else(|| {
            let damage = format!("its data is a copy of the replica at {}", supervisor.view.original()?);
            tracing::error!("this replica is damaged: {damage}");
            Some(End::Damaged(damage))
        })
    }

    async fn hears_leader(&self) -> bool {
        let Participant { supervisor, raft, timers, .. } = self.replica;
        match timeout(TICK, raft.with_raft_state(|state| state.vote_last_modified())).await {
            Ok(Ok(heard)) => heard.is_some_and(|heard| heard.elapsed() < timers.majority()),
            // Raft does not answer while it waits for the disk. The leader's report still counts then.
            _ => report::leader(&supervisor.view.reports()).is_some(),
        }
    }

    fn note_leader(&mut self, leader: Leader, term: u64) {
        match &leader {
            _ if leader == self.leader => {}
            Leader::Local => tracing::info!(term, "this replica leads"),
            Leader::Remote(leader) => tracing::info!(leader, "this replica follows"),
            Leader::Unknown => tracing::info!("this replica has no leader"),
        }
        self.waiting.update(self.replica.supervisor, leader == Leader::Unknown);
        if leader != self.leader {
            (self.leader, self.leader_changed) = (leader, Instant::now());
        }
    }

    /// Applies the rules of [`rollback`].
    fn compare_logs(&self, others: &[Report]) -> Option<End> {
        let Participant { supervisor, store, machine, raft, .. } = self.replica;
        let (lineage, log_end) = (machine.lineage(), store.raft.last().map(Into::into));
        let is_cautious = self.started.elapsed() < rollback::CAUTION_TIME;
        let required = rollback::longest_log(&supervisor.view, &lineage, others).filter(|_| is_cautious);
        raft.runtime_config().elect(log_end >= required && !self.leading.is_handing_over());
        supervisor.server.require_log(required);
        supervisor.server.set_lineage(lineage.clone());
        supervisor.view.update(|own| (own.lineage, own.log_end) = (lineage.clone(), log_end));
        rollback::is_outvoted(&lineage, others).then_some(End::Outvoted)
    }

    fn new_timers(&mut self, others: &[Report]) -> Option<Timers> {
        let view = &self.replica.supervisor.view;
        let own = view.own();
        let all = || others.iter().chain([&own]).filter(|report| report.is_working());
        let occasion = match self.leader {
            _ if !own.is_working() => Occasion::None,
            Leader::Unknown if self.leader_changed.elapsed() < 3 * self.replica.timers.election => Occasion::Electing,
            Leader::Unknown => Occasion::NoLeader,
            Leader::Remote(_) if all().filter(|report| report.ready).count() == REPLICAS => Occasion::Dispensable,
            _ => Occasion::None,
        };
        // An election needs only the faster of the other two disks.
        let partners = others.iter().filter(|report| report.is_working()).map(|report| report.sync_latency);
        let sync = partners.min().flatten().max(own.sync_latency).unwrap_or_default();
        let round_trip = view.round_trip();
        let timers = self.tuner.review(sync, round_trip, occasion)?;
        tracing::info!(?sync, ?round_trip, "changing the election timeout to {} ms", timers.election.as_millis());
        Some(timers)
    }

    /// Updates this replica's report, and returns the leader.
    fn publish(&self, metrics: &RaftMetrics<Types>, hears_leader: bool) -> Leader {
        let Participant { supervisor, store, machine, .. } = self.replica;
        let view = &supervisor.view;
        let id = store.id;
        let membership = &metrics.membership_config;
        let stage = plan::stage_of(metrics, store.holds_converted_log);
        let address_of = |id: &ReplicaId| membership.get_node(id).map(|member| member.address.clone());
        let voters = membership.get_joint_config().last().into_iter().flatten();
        let voters: BTreeMap<String, ReplicaId> = voters.filter_map(|id| Some((address_of(id)?, *id))).collect();
        let leadership = self.leading.describe(metrics);

        let reports = view.reports();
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
            ReplicaRole::Leader => machine.has_begun(),
            ReplicaRole::Follower => {
                let is_settled = metrics.committed_membership_config.voter_ids().any(|voter| voter == id)
                    && membership.get_joint_config().len() == 1;
                is_settled && reported.is_some_and(|(_, state)| state.in_sync.contains(&id))
            }
            _ => false,
        };
        let disk_full = matches!(*store.faults().borrow(), Some(Fault::DiskFull));
        let is_verified = *supervisor.verified.lock() == Some(id);
        view.update(|own| {
            own.id = Some(id);
            own.stage = stage;
            own.role = role;
            own.ready = has_caught_up && is_verified && !disk_full && !own.stopping;
            own.term = metrics.current_term;
            own.applied = metrics.last_applied.map_or(0, |applied| applied.index);
            own.voters = voters;
            own.membership_index = membership.log_id().map_or(0, |entry| entry.index);
            own.leadership = leadership;
            own.disk_full = disk_full;
        });
        if stage == Stage::Formed || leader != Leader::Local { leader } else { Leader::Unknown }
    }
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
