//! TLS over TCP, in which both ends prove the broker's key.
//!
//! The handshakes of accepted connections have a thread of their own. A follower opens a connection for each client, so
//! on Raft's thread they would delay the heartbeats. On the broker's runtime, Raft's connections would wait for the broker.

use super::dialer::CONNECT_TIMEOUT;
use super::{Dialer, Endpoint, Stream};
use enroute_client_core::descriptors::{BUDGET, Kind};
use enroute_transport::{SameKeyTls, bind_tcp};
use futures::future::select_ok;
use futures::{FutureExt, StreamExt};
use libp2p::identity::Keypair;
use std::collections::VecDeque;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use std::{io, thread};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::runtime::{Builder, Handle};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;
use tokio_util::compat::{FuturesAsyncReadCompatExt, TokioAsyncReadCompatExt};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The most connections that have not yet proved the key. Another one replaces the oldest, so idle connections cannot
/// lock the replicas out.
pub(crate) const MAX_UNAUTHENTICATED: usize = 256;
/// Delay before the next address of a name is tried in parallel.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(100);
/// Delay after a failed accept.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

impl Dialer {
    /// Creates a dialler that accepts only peers with this key.
    pub(crate) fn tls(keypair: &Keypair) -> io::Result<Dialer> {
        let tls = SameKeyTls::new(keypair).map_err(io::Error::other)?;
        Ok(Dialer::new(move |address| {
            let tls = tls.clone();
            async move { Ok(Box::new(tls.connect(connect(&address).await?.compat()).await?.compat()) as Stream) }
                .boxed()
        }))
    }
}

impl Endpoint {
    /// Listens at `address`, and also returns the bound address. `[::]` includes IPv4, also on a machine without IPv6.
    pub(crate) fn bind(address: SocketAddr, keypair: &Keypair) -> io::Result<(Endpoint, SocketAddr)> {
        let listener = match bind_tcp(address, false) {
            Err(error) if address.ip() == Ipv6Addr::UNSPECIFIED && error.kind() != io::ErrorKind::AddrInUse => {
                bind_tcp((Ipv4Addr::UNSPECIFIED, address.port()).into(), false)
            }
            bound => bound,
        }?;
        let bound = listener.local_addr()?;
        let acceptor = Acceptor::new(listener, keypair)?;
        let incoming = futures::stream::unfold(acceptor, |mut it| async move { Some((it.next().await, it)) });
        Ok((Endpoint { dialer: Dialer::tls(keypair)?, incoming: incoming.boxed() }, bound))
    }
}

/// Resolves the name each time, because a replaced machine or a restarted pod has a new IP address.
async fn connect(address: &str) -> io::Result<TcpStream> {
    let attempt = |(index, address): (u32, SocketAddr)| {
        async move {
            if index > 0 {
                tokio::time::sleep(NEXT_ADDRESS_DELAY * index).await; // sleep: the earlier addresses get a head start
            }
            TcpStream::connect(address).await
        }
        .boxed()
    };
    let attempts: Vec<_> = (0..).zip(lookup_host(address).await?).map(attempt).collect();
    if attempts.is_empty() {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the host name has no address"));
    }
    let (socket, _) = select_ok(attempts).await?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// Waits for the next connection of a listener, despite errors.
pub(crate) async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok((socket, peer)) => {
                // An error recurs at the socket's first use.
                let _ = socket.set_nodelay(true);
                return (socket, SocketAddr::new(peer.ip().to_canonical(), peer.port()));
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await; // sleep: an immediate retry would fail again
            }
        }
    }
}

pub(super) struct Acceptor {
    listener: TcpListener,
    tls: SameKeyTls,
    thread: HandshakeThread,
    handshakes: JoinSet<io::Result<Stream>>,
    /// The running handshakes, oldest first.
    unauthenticated: VecDeque<AbortHandle>,
}

impl Acceptor {
    pub(super) fn new(listener: TcpListener, keypair: &Keypair) -> io::Result<Acceptor> {
        let tls = SameKeyTls::new(keypair).map_err(io::Error::other)?;
        let thread = HandshakeThread::start()?;
        Ok(Acceptor { listener, tls, thread, handshakes: JoinSet::new(), unauthenticated: VecDeque::new() })
    }

    /// Returns the next connection whose peer has proved the key.
    async fn next(&mut self) -> Stream {
        loop {
            tokio::select! {
                (socket, _) = accept(&self.listener) => self.start_handshake(socket),
                Some(handshake) = self.handshakes.join_next() => match handshake.unwrap_or_else(|it| Err(it.into())) {
                    Ok(stream) => return stream,
                    Err(error) => tracing::debug!(%error, "refused a connection to the replication port"),
                },
            }
        }
    }

    pub(super) fn start_handshake(&mut self, socket: TcpStream) {
        self.unauthenticated.retain(|handshake| !handshake.is_finished());
        let permit = BUDGET.try_take(Kind::Replica, 1);
        if (permit.is_none() || self.unauthenticated.len() >= MAX_UNAUTHENTICATED)
            && let Some(oldest) = self.unauthenticated.pop_front()
        {
            oldest.abort();
        }
        // A replica that is turned away dials again, and gets the place of the aborted handshake.
        let Some(socket) = permit.map(|permit| permit.attach(socket)) else { return };
        let tls = self.tls.clone();
        let handshake = async move {
            Ok(Box::new(timeout(CONNECT_TIMEOUT, tls.accept(socket.compat())).await??.compat()) as Stream)
        };
        // The socket stays registered with this runtime, so its later traffic does not pass through the other thread.
        self.unauthenticated.push_back(self.handshakes.spawn_on(handshake, &self.thread.runtime));
    }
}

/// A thread that runs tasks until this is dropped.
struct HandshakeThread {
    runtime: Handle,
    _stop: DropGuard,
}

impl HandshakeThread {
    fn start() -> io::Result<HandshakeThread> {
        let stop = CancellationToken::new();
        let stopped = stop.clone().cancelled_owned();
        let (report_start, started) = std::sync::mpsc::channel();
        // The thread builds the runtime itself, because a task of another runtime must not drop one.
        let run = move || match Builder::new_current_thread().enable_time().build() {
            Ok(runtime) => {
                let _ = report_start.send(Ok(runtime.handle().clone()));
                runtime.block_on(stopped);
            }
            Err(error) => _ = report_start.send(Err(error)),
        };
        thread::Builder::new().name("handshakes".to_owned()).spawn(run)?;
        let runtime = started.recv().map_err(io::Error::other)??;
        Ok(HandshakeThread { runtime, _stop: stop.drop_guard() })
    }
}
