//! Holds a replica's public ports, and routes each connection to the broker, wherever that runs.
//!
//! 1. Each proxy watches all proxies of the set, which tell it whether they serve ([`view`]). The one that serves the
//!    latest incarnation is the leader. Proxying does not depend on Raft, so a replica that is joining proxies too.
//! 2. The leader's proxy hands its own sockets to the node and the gateway, which adds no copy.
//! 3. A follower opens a connection to the leader for each client, names the port and the client's address, and then
//!    copies bytes ([`forward`]). TLS and WebSocket pass unread, and the leader sees the client's real address.
//!    In a burst, the clients take turns to connect ([`queue`]).
//! 4. Without a leader, a connection waits for an election. Then it is refused in its own protocol ([`refusal`]).

mod forward;
mod ports;
mod queue;
mod refusal;
#[cfg(test)]
mod tests;
mod view;

pub use crate::net::Bytestream;
pub use ports::GatewayPort;

use crate::limits::Limits;
use crate::net::{Dialer, ProxySlot, Server};
use enroute_node::{Node, NodeBuilder, NodeError};
use enroute_transport::Handover;
use futures::future::BoxFuture;
use libp2p::Multiaddr;
use libp2p::identity::Keypair;
use ports::Port;
use queue::Queue;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_util::sync::{CancellationToken, DropGuard};
use view::{Local, View};

/// The connections that may wait in a channel.
const QUEUE_LENGTH: usize = 64;
/// How long a new leader waits to learn the ports of a replica that it has never heard.
const PORTS_TIMEOUT: Duration = Duration::from_millis(500);

/// A proxy's access to the other replicas.
#[derive(Clone)]
pub struct ProxyLink {
    dialer: Dialer,
    slot: ProxySlot,
    keypair: Keypair,
    /// The `host:port` of each replica, including this one.
    addresses: watch::Receiver<Vec<String>>,
    /// Returns the typical round trip to the most distant replica.
    round_trip: Arc<dyn Fn() -> Duration + Send + Sync>,
    /// Has a permit for each buffer that may still become large.
    large_buffers: Arc<Semaphore>,
}

impl ProxyLink {
    pub(crate) fn new(
        server: &Server,
        keypair: Keypair,
        addresses: watch::Receiver<Vec<String>>,
        round_trip: impl Fn() -> Duration + Send + Sync + 'static,
        limits: Limits,
    ) -> ProxyLink {
        let large_buffers = Arc::new(forward::large_buffers(limits.proxy_bytes));
        let round_trip = Arc::new(round_trip);
        ProxyLink { dialer: server.dialer(), slot: server.proxy_slot(), keypair, addresses, round_trip, large_buffers }
    }
}

/// A client's connection to a port of the gateway.
#[non_exhaustive]
pub struct Incoming {
    /// The index of the port among those that the proxy was started with.
    pub port: usize,
    /// The client's bytes, from the first one on.
    pub stream: Box<dyn Bytestream>,
    /// The client's own address, also if a follower proxies it.
    pub client: SocketAddr,
}

/// The public ports of a replica. Dropping it closes them, and the connections that it proxies.
pub struct Proxy {
    shared: Arc<Shared>,
    _stop: DropGuard,
}

