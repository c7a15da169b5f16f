//! The messages about stored sessions.
//!
//! Two brokers exchange them over a reliable byte stream. A [`Packet`] carries a piece of that stream: after the
//! control marker and its kind it has a header in bincode, and then the bytes. In the stream, each [`SessionMessage`]
//! is its length in four bytes followed by its bincode. Released variants never change, and new ones are added at the
//! end. [`Change`] and [`Place`] are in the log too.

use super::reserved::session_kind::{DECLINED, SEGMENT};
use super::reserved::{CLEAN_START_KEY, CONTROL_MARKER};
use crate::{BrokerId, EventId, Position, Refusal};
use bincode::config::{Configuration, Limit, LittleEndian, Varint};
use bytes::Bytes;
use enroute_filter::{Event, Filter};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The largest message. The listing of a broker with the most sessions and the longest names fits.
pub(crate) const MAX_SESSION_MESSAGE_BYTES: usize = 320 << 20;

const CONFIGURATION: Configuration<LittleEndian, Varint, Limit<MAX_SESSION_MESSAGE_BYTES>> =
    bincode::config::standard().with_limit::<MAX_SESSION_MESSAGE_BYTES>();

/// Identifies one stream between two brokers. A greater value in any field starts a new stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Epoch {
    /// The incarnations of the brokers in the order of their ids, or 0 if one is not known yet.
    pub(crate) incarnations: [u64; 2],
    pub(crate) number: u64,
}

/// The header of a piece of the stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SegmentHeader {
    pub(crate) epoch: Epoch,
    /// The number of bytes that the sender has sent before these.
    pub(crate) offset: u64,
    /// The number of bytes that the sender has received.
    pub(crate) received: u64,
    /// The number of times that the sender has gone back to repeat bytes.
    pub(crate) round: u64,
    /// Asks the recipient to go back, because bytes of this round are missing.
    pub(crate) missing_in: Option<u64>,
    /// Asks the recipient to answer immediately.
    pub(crate) is_probe: bool,
}

/// The body of a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Packet {
    Segment(SegmentHeader, Bytes),
    /// The sender has no use for sessions, or does not share them with the recipient.
    Declined(Epoch),
}

impl Packet {
    pub(crate) fn to_bytes(&self) -> Bytes {
        let mut bytes = vec![CONTROL_MARKER];
        match self {
            Packet::Segment(header, data) => {
                encode(&(SEGMENT, header), &mut bytes);
                bytes.extend_from_slice(data);
            }
            Packet::Declined(epoch) => encode(&(DECLINED, epoch), &mut bytes),
        }
        bytes.into()
    }

    pub(super) fn read(body: &Bytes) -> Option<Packet> {
        let ([_, kind], rest) = body.split_first_chunk()?;
        if *kind == DECLINED {
            return Some(Packet::Declined(bincode::serde::decode_from_slice(rest, CONFIGURATION).ok()?.0));
        }
        let (header, used) = bincode::serde::decode_from_slice(rest, CONFIGURATION).ok()?;
        Some(Packet::Segment(header, body.slice(2 + used..)))
    }
}

fn encode<T: Serialize>(value: &T, bytes: &mut Vec<u8>) {
    bincode::serde::encode_into_std_write(value, bytes, CONFIGURATION).expect("writing to memory cannot fail");
}

/// A value in a session. See [`SessionEntry`](crate::SessionEntry).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SessionValue {
    pub(crate) bytes: Bytes,
    pub(crate) filter: Option<Arc<Filter>>,
    pub(crate) is_queued: bool,
}

/// The stored part of a [`SessionChange`](crate::SessionChange).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Change {
    pub(crate) put: Vec<(Arc<str>, SessionValue)>,
    pub(crate) remove: Vec<Arc<str>>,
    pub(crate) ack: Vec<u64>,
    pub(crate) is_persistent: Option<bool>,
    pub(crate) alarm: Option<Option<Duration>>,
    pub(crate) max_queued: Option<u32>,
}

/// A [`SessionChange`](crate::SessionChange) on its way to the session's home.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Edit {
    pub(crate) change: Change,
    pub(crate) publish: Option<Event>,
    pub(crate) sent: Option<u64>,
    pub(crate) adopt: Vec<Arc<str>>,
    pub(crate) max_subscriptions: Option<u64>,
}

