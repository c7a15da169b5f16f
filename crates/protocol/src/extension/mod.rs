//! The extensible counterparts of the released protocol types.
//!
//! [`Command`](crate::Command), [`Reply`](crate::Reply), [`Refusal`](crate::Refusal), [`Status`](crate::Status) and
//! [`Counters`](crate::Counters) are exhaustive, so a new variant or field would break programs that match on them.
//! Each has one `#[non_exhaustive]` counterpart here, and all new features go there.
//!
//! | released type | extension |
//! | --- | --- |
//! | `Command` | [`CommandExt`] |
//! | `Reply` | [`ReplyExt`] |
//! | `Refusal` | [`Rejection`] |
//! | `Status` | [`StatusExt`] |
//! | `Counters` | [`CountersExt`] |
//!
//! Extensions travel as JSON. A reader ignores fields of a reply or status that it does not know. A broker refuses a
//! command with an unknown field, so that an option never goes without effect; a new field of a command must therefore
//! be omitted while it has its default value.

mod durable;
mod filter_set;
mod fleet;
mod keyed;
mod mqtt;
mod nack;
mod producer;
mod rejection;
mod retained;
mod revocation;
mod session;
mod state;
mod status;

pub use durable::{
    Attachment, DurableCommand, DurableInfo, DurableOptions, DurablePage, FilterChange, PeekedEvent, StartPosition,
};
pub use filter_set::{FilterBatch, FilterPage, NameHash, NamedFilter, RefusedFilter, SetCommand};
pub use fleet::{FleetBroker, FleetInvitation, FleetRefusal, FleetStatus, Presence, Standing};
pub use keyed::KeyedEvent;
pub use mqtt::{DeviceConnection, DeviceInfo, DevicePage, DeviceSubscription, MqttStatus};
pub use nack::{Nack, Retry};
pub use producer::{ProducerClaim, ProducerInfo, chain_digest};
pub(crate) use rejection::describe_limit;
pub use rejection::{Rejection, RejectionKind};
pub use retained::{RetainedPage, RetainedQuery, RetainedStatus};
pub use revocation::RevocationInfo;
pub use session::{
    OpenMode, OpenSession, SessionChange, SessionCommand, SessionEntry, SessionInfo, SessionNotice, SessionPage,
    SessionState, session_delivery,
};
pub use state::{StateBytes, StateCommand};
pub use status::{CountersExt, ExpensiveSubscription, Problem, RegionStatus, StatusExt};

