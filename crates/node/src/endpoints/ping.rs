//! Pings on demand, in libp2p's ping protocol, which brokers and clients of every release answer.
//!
//! libp2p's own pings have one interval for all connections, and time out behind a backlog.

use crate::endpoints::connection::Connection;
use futures::{AsyncReadExt, AsyncWriteExt};
use libp2p::ping;
use std::io;

/// The protocol's fixed payload size.
const PING_BYTES: usize = 32;

/// Sends pings on one connection.
pub(crate) struct Pinger {
    connection: Connection,
}

impl Pinger {
    pub(crate) fn new(connection: Connection) -> Pinger {
        Pinger { connection }
    }

    /// Sends a ping and waits for the response, without a timeout.
    ///
    /// Each ping has its own stream. After a response, libp2p reads the same stream again only when something else wakes
    /// the peer's connection task, so a second ping on it can go unanswered on a healthy link.
    pub(crate) async fn ping(&self) -> io::Result<()> {
        let mut stream = self.connection.open(ping::PROTOCOL_NAME).await?;
        let mut payload = [0; PING_BYTES];
        stream.write_all(&payload).await?;
        stream.flush().await?;
        stream.read_exact(&mut payload).await
    }
}
