//! The addresses that inbound connections come from, for the status.

use libp2p::multiaddr::Protocol;
use libp2p::swarm::ConnectionId;
use libp2p::{Multiaddr, PeerId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// The most connections of one peer id that a description considers.
const MAX_DESCRIBED: usize = 8;

type Connections = BTreeMap<String, BTreeMap<ConnectionId, SocketAddr>>;

/// The remote addresses of the open inbound connections, by peer id.
#[derive(Default)]
pub(crate) struct RemoteAddresses(Mutex<Connections>);

impl RemoteAddresses {
    pub(crate) fn insert(&self, peer: PeerId, connection: ConnectionId, address: &Multiaddr) {
        if let Some(address) = socket_address(address) {
            self.0.lock().entry(peer.to_string()).or_default().insert(connection, address);
        }
    }

    pub(crate) fn remove(&self, peer: PeerId, connection: ConnectionId) {
        let peer = peer.to_string();
        let mut all = self.0.lock();
        if let Some(connections) = all.get_mut(&peer) {
            connections.remove(&connection);
            if connections.is_empty() {
                all.remove(&peer);
            }
        }
    }

    /// Returns a peer's `host:port`.
    ///
    /// libp2p does not say which connection a stream belongs to. If several clients share an identity, the result
    /// therefore lists their hosts, without ports.
    pub(crate) fn describe(&self, peer_id: &str) -> Option<String> {
        let all = self.0.lock();
        let connections = all.get(peer_id)?;
        if connections.len() == 1 {
            return connections.values().next().map(ToString::to_string);
        }
        let mut hosts = Vec::new();
        for host in connections.values().take(MAX_DESCRIBED).map(|address| address.ip().to_string()) {
            if !hosts.contains(&host) {
                hosts.push(host);
            }
        }
        if connections.len() > MAX_DESCRIBED {
            hosts.push("another".to_owned());
        }
        Some(hosts.join(" or "))
    }
}

fn socket_address(address: &Multiaddr) -> Option<SocketAddr> {
    let mut parts = address.iter();
    let ip: IpAddr = match parts.next()? {
        Protocol::Ip4(ip) => ip.into(),
        Protocol::Ip6(ip) => ip.to_canonical(),
        _ => return None,
    };
    match parts.next()? {
        Protocol::Tcp(port) | Protocol::Udp(port) => Some(SocketAddr::new(ip, port)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_identity_is_described_by_its_hosts() {
        let (addresses, peer) = (RemoteAddresses::default(), PeerId::random());
        let describe = || addresses.describe(&peer.to_string());
        let [first, second] = [1, 2].map(ConnectionId::new_unchecked);
        addresses.insert(peer, first, &"/ip4/192.0.2.1/tcp/4000".parse().unwrap());
        assert_eq!(describe().unwrap(), "192.0.2.1:4000");
        addresses.insert(peer, second, &"/ip6/2001:db8::1/udp/5000/quic-v1".parse().unwrap());
        assert_eq!(describe().unwrap(), "192.0.2.1 or 2001:db8::1");
        addresses.remove(peer, first);
        assert_eq!(describe().unwrap(), "[2001:db8::1]:5000");
        addresses.remove(peer, second);
        assert!(describe().is_none() && addresses.0.lock().is_empty());
    }
}
