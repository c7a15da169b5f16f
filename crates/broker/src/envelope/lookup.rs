//! Lookups of the broker that stores a durable subscription.
//!
//! The body is the control marker, the kind, the lookup's number in eight bytes, and then the name or one byte of
//! answer.

use super::reserved::lookup_kind::{ANSWER, QUERY};
use super::reserved::{CONTROL_MARKER, DELETED_BIT, HOME_BIT};
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

/// The name under which a broker announces that its stored sessions have subscriptions.
pub(crate) const SESSIONS_NAME: &str = super::reserved::SESSION_NAME_PREFIX;

/// Whether a lookup asks for stored sessions, and not for a durable subscription.
pub(crate) fn asks_for_sessions(name: &str) -> bool {
    name == SESSIONS_NAME
}

const HASH_BITS: u64 = DELETED_BIT - 1;

/// A lookup with which a broker states whether it has a subscription. Its number has one of the two top bits set, and the
/// name's hash in the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Announcement {
    pub(crate) name_hash: u64,
    /// Whether its sender has the subscription. Otherwise it has deleted it.
    pub(crate) is_home: bool,
}

pub(crate) fn name_hash(name: &str) -> u64 {
    xxh3_64(name.as_bytes()) & HASH_BITS
}

impl Announcement {
    /// Decodes the number of a lookup. Returns `None` for an ordinary query.
    pub(crate) fn of(number: u64) -> Option<Announcement> {
        (number > HASH_BITS).then_some(Announcement { name_hash: number & HASH_BITS, is_home: number & HOME_BIT != 0 })
    }

    pub(crate) fn number(self) -> u64 {
        self.name_hash | if self.is_home { HOME_BIT } else { DELETED_BIT }
    }
}

/// A message of the lookup protocol.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum LookupMessage {
    Query { number: u64, name: String },
    Answer { number: u64, location: Location },
}

/// Whether the answering broker stores the subscription. The discriminant is the byte on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Location {
    No = 0,
    Here = 1,
    /// One of its clients is about to create it.
    Soon = 2,
}

impl LookupMessage {
    pub(crate) fn to_bytes(&self) -> Bytes {
        let (kind, number, rest) = match self {
            LookupMessage::Query { number, name } => (QUERY, number, name.as_bytes()),
            LookupMessage::Answer { number, location } => (ANSWER, number, &[*location as u8][..]),
        };
        [&[CONTROL_MARKER, kind], &number.to_le_bytes()[..], rest].concat().into()
    }

    pub(super) fn read(kind: u8, body: &[u8]) -> Option<LookupMessage> {
        let (number, rest) = body.split_first_chunk()?;
        let number = u64::from_le_bytes(*number);
        if kind == QUERY {
            return Some(LookupMessage::Query { number, name: String::from_utf8_lossy(rest).into() });
        }
        let known = [Location::Here, Location::Soon].into_iter().find(|location| rest == [*location as u8]);
        Some(LookupMessage::Answer { number, location: known.unwrap_or(Location::No) })
    }
}
