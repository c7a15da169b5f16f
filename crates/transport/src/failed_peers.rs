//! The peers that a dial of a host name avoids.

use libp2p::PeerId;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The most peers that are remembered.
const CAPACITY: usize = 64;

/// The peers that have accepted a connection, which then did not become a link. A dial of a host name prefers any other
/// peer, and otherwise takes the one whose failure is oldest. Clones share the list.
#[derive(Clone, Debug, Default)]
pub struct FailedPeers(Arc<Mutex<Vec<PeerId>>>);

impl FailedPeers {
    /// Records a failure, and returns whether it is this peer's first.
    pub fn insert(&self, peer: PeerId) -> bool {
        let mut peers = self.lock();
        let earlier = peers.iter().position(|it| *it == peer);
        if let Some(index) = earlier.or((peers.len() == CAPACITY).then_some(0)) {
            peers.remove(index);
        }
        peers.push(peer);
        earlier.is_none()
    }

    /// Ends the avoidance of a peer.
    pub fn remove(&self, peer: PeerId) {
        self.lock().retain(|it| *it != peer);
    }

    /// The position of a peer's last failure, from the oldest.
    pub(crate) fn rank(&self, peer: PeerId) -> Option<usize> {
        self.lock().iter().position(|it| *it == peer)
    }

    fn lock(&self) -> MutexGuard<'_, Vec<PeerId>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PartialEq for FailedPeers {
    fn eq(&self, other: &FailedPeers) -> bool {
        let own = self.lock().clone();
        own == *other.lock()
    }
}

impl Eq for FailedPeers {}
