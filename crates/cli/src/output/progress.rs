//! The progress line on a terminal.

use super::messages;
use crate::table::count;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

const UPDATE_INTERVAL: Duration = Duration::from_millis(100);

/// Counts events, and periodically shows the count until it is dropped.
pub(crate) struct Progress {
    started: Instant,
    events: AtomicU64,
    /// The total, if known.
    total: Option<u64>,
    /// The time of the next update, in milliseconds from the start.
    due: AtomicU64,
}

impl Progress {
    pub(crate) fn new(total: Option<u64>) -> Progress {
        Progress { started: Instant::now(), events: AtomicU64::new(0), total, due: AtomicU64::new(0) }
    }

    /// Counts one event.
    pub(crate) fn advance(&self) {
        let events = self.events.fetch_add(1, Relaxed) + 1;
        if !messages::is_terminal() {
            return;
        }
        let elapsed = self.started.elapsed();
        if elapsed.as_millis() as u64 >= self.due.load(Relaxed) {
            self.due.store((elapsed + UPDATE_INTERVAL).as_millis() as u64, Relaxed);
            let total = self.total.map_or(String::new(), |total| format!(" of {}", count(total)));
            let rate = events as f64 / elapsed.as_secs_f64().max(0.001);
            messages::progress(&format!("{}{total} events, {} a second", count(events), count(rate as u64)));
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        messages::progress("");
    }
}
