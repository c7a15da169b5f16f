//! What clients ask of a broker, and what they get.

use crate::{BrokerId, Denial, EventId, Position};
use bytes::Bytes;
use enroute_filter::Filter;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// What a client may ask, apart from publishing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Place a subscription, or replace the one of that name. Answered when it is in force.
    Subscribe {
        /// The client's own name for it.
        name: Arc<str>,
        /// What to deliver.
        filter: Filter,
    },
    /// Withdraw a subscription.
    Unsubscribe {
        /// The name it was placed under.
        name: Arc<str>,
    },
    /// Say what will be published, or replace what was said under that name. Answered when the network is ready for it.
    Advertise {
        /// The client's own name for it.
        name: Arc<str>,
        /// What will be published.
        filter: Filter,
    },
    /// Withdraw an advertisement.
    Unadvertise {
        /// The name it was made under.
        name: Arc<str>,
    },
    /// Place a durable subscription, or go on with the one of that name, wherever it was placed: the broker gathers what
    /// matches, also while no client takes it. Answered when it is stored and in force.
    SubscribeDurably {
        /// The broker's name for it: all clients share these names.
        name: Arc<str>,
        /// What to gather.
        filter: Filter,
        /// How this client shares it with others, each of which gets other events. Without that it takes over from all others.
        shared: Option<ConsumerLimits>,
    },
    /// All that a durable subscription has brought up to a position has been dealt with and need not come again. Answered
    /// when that is stored. Of a group, or of a durable subscription that is shared, it is the one event at that position.
    Acknowledge {
        /// The durable subscription, or the group.
        name: Arc<str>,
        /// Up to where.
        upto: Position,
    },
    /// End a durable subscription, whoever takes it, and forget what it has gathered.
    Forget {
        /// The durable subscription.
        name: Arc<str>,
    },
    /// Publish numbered durable events under this name from now on: each number is published once, whatever connections
    /// fail. Answered with the last number that the broker has.
    Publisher {
        /// The publisher: one client has a name at a time.
        name: Arc<str>,
    },
    /// Become a member of a group, whose members are clients of any brokers: of the events that several of them want each goes to
    /// one. What it brings is to be acknowledged; then there is more. Answered when it is in force.
    Join {
        /// The group.
        name: Arc<str>,
        /// What this member wants.
        filter: Filter,
        /// How it shares.
        sharing: MemberOptions,
    },
    /// Place a subscription to which also durable events belong that have been published before. What it brings is to be acknowledged,
    /// so that a slow client misses nothing; it ends with the client.
    Replay {
        /// The client's own name for it.
        name: Arc<str>,
        /// What to deliver.
        filter: Filter,
        /// How long ago the first of these events may have been published.
        since: Duration,
        /// Of the brokers that these events come from, only what followed them.
        after: Vec<EventId>,
    },
    /// Read the access rules again. Answered when they hold, or with what is wrong with them.
    ReloadAccess,
    /// An event of a shared durable subscription could not be dealt with: it comes again some time later, to whoever has room.
    Refuse {
        /// The durable subscription.
        name: Arc<str>,
        /// The event's position.
        at: Position,
        /// Why, in a few words. Whoever looks at events that nobody could deal with reads the last of these.
        reason: Arc<str>,
    },
    /// Say which other broker has a durable subscription. Answered with none if this one has it, or nobody in reach.
    FindDurable {
        /// The durable subscription.
        name: Arc<str>,
    },
}

/// The broker that has a durable subscription.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Home {
    /// Its peer id.
    pub peer_id: Arc<str>,
    /// Multiaddresses at which it can be dialled.
    pub addresses: Vec<String>,
}

/// How much a client takes of a [durable subscription](Command::SubscribeDurably) that it shares with others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerLimits {
    /// Events that may come ahead of acknowledgements: 1 for long work, more for much of it.
    pub at_once: u16,
    /// How long it may take for one event. Then others get what it has, and it gets nothing until it acknowledges something.
    pub within: Option<Duration>,
}

impl Default for ConsumerLimits {
    fn default() -> ConsumerLimits {
        ConsumerLimits { at_once: 16, within: None }
    }
}

/// How a member of a [group](Command::Join) takes its part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberOptions {
    /// Events that may come ahead of acknowledgements: 1 for long work, more for much of it.
    pub at_once: u16,
    /// The attribute whose values each go to one member, as long as the members stay; all members name the same.
    pub by: Option<Arc<str>>,
}

impl Default for MemberOptions {
    fn default() -> MemberOptions {
        MemberOptions { at_once: 16, by: None }
    }
}

/// What is promised of an event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Mode {
    /// It comes once or, if something on its way fails, not at all.
    #[default]
    BestEffort,
    /// It comes exactly once, in its publisher's order, whatever links and brokers fail on its way; or a [`Gap`] is told.
    Reliable,
    /// As [`Mode::Reliable`], also if the publisher's broker fails: the receipt says that the event is stored there.
    Durable,
}

