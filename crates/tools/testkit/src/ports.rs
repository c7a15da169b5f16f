//! Ports for servers that cannot choose one themselves, or that must keep theirs across restarts.

use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;

/// The system assigns only higher ports to outgoing connections and to listeners on port 0.
const PORTS: Range<u16> = 20_000..32_768;

/// Reserves a TCP port on loopback until this process exits.
///
/// A port that was found by binding port 0 can go to any other socket before its server starts. This one cannot: the
/// system does not assign it, and other callers, in any process, skip it because its UDP twin stays bound.
///
/// # Errors
/// If no port is free.
pub fn reserve_port() -> io::Result<u16> {
    // Processes start at different ports, so that one rarely gets a port that another has just released.
    let first = std::process::id() as usize * 61 % PORTS.len();
    for port in PORTS.cycle().skip(first).take(PORTS.len()) {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        if let Ok(reservation) = UdpSocket::bind(address)
            && probe(address).is_ok()
        {
            std::mem::forget(reservation);
            return Ok(port);
        }
    }
    Err(io::Error::new(io::ErrorKind::AddrInUse, format!("no port in {PORTS:?} is free")))
}

/// Binds a TCP port without listening. A listener would block the port while a child that another thread has just forked
/// holds a copy of it.
fn probe(address: SocketAddr) -> io::Result<()> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_reuse_address(cfg!(unix))?;
    socket.bind(&address.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::net::TcpListener;

    #[test]
    fn reserved_ports_differ_and_can_be_bound() {
        let ports: BTreeSet<u16> = (0..20).map(|_| reserve_port().unwrap()).collect();
        assert_eq!(ports.len(), 20);
        for port in ports {
            TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        }
    }
}
