//! Opens and accepts streams on a particular connection.
//!
//! Two brokers that dial each other have several connections, and `libp2p-stream` picks one at random for each stream.
//! The streams of a link must share theirs, so that its heartbeats and byte counts apply to all of them.

use futures::StreamExt;
use futures::channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::core::upgrade::{InboundUpgrade, NegotiationError, ReadyUpgrade, UpgradeInfo};
use libp2p::swarm::handler::ConnectionEvent;
use libp2p::swarm::{
    ConnectionClosed, ConnectionDenied, ConnectionHandler, ConnectionHandlerEvent, ConnectionId, DialFailure,
    FromSwarm, NetworkBehaviour, StreamUpgradeError, SubstreamProtocol, ToSwarm,
};
use libp2p::{Multiaddr, PeerId, Stream, StreamProtocol};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::{Ready, ready};
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::sync::{mpsc, oneshot};

/// The most inbound streams of one protocol that wait for its acceptor. Further ones are dropped, and their peers retry.
const MAX_WAITING_STREAMS: usize = 32;

/// The inbound streams of one protocol. Dropping it withdraws the protocol.
pub(crate) type InboundStreams = mpsc::Receiver<(Connection, Stream)>;
type Reply = oneshot::Sender<io::Result<Stream>>;
type Request = SubstreamProtocol<ReadyUpgrade<StreamProtocol>, Reply>;

/// A handle to one connection. Only streams keep a connection open, and this handle does not.
#[derive(Clone)]
pub(crate) struct Connection {
    pub(crate) id: ConnectionId,
    pub(crate) peer: PeerId,
    /// Each caller waits for its reply, which bounds the queue.
    requests: UnboundedSender<Request>,
}

impl Connection {
    /// Opens a stream without waiting for the peer. If that lacks the protocol, the first read fails with an error for
    /// which [`is_unsupported`] holds.
    pub(crate) async fn open(&self, protocol: StreamProtocol) -> io::Result<Stream> {
        let (reply, result) = oneshot::channel();
        // A closed connection drops the request, and with it the sender of the reply.
        let _ = self.requests.unbounded_send(SubstreamProtocol::new(ReadyUpgrade::new(protocol), reply));
        result.await.map_err(|_| io::Error::new(io::ErrorKind::ConnectionReset, "the connection has closed"))?
    }
}

/// Whether an error of a stream means that the peer lacks its protocol.
pub(crate) fn is_unsupported(error: &io::Error) -> bool {
    matches!(error.get_ref().and_then(|cause| cause.downcast_ref()), Some(NegotiationError::Failed))
}

/// The part of the swarm's behaviour that provides each [`Connection`].
#[derive(Default)]
pub(crate) struct Connections {
    protocols: Protocols,
    dialled: BTreeMap<ConnectionId, Connection>,
}

impl Connections {
    /// Accepts a protocol on all later connections.
    pub(crate) fn accept(&mut self, name: &'static str) -> InboundStreams {
        let (acceptor, streams) = mpsc::channel(MAX_WAITING_STREAMS);
        Arc::make_mut(&mut self.protocols.0).push(Protocol { name, acceptor });
        streams
    }

    /// An open connection that this node has dialled.
    pub(crate) fn dialled(&self, id: ConnectionId) -> Option<Connection> {
        self.dialled.get(&id).cloned()
    }

    fn handler(&self, id: ConnectionId, peer: PeerId) -> Handler {
        let (sender, requests) = unbounded();
        Handler { connection: Connection { id, peer, requests: sender }, protocols: self.protocols.clone(), requests }
    }
}

impl NetworkBehaviour for Connections {
    type ConnectionHandler = Handler;
    type ToSwarm = Infallible;

    fn handle_established_inbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        _: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<Handler, ConnectionDenied> {
        Ok(self.handler(id, peer))
    }

