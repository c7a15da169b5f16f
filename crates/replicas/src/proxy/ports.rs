//! The public ports of a replica, and the addresses at which clients reach those of the others.

use enroute_client_core::descriptors::Kind;
use enroute_node::NodeError;
use enroute_transport::{bind_tcp, is_websocket};
use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use tokio::net::TcpListener;

/// A port of the gateway.
#[derive(Clone, Copy, Debug)]
pub struct GatewayPort {
    /// The address to bind.
    pub address: SocketAddr,
    /// The URL scheme of its protocol.
    pub scheme: &'static str,
    /// Whether an IPv6 address leaves IPv4 to another port.
    pub only_v6: bool,
}

#[derive(Debug)]
pub(super) struct Port {
    /// Identifies the port among replicas, whose addresses may differ: its protocol, and its place among the ports of
    /// that protocol.
    pub(super) name: String,
    pub(super) address: SocketAddr,
    /// Its index among the gateway's ports, or `None` for a port of the node.
    pub(super) gateway: Option<usize>,
    /// The share of the file descriptors that its connections may use.
    pub(super) kind: Kind,
}

impl Port {
    /// A port on loopback may trust its clients for being local, so it takes no others through a follower either.
    pub(super) fn admits(&self, client: SocketAddr) -> bool {
        !self.address.ip().to_canonical().is_loopback() || client.ip().to_canonical().is_loopback()
    }
}

pub(super) fn bind(listen: &[Multiaddr], gateway: &[GatewayPort]) -> Result<Vec<(Port, TcpListener)>, NodeError> {
    let mut wanted = Vec::new();
    for address in listen {
        let (Some(ip), Some(Protocol::Tcp(port @ 1..))) = (ip_of(address), address.iter().nth(1)) else {
            let reason = "a replica needs an IP address and a fixed TCP port".to_owned();
            return Err(NodeError::Listen { address: address.clone(), reason });
        };
        let scheme = if is_websocket(address) { "enroute over WebSocket" } else { "enroute" };
        wanted.push((GatewayPort { address: SocketAddr::new(ip, port), scheme, only_v6: true }, None));
    }
    wanted.extend(gateway.iter().enumerate().map(|(index, port)| (*port, Some(index))));
    let mut bound = Vec::new();
    for (place, &(GatewayPort { address, scheme, only_v6 }, gateway)) in wanted.iter().enumerate() {
        let listener = bind_tcp(address, only_v6).map_err(|error| NodeError::Listen {
            address: Multiaddr::from(address.ip()).with(Protocol::Tcp(address.port())),
            reason: error.to_string(),
        })?;
        let number = wanted[..=place].iter().filter(|(earlier, _)| earlier.scheme == scheme).count();
        let kind = gateway.map_or(Kind::Link, |_| if scheme.starts_with("http") { Kind::Http } else { Kind::Mqtt });
        bound.push((Port { name: format!("{scheme} {number}"), address, gateway, kind }, listener));
    }
    Ok(bound)
}

/// The addresses of the broker's ports on all `replicas`. One that is missing from `known` is assumed to listen on
/// `own`, as far as that names no machine. As for any broker, loopback addresses are left out if there are others.
pub(super) fn public_addresses(
    replicas: &[String],
    known: &BTreeMap<String, Vec<Multiaddr>>,
    own: &[Multiaddr],
) -> Vec<Multiaddr> {
    let wildcards: Vec<_> = own.iter().filter(|it| ip_of(it).is_some_and(|ip| ip.is_unspecified())).cloned().collect();
    let mut found = Vec::new();
    for replica in replicas {
        let host = replica.rsplit_once(':').map_or(&**replica, |(host, _)| host).trim_matches(['[', ']']);
        let listen = known.get(replica).unwrap_or(&wildcards);
        found.extend(listen.iter().enumerate().filter_map(|(place, address)| Some((place, at_host(address, host)?))));
    }
    // Announcements have a limited length, so the first port of each replica precedes all second ports.
    found.sort_by_key(|(place, _)| *place);
    let is_loopback = |address: &Multiaddr| ip_of(address).is_some_and(|ip| ip.is_loopback());
    let has_others = found.iter().any(|(_, address)| !is_loopback(address));
    let mut addresses = Vec::new();
    for (_, address) in found {
        if !(addresses.contains(&address) || has_others && is_loopback(&address)) {
            addresses.push(address);
        }
    }
    addresses
}

/// Replaces the wildcard in a listen address with `host`. Returns `None` if that is of the other IP family.
fn at_host(listen: &Multiaddr, host: &str) -> Option<Multiaddr> {
    let ip = ip_of(listen)?;
    let first = match host.parse::<IpAddr>() {
        _ if !ip.is_unspecified() => Protocol::from(ip),
        Ok(host) if host.is_ipv4() == ip.is_ipv4() => Protocol::from(host),
        Ok(_) => return None,
        Err(_) if ip.is_ipv4() => Protocol::Dns4(host.into()),
        Err(_) => Protocol::Dns6(host.into()),
    };
    Some(std::iter::once(first).chain(listen.iter().skip(1)).collect())
}

fn ip_of(address: &Multiaddr) -> Option<IpAddr> {
    match address.iter().next()? {
        Protocol::Ip4(ip) => Some(ip.into()),
        Protocol::Ip6(ip) => Some(ip.into()),
        _ => None,
    }
}
