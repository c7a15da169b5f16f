//! An MQTT 3.1.1 and 5 server.
//!
//! | file | purpose |
//! | --- | --- |
//! | `lifecycle.rs` | CONNECT, authentication, the will and session expiry |
//! | `connection.rs`, `subscribe.rs` | the packet loop; SUBSCRIBE and UNSUBSCRIBE |
//! | `wire.rs`, `packet.rs`, `websocket.rs` | buffered I/O, the codec, and the WebSocket transport |
//! | `layout.rs` | corrections to valid packets that the codec would reject |
//! | `incoming.rs`, `outgoing.rs` | unacknowledged messages in each direction |
//! | `refusals.rs`, `losses.rs` | logs of rejected and missed messages |
//! | `message.rs` | conversion between messages and events |
//! | `subscription.rs` | topic filters and views as filters |
//! | `session.rs`, `consumer.rs` | session state, and its durable and shared subscriptions |
//! | `registry.rs` | session takeover: one connection per client id |
//! | `retained.rs` | the retained message of each topic |
//! | `service.rs` | state shared by all connections |

mod connection;
mod consumer;
mod incoming;
mod layout;
mod lifecycle;
mod losses;
mod message;
mod outgoing;
mod packet;
mod refusals;
mod registry;
mod retained;
mod service;
mod session;
mod subscribe;
mod subscription;
mod system;
mod websocket;
mod wire;

use crate::access::Peer;
use crate::app::App;
use crate::policy::SharedPolicy;
use crate::tls::Bytestream;
use enroute_session::ClientError;
use service::Service;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;
use wire::Wire;

/// Serves MQTT clients over any byte stream.
#[derive(Clone)]
pub(crate) struct Mqtt(Arc<Service>);

pub(crate) use websocket::upgrade;

impl Mqtt {
    pub(crate) async fn start(app: App, policy: SharedPolicy) -> Result<Mqtt, ClientError> {
        Service::start(app, policy).await.map(Mqtt)
    }

    /// Returns the number of messages rejected as unauthorised or invalid.
    pub(crate) fn refused_messages(&self) -> u64 {
        self.0.refusals.count()
    }

    /// Serves one client until its session ends. The permit is released when the connection closes.
    pub(crate) async fn serve(&self, stream: Box<dyn Bytestream>, from: Peer, permit: OwnedSemaphorePermit) {
        lifecycle::serve(Arc::clone(&self.0), Wire::new(stream, permit), from).await;
    }
}

/// The parts of a stored session that the operator sees.
pub(crate) struct SessionSummary {
    pub(crate) user: Option<String>,
    pub(crate) client_id: String,
    /// The topic filters, each with its QoS.
    pub(crate) subscriptions: Vec<(String, u8)>,
}

/// Describes a stored session, if it is that of an MQTT client.
pub(crate) fn describe_session(session: &enroute_session::SessionInfo) -> Option<SessionSummary> {
    let client_id = session.name.strip_prefix("mqtt ")?.to_owned();
    Some(SessionSummary { user: None, client_id, subscriptions: Vec::new() })
}
