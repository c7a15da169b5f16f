//! Long filters give way to events.
//!
//! A filter of 60 kB takes a broker as long as a thousand events do. A client that sends such filters without end would have half of
//! the broker's time. So they take turns, whoever sends them, and while events come a pause follows each. Without events nobody waits.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// A command of more bytes is long.
pub(crate) const LONG_COMMAND_BYTES: usize = 4 << 10;
/// Bytes of long commands that are taken in a second while events come: a twentieth of the broker's time or so.
const BYTES_PER_SECOND: u32 = 2 << 20;

/// Whose turn it is.
#[derive(Default)]
pub(crate) struct LongFilters {
    /// When the pause behind the last one ends.
    due: Mutex<Option<Instant>>,
    /// Whether an event has come behind the last one.
    has_events: AtomicBool,
}

impl LongFilters {
    pub(crate) fn record_event_traffic(&self) {
        self.has_events.store(true, Ordering::Relaxed);
    }

    /// Waits until a long command of so many bytes may be taken in.
    pub(crate) async fn wait_for_turn(&self, bytes: usize) {
        let mut due = self.due.lock().await;
        if let Some(due) = due.filter(|_| self.has_events.swap(false, Ordering::Relaxed)) {
            tokio::time::sleep_until(due).await; // sleep: leaves the broker to events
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
