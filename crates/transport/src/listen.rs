//! Checks of listen addresses, and the addresses that a wildcard listener stands for.

use libp2p::core::transport::{DialOpts, ListenerId, TransportError, TransportEvent};
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, Transport};
use socket2::{Domain, Socket, Type};
use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// Connections that may wait to be accepted. Clients reconnect all at once after a restart.
const LISTEN_BACKLOG: i32 = 4_096;

/// Checks that a TCP port is free by binding it exclusively. libp2p binds with `SO_REUSEPORT`, so two brokers at one
/// address would otherwise take each other's connections.
///
/// # Errors
/// If the address is in use or does not belong to this machine.
pub fn check_port_is_free(address: &Multiaddr) -> io::Result<()> {
    let (Some(ip), Some(Protocol::Tcp(port @ 1..))) = (ip_of(address), address.iter().nth(1)) else { return Ok(()) };
    // The listener will be limited to one family too. Otherwise `[::]` would include `0.0.0.0`.
    // This socket must not listen, because a copy in a child process that is just being spawned would block the port.
    bind_exclusively(SocketAddr::new(ip, port), true).map(drop)
}

/// Binds a TCP port exclusively. With `only_v6`, an IPv6 address leaves IPv4 to another listener.
///
/// # Errors
/// If the address is in use or does not belong to this machine.
pub fn bind_tcp(address: SocketAddr, only_v6: bool) -> io::Result<tokio::net::TcpListener> {
    let socket = bind_exclusively(address, only_v6)?;
    socket.listen(LISTEN_BACKLOG)?;
    socket.set_nonblocking(true)?;
    tokio::net::TcpListener::from_std(socket.into())
}

fn bind_exclusively(address: SocketAddr, only_v6: bool) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(only_v6)?;
    }
    // Connections of an earlier run may linger. On Windows they do not block the port, and the option would share it.
    socket.set_reuse_address(cfg!(unix))?;
    socket.bind(&address.into())?;
    Ok(socket)
}

/// Whether this is a wildcard address such as `[::]` and no interface has an address of its family. Such a listener
/// reports no address until an interface gets one.
pub fn lacks_interface(address: &Multiaddr) -> bool {
    ip_of(address).is_some_and(|ip| ip.is_unspecified() && local_ips(ip).is_ok_and(|ips| ips.is_empty()))
}

/// Describes the failure to listen on an address. libp2p's own text omits the cause.
pub fn describe_listen_error(address: &Multiaddr, error: &TransportError<io::Error>) -> String {
    let cause = match error {
        TransportError::Other(cause) => crate::dns::root_cause(cause),
        TransportError::MultiaddrNotSupported(_) => return error.to_string(),
    };
    if ip_of(address).is_some_and(|ip| ip.is_unspecified() && local_ips(ip).is_err()) {
        return format!(
            "a wildcard address needs the list of network interfaces, which is unavailable: {cause}. Allow netlink \
             sockets (AF_NETLINK), or listen on the address of one interface"
        );
    }
    cause
}

pub(crate) fn ip_of(address: &Multiaddr) -> Option<IpAddr> {
    match address.iter().next()? {
        Protocol::Ip4(ip) => Some(ip.into()),
        Protocol::Ip6(ip) => Some(ip.into()),
        _ => None,
    }
}

/// The machine's addresses of the same family as `like`, except link-local IPv6 addresses.
fn local_ips(like: IpAddr) -> io::Result<Vec<IpAddr>> {
    let ips = if_addrs::get_if_addrs()?.into_iter().map(|interface| interface.ip());
    Ok(ips.filter(|ip| ip.is_ipv4() == like.is_ipv4() && !is_link_local(*ip)).collect())
}

fn is_link_local(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local())
}

/// Corrects the addresses that wildcard listeners report. For a point-to-point interface on Linux, such as a PPP modem
/// or a VPN, libp2p reports the address of the far end. So its reports only trigger a new list of the local addresses.
pub(crate) struct LocalAddresses<T: Transport> {
    inner: T,
    /// The addresses that each wildcard listener has reported.
    reported: HashMap<ListenerId, Vec<IpAddr>>,
    changes: VecDeque<Change>,
}

