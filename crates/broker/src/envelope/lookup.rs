//! Lookups of the broker that stores a durable subscription.
//!
//! The body is the control marker, the kind, the lookup's number in eight bytes, and then the name or one byte of
//! answer.

use super::reserved::CONTROL_MARKER;
use super::reserved::lookup_kind::{ANSWER, QUERY};
use bytes::Bytes;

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
