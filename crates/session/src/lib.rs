//! A client's session with a broker: publishing, subscribing and receiving events.
//!
//! A [`Client`] speaks the client protocol of `enroute-wire` over any byte stream. `enroute-client` supplies a libp2p
//! stream to a remote broker, and `enroute-node` supplies a pipe to a broker in the same process.
//!
//! One task per session sends requests and dispatches replies and events. Flow control is credit-based: the session
//! grants the broker as many events as it can buffer, so an application that stops reading events still gets its
//! replies. The broker handles the excess according to the client's [`SlowSubscriber`] policy.
//!
//! With [`Options::reconnect`], the session reconnects after a lost connection, restores its advertisements and
//! subscriptions, and reports this as [`Notice`]s.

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
mod revocations;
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