struct Change {
    listener_id: ListenerId,
    address: Multiaddr,
    is_new: bool,
}

impl<T: Transport> LocalAddresses<T> {
    pub(crate) fn new(inner: T) -> LocalAddresses<T> {
        LocalAddresses { inner, reported: HashMap::new(), changes: VecDeque::new() }
    }

    /// Queues the changes since the last report. Returns `None` if libp2p's report is to be passed on instead.
    fn refresh(&mut self, listener_id: ListenerId, trigger: &Multiaddr) -> Option<()> {
        let reported = self.reported.get_mut(&listener_id)?;
        let current = local_ips(ip_of(trigger).filter(|ip| !is_link_local(*ip))?).ok()?;
        for (ip, is_new) in update(reported, &current) {
            let address = std::iter::once(Protocol::from(ip)).chain(trigger.iter().skip(1)).collect();
            self.changes.push_back(Change { listener_id, address, is_new });
        }
        Some(())
    }
}

/// Makes `reported` equal to `current`. Returns each address that has changed, and whether it is new.
fn update(reported: &mut Vec<IpAddr>, current: &[IpAddr]) -> Vec<(IpAddr, bool)> {
    let mut changes: Vec<_> = reported.extract_if(.., |ip| !current.contains(ip)).map(|ip| (ip, false)).collect();
    for ip in current {
        if !reported.contains(ip) {
            reported.push(*ip);
            changes.push((*ip, true));
        }
    }
    changes
}

impl<T: Transport + Unpin> Transport for LocalAddresses<T> {
    type Output = T::Output;
    type Error = T::Error;
    type ListenerUpgrade = T::ListenerUpgrade;
    type Dial = T::Dial;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<T::Error>> {
        let is_wildcard = ip_of(&address).is_some_and(|ip| ip.is_unspecified());
        self.inner.listen_on(id, address)?;
        if is_wildcard {
            self.reported.insert(id, Vec::new());
        }
        Ok(())
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.reported.remove(&id);
        self.inner.remove_listener(id)
    }

    fn dial(&mut self, address: Multiaddr, options: DialOpts) -> Result<T::Dial, TransportError<T::Error>> {
        self.inner.dial(address, options)
    }

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<TransportEvent<T::ListenerUpgrade, T::Error>> {
        let this = self.get_mut();
        loop {
            if let Some(Change { listener_id, address: listen_addr, is_new }) = this.changes.pop_front() {
                return Poll::Ready(match is_new {
                    true => TransportEvent::NewAddress { listener_id, listen_addr },
                    false => TransportEvent::AddressExpired { listener_id, listen_addr },
                });
            }
            match ready!(Pin::new(&mut this.inner).poll(context)) {
                TransportEvent::NewAddress { listener_id, listen_addr }
                | TransportEvent::AddressExpired { listener_id, listen_addr }
                    if this.refresh(listener_id, &listen_addr).is_some() => {}
                event => return Poll::Ready(event),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn only_changes_are_reported() {
        let [first, second, third] = [1, 2, 3].map(|host| IpAddr::from([192, 0, 2, host]));
        let mut reported = Vec::new();
        assert_eq!(update(&mut reported, &[first, second, first]), [(first, true), (second, true)]);
        assert_eq!(update(&mut reported, &[second, first]), []);
        assert_eq!(update(&mut reported, &[second, third]), [(first, false), (third, true)]);
    }

    #[test]
    fn a_listen_error_names_its_cause() {
        let error = TransportError::Other(io::Error::other("the cause"));
        assert_eq!(describe_listen_error(&"/ip4/127.0.0.1/tcp/0".parse().unwrap(), &error), "the cause");
    }

    #[test]
    fn a_port_in_use_is_detected() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        for address in [format!("/ip4/127.0.0.1/tcp/{port}"), format!("/ip4/127.0.0.1/tcp/{port}/ws")] {
            let error = check_port_is_free(&address.parse().unwrap()).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
        }
    }
}
