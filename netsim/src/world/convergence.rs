//! Advances virtual time: to a deadline, to a reply, or until the network has converged and can be judged.

use super::clients::Client;
use crate::oracle::GroundTruth;
use crate::oracle::loss::Log;
use crate::oracle::paths::Graph;
use crate::oracle::reliable::{Home, ReliableEvent};
use crate::scenario::script::DEFAULT_SETTLE_TIMEOUT;
use crate::world::Host;
use crate::world::network::Network;
use crate::{Ticket, World};
use enroute_types::{BrokerId, Time};
use std::collections::BTreeSet;
use std::time::Duration;

/// A link's backlog is reported as the cause of a timeout only if it exceeds this.
const CONGESTION_THRESHOLD: Duration = Duration::from_secs(1);

/// A network has converged after this time without activity. It exceeds the retry delays, except for that of a statement.
pub(crate) const QUIET_PERIOD: Duration = Duration::from_secs(6);

/// The extra time for a network that has missed its limit, so that all its events can still be judged.
const EXTENDED_SETTLE_TIMEOUT: Duration = Duration::from_secs(10 * 60 * 60);

/// The reason why a world has not converged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsettled {
    /// Requests are pending, but nothing is scheduled.
    #[error("the network is idle, but {open} requests have no reply")]
    Stuck {
        /// The number of pending requests.
        open: usize,
    },
    /// The time limit was exceeded.
    #[error("not converged after {} s of virtual time{}", .waited.as_secs_f64(), why(.congested))]
    Busy {
        /// The time limit.
        waited: Duration,
        /// The ends of the link with the longest backlog, and the time that it needs to drain.
        congested: Option<([String; 2], Duration)>,
    },
}

fn why(congested: &Option<([String; 2], Duration)>) -> String {
    congested.as_ref().map_or_else(String::new, |([from, to], wait)| {
        format!(": the queue at {from} for the link to {to} needs {} s to drain", wait.as_secs_f64())
    })
}

impl Host {
    fn log(&self) -> Log<'_> {
        Log {
            broker: self.id,
            segments: &self.disk.log,
            losses: &self.disk.losses,
            has_clone: self.has_clone,
            superseded: &self.superseded,
            witnessed: &self.witnessed,
            unmarked: &self.unmarked,
            has_disk_fault: self.disk.has_had_fault || self.is_replicated || self.has_clone,
            has_budget: self.disk.retention.budget > 0,
        }
    }
}

