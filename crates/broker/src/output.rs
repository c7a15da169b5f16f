//! The outputs of the core. [`Broker::process`](crate::Broker::process) appends them to one list, which the driver
//! executes in order.

pub use crate::common::Checkpoint;

#[cfg(doc)]
use crate::Input;
use crate::common::PeerFilter;
use crate::{
    After, ClientId, CloseReason, Delivery, DeliveryToken, EventFrame, EventId, Gap, Handles, LinkId,
    MatchedSubscriptions, Message, Notice, Position, Reply, RequestId, Time,
};
use bytes::Bytes;
use enroute_filter::Event;
use std::sync::Arc;
use std::time::Duration;

/// An action that the broker requests from its driver.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Output {
    /// Send a control message.
    Send {
        /// The link.
        link: LinkId,
        /// The message.
        message: Message,
    },
    /// Send an event to a neighbour.
    Forward {
        /// The link.
        link: LinkId,
        /// The event.
        frame: EventFrame,
    },
    /// Deliver an event to a client.
    Deliver {
        /// The client.
        client: ClientId,
        /// The event and the subscriptions that it matches.
        delivery: Delivery,
    },
    /// As [`Output::Deliver`], for a client that [uses handles](crate::Broker::use_handles).
    DeliverByHandles {
        /// The client.
        client: ClientId,
        /// The event's id.
        id: EventId,
        /// The encoded event, already validated.
        event: Bytes,
        /// The subscriptions that it matches.
        handles: Handles,
    },
    /// Deliver one event to several clients, if the driver [has asked for that](crate::Broker::use_fan_out).
    FanOut {
        /// The event's id.
        id: EventId,
        /// The event.
        event: Event,
        /// Each client occurs once.
        recipients: Vec<(ClientId, MatchedSubscriptions)>,
    },
    /// As [`Output::FanOut`], for a durable event. It may have a single recipient, or none.
    FanOutWithAge {
        /// The event's id.
        id: EventId,
        /// The event.
        event: Event,
        /// Each client occurs once.
        recipients: Vec<(ClientId, MatchedSubscriptions)>,
        /// The time since its publication, as far as this broker knows.
        age: Duration,
        /// The event is for the subscriptions that existed at this time. [`Input::Postponed`] needs it.
        dated: Time,
    },
    /// Deliver a [postponed](Input::Postponed) event, before any later [`Output::FanOutWithAge`]. The driver must not
    /// drop it. Each [`Input::Reading`] permits about 64 KiB of these.
    Rewound {
        /// The client.
        client: ClientId,
        /// The event's id.
        id: EventId,
        /// The event, in a buffer of its own.
        event: Event,
        /// The subscriptions that it matches.
        subscriptions: Arc<[Arc<str>]>,
        /// The time since its publication, as far as this broker knows.
        age: Duration,
    },
    /// Postponed events of a client are lost. It has a subscription that has
    /// [asked for missed messages](crate::Command::RetrieveMissed), and so learns of no gap.
    RewindFailed {
        /// The client.
        client: ClientId,
        /// That subscription, which the driver should end.
        subscription: Arc<str>,
    },
    /// Deliver an event that the client acknowledges, such as one of a durable subscription. The driver must not drop
    /// it. The core limits the number of unacknowledged deliveries.
    DeliverDurably {
        /// The client.
        client: ClientId,
        /// The position with which the client acknowledges the event.
        at: Position,
        /// The event, and the name of the durable subscription.
        delivery: Delivery,
        /// Whether the event is durable, so that a replay can resume after it.
        durable: bool,
        /// The time since its publication, as far as this broker knows. Without `durable`, zero means unknown.
        age: Duration,
        /// The number of earlier deliveries to any consumer of the subscription. After a restart, this includes
        /// deliveries that may not have happened.
        tries: u8,
    },
    /// Keep this token with the [`Output::DeliverDurably`] that follows directly, and return it in [`Input::Taken`].
    /// Only a driver that has set [`Config::reader_bytes`](crate::Config::reader_bytes) gets this.
    Token(DeliveryToken),
    /// Deliver a reply to a client's request. The driver may drop it only if the client's queue is very long.
    Answer {
        /// The client.
        client: ClientId,
        /// The request.
        to: EventId,
        /// The validated reply. It is empty if no more replies will follow.
        event: Bytes,
    },
    /// Notify a client that another client has taken over or deleted its durable subscription.
    TakenOver {
        /// The client.
        client: ClientId,
        /// The durable subscription.
        name: Arc<str>,
    },
    /// Notify a client that its replay has delivered all available earlier events.
    CaughtUp {
        /// The client.
        client: ClientId,
        /// The subscription.
        name: Arc<str>,
    },
    /// Append an entry to the log, in the order of the outputs. [`Input::Stored`] reports when it is durable.
    Append {
        /// The entry's position, which is greater than the previous one.
        at: Position,
        /// The entry's content.
        entry: Bytes,
    },
    /// Start a new log segment with this checkpoint, after all earlier appends. Recovery need not read the earlier
    /// segments.
    Checkpoint(Checkpoint),
    /// Read from the log, and return the entries in [`Input::Fetched`].
    Fetch {
        /// The number of the request.
        read: u64,
        /// The start of the read.
        after: After,
        /// The number of bytes to read. The result may be slightly larger.
        bytes: usize,
        /// The entries that the read needs, if the driver may omit the others. Omitting them is optional.
        filter: Option<ReadFilter>,
    },
    /// Notify a client that reliable or durable events which may match its subscriptions are unavailable.
    Gap {
        /// The client.
        client: ClientId,
        /// The range of those events.
        gap: Gap,
    },
    /// Reply to a client's command or publication, or notify it with request number 0.
    Reply {
        /// The client.
        client: ClientId,
        /// The number of its request.
        request: RequestId,
        /// The reply.
        reply: Reply,
    },
    /// Close a link after sending its queued messages. The driver reports no [`Input::LinkDown`] for it.
    CloseLink {
        /// The link.
        link: LinkId,
        /// The reason, which the driver sends to the other end.
        reason: CloseReason,
    },
    /// Store this incarnation so that the next start exceeds it.
    ///
    /// A [replicated](crate::replicated_start_nonce) broker outputs this twice: before an [`Output::Append`], and again
    /// when that entry is stored and it starts to use the incarnation. Its driver must store both in order.
    StoreIncarnation(u64),
    /// Another party keeps using this broker's identity. The messages do not show whether it is a second broker with
    /// the same key or a forger. A driver that knows of a second broker shuts down. Otherwise it continues, as the core
    /// does.
    IdentityInUse,
    /// Report a problem to the operator.
    Notice(Notice),
    /// Delete the parts of the log that end at or before this position.
    Release {
        /// The position of an earlier [`Input::RetentionDue`].
        upto: Position,
    },
    /// Notify a client that it was too slow for some best-effort events, and count them as dropped.
    Dropped {
        /// The client.
        client: ClientId,
        /// The number of events.
        events: u64,
    },
    /// Log a warning for the operator.
    Warning(String),
    /// Report that this broker stops with unsent events: a leaf's reliable ones, or the backlog of a failed link.
    LostAtShutdown {
        /// The number of events.
        events: u64,
    },
}

/// The entries that one [`Output::Fetch`] needs.
///
/// The driver may omit all other entries from its result, except for two. The first entry of the requested range shows
/// where and when that range starts. The last entry that the driver has examined shows where the next read continues.
#[derive(Clone, Debug)]
pub struct ReadFilter {
    /// The read needs the events that match any of these.
    pub(crate) filters: Vec<Arc<PeerFilter>>,
    /// It also needs the messages of these filter sets, which are sorted.
    pub(crate) sets: Vec<Arc<str>>,
    pub(crate) is_optional: bool,
}

/// Constructs an output in place. Constructing it first and then moving it takes twice as long, which matters for each
/// event.
#[inline(always)]
pub(crate) fn put(out: &mut Vec<Output>, make: impl FnOnce() -> Output) {
    out.extend(std::iter::once_with(make));
}
