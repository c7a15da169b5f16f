//! The meaning of the numbers that carry a flag, in messages of a release that had no field for it.

use super::reserved::{
    BARRIER_INCARNATION, INTAKE_CLIENT, LEASE_SECONDS_SHIFT, MATCH_ALL_BIT, PARENT, PARTIAL_STREAM_BIT,
    RESPONSE_LIMIT_SHIFT,
};
use crate::{BrokerId, ClientId, Position};

/// The position that turns a replay's fetch into a **barrier**, which a leaf broker answers only when it has sent all
/// its events upstream. Without it, the leaf's proxy would respond from memory and omit acknowledged events that are in
/// transit or wait for a lease.
///
/// No stream has this position, so the fetch is forwarded to the leaf.
/// The number keeps a barrier from sharing the response to an earlier one.
pub(crate) fn barrier(number: u64) -> Position {
    Position { incarnation: BARRIER_INCARNATION, number }
}

pub(crate) fn is_barrier(at: Position) -> bool {
    at.incarnation == BARRIER_INCARNATION
}

/// The number of a replay's fetch whose response should not run further ahead of its credit than this size, which is
/// rounded down to a power of two.
pub(crate) fn with_response_limit(number: u64, bytes: u64) -> u64 {
    u64::from(bytes.max(2).ilog2()) << RESPONSE_LIMIT_SHIFT | number
}

/// The inverse of [`with_response_limit`].
pub(crate) fn response_limit(number: u64) -> Option<u64> {
    let logarithm = (number >> RESPONSE_LIMIT_SHIFT) as u32;
    1_u64.checked_shl(logarithm).filter(|_| logarithm > 0)
}

/// Whether the owner of remote filters is a core broker, and not the [`PARENT`] of a leaf.
pub(crate) fn is_core_owner(owner: BrokerId) -> bool {
    owner != PARENT
}

/// Whether a plain subscriber is the intake of retained messages, and not a client.
#[inline]
pub(crate) fn is_intake(subscriber: ClientId) -> bool {
    subscriber == INTAKE_CLIENT
}

/// The events that a leaf sends to its proxy unasked. Its offer states this, and the proxy's prompts repeat it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pushes {
    All,
    /// The leaf keeps the unwanted ones to itself, so its stream is partial at the proxy.
    Wanted,
}

impl Pushes {
    pub(crate) fn of(prompt: Position) -> Pushes {
        if prompt.number & PARTIAL_STREAM_BIT == 0 { Pushes::All } else { Pushes::Wanted }
    }

    /// Adds the statement to the first prompt of an offer.
    pub(crate) fn mark(self, prompt: Position) -> Position {
        match self {
            Pushes::All => prompt,
            Pushes::Wanted => Position { number: prompt.number | PARTIAL_STREAM_BIT, ..prompt },
        }
    }
}

/// The number of a leaf's request for a lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LeaseRequest {
    /// The wanted duration, or 0 for the default.
    pub(crate) seconds: u64,
    /// Whether the leaf accepts a match-all filter in place of filters that cost too much.
    pub(crate) accepts_match_all: bool,
    /// The leaf's count of its requests, which is below [`LeaseRequest::COUNT_LIMIT`].
    pub(crate) count: u32,
}

impl LeaseRequest {
    pub(crate) const COUNT_LIMIT: u32 = MATCH_ALL_BIT as u32;

    pub(crate) fn of(number: u64) -> LeaseRequest {
        LeaseRequest {
            seconds: number >> LEASE_SECONDS_SHIFT,
            accepts_match_all: number & MATCH_ALL_BIT != 0,
            count: number as u32 % LeaseRequest::COUNT_LIMIT,
        }
    }

    pub(crate) fn number(self) -> u64 {
        let flag = if self.accepts_match_all { MATCH_ALL_BIT } else { 0 };
        self.seconds << LEASE_SECONDS_SHIFT | flag | u64::from(self.count)
    }
}

/// Whether an id is that of a frame which carries no new event.
pub(crate) fn is_control_id(id: crate::EventId) -> bool {
    id.sequence >= super::reserved::FIRST_CONTROL_SEQUENCE
}
