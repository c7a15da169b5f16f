//! Conversions from the system clock and from other crates' time types. The broker core never reads a clock.

use crate::{Timestamp, Value, ValueRef};
use std::time::{SystemTime, UNIX_EPOCH};

impl Timestamp {
    /// Returns the current time from the system clock.
    pub fn now() -> Timestamp {
        SystemTime::now().into()
    }
}

/// Implements the conversions from a foreign time type, clamping to the supported range.
macro_rules! times {
    ($(#[$feature:meta] [$($generics:tt)*] $type:ty: $nanoseconds:expr;)*) => {$(
        #[$feature]
        impl<$($generics)*> From<$type> for Timestamp {
            fn from(time: $type) -> Timestamp {
                let nanoseconds: fn($type) -> i128 = $nanoseconds;
                Timestamp::at(nanoseconds(time))
            }
        }
        #[$feature]
        impl<$($generics)*> From<$type> for Value {
            fn from(time: $type) -> Value {
                Value::Time(time.into())
            }
        }
        #[$feature]
        impl<$($generics)*> From<$type> for ValueRef<'_> {
            fn from(time: $type) -> Self {
                ValueRef::Time(time.into())
            }
        }
    )*};
}

times! {
    #[cfg(all())] [] SystemTime: |time| match time.duration_since(UNIX_EPOCH) {
        Ok(after) => after.as_nanos() as i128,
        Err(before) => -(before.duration().as_nanos() as i128),
    };
    #[cfg(feature = "chrono")] [Tz: chrono::TimeZone] chrono::DateTime<Tz>: |time| {
        i128::from(time.timestamp()) * 1_000_000_000 + i128::from(time.timestamp_subsec_nanos())
    };
    #[cfg(feature = "jiff")] [] jiff::Timestamp: |time| time.as_nanosecond();
    #[cfg(feature = "jiff")] [] jiff::ZonedDateTime: |time| time.timestamp().as_nanosecond();
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn times_of_other_types_are_the_same_moments() {
        let half = Duration::from_millis(500);
        assert_eq!(Timestamp::from(UNIX_EPOCH + half), Timestamp(500_000_000));
        assert_eq!(Value::from(UNIX_EPOCH - half), Value::Time(Timestamp(-500_000_000)));
        assert_eq!(Timestamp::from(UNIX_EPOCH + Duration::from_secs(1 << 40)), Timestamp(i64::MAX));
        assert!(Timestamp::now() > "2020-01-01T00:00:00Z".parse().unwrap());
    }
}
