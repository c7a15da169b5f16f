//! The time of an event's publication, on this process's monotonic clock.

use std::num::NonZeroU64;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::Instant;

/// The reading of the clock at its first use. It leaves room for any earlier time.
const FIRST_READING: u64 = 1 << 63;

/// A time in microseconds. Unlike an [`Instant`], it can precede the machine's start on every platform, and an optional
/// one takes only eight bytes. Only this project's crates use it, and it may change.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PublishTime(NonZeroU64);

impl PublishTime {
    /// The time of an event that is published now. A batch reads the clock only once, with this function.
    pub fn now() -> PublishTime {
        PublishTime(NonZeroU64::new(now()).unwrap_or(NonZeroU64::MIN))
    }

    /// The time of an event that has this age now.
    pub fn ago(age: Duration) -> PublishTime {
        PublishTime::now().earlier_by(age)
    }

    /// The time of an event that is older than this one by `age`.
    #[must_use]
    pub fn earlier_by(self, age: Duration) -> PublishTime {
        PublishTime(NonZeroU64::new(self.0.get().saturating_sub(micros(age))).unwrap_or(NonZeroU64::MIN))
    }

    /// The event's age now.
    pub fn age(self) -> Duration {
        self.age_at(PublishTime::now())
    }

    /// The event's age at a later time.
    pub fn age_at(self, now: PublishTime) -> Duration {
        Duration::from_micros(now.0.get().saturating_sub(self.0.get()))
    }

    /// The age in whole milliseconds. It is at least 1, so that no program mistakes it for an absent one.
    pub fn age_ms(self) -> u64 {
        (micros(self.age()) / 1_000).max(1)
    }
}

fn now() -> u64 {
    static FIRST_USE: LazyLock<Instant> = LazyLock::new(Instant::now);
    let (first, now) = (*FIRST_USE, Instant::now());
    // The paused clock of a runtime may be behind the first use.
    FIRST_READING + micros(now.saturating_duration_since(first)) - micros(first.saturating_duration_since(now))
}

fn micros(duration: Duration) -> u64 {
    duration.as_micros().try_into().unwrap_or(u64::MAX)
}
