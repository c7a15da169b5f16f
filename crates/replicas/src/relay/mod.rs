//! Relays clients to the leader.

use crate::net::{Dialer, RelaySlot, Server};
use libp2p::identity::Keypair;
use tokio::sync::watch;

/// A relay's access to the other replicas.
#[derive(Clone)]
pub struct RelayLink {
    dialer: Dialer,
    slot: RelaySlot,
    keypair: Keypair,
    /// The `host:port` of each replica, including this one.
    addresses: watch::Receiver<Vec<String>>,
}

impl RelayLink {
    pub(crate) fn new(server: &Server, keypair: Keypair, addresses: watch::Receiver<Vec<String>>) -> RelayLink {
        RelayLink { dialer: server.dialer(), slot: server.relay_slot(), keypair, addresses }
    }
}

impl std::fmt::Debug for RelayLink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RelayLink").field("addresses", &*self.addresses.borrow()).finish_non_exhaustive()
    }
}
