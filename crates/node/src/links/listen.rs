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
use std::io::{self, ErrorKind};
use std::time::Duration;
use tokio::time::Instant;

/// How long a node waits for a TCP port that is in use.
const PORT_TIMEOUT: Duration = Duration::from_secs(1);
const PORT_RETRY_DELAY: Duration = Duration::from_millis(10);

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
        if !is_proxied && address.iter().any(|part| matches!(part, Protocol::Tcp(_))) {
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

/// Waits briefly until a TCP port is free. A child process that is just being spawned may hold a copy of the previous
/// node's listener, and libp2p offers no way to shut that socket down.
async fn wait_for_port(address: &Multiaddr) -> io::Result<()> {
    let deadline = Instant::now() + PORT_TIMEOUT;
    loop {
        match check_port_is_free(address) {
            Err(error) if error.kind() == ErrorKind::AddrInUse && Instant::now() < deadline => {
                tokio::time::sleep(PORT_RETRY_DELAY).await; // sleep: no event signals a free port
            }
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::net::TcpListener;

    #[tokio::test(start_paused = true)]
    async fn a_port_is_refused_only_if_it_stays_in_use() {
        let port = enroute_testkit::reserve_port().unwrap();
        let address = format!("/ip4/127.0.0.1/tcp/{port}").parse().unwrap();
        let previous = TcpListener::bind(("127.0.0.1", port)).unwrap();
        assert_eq!(wait_for_port(&address).await.unwrap_err().kind(), ErrorKind::AddrInUse);

        let mut waiting = Box::pin(wait_for_port(&address));
        assert!(waiting.as_mut().now_or_never().is_none());
        drop(previous);
        waiting.await.unwrap();
    }
}
