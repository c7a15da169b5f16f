//! The receivers of events at this broker: its clients, and those of its subsystems that consume events themselves.
//!
//! A client gets its results as outputs. A subsystem is in a higher layer than the code that produces them, so it gets
//! them in a queue, which the dispatcher lets it empty before the input ends.

use crate::envelope::is_intake;
use crate::{ClientId, EventId, Gap, Position, Time};
use bytes::Bytes;
use std::time::Duration;

/// The receiver of a replay, a gap or a confirmation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Receiver {
    Client(ClientId),
    Internal(Subsystem),
}

/// A subsystem that consumes events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subsystem {
    /// The intake of retained messages.
    Intake,
    /// The backfill with this number.
    Backfill(u64),
    /// The rewind of this client.
    Rewind(ClientId),
}

impl Receiver {
    /// The receiver of a plain subscription. The intake has one at a leaf, which the matcher lists under a client id.
    #[inline]
    pub(crate) fn of(subscriber: ClientId) -> Receiver {
        if is_intake(subscriber) { Receiver::Internal(Subsystem::Intake) } else { Receiver::Client(subscriber) }
    }

    pub(crate) fn client(self) -> Option<ClientId> {
        match self {
            Receiver::Client(client) => Some(client),
            Receiver::Internal(_) => None,
        }
    }
}

/// A result for a subsystem.
#[derive(Debug)]
pub(crate) enum Received {
    /// An event for its plain subscription.
    Copy {
        id: EventId,
        event: Bytes,
    },
    /// An event of its replay, which it acknowledges with `at`. Only a durable one is in its source's order.
    Event {
        at: Position,
        id: EventId,
        event: Bytes,
        is_durable: bool,
        age: Duration,
    },
    Gap(Gap, Option<Crossing>),
    /// Its replay has delivered all available earlier events.
    CaughtUp,
    /// Its filter has propagated, or has been refused.
    Reply,
}

/// A replay's move across lost events.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Crossing {
    /// The position at which the replay continues.
    pub(crate) resume: EventId,
    /// The latest time at which the lost events were published.
    pub(crate) latest: Time,
    /// Whether damage or a restore has caused the loss, and not retention.
    pub(crate) is_damage: bool,
}

/// The results that the subsystems have not taken yet. All queues are empty between inputs.
#[derive(Debug, Default)]
pub(crate) struct Queues {
    pub(crate) intake: Vec<Received>,
    /// The results of all backfills in their common order, each after the number of its backfill.
    pub(crate) backfills: Vec<(u64, Received)>,
    /// The same for the rewinds, each after its client.
    pub(crate) rewinds: Vec<(ClientId, Received)>,
    /// The clients whose postponed events a restore may have taken.
    pub(crate) abandoned_ranges: Vec<ClientId>,
    /// The gaps in durable streams, which may concern postponed events too.
    pub(crate) durable_gaps: Vec<Gap>,
    /// The numbers of the responses to sessions whose filters have propagated.
    pub(crate) sessions: Vec<u64>,
}

impl Queues {
    pub(crate) fn push(&mut self, to: Subsystem, received: Received) {
        match to {
            Subsystem::Intake => self.intake.push(received),
            Subsystem::Backfill(number) => self.backfills.push((number, received)),
            Subsystem::Rewind(client) => self.rewinds.push((client, received)),
        }
    }

    #[inline]
    pub(crate) fn has_any_for_rewinds(&self) -> bool {
        !(self.rewinds.is_empty() && self.abandoned_ranges.is_empty() && self.durable_gaps.is_empty())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.intake.is_empty() && self.backfills.is_empty() && self.sessions.is_empty() && !self.has_any_for_rewinds()
    }
}
