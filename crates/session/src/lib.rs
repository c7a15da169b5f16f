//! A client's session with a broker: publishing, subscribing and receiving events.
//!
//! A [`Client`] speaks the client protocol of `enroute-wire` over any byte stream. `enroute-client` supplies a libp2p
//! stream to a remote broker, and `enroute-node` supplies a pipe to a broker in the same process.
//!
//! One task per session sends requests and dispatches replies and events. Flow control is credit-based: the session
//! grants the broker as many events as it can buffer, so an application that stops reading events still gets its
//! replies. The broker handles the excess according to the client's [`SlowSubscriber`] policy.
//!
//! Every consumer type implements [`futures::Stream`], and reading from it is cancel safe. A [`Client`] has three
//! sequences, so it offers [`event_stream`](Client::event_stream), [`notice_stream`](Client::notice_stream) and
//! [`gap_stream`](Client::gap_stream) instead.
//!
//! With [`Options::reconnect`], the session reconnects after a lost connection, restores its advertisements and
//! subscriptions, and reports this as [`Notice`]s.

#![warn(missing_debug_implementations)]

mod client;
mod connection;
mod consume;
#[doc(hidden)]
pub mod descriptors;
mod error;
mod hint;
pub mod live;
mod mailbox;
mod options;
mod publish;
mod status;
mod trace_context;
#[doc(hidden)]
pub mod units;

/// Old name of [`ConnectFuture`].
pub use client::ConnectFuture as Beginning;
/// Old name of [`Redirector`].
pub use client::Redirector as Elsewhere;
pub use client::{Client, ConnectFuture, Delivery, Redirector, Subscribed};
/// Old name of [`DialTarget`].
pub use connection::failover::DialTarget as Place;
pub use connection::failover::{DialTarget, ReplicaAddresses};
/// Old name of [`IdleTimeout`].
pub use connection::keepalive::IdleTimeout as Silence;
/// Old name of [`Keepalive`].
pub use connection::keepalive::Keepalive as SignsOfLife;
pub use connection::keepalive::{IdleTimeout, KEEP_ALIVE_RANGE, Keepalive, ProgressCounter};
pub use connection::notices::Notice;
pub use connection::request::Response;
/// Old name of [`PendingPublications`].
pub use connection::request_queue::PendingPublications as HandedOver;
pub use connection::request_queue::PendingPublications;
pub use connection::state::{ConnectionState, ConnectionStatus};
pub use consume::durable::DurableSubscription;
/// Old name of [`GroupMessage`].
pub use consume::group::GroupMessage as Job;
pub use consume::group::{GroupMessage, GroupOptions, Member};
pub use consume::handle::{DurableHandle, WaitingEvent};
pub use consume::home::{HomeConnector, HomeTarget};
pub use consume::listing::DurableListing;
pub use consume::replay::{IncompleteReplay, Replay};
pub use consume::resume::{InvalidResumeToken, ResumeToken};
/// Old name of [`Message`].
pub use consume::shared::Message as Task;
pub use consume::shared::{ConsumerOptions, Message, SharedSubscription};
pub use consume::stored::{SessionEvent, SessionMessage, StoredSession};
pub use consume::subscription::{Subscribe, Subscription, WhenFull};
pub use enroute_protocol::{
    BrokerTrace, ConsumerLimits, Gap, MemberOptions, Mode, Portion, Sharing, SubscriptionTrace, Trace, Verdict,
};
pub use enroute_protocol::{DurableInfo, DurableOptions, StartPosition};
pub use enroute_protocol::{
    OpenMode, OpenSession, SessionChange, SessionEntry, SessionInfo, SessionPage, SessionState,
};
pub use enroute_protocol::{ProducerInfo, chain_digest};
pub use enroute_protocol::{RetainedPage, RetainedQuery};
pub use enroute_wire::SlowSubscriber;
pub use error::ClientError;
pub use options::{Options, Settings};
pub use publish::Publication;
pub use publish::advertising::Advertising;
pub use publish::keyed::KeyedReceipt;
pub use publish::producer::Publisher;
pub use publish::request_reply::{Answers, RequestError};
pub use status::devices::DeviceDirectory;
pub use status::health::{Health, HealthMonitor, HealthState, QueueKind};
pub use status::node::{
    AccessStatus, ClientStatus, LinkQueueStatus, LinkReason, MemberStatus, NodeStatus, PeerStatus, RefusedStatus,
};
pub use status::replicas::{ReplicaRole, ReplicaSetStatus, ReplicaStatus};
pub use status::report::{DroppedEvents, LinkCompression, LinkTraffic, StatusReport};
pub use status::resources::{DiskUsage, Resources};
pub use trace_context::TraceContext;

#[cfg(test)]
mod tests;
