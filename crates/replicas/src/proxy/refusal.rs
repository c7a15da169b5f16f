//! A stand-in for the broker, which tells its clients and neighbours why there is no leader.
//!
//! It holds the broker's key and answers each hello with a refusal of the first release, so programs of every release
//! show the reason and keep retrying.

#![allow(unreachable_code, reason = "libp2p's macro passes on the events of behaviours that have none")]

use super::forward::{NO_MAJORITY, REFUSAL_TIMEOUT};
use bytes::BytesMut;
use enroute_node::NodeError;
use enroute_transport::{Handover, TransportOptions};
use enroute_wire::{BROKER_PROTOCOL, CLIENT_PROTOCOL, ControlFrame, HelloRefused, RefusalCode, ServerFrame};
use futures::{AsyncWriteExt, StreamExt};
use libp2p::connection_limits::{self, ConnectionLimits};
use libp2p::identity::Keypair;
use libp2p::swarm::{Config, NetworkBehaviour};
use libp2p::{Multiaddr, Stream, StreamProtocol, Swarm};
use parking_lot::Mutex;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// The most connections in their handshake, established connections, and refusals in progress. Others are closed.
const MAX_CONCURRENT: u32 = 128;

#[derive(NetworkBehaviour)]
struct Behaviour {
    streams: libp2p_stream::Behaviour,
    limits: connection_limits::Behaviour,
}

pub(super) struct StandIn {
    handover: Handover,
    /// The reason for the latest refusal. libp2p does not say which connection a stream belongs to.
    reason: Arc<Mutex<&'static str>>,
}

impl StandIn {
    /// Returns the stand-in, and the task that runs it.
    pub(super) fn new(
        keypair: &Keypair,
        listen: &[Multiaddr],
    ) -> Result<(StandIn, impl Future<Output = ()> + use<>), NodeError> {
        let failed = |error: &dyn std::error::Error| NodeError::Transport(error.to_string());
        let stand_in = StandIn { handover: Handover::default(), reason: Arc::new(Mutex::new(NO_MAJORITY)) };
        let mut options = TransportOptions::default();
        options.handover = Some(stand_in.handover.clone());
        let transport = options.transport(keypair, REFUSAL_TIMEOUT).map_err(|error| failed(&error))?;
        let limits = ConnectionLimits::default()
            .with_max_pending_incoming(Some(MAX_CONCURRENT))
            .with_max_established_incoming(Some(MAX_CONCURRENT));
        let streams = libp2p_stream::Behaviour::new();
        let mut control = streams.new_control();
        let mut accept = |protocol| control.accept(StreamProtocol::new(protocol)).map_err(|error| failed(&error));
        let (mut clients, mut brokers) = (accept(CLIENT_PROTOCOL)?, accept(BROKER_PROTOCOL)?);
        let behaviour = Behaviour { streams, limits: connection_limits::Behaviour::new(limits) };
        let config = Config::with_tokio_executor().with_idle_connection_timeout(REFUSAL_TIMEOUT / 2);
        let mut swarm = Swarm::new(transport, behaviour, keypair.public().to_peer_id(), config);
        for address in listen {
            swarm.listen_on(address.clone()).map_err(|error| NodeError::Listen {
                address: address.clone(),
                reason: enroute_transport::describe_listen_error(address, &error),
            })?;
        }
        let reason = Arc::clone(&stand_in.reason);
        let task = async move {
            let mut refusals = JoinSet::new();
            loop {
                let (stream, is_client) = tokio::select! {
                    Some((_, stream)) = clients.next() => (stream, true),
                    Some((_, stream)) = brokers.next() => (stream, false),
                    _ = swarm.select_next_some() => continue,
                };
                while refusals.try_join_next().is_some() {}
                if refusals.len() < MAX_CONCURRENT as usize {
                    refusals.spawn(tokio::time::timeout(REFUSAL_TIMEOUT, refuse(stream, is_client, *reason.lock())));
                }
            }
        };
        Ok((stand_in, task))
    }

    pub(super) fn refuse(&self, listener: SocketAddr, socket: TcpStream, client: SocketAddr, reason: &'static str) {
        *self.reason.lock() = reason;
        self.handover.pass_socket(listener, socket, client);
    }
}

async fn refuse(mut stream: Stream, is_client: bool, reason: &'static str) -> io::Result<()> {
    let mut bytes = BytesMut::new();
    // A client reports `Busy` to its application, whereas a broker would take it to mean "not for a minute".
    let encoded = match is_client {
        true => ServerFrame::HelloRefused(HelloRefused::new(RefusalCode::Busy, reason)).encode(&mut bytes),
        false => ControlFrame::HelloRefused(HelloRefused::new(RefusalCode::ShuttingDown, reason)).encode(&mut bytes),
    };
    encoded.map_err(io::Error::other)?;
    stream.write_all(&bytes).await?;
    stream.close().await?;
    // Dropping the stream before the peer has read the refusal could reset it.
    futures::io::copy(stream, &mut futures::io::sink()).await.map(drop)
}