/// The state of a session that its home announces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Standing {
    /// The time of the last claim in milliseconds, or higher if the claimant knew of a higher one.
    pub(crate) stamp: u64,
    pub(crate) is_persistent: bool,
}

impl Standing {
    /// The lowest stamp of a claim.
    const FIRST_CLAIM: u64 = 1 << 32;

    /// The stamp of a claim at a time since 1970. A clock that has not been set must not make it look like a length.
    pub(crate) fn stamp_at(clock_ms: u64) -> u64 {
        if clock_ms < Standing::FIRST_CLAIM { Standing::FIRST_CLAIM + clock_ms } else { clock_ms.min(u64::MAX / 2) }
    }

    /// Whether the session was imported and has not been claimed since. Its stamp is then a length, and not a time.
    pub(crate) fn is_unclaimed(&self) -> bool {
        self.stamp < Standing::FIRST_CLAIM
    }
}

/// A session of some name that is known to exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Place {
    pub(crate) home: BrokerId,
    pub(crate) standing: Standing,
    /// The stamp of a later claim that has created another session, or 0.
    pub(crate) floor: u64,
}

impl Place {
    /// Whether a later claim has replaced the session, so that it has to end.
    pub(crate) fn is_superseded(&self) -> bool {
        self.standing.stamp < self.floor
    }

    /// The order of sessions with one name. The greatest one wins.
    pub(crate) fn rank(&self) -> (u64, BrokerId) {
        (self.standing.stamp, self.home)
    }
}

/// Identifies a circuit in the whole network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct CircuitId {
    pub(crate) opener: BrokerId,
    pub(crate) number: Position,
}

/// A message in the stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SessionMessage {
    /// A home is reachable through the sender, and has exactly these sessions.
    Listing { home: BrokerId, sessions: Vec<(Arc<str>, Standing)> },
    /// The sender has sent all its listings.
    Synced,
    /// A session was created, claimed, changed or, without a standing, deleted.
    Announce { home: BrokerId, name: Arc<str>, standing: Option<Standing> },
    /// A home is no longer reachable through the sender.
    HomeGone { home: BrokerId },
    /// A session has to end unless its stamp has reached `floor`.
    Supersede { home: BrokerId, name: Arc<str>, floor: u64 },
    /// A core broker asks for the lock on a name.
    Query { name: Arc<str>, ticket: u64 },
    /// The permission to take the lock, with the sessions of that name that are unreachable or superseded.
    Answer { name: Arc<str>, ticket: u64, places: Vec<Place> },
    /// Creates a circuit.
    Open(CircuitId, Box<Target>),
    /// A message from a circuit's opener.
    Request(CircuitId, Request),
    /// A message to a circuit's opener.
    Response(CircuitId, Response),
    /// The opener, or a broker on its side, ends the circuit.
    HangUp(CircuitId),
    /// The target, or a broker on its side, ends the circuit.
    Close(CircuitId, Box<Refusal>),
}

/// The bits that follow [`SessionMessage::Synced`]. Without them, release 0.1.7 refuses merges and some filters.
const SYNCED_BITS: u64 = 1 << 7 | 1 << 18 | 1 << 24;
/// The number in the confirmations of a transfer. It says that the winner drops the second copy of an event, without
/// which release 0.1.7 passes fewer events on.
pub(crate) const DROPS_SECOND_COPIES: u64 = 1;

/// The far end of a circuit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Target {
    /// The lock on a name, which is held until the circuit ends.
    Lock(Arc<str>),
    Session(Box<Opening>),
    /// The session that inherits from a superseded one.
    Merge(Box<Offer>),
}

/// The start of a transfer from a superseded session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Offer {
    /// The home of the session that has won.
    pub(crate) home: BrokerId,
    pub(crate) name: Arc<str>,
    /// The stamp of the superseded session.
    pub(crate) stamp: u64,
    pub(crate) subscriptions: Vec<(Arc<str>, SessionValue)>,
}

/// A request to a session's home for access.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Opening {
    pub(crate) home: BrokerId,
    pub(crate) name: Arc<str>,
    pub(crate) access: Access,
    pub(crate) stamp: u64,
    pub(crate) edit: Edit,
}

