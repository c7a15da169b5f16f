//! Names of things: brokers, links, clients, events, versions, moments.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// A broker: a 64-bit hash of its peer id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BrokerId(pub u64);

impl BrokerId {
    /// The id that belongs to a peer id, given in its usual text form.
    pub fn of_peer(peer_id: &str) -> BrokerId {
        BrokerId(xxhash_rust::xxh3::xxh3_64(peer_id.as_bytes()))
    }
}

impl fmt::Display for BrokerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// What a broker is on a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Role {
    /// A core broker, linked to another one: both are members of the mesh.
    Core,
    /// A leaf broker, which hangs off the other end.
    Leaf,
    /// The uplink of a leaf broker, which is at the other end: a core broker, or a leaf broker itself.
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

/// An event, for ever: given where it is first published and never changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct EventId {
    /// Where it was first published.
    pub origin: BrokerId,
    /// The origin's incarnation then.
    pub incarnation: u64,
    /// Counts the origin's events in that incarnation, from 1.
    pub sequence: u64,
}

/// In place of the sequence of an event that may be answered. No broker publishes so many.
const REQUEST: u64 = 1 << 63;

impl EventId {
    /// The id of a request. Only who gets it can answer, since its `token` is drawn at random.
    pub fn of_request(origin: BrokerId, token: u64) -> EventId {
        EventId { origin, incarnation: token, sequence: REQUEST }
    }

    /// Whether the event is a request, which may be answered.
    pub fn is_request(self) -> bool {
        self.sequence == REQUEST
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.origin, self.incarnation, self.sequence)
    }
}

/// Reads what [`EventId`] shows.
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

/// A place in what a broker publishes or stores: in which of its lives, and the how many-th of that life.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    /// The broker's incarnation then.
    pub incarnation: u64,
    /// Which of that incarnation, from 1.
    pub number: u64,
}

impl From<EventId> for Position {
    /// The place of an event among those of its origin.
    fn from(id: EventId) -> Position {
        Position { incarnation: id.incarnation, number: id.sequence }
    }
}

/// The version of what a broker says of itself: a later incarnation outdates all that an earlier one said.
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
    /// How long after `earlier` this is; zero if it is not.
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
