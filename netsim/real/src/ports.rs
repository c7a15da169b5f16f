//! The ports of a broker that serves applications, which stay the same through restarts.

use std::net::SocketAddr;
use tokio::net::TcpSocket;

/// The listeners of a broker. The ports are 0 until its first start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ports {
    pub(crate) broker: SocketAddr,
    pub(crate) http: SocketAddr,
    pub(crate) mqtt: SocketAddr,
}

impl Ports {
    /// Binds the ports of a broker that is down, without listening. Connections are then refused, and the system gives
    /// the ports to no other program. If one is taken already, the broker's next start reports that.
    pub(crate) fn reserve(self) -> Vec<TcpSocket> {
        let bind = |address| {
            let socket = TcpSocket::new_v4().ok()?;
            socket.set_reuseaddr(true).and_then(|()| socket.bind(address)).ok()?;
            Some(socket)
        };
        [self.broker, self.http, self.mqtt].into_iter().filter_map(bind).collect()
    }
}
