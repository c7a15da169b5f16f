//! Lets the clients of a follower take turns to connect to the leader.
//!
//! Each needs a TLS handshake, and the leader aborts the oldest one if it has too many. A new client tries at once, so
//! the turns do not limit a rate that the leader can take. One that fails, or finds too many others trying, waits here.
//! That wait does not count against a client as long as it stays connected and the leader answers those before it.

use super::forward::LEADER_TIMEOUT;
use crate::net::MAX_UNAUTHENTICATED;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::{AcquireError, Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep_until};

/// The most clients that connect without a turn. Connecting takes two round trips, of which the leader sees one.
pub(super) const MAX_FIRST_ATTEMPTS: usize = 2 * MAX_UNAUTHENTICATED;
/// A first attempt takes a permit for each round trip that fits into this time. That allows for 10,000 handshakes a
/// second, which is more than the leader's thread can do. Further attempts would only abort each other.
const FIRST_ATTEMPT_TIME: Duration = Duration::from_millis(25);
/// A turn takes a permit for each round trip to the leader that fits into this time, and at least one. The handshakes at
/// a near leader wait for its processor, so more of them would not be faster. Those at a distant one wait for the network.
const TURN_TIME: Duration = Duration::from_millis(50);
/// With this many permits for a turn, two followers leave half of the leader's handshakes to others.
pub(super) const MAX_TURN_PERMITS: u32 = 4;
/// The interval at which a client that has waited for [`LEADER_TIMEOUT`] is examined.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A connection that has no route yet.
pub(super) struct Client<'a> {
    /// The index of its port.
    pub(super) port: usize,
    pub(super) address: SocketAddr,
    pub(super) arrived: Instant,
    /// Tells whether the client has closed at least its sending side.
    pub(super) has_closed: &'a (dyn Fn() -> bool + Sync),
}

/// The clients that wait for the leader, by the index of their port.
pub(super) struct Queue {
    first_attempts: Semaphore,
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
        Queue {
            first_attempts: Semaphore::new(MAX_FIRST_ATTEMPTS),
            turns: Semaphore::new(MAX_UNAUTHENTICATED),
            ports: (0..ports).map(port).collect(),
        }
    }

    /// Waits until a client may connect to the leader. Its turn ends when the permit is dropped.
    pub(super) async fn turn(
        &self,
        port: usize,
        is_first_attempt: bool,
        round_trip: Duration,
    ) -> Result<SemaphorePermit<'_>, AcquireError> {
        let round_trips_in = |time: Duration| (time.div_duration_f64(round_trip) as u32).max(1);
        let permits = round_trips_in(FIRST_ATTEMPT_TIME).min(MAX_FIRST_ATTEMPTS as u32);
        if is_first_attempt && let Ok(permit) = self.first_attempts.try_acquire_many(permits) {
            return Ok(permit);
        }
        let permits = round_trips_in(TURN_TIME).min(MAX_TURN_PERMITS);
        let _front = self.ports[port].front.lock().await;
        self.turns.acquire_many(permits).await
    }

    /// Notes that the leader has accepted or refused a client.
    pub(super) fn note_answer(&self, port: usize) {
        *self.ports[port].last_answer.lock() = Instant::now();
    }

    /// Whether a client's time is over. One that has closed may only await its response, so it gets the plain timeout.
    pub(super) fn has_expired(&self, client: &Client<'_>) -> bool {
        let is_silent = self.ports[client.port].last_answer.lock().elapsed() >= LEADER_TIMEOUT;
        client.arrived.elapsed() >= LEADER_TIMEOUT && (is_silent || (client.has_closed)())
    }

    /// Waits until a client's time is over.
    pub(super) async fn expired(&self, client: &Client<'_>) {
        while !self.has_expired(client) {
            // A socket with unread bytes is always ready, so its close cannot be awaited.
            sleep_until((client.arrived + LEADER_TIMEOUT).max(Instant::now() + POLL_INTERVAL)).await;
        }
    }
}
