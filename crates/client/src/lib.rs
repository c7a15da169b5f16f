//! Publish and subscribe through a running Enroute broker.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use enroute_client::Event;
//!
//! let client = enroute_client::connect("/ip4/127.0.0.1/tcp/7440".parse()?).await?;
//! let mut late = client.consumer("kind = 'flight' AND dep_delay >= 60".parse()?).await?;
//! client.publish(Event::builder().attribute("kind", "flight").attribute("dep_delay", 75).build()?).await?;
//! while let Some(message) = late.next().await {
//!     println!("{:?}", message?.event());
//! }
//! # Ok(())
//! # }
//! ```
//!
//! [`connect`] returns a [`Client`], the same type that `enroute-node` gives to clients in its own process.
//! A [`Builder`] adds an identity, failover addresses, reconnecting and a policy for slow reading.
//! [`Client::consumer`] receives events, and [`Client::durable_handle`] manages durable subscriptions.
//!
//! With [`Builder::reconnect`], the client restores its subscriptions and advertisements after a lost connection. The
//! application must republish events that have no receipt, and subscribers may then receive duplicates.
//!
//! ```no_run
//! # use enroute_client::{Client, ClientError};
//! /// Forwards events from one network to another, retrying each until it is published.
//! async fn bridge(from: Client, to: Client) -> Result<(), ClientError> {
//!     while let Some(delivery) = from.next().await {
//!         while let Err(ClientError::Disconnected { .. }) = to.publish(delivery.event.clone()).await {
//!             to.connected().await?;
//!         }
//!     }
//!     Ok(())
//! }
//! ```

#![warn(missing_debug_implementations)]

mod builder;
mod connector;
mod home;
mod identity;

pub use builder::{Builder, connect};
#[doc(hidden)]
pub use enroute_client_core::conversion;
pub use enroute_client_core::{
    AbsentSite, Advertising, Answers, BrokerTrace, Client, ClientError, ClientStatus, ConnectionState,
    ConnectionStatus, Delivery, DroppedEvents, DurableHandle, DurableInfo, DurableListing, DurableOptions, Health,
    HealthState, IncompleteReplay, InvalidResumeToken, LinkCompression, LinkQueueStatus, LinkReason, MemberStatus,
    NodeStatus, Notice, Options, PeerStatus, ProducerInfo, Publication, Publisher, RefusedStatus, RequestError,
    ResumeToken, SlowSubscriber, StartPosition, StatusReport, Subscribed, SubscriptionTrace, Synced, Trace, Verdict,
    WaitingEvent, WhenFull, chain_digest,
};
pub use enroute_client_core::{DiskUsage, KEEP_ALIVE_RANGE, LinkTraffic, MemoryUsage, Resources};
pub use enroute_client_core::{
    FleetBroker, FleetInvitation, FleetRefusal, FleetStatus, Presence, SiteReport, Standing,
};
pub use enroute_client_core::{KeyedReceipt, ReplicaRole, ReplicaSetStatus, ReplicaStatus, TraceContext};
pub use enroute_client_core::{consumer, filter_set, live, topic};
pub use enroute_filter::{
    self as filter, ConvertError, Event, EventBuilder, EventError, Filter, FilterBuilder, JsonError, Limits,
    ParseError, Timestamp, Value, ValueRef,
};
pub use enroute_transport::{AddressError, parse_address, parse_peer_id};
pub use enroute_types::{BrokerId, EventId, Gap, Mode, NO_PUBLISHERS, Receipt, Refusal, Rejection, RejectionKind};
pub use enroute_wire::WireError;
#[doc(hidden)]
pub use identity::stored_invitation;
pub use libp2p::identity::Keypair;
pub use libp2p::{Multiaddr, PeerId};
