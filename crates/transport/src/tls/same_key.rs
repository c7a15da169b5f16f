//! TLS between processes that hold the same key, such as the replicas of one broker.

use super::{Config, TlsError, has_aes};
use futures::io::{AsyncRead, AsyncWrite};
use libp2p::PeerId;
use libp2p::identity::Keypair;
use std::{fmt, io};

/// TLS 1.3 in which both ends prove that they hold one identity key. There is no protocol negotiation before it.
#[derive(Clone)]
pub struct SameKeyTls {
    config: Config,
    peer: PeerId,
}

impl SameKeyTls {
    /// Creates the configuration for both ends.
    ///
    /// # Errors
    /// If the key cannot sign.
    pub fn new(keypair: &Keypair) -> Result<SameKeyTls, TlsError> {
        Ok(SameKeyTls { config: Config::new(keypair, has_aes())?, peer: keypair.public().to_peer_id() })
    }

    /// Secures an outbound connection.
    ///
    /// # Errors
    /// If the handshake fails, or if the peer has another key.
    pub async fn connect<S>(self, socket: S) -> io::Result<impl AsyncRead + AsyncWrite + Send + Unpin + use<S>>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin,
    {
        self.upgrade(socket, true).await
    }

    /// Secures an inbound connection.
    ///
    /// # Errors
    /// If the handshake fails, or if the peer has another key.
    pub async fn accept<S>(self, socket: S) -> io::Result<impl AsyncRead + AsyncWrite + Send + Unpin + use<S>>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin,
    {
        self.upgrade(socket, false).await
    }

    async fn upgrade<S: AsyncRead + AsyncWrite + Unpin>(
        self,
        socket: S,
        is_client: bool,
    ) -> io::Result<super::Stream<S>> {
        let (peer, stream) = self.config.upgrade(socket, is_client).await.map_err(io::Error::other)?;
        if peer != self.peer {
            let reason = format!("the peer has the key of {peer}, not that of {}", self.peer);
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, reason));
        }
        Ok(stream)
    }
}

impl fmt::Debug for SameKeyTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SameKeyTls").field("peer", &self.peer).finish_non_exhaustive()
    }
}
