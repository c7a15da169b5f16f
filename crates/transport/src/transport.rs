//! Assembles the libp2p transport that brokers and clients use.

use crate::dns::{Connection, DnsTransport};
use crate::handover::{Handover, Socket, Tcp};
use crate::listen::LocalAddresses;
use crate::meter::MeteredSocket;
#[cfg(feature = "websocket")]
use crate::websocket::{WebSocket, trust::read_ca_file};
use crate::{FailedPeers, Multiplexer, Security, SecurityError};
use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::transport::timeout::TransportTimeout;
use libp2p::core::transport::{Boxed, DialOpts, ListenerId, MemoryTransport, TransportError, TransportEvent};
use libp2p::core::upgrade::Version;
use libp2p::identity::Keypair;
use libp2p::{Multiaddr, Transport};
use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// A whole handshake may take this many times the timeout of one step.
const MAX_HANDSHAKE_STEPS: u32 = 6;

/// Creates an encrypted, multiplexed TCP transport for IP addresses and host names. It also supports WebSocket and QUIC
/// with the features `websocket` and `quic`, and `/memory/N` within one process. `limit` is the timeout of each step of
/// establishing a connection, so it must exceed the round trip. A name lookup has its own timeout.
///
/// # Errors
/// If the key cannot sign.
pub fn transport(keypair: &Keypair, limit: Duration) -> Result<Boxed<Connection>, SecurityError> {
    TransportOptions::default().transport(keypair, limit)
}

/// Like [`transport`], but cannot listen. A program that uses only this function omits the code that watches network
/// interfaces.
///
/// # Errors
/// If the key cannot sign.
pub fn dialling_transport(keypair: &Keypair, limit: Duration) -> Result<Boxed<Connection>, SecurityError> {
    TransportOptions::default().dialling_transport(keypair, limit)
}

/// The optional settings of a transport.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransportOptions {
    /// A PEM file with the certificates to trust for `wss://` addresses, instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// The source of inbound TCP and WebSocket connections, if the transport is not to bind their ports itself.
    pub handover: Option<Handover>,
    /// The peers to avoid among those of a host name. This is internal to Enroute's crates.
    pub failed_peers: FailedPeers,
}

impl TransportOptions {
    /// Checks the CA file, which the transport itself reads only when it dials.
    ///
    /// # Errors
    /// If the file is unreadable or has no certificate, or if the feature `websocket` is off.
    pub fn check(&self) -> io::Result<()> {
        match &self.ca_file {
            None => Ok(()),
            #[cfg(feature = "websocket")]
            Some(path) => read_ca_file(path).map(drop),
            #[cfg(not(feature = "websocket"))]
            Some(_) => {
                Err(io::Error::other("a CA file is only for wss:// addresses, which need the feature `websocket`"))
            }
        }
    }

    /// Like [`transport`], with these options.
    ///
    /// # Errors
    /// If the key cannot sign.
    pub fn transport(&self, keypair: &Keypair, limit: Duration) -> Result<Boxed<Connection>, SecurityError> {
        Ok(with_dns(LocalAddresses::new(ip_transport(keypair, limit, self)?.boxed()).boxed(), keypair, limit, self))
    }

    /// Like [`dialling_transport`], with these options.
    ///
    /// # Errors
    /// If the key cannot sign.
    pub fn dialling_transport(&self, keypair: &Keypair, limit: Duration) -> Result<Boxed<Connection>, SecurityError> {
        Ok(with_dns(DialOnly(ip_transport(keypair, limit, self)?).boxed(), keypair, limit, self))
    }
}

fn with_dns(
    inner: Boxed<Connection>,
    keypair: &Keypair,
    limit: Duration,
    options: &TransportOptions,
) -> Boxed<Connection> {
    let inner = TransportTimeout::new(inner, limit.saturating_mul(MAX_HANDSHAKE_STEPS)).boxed();
    DnsTransport::new(inner, keypair.public().to_peer_id(), options.failed_peers.clone()).boxed()
}

/// Plain TCP, whose sockets count their bytes and limit each step of the handshake.
fn metered_tcp(
    handover: Option<Handover>,
    limit: Duration,
) -> impl Transport<
    Output = MeteredSocket<Socket>,
    Error: Send + Sync + 'static,
    Dial: Send + 'static,
    ListenerUpgrade: Send + 'static,
> + Send
+ Unpin
+ 'static {
    Tcp::new(handover, limit).map(move |socket, _| MeteredSocket::tcp(socket, limit))
}

fn ip_transport(
    keypair: &Keypair,
    limit: Duration,
    options: &TransportOptions,
) -> Result<
    impl Transport<Output = Connection, Error: Send + Sync, Dial: Send, ListenerUpgrade: Send> + use<>,
    SecurityError,
> {
    let others = MemoryTransport::new().map(move |socket, _| MeteredSocket::new(socket, limit));
    #[cfg(feature = "websocket")]
    let others = others.or_transport(WebSocket::new(options, limit));
    let tcp = metered_tcp(options.handover.clone(), limit)
        .or_transport(others)
        .upgrade(Version::V1Lazy)
        .authenticate(Security::new(keypair)?)
        .multiplex(Multiplexer::new())
        .map(|(peer, streams), _| (peer, StreamMuxerBox::new(streams.with_task())));
    #[cfg(feature = "quic")]
    let tcp = tcp.or_transport(quic(keypair, limit)).map(|either, _| either.into_inner());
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
fn quic(keypair: &Keypair, limit: Duration) -> Boxed<Connection> {
    let mut config = libp2p::quic::Config::new(keypair);
    // By default, an unread stream would buffer 9.5 MiB before applying backpressure.
    config.max_stream_data = 1 << 20;
    config.max_connection_data = 4 << 20;
    config.handshake_timeout = limit.saturating_mul(2);
    // Links and clients have their own heartbeats, at most two minutes apart. QUIC's must not add to them.
    config.keep_alive_interval = Duration::from_secs(150);
    config.max_idle_timeout = 300_000;
    let quic = libp2p::quic::tokio::Transport::new(config);
    quic.map(|(peer, streams), _| (peer, StreamMuxerBox::new(streams))).boxed()
}
