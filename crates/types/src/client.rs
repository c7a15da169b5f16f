//! The commands that clients send to a broker, and the replies and deliveries that they receive.

use crate::{Denial, EventId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The broker that stores a durable subscription.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Home {
    /// Its peer id.
    pub peer_id: Arc<str>,
    /// Multiaddresses at which it can be dialled.
    pub addresses: Vec<String>,
}

/// The flow control limits of one consumer of a shared [durable subscription](crate::Command::SubscribeDurably).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerLimits {
    /// The maximum number of unacknowledged events. Use 1 for slow jobs, and more for high throughput.
    pub at_once: u16,
    /// The ack timeout. When it expires, the consumer's events are redelivered to others, and it receives no more until
    /// it acknowledges one.
    pub within: Option<Duration>,
}

impl Default for ConsumerLimits {
    fn default() -> ConsumerLimits {
        ConsumerLimits { at_once: 16, within: None }
    }
}

/// The options of a member of a [queue group](crate::Command::Join).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberOptions {
    /// The maximum number of unacknowledged events. Use 1 for slow jobs, and more for high throughput.
    pub at_once: u16,
    /// The partition key. Events with the same value of this attribute go to the same member while the membership is
    /// stable. All members must use the same key.
    pub by: Option<Arc<str>>,
}

impl Default for MemberOptions {
    fn default() -> MemberOptions {
        MemberOptions { at_once: 16, by: None }
    }
}

/// The delivery guarantee of an event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Mode {
    /// At most once: the event is lost if a link or broker on its route fails.
    #[default]
    BestEffort,
    /// Exactly once and in the publisher's order, even if links or brokers on the route fail. Any loss is reported as a
    /// [`Gap`].
    Reliable,
    /// Like [`Mode::Reliable`], and the event also survives a crash of the publisher's broker. The receipt confirms
    /// that it is stored there.
    Durable,
}

/// The kind of a publication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// An ordinary event with its delivery guarantee.
    Event(Mode),
    /// A durable event of an [idempotent producer](crate::Command::Publisher), with its sequence number.
    Numbered(u64),
    /// A request that any recipient may reply to, with a random token.
    Request(u64),
    /// The reply to the request with this id.
    Answer(EventId),
}

impl Default for Purpose {
    fn default() -> Purpose {
        Purpose::Event(Mode::BestEffort)
    }
}

/// A range of one broker's reliable events that is no longer available.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The last event before the gap, which was delivered or matched no subscription here. An incarnation of 0 means
    /// that the gap starts at the broker's first event.
    pub after: EventId,
    /// The last event that may be missing.
    pub until: EventId,
}

impl Gap {
    /// The incarnation of `until` in a loss whose last event is unknown, because its broker was restored with a clock
    /// that was behind or because a delay has become a loss. The lost events may then have any higher id, and so do the
    /// events that follow the gap. No broker starts with this incarnation.
    pub const OPEN_INCARNATION: u64 = 1 << 48;

    /// A gap without a known end, because the broker that has the events after `after` is unreachable.
    pub fn unreachable(after: EventId) -> Gap {
        Gap { after, until: EventId { origin: after.origin, incarnation: u64::MAX, sequence: u64::MAX } }
    }

    /// Whether the gap has no known end. See [`Gap::unreachable`].
    pub fn is_unreachable(&self) -> bool {
        self.until.incarnation == u64::MAX
    }

    /// The loss of all events after `after`, which are no longer expected. Only this project's crates use it.
    #[doc(hidden)]
    pub fn dismissed(after: EventId) -> Gap {
        Gap { after, until: EventId { origin: after.origin, incarnation: Gap::OPEN_INCARNATION, sequence: 1 } }
    }

