//! Pings on demand, in libp2p's ping protocol, which brokers and clients of every release answer.
//!
//! libp2p's own pings have one interval for all connections, and time out behind a backlog.

use crate::endpoints::connection::Connection;
use futures::{AsyncReadExt, AsyncWriteExt};
use libp2p::{Stream, ping};
use std::io;

/// The protocol's fixed payload size.
const PING_BYTES: usize = 32;

/// Sends pings on one connection.
pub(crate) struct Pinger {
    connection: Connection,
    /// `None` before the first ping, and after one that has failed or was cancelled.
    stream: Option<Stream>,
}

impl Pinger {
    pub(crate) fn new(connection: Connection) -> Pinger {
        Pinger { connection, stream: None }
    }

    /// Opens the stream if necessary, which takes a round trip of its own. If the peer lacks the protocol, the error
    /// has the kind [`io::ErrorKind::Unsupported`].
    pub(crate) async fn open(&mut self) -> io::Result<()> {
        if self.stream.is_none() {
            self.stream = Some(self.connection.open(ping::PROTOCOL_NAME).await?);
        }
        Ok(())
    }

    /// Replaces the stream. After a response, libp2p reads the same stream again only when something else wakes the
    /// peer's connection task, so a second ping on it can go unanswered on a healthy link.
    pub(crate) async fn renew(&mut self) -> io::Result<()> {
        self.stream = None;
        self.open().await
    }

    /// Sends a ping and waits for the response, without a timeout.
    pub(crate) async fn ping(&mut self) -> io::Result<()> {
        self.open().await?;
        let mut stream = self.stream.take().ok_or(io::ErrorKind::NotConnected)?;
        let mut payload = [0; PING_BYTES];
        stream.write_all(&payload).await?;
        stream.flush().await?;
        stream.read_exact(&mut payload).await?;
        self.stream = Some(stream);
        Ok(())
    }
}
