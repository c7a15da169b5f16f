//! A libp2p stream to the broker.

#![allow(unreachable_code, reason = "libp2p's macro passes on the events of behaviours that have none")]

use enroute_client_core::{ClientError, DialTarget, ReplicaAddresses};
use enroute_transport::{TransportOptions, check_address};
use enroute_wire::CLIENT_PROTOCOL;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use libp2p::identity::Keypair;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::dial_opts::DialOpts;
use libp2p::swarm::{Config, DialError, NetworkBehaviour, SwarmEvent};
use libp2p::{Multiaddr, PeerId, Stream, StreamProtocol, Swarm, identify, ping};
use libp2p_stream::{Control, OpenStreamError};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio_util::compat::{Compat, FuturesAsyncReadCompatExt};
use tracing::Instrument;

/// The time limit for each step of dialling, and for opening the stream.
const DIAL_TIMEOUT: Duration = Duration::from_secs(10);
/// The time after which a connection without a stream is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval of libp2p's periodic exchanges. The session has its own heartbeats, and is otherwise silent.
const NEVER: Duration = Duration::from_secs(10 * 365 * 86_400);

/// The head start of a configured address over those that a replicated broker has announced.
const REPLICA_DELAY: Duration = Duration::from_millis(50);
/// The head start of a configured address over the other configured ones.
const SILENT_BROKER_DELAY: Duration = Duration::from_secs(2);
/// Delay before an address is dialled again while another replica's address has not answered.
const REDIAL_DELAY: Duration = Duration::from_millis(500);

#[derive(NetworkBehaviour)]
struct Behaviour {
    streams: libp2p_stream::Behaviour,
    identify: identify::Behaviour,
    /// Answers the broker's pings.
    ping: ping::Behaviour,
}

/// Dials brokers on demand.
pub(crate) struct Connector {
    keypair: Keypair,
    options: TransportOptions,
    addresses: Vec<Multiaddr>,
    replicas: ReplicaAddresses,
    connection: Option<Connection>,
    current: CurrentAddress,
}

/// The address of a connector's latest connection, with the broker's peer id.
#[derive(Clone, Default)]
pub(crate) struct CurrentAddress(Arc<Mutex<Option<Multiaddr>>>);

impl CurrentAddress {
    pub(crate) fn get(&self) -> Option<Multiaddr> {
        self.0.lock().clone()
    }

    fn set(&self, address: Option<Multiaddr>) {
        *self.0.lock() = address;
    }
}

/// A connection to a broker, which ends when this is dropped.
struct Connection {
    peer: PeerId,
    streams: Control,
    _keep_open: oneshot::Sender<()>,
}

impl Connector {
    pub(crate) fn new(
        keypair: Keypair,
        options: TransportOptions,
        addresses: Vec<Multiaddr>,
        replicas: ReplicaAddresses,
    ) -> Connector {
        Connector { keypair, options, addresses, replicas, connection: None, current: CurrentAddress::default() }
    }

    pub(crate) fn addresses(&self) -> &[Multiaddr] {
        &self.addresses
    }

    pub(crate) fn current_address(&self) -> CurrentAddress {
        self.current.clone()
    }

    /// The broker of the current connection.
    pub(crate) fn peer(&self) -> Option<PeerId> {
        self.connection.as_ref().map(|connection| connection.peer)
    }

    /// Makes one attempt to open the client's stream. It reuses the last connection if that is known to work. Otherwise
    /// it drops that connection without a graceful close, because it may have failed unnoticed.
    pub(crate) async fn connect(&mut self, target: DialTarget) -> Result<Compat<Stream>, ClientError> {
        let address = &self.addresses[target.broker];
        if target.again
            && let Some(connection) = &mut self.connection
            && let Ok(stream) = connection.open(address).await
        {
            return Ok(stream);
        }
        self.connection = None;
        let (address, connection, stream) = self.dial_with_replicas(address).await?;
        self.current.set(address.with_p2p(connection.peer).ok());
        self.connection = Some(connection);
        Ok(stream)
    }

    /// Dials an address together with those of the latest broker's replicas, because any of them may be silent. If it
    /// stays silent, the other configured addresses join in. Returns the first that answers, or the error of
    /// `configured` once it and all replicas have failed.
    async fn dial_with_replicas(
        &self,
        configured: &Multiaddr,
    ) -> Result<(Multiaddr, Connection, Compat<Stream>), ClientError> {
        let (keypair, options) = (&self.keypair, &self.options);
        let attempt = |address: Multiaddr, delay: Duration| async move {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await; // sleep: a head start for another address, or a pause before a retry
            }
            let opened = async {
                let mut connection = Connection::to(&address, keypair, options).await?;
                let stream = connection.open(&address).await?;
                Ok((connection, stream))
            };
            (opened.await, address)
        };
        let replicas = self.replicas.get().into_iter().filter_map(|text| text.parse::<Multiaddr>().ok());
        let replicas: Vec<_> = replicas.filter(|address| check_address(address).is_ok()).collect();
        let mut attempts = FuturesUnordered::from_iter([attempt(configured.clone(), Duration::ZERO)]);
        let mut unanswered = vec![configured.clone()];
        for address in &replicas {
            let Some(Protocol::P2p(peer)) = address.iter().last() else { continue };
            if configured.clone().with_p2p(peer).as_ref() != Ok(address) {
                attempts.push(attempt(address.clone(), REPLICA_DELAY));
                unanswered.push(address.clone());
            }
        }
        // Before the first hello, these may be the only way to learn that a silent address is one of several replicas.
        let others = self.addresses.iter().filter(|address| *address != configured);
        attempts.extend(others.map(|address| attempt(address.clone(), SILENT_BROKER_DELAY)));
        let mut error = None;
        while let Some((result, address)) = attempts.next().await {
            match result {
                Ok((connection, stream)) => return Ok((address, connection, stream)),
                Err(failure) if address == *configured => error = Some(failure),
                Err(_) => {}
            }
            unanswered.retain(|other| *other != address);
            if unanswered.is_empty() {
                break;
            } else if !replicas.is_empty() {
                attempts.push(attempt(address, REDIAL_DELAY));
            }
        }
        Err(error.unwrap_or_else(|| unreachable(configured, "no replica answers")))
    }
}

