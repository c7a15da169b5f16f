//! Enroute is a content-based publish/subscribe system: subscribers select events with SQL-like filters instead of
//! topics. This crate is the client of a running broker, and can also embed one. It runs on tokio. For the examples
//! below, start a broker with `enroute run --data-dir data`.
//!
//! # Events
//!
//! An [`Event`] has named attributes and an optional payload. Build one, or convert a JSON object or a serde struct.
//!
//! ```
//! use enroute::{Event, ValueRef};
//!
//! let order = Event::builder().attribute("kind", "order").attribute("total", 120).build()?;
//! assert_eq!(order.get("total").and_then(ValueRef::as_i64), Some(120));
//!
//! let order = Event::from_document(r#"{"kind": "order", "customer": {"city": "Oslo"}}"#)?;
//! assert_eq!(order.get("customer.city").and_then(ValueRef::as_str), Some("Oslo"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Filters
//!
//! A [`Filter`] is a condition on attributes, written like the `WHERE` clause of SQL. Brokers send an event only where
//! a filter matches it. Pass user input as a parameter, and never concatenate it into the text.
//!
//! ```
//! use enroute::{Event, Filter};
//!
//! let large: Filter = "kind = 'order' AND total >= 100".parse()?;
//! let local = Filter::parse_bound("city = :city", [("city", "Oslo".into())])?;
//!
//! let order = Event::from_document(r#"{"kind": "order", "total": 120, "city": "Rome"}"#)?;
//! assert!(large.matches(&order) && !local.matches(&order));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Guarantees
//!
//! The publisher chooses a [`Mode`] for each event.
//!
//! | mode | the event |
//! | --- | --- |
//! | `BestEffort` (default) | is delivered at most once, and is lost if a link or a broker on its way fails |
//! | `Reliable` | survives failures between the publisher's broker and that of a connected subscriber |
//! | `Durable` | is on disk when the call returns, survives restarts, and can be replayed |
//!
//! If a reliable or durable event cannot be delivered, for example because retention has deleted it, the consumer
//! receives a **gap**. For at-least-once delivery, publish durable events to a durable subscription.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use enroute::{Event, Mode};
//!
//! let client = enroute::connect(enroute::parse_address("127.0.0.1:7440")?).await?;
//! client.publish(Event::from_document(r#"{"kind": "reading", "celsius": 21}"#)?).await?;
//! client.publish_as(Mode::Durable, Event::from_document(r#"{"kind": "order", "city": "Oslo"}"#)?).await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Consumers
//!
//! [`Client::consumer`] takes a filter, and its [options](consumer::ConsumerBuilder) select the kind of subscription.
//! Every kind is a [`consumer::Consumer`] that returns [`consumer::Message`]s. Import both from that module.
//!
//! | options | the consumer receives | you call |
//! | --- | --- | --- |
//! | none | the events published while it is connected | nothing |
//! | `.since(age)` | past durable events, and then new events | nothing |
//! | `.group(name)` | its share of the events, at most once | `ack` |
//! | `.durable(name)` | every event since the name was first used, at least once | `ack`, in order |
//! | `.durable(name).shared()` | its share of those, alone or with other workers | `ack` or `nack` |
//!
//! This worker acknowledges, rejects and handles gaps. It continues after a restart of the broker or of itself.
//!
//! ```no_run
//! use enroute::consumer::ConsumerError;
//! use enroute::{Builder, Event, ValueRef, parse_address};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let client = Builder::new(parse_address("127.0.0.1:7440")?).reconnect(true).connect().await?;
//!     let mut orders = client.consumer("kind = 'order'".parse()?).durable("orders").shared().await?;
//!     while let Some(next) = orders.next().await {
//!         match next {
//!             Ok(message) => match ship(message.event()).await {
//!                 Ok(()) => message.ack().await?,
//!                 Err(reason) => message.nack(&reason)?,
//!             },
//!             Err(ConsumerError::Gap(gap)) => eprintln!("orders may be missing: {gap}"),
//!             Err(error) => return Err(error.into()),
//!         }
//!     }
//!     Ok(())
//! }
//!
//! async fn ship(order: &Event) -> Result<(), String> {
//!     let city = order.get("city").and_then(ValueRef::as_str).ok_or("the order has no city")?;
//!     println!("shipped to {city}");
//!     Ok(())
//! }
//! ```
//!
//! - `ack` waits until the broker has stored the acknowledgement. Dropping a message never acknowledges it.
//! - `nack` needs `.shared()`, even for one worker. The event is redelivered after a backoff, and becomes a dead letter
//!   after 16 attempts. Dropping a shared consumer's message rejects it too.
//! - An event can arrive twice, so make your work idempotent. A redelivery has the same `message.id()`.
//! - Record a gap and continue. The subscription repeats it to each new consumer until a later event is acknowledged.
//! - A durable consumer's only other [error](consumer::ConsumerError) is its end, with the reason. Plain consumers and
//!   groups also report lost connections, and plain consumers report the events that they were too slow for.
//! - To stop, leave the loop and call `client.close().await`, which sends whatever is still queued.
//!
//! # Features
//!
//! | feature | default | provides |
//! | --- | --- | --- |
//! | `client` | yes | everything except the modules `node` and `gateway` |
//! | `tls` | yes | TLS 1.3 in addition to Noise encryption |
//! | `websocket` | no | `ws://` and `wss://` addresses, for connections through a reverse proxy |
//! | `node` | no | the module `node`: a broker in your process |
//! | `gateway` | no | the module `gateway`: HTTP and MQTT |
//! | `chrono`, `jiff` | no | conversions from the time types of these crates |
//! | `quic`, `mdns` | no | experimental: QUIC, and discovery of brokers on the local network |

