//! Identifiers, versions and time.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// A broker's id, which is a 64-bit hash of its peer id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BrokerId(pub u64);

impl BrokerId {
    /// Computes the id from a peer id in its usual text form.
    pub fn of_peer(peer_id: &str) -> BrokerId {
        BrokerId(xxhash_rust::xxh3::xxh3_64(peer_id.as_bytes()))
    }
}

impl fmt::Display for BrokerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A broker's role on a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Role {
    /// A core broker that is linked to another core broker in the mesh.
    Core,
    /// A leaf broker that is attached to the other end.
    Leaf,
    /// The parent of the leaf at the other end. A parent is a core broker or itself a leaf.
    Parent,
}

/// A connection to a neighbour; the driver numbers them and never uses a number twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LinkId(pub u64);

/// A client's connection; the driver numbers them and never uses a number twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClientId(pub u64);

/// A client's request, numbered by the client; a reply carries the same number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId(pub u64);

/// The globally unique id of an event. The broker where it is published assigns it, and it never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct EventId {
    /// The broker where it was published.
    pub origin: BrokerId,
    /// The origin's incarnation at that time.
    pub incarnation: u64,
    /// The sequence number within that incarnation, starting at 1.
    pub sequence: u64,
}

/// The sequence number that marks a request. No broker publishes enough events to reach it.
const REQUEST_SEQUENCE: u64 = 1 << 63;

impl EventId {
    /// The id of a request. Only a recipient can reply, because `token` is random.
    pub fn of_request(origin: BrokerId, token: u64) -> EventId {
        EventId { origin, incarnation: token, sequence: REQUEST_SEQUENCE }
    }

    /// Whether the event is a request, which may be answered.
    pub fn is_request(self) -> bool {
        self.sequence == REQUEST_SEQUENCE
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.origin, self.incarnation, self.sequence)
    }
}

/// Parses the `Display` form.
impl std::str::FromStr for EventId {
    type Err = String;

    fn from_str(text: &str) -> Result<EventId, String> {
        let mut parts = text.trim().split('-');
        let origin = parts.next().and_then(|part| u64::from_str_radix(part, 16).ok());
        let mut number = || parts.next().and_then(|part| part.parse().ok());
        match (origin, number(), number(), parts.next()) {
            (Some(origin), Some(incarnation), Some(sequence), None) => {
                Ok(EventId { origin: BrokerId(origin), incarnation, sequence })
            }
            _ => Err(format!("'{text}' is not an event id, such as eb24c97cd14991e5-1797912809028-1")),
        }
    }
}

/// A position in the sequence of events that a broker publishes or stores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    /// The broker's incarnation at that time.
    pub incarnation: u64,
    /// The number within that incarnation, starting at 1.
    pub number: u64,
}

impl From<EventId> for Position {
    /// The position of an event among those of its origin.
    fn from(id: EventId) -> Position {
        Position { incarnation: id.incarnation, number: id.sequence }
    }
}

/// The version of a broker's record. Every version of a later incarnation supersedes all versions of an earlier one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version {
    /// Grows with each start of the broker.
    pub incarnation: u64,
    /// Grows with each change within an incarnation.
    pub sequence: u64,
}

/// A moment on the driver's monotonic clock, in microseconds from any fixed start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Time(pub u64);

impl std::ops::Add<Duration> for Time {
    type Output = Time;
    fn add(self, span: Duration) -> Time {
        Time(self.0.saturating_add(u64::try_from(span.as_micros()).unwrap_or(u64::MAX)))
    }
}

impl Time {
    /// The time since `earlier`, or zero if that is later.
    pub fn since(self, earlier: Time) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_id_is_read_as_it_is_shown() {
        let id = EventId { origin: BrokerId(0xe5), incarnation: 1_797_912_809_028, sequence: 7 };
        assert_eq!(id.to_string().parse(), Ok(id));
        for bad in ["", "2h", "e5-1", "e5-1-2-3", "x-1-2", "e5--1-2"] {
            assert!(bad.parse::<EventId>().is_err(), "{bad}");
        }
    }
}
