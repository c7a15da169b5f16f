//! Keeps a recurring condition from flooding the log.

use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// The shortest interval between two log lines of one [`LogThrottle`].
const LOG_THROTTLE_INTERVAL: Duration = Duration::from_secs(60);

/// Limits how often a recurring condition is logged.
#[derive(Default)]
pub(crate) struct LogThrottle(Mutex<Option<Instant>>);

impl LogThrottle {
    /// Returns whether to log now, and if so starts a new interval.
    pub(crate) fn is_due(&self) -> bool {
        let mut last = self.0.lock();
        let due = last.is_none_or(|last| last.elapsed() >= LOG_THROTTLE_INTERVAL);
        if due {
            *last = Some(Instant::now());
        }
        due
    }
}
