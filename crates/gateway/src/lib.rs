//! The HTTP and MQTT gateway of Enroute. It lets curl, browsers and devices publish and subscribe without an Enroute
//! client, and serves a broker's status and metrics.
//!
//! A [`Gateway`] uses only [`Client`](enroute_session::Client) handles. You supply a function that creates them,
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
//! # The way of a request
//!
//! | file | what it does |
//! | --- | --- |
//! | `server.rs` | accepts connections, and ends them in good order |
//! | `policy.rs` | the settings that a reload replaces |
//! | `tls.rs` | encrypts them, if there is a certificate |
//! | `guard.rs`, `access.rs`, `token.rs` | whose request it is, and whether it may come from where it comes |
//! | `routes.rs` | what there is; `openapi.json` says the same to programs |
//! | `publish.rs` | reads events: objects in a body (`records.rs`, `text.rs`), CloudEvents (`cloud_events.rs`) |
//! | `topics.rs` | any body to a topic, and patterns of topics as filters |
//! | `payload.rs` | what a payload says, as attributes |
//! | `batch.rs` | publishes, and collects receipts |
//! | `subscribe.rs`, `source.rs`, `deliveries.rs` | a stream: what is wanted, from when on, and how it is written |
//! | `health.rs`, `metrics.rs`, `observer.rs` | how the broker is |
//! | `explain.rs` | what a filter means |
//! | `mqtt/` | all of MQTT; its page has the files |
//!
//! What is wrong with a request is a `Problem` (`problem.rs`), wherever that is noticed. `app.rs` has what all answers share.

#![warn(missing_debug_implementations)]

mod access;
mod app;
mod batch;
mod cloud_events;
mod config;
mod deliveries;
mod explain;
mod filters;
mod guard;
mod health;
mod metrics;
mod mqtt;
mod observer;
mod page;
mod parameters;
mod payload;
mod policy;
mod problem;
mod publish;
mod records;
mod routes;
mod server;
mod source;
mod subscribe;
mod text;
mod tls;
mod token;
mod topics;
mod trace;

use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use serde::Serialize;

pub use access::Behalf;
pub use config::{DEFAULT_ADDRESS, DEFAULT_MQTT_ADDRESS, GatewayConfig, User, View, parse_address, parse_mqtt_address};
pub use server::{Gateway, GatewayError};
pub use token::{TokenHash, new_token};

/// An answer of one object, and a line end for whoever reads it in a terminal.
fn json(value: &impl Serialize) -> Response {
    // Plain structs under string keys always serialise.
    let text = serde_json::to_string(value).unwrap_or_default();
    ([(CONTENT_TYPE, "application/json")], text + "\n").into_response()
}
