//! A client's session with a broker: publish, subscribe, take in what is delivered.
//!
//! A [`Client`] speaks the client protocol of `enroute-wire` over one byte stream, whatever that is: `enroute-client` brings
//! it a libp2p stream to a broker elsewhere, `enroute-node` a pipe to a broker in the same process. Both users see the same
//! handle.
//!
//! Behind the handle runs one task. It sends requests as they come and passes answers and deliveries on. Deliveries flow
//! against credit: the session grants the broker as many as it has room for, so that an application that takes no deliveries
//! still gets its answers, and what becomes of the events it does not take is for the broker to decide, by the
//! [`SlowSubscriber`] policy the client chose.
//!
//! With [`Options::reconnect`] the session outlives its connection: it connects again, places its advertisements and
//! subscriptions again, and says so by [`Notice`]s.

#![warn(missing_debug_implementations)]

mod advertising;
mod answers;
mod brokers;
mod client;
mod connection;
mod connection_status;
mod durable;
mod error;
mod extension;
mod gaps;
mod gathered;
mod group;
mod handle;
mod health;
mod home;
mod inbox;
mod keeper;
mod later;
mod listing;
mod notices;
mod pending;
mod publisher;
mod queue;
mod receipts;
mod replay;
mod report;
mod requests;
mod resume;
mod run;
mod shared;
mod signs;
mod standing;
mod status;
mod subscription;
mod writing;

pub use advertising::Advertising;
pub use answers::{Answers, RequestError};
pub use brokers::Place;
pub use client::{Beginning, Client, Delivery, Elsewhere, Publication, Subscribed};
pub use connection_status::{ConnectionState, ConnectionStatus};
pub use durable::DurableSubscription;
pub use enroute_protocol::{BrokerTrace, Gap, Mode, Portion, Sharing, SubscriptionTrace, Trace, Verdict};
pub use enroute_protocol::{DurableInfo, DurableOptions, StartPosition};
pub use enroute_protocol::{ProducerInfo, chain_digest};
pub use enroute_wire::SlowSubscriber;
pub use error::ClientError;
pub use extension::Response;
/// Old name of [`GroupMessage`].
pub use group::GroupMessage as Job;
pub use group::{GroupMessage, GroupOptions, Member};
pub use handle::{DurableHandle, WaitingEvent};
pub use health::{Health, HealthMonitor, HealthState, QueueKind};
pub use home::{HomeConnector, HomeTarget};
pub use keeper::{Notice, Options, Settings};
pub use listing::DurableListing;
pub use publisher::Publisher;
pub use replay::{IncompleteReplay, Replay};
pub use report::{DroppedEvents, StatusReport};
pub use requests::HandedOver;
pub use resume::{InvalidResumeToken, ResumeToken};
/// Old name of [`Message`].
pub use shared::Message as Task;
pub use shared::{ConsumerOptions, Message, SharedSubscription};
pub use signs::{SignsOfLife, Silence};
pub use status::{
    AccessStatus, ClientStatus, LinkQueueStatus, LinkReason, MemberStatus, NodeStatus, PeerStatus, RefusedStatus,
};
pub use subscription::{Subscribe, Subscription, WhenFull};

#[cfg(test)]
mod tests;