use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A request that [`Command`](crate::Command) cannot express.
///
/// The broker answers with a [`ReplyExt`] if the request returns data, and otherwise with a [`Reply`](crate::Reply).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum CommandExt {
    /// Operates on one durable subscription of this broker.
    Durable {
        /// The subscription.
        name: Arc<str>,
        /// The operation.
        command: DurableCommand,
    },
    /// Lists this broker's durable subscriptions in name order. The reply is [`ReplyExt::DurablePage`].
    ListDurable {
        /// The last name of the previous page, or `None` for the first page.
        after: Option<Arc<str>>,
    },
    /// Lists the MQTT clients of the broker's gateway, a page at a time. The reply is [`ReplyExt::Devices`].
    ListDevices {
        /// A text that the client id, user name or address must contain.
        search: String,
        /// [`DevicePage::next`] of the previous page, or `None` for the first page.
        after: Option<String>,
    },
    /// Asks for the extension of the status alone, which is much cheaper. The reply is [`ReplyExt::Status`].
    Status,
    /// Looks up a producer id without claiming it. The reply is [`ReplyExt::Producer`].
    DescribeProducer {
        /// The producer id.
        name: Arc<str>,
    },
    /// Frees a producer id, so that its sequence starts again at 1. The reply is `Stored`.
    DeleteProducer {
        /// The producer id.
        name: Arc<str>,
    },
    /// Lets this connection's producer skip sequence numbers. The reply is `Stored`.
    AllowSequenceGaps,
    /// Operates on a stored session.
    Session {
        /// The number that the client has chosen for the session on this connection.
        handle: u64,
        /// The operation.
        command: Box<SessionCommand>,
    },
    /// Lists the stored sessions whose home is this broker. The reply is [`ReplyExt::SessionPage`].
    ListSessions {
        /// The last name of the previous page, or `None` for the first page.
        after: Option<Arc<str>>,
    },
    /// Asks for one [`SessionNotice::Due`], as soon as a session is due. The reply is `Stored`.
    WatchSessions,
    /// Makes the broker keep the retained messages of the network. The reply is `Stored`, once it has caught up.
    KeepRetained,
    /// Looks up retained messages. The reply is [`ReplyExt::Retained`].
    FindRetained(RetainedQuery),
    /// Makes this client's plain subscriptions receive the retained messages that arrive late as copies from other
    /// brokers' maps. A copy has a new id, and can repeat an event. The reply is `Stored`.
    #[doc(hidden)]
    FollowRetained,
    /// Makes a plain subscription at a leaf receive the MQTT messages with QoS 1 or 2 that it misses during an outage
    /// of the uplink. A gap that names the leaf reports that some are lost. The reply is `Stored`.
    #[doc(hidden)]
    RetrieveMissed {
        /// The subscription.
        name: Arc<str>,
    },
    /// Operates on the state of the durable subscription with this name.
    #[doc(hidden)]
    State(Arc<str>, StateCommand),
    /// Asks how long this broker has existed. The reply is `ReplyExt::Age`.
    #[doc(hidden)]
    Age,
    /// Publishes a durable event with an idempotency key. The reply is `Published`, or [`ReplyExt::Duplicate`].
    PublishOnce(KeyedEvent),
    /// Like [`Command::FindDurable`](crate::Command::FindDurable), for a client that will not create the subscription.
    /// It neither reserves the name for this broker nor reports the reservations of others.
    LocateDurable {
        /// The subscription.
        name: Arc<str>,
    },
    /// Lists the broker's revocations, a page at a time. The reply is [`ReplyExt::Revocations`].
    ListRevocations {
        /// The last peer id of the previous page, or `None` for the first page.
        after: Option<Arc<str>>,
    },
    /// Lists the roster of a core broker, a page at a time. The reply is [`ReplyExt::Fleet`].
    ListFleet {
        /// The last broker id of the previous page, or `None` for the first page.
        after: Option<Arc<str>>,
    },
    /// Declares that an absent broker will not return. The reply is [`ReplyExt::Fleet`], with that broker.
    RetireBroker {
        /// Its name, broker id or peer id.
        broker: Arc<str>,
    },
    /// Operates on one filter set of this broker.
    #[doc(hidden)]
    FilterSet {
        /// The set.
        name: Arc<str>,
        /// The operation.
        command: Box<SetCommand>,
    },
    /// Like [`Command::Publisher`](crate::Command::Publisher), with fencing. The reply is `ReplyExt::ProducerClaim`.
    #[doc(hidden)]
    ClaimProducer {
        /// The producer id.
        name: Arc<str>,
        /// The token of the claim to restore, which is refused if a later claim has replaced it. `None` takes the id over.
        token: Option<crate::Position>,
    },
    /// Asks for a [`ReplyExt::SourceComplete`] for the gaps of an earlier connection that began after these events. A
    /// client with a plain subscription gets their loss as a gap instead. The reply is `Stored`.
    #[doc(hidden)]
    AwaitSources(Vec<crate::EventId>),
    /// Like [`Command::Refuse`](crate::Command::Refuse), with a choice of the next attempt. The reply is `Stored`.
    #[doc(hidden)]
    Nack {
        /// The shared subscription or filter set.
        name: Arc<str>,
        /// The rejection.
        nack: Nack,
    },
    /// Waits until the core brokers have stored the durable events that a leaf has accepted. The reply is `Stored`.
    #[doc(hidden)]
    WaitUploaded {
        /// The time after which the broker refuses with [`RejectionKind::NotUploaded`].
        timeout_ms: u64,
    },
}

impl CommandExt {
    /// The place of the event that travels in a frame of its own, unless the command is for a stored session.
    #[doc(hidden)]
    pub fn event_mut(&mut self) -> Option<&mut Option<enroute_filter::Event>> {
        match self {
            CommandExt::PublishOnce(keyed) => Some(&mut keyed.event),
            CommandExt::FilterSet { command, .. } => match &mut **command {
                SetCommand::Match { event, .. } => Some(event),
                _ => None,
            },
            _ => None,
        }
    }