/// The purpose of an [`Opening`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Access {
    Create {
        is_shared: bool,
    },
    Resume {
        is_shared: bool,
    },
    Maintain,
    Import,
    /// Deletes the session, and returns its values.
    End,
}

/// A holder's message to the home.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Request {
    Edit {
        number: u64,
        then: Then,
        edit: Box<Edit>,
    },
    Credit(u32),
    /// Events of a transfer, and whether the sender's queue has no others at present.
    Merge {
        events: Vec<SessionDelivery>,
        is_last: bool,
    },
}

/// The step that follows an edit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Then {
    Keep,
    Release,
    Delete,
}

/// A message of a circuit's target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Response {
    /// The lock is held.
    Granted(Findings),
    Opened(Snapshot),
    Edited {
        number: u64,
        refusal: Option<Box<Refusal>>,
    },
    Deliver(SessionDelivery),
    TakenOver {
        is_clean: bool,
    },
}

/// The knowledge of a name's sessions on which a claim is decided.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Findings {
    /// The sessions, each with whether its home is reachable.
    pub(crate) places: Vec<(Place, bool)>,
    /// Whether every peer that is still connected has been heard. If not, another session may exist.
    pub(crate) is_complete: bool,
}

/// See [`SessionState`](crate::SessionState).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    pub(crate) is_present: bool,
    pub(crate) values: Vec<(Arc<str>, Bytes)>,
    pub(crate) idle: Duration,
    pub(crate) backlog: u64,
    pub(crate) lost: u64,
}

/// An event for a holder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SessionDelivery {
    /// It is 0 for an event that is not in the queue.
    pub(crate) sequence: u64,
    pub(crate) id: EventId,
    pub(crate) event: Event,
    pub(crate) age: Duration,
    pub(crate) is_durable: bool,
    pub(crate) is_redelivery: bool,
}

impl SessionDelivery {
    /// Its sequence number, if it is in the queue.
    pub(crate) fn queued_as(&self) -> Option<u64> {
        (self.sequence > 0).then_some(self.sequence)
    }
}

/// The owner of a session's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyKind {
    /// A holder has stored it.
    Visible,
    /// It is the stamp of the clean start with which the session began.
    CleanStart,
}

impl KeyKind {
    pub(crate) fn of(key: &str) -> KeyKind {
        if key == CLEAN_START_KEY { KeyKind::CleanStart } else { KeyKind::Visible }
    }
}

impl SessionMessage {
    /// Encodes the message with its length.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = vec![0; 4];
        match self {
            SessionMessage::Synced => encode(&(self, SYNCED_BITS), &mut bytes),
            message => encode(message, &mut bytes),
        }
        let length = (bytes.len() - 4) as u32;
        bytes[..4].copy_from_slice(&length.to_le_bytes());
        bytes
    }

    /// Decodes a message without its length. Returns `None` if this release does not know it.
    pub(crate) fn read(bytes: &[u8]) -> Option<SessionMessage> {
        bincode::serde::decode_from_slice(bytes, CONFIGURATION).ok().map(|(message, _)| message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn synced_has_the_bits_that_release_0_1_7_needs() {
        let bytes = [1, 252, 0x80, 0, 4, 1];
        assert_eq!(SessionMessage::Synced.to_bytes()[4..], bytes);
        assert_eq!(SessionMessage::read(&bytes), Some(SessionMessage::Synced));
    }

    #[test]
    fn packets_round_trip_and_truncated_headers_are_rejected() {
        let epoch = Epoch { incarnations: [1, 2], number: 3 };
        let header = SegmentHeader { epoch, offset: 4, received: 5, round: 6, missing_in: Some(7), is_probe: true };
        let cases: [(Packet, &[u8], usize); 2] = [
            (Packet::Segment(header, "x".into()), &[0xe5, 190, 1, 2, 3, 4, 5, 6, 1, 7, 1, b'x'], 11),
            (Packet::Declined(epoch), &[0xe5, 191, 1, 2, 3], 5),
        ];
        for (packet, expected, header_bytes) in cases {
            let bytes = packet.to_bytes();
            assert_eq!(bytes, expected);
            assert_eq!(Packet::read(&bytes), Some(packet));
            assert!((0..header_bytes).all(|length| Packet::read(&bytes.slice(..length)).is_none()));
        }
    }
}
