//! The rate limit of `--rate`.

use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The lag that may be caught up. It exceeds the timer's resolution, so high rates are reached, but allows no burst.
const MAX_CATCH_UP: Duration = Duration::from_millis(10);

pub(super) struct RateLimit {
    period: Duration,
    next: Instant,
}

impl RateLimit {
    /// `rate` is in events per second.
    pub(super) fn new(rate: f64) -> RateLimit {
        // Cap the period at a day, so that a tiny rate cannot overflow an `Instant`.
        let period = Duration::try_from_secs_f64(1.0 / rate).unwrap_or(Duration::MAX).min(Duration::from_secs(86_400));
        RateLimit { period, next: Instant::now() }
    }

    /// Waits until the next event may be sent.
    pub(super) async fn wait(&self) {
        sleep_until(self.next).await;
    }

    /// Records that an event was sent.
    pub(super) fn advance(&mut self) {
        let earliest = Instant::now().checked_sub(MAX_CATCH_UP).unwrap_or(self.next);
        self.next = self.next.max(earliest) + self.period;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn time_for(rate_limit: &mut RateLimit, events: u32) -> Duration {
        let start = Instant::now();
        for _ in 0..events {
            rate_limit.wait().await;
            rate_limit.advance();
        }
        start.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn low_and_high_rates_are_accurate() {
        assert_eq!(time_for(&mut RateLimit::new(2.0), 5).await, Duration::from_secs(2));
        let elapsed = time_for(&mut RateLimit::new(100_000.0), 100_000).await;
        assert!((Duration::from_millis(980)..=Duration::from_millis(1010)).contains(&elapsed), "{elapsed:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn idle_time_allows_no_burst() {
        let mut rate_limit = RateLimit::new(10.0);
        tokio::time::advance(Duration::from_secs(60)).await;
        assert!(time_for(&mut rate_limit, 11).await >= Duration::from_millis(980));
    }
}
