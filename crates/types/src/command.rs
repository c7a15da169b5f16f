//! The commands of a client.

use crate::{
    ConsumerLimits, DurableCommand, EventId, KeyedEvent, MemberOptions, Nack, Position, RetainedQuery, SessionCommand,
    SetCommand, StateCommand,
};
#[cfg(doc)]
use crate::{DevicePage, RejectionKind, Reply, SessionNotice};
use enroute_filter::Filter;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The limit with which a subscription ends whose queue has dropped a message with QoS 1 or 2.
pub const QUEUED_MESSAGES: &str = "messages that wait for one client";

/// A client's request, other than a publication. Each gets one [`Reply`].
///
/// A broker refuses a command with an unknown field, so that an option never goes without effect. A new field must
/// therefore be omitted while it has its default value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Command {
    /// Creates a subscription, or replaces the one of that name. The broker replies when it is active.
    Subscribe {
        /// The name, which is local to the client.
        name: Arc<str>,
        /// The events to deliver.
        filter: Filter,
    },
    /// Removes a subscription.
    Unsubscribe {
        /// The subscription's name.
        name: Arc<str>,
    },
    /// Declares the events that the client will publish, replacing any advertisement of that name. The broker replies
    /// when the advertisement has propagated.
    Advertise {
        /// The name, which is local to the client.
        name: Arc<str>,
        /// The events that the client will publish.
        filter: Filter,
    },
    /// Removes an advertisement.
    Unadvertise {
        /// The advertisement's name.
        name: Arc<str>,
    },
    /// Attaches to a durable subscription, creating it if needed. The broker stores matching events even while no
    /// consumer is attached. It replies when the subscription is stored and active.
    SubscribeDurably {
        /// The name, which all clients of the broker share.
        name: Arc<str>,
        /// The events to store.
        filter: Filter,
        /// The limits of a consumer that shares the subscription with others, each of which receives different events.
        /// With `None`, this consumer replaces all others.
        shared: Option<ConsumerLimits>,
    },
    /// Acknowledges all events of a durable subscription up to a position, so that they are not redelivered. The broker
    /// replies when the acknowledgement is stored. For a queue group or a shared durable subscription, it acknowledges
    /// only the event at that position.
    Acknowledge {
        /// The durable subscription or the group.
        name: Arc<str>,
        /// The position of the last acknowledged event.
        upto: Position,
    },
    /// Deletes a durable subscription and its backlog, and ends its consumers.
    Forget {
        /// The durable subscription.
        name: Arc<str>,
    },
    /// Claims a producer id for the numbered durable events that follow. Each number is published exactly once, even
    /// across lost connections. The reply has the last number that the broker has stored.
    Publisher {
        /// The producer id. One client holds it at a time.
        name: Arc<str>,
    },
    /// Joins a queue group, whose members can be clients of any brokers. Each event goes to one of the members whose
    /// filter matches it. A member acknowledges events to receive more. The broker replies when the membership is
    /// active.
    Join {
        /// The group.
        name: Arc<str>,
        /// The events that this member accepts.
        filter: Filter,
        /// The member's options.
        sharing: MemberOptions,
    },
    /// Creates a subscription that also delivers durable events from the past. The client acknowledges events, so it
    /// misses none even if it is slow. The subscription ends with the connection.
    Replay {
        /// The name, which is local to the client.
        name: Arc<str>,
        /// The events to deliver.
        filter: Filter,
        /// The maximum age of the first event.
        since: Duration,
        /// For each of these events, the replay of its origin starts just after it.
        after: Vec<EventId>,
    },
    /// Reloads the access rules. The broker replies when they apply, or with the reason why they are invalid.
    ReloadAccess,
    /// Rejects an event of a shared durable subscription. After a backoff, it is redelivered to a consumer with
    /// capacity.
    Refuse {
        /// The durable subscription.
        name: Arc<str>,
        /// The event's position.
        at: Position,
        /// A short reason. A dead letter carries the reason of its last rejection.
        reason: Arc<str>,
    },
    /// Asks which other broker stores a durable subscription. The reply is `None` if this broker stores it, or if no
    /// reachable broker does.
    FindDurable {
        /// The durable subscription.
        name: Arc<str>,
    },
    /// Operates on one durable subscription of this broker.
    Durable {
        /// The subscription.
        name: Arc<str>,
        /// The operation.
        command: DurableCommand,
    },
    /// Lists this broker's durable subscriptions in name order. The reply is [`Reply::DurablePage`].
    ListDurable {
        /// The last name of the previous page, or `None` for the first page.
        after: Option<Arc<str>>,
    },
    /// Lists the MQTT clients of the broker's gateway, a page at a time. The reply is [`Reply::Devices`].
    ListDevices {
        /// A text that the client id, user name or address must contain.
        search: String,
        /// [`DevicePage::next`] of the previous page, or `None` for the first page.
        after: Option<String>,
    },
    /// Asks for the extension of the status alone, which is much cheaper. The reply is [`Reply::Status`].
    Status,
    /// Looks up a producer id without claiming it. The reply is [`Reply::Producer`].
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
    /// Lists the stored sessions whose home is this broker. The reply is [`Reply::SessionPage`].
    ListSessions {
        /// The last name of the previous page, or `None` for the first page.
        after: Option<Arc<str>>,
    },
    /// Asks for one [`SessionNotice::Due`], as soon as a session is due. The reply is `Stored`.
    WatchSessions,
    /// Makes the broker keep the retained messages of the network. The reply is `Stored`, once it has caught up.
    KeepRetained,
    /// Looks up retained messages. The reply is [`Reply::Retained`].
    FindRetained(RetainedQuery),
    /// Makes this client's plain subscriptions receive the retained messages that arrive late as copies from other
    /// brokers' maps. A copy has a new id, and can repeat an event. The reply is `Stored`.
    FollowRetained,
    /// Makes a plain subscription receive the MQTT messages with QoS 1 or 2 that it misses during an outage of a leaf's
    /// uplink, or while its queue is full. If the queue has to drop one, the subscription ends with the limit
    /// [`QUEUED_MESSAGES`]. Only a client that has sent `FollowRetained` needs it. The reply is `Stored`.
    RetrieveMissed {
        /// The subscription.
        name: Arc<str>,
    },
    /// Operates on the state of the durable subscription with this name.
    State(Arc<str>, StateCommand),
    /// Asks how long this broker has existed. The reply is `Reply::Age`.
    Age,
    /// Publishes a durable event with an idempotency key. The reply is `Published`, or [`Reply::Duplicate`].
    PublishOnce(KeyedEvent),
    /// Like [`Command::FindDurable`], for a client that will not create the subscription.
    /// It neither reserves the name for this broker nor reports the reservations of others.
    LocateDurable {
        /// The subscription.
        name: Arc<str>,
    },
    /// Lists the broker's revocations, a page at a time. The reply is [`Reply::Revocations`].
    ListRevocations {
        /// The last peer id of the previous page, or `None` for the first page.
        after: Option<Arc<str>>,
    },
    /// Lists the roster of a core broker, a page at a time. The reply is [`Reply::Fleet`].
    ListFleet {
        /// The last broker id of the previous page, or `None` for the first page.
        after: Option<Arc<str>>,
    },
    /// Declares that an absent broker will not return. The reply is [`Reply::Fleet`], with that broker.
    RetireBroker {
        /// Its name, broker id or peer id.
        broker: Arc<str>,
        /// Whether to discard the events and subscriptions that only a hub has. Otherwise such a hub is not retired.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        force: bool,
    },
    /// Asks a connected site for its status. The reply is [`Reply::SiteStatus`] or [`Reply::SiteElsewhere`].
    SiteStatus {
        /// Its name, broker id or peer id.
        site: Arc<str>,
    },
    /// Hands signed invitations and lists of hubs to all hubs. The reply is [`Reply::Count`], of those that were new.
    ApplyOrders(Vec<String>),
    /// Makes a stored table of this broker stop reporting its losses so far. The reply is `Stored`.
    AcceptLosses {
        /// The table.
        table: Arc<str>,
    },
    /// Operates on one filter set of this broker.
    FilterSet {
        /// The set.
        name: Arc<str>,
        /// The operation.
        command: Box<SetCommand>,
    },
    /// Like [`Command::Publisher`], with fencing. The reply is `Reply::ProducerClaim`.
    ClaimProducer {
        /// The producer id.
        name: Arc<str>,
        /// The token of the claim to restore, which is refused if a later claim has replaced it. `None` takes the id over.
        token: Option<crate::Position>,
    },
    /// Asks for a [`Reply::SourceComplete`] for the gaps of an earlier connection that began after these events. A
    /// client with a plain subscription gets their loss as a gap instead. The reply is `Stored`.
    AwaitSources(Vec<crate::EventId>),
    /// Like [`Command::Refuse`], with a choice of the next attempt. The reply is `Stored`.
    Nack {
        /// The shared subscription or filter set.
        name: Arc<str>,
        /// The rejection.
        nack: Nack,
    },
    /// Waits until the core brokers have stored the durable events that a leaf has accepted. The reply is `Stored`.
    WaitUploaded {
        /// The time after which the broker refuses with [`RejectionKind::NotUploaded`].
        timeout_ms: u64,
    },
    /// Like [`Command::WaitUploaded`], and also waits until the leaf's durable subscriptions have their events. The reply
    /// is [`Reply::Synced`].
    Sync {
        /// The time after which the broker refuses with [`RejectionKind::NotUploaded`] or [`RejectionKind::NotSynced`].
        timeout_ms: u64,
    },
}

