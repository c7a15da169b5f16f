//! Charges libp2p's inbound connections to the process's budget of file descriptors.

use crate::open_files::raise_open_file_limit;
use enroute_client_core::descriptors::{BUDGET, Kind, Permit};
use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::swarm::{
    ConnectionClosed, ConnectionDenied, ConnectionId, FromSwarm, ListenFailure, NetworkBehaviour, ToSwarm, dummy,
};
use libp2p::{Multiaddr, PeerId};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::task::{Context, Poll};

/// The most inbound connections in their transport handshake.
const MAX_PENDING: u32 = 1_024;

/// Holds a permit for each inbound connection, and closes those for which there is none.
pub(crate) struct ConnectionLimit {
    permits: BTreeMap<ConnectionId, Permit>,
}

impl ConnectionLimit {
    pub(crate) fn from_system() -> ConnectionLimit {
        let files = raise_open_file_limit();
        tracing::info!(files, clients = BUDGET.ceiling(Kind::Client), "client limit derived from the open-file limit");
        ConnectionLimit { permits: BTreeMap::new() }
    }

    /// The most connections in their transport handshake.
    pub(crate) fn max_pending(&self) -> u32 {
        MAX_PENDING.min(BUDGET.ceiling(Kind::Link) / 7)
    }
}

impl NetworkBehaviour for ConnectionLimit {
    type ConnectionHandler = dummy::ConnectionHandler;
    type ToSwarm = Infallible;

    fn handle_pending_inbound_connection(
        &mut self,
        connection: ConnectionId,
        _: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<(), ConnectionDenied> {
        let permit = BUDGET.try_take(Kind::Link, 1);
        let permit = permit.ok_or_else(|| ConnectionDenied::new("the broker has reached its limit of open files"))?;
        self.permits.insert(connection, permit);
        Ok(())
    }

    fn handle_established_inbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<dummy::ConnectionHandler, ConnectionDenied> {
        Ok(dummy::ConnectionHandler)
    }

    fn handle_established_outbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<dummy::ConnectionHandler, ConnectionDenied> {
        Ok(dummy::ConnectionHandler)
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        if let FromSwarm::ConnectionClosed(ConnectionClosed { connection_id, .. })
        | FromSwarm::ListenFailure(ListenFailure { connection_id, .. }) = event
        {
            self.permits.remove(&connection_id);
        }
    }

    fn on_connection_handler_event(&mut self, _: PeerId, _: ConnectionId, event: Infallible) {
        match event {}
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<Infallible, Infallible>> {
        Poll::Pending
    }
}
