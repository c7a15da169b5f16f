//! Enroute is a content-based publish/subscribe system: subscribers select events with SQL-like filters instead of
//! topics. This crate is the only dependency that an application needs. By default it is a client of a running broker:
//!
//! ```
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let broker = enroute::node::Node::builder().listen("/ip4/127.0.0.1/tcp/0".parse()?).start().await?;
//! # let address = broker.addresses()[0].clone();
//! use enroute::Event;
//! use futures::StreamExt;
//!
//! let client = enroute::connect(address).await?; // For example "/ip4/127.0.0.1/tcp/7440".parse()?
//! let late = client.subscription("late", "dep_delay >= 60".parse()?).await?;
//! for delay in [5, 75] {
//!     client.publish(Event::builder().attribute("dep_delay", delay).build()?).await?;
//! }
//! let mut lines = late.map(|delivery| delivery.event.to_json());
//! assert_eq!(lines.next().await.as_deref(), Some(r#"{"dep_delay":75}"#));
//! # Ok(())
//! # }
//! ```
//!
//! | feature | default | provides |
//! | --- | --- | --- |
//! | `client` | yes | `connect`, `Builder`, `Client`, `Event`, `Filter` and the other items at the top of this crate |
//! | `tls` | yes | TLS 1.3 in addition to Noise encryption |
//! | `node` | no | the module `node`: a broker in your process |
//! | `gateway` | no | the module `gateway`: HTTP and MQTT |
//! | `chrono`, `jiff` | no | conversions from the time types of these crates |
//! | `quic`, `mdns` | no | experimental: QUIC, and discovery of brokers on the local network |

#[cfg(feature = "client")]
pub use enroute_client::*;

/// A broker in your process. The module also has `Client`, `Event` and `Filter`, so it works without the feature
/// `client`.
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use enroute::node::{Event, Node};
///
/// let node = Node::builder().start().await?;
/// let client = node.client().await?;
/// let mut hot = client.subscription("hot", "celsius > 30".parse()?).await?;
/// let receipt = client.publish(Event::builder().attribute("celsius", 35).build()?).await?;
/// assert_eq!(hot.next().await.map(|delivery| delivery.id), Some(receipt.id));
/// node.shutdown().await;
/// # Ok(())
/// # }
/// ```
#[cfg(feature = "node")]
pub mod node {
    pub use enroute_node::*;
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
