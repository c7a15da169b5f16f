//! The replies of a broker.

use crate::{
    BrokerId, DevicePage, DurableInfo, DurablePage, FilterPage, FleetBroker, Home, PeekedEvent, ProducerClaim,
    ProducerInfo, Receipt, Refusal, RefusedFilter, RetainedPage, RevocationInfo, SessionNotice, SessionPage,
    SessionState, StateBytes, StatusExt,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The answer to a command or a publication, or a notification that answers no request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// The subscription or advertisement is active.
    InForce {
        /// The number of other brokers at which it is active.
        brokers: u32,
    },
    /// The subscription or advertisement exists, but some brokers did not confirm it in time. It keeps propagating.
    Partial {
        /// The brokers that have not acknowledged.
        missing: Vec<BrokerId>,
    },
    /// The subscription or advertisement is removed.
    Withdrawn,
    /// The event has been sent to all subscribers.
    Published(Receipt),
    /// The request was refused, and nothing has changed.
    Refused(Refusal),
    /// The request has been carried out and stored.
    Stored,
    /// The state of a producer id.
    Publisher {
        /// The last sequence number that the broker has stored, or 0 if there is none.
        last: u64,
    },
    /// The broker has reloaded its access rules.
    Reloaded {
        /// The number of rules. With none, every client has every right.
        rules: u32,
    },
    /// The other broker that stores a durable subscription, if any.
    Home(Option<Home>),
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
    State(Vec<(u64, StateBytes)>),
    /// The broker's running time plus downtime in milliseconds, and whether its log has entries of earlier runs.
    Age(u64, bool),
    /// One page of retained messages.
    Retained(RetainedPage),
    /// One page of revocations. The page after the last one is empty.
    Revocations(Vec<RevocationInfo>),
    /// One page of the roster. The page after the last one is empty.
    Fleet(Vec<FleetBroker>),
    /// A notification of a replay's position in the archives, which holds after the deliveries before it.
    Bookmark {
        /// The replay.
        name: Arc<str>,
        /// The positions, which a later replay names among the events to continue after.
        ids: Vec<crate::EventId>,
        /// The sources whose last deliveries those positions cover.
        covered: Vec<crate::BrokerId>,
    },
    /// The filters of a batch that a set has not stored.
    RefusedFilters(Vec<RefusedFilter>),
    /// One page of a set's filters.
    FilterPage(FilterPage),
    /// One page of the filters of a set that match an event.
    Matched {
        /// Their names, in order.
        names: Vec<Arc<str>>,
        /// Whether another page follows.
        has_more: bool,
    },
    /// A producer id that the client now holds.
    ProducerClaim(Box<ProducerClaim>),
    /// A notification that the client has been sent all events of a source that was
    /// [unreachable](crate::Gap::unreachable), apart from those in other gaps.
    SourceComplete(crate::BrokerId),
    /// The result of [`Command::Sync`](crate::Command::Sync).
    Synced(Synced),
    /// The status of a site, as JSON.
    SiteStatus(String),
    /// The hub to which a site is connected, if it is not the asked one.
    SiteElsewhere {
        /// Its name, or else its id.
        name: String,
        /// Its key and addresses.
        hub: Home,
    },
}

/// The state of a leaf that has exchanged all durable events with its hubs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Synced {
    /// The events that the leaf's durable subscriptions have not acknowledged yet.
    pub waiting: u64,
    /// The absent brokers that may have further events for them.
    pub delayed_sources: u64,
}
