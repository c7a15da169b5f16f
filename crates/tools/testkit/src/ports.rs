//! Ports for servers that cannot choose one themselves, or that must keep theirs across restarts.

use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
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
        let address = (Ipv4Addr::LOCALHOST, port);
        if let Ok(reservation) = UdpSocket::bind(address)
            && TcpListener::bind(address).is_ok()
        {
            std::mem::forget(reservation);
            return Ok(port);
        }
    }
    Err(io::Error::new(io::ErrorKind::AddrInUse, format!("no port in {PORTS:?} is free")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn reserved_ports_differ_and_can_be_bound() {
        let ports: BTreeSet<u16> = (0..20).map(|_| reserve_port().unwrap()).collect();
        assert_eq!(ports.len(), 20);
        for port in ports {
            TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        }
    }
}