// New types go into modules, where they cannot collide with the names of a program that imports `enroute::*`.
#[cfg(feature = "client")]
#[doc(inline)]
pub use enroute_client::{
    BrokerId, Builder, Client, ClientError, Event, EventBuilder, EventId, Filter, Mode, Multiaddr, Timestamp, Value,
    ValueRef, connect, consumer, filter, filter_set, live, parse_address, topic,
};

/// Publishing: receipts, idempotent producers, and the replies to requests.
#[cfg(feature = "client")]
pub mod producer {
    pub use enroute_client::{
        Answers, KeyedReceipt, ProducerInfo, Publication, Publisher, Receipt, RequestError, Synced, TraceContext,
        chain_digest,
    };
}

/// Managing durable subscriptions, starting from [`Client::durable_handle`], and brokers, from [`Client::fleet`].
#[cfg(feature = "client")]
pub mod admin {
    pub use enroute_client::{DurableHandle, DurableInfo, DurableListing, DurableOptions, StartPosition, WaitingEvent};
    pub use enroute_client::{FleetBroker, FleetInvitation, FleetRefusal, FleetStatus, Presence, Standing};
}

/// A client's identity, the state of its connection, and the details of a [`ClientError`].
#[cfg(feature = "client")]
pub mod connection {
    pub use enroute_client::{
        AddressError, ConnectionState, ConnectionStatus, KEEP_ALIVE_RANGE, Keypair, Notice, PeerId, Refusal, Rejection,
        RejectionKind, SlowSubscriber, WireError, parse_peer_id,
    };
}

/// A broker's status and health, from [`Client::status_report`], and the results of [`Client::trace`].
#[cfg(feature = "client")]
pub mod status {
    pub use enroute_client::{
        BrokerTrace, ClientStatus, DiskUsage, DroppedEvents, Health, HealthState, LinkCompression, LinkQueueStatus,
        LinkReason, LinkTraffic, MemberStatus, MemoryUsage, NO_PUBLISHERS, NodeStatus, PeerStatus, RefusedStatus,
        ReplicaRole, ReplicaSetStatus, ReplicaStatus, Resources, StatusReport, SubscriptionTrace, Trace, Verdict,
    };
}

/// A broker in your process.
///
/// Without the feature `client`, import `Client`, `Event`, `Filter` and `consumer` from this module.
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use enroute::node::{Event, Node};
///
/// let node = Node::builder().start().await?;
/// let client = node.client().await?;
/// let mut hot = client.consumer("celsius > 30".parse()?).await?;
/// let receipt = client.publish(Event::builder().attribute("celsius", 35).build()?).await?;
/// assert_eq!(hot.next().await.transpose()?.map(|message| message.id()), Some(receipt.id));
/// node.shutdown().await;
/// # Ok(())
/// # }
/// ```
#[cfg(feature = "node")]
pub mod node {
    pub use enroute_node::{
        AccessRules, AccessStatus, Advertisement, BackupReport, ClientIds, Compression, DataDir, Denial, FullLink,
        Interested, Invitation, Invited, LinkProfile, LogDamage, LogReport, LostRange, MemoryLimit, Node, NodeBuilder,
        NodeConfig, NodeError, Options, Permit, Problem, REVOCATION, RetainedMessages, RetentionPolicy, RevocationInfo,
        Right, Settings, Signatures, StatusExt, StopReason, backup, check_log, parse_who, read_invitation,
        read_keypair, repair_log, revoke,
    };

    // The client's types, for a program without the feature `client`.
    #[cfg_attr(feature = "client", doc(hidden))]
    pub use enroute_node::{
        AddressError, Answers, BrokerId, BrokerTrace, Client, ClientError, ClientStatus, ConnectionState,
        ConnectionStatus, DiskUsage, DroppedEvents, DurableHandle, DurableInfo, DurableListing, DurableOptions, Event,
        EventBuilder, EventId, Filter, FleetBroker, FleetInvitation, FleetRefusal, FleetStatus, Health, HealthState,
        KeyedReceipt, Keypair, LinkCompression, LinkQueueStatus, LinkReason, LinkTraffic, MemberStatus, Mode,
        Multiaddr, NodeStatus, Notice, PeerId, PeerStatus, Presence, ProducerInfo, Publication, Publisher, Receipt,
        Refusal, RefusedStatus, Rejection, RejectionKind, RequestError, Resources, SlowSubscriber, Standing,
        StartPosition, StatusReport, SubscriptionTrace, Timestamp, Trace, TraceContext, Value, ValueRef, Verdict,
        WaitingEvent, chain_digest, consumer, filter, filter_set, live, parse_address, parse_peer_id,
    };
}

/// The HTTP and MQTT gateway. It serves its users through clients that you supply, here those of an embedded broker.
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use enroute::gateway::{Behalf, Gateway, GatewayConfig};
/// use enroute::node::Node;
///
/// let node = std::sync::Arc::new(Node::builder().start().await?);
/// let connect = move |behalf, options| {
///     let node = node.clone();
///     async move {
///         match behalf {
///             Behalf::User(name) => node.client_for(Some(&name), options).await,
///             Behalf::Anybody => node.client_for(None, options).await,
///             _ => node.client_with(options).await,
///         }
///     }
/// };
/// let mut config = GatewayConfig::default();
/// config.http = Some("127.0.0.1:0".parse()?);
/// let gateway = Gateway::start(config, connect).await?;
/// std::net::TcpStream::connect(gateway.address())?;
/// gateway.shutdown().await;
/// # Ok(())
/// # }
/// ```
#[cfg(feature = "gateway")]
pub mod gateway {
    pub use enroute_gateway::*;
}