    fn handle_established_outbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        _: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<Handler, ConnectionDenied> {
        let handler = self.handler(id, peer);
        self.dialled.insert(id, handler.connection.clone());
        Ok(handler)
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        // A dial also fails if a limit denies the established connection.
        if let FromSwarm::ConnectionClosed(ConnectionClosed { connection_id, .. })
        | FromSwarm::DialFailure(DialFailure { connection_id, .. }) = event
        {
            self.dialled.remove(&connection_id);
        }
    }

    fn on_connection_handler_event(&mut self, _: PeerId, _: ConnectionId, event: Infallible) {
        match event {}
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<Infallible, Infallible>> {
        Poll::Pending
    }
}

/// Serves a [`Connection`] in libp2p's task for it.
pub(crate) struct Handler {
    connection: Connection,
    protocols: Protocols,
    requests: UnboundedReceiver<Request>,
}

impl ConnectionHandler for Handler {
    type FromBehaviour = Infallible;
    type ToBehaviour = Infallible;
    type InboundProtocol = Protocols;
    type OutboundProtocol = ReadyUpgrade<StreamProtocol>;
    type InboundOpenInfo = ();
    type OutboundOpenInfo = Reply;

    fn listen_protocol(&self) -> SubstreamProtocol<Protocols> {
        SubstreamProtocol::new(self.protocols.clone(), ())
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<ConnectionHandlerEvent<Self::OutboundProtocol, Reply, Infallible>> {
        match self.requests.poll_next_unpin(cx) {
            Poll::Ready(Some(protocol)) => Poll::Ready(ConnectionHandlerEvent::OutboundSubstreamRequest { protocol }),
            Poll::Ready(None) | Poll::Pending => Poll::Pending,
        }
    }

    fn on_behaviour_event(&mut self, event: Infallible) {
        match event {}
    }

    fn on_connection_event(&mut self, event: ConnectionEvent<'_, Protocols, Self::OutboundProtocol, (), Reply>) {
        match event {
            ConnectionEvent::FullyNegotiatedInbound(inbound) => {
                let (Protocol { name, acceptor }, stream) = inbound.protocol;
                if let Err(error) = acceptor.try_send((self.connection.clone(), stream)) {
                    tracing::debug!(protocol = name, %error, "dropped an inbound stream");
                }
            }
            // The caller may have stopped waiting for these replies.
            ConnectionEvent::FullyNegotiatedOutbound(outbound) => drop(outbound.info.send(Ok(outbound.protocol))),
            ConnectionEvent::DialUpgradeError(failure) => drop(failure.info.send(Err(to_io_error(failure.error)))),
            _ => {}
        }
    }
}

fn to_io_error(error: StreamUpgradeError<Infallible>) -> io::Error {
    match error {
        StreamUpgradeError::Timeout => io::ErrorKind::TimedOut.into(),
        StreamUpgradeError::NegotiationFailed => NegotiationError::Failed.into(),
        StreamUpgradeError::Io(error) => error,
    }
}

/// The protocols that a peer can choose for a stream.
#[derive(Clone, Default)]
pub(crate) struct Protocols(Arc<Vec<Protocol>>);

#[derive(Clone)]
pub(crate) struct Protocol {
    name: &'static str,
    acceptor: mpsc::Sender<(Connection, Stream)>,
}

impl AsRef<str> for Protocol {
    fn as_ref(&self) -> &str {
        self.name
    }
}

impl UpgradeInfo for Protocols {
    type Info = Protocol;
    type InfoIter = Vec<Protocol>;

    fn protocol_info(&self) -> Vec<Protocol> {
        self.0.iter().filter(|protocol| !protocol.acceptor.is_closed()).cloned().collect()
    }
}

impl InboundUpgrade<Stream> for Protocols {
    type Output = (Protocol, Stream);
    type Error = Infallible;
    type Future = Ready<Result<Self::Output, Infallible>>;

    fn upgrade_inbound(self, stream: Stream, protocol: Protocol) -> Self::Future {
        ready(Ok((protocol, stream)))
    }
}
