//! Decides when an import leaves its consumer group. A member that does not poll keeps its partitions, and blocks the
//! rebalances of all others.

use crate::failure::Failure;
use crate::silence::upload_time;
use enroute_client::Client;
use std::cell::Cell;
use std::future::pending;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};

const MAX_UNREACHABLE: Duration = Duration::from_secs(5);
/// The time that a connected broker gets for its next receipt.
const MAX_STORING: Duration = Duration::from_secs(10);
/// The same after a recent stall. A broker that is always slow would otherwise cause two rebalances for each batch.
const MAX_STORING_AGAIN: Duration = Duration::from_secs(40);
/// A large event then gets the time that it needs on a slow line, up to this. Kafka allows five minutes between polls.
const MAX_UPLOAD: Duration = Duration::from_secs(240);
/// The time outside the group doubles with each departure, because only a batch can show that the broker has recovered.
const MIN_ABSENCE: Duration = Duration::from_secs(10);
const MAX_ABSENCE: Duration = Duration::from_secs(160);
/// The time for which a stall is recent.
const TOLERANCE: Duration = Duration::from_secs(600);

/// Returns when the broker has been unreachable for too long.
pub(crate) async fn unreachable(client: &Client) -> Failure {
    let mut status = client.connection();
    while status.wait_for(|it| !it.is_connected()).await.is_ok() {
        if !matches!(timeout(MAX_UNREACHABLE, client.connected()).await, Ok(Ok(_))) {
            return leaving("has been unreachable", MAX_UNREACHABLE);
        }
    }
    pending().await
}

/// The receipts of one batch.
pub(crate) struct Progress {
    /// The time of the last receipt, or else of the batch's start.
    last: Cell<Instant>,
    longest_wait: Cell<Duration>,
    /// The size of the largest event.
    max_bytes: usize,
}

impl Progress {
    pub(crate) fn new(began: Instant, max_bytes: usize) -> Progress {
        Progress { last: began.into(), longest_wait: Cell::default(), max_bytes }
    }

    pub(crate) fn note_receipt(&self, now: Instant) {
        let waited = now - self.last.replace(now);
        self.longest_wait.set(self.longest_wait.get().max(waited));
    }
}

/// Watches the time that the broker takes for each receipt.
#[derive(Default)]
pub(crate) struct Slowness {
    tolerated_until: Option<Instant>,
    last_absence: Duration,
}

impl Slowness {
    /// Returns when a batch, or its next receipt, has taken too long.
    pub(crate) async fn overdue(&self, progress: &Progress) -> Failure {
        let limit = self.limit(progress);
        let end = Instant::now() + MAX_UPLOAD;
        while progress.last.get().elapsed() < limit {
            if Instant::now() >= end {
                return leaving("has been storing one batch", MAX_UPLOAD);
            }
            sleep_until(end.min(progress.last.get() + limit)).await;
        }
        leaving("has stored no record", limit)
    }

    /// Records that a batch was given up, and returns how long to stay out of the group.
    pub(crate) fn left(&mut self, began: Instant, now: Instant) -> Duration {
        let doubled = if self.has_recent_stall(began) { self.last_absence * 2 } else { Duration::ZERO };
        self.last_absence = doubled.clamp(MIN_ABSENCE, MAX_ABSENCE);
        self.tolerated_until = Some(now + TOLERANCE);
        self.last_absence
    }

    pub(crate) fn stored(&mut self, progress: &Progress) {
        if progress.longest_wait.get() >= MAX_STORING {
            self.tolerated_until = Some(progress.last.get() + TOLERANCE);
        }
    }

    fn limit(&self, progress: &Progress) -> Duration {
        match self.has_recent_stall(progress.last.get()) {
            true => upload_time(progress.max_bytes).clamp(MAX_STORING_AGAIN, MAX_UPLOAD),
            false => MAX_STORING,
        }
    }

    fn has_recent_stall(&self, now: Instant) -> bool {
        self.tolerated_until.is_some_and(|end| now < end)
    }
}

fn leaving(symptom: &str, time: Duration) -> Failure {
    Failure::temporary(format_args!("leaving the consumer group, because the Enroute broker {symptom} for {time:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_that_stays_full_causes_growing_absences() {
        let (mut slowness, mut now) = (Slowness::default(), Instant::now());
        for expected in [(10, 10), (40, 20), (40, 40), (40, 80), (40, 160), (40, 160)] {
            let limit = slowness.limit(&Progress::new(now, 0));
            let absence = slowness.left(now, now + limit);
            assert_eq!((limit.as_secs(), absence.as_secs()), expected);
            now += limit + absence;
        }
        now += TOLERANCE;
        assert_eq!(slowness.left(now, now + MAX_STORING), MIN_ABSENCE);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stall_counts_from_the_last_receipt() {
        let mut slowness = Slowness::default();
        let began = Instant::now();
        let progress = Progress::new(began, 1 << 20);
        let receipts = async {
            let mut ticks = tokio::time::interval(MAX_STORING / 2);
            for _ in 0..=20 {
                progress.note_receipt(ticks.tick().await);
            }
        };
        let overdue = async {
            slowness.overdue(&progress).await;
            assert_eq!(began.elapsed(), 11 * MAX_STORING);
        };
        tokio::join!(receipts, overdue);
        slowness.left(began, Instant::now());
        assert_eq!(slowness.limit(&progress), MAX_UPLOAD);
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_with_steady_receipts_ends_before_kafka_evicts_the_member() {
        let slowness = Slowness::default();
        let began = Instant::now();
        let progress = Progress::new(began, 0);
        let receipts = async {
            let mut ticks = tokio::time::interval(MAX_STORING / 2);
            for _ in 0..100 {
                progress.note_receipt(ticks.tick().await);
            }
        };
        let overdue = async {
            slowness.overdue(&progress).await;
            assert_eq!(began.elapsed(), MAX_UPLOAD);
        };
        tokio::join!(receipts, overdue);
    }

    #[test]
    fn a_broker_that_stays_slow_causes_one_departure() {
        let (mut slowness, mut now) = (Slowness::default(), Instant::now());
        assert_eq!(slowness.limit(&Progress::new(now, 0)), MAX_STORING);
        for _ in 0..100 {
            let progress = Progress::new(now, 0);
            progress.note_receipt(now + MAX_STORING);
            slowness.stored(&progress);
            now += MAX_STORING;
            assert_eq!(slowness.limit(&Progress::new(now, 0)), MAX_STORING_AGAIN);
        }
        now += TOLERANCE;
        slowness.stored(&Progress::new(now, 0));
        assert_eq!(slowness.limit(&Progress::new(now, 0)), MAX_STORING);
    }
}
