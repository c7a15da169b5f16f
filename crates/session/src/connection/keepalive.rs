//! Heartbeats. A connection can fail silently, and its transport may notice late or never. Each side therefore sends
//! heartbeats, and closes the connection if nothing arrives for too long.

use std::future::pending;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between checks for received data, and the number of consecutive checks that may find none: at most 14 s
/// in total. The intervals are long because a broker may have ten thousand idle clients.
const CHECK_INTERVAL: Duration = Duration::from_millis(3_500);
const MAX_IDLE_CHECKS: u32 = 3;

/// The timer for sending heartbeats.
#[derive(Debug)]
pub struct Keepalive(Option<Interval>);

impl Keepalive {
    /// Creates the timer. It never fires unless `enabled` says that the peer understands heartbeats.
    pub fn new(enabled: bool) -> Keepalive {
        Keepalive(enabled.then(|| every(HEARTBEAT_INTERVAL)))
    }

    /// Waits until the next heartbeat is due. This method is cancel safe.
    pub async fn due(&mut self) {
        match &mut self.0 {
            Some(ticks) => drop(ticks.tick().await),
            None => pending().await,
        }
    }
}

/// Detects a peer that has stopped sending. It counts its own checks instead of elapsed time, so that a pause of this
/// process is not mistaken for the peer's silence.
#[derive(Debug)]
pub struct IdleTimeout {
    checks: Option<Interval>,
    /// The number of reads at the previous check.
    reads: u64,
    missed: u32,
}

impl IdleTimeout {
    /// Creates the detector. It never fires unless `enabled` says that the peer sends heartbeats.
    pub fn new(enabled: bool) -> IdleTimeout {
        IdleTimeout { checks: enabled.then(|| every(CHECK_INTERVAL)), reads: 0, missed: 0 }
    }

    /// Waits until `reads`, the number of successful reads, has not changed for too long. Await it only while the
    /// stream is being read. This method is cancel safe.
    pub async fn expired(&mut self, reads: &AtomicU64) {
        let Some(checks) = &mut self.checks else { return pending().await };
        while self.missed < MAX_IDLE_CHECKS {
            checks.tick().await;
            let reads = reads.load(Ordering::Relaxed);
            self.missed = if reads == self.reads { self.missed + 1 } else { 0 };
            self.reads = reads;
        }
    }

    /// Old name of [`IdleTimeout::expired`].
    pub async fn is_too_long(&mut self, reads: &AtomicU64) {
        self.expired(reads).await;
    }
}

fn every(period: Duration) -> Interval {
    let mut ticks = interval_at(Instant::now() + period, period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}
