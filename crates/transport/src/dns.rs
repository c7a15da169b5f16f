//! Resolves host names on each dial with the system resolver, so that the hosts file, caches and other system settings
//! apply.

use crate::{FailedPeers, is_websocket};
use futures::future::{BoxFuture, FutureExt};
use futures::stream::{FuturesUnordered, StreamExt};
use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::transport::{Boxed, DialOpts, ListenerId, TransportError, TransportEvent};
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId, Transport};
use parking_lot::Mutex;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::timeout;

/// Maximum number of addresses tried per name.
const MAX_ADDRESSES: usize = 16;
/// The timeout of a name lookup. A resolver usually waits five seconds for each server before it tries the next.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);
/// Delay before the next address is tried in parallel, since the previous one may be on an unreachable network.
pub(crate) const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

pub(crate) type Connection = (PeerId, StreamMuxerBox);

/// Adds host names to a transport that dials IP addresses.
#[derive(Clone)]
pub(crate) struct DnsTransport {
    inner: Arc<Mutex<Boxed<Connection>>>,
    local_peer: PeerId,
    failed: FailedPeers,
}

impl DnsTransport {
    pub(crate) fn new(inner: Boxed<Connection>, local_peer: PeerId, failed: FailedPeers) -> DnsTransport {
        DnsTransport { inner: Arc::new(Mutex::new(inner)), local_peer, failed }
    }
}

impl Transport for DnsTransport {
    type Output = Connection;
    type Error = io::Error;
    type ListenerUpgrade = <Boxed<Connection> as Transport>::ListenerUpgrade;
    type Dial = BoxFuture<'static, io::Result<Connection>>;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        self.inner.lock().listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.inner.lock().remove_listener(id)
    }

    fn dial(&mut self, address: Multiaddr, options: DialOpts) -> Result<Self::Dial, TransportError<io::Error>> {
        let has_name = matches!(address.iter().next(), Some(Protocol::Dns(_) | Protocol::Dns4(_) | Protocol::Dns6(_)));
        // WebSocket resolves the name itself, because it also needs it for TLS and HTTP.
        if !has_name || is_websocket(&address) {
            return self.inner.lock().dial(address, options);
        }
        let resolver = self.clone();
        let dial = async move {
            let found = resolve(&address).await?;
            tracing::debug!(%address, ?found, "resolved a host name");
            resolver.dial_any(found, options).await
        };
        Ok(dial.boxed())
    }

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        Pin::new(&mut *self.inner.lock()).poll(context)
    }
}

impl DnsTransport {
    /// Returns the first connection to the expected peer, or to any peer if the address names none. A connection to one
    /// of the [`FailedPeers`], or else to the local peer, is returned only if there is no other.
    async fn dial_any(&self, addresses: Vec<Multiaddr>, options: DialOpts) -> io::Result<Connection> {
        let mut untried = addresses.into_iter();
        let mut dials = FuturesUnordered::new();
        let (mut errors, mut fallbacks) = (Vec::new(), Vec::new());
        loop {
            if let Some(address) = untried.next() {
                match self.inner.lock().dial(address.clone(), options) {
                    Ok(dial) => dials.push(dial.map(move |result| (address, result))),
                    Err(error) => errors.push(error.to_string()),
                }
            }
            let next = if untried.len() == 0 {
                Ok(dials.next().await)
            } else {
                timeout(NEXT_ADDRESS_DELAY, dials.next()).await
            };
            match next {
                Ok(Some((address, Ok(connection)))) => match address.iter().last() {
                    Some(Protocol::P2p(wanted)) if wanted != connection.0 => {
                        errors.push(format!("{address} belongs to a different peer, {}", connection.0));
                    }
                    _ if connection.0 == self.local_peer => fallbacks.push((usize::MAX, connection)),
                    Some(Protocol::P2p(_)) => return Ok(connection),
                    _ => match self.failed.rank(connection.0) {
                        Some(rank) => fallbacks.push((rank, connection)),
                        None => return Ok(connection),
                    },
                },
                Ok(Some((address, Err(error)))) => errors.push(format!("{address}: {}", root_cause(&error))),
                Ok(None) if untried.len() == 0 => {
                    let best = fallbacks.into_iter().min_by_key(|(rank, _)| *rank).map(|(_, connection)| connection);
                    return best.ok_or_else(|| io::Error::other(errors.join("; ")));
                }
                // Start the next address in parallel.
                Ok(None) | Err(_) => {}
            }
        }
    }
}

/// Resolves the host name in an address.
pub(crate) async fn resolve(address: &Multiaddr) -> io::Result<Vec<Multiaddr>> {
    let Some(host) = address.iter().next() else { return Ok(Vec::new()) };
    let (name, is_wanted): (_, fn(&IpAddr) -> bool) = match &host {
        Protocol::Dns4(name) => (name, IpAddr::is_ipv4),
        Protocol::Dns6(name) => (name, IpAddr::is_ipv6),
        Protocol::Dns(name) => (name, |_| true),
        _ => return Ok(vec![address.clone()]),
    };
    let found = timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((&**name, 0))).await;
    let found = found.unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "the lookup timed out")));
    let found = found.map_err(|error| io::Error::new(error.kind(), format!("cannot resolve '{name}': {error}")))?;
    let mut addresses = Vec::new();
    for ip in found.map(|found| found.ip()).filter(is_wanted) {
        let address: Multiaddr = std::iter::once(Protocol::from(ip)).chain(address.iter().skip(1)).collect();
        if !addresses.contains(&address) && addresses.len() < MAX_ADDRESSES {
            addresses.push(address);
        }
    }
    if addresses.is_empty() {
        return Err(io::Error::new(io::ErrorKind::NotFound, format!("'{name}' has no address of the type {host}")));
    }
    Ok(addresses)
}

/// The text of the innermost cause.
pub(crate) fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

#[cfg(test)]
mod tests {
    use super::*;
    use libp2p::core::Endpoint;
    use libp2p::core::transport::PortUse;
    use libp2p::identity::Keypair;

    fn new_transport() -> Boxed<Connection> {
        crate::transport(&Keypair::generate_ed25519(), Duration::from_secs(60)).unwrap()
    }

    async fn start_listener() -> Multiaddr {
        let mut listener = new_transport();
        listener.listen_on(ListenerId::next(), "/memory/0".parse().unwrap()).unwrap();
        let address = listener.select_next_some().await.into_new_address().unwrap();
        tokio::spawn(async move {
            let mut open = Vec::new();
            while let Some((upgrade, _)) = listener.select_next_some().await.into_incoming() {
                open.push(tokio::spawn(upgrade));
            }
        });
        address
    }

    #[tokio::test]
    async fn peers_that_refuse_take_turns() {
        let addresses = vec![start_listener().await, start_listener().await, start_listener().await];
        let dialler = DnsTransport::new(new_transport(), PeerId::random(), FailedPeers::default());
        let options = DialOpts { role: Endpoint::Dialer, port_use: PortUse::New };
        let mut reached = Vec::new();
        for attempt in 0..6 {
            let (peer, _) = dialler.dial_any(addresses.clone(), options).await.unwrap();
            assert_eq!(dialler.failed.insert(peer), attempt < 3);
            reached.push(peer);
        }
        assert_eq!(reached[..3], reached[3..]);
    }
}
