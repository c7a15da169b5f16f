//! The wall clock, with guards against a wrong one. The node measures time on its [own](crate::run_clock). It needs the wall
//! clock only for incarnations and invitations, which are compared between machines, for downtime, and for retained
//! messages.

use enroute_transport::is_clock_set;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The largest tolerated clock skew between two brokers.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(24 * 60 * 60);

/// Milliseconds since 1970. A broker without a data directory uses this as its incarnation.
pub(crate) fn unix_milliseconds() -> u64 {
    milliseconds(SystemTime::now())
}

pub(crate) fn unix_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

pub(crate) fn unix_seconds() -> u64 {
    unix_milliseconds() / 1_000
}

/// The highest incarnation that any broker can plausibly have now. `None` if this machine's clock is not set.
pub(crate) fn latest_incarnation() -> Option<u64> {
    let now = SystemTime::now();
    is_clock_set(now).then(|| milliseconds(now + MAX_CLOCK_SKEW))
}

/// Whether the clock is not set, or has not reached an incarnation that was chosen to exceed the earlier ones.
pub(crate) fn is_clock_behind(incarnation: u64) -> bool {
    let now = SystemTime::now();
    !is_clock_set(now) || milliseconds(now) < incarnation
}

/// The broker's downtime: `earlier` up to the moment `stopped`, in milliseconds since 1970, and the time since then.
pub(crate) fn downtime_since(stopped: u64, earlier: Duration) -> Duration {
    downtime_between(stopped, unix_milliseconds(), earlier)
}

/// Whether the clock cannot have measured the time since the moment `stopped`, in milliseconds since 1970.
pub(crate) fn is_downtime_unknown(stopped: u64) -> bool {
    stopped > unix_milliseconds() || !is_clock_set(UNIX_EPOCH + Duration::from_millis(stopped))
}

/// As the downtime of a broker that starts now, for one that starts at another moment.
pub fn downtime_between(stopped: u64, started: u64, earlier: Duration) -> Duration {
    let time = |milliseconds| UNIX_EPOCH.checked_add(Duration::from_millis(milliseconds)).unwrap_or(UNIX_EPOCH);
    downtime(time(stopped), time(started), earlier)
}

/// Downtime counts towards the time to live of events, so a doubtful clock adds nothing to it. A clock that went back
/// was probably ahead before, and takes back what it added then.
fn downtime(stopped: SystemTime, now: SystemTime, earlier: Duration) -> Duration {
    if !is_clock_set(stopped) || !is_clock_set(now) {
        return earlier;
    }
    match now.duration_since(stopped) {
        Ok(passed) => earlier.saturating_add(passed),
        Err(set_back) => earlier.saturating_sub(set_back.duration()),
    }
}

fn milliseconds(time: SystemTime) -> u64 {
    u64::try_from(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_clock_does_not_inflate_downtime() {
        let (hour, now) = (Duration::from_hours(1), UNIX_EPOCH + Duration::from_secs(2_000_000_000));
        assert_eq!(downtime(now - hour, now, hour), 2 * hour);
        assert_eq!(downtime(UNIX_EPOCH + hour, now, hour), hour);
        assert_eq!(downtime(now, UNIX_EPOCH, hour), hour);
        assert_eq!(downtime(now + 48 * hour, now, 49 * hour), hour);
    }
}
