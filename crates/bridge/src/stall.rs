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
/// A broker that is always slow would cause two rebalances for each batch, so it is tolerated for this long after one.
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
}

impl Slowness {
    /// Returns when the batch that began at this time has taken too long.
    pub(crate) async fn overdue(&self, began: Instant) -> Failure {
        let Some(deadline) = self.deadline(began) else { return pending().await };
        sleep_until(deadline).await;
        leaving("has not stored a batch", MAX_STORING)
    }

    pub(crate) fn stored(&mut self, began: Instant, now: Instant) {
        if now - began >= MAX_STORING {
            self.tolerated_until = Some(now + TOLERANCE);
        }
    }

    fn deadline(&self, began: Instant) -> Option<Instant> {
        self.tolerated_until.is_none_or(|end| began >= end).then(|| began + MAX_STORING)
    }
}

fn leaving(symptom: &str, time: Duration) -> Failure {
    Failure::temporary(format_args!("leaving the consumer group, because the Enroute broker {symptom} for {time:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_that_stays_slow_causes_one_departure() {
        let (mut slowness, mut now) = (Slowness::default(), Instant::now());
        assert_eq!(slowness.deadline(now), Some(now + MAX_STORING));
        for _ in 0..100 {
            slowness.stored(now, now + MAX_STORING);
            now += MAX_STORING;
            assert_eq!(slowness.deadline(now), None);
        }
        now += TOLERANCE;
        slowness.stored(now, now);
        assert_eq!(slowness.deadline(now), Some(now + MAX_STORING));
    }
}
