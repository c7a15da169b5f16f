//! The libp2p swarm: transports and behaviours.

#![allow(unreachable_code, reason = "libp2p's macro passes on the events of behaviours that have none")]

use crate::NodeError;
use crate::endpoints::connection::Connections;
use crate::links::connection_limit::ConnectionLimit;
use enroute_transport::TransportOptions;
use libp2p::core::upgrade::Version;
use libp2p::identity::Keypair;
use libp2p::swarm::{Config, NetworkBehaviour};
use libp2p::{Swarm, connection_limits, identify, ping};
use std::time::Duration;

/// A connection without streams is closed after this time. Links and clients always have open streams, so this affects
/// only unused connections, such as the second one between two brokers that dialled each other.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout of each step of establishing a connection. After it, a leaf broker tries its next uplink. It allows two
/// round trips of 3 s, because a proxy may accept a connection before it has made its own.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(7);

/// The interval of libp2p's periodic exchanges. Links and clients have their own heartbeats, and are otherwise silent.
const NEVER: Duration = Duration::from_secs(10 * 365 * 86_400);

/// Limits the resources that one untrusted peer can hold.
const MAX_CONNECTIONS_PER_PEER: u32 = 64;

/// Ends the agent version of a replicated broker in libp2p's identify protocol, which then lists the addresses of all
/// its replicas.
pub(crate) const REPLICATED: &str = " (replicated)";

#[derive(NetworkBehaviour)]
pub(crate) struct Behaviour {
    pub(crate) connections: Connections,
    pub(crate) identify: identify::Behaviour,
    /// Answers pings, and measures each new connection once.
    pub(crate) ping: ping::Behaviour,
    pub(crate) limits: connection_limits::Behaviour,
    pub(crate) descriptors: ConnectionLimit,
    #[cfg(feature = "mdns")]
    pub(crate) mdns: libp2p::mdns::tokio::Behaviour,
}

/// Builds a swarm without listeners. Unless `MAY_LISTEN` is set, it can only dial.
pub(crate) fn build<const MAY_LISTEN: bool>(
    keypair: &Keypair,
    options: &TransportOptions,
) -> Result<Swarm<Behaviour>, NodeError> {
    let failed = |e: &dyn std::fmt::Display| NodeError::Transport(e.to_string());
    let transport = if MAY_LISTEN { TransportOptions::transport } else { TransportOptions::dialling_transport };
    let transport = transport(options, keypair, CONNECT_TIMEOUT).map_err(|e| failed(&e))?;
    let descriptors = ConnectionLimit::from_system();
    let limits = connection_limits::ConnectionLimits::default()
        .with_max_pending_incoming(Some(descriptors.max_pending()))
        .with_max_established_per_peer(Some(MAX_CONNECTIONS_PER_PEER));
    let key = keypair.public();
    let peer = keypair.public().to_peer_id();
    let is_replicated = options.handover.is_some();
    let software = format!("enroute/{}{}", env!("CARGO_PKG_VERSION"), if is_replicated { REPLICATED } else { "" });
    let behaviour = Behaviour {
        connections: Connections::default(),
        identify: identify::Behaviour::new(
            // The addresses that a peer reports must never replace the configured one, which may be that of a proxy.
            identify::Config::new("/enroute/1".into(), key)
                .with_agent_version(software)
                .with_hide_listen_addrs(is_replicated)
                .with_cache_size(0)
                .with_interval(NEVER),
        ),
        ping: ping::Behaviour::new(ping::Config::new().with_interval(NEVER)),
        limits: connection_limits::Behaviour::new(limits),
        descriptors,
        #[cfg(feature = "mdns")]
        mdns: libp2p::mdns::tokio::Behaviour::new(libp2p::mdns::Config::default(), peer).map_err(|e| failed(&e))?,
    };
    // A stream's first frame travels with the name of its protocol, which saves a round trip.
    let config = Config::with_tokio_executor()
        .with_substream_upgrade_protocol_override(Version::V1Lazy)
        .with_idle_connection_timeout(IDLE_TIMEOUT);
    Ok(Swarm::new(transport, behaviour, peer, config))
}
