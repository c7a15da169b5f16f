//! Feeds the node's losses and link failures to the [`HealthMonitor`].

use crate::endpoints::client::ClientEntry;
use crate::endpoints::link::Link;
use crate::log_throttle::LogThrottle;
use crate::run_clock::RunClock;
use crate::status::old_brokers::{OldBroker, OldBrokers};
use enroute_client_core::{Health, HealthMonitor, NodeStatus, QueueKind, StatusReport};
use enroute_types::{Problem, StatusExt};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A link is saturated if its queue has not been empty for this many seconds.
const SATURATED_SECONDS: u64 = 5;
/// How long a link that failed with events in transit keeps the broker degraded.
const LOST_LINK_WINDOW: Duration = Duration::from_secs(600);
/// The most saturated links that are reported, beginning with the longest queue.
const MAX_SATURATED_LINKS: usize = 3;

/// The node's health monitor, and the queues whose drops it counts.
pub(crate) struct HealthTracker {
    /// It counts suspends, so that failures on different days do not fall into one window.
    clock: RunClock,
    state: Mutex<State>,
    identity_conflict_log: LogThrottle,
}

#[derive(Default)]
struct State {
    monitor: HealthMonitor,
    /// The open queues by client or link number, each with the drops that the monitor already has.
    queues: BTreeMap<u64, (Queue, u64)>,
    /// The last link that failed with events in transit: the time, the neighbour and the reason.
    lost_link: Option<(Instant, String, String)>,
    old_brokers: OldBrokers,
}

enum Queue {
    Client(Arc<ClientEntry>),
    Link(Arc<Link>),
}

/// Keeps a queue registered. Dropping it records the queue's last drops, so that they outlive the connection.
pub(crate) struct TrackedQueue {
    tracker: Arc<HealthTracker>,
    number: u64,
}

impl Queue {
    fn record_new_drops(&self, recorded: &mut u64, monitor: &mut HealthMonitor, now: Duration) {
        let dropped = match self {
            Queue::Client(entry) => entry.outbox.counts().dropped,
            Queue::Link(link) => link.events.dropped(),
        };
        if dropped > *recorded {
            let (kind, receiver) = match self {
                Queue::Client(entry) => (QueueKind::Client, HealthMonitor::client_label(&entry.status())),
                Queue::Link(link) => (QueueKind::Link, link.neighbour_name()),
            };
            monitor.record_drops(kind, &receiver, dropped - *recorded, now);
            *recorded = dropped;
        }
    }
}

impl State {
    fn links(&self) -> impl Iterator<Item = &Arc<Link>> {
        self.queues.values().filter_map(|(queue, _)| if let Queue::Link(link) = queue { Some(link) } else { None })
    }

    fn link_problems(&self) -> Vec<Problem> {
        let mut saturated = BTreeMap::new();
        for link in self.links() {
            let traffic = link.traffic();
            let queued = link.events.waiting();
            if traffic.saturated_seconds >= SATURATED_SECONDS && queued > 0 {
                let cause = format!(
                    "the link to {} has been saturated for {} s at {} kbit/s, and its backlog of {queued} events is {}",
                    link.neighbour_name(),
                    traffic.saturated_seconds,
                    traffic.sent_bytes_per_second / 125,
                    if traffic.is_backlog_growing { "growing" } else { "not growing" },
                );
                saturated.insert((queued, link.id), cause);
            }
        }
        let remedy = "wait if this is a burst or a catch-up; otherwise publish less, narrow the filters beyond the link, \
                      or give it more bandwidth";
        let causes = saturated.into_values().rev().take(MAX_SATURATED_LINKS);
        let mut problems: Vec<Problem> = causes.map(|cause| Problem::new("link_saturated", cause, remedy)).collect();
        if let Some((at, neighbour, reason)) = self.lost_link.as_ref().filter(|it| it.0.elapsed() < LOST_LINK_WINDOW) {
            let seconds = at.elapsed().as_secs();
            problems.push(Problem::new(
                "link_lost",
                format!(
                    "the link to {neighbour} failed {seconds} s ago, and may have lost best-effort events: {reason}"
                ),
                "check the connection, and raise `keep_alive` if it only pauses; publish reliable or durable events if \
                 they must survive a failure",
            ));
        }
        problems
    }
}

