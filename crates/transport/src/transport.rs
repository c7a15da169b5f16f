//! Assembles the libp2p transport that brokers and clients use.

use crate::dns::{Connection, DnsTransport};
use crate::{Multiplexer, Security, SecurityError};
use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::transport::timeout::TransportTimeout;
use libp2p::core::transport::{Boxed, DialOpts, ListenerId, MemoryTransport, TransportError, TransportEvent};
use libp2p::core::upgrade::Version;
use libp2p::identity::Keypair;
use libp2p::{Multiaddr, Transport, tcp};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// Creates an encrypted, multiplexed TCP transport for IP addresses and host names. It also supports QUIC with the
/// feature `quic`, and `/memory/N` within one process. `limit` is the timeout for establishing a connection.
///
/// # Errors
/// If the key cannot sign.
pub fn transport(keypair: &Keypair, limit: Duration) -> Result<Boxed<Connection>, SecurityError> {
    Ok(with_dns(ip_transport(keypair)?.boxed(), keypair, limit))
}

/// Like [`transport`], but cannot listen. A program that uses only this function omits the code that watches network
/// interfaces.
///
/// # Errors
/// If the key cannot sign.
pub fn dialling_transport(keypair: &Keypair, limit: Duration) -> Result<Boxed<Connection>, SecurityError> {
    Ok(with_dns(DialOnly(ip_transport(keypair)?).boxed(), keypair, limit))
}

fn with_dns(inner: Boxed<Connection>, keypair: &Keypair, limit: Duration) -> Boxed<Connection> {
    TransportTimeout::new(DnsTransport::new(inner, keypair.public().to_peer_id()), limit).boxed()
}

fn ip_transport(
    keypair: &Keypair,
) -> Result<
    impl Transport<Output = Connection, Error: Send + Sync, Dial: Send, ListenerUpgrade: Send> + use<>,
    SecurityError,
> {
    let tcp = tcp::tokio::Transport::new(tcp::Config::new().nodelay(true))
        .or_transport(MemoryTransport::new())
        .upgrade(Version::V1Lazy)
        .authenticate(Security::new(keypair)?)
        .multiplex(Multiplexer::new())
        .map(|(peer, streams), _| (peer, StreamMuxerBox::new(streams.with_task())));
    #[cfg(feature = "quic")]
    let tcp = tcp.or_transport(quic(keypair)).map(|either, _| either.into_inner());
    Ok(tcp)
}

/// A transport that only dials.
struct DialOnly<T>(T);

impl<T: Transport> Transport for DialOnly<T> {
    type Output = T::Output;
    type Error = T::Error;
    type ListenerUpgrade = std::future::Pending<Result<T::Output, T::Error>>;
    type Dial = T::Dial;

    fn listen_on(&mut self, _: ListenerId, address: Multiaddr) -> Result<(), TransportError<T::Error>> {
        Err(TransportError::MultiaddrNotSupported(address))
    }

    fn remove_listener(&mut self, _: ListenerId) -> bool {
        false
    }

    fn dial(&mut self, address: Multiaddr, options: DialOpts) -> Result<T::Dial, TransportError<T::Error>> {
        self.0.dial(address, options)
    }

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<TransportEvent<Self::ListenerUpgrade, T::Error>> {
        Poll::Pending
    }
}

#[cfg(feature = "quic")]
fn quic(keypair: &Keypair) -> Boxed<Connection> {
    let mut config = libp2p::quic::Config::new(keypair);
    // By default, an unread stream would buffer 9.5 MiB before applying backpressure.
    config.max_stream_data = 1 << 20;
    config.max_connection_data = 4 << 20;
    let quic = libp2p::quic::tokio::Transport::new(config);
    quic.map(|(peer, streams), _| (peer, StreamMuxerBox::new(streams))).boxed()
}
