//! Decides when an import leaves its consumer group. A member that does not poll keeps its partitions, and blocks the
//! rebalances of all others.

use crate::failure::Failure;
use enroute_client::Client;
use std::future::pending;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};

const MAX_UNREACHABLE: Duration = Duration::from_secs(5);
/// The time that a connected broker gets to store one batch.
const MAX_STORING: Duration = Duration::from_secs(10);
/// The same after a recent stall. A broker that is always slow would otherwise cause two rebalances for each batch.
const MAX_STORING_AGAIN: Duration = Duration::from_secs(40);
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

/// Watches the time that the broker takes for each batch.
#[derive(Default)]
pub(crate) struct Slowness {
    tolerated_until: Option<Instant>,
    last_absence: Duration,
}

impl Slowness {
    /// Returns when the batch that began at this time has taken too long.
    pub(crate) async fn overdue(&self, began: Instant) -> Failure {
        let limit = self.limit(began);
        sleep_until(began + limit).await;
        leaving("has not stored a batch", limit)
    }

    /// Records that a batch was given up, and returns how long to stay out of the group.
    pub(crate) fn left(&mut self, began: Instant, now: Instant) -> Duration {
        let doubled = if self.has_recent_stall(began) { self.last_absence * 2 } else { Duration::ZERO };
        self.last_absence = doubled.clamp(MIN_ABSENCE, MAX_ABSENCE);
        self.tolerated_until = Some(now + TOLERANCE);
        self.last_absence
    }

    pub(crate) fn stored(&mut self, began: Instant, now: Instant) {
        if now - began >= MAX_STORING {
            self.tolerated_until = Some(now + TOLERANCE);
        }
    }

    fn limit(&self, began: Instant) -> Duration {
        if self.has_recent_stall(began) { MAX_STORING_AGAIN } else { MAX_STORING }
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
            let limit = slowness.limit(now);
            let absence = slowness.left(now, now + limit);
            assert_eq!((limit.as_secs(), absence.as_secs()), expected);
            now += limit + absence;
        }
        now += TOLERANCE;
        assert_eq!(slowness.left(now, now + MAX_STORING), MIN_ABSENCE);
    }

    #[test]
    fn a_broker_that_stays_slow_causes_one_departure() {
        let (mut slowness, mut now) = (Slowness::default(), Instant::now());
        assert_eq!(slowness.limit(now), MAX_STORING);
        for _ in 0..100 {
            slowness.stored(now, now + MAX_STORING);
            now += MAX_STORING;
            assert_eq!(slowness.limit(now), MAX_STORING_AGAIN);
        }
        now += TOLERANCE;
        slowness.stored(now, now);
        assert_eq!(slowness.limit(now), MAX_STORING);
    }
}