impl World {
    /// The oracle's view of a broker's log.
    pub(crate) fn log(&self, host: usize) -> Log<'_> {
        self.hosts[host].log()
    }

    /// Runs until a given time.
    pub fn run_until(&mut self, moment: Time) {
        while self.scheduler.next_time().is_some_and(|at| at <= moment) {
            self.step();
        }
        self.now = self.now.max(moment);
    }

    /// Runs for a while.
    pub fn run_for(&mut self, span: Duration) {
        self.run_until(self.now + span);
    }

    /// Runs until a request has a reply, or its broker has crashed.
    ///
    /// # Errors
    /// [`Unsettled`] if there is no reply within `bound`.
    pub fn await_answer(&mut self, ticket: Ticket, bound: Duration) -> Result<Option<enroute_types::Reply>, Unsettled> {
        let deadline = self.now + bound;
        while self.clients.open.contains_key(&ticket) {
            if self.now > deadline {
                return Err(self.busy(bound));
            }
            if !self.step() {
                return Err(Unsettled::Stuck { open: self.clients.open.len() });
            }
        }
        Ok(self.clients.replies.remove(&ticket))
    }

    /// Runs until the network has converged: nothing is in flight, no request is pending, and no broker has been active
    /// for `quiet`. It then judges all publications, and checks the paths of those from converged periods. Returns the
    /// time until the last activity.
    ///
    /// # Errors
    /// [`Unsettled`] if the network has not converged within `bound` of virtual time.
    pub fn settle(&mut self, quiet: Duration, bound: Duration) -> Result<Duration, Unsettled> {
        self.converge(quiet, Some(bound))
    }

    /// Like [`World::settle`]. The default limit counts from the last `later` step or flap. Where links or CPUs are
    /// limited, it also starts again with each new delivery or large control message, because a backlog that drains is no fault.
    fn converge(&mut self, quiet: Duration, within: Option<Duration>) -> Result<Duration, Unsettled> {
        let (start, bound) = (self.now, within.unwrap_or(DEFAULT_SETTLE_TIMEOUT));
        let deadline = |world: &World| {
            let progress = if world.has_limited_rates() { world.metrics.latency.last_delivery } else { start };
            let download = world.oracle.control_delay.last_download.min(start + EXTENDED_SETTLE_TIMEOUT);
            within.map_or(start.max(progress).max(download).max(world.scheduler.planned_until), |_| start) + bound
        };
        let mut due = start + bound;
        let mut may_await_questions = true;
        loop {
            let next = self.scheduler.next_time();
            let has_work = self.scheduler.has_work() || !self.background_stops.is_empty();
            let quiet_at = self.scheduler.last_activity.max(start) + quiet;
            // The further conditions look at every broker, so they must not be tested after each idle timer.
            let is_quiet = !has_work && self.clients.open.is_empty() && next.is_none_or(|next| next > quiet_at);
            if is_quiet && !self.can_leaf_attach() && !self.has_unconfirmed_path() {
                // A broker without links narrows its scope without any output, and may be in the pause after that.
                let pause_end = quiet_at + self.settings.config.scope_pause;
                if next.is_none_or(|next| next > pause_end || !self.has_unsynchronised_broker()) {
                    self.now = self.now.max(quiet_at);
                    if !std::mem::take(&mut may_await_questions) || !self.await_questions_of_full_leaves() {
                        break;
                    }
                    // The pause before a question can be as long as the limit, which therefore starts again.
                    due = self.now + bound;
                    continue;
                }
            }
            match next {
                None => return Err(Unsettled::Stuck { open: self.clients.open.len() }),
                Some(next) if next <= due => _ = self.step(),
                Some(_) if deadline(self) > due => due = deadline(self),
                Some(_) => return Err(self.busy(bound)),
            }
        }
        let took = self.scheduler.last_activity.since(start);
        self.judge();
        let margin = self.answer_margin();
        self.oracle.calm = !margin.is_zero();
        self.oracle.control_delay.restart(self.settings.config.publish_wait, margin);
        self.oracle.settled = true;
        Ok(took)
    }

    /// Lets a converged network run until its wide filters have replaced those that they cover.
    pub(crate) fn finish_withdrawals(&mut self) -> Result<(), Unsettled> {
        let deadline = self.now + DEFAULT_SETTLE_TIMEOUT;
        while self.hosts.iter().filter_map(|host| host.core.as_ref()).any(|core| core.postpones_withdrawals()) {
            if self.now > deadline {
                return Err(self.busy(DEFAULT_SETTLE_TIMEOUT));
            }
            self.converge(QUIET_PERIOD, None)?;
        }
        Ok(())
    }

    /// Whether a leaf will repeat a lost statement. The pause before that can exceed the quiet period.
    fn has_unconfirmed_path(&self) -> bool {
        self.hosts.iter().filter_map(|host| host.core.as_ref()).any(|core| core.has_unconfirmed_path())
    }

    fn has_limited_rates(&self) -> bool {
        self.settings.capacity.is_some()
            || self.net.edges.iter().any(|edge| edge.impairments.bandwidth.or(edge.bandwidth).is_some())
    }

    /// Runs a `settle` step and records its result. Exceeding `within` is a violation.
    pub(crate) fn settle_at(&mut self, step: usize, within: Option<Duration>) {
        if let Some(timeout) = self.restore_detection_time() {
            self.run_for(timeout);
        }
        // Retries on distant links wait for several round trips, but the wait must stay a small part of the limit.
        let longest = within.unwrap_or(DEFAULT_SETTLE_TIMEOUT) / 25;
        let (begin, quiet) = (self.now, QUIET_PERIOD.max(self.net.propagation_time().min(longest)));
        let settled = self.converge(quiet, within).or_else(|unsettled| {
            self.complain(format!("step {step}: {unsettled}"));
            let late = self.now.since(begin);
            self.settle(quiet, EXTENDED_SETTLE_TIMEOUT).map(|took| late + took)
        });
        let Ok(took) = settled else { return };
        self.count_readers();
        self.note_settled(step);
        self.metrics.record_settle(step, took, self.total_with_readers());
    }

    /// Whether the network has converged and has had no request since.
    pub(crate) fn is_judged(&self) -> bool {
        self.oracle.settled && self.metrics.latency.in_flight() == 0
    }

    /// The part of the publish timeout that the longest round trip between brokers leaves. Without any, events may be
    /// lost without a fault, as their receipts say.
    fn answer_margin(&self) -> Duration {
        let links = self.net.edges.iter().filter(|edge| !edge.is_loop()).map(|edge| (edge.hosts, edge.delay));
        let furthest = Graph::new(self.hosts.len(), links).distances(0).into_iter().flatten().max().unwrap_or(0);
        // No path is longer than twice this distance, and a round trip takes two paths.
        self.settings.config.publish_wait.saturating_sub(Duration::from_micros(4 * furthest))
    }

    /// Describes why the network has not converged in time.
    fn busy(&self, waited: Duration) -> Unsettled {
        let ends = self.net.connections.values().flat_map(|connection| {
            let hosts = self.net.edges[connection.edge].hosts;
            let whole = connection.broken.is_none();
            let backlog = |side: usize| match &connection.wire {
                Some(timed) => timed.wire.backlog(side, self.now),
                None => connection.ends[side].backlog(self.now),
            };
            [0, 1].map(|side| ([hosts[side], hosts[1 - side]], backlog(side), whole))
        });
        let longest =
            ends.filter(|&(_, wait, whole)| whole && wait > CONGESTION_THRESHOLD).max_by_key(|&(_, wait, _)| wait);
        let name = |host: usize| self.hosts[host].name.to_string();
        Unsettled::Busy { waited, congested: longest.map(|(hosts, wait, _)| (hosts.map(name), wait)) }
    }

    fn judge(&mut self) {
        let homes: Vec<_> = self.clients.iter().map(|client| (client.host, self.hosts[client.host].id)).collect();
        let brokers: Vec<BrokerId> = self.hosts.iter().map(|host| host.id).collect();
        self.check_copies();
        self.judge_reliable();
        self.check_producers();
        let park = self.settings.config.park;
        let Network { paths, leaves, .. } = &self.net;
        let truth = GroundTruth { paths, homes: &homes, brokers: &brokers, leaves, park };
        let crossed = self.oracle.judge(truth);
        self.advance_gap_horizons();
        let missing = self.oracle.history.take_missing();
        self.metrics.end_period(missing, self.oracle.publications(), self.oracle.history.total());
        self.check_settled();
        self.check_leaves();
        self.check_leaves_have_room();
        self.check_forgotten();
        self.check_crossings(&crossed);
    }

    /// Finds the lost events of which another broker can still tell their source. A leaf tells only its own hub, in the
    /// positions of its subscriptions. Through another hub it gets a gap of its own, which moves those.
    fn find_witnesses(&mut self, joins: impl Fn(usize, usize) -> bool) {
        let reliable = &self.oracle.reliable;
        let subscribed = self.subscribed_brokers();
        let is_witnessed = |(number, event): &(usize, &ReliableEvent)| {
            let can_tell = |host: &usize| match self.net.is_leaf(*host) {
                true => {
                    let restored_at = self.hosts[event.host].restored_at;
                    self.net.is_only_below(*host, event.host, restored_at) && subscribed.contains(host)
                }
                false => *host != event.host && joins(*host, event.host),
            };
            let remembers = |host| reliable.has_read(host, *number) || self.log(host).has_read(&event.event);
            self.log(event.host).has_forgotten(event) && (0..self.hosts.len()).filter(can_tell).any(remembers)
        };
        let found: Vec<_> =
            reliable.acknowledged().filter(is_witnessed).map(|(number, it)| (number, it.host)).collect();
        for host in &mut self.hosts {
            host.witnessed.clear();
        }
        for (number, host) in found {
            self.hosts[host].witnessed.insert(number);
        }
    }

    /// The brokers that have a plain or a durable subscription.
    pub(crate) fn subscribed_brokers(&self) -> BTreeSet<usize> {
        let plain = self.clients.iter().filter(|it| it.session.is_some() && !it.subscriptions.is_empty());
        let durable = self.oracle.durable.subscriptions().map(|((home, _), ..)| *home);
        plain.map(|it| it.host).chain(durable).chain(self.readers.homes()).collect()
    }

    /// The place of a client, if it is connected.
    pub(crate) fn home_of(&self, client: usize) -> Option<Home> {
        let Client { host, session, .. } = self.clients[client];
        let on_leaf = self.net.is_leaf(host);
        Some(Home { client, host, on_leaf, broker: self.hosts[host].id, connection: session?.0 })
    }

    /// Judges the reliable and durable publications.
    fn judge_reliable(&mut self) {
        let homes: Vec<Home> = (0..self.clients.len()).filter_map(|client| self.home_of(client)).collect();
        let parts = self.net.graph_with_leaves().parts();
        let joins = |source: usize, home: usize| parts[source] == parts[home];
        self.find_witnesses(joins);
        self.find_unmarked_runs();
        let logs: Vec<Log<'_>> = self.hosts.iter().map(Host::log).collect();
        self.oracle.judge_reliable(&homes, joins, &logs);
        let is_listed = |host: &usize| self.net.is_leaf(*host) || self.hosts[*host].profile.named;
        let with_logs =
            Vec::from_iter((0..logs.len()).filter(is_listed).filter(|host| !self.hosts[*host].profile.no_log));
        self.oracle.replays.meet_sources(logs.len(), &with_logs, joins);
        for (host, log) in logs.iter().enumerate() {
            if !self.net.is_leaf(host) && !log.has_disk_fault && log.segments.stored() != Default::default() {
                self.oracle.replays.record_sources(host);
            }
        }
        let delay = self.settings.config.stream_age / 2;
        let promises = (&self.oracle.reliable, &self.settings.bounds);
        self.oracle.durable.judge(promises, joins, &logs, self.now, delay, &mut self.oracle.history);
    }
}
