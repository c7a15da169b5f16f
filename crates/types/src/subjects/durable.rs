//! Administration of durable subscriptions.

use crate::{BrokerId, ConsumerLimits, EventId};
use bytes::Bytes;
use enroute_filter::Filter;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// An operation on one durable subscription. All but `Create` and `Attach` refuse an unknown name with
/// [`Refusal::UnknownName`](crate::Refusal::UnknownName).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum DurableCommand {
    /// Creates the subscription without consuming it. The reply is that of a subscription.
    ///
    /// If it exists with the same filter and options, nothing changes. Otherwise the command is refused with
    /// [`RejectionKind::AlreadyExists`](crate::RejectionKind::AlreadyExists).
    Create {
        /// The events to store.
        filter: Filter,
        /// The first event to deliver.
        start: StartPosition,
        /// The delivery options.
        options: DurableOptions,
    },
    /// Starts consuming. The reply is that of a subscription.
    Attach(Attachment),
    /// Returns the state as [`Reply::Durable`](crate::Reply::Durable).
    Show,
    /// Changes the filter or the options. The reply is that of a subscription.
    Update {
        /// The new filter, or `None` to keep the current one.
        filter: Option<Filter>,
        /// The options to change.
        options: DurableOptions,
        /// The filter changes to accept.
        change: FilterChange,
    },
    /// Moves the subscription to another position. The reply is `Stored`.
    ///
    /// Refused with [`RejectionKind::InUse`](crate::RejectionKind::InUse) while a consumer is attached, unless `force`
    /// is set, which ends those consumers.
    Seek {
        /// The next event to deliver.
        to: StartPosition,
        /// Whether to end attached consumers.
        force: bool,
    },
    /// Returns the oldest unacknowledged events as [`Reply::Events`](crate::Reply::Events), without consuming
    /// them.
    Peek {
        /// The most events to return. The broker returns at most 1,000, and stops after 1 MiB.
        limit: u32,
    },
    /// Discards the backlog, and returns its size as [`Reply::Count`](crate::Reply::Count).
    Purge,
    /// Appends the subscription's dead letters to its backlog, each once, and returns their number as
    /// [`Reply::Count`](crate::Reply::Count).
    RedeliverDeadLetters,
    /// Deletes the subscription and its backlog, and ends its consumers. The reply is `Stored`.
    Delete,
    /// Discards the subscription's dead letters, and returns their number as [`Reply::Count`](crate::Reply::Count).
    PurgeDeadLetters,
}

/// The place where a durable subscription starts or resumes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum StartPosition {
    /// The oldest durable event that any broker retains.
    Start,
    /// The next event to be published.
    #[default]
    End,
    /// The first event published within this time before now.
    Ago(Duration),
    /// This event.
    Event(EventId),
}

/// The changes of a durable subscription's filter that a request accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FilterChange {
    /// No change: a different filter is refused.
    Never,
    /// A change that discards no waiting event and takes none from other consumers. An attachment may only
    /// widen the filter.
    #[default]
    Safe,
    /// Any change. Waiting events that the new filter does not match are discarded.
    Force,
}

/// The way a consumer attaches to a durable subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Attachment {
    /// The filter. With `None`, the subscription must exist and keeps its filter.
    pub filter: Option<Filter>,
    /// The limits of a consumer that shares the subscription. With `None`, this consumer replaces all others.
    pub shared: Option<ConsumerLimits>,
    /// The most unacknowledged events of a consumer that does not share the subscription. It cannot raise the broker's
    /// limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_in_flight: Option<u16>,
    /// The ordering key to set. Changing an existing key needs [`FilterChange::Force`].
    pub key: Option<Arc<str>>,
    /// The filter changes to accept.
    pub change: FilterChange,
    /// Whether to refuse an unknown name instead of creating the subscription.
    pub must_exist: bool,
}

