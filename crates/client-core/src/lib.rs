//! A client's session with a broker: publishing, subscribing and receiving events.
//!
//! A [`Client`] speaks the client protocol of `enroute-wire` over any byte stream. `enroute-client` supplies a libp2p
//! stream to a remote broker, and `enroute-node` connects it to a broker in the same process.
//!
//! One task per session sends requests and dispatches replies and events. Flow control is credit-based: the session
//! grants the broker as many events as it can buffer, so an application that stops reading events still gets its
//! replies. The broker handles the excess according to the client's [`SlowSubscriber`] policy.
//!
//! [`Client::consumer`] subscribes, and the module [`consumer`] has the types for receiving and acknowledging.
//!
//! With [`Options::reconnect`], the session reconnects after a lost connection, restores its advertisements and
//! subscriptions, and reports this as [`Notice`]s.

#![warn(missing_debug_implementations)]

mod client;
mod connection;
mod consume;
pub mod consumer;
pub mod conversion;
pub mod descriptors;
mod error;
pub mod filter_set;
mod hint;
pub mod in_process;
pub mod live;
mod mailbox;
pub mod memory;
mod options;
mod publish;
pub mod rate;
mod status;
pub mod topic;
mod trace_context;
pub mod units;

pub use client::{Client, ConnectFuture, Delivery, Redirector, Subscribed};
pub use connection::failover::{DialTarget, ReplicaAddresses};
pub use connection::keepalive::{IdleTimeout, KEEP_ALIVE_RANGE, Keepalive, ProgressCounter};
pub use connection::notices::Notice;
pub use connection::request_queue::PendingPublications;
pub use connection::state::{ConnectionState, ConnectionStatus};
pub use consume::handle::{DurableHandle, WaitingEvent};
pub use consume::home::{HomeConnector, HomeTarget};
pub use consume::listing::DurableListing;
pub use consume::resume::{InvalidResumeToken, ResumeToken};
pub use consume::stored::{SessionEvent, SessionMessage, StoredSession};
pub use consumer::{IncompleteReplay, WhenFull};
pub use enroute_types::{AbsentSite, BrokerTrace, Gap, Mode, SubscriptionTrace, Trace, Verdict};
pub use enroute_types::{DurableInfo, DurableOptions, StartPosition};
pub use enroute_types::{FleetBroker, FleetInvitation, FleetRefusal, FleetStatus, Presence, SiteReport, Standing};
pub use enroute_types::{OpenMode, OpenSession, SessionChange, SessionEntry, SessionInfo, SessionPage, SessionState};
pub use enroute_types::{ProducerInfo, Synced, chain_digest};
pub use enroute_types::{RetainedPage, RetainedQuery};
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
pub use status::resources::{DiskUsage, MemoryUsage, Resources};
pub use trace_context::TraceContext;

#[cfg(test)]
mod tests;