    /// Whether it is such a loss. The open gap of a restore ends with the sequence number 0 instead.
    #[doc(hidden)]
    pub fn is_dismissed(&self) -> bool {
        *self == Gap::dismissed(self.after)
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_open = self.until.incarnation == Gap::OPEN_INCARNATION;
        match (self.after.incarnation, self.is_unreachable()) {
            (0, true) => write!(f, "all events of broker {}, which is unreachable", self.after.origin),
            (_, true) => write!(f, "events after {}, whose broker is unreachable", self.after),
            (0, false) if self.is_dismissed() => {
                write!(f, "all events of broker {}, which are no longer expected", self.after.origin)
            }
            (_, false) if self.is_dismissed() => write!(f, "events after {}, which are no longer expected", self.after),
            (0, false) if is_open => write!(f, "the events of broker {} from before its restore", self.after.origin),
            (_, false) if is_open => write!(f, "events after {}, up to the restore of their broker", self.after),
            (0, false) => write!(f, "all events up to {}", self.until),
            (_, false) => write!(f, "events after {}, up to {}", self.after, self.until),
        }
    }
}

/// The broker's acknowledgement of a publication.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The id assigned to the event.
    pub id: EventId,
    /// The number of other brokers to which it was sent. A reliable event, or one that waits for a route, may reach
    /// more later.
    pub destinations: u32,
    /// Whether the subscriptions of all reachable brokers were known. It is false if the wait for them timed out.
    pub complete: bool,
}

/// The reason why a broker refuses a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The event is outside the client's advertisements.
    #[error("the event matches none of this client's advertisements: advertise it first, or advertise nothing at all")]
    NotAdvertised,
    /// No subscription or advertisement has this name.
    #[error("there is no subscription or advertisement named '{name}'")]
    UnknownName {
        /// The name.
        name: Arc<str>,
    },
    /// The broker is at a limit. With a limit of 0, this may carry a newer reason: see [`Refusal::rejection`].
    #[error("{}", crate::subjects::describe_limit(.what, *.limit))]
    Limit {
        /// The resource that is exhausted.
        what: String,
        /// Its limit.
        limit: u64,
    },
    /// The broker is shutting down.
    #[error("the broker is shutting down")]
    ShuttingDown,
    /// A leaf broker cannot provide the requested delivery guarantee.
    #[error("this leaf broker cannot publish reliable events: publish at its parent")]
    Leaf,
    /// Durable events and subscriptions need a data directory.
    #[error("this broker has no storage: start it with --data-dir")]
    NothingStored,
    /// The disk has failed.
    #[error("this broker's storage has failed, and it needs a restart: {reason}")]
    StorageFailed {
        /// The operating system's error.
        reason: String,
    },
    /// Another client has taken over the producer id or the durable subscription, or has deleted the subscription.
    #[error("another client has taken over '{name}', or an operator has moved or deleted it")]
    TakenOver {
        /// The producer id or the subscription's name.
        name: Arc<str>,
    },
    /// The name has a control character. Such names are reserved for use between brokers.
    #[error("a group name must not contain control characters, and an attribute name must not start with one")]
    Reserved,
    /// The broker's access rules deny the request.
    #[error("{0}")]
    NotPermitted(Box<Denial>),
    /// A reload has failed, because the new configuration is invalid, or because a part of it needs a restart.
    #[error("{reason}")]
    WrongRules {
        /// The problem.
        reason: String,
    },
    /// A lookup found a durable subscription of this name at several brokers.
    #[error(
        "several brokers have a durable subscription '{name}': {}. Connect to the one to keep, and delete the others at their \
         brokers with `enroute durable delete NAME --here`",
        .brokers.join(", ")
    )]
    SeveralHomes {
        /// The durable subscription.
        name: Arc<str>,
        /// The peer ids of those brokers.
        brokers: Vec<String>,
    },
}

/// An event for a client: one copy, however many of its subscriptions match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The event's id.
    pub id: EventId,
    /// The encoded event, already validated.
    pub event: Bytes,
    /// Names of the client's subscriptions that match, sorted.
    pub subscriptions: Arc<[Arc<str>]>,
}
