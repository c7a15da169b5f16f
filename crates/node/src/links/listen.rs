//! Binds the listen addresses of a node.

use super::transport::Behaviour;
use crate::NodeError;
use crate::local::LocalBroker;
use enroute_transport::{check_port_is_free, describe_listen_error, lacks_interface};
use futures::StreamExt;
use libp2p::core::transport::ListenerId;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::SwarmEvent;
use libp2p::{Multiaddr, Swarm};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::time::Duration;
use tokio::time::Instant;

/// How long a node waits for one of the [`OWN_PORTS`].
const PORT_TIMEOUT: Duration = Duration::from_secs(1);
const PORT_RETRY_DELAY: Duration = Duration::from_millis(10);

/// The TCP ports on which a node of this process has listened.
static OWN_PORTS: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());

/// Listens on every configured address, and returns when all are bound. The result has the listeners that can be
/// closed without their connections, which excludes those of QUIC and of a replica.
pub(crate) async fn listen(
    swarm: &mut Swarm<Behaviour>,
    local: &LocalBroker,
    is_proxied: bool,
) -> Result<Vec<ListenerId>, NodeError> {
    let failed = |address: &Multiaddr, reason: String| NodeError::Listen { address: address.clone(), reason };
    let mut pending: Vec<(ListenerId, Multiaddr)> = Vec::new();
    let mut closable = Vec::new();
    for address in &local.config.listen {
        if !is_proxied {
            wait_for_port(address).await.map_err(|error| failed(address, error.to_string()))?;
        }
        let listener = swarm.listen_on(address.clone());
        let listener = listener.map_err(|error| failed(address, describe_listen_error(address, &error)))?;
        if !is_proxied && tcp_port(address).is_some() {
            closable.push(listener);
        }
        if lacks_interface(address) {
            tracing::warn!(%address, "no network interface has an address of this family yet");
        } else {
            pending.push((listener, address.clone()));
        }
    }
    while !pending.is_empty() {
        let (listener_id, reason) = match swarm.select_next_some().await {
            SwarmEvent::NewListenAddr { listener_id, address } => {
                tracing::info!(%address, "listening");
                OWN_PORTS.lock().extend(tcp_port(&address));
                local.add_address(address);
                pending.retain(|(listener, _)| *listener != listener_id);
                continue;
            }
            SwarmEvent::ListenerClosed { listener_id, reason, .. } => {
                (listener_id, reason.err().map_or("closed".to_owned(), |error| error.to_string()))
            }
            SwarmEvent::ListenerError { listener_id, error } => (listener_id, error.to_string()),
            // Nothing has been dialled yet. A peer that is already connecting is noticed later, when it opens a stream.
            _ => continue,
        };
        if let Some((_, address)) = pending.iter().find(|(listener, _)| *listener == listener_id) {
            return Err(failed(address, reason));
        }
    }
    Ok(closable)
}

fn tcp_port(address: &Multiaddr) -> Option<u16> {
    address.iter().find_map(|part| if let Protocol::Tcp(port) = part { Some(port) } else { None })
}

/// Checks that a TCP port is free, and waits briefly if this process has used it. A child process that is just being
/// spawned may hold a copy of the previous node's listener, and libp2p offers no way to shut that socket down.
///
/// Any other port in use is refused at once, because two brokers that waited for it could pass the check together.
async fn wait_for_port(address: &Multiaddr) -> io::Result<()> {
    let is_own = tcp_port(address).is_some_and(|port| OWN_PORTS.lock().contains(&port));
    let deadline = Instant::now() + PORT_TIMEOUT;
    loop {
        match check_port_is_free(address) {
            Err(error) if is_own && error.kind() == ErrorKind::AddrInUse && Instant::now() < deadline => {
                tokio::time::sleep(PORT_RETRY_DELAY).await; // sleep: no event signals a free port
            }
            result => return result,
        }
    }
}
