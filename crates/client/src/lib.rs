//! Publish and subscribe through a running Enroute node.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use enroute_client::Event;
//!
//! let client = enroute_client::connect("/ip4/127.0.0.1/tcp/7440".parse()?).await?;
//! let mut late = client.subscription("late", "kind = 'flight' AND dep_delay >= 60".parse()?).await?;
//! client.publish(Event::builder().attribute("kind", "flight").attribute("dep_delay", 75).build()?).await?;
//! while let Some(delivery) = late.next().await {
//!     println!("{:?}", delivery.event);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! [`connect`] gives a [`Client`], the same handle that a node gives to clients in its own process. A [`Builder`] offers
//! more: a key, further brokers, a policy for when the client is slow, reconnecting, and beginning [offline](Builder::offline).
//!
//! With [`Builder::reconnect`] a session outlives its connection: what the client has subscribed to and advertised is placed again on the
//! next one. What was published and has no receipt then is for the application to publish again; some of it may come twice.
//!
//! ```no_run
//! # use enroute_client::{Client, ClientError};
//! /// Takes events from one network to another, and loses none of them on the way.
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

pub use builder::{Builder, connect};
pub use enroute_filter::{
    self as filter, ConvertError, Event, EventBuilder, EventError, Filter, FilterBuilder, Limits, ParseError,
    Timestamp, Value, ValueRef,
};
pub use enroute_protocol::{BrokerId, EventId, Gap, Mode, Receipt, Refusal, Rejection, RejectionKind};
pub use enroute_session::{
    Advertising, Answers, BrokerTrace, Client, ClientError, ClientStatus, ConnectionState, ConnectionStatus, Delivery,
    DurableSubscription, Job, LinkQueueStatus, LinkReason, Member, MemberStatus, NodeStatus, Notice, Options,
    PeerStatus, Portion, Publication, Publisher, RefusedStatus, Replay, RequestError, SharedSubscription, Sharing,
    SlowSubscriber, Subscribe, Subscribed, Subscription, SubscriptionTrace, Task, Trace, Verdict, WhenFull,
};
pub use enroute_session::{
    ConsumerOptions, DurableHandle, DurableInfo, DurableListing, DurableOptions, GroupMessage, GroupOptions,
    IncompleteReplay, InvalidResumeToken, Message, ResumeToken, StartPosition, WaitingEvent,
};
pub use enroute_session::{DroppedEvents, Health, HealthState, StatusReport};
pub use enroute_session::{ProducerInfo, chain_digest};
pub use enroute_transport::{AddressError, parse_address, parse_peer_id};
pub use libp2p::identity::Keypair;
pub use libp2p::{Multiaddr, PeerId};
