//! A broker's wall clock, and the values that the daemon derives from it when it starts.

use crate::fleet::ClockError;
use enroute_types::Time;
use std::time::Duration;

/// The Unix time at which the simulation starts.
const EPOCH: Duration = Duration::from_secs(1_700_000_000);
/// The daemon takes a clock that shows an earlier time for one that has not been set.
const EARLIEST_VALID_TIME: Duration = Duration::from_secs(1_600_000_000);
const MAX_CLOCK_SKEW: Duration = Duration::from_hours(24);

#[derive(Clone, Copy, Debug)]
pub(super) struct WallClock {
    set_at: Time,
    /// The Unix time that it showed then.
    shown: Duration,
}

impl Default for WallClock {
    fn default() -> WallClock {
        WallClock { set_at: Time(0), shown: EPOCH }
    }
}

impl WallClock {
    pub(super) fn with_error(error: ClockError, now: Time) -> WallClock {
        let right = WallClock::default().read(now);
        let shown = match error {
            ClockError::Unset => Duration::ZERO,
            ClockError::Behind(span) => right.saturating_sub(span),
            ClockError::Ahead(span) => right + span,
        };
        WallClock { set_at: now, shown }
    }

    pub(super) fn read(self, now: Time) -> Duration {
        self.shown + now.since(self.set_at)
    }

    pub(super) fn is_set(self, now: Time) -> bool {
        self.read(now) >= EARLIEST_VALID_TIME
    }

    /// The highest incarnation that another broker can plausibly have, if this clock can tell.
    pub(super) fn latest_incarnation(self, now: Time) -> Option<u64> {
        self.is_set(now).then(|| (self.read(now) + MAX_CLOCK_SKEW).as_millis() as u64)
    }

    /// The downtime since the last write, at which the clock showed `written`. A doubtful clock adds none.
    pub(super) fn downtime(self, written: Duration, now: Time) -> Duration {
        if written < EARLIEST_VALID_TIME { Duration::ZERO } else { self.read(now).saturating_sub(written) }
    }
}
