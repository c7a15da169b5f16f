//! The HTTP and MQTT gateway of Enroute. It lets curl, browsers and devices publish and subscribe without an Enroute
//! client, and serves a broker's status and metrics.
//!
//! A [`Gateway`] uses only [`Client`](enroute_client_core::Client) handles. You supply a function that creates them,
//! either from a node in the same process or over the network.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use enroute_gateway::{Behalf, Gateway, GatewayConfig};
//!
//! let node = std::sync::Arc::new(enroute_node::Node::builder().start().await?);
//! let connect = move |behalf, options| {
//!     let node = node.clone();
//!     async move {
//!         match behalf {
//!             Behalf::User(name) => node.client_for(Some(&name), options).await,
//!             Behalf::Anybody => node.client_for(None, options).await,
//!             _ => node.client_with(options).await,
//!         }
//!     }
//! };
//! let gateway = Gateway::start(GatewayConfig::default(), connect).await?;
//! println!("http://{}", gateway.address());
//! # Ok(())
//! # }
//! ```
//!
//! # Source layout
//!
//! | path | purpose |
//! | --- | --- |
//! | `server.rs`, `tls/` | accepts connections and shuts them down |
//! | `config/`, `policy.rs` | the configuration, and the part of it that a reload replaces |
//! | `access.rs`, `token.rs`, `jwt/` | tokens and permissions |
//! | `auth.rs`, `auth_files/` | the authentication of MQTT clients, password files and ACL files |
//! | `devices/`, `directory/` | the connected MQTT clients; their listing and the `$SYS` topics |
//! | `quotas/` | the limits on connections, streams and consumers |
//! | `app.rs`, `publisher.rs` | the sessions with the broker, and their advertisements |
//! | `refusals.rs` | counts and logs the input that is not published |
//! | `topics.rs`, `payload.rs` | topics and payloads as attributes, and topic filters as filters |
//! | `renderings.rs` | the cache through which subscribers share the rendering of an event |
//! | `task.rs`, `dormant.rs` | spawns background tasks; waits cheaply for rare conditions |
//! | `problem.rs`, `error.rs` | the errors of requests, and of starting and reloading |
//! | `standby.rs`, `probes.rs` | the gateway of a replica between its periods as leader, and the replica's own probes |
//! | `http/` | the HTTP API and the dashboard, described by `openapi.json` |
//! | `mqtt/` | the MQTT server |

#![warn(missing_debug_implementations)]

mod access;
mod app;
mod auth;
mod auth_files;
mod config;
mod devices;
mod directory;
mod dormant;
mod error;
mod http;
mod jwt;
mod mqtt;
mod parsing;
mod payload;
mod policy;
mod probes;
mod problem;
mod publisher;
mod quotas;
mod refusals;
mod renderings;
mod server;
mod standby;
mod status;
mod task;
mod tls;
mod token;
mod topics;

pub use access::Behalf;
pub use auth_files::passwords::hash_password;
pub use config::{CertificateName, HttpLimits, Issuer, Listener, MqttLimits};
pub use config::{DEFAULT_ADDRESS, DEFAULT_MQTT_ADDRESS, GatewayConfig, User, View, parse_address, parse_mqtt_address};
pub use error::GatewayError;
pub use probes::ReplicaProbes;
pub use server::{Endpoint, Gateway};
pub use standby::{Accepted, StandbyGateway};
pub use tls::Bytestream;
pub use token::{TokenHash, new_token};