/// The delivery options of a shared durable subscription. `None` keeps the current value, or the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct DurableOptions {
    /// The ordering key: events with the same value of this attribute are delivered one at a time, in order. An empty
    /// name removes the key.
    pub key: Option<Arc<str>>,
    /// Failed delivery attempts after which an event becomes a dead letter, from 1 to 255. Default: 16.
    pub max_attempts: Option<u8>,
    /// The delay before the first redelivery of a rejected event. It doubles with each attempt. Default: 100 ms.
    pub backoff: Option<Duration>,
    /// The longest delay before a redelivery. Default: 60 s, or `backoff` if that is longer.
    pub max_backoff: Option<Duration>,
}

/// The configuration and state of a durable subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct DurableInfo {
    /// The name.
    pub name: String,
    /// The id of its home broker, in hexadecimal.
    pub broker: String,
    /// The filter.
    pub filter: String,
    /// The ordering key.
    pub key: Option<String>,
    /// Failed delivery attempts after which an event becomes a dead letter.
    pub max_attempts: u8,
    /// The delay before the first redelivery, in milliseconds.
    pub backoff_ms: u64,
    /// The longest delay before a redelivery, in milliseconds.
    pub max_backoff_ms: u64,
    /// The backlog: events that no consumer has acknowledged.
    pub waiting: u64,
    /// The age of the oldest unacknowledged event, in seconds of the broker's running time.
    pub oldest_seconds: Option<u64>,
    /// Attached consumers.
    pub consumers: u64,
    /// Events that are delivered and not yet acknowledged.
    pub in_flight: u64,
    /// Events that wait for redelivery.
    pub retrying: u64,
    /// Events acknowledged in the last full minute.
    pub acked_per_minute: u64,
    /// Dead letters that have not been redelivered.
    pub dead_letters: u64,
    /// Unacknowledged events that retention has deleted since the subscription was created.
    pub evicted: u64,
    /// Gaps since the subscription was created: ranges of events that it may have wanted and that are lost. Except for a
    /// stored table, this includes the reports of unreachable sources.
    pub gaps: u64,
    /// Seconds for which consumers have held events without acknowledging or rejecting any.
    pub stalled_seconds: Option<u64>,
    /// Whether the broker is still fetching older events from other brokers, after a `Create` or `Seek`.
    pub is_backfilling: bool,
    /// Whether a backlog is still arriving from other brokers, so that `waiting` may grow. A core broker counts only
    /// durable events. At a leaf, it is also set during the first dial, while the leaf attaches, and for two seconds
    /// without an uplink.
    pub is_catching_up: bool,
    /// The number of named filters, if this is a filter set. `filter` then covers all of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filters: Option<u64>,
    /// The number of sources that were reported as unreachable, and whose events have not arrived yet.
    pub delayed_sources: u64,
    /// The age of the oldest event that may still reach the broker, if that is known. It is set only for a stored table.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_lag: Option<Duration>,
}

/// One page of a broker's durable subscriptions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct DurablePage {
    /// The subscriptions, in name order.
    pub subscriptions: Vec<DurableInfo>,
    /// The value of `after` that returns the next page, or `None` on the last page.
    pub next: Option<Arc<str>>,
    /// The other brokers that have had durable subscriptions in the last seven days, and are unreachable.
    pub absent_homes: Vec<BrokerId>,
}

/// An unacknowledged event of a durable subscription.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PeekedEvent {
    /// The event's id.
    pub id: EventId,
    /// The time since it was published, as far as the broker knows.
    pub age: Duration,
    /// The encoded event, for `Event::from_bytes`.
    pub event: Bytes,
    /// The names of the filters that matched it, if it waits in a filter set.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub matched: Vec<Arc<str>>,
}

impl PeekedEvent {
    /// Describes an encoded event.
    pub fn new(id: EventId, age: Duration, event: Bytes) -> PeekedEvent {
        PeekedEvent { id, age, event, matched: Vec::new() }
    }
}
