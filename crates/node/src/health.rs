//! Feeds the node's losses and link failures to the [`HealthMonitor`].

use crate::clients::ClientEntry;
use crate::context::Shared;
use crate::event_loop::ControlInput;
use crate::links::Link;
use enroute_broker::{Problem, StatusExt};
use enroute_session::{HealthMonitor, NodeStatus, QueueKind, StatusReport};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The interval between samples of the counters. Without samples, an old loss would look new to the first caller.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(60);

/// The node's health monitor, and the queues whose drops it counts.
pub(crate) struct HealthTracker {
    started: Instant,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    monitor: HealthMonitor,
    /// The open queues by client or link number, each with the drops that the monitor already has.
    queues: BTreeMap<u64, (Queue, u64)>,
}

enum Queue {
    Client(Arc<ClientEntry>),
    Link(Arc<Link>),
}

/// Keeps a queue registered. Dropping it records the queue's last drops, so that they outlive the connection.
pub(crate) struct TrackedQueue<'a> {
    tracker: &'a HealthTracker,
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

impl HealthTracker {
    pub(crate) fn new() -> HealthTracker {
        HealthTracker { started: Instant::now(), state: Mutex::default() }
    }

    pub(crate) fn track_client(&self, entry: &Arc<ClientEntry>) -> TrackedQueue<'_> {
        self.track(entry.id.0, Queue::Client(Arc::clone(entry)))
    }

    pub(crate) fn track_link(&self, link: &Arc<Link>) -> TrackedQueue<'_> {
        self.track(link.id.0, Queue::Link(Arc::clone(link)))
    }

    fn track(&self, number: u64, queue: Queue) -> TrackedQueue<'_> {
        self.state.lock().queues.insert(number, (queue, 0));
        TrackedQueue { tracker: self, number }
    }

    pub(crate) fn record_link_failure(&self, link: &Link, reason: &str) {
        self.state.lock().monitor.record_link_failure(&link.neighbour_name(), reason, self.started.elapsed());
    }

    pub(crate) fn record_identity_conflict(&self) {
        self.state.lock().monitor.record_identity_conflict(self.started.elapsed());
    }

    /// Combines the parts of the status, and adds the health.
    pub(crate) fn report(&self, status: NodeStatus, extension: StatusExt, full_peers: &[String]) -> StatusReport {
        let mut report = StatusReport::from(status);
        let mut state = self.sample_queues();
        report.health = state.monitor.assess(&report.status, &extension, full_peers, self.started.elapsed());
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
        let (State { monitor, queues }, now) = (&mut *state, self.started.elapsed());
        for (queue, recorded) in queues.values_mut() {
            queue.record_new_drops(recorded, monitor, now);
        }
        state
    }
}

impl Drop for TrackedQueue<'_> {
    fn drop(&mut self) {
        let mut state = self.tracker.state.lock();
        if let Some((queue, mut recorded)) = state.queues.remove(&self.number) {
            queue.record_new_drops(&mut recorded, &mut state.monitor, self.tracker.started.elapsed());
        }
    }
}

/// The current problems, at most one of each kind.
#[derive(Debug, Default)]
pub(crate) struct Problems(Mutex<Vec<Problem>>);

impl Problems {
    /// Adds a problem, or replaces the one of its kind.
    pub(crate) fn report(&self, problem: Problem) {
        let mut all = self.0.lock();
        all.retain(|known| known.kind != problem.kind);
        all.push(problem);
    }

    /// Removes the problem of a kind.
    pub(crate) fn clear(&self, kind: &str) {
        self.0.lock().retain(|known| known.kind != kind);
    }

    pub(crate) fn all(&self) -> Vec<Problem> {
        self.0.lock().clone()
    }
}

/// Samples the loss counters until the node stops.
pub(crate) async fn sample_periodically(context: Shared) {
    while let Some(status) = context.query(ControlInput::Status).await
        && let Some(extension) = context.status_ext().await
    {
        let now = context.health.started.elapsed();
        context.health.sample_queues().monitor.observe(&status.broker.counters, &extension.counters, now);
        drop((status, extension));
        tokio::time::sleep(SAMPLE_INTERVAL).await; // sleep: the sampling interval
    }
}
