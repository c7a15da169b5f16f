//! Detects a system clock that has not been set.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// 1 December 2026. A correct clock cannot show an earlier time, because this code was written then.
const EARLIEST_VALID_TIME: Duration = Duration::from_secs(1_796_083_200);

/// Whether a clock that shows this time has been set. A device without a clock battery starts in 1970.
pub fn is_clock_set(time: SystemTime) -> bool {
    time >= UNIX_EPOCH + EARLIEST_VALID_TIME
}