/// What somebody publishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// An event for whoever wants it.
    Event(Mode),
    /// A durable event, and which of its publisher's it is, if that [has a name](Command::Publisher).
    Numbered(u64),
    /// An event that whoever gets it may answer, with a token that is drawn at random.
    Request(u64),
    /// The answer to a request.
    Answer(EventId),
}

impl Default for Purpose {
    fn default() -> Purpose {
        Purpose::Event(Mode::BestEffort)
    }
}

/// Reliable events that could not be had any more: all of one broker between two that are named.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The last that came, or that was for nobody here; all from the beginning if its incarnation is 0.
    pub after: EventId,
    /// The last that may be missing.
    pub until: EventId,
}

impl Gap {
    /// A gap without a known end, because the broker that has the events after `after` is unreachable.
    pub fn unreachable(after: EventId) -> Gap {
        Gap { after, until: EventId { origin: after.origin, incarnation: u64::MAX, sequence: u64::MAX } }
    }

    /// Whether the gap has no known end. See [`Gap::unreachable`].
    pub fn is_unreachable(&self) -> bool {
        self.until.incarnation == u64::MAX
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.after.incarnation, self.is_unreachable()) {
            (0, true) => write!(f, "all events of broker {}, which is unreachable", self.after.origin),
            (_, true) => write!(f, "events after {}, whose broker is unreachable", self.after),
            (0, false) => write!(f, "all events up to {}", self.until),
            (_, false) => write!(f, "events after {}, up to {}", self.after, self.until),
        }
    }
}

/// The answer to a [`Command`] or a publication.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The subscription or advertisement is in force.
    InForce {
        /// At how many other brokers.
        brokers: u32,
    },
    /// The subscription or advertisement stands, but the wait for others ran out; they will follow.
    Partial {
        /// The brokers that have not acknowledged.
        missing: Vec<BrokerId>,
    },
    /// Withdrawn.
    Withdrawn,
    /// The event has been sent to all who want it.
    Published(Receipt),
    /// Refused; nothing has changed.
    Refused(Refusal),
    /// What was asked is done, and stored.
    Stored,
    /// Up to which number the broker has a publisher's events.
    Publisher {
        /// The last number; 0 if there is none.
        last: u64,
    },
    /// The broker has read its access rules again.
    Reloaded {
        /// How many there are; without any, everybody may do everything.
        rules: u32,
    },
    /// Which other broker has a durable subscription.
    Home(Option<Home>),
}

/// What became of a publication.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The id it was given.
    pub id: EventId,
    /// To how many other brokers it was sent; it may go to more later if it is reliable, or waits for a path.
    pub destinations: u32,
    /// Whether all reachable brokers had said what they want, or the wait for that ran out.
    pub complete: bool,
}

/// Why a command is refused.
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
    #[error("{}", crate::extension::describe_limit(.what, *.limit))]
    Limit {
        /// Of what there are too many.
        what: String,
        /// How many may be.
        limit: u64,
    },
    /// The broker is going down.
    #[error("the broker is shutting down")]
    ShuttingDown,
    /// A leaf broker cannot promise what was asked for.
    #[error("this leaf broker cannot publish reliable events: publish at its parent")]
    Leaf,
    /// Durable things need a data directory.
    #[error("this broker has no storage: start it with --data-dir")]
    NothingStored,
    /// The disk has failed.
    #[error("this broker's storage has failed, and it needs a restart: {reason}")]
    StorageFailed {
        /// What the system said.
        reason: String,
    },
    /// A later client has the name of a publisher, or takes a durable subscription, or has ended it.
    #[error("another client has taken over '{name}', or an operator has moved or deleted it")]
    TakenOver {
        /// The publisher's name.
        name: Arc<str>,
    },
    /// Control characters begin what only brokers say to each other.
    #[error("a group name must not contain control characters, and an attribute name must not start with one")]
    Reserved,
    /// The broker's access rules do not permit it.
    #[error("{0}")]
    NotPermitted(Box<Denial>),
    /// The access rules that were to be read again are wrong, and the broker keeps those that it has.
    #[error("the new configuration is invalid, so the broker keeps its access rules and gateway settings: {reason}")]
    WrongRules {
        /// What is wrong.
        reason: String,
    },
    /// A durable subscription is looked for, and several brokers have one of that name.
    #[error(
        "several brokers have a durable subscription '{name}': {}. Connect to the one to keep, and delete the others at their \
         brokers with `enroute durable delete NAME --here`",
        .brokers.join(", ")
    )]
    SeveralHomes {
        /// The durable subscription.
        name: Arc<str>,
        /// Their peer ids.
        brokers: Vec<String>,
    },
}

/// An event for a client: one copy, however many of its subscriptions match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The event's id.
    pub id: EventId,
    /// The event in its own layout, checked.
    pub event: Bytes,
    /// Names of the client's subscriptions that match, sorted.
    pub subscriptions: Arc<[Arc<str>]>,
}
