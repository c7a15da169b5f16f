//! Measures the time that matching an event takes, and derives the number of threads for a batch.
//!
//! A sample is matched on one thread, apart from the rest of its handling. It therefore includes neither the cost of
//! deliveries nor that of waking other threads.

use std::time::Duration;
use tokio::time::Instant;

/// The most events in a sample.
pub(super) const SAMPLE_EVENTS: usize = 16;
/// Passing a cheaper event to another thread costs about as much as matching it.
const MIN_COST: Duration = Duration::from_micros(5);
/// Waking a thread is worthwhile for this much work.
const WORK_PER_THREAD: Duration = Duration::from_micros(100);
/// The pause after a sample, as a multiple of its length, and the limits of that pause.
const PAUSE_FACTOR: u32 = 100;
const MIN_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// See the [module documentation](self).
#[derive(Default)]
pub(super) struct MatchCost {
    per_event: Duration,
    last_sample: Duration,
    next_sample: Option<Instant>,
}

impl MatchCost {
    pub(super) fn needs_sample(&self, now: Instant) -> bool {
        self.next_sample.is_none_or(|at| at <= now)
    }

    /// One slow sample has no effect, because its thread may have been preempted. The estimate falls gradually, because
    /// cheap and expensive events may alternate.
    pub(super) fn record(&mut self, per_event: Duration, now: Instant) {
        let confirmed = per_event.min(std::mem::replace(&mut self.last_sample, per_event));
        self.per_event = confirmed.max(self.per_event / 2);
        self.next_sample = Some(now + (confirmed * SAMPLE_EVENTS as u32 * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE));
    }

    /// Notes that the inputs had no event for this broker's filters, which says nothing about the cost.
    pub(super) fn postpone_sample(&mut self, now: Instant) {
        self.next_sample = Some(now + MIN_PAUSE);
    }

    pub(super) fn is_high(&self) -> bool {
        self.per_event >= MIN_COST
    }

    pub(super) fn threads_for(&self, events: usize, available: usize) -> usize {
        ((self.per_event.div_duration_f64(WORK_PER_THREAD) * events as f64) as usize).clamp(1, available)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_follow_the_confirmed_cost() {
        let (mut cost, now) = (MatchCost::default(), Instant::now());
        let threads = [1, 4_000, 1, 25, 25, 1, 1, 1].map(|microseconds| {
            cost.record(Duration::from_micros(microseconds), now);
            assert!(!cost.needs_sample(now) && cost.needs_sample(now + MAX_PAUSE));
            if cost.is_high() { cost.threads_for(32, 6) } else { 0 }
        });
        assert_eq!(threads, [0, 0, 0, 0, 6, 4, 2, 0]);
    }
}