type Refuse = dyn Fn(Incoming, &'static str) -> BoxFuture<'static, ()> + Send + Sync;

struct Shared {
    link: ProxyLink,
    ports: Vec<Port>,
    queue: Queue,
    /// The broker's listen addresses.
    listen: Vec<Multiaddr>,
    view: watch::Sender<View>,
    /// Passes connections to the node.
    node: Handover,
    /// Refuses the node's clients.
    stand_in: refusal::StandIn,
    refuse: Box<Refuse>,
    stopped: CancellationToken,
}

impl Proxy {
    /// Binds the broker's addresses in `listen` and the ports of the gateway, and runs on the current runtime. Every
    /// replica must have the same kinds of ports in the same order.
    ///
    /// `refuse` gets the gateway's connections that have waited for a leader in vain, with the reason to tell them.
    ///
    /// # Errors
    /// If an address is in use, or is not a TCP or WebSocket address.
    pub fn start(
        link: ProxyLink,
        listen: &[Multiaddr],
        gateway: Vec<GatewayPort>,
        refuse: impl Fn(Incoming, &'static str) -> BoxFuture<'static, ()> + Send + Sync + 'static,
    ) -> Result<Proxy, NodeError> {
        let (ports, listeners): (Vec<_>, Vec<_>) = ports::bind(listen, &gateway)?.into_iter().unzip();
        let (stand_in, refusing) = refusal::StandIn::new(&link.keypair, listen)?;
        let (proxied, from_replicas) = mpsc::channel(QUEUE_LENGTH);
        *link.slot.lock() = Some(proxied);
        let shared = Arc::new(Shared {
            link,
            queue: Queue::new(ports.len()),
            ports,
            listen: listen.to_vec(),
            view: watch::Sender::default(),
            node: Handover::default(),
            stand_in,
            refuse: Box::new(refuse),
            stopped: CancellationToken::new(),
        });
        enroute_node::replication::raise_open_file_limit();
        for (port, listener) in listeners.into_iter().enumerate() {
            shared.spawn(forward::accept_clients(Arc::clone(&shared), port, listener));
        }
        shared.spawn(forward::accept_replicas(Arc::clone(&shared), from_replicas));
        shared.spawn(view::watch_replicas(Arc::clone(&shared)));
        shared.spawn(refusing);
        Ok(Proxy { _stop: shared.stopped.clone().drop_guard(), shared })
    }

    /// Makes a node take its connections from this proxy, and announce the addresses of all replicas.
    pub async fn prepare(&self, builder: NodeBuilder) -> NodeBuilder {
        let replicas = self.shared.link.addresses.borrow().clone();
        let mut view = self.shared.view.subscribe();
        let all_known = |view: &View| replicas.iter().all(|replica| view.listen.contains_key(replica));
        // The ports of a replica that stays unknown are probably the same as here.
        let _ = tokio::time::timeout(PORTS_TIMEOUT, view.wait_for(all_known)).await;
        let addresses = ports::public_addresses(&replicas, &view.borrow().listen, &self.shared.listen);
        builder.proxied(self.shared.node.clone(), addresses)
    }

    /// Routes the connections of all replicas to a [prepared](Proxy::prepare) node and to the returned receiver, until
    /// the [`Serving`] is dropped.
    pub fn serve(&self, node: &Node) -> (Serving, mpsc::Receiver<Incoming>) {
        self.serve_incarnation(node.incarnation())
    }

    fn serve_incarnation(&self, incarnation: u64) -> (Serving, mpsc::Receiver<Incoming>) {
        let (gateway, incoming) = mpsc::channel(QUEUE_LENGTH);
        self.shared.view.send_modify(|view| view.local = Some(Local { incarnation, gateway }));
        (Serving { view: self.shared.view.clone(), incarnation }, incoming)
    }
}

impl Shared {
    /// Runs a task until the proxy is dropped.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(self.stopped.clone().run_until_cancelled_owned(task));
    }
}

/// While this exists, new connections go to the local broker.
#[must_use]
pub struct Serving {
    view: watch::Sender<View>,
    incarnation: u64,
}

impl Drop for Serving {
    fn drop(&mut self) {
        self.view.send_modify(|view| _ = view.local.take_if(|local| local.incarnation == self.incarnation));
    }
}

impl fmt::Debug for ProxyLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProxyLink").field("addresses", &*self.addresses.borrow()).finish_non_exhaustive()
    }
}

impl fmt::Debug for Incoming {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Incoming").field("port", &self.port).field("client", &self.client).finish_non_exhaustive()
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy").field("ports", &self.shared.ports).finish_non_exhaustive()
    }
}

impl fmt::Debug for Serving {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Serving").field("incarnation", &self.incarnation).finish_non_exhaustive()
    }
}