impl Connection {
    async fn to(address: &Multiaddr, keypair: &Keypair, options: &TransportOptions) -> Result<Connection, ClientError> {
        let undialable = |reason| ClientError::Address { address: address.to_string(), reason };
        let mut swarm = build(keypair, options).map_err(undialable)?;
        let peer = dial(&mut swarm, address).await.map_err(|error| match error {
            DialError::WrongPeerId { obtained, .. } => {
                undialable(format!("another broker answers there: its peer id is {obtained}"))
            }
            error => unreachable(address, describe(&error)),
        })?;
        let streams = swarm.behaviour().streams.new_control();
        let (keep_open, dropped) = oneshot::channel();
        tokio::spawn(run(swarm, dropped).in_current_span());
        Ok(Connection { peer, streams, _keep_open: keep_open })
    }

    async fn open(&mut self, address: &Multiaddr) -> Result<Compat<Stream>, ClientError> {
        let stream = self.streams.open_stream(self.peer, StreamProtocol::new(CLIENT_PROTOCOL));
        let stream = tokio::time::timeout(DIAL_TIMEOUT, stream).await;
        let stream = stream.map_err(|_| unreachable(address, "opening a stream timed out"))?;
        let stream = stream.map_err(|error| match error {
            OpenStreamError::UnsupportedProtocol(protocol) => {
                unreachable(address, format!("the peer is not an Enroute broker: it does not speak {protocol}"))
            }
            error => unreachable(address, error.to_string()),
        })?;
        Ok(stream.compat())
    }
}

fn unreachable(address: &Multiaddr, reason: impl Into<String>) -> ClientError {
    ClientError::Unreachable { address: address.to_string(), reason: reason.into() }
}

fn build(keypair: &Keypair, options: &TransportOptions) -> Result<Swarm<Behaviour>, String> {
    let transport = options.dialling_transport(keypair, DIAL_TIMEOUT).map_err(|error| error.to_string())?;
    let behaviour = Behaviour {
        streams: libp2p_stream::Behaviour::new(),
        // Without the cache, a lost broker is dialled only at the configured address, not at those that it announced.
        identify: identify::Behaviour::new(
            identify::Config::new("/enroute/1".into(), keypair.public()).with_cache_size(0).with_interval(NEVER),
        ),
        ping: ping::Behaviour::new(ping::Config::new().with_interval(NEVER)),
    };
    let config = Config::with_tokio_executor().with_idle_connection_timeout(IDLE_TIMEOUT);
    Ok(Swarm::new(transport, behaviour, keypair.public().to_peer_id(), config))
}

/// Connects to an address, and returns the id of the peer there.
async fn dial(swarm: &mut Swarm<Behaviour>, address: &Multiaddr) -> Result<PeerId, DialError> {
    let options = match address.iter().last() {
        Some(Protocol::P2p(peer)) => DialOpts::peer_id(peer).addresses(vec![address.clone()]).build(),
        _ => DialOpts::unknown_peer_id().address(address.clone()).build(),
    };
    swarm.dial(options)?;
    loop {
        match swarm.select_next_some().await {
            SwarmEvent::ConnectionEstablished { peer_id, .. } => return Ok(peer_id),
            SwarmEvent::OutgoingConnectionError { error, .. } => return Err(error),
            // The other swarm events need no action.
            _ => {}
        }
    }
}

/// Drives a connection until it closes or its handle is dropped. Dropping the swarm closes the connection and its
/// stream.
async fn run(mut swarm: Swarm<Behaviour>, mut dropped: oneshot::Receiver<()>) {
    loop {
        tokio::select! {
            _ = &mut dropped => return,
            event = swarm.select_next_some() => if let SwarmEvent::ConnectionClosed { .. } = event {
                return;
            },
        }
    }
}

/// Describes a dial error without its uninformative wrappers.
fn describe(error: &DialError) -> String {
    match error {
        DialError::LocalPeerId { .. } => "the client has the key of that broker, but needs one of its own".to_owned(),
        DialError::Transport(errors) => errors.iter().map(|(_, it)| root_cause(it)).collect::<Vec<_>>().join("; "),
        error => error.to_string(),
    }
}

/// The text of the innermost cause.
fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost.to_string()
}
