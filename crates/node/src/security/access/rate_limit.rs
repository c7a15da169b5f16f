//! The limit on the number of events that a client or leaf broker may publish per second.

use std::time::Duration;
use tokio::time::Instant;

/// A client may publish the events of this much time in one burst.
const BURST_WINDOW: Duration = Duration::from_secs(1);

/// Slows down a client that exceeds its rule's rate. Its events wait in the connection, so none are lost.
#[derive(Debug)]
pub(crate) struct RateLimiter {
    pub(super) per_second: Option<u32>,
    /// The events published since the last delay was computed.
    pub(crate) published: u32,
    /// The time at which all events so far would have been published at the permitted rate.
    due: Instant,
}

impl RateLimiter {
    pub(super) fn new(per_second: Option<u32>) -> RateLimiter {
        RateLimiter { per_second, published: 0, due: Instant::now() }
    }

    /// Caps a batch size at the events of one second.
    pub(crate) fn batch(&self, limit: usize) -> usize {
        self.per_second.map_or(limit, |per_second| limit.min(per_second as usize))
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
        let per_second = self.per_second.filter(|_| events > 0)?;
        self.due = self.due.max(now) + Duration::from_secs(events.into()) / per_second;
        let until = self.due.checked_sub(BURST_WINDOW)?;
        (until > now).then_some(until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_over_its_rate_waits_for_the_excess() {
        let mut rate_limiter = RateLimiter::new(Some(100));
        let now = rate_limiter.due;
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
