//! The limit on the number of events that a client or leaf broker may publish per second.

use enroute_client_core::rate::Rate;
use std::sync::Arc;
use tokio::time::Instant;

/// Slows down a client that exceeds its rule's rate. Its events wait in the connection, so none are lost.
#[derive(Debug)]
pub(crate) struct RateLimiter {
    /// A copy of the rule's limit, so that a client without one takes no lock.
    per_second: Option<u32>,
    /// The events published since the last delay was computed.
    pub(crate) published: u32,
    rate: Arc<Rate>,
}

impl RateLimiter {
    pub(super) fn new(per_second: Option<u32>) -> RateLimiter {
        let mut rate_limiter = RateLimiter { per_second, published: 0, rate: Arc::default() };
        rate_limiter.set_limit(per_second);
        rate_limiter
    }

    pub(super) fn set_limit(&mut self, per_second: Option<u32>) {
        self.per_second = per_second;
        self.rate.set_limit(per_second, Instant::now());
    }

    /// Uses the rate that a session in this process can see, and which outlasts its connections.
    pub(crate) fn share(&mut self, rate: &Arc<Rate>) {
        self.rate = Arc::clone(rate);
        self.set_limit(self.per_second);
    }

    /// Caps a batch size at the events of one second.
    pub(crate) fn batch(&self, limit: usize) -> usize {
        self.per_second.and_then(|_| self.rate.limit()).map_or(limit, |per_second| limit.min(per_second as usize))
    }

    /// Waits if the client is over its rate.
    pub(crate) async fn throttle(&mut self) {
        if let Some(until) = self.next_allowed(Instant::now()) {
            tokio::time::sleep_until(until).await; // sleep: enforces the rate limit
        }
    }

    /// The time until which reading must pause, if it must.
    pub(super) fn next_allowed(&mut self, now: Instant) -> Option<Instant> {
        let events = std::mem::take(&mut self.published);
        if events == 0 || self.per_second.is_none() {
            return None;
        }
        let pause = self.rate.charge(events.into(), now);
        (!pause.is_zero()).then(|| now + pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_client_over_its_rate_waits_for_the_excess() {
        let mut rate_limiter = RateLimiter::new(Some(100));
        let now = Instant::now();
        let mut wait = |published, after: u64| {
            let now = now + Duration::from_millis(after);
            rate_limiter.published = published;
            rate_limiter.next_allowed(now).map_or(0, |until| (until - now).as_millis())
        };
        assert_eq!(wait(100, 0), 0, "a second's events may come at once");
        assert_eq!(wait(50, 0), 500);
        assert_eq!(wait(0, 0), 0);
        assert_eq!(wait(50, 500), 500);
        assert_eq!(wait(100, 60_000), 0, "after a rest they may again");
        let mut free = RateLimiter::new(None);
        free.published = 1_000_000;
        assert_eq!((free.next_allowed(now), free.batch(128), RateLimiter::new(Some(5)).batch(128)), (None, 128, 5));
    }
}