impl HealthTracker {
    pub(crate) fn new() -> HealthTracker {
        HealthTracker {
            clock: RunClock::start(),
            state: Mutex::default(),
            identity_conflict_log: LogThrottle::default(),
        }
    }

    pub(crate) fn track_client(self: &Arc<Self>, entry: &Arc<ClientEntry>) -> TrackedQueue {
        self.track(entry.id.0, Queue::Client(Arc::clone(entry)))
    }

    pub(crate) fn track_link(self: &Arc<Self>, link: &Arc<Link>) -> TrackedQueue {
        self.state.lock().old_brokers.forget(link.neighbour.broker);
        self.track(link.id.0, Queue::Link(Arc::clone(link)))
    }

    fn track(self: &Arc<Self>, number: u64, queue: Queue) -> TrackedQueue {
        self.state.lock().queues.insert(number, (queue, 0));
        TrackedQueue { tracker: Arc::clone(self), number }
    }

    pub(crate) fn record_link_failure(&self, link: &Link, reason: &str) {
        self.state.lock().monitor.record_link_failure(&link.neighbour_name(), reason, self.clock.elapsed());
    }

    /// Records that a link has failed with events in transit.
    pub(crate) fn record_lost_link(&self, link: &Link, reason: &str) {
        self.state.lock().lost_link = Some((Instant::now(), link.neighbour_name(), reason.to_owned()));
    }

    /// Records the refusal of a broker whose release is too old. Returns false if it needs no line in the log.
    pub(crate) fn record_old_broker(&self, broker: OldBroker) -> bool {
        self.state.lock().old_brokers.record(broker, self.clock.elapsed())
    }

    /// Reports that other brokers know a later incarnation of this one, or have heard another broker use its id. That
    /// may be a second broker with the same key or a forgery, so the node keeps running.
    pub(crate) fn on_identity_in_use(&self) {
        self.state.lock().monitor.record_identity_conflict(self.clock.elapsed());
        if self.identity_conflict_log.is_due() {
            tracing::error!(
                "this broker's identity is in use elsewhere, so other brokers may reject this one. If its data \
                 directory was copied, restart one of the two brokers with an empty one"
            );
        }
    }

    /// Records the current values of the loss counters.
    pub(super) fn sample(&self, status: NodeStatus, extension: StatusExt) {
        let now = self.clock.elapsed();
        self.sample_queues().monitor.observe(&status.broker.counters, &extension.counters, now);
    }

    /// Combines the parts of the status, and adds the health.
    pub(crate) fn report(&self, status: NodeStatus, extension: StatusExt, full_peers: &[String]) -> StatusReport {
        let mut report = StatusReport::from(status);
        let mut state = self.sample_queues();
        let mut problems = state.monitor.assess(&report.status, &extension, full_peers, self.clock.elapsed()).problems;
        problems.extend(state.link_problems());
        problems.extend(state.old_brokers.problem(self.clock.elapsed()));
        report.health = Health::new(problems);
        for link in state.links() {
            report.link_traffic.insert(link.id.0, link.traffic());
        }
        report.dropped = state.monitor.dropped();
        report.extension = Some(extension);
        for (queue, _) in state.queues.values() {
            if let Queue::Link(link) = queue {
                report.link_compression.insert(link.id.0, link.compression_status());
            }
        }
        report
    }

    fn sample_queues(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        let State { monitor, queues, .. } = &mut *state;
        let now = self.clock.elapsed();
        for (queue, recorded) in queues.values_mut() {
            queue.record_new_drops(recorded, monitor, now);
        }
        state
    }
}

impl Drop for TrackedQueue {
    fn drop(&mut self) {
        let mut state = self.tracker.state.lock();
        if let Some((queue, mut recorded)) = state.queues.remove(&self.number) {
            queue.record_new_drops(&mut recorded, &mut state.monitor, self.tracker.clock.elapsed());
        }
    }
}
