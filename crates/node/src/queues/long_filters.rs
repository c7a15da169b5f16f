//! Throttles commands with long filters in favour of events.
//!
//! A filter of 60 kB costs a broker as much as a thousand events, so a client that sends such filters continuously
//! would take half of its time. Long commands of all clients therefore take turns, with a pause after each while events
//! flow. Without events there is no pause.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Commands above this size are throttled.
pub(crate) const LONG_COMMAND_BYTES: usize = 4 << 10;
/// The rate of long commands while events flow, which takes about 5 % of the broker's time.
const BYTES_PER_SECOND: u32 = 2 << 20;

/// The throttle that all clients share.
#[derive(Default)]
pub(crate) struct LongFilters {
    /// The end of the pause after the last long command.
    due: Mutex<Option<Instant>>,
    /// Whether an event has arrived since the last long command.
    has_events: AtomicBool,
}

impl LongFilters {
    pub(crate) fn record_event_traffic(&self) {
        self.has_events.store(true, Ordering::Relaxed);
    }

    /// Waits until a long command of this size may be handled.
    pub(crate) async fn wait_for_turn(&self, bytes: usize) {
        let mut due = self.due.lock().await;
        if let Some(due) = due.filter(|_| self.has_events.swap(false, Ordering::Relaxed)) {
            tokio::time::sleep_until(due).await; // sleep: yields to events
        }
        *due = Some(Instant::now() + Duration::from_secs(bytes as u64) / BYTES_PER_SECOND);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test]
    async fn long_filters_wait_only_while_events_flow() {
        let (long, many_minutes) = (LongFilters::default(), 1_000 * BYTES_PER_SECOND as usize);
        assert!((0..3).all(|_| long.wait_for_turn(many_minutes).now_or_never().is_some()));
        long.record_event_traffic();
        let mut next = std::pin::pin!(long.wait_for_turn(LONG_COMMAND_BYTES));
        assert!((&mut next).now_or_never().is_none());
        assert!(
            long.wait_for_turn(LONG_COMMAND_BYTES).now_or_never().is_none(),
            "another connection does not get ahead"
        );
    }
}
