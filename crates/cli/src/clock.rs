//! The wall clock.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub(crate) fn since_epoch() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Returns the current time in seconds since 1970, the unit of invitations.
pub(crate) fn unix_seconds() -> u64 {
    since_epoch().as_secs()
}