impl Command {
    /// The place of the event that travels in a frame of its own, unless the command is for a stored session.
    pub fn event_mut(&mut self) -> Option<&mut Option<enroute_filter::Event>> {
        match self {
            Command::PublishOnce(keyed) => Some(&mut keyed.event),
            Command::FilterSet { command, .. } => match &mut **command {
                SetCommand::Match { event, .. } => Some(event),
                _ => None,
            },
            _ => None,
        }
    }

    /// The subscription name or producer id in the command, or an empty string.
    pub fn name(&self) -> &str {
        match self {
            Command::ListDevices { .. } | Command::Status | Command::ReloadAccess => "",
            Command::Subscribe { name, .. }
            | Command::Unsubscribe { name }
            | Command::Advertise { name, .. }
            | Command::Unadvertise { name }
            | Command::SubscribeDurably { name, .. }
            | Command::Join { name, .. }
            | Command::Acknowledge { name, .. }
            | Command::Refuse { name, .. }
            | Command::Forget { name }
            | Command::Publisher { name }
            | Command::FindDurable { name }
            | Command::Replay { name, .. }
            | Command::Durable { name, .. }
            | Command::FilterSet { name, .. }
            | Command::Nack { name, .. }
            | Command::ClaimProducer { name, .. }
            | Command::DescribeProducer { name }
            | Command::DeleteProducer { name } => name,
            Command::ListDurable { after } | Command::ListRevocations { after } => after.as_deref().unwrap_or_default(),
            Command::Session { command, .. } => match &**command {
                SessionCommand::Open { name, .. } => name,
                _ => "",
            },
            Command::RetireBroker { broker, .. } => broker,
            Command::SiteStatus { site } => site,
            Command::ApplyOrders(_) => "",
            Command::AcceptLosses { table } => table,
            Command::State(name, _) => name,
            Command::Age | Command::AwaitSources(_) | Command::WaitUploaded { .. } | Command::Sync { .. } => "",
            Command::ListSessions { after } | Command::ListFleet { after } => after.as_deref().unwrap_or_default(),
            Command::LocateDurable { name } | Command::RetrieveMissed { name } => name,
            Command::WatchSessions | Command::FollowRetained | Command::PublishOnce(_) => "",
            Command::AllowSequenceGaps | Command::KeepRetained | Command::FindRetained(_) => "",
        }
    }
}
