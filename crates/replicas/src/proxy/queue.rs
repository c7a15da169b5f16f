//! Lets the clients of a follower take turns to connect to the leader.
//!
//! Each needs a TLS handshake, and the leader aborts the oldest one if it has too many. A burst of clients therefore
//! waits here. That wait does not count against a client as long as the leader answers those before it.

use super::forward::LEADER_TIMEOUT;
use crate::net::MAX_UNAUTHENTICATED;
use tokio::sync::{AcquireError, Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep_until};

/// The most clients for which the leader has yet to answer. Two followers leave half of its handshakes to others.
pub(super) const MAX_UNANSWERED: usize = MAX_UNAUTHENTICATED / 4;

/// The clients that wait for the leader, by the index of their port.
pub(super) struct Queue {
    turns: Semaphore,
    ports: Vec<PortQueue>,
}

struct PortQueue {
    /// Only the holder waits for a turn, so that the ports alternate, and a burst at one does not hold up the others.
    front: tokio::sync::Mutex<()>,
    last_answer: parking_lot::Mutex<Instant>,
}

impl Queue {
    pub(super) fn new(ports: usize) -> Queue {
        let port = |_| PortQueue { front: Default::default(), last_answer: Instant::now().into() };
        Queue { turns: Semaphore::new(MAX_UNANSWERED), ports: (0..ports).map(port).collect() }
    }

    /// Waits until a client may connect to the leader. Its turn ends when the permit is dropped.
    pub(super) async fn turn(&self, port: usize) -> Result<SemaphorePermit<'_>, AcquireError> {
        let _front = self.ports[port].front.lock().await;
        self.turns.acquire().await
    }

    /// Notes that the leader has accepted or refused a client.
    pub(super) fn note_answer(&self, port: usize) {
        *self.ports[port].last_answer.lock() = Instant::now();
    }

    /// The time at which a client is refused, unless the leader answers for it or another one of its port first.
    pub(super) fn deadline(&self, port: usize, arrived: Instant) -> Instant {
        arrived.max(*self.ports[port].last_answer.lock()) + LEADER_TIMEOUT
    }

    /// Waits until a client's deadline has passed.
    pub(super) async fn expired(&self, port: usize, arrived: Instant) {
        while Instant::now() < self.deadline(port, arrived) {
            sleep_until(self.deadline(port, arrived)).await; // sleep: the deadline may move meanwhile
        }
    }
}