    /// The subscription name or producer id in the command, or an empty string.
    pub fn name(&self) -> &str {
        match self {
            CommandExt::ListDevices { .. } | CommandExt::Status => "",
            CommandExt::Durable { name, .. }
            | CommandExt::FilterSet { name, .. }
            | CommandExt::Nack { name, .. }
            | CommandExt::ClaimProducer { name, .. }
            | CommandExt::DescribeProducer { name }
            | CommandExt::DeleteProducer { name } => name,
            CommandExt::ListDurable { after } | CommandExt::ListRevocations { after } => {
                after.as_deref().unwrap_or_default()
            }
            CommandExt::Session { command, .. } => match &**command {
                SessionCommand::Open { name, .. } => name,
                _ => "",
            },
            CommandExt::RetireBroker { broker } => broker,
            CommandExt::State(name, _) => name,
            CommandExt::Age | CommandExt::AwaitSources(_) | CommandExt::WaitUploaded { .. } => "",
            CommandExt::ListSessions { after } | CommandExt::ListFleet { after } => {
                after.as_deref().unwrap_or_default()
            }
            CommandExt::LocateDurable { name } | CommandExt::RetrieveMissed { name } => name,
            CommandExt::WatchSessions | CommandExt::FollowRetained | CommandExt::PublishOnce(_) => "",
            CommandExt::AllowSequenceGaps | CommandExt::KeepRetained | CommandExt::FindRetained(_) => "",
        }
    }
}

/// An answer that [`Reply`](crate::Reply) cannot express.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ReplyExt {
    /// The state of one durable subscription.
    Durable(Box<DurableInfo>),
    /// One page of durable subscriptions.
    DurablePage(DurablePage),
    /// One page of MQTT clients.
    Devices(DevicePage),
    /// The extension of the status.
    Status(Box<StatusExt>),
    /// The oldest unacknowledged events of a durable subscription.
    Events(Vec<PeekedEvent>),
    /// A stored session that has been opened.
    Session(Box<SessionState>),
    /// One page of stored sessions.
    SessionPage(SessionPage),
    /// A notification about stored sessions, which answers no request.
    SessionNotice(SessionNotice),
    /// The number of events that an operation affected.
    Count(u64),
    /// The state of a producer id, or `None` if this broker has never stored an event of it.
    Producer(Option<ProducerInfo>),
    /// The id of the event that is already stored under an idempotency key.
    Duplicate(crate::EventId),
    /// Blocks of a subscription's state, with their numbers.
    #[doc(hidden)]
    State(Vec<(u64, StateBytes)>),
    /// The broker's running time plus downtime in milliseconds, and whether its log has entries of earlier runs.
    #[doc(hidden)]
    Age(u64, bool),
    /// One page of retained messages.
    Retained(RetainedPage),
    /// One page of revocations. The page after the last one is empty.
    Revocations(Vec<RevocationInfo>),
    /// One page of the roster. The page after the last one is empty.
    Fleet(Vec<FleetBroker>),
    /// A notification of a replay's position in the archives, which holds after the deliveries before it.
    #[doc(hidden)]
    Bookmark {
        /// The replay.
        name: Arc<str>,
        /// The positions, which a later replay names among the events to continue after.
        ids: Vec<crate::EventId>,
        /// The sources whose last deliveries those positions cover.
        covered: Vec<crate::BrokerId>,
    },
    /// The filters of a batch that a set has not stored.
    #[doc(hidden)]
    RefusedFilters(Vec<RefusedFilter>),
    /// One page of a set's filters.
    #[doc(hidden)]
    FilterPage(FilterPage),
    /// One page of the filters of a set that match an event.
    #[doc(hidden)]
    Matched {
        /// Their names, in order.
        names: Vec<Arc<str>>,
        /// Whether another page follows.
        has_more: bool,
    },
    /// A producer id that the client now holds.
    #[doc(hidden)]
    ProducerClaim(Box<ProducerClaim>),
    /// A notification that the client has been sent all events of a source that was
    /// [unreachable](crate::Gap::unreachable), apart from those in other gaps.
    SourceComplete(crate::BrokerId),
}
