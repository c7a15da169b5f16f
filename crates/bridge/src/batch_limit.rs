//! Sizes the batches of an import that must poll its consumer group regularly. It has no I/O and no clock.
//!
//! The first batch has one message, because a broker with a rate limit accepts a whole batch, and then pauses for as
//! long as that was worth.

use crate::import::MAX_BATCH;
use std::time::Duration;

/// A full batch that takes less than this doubles the limit. A rate limit shows only in the following batch, so its
/// pause can reach four times this value, which must not look like a stall.
const FAST: Duration = Duration::from_secs(2);
/// A batch that takes more than this lowers the limit.
const SLOW: Duration = Duration::from_secs(4);

pub(crate) struct BatchLimit {
    messages: usize,
    /// The time of the smallest batch. It does not count, because no limit would shorten it.
    latency: Duration,
}

impl Default for BatchLimit {
    fn default() -> BatchLimit {
        BatchLimit { messages: 1, latency: Duration::ZERO }
    }
}

impl BatchLimit {
    pub(crate) fn get(&self) -> usize {
        self.messages
    }

    pub(crate) fn stored(&mut self, messages: usize, took: Duration) {
        if messages == 0 {
            return;
        }
        self.latency = if self.messages == 1 { took } else { self.latency.min(took) };
        let excess = took - self.latency;
        if excess > SLOW {
            self.messages = (messages as f64 * FAST.div_duration_f64(excess)) as usize;
        } else if excess < FAST && messages >= self.messages {
            self.messages *= 2;
        }
        self.messages = self.messages.clamp(1, MAX_BATCH.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stores full batches, whose milliseconds depend on their size. Returns the longest time.
    fn run(limit: &mut BatchLimit, mut milliseconds: impl FnMut(usize) -> usize) -> Duration {
        let mut longest = Duration::ZERO;
        for _ in 0..30 {
            let took = Duration::from_millis(milliseconds(limit.get()) as u64);
            limit.stored(limit.get(), took);
            longest = longest.max(took);
        }
        longest
    }

    #[test]
    fn a_slow_line_shrinks_the_batches_but_a_long_latency_does_not() {
        let mut limit = BatchLimit::default();
        for latency in [1, 6_000, 1] {
            run(&mut limit, |_| latency);
            assert_eq!(limit.get(), 256);
        }
        run(&mut limit, |messages| 500 * messages);
        assert!((4..=8).contains(&limit.get()));
    }

    #[test]
    fn the_pauses_of_a_rate_limit_are_no_stall() {
        for per_second in 1..100 {
            let mut previous = 0;
            let pause = |messages| 1_000 * std::mem::replace(&mut previous, messages) / per_second;
            assert!(run(&mut BatchLimit::default(), pause) < Duration::from_secs(10), "{per_second}");
        }
    }
}
