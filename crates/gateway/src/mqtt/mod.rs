//! An MQTT 3.1.1 and 5 server.
//!
//! The gateway keeps no session itself. Each connection claims a stored session of the broker network, which has the
//! client's subscriptions, will and queue.
//!
//! | file | purpose |
//! | --- | --- |
//! | `lifecycle.rs`, `teardown.rs` | the start and the end of a connection |
//! | `connection.rs`, `subscribe.rs` | the packet loop; SUBSCRIBE and UNSUBSCRIBE |
//! | `wire.rs`, `packet.rs`, `websocket.rs` | buffered I/O, the codec, and the WebSocket transport |
//! | `layout.rs` | corrections to valid packets that the codec would reject |
//! | `incoming.rs`, `outgoing.rs` | unacknowledged messages in each direction |
//! | `holding.rs` | the memory that a connection holds, and its end if it stalls during a shortage |
//! | `feed.rs`, `delivery.rs` | the sources of a client's events, and the packets that these become |
//! | `fan_out.rs` | the packets that many clients have in common |
//! | `message.rs` | conversion between messages and events |
//! | `subscription.rs`, `shared.rs` | topic filters and views as filters; shared subscriptions |
//! | `session.rs`, `stored.rs` | access to a session, and its stored format |
//! | `local/` | the sessions and retained messages of a gateway that may not store them at its broker |
//! | `migrate.rs` | the sessions that earlier releases have stored |
//! | `will.rs`, `expiry.rs` | wills, and the work that is due for disconnected sessions |
//! | `retained.rs`, `overtaken.rs`, `system.rs` | retained messages and their order; the `$SYS` topics |
//! | `unconfirmed.rs`, `losses.rs` | logs of rejected and missed messages |
//! | `service.rs` | state shared by all connections |

mod connection;
mod delivery;
mod expiry;
mod fan_out;
mod feed;
mod holding;
mod incoming;
mod layout;
mod lifecycle;
mod lifetime;
mod local;
mod losses;
mod message;
mod migrate;
mod outgoing;
mod overtaken;
mod packet;
mod retained;
mod service;
mod session;
mod shared;
mod stored;
mod subscribe;
mod subscription;
mod system;
mod teardown;
mod unconfirmed;
mod websocket;
mod will;
mod wire;

use crate::access::Peer;
use crate::app::App;
use crate::policy::SharedPolicy;
use crate::quotas::Permit;
use crate::tls::Bytestream;
use enroute_client_core::ClientError;
use service::Service;
use std::sync::Arc;
use wire::Wire;

/// Serves MQTT clients over any byte stream.
#[derive(Clone)]
pub(crate) struct Mqtt(Arc<Service>);

pub(crate) use message::now;
pub(crate) use stored::describe_session;
pub(crate) use websocket::upgrade;

impl Mqtt {
    pub(crate) async fn start(app: App, policy: SharedPolicy) -> Result<Mqtt, ClientError> {
        Service::start(app, policy).await.map(Mqtt)
    }

    /// Returns the number of messages rejected as unauthorised or invalid.
    pub(crate) fn refused_messages(&self) -> u64 {
        self.0.refusals.count()
    }

    /// Serves one client until its connection ends. The permit is released when the connection closes.
    pub(crate) fn serve(
        &self,
        stream: Box<dyn Bytestream>,
        from: Peer,
        permit: Permit,
    ) -> impl Future<Output = ()> + use<> {
        let mut wire = Wire::new(stream, permit, self.0.app.memory());
        wire.is_websocket = from.scheme.starts_with("ws");
        lifecycle::serve(Arc::clone(&self.0), wire, from)
    }
}
