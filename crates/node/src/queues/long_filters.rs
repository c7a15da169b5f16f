//! Throttles commands with long filters in favour of events.
//!
//! A filter of 60 kB costs a broker as much as a thousand events, so a client that sends such filters continuously
//! would take half of its time. Long commands of all clients therefore take turns, with a pause after each while events
//! flow. Without events there is no pause.
//!
//! An import into a filter set is slower still while the prefix of a checkpoint is being stored. Each filter outdates a
//! page of that prefix, and all durable receipts then wait until those pages are stored again.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Commands above this size are throttled.
pub(crate) const LONG_COMMAND_BYTES: usize = 4 << 10;
/// The rate of long commands while events flow, which takes about 5 % of the broker's time.
const BYTES_PER_SECOND: u32 = 2 << 20;
/// A batch of more filters than this is part of an import.
const MAX_EDIT_FILTERS: usize = 16;
/// The delay for each imported filter during a checkpoint. Imports then outdate at most 2 MB of pages a second.
const IMPORT_DELAY: Duration = Duration::from_millis(2);
/// The delay for the largest batch that the core accepts.
const MAX_IMPORT_DELAY: Duration = Duration::from_secs(2);

/// The throttle that all clients share.
#[derive(Default)]
pub(crate) struct LongFilters {
    /// The end of the pause after the last long command.
    due: Mutex<Option<Instant>>,
    /// Whether an event has arrived since the last long command.
    has_events: AtomicBool,
    is_storing_prefix: AtomicBool,
    import_turn: Mutex<()>,
}

impl LongFilters {
    pub(crate) fn record_event_traffic(&self) {
        self.has_events.store(true, Ordering::Relaxed);
    }

    pub(crate) fn set_storing_prefix(&self, is_storing: bool) {
        self.is_storing_prefix.store(is_storing, Ordering::Relaxed);
    }

    /// Waits until a batch of this many filters may be put into a set.
    pub(crate) async fn wait_to_put(&self, filters: usize) {
        if filters <= MAX_EDIT_FILTERS {
            return;
        }
        let _turn = self.import_turn.lock().await;
        if self.is_storing_prefix.load(Ordering::Relaxed) {
            tokio::time::sleep(MAX_IMPORT_DELAY.min(IMPORT_DELAY * filters as u32)).await; // sleep: yields to the checkpoint
        }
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
