//! MQTT 3.1.1 and 5, for devices and programs that speak it already.
//!
//! | file | what it does |
//! | --- | --- |
//! | `connecting.rs` | the whole life of a connection: CONNECT, whose it is, and what is left of it |
//! | `connection.rs` | packets in and packets out; `subscribing.rs` has SUBSCRIBE and UNSUBSCRIBE |
//! | `wire.rs`, `packet.rs` | a connection as packets; their bytes |
//! | `incoming.rs`, `outgoing.rs` | messages in both directions, until they are acknowledged |
//! | `refusals.rs` | messages that are not published |
//! | `losses.rs` | logs the messages that a client has missed |
//! | `message.rs` | messages as events, and back |
//! | `subscription.rs` | patterns of topics as filters, and views |
//! | `session.rs`, `stored.rs` | what waits for a client, also while it is away |
//! | `sessions.rs` | one connection at a time for each client |
//! | `retained.rs` | the latest retained message of each topic |
//! | `socket.rs` | MQTT over WebSocket |
//! | `service.rs` | what all connections share |

mod connecting;
mod connection;
mod incoming;
mod losses;
mod message;
mod outgoing;
mod packet;
mod refusals;
mod retained;
mod service;
mod session;
mod sessions;
mod socket;
mod stored;
mod subscribing;
mod subscription;
mod wire;

use crate::app::App;
use crate::policy::SharedPolicy;
use enroute_session::ClientError;
use service::Service;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::OwnedSemaphorePermit;
use wire::Wire;

/// Serves clients of MQTT over whatever brings their bytes.
#[derive(Clone)]
pub(crate) struct Mqtt(Arc<Service>);

pub(crate) use socket::upgrade;

impl Mqtt {
    pub(crate) async fn start(app: App, policy: SharedPolicy) -> Result<Mqtt, ClientError> {
        Service::start(app, policy).await.map(Mqtt)
    }

    /// How many messages were not published, as their clients may not or as they make no sense.
    pub(crate) fn refused_messages(&self) -> u64 {
        self.0.refusals.count()
    }

    /// A place for a connection that comes by HTTP, if there is one.
    fn place(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.0.sockets).try_acquire_owned().ok()
    }

    /// Serves one client, until it is gone and nothing is left of it. The place is free when its connection ends.
    pub(crate) async fn serve<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(
        &self,
        stream: S,
        from: IpAddr,
        place: OwnedSemaphorePermit,
    ) {
        connecting::serve(Arc::clone(&self.0), Wire::new(stream, place), from).await;
    }
}
