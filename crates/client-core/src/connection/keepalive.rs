//! Heartbeats. A connection can fail silently, and its transport may notice late or never. Each side therefore sends
//! heartbeats, and closes the connection if it carries no bytes for too long.

use std::future::pending;
use std::ops::RangeInclusive;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

/// The heartbeat intervals that a client can choose.
pub const KEEP_ALIVE_RANGE: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(60);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// The number of consecutive checks that may find no received data.
const MAX_IDLE_CHECKS: u32 = 3;

/// The interval between checks. A failure is detected within 2.8 heartbeat intervals, or 14 s by default. Checks are
/// rare because a broker may have ten thousand idle clients.
fn check_interval(heartbeat_interval: Duration) -> Duration {
    heartbeat_interval * 7 / 10
}

/// Reads a number that changes whenever the connection below a stream carries bytes, or `None` if that is unknown. On a
/// thin link, the stream itself can yield nothing for longer than the timeout.
#[derive(Clone)]
pub struct ProgressCounter(Arc<AssertUnwindSafe<ReadProgress>>);

type ReadProgress = Box<dyn Fn() -> Option<u64> + Send + Sync>;

impl ProgressCounter {
    /// Wraps the function that reads the number.
    pub fn new(read: impl Fn() -> Option<u64> + Send + Sync + 'static) -> ProgressCounter {
        ProgressCounter(Arc::new(AssertUnwindSafe(Box::new(read))))
    }

    pub(crate) fn read(&self) -> Option<u64> {
        (self.0.0)()
    }
}

impl std::fmt::Debug for ProgressCounter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ProgressCounter")
    }
}

impl PartialEq for ProgressCounter {
    fn eq(&self, other: &ProgressCounter) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for ProgressCounter {}

/// The timer for sending heartbeats.
#[derive(Debug)]
pub struct Keepalive(Option<Interval>);

impl Keepalive {
    /// Creates the timer. It never fires unless it is `enabled`.
    pub fn new(enabled: bool) -> Keepalive {
        Keepalive(enabled.then(|| every(HEARTBEAT_INTERVAL)))
    }

    /// Changes the interval, if the timer is enabled.
    pub fn set_interval(&mut self, interval: Duration) {
        self.0 = self.0.take().map(|_| every(interval));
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
    progress: Option<ProgressCounter>,
}

impl IdleTimeout {
    /// Creates the detector. It never fires unless `enabled` says that the peer sends heartbeats.
    pub fn new(enabled: bool) -> IdleTimeout {
        IdleTimeout {
            checks: enabled.then(|| every(check_interval(HEARTBEAT_INTERVAL))),
            reads: 0,
            missed: 0,
            progress: None,
        }
    }

    /// Changes the interval at which the peer sends heartbeats, if the detector is enabled.
    pub fn set_interval(&mut self, interval: Duration) {
        if let Some(checks) = &mut self.checks {
            *checks = every(check_interval(interval));
            // The peer's first heartbeat at a short interval comes up to a round trip late.
            checks.reset_after(check_interval(interval.max(HEARTBEAT_INTERVAL)));
        }
    }

    /// Allows the peer's first heartbeat only one check interval of extra time, because a failover must be noticed
    /// quickly on a new connection too.
    pub(crate) fn shorten_first_check(&mut self) {
        if let Some(checks) = &mut self.checks {
            checks.reset_after(checks.period() * 2);
        }
    }

    /// Counts the connection's progress like a successful read.
    pub fn count_progress(&mut self, progress: ProgressCounter) {
        self.progress = Some(progress);
    }

    /// Waits until `reads`, the number of successful reads, has not changed for too long. Await it only while the
    /// stream is being read. This method is cancel safe.
    pub async fn expired(&mut self, reads: &AtomicU64) {
        let Some(checks) = &mut self.checks else { return pending().await };
        while self.missed < MAX_IDLE_CHECKS {
            checks.tick().await;
            let progress = self.progress.as_ref().and_then(ProgressCounter::read).unwrap_or(0);
            let reads = reads.load(Ordering::Relaxed).wrapping_add(progress);
            self.missed = if reads == self.reads { self.missed + 1 } else { 0 };
            self.reads = reads;
        }
    }
}

fn every(period: Duration) -> Interval {
    let mut ticks = interval_at(Instant::now() + period, period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_carries_bytes_outlasts_a_stream_that_yields_none() {
        let (mut timeout, start) = (IdleTimeout::new(true), Instant::now());
        timeout.count_progress(ProgressCounter::new(move || Some(start.elapsed().as_secs().min(100))));
        timeout.expired(&AtomicU64::new(0)).await;
        assert!((110..=114).contains(&start.elapsed().as_secs()), "{:?}", start.elapsed());
    }
}
