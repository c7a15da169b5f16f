//! The clock of the core and its log. It is monotonic, and time passes on it while the machine is suspended.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The margins of the core and of the links cover a shorter suspend.
pub(crate) const MIN_SUSPEND: Duration = Duration::from_secs(2);

/// Measures the time since a broker's start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunClock {
    started: Instant,
    /// The result of [`time_suspended`] at the start. `None` if suspends do not count.
    suspended_before: Option<Duration>,
}

impl RunClock {
    pub(crate) fn start() -> RunClock {
        RunClock { suspended_before: Some(time_suspended()), started: Instant::now() }
    }

    /// The clock of a replica set's leader. It has to agree with the set's own clock, which omits suspends.
    pub(crate) fn of_leader(started: Instant) -> RunClock {
        RunClock { started, suspended_before: None }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.suspended() + self.started.elapsed()
    }

    /// The part of the elapsed time in which the machine was suspended.
    pub(crate) fn suspended(&self) -> Duration {
        self.suspended_before.map_or(Duration::ZERO, |before| time_suspended() - before)
    }

    /// The instant at which this much time has elapsed, unless the machine is suspended again.
    pub(crate) fn instant_at(&self, elapsed: Duration) -> Instant {
        self.started + elapsed.saturating_sub(self.suspended())
    }
}

/// The time for which the machine has been suspended since the first call. It never decreases.
fn time_suspended() -> Duration {
    static METER: LazyLock<SuspendMeter> = LazyLock::new(|| {
        let monotonic = std::time::Instant::now();
        SuspendMeter { monotonic, boot: crate::platform::time_since_boot(), micros: AtomicU64::new(0) }
    });
    let meter = &*METER;
    // In this order, a delay between two readings cannot look like a suspend.
    let boot = crate::platform::time_since_boot();
    meter.update(boot, std::time::Instant::now())
}

/// Compares the boot clock, which includes suspends, with the monotonic clock, which omits them.
struct SuspendMeter {
    /// The first readings of both clocks.
    monotonic: std::time::Instant,
    boot: Option<Duration>,
    /// The largest lead that the boot clock has gained.
    micros: AtomicU64,
}

impl SuspendMeter {
    fn update(&self, boot: Option<Duration>, monotonic: std::time::Instant) -> Duration {
        let passed = boot.zip(self.boot).map_or(Duration::ZERO, |(now, first)| now.saturating_sub(first));
        let lead = passed.saturating_sub(monotonic.saturating_duration_since(self.monotonic));
        let lead = lead.as_micros() as u64;
        let known = self.micros.load(Ordering::Relaxed);
        Duration::from_micros(if lead > known {
            self.micros.fetch_max(lead, Ordering::Relaxed).max(lead)
        } else {
            known
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lead_of_the_boot_clock_is_a_suspend() {
        let (first, seconds) = (std::time::Instant::now(), Duration::from_secs);
        let meter = SuspendMeter { monotonic: first, boot: Some(seconds(500)), micros: AtomicU64::new(0) };
        let read = |boot, awake| meter.update(Some(seconds(boot)), first + seconds(awake)).as_secs();
        assert_eq!([read(510, 10), read(511, 13), read(3_620, 20), read(3_621, 25)], [0, 0, 3_100, 3_100]);
        assert_eq!(meter.update(None, first + seconds(30)), seconds(3_100));
    }
}
