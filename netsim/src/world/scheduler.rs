//! The queue of scheduled events, which takes the place of sockets and timers.

use super::network::impairments::Flap;
use crate::Order;
use crate::wire::Channel;
use enroute_types::{ClientId, EventId, Time};
use std::collections::BTreeMap;

/// A scheduled event of the simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SimEvent {
    /// A broker's timer fires.
    Wake { host: usize, generation: u64 },
    /// The oldest message in flight to one side of a connection arrives.
    Arrival {
        connection: u64,
        side: usize,
        channel: Channel,
        /// Whether the message only renews a lease.
        idle: bool,
    },
    /// The timer of a connection's wire fires.
    Transmit { connection: u64 },
    /// A stall ends that has made the brokers give up their link.
    SilenceEnds { edge: usize },
    /// One side of a connection completes its handshake.
    Up { connection: u64, side: usize },
    /// One side of a broken connection detects the failure.
    Down { connection: u64, side: usize },
    /// The other side has closed the connection, and all its messages have arrived.
    Ended { connection: u64, side: usize },
    /// The broker at one side of a link dials.
    Dial { edge: usize, side: usize, generation: u64 },
    /// It dials a peer again that has declined the link.
    SlowDial { edge: usize, side: usize, generation: u64 },
    /// A broker applies the rules for its links.
    Decide { host: usize, generation: u64 },
    /// A leaf dials its next uplink.
    DialUplink { host: usize, generation: u64, number: u64, slow: bool },
    /// One side of a connection measures the round trip.
    Probe { connection: u64, side: usize },
    /// A client connects or reconnects.
    Connect { client: usize, generation: u64 },
    /// A link has been up long enough for the oracle to rely on it.
    LinkTrusted,
    /// A flapping link is cut or healed.
    Flap { edge: usize, flap: Flap },
    /// A group member finishes its oldest event.
    MemberDone { client: usize, session: ClientId },
    /// A consumer of a shared durable subscription finishes its oldest event.
    ConsumerDone { client: usize, session: ClientId },
    /// A client replies to the request with this publication number.
    Respond { session: ClientId, to: EventId, number: usize },
    /// A broker's disk completes its batch.
    Disk { host: usize, generation: u64 },
    /// The driver checks a broker's retention limits.
    Retention { host: usize, generation: u64 },
    /// A deferred operation runs.
    Order { number: u64 },
}

impl SimEvent {
    /// Whether this event prevents convergence while it is scheduled.
    fn is_activity(self) -> bool {
        match self {
            SimEvent::Wake { .. } | SimEvent::Probe { .. } | SimEvent::LinkTrusted | SimEvent::Retention { .. } => {
                false
            }
            SimEvent::SlowDial { .. } | SimEvent::Decide { .. } => false,
            SimEvent::Arrival { idle, .. } => !idle,
            SimEvent::DialUplink { slow, .. } => !slow,
            _ => true,
        }
    }
}

/// The future events, ordered by their time and then by the order in which they were scheduled.
#[derive(Default)]
pub(super) struct Scheduler {
    queue: BTreeMap<(Time, u64), SimEvent>,
    /// The number of events that have been scheduled so far.
    pub(super) scheduled: u64,
    /// The limit on `scheduled`, which catches message loops.
    pub(super) limit: Option<u64>,
    is_stopped: bool,
    /// The number of queued events that prevent convergence.
    work: usize,
    /// The time of the last activity other than idle timers.
    pub(super) last_activity: Time,
    /// The time of the last `later` step, flap or end of a silence that has been scheduled.
    pub(super) planned_until: Time,
    /// The operations of the queued [`SimEvent::Order`] events.
    pub(super) deferred: BTreeMap<u64, Order>,
}

impl Scheduler {
    pub(super) fn push(&mut self, at: Time, event: SimEvent) {
        if !self.is_stopped {
            self.queue.insert((at, self.scheduled), event);
            self.scheduled += 1;
            self.work += usize::from(event.is_activity());
        }
    }

    /// Schedules an arbitrary operation on the world.
    pub(super) fn defer(&mut self, at: Time, order: Order) {
        self.deferred.insert(self.scheduled, order);
        self.push(at, SimEvent::Order { number: self.scheduled });
    }

    /// Takes the next event, with its time and sequence number.
    pub(super) fn pop(&mut self) -> Option<(Time, u64, SimEvent)> {
        let ((at, number), event) = self.queue.pop_first()?;
        if event.is_activity() {
            self.work -= 1;
            self.last_activity = at;
        }
        Some((at, number, event))
    }

    pub(super) fn next_time(&self) -> Option<Time> {
        self.queue.first_key_value().map(|((at, _), _)| *at)
    }

    pub(super) fn has_work(&self) -> bool {
        self.work > 0
    }

    /// Drops all current and future events if the limit is exceeded, and then returns that limit once.
    pub(super) fn stop_at_limit(&mut self) -> Option<u64> {
        let limit = self.limit.take_if(|limit| self.scheduled > *limit)?;
        self.stop();
        Some(limit)
    }

    /// Drops all current and future events.
    pub(super) fn stop(&mut self) {
        self.is_stopped = true;
        self.work = 0;
        self.queue.clear();
    }
}
