//! Derives link costs from measured round trips, in a way that load does not affect.
//!
//! The minimum round trip of the last minute counts, because longer ones were delayed by load. The cost is that time in
//! milliseconds, rounded to a power of two, so that small differences have no effect. A cost changes only when the
//! measurement is one and a half powers of two away. A broker changes at most one cost in ten minutes, so routes follow
//! only lasting changes. In a link's first minute the cost can fall at any time, because the first samples may have
//! been delayed and no sample can be too short.

use crate::Time;
use std::collections::VecDeque;
use std::time::Duration;

/// The time for which a sample counts.
const SAMPLE_WINDOW: Duration = Duration::from_secs(60);

/// At most one sample is kept per interval of this length, which limits their number.
const SAMPLE_INTERVAL_US: u64 = 1_000_000;

/// The maximum exponent of a cost.
const MAX_LEVEL: u32 = 16;

/// The minimum time between two cost changes of a broker's established links.
pub(super) const COST_CHANGE_INTERVAL: Duration = Duration::from_secs(600);

/// The cost of one link at this end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cost {
    /// The cost before the first measurement.
    unmeasured: u32,
    measured: Option<Measured>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Measured {
    /// The cost's exponent to base 2.
    level: u32,
    /// The time of the first sample.
    since: Time,
    /// The times and microseconds of the last minute's samples. Both ascend, so the first sample is the minimum.
    shortest: VecDeque<(Time, u64)>,
}

/// The effect of a sample on the cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CostChange {
    Same,
    /// The cost of a new link was set or lowered.
    Initial,
    /// The cost of an established link has changed.
    Changed,
}

impl Cost {
    /// Creates a cost that applies until the first measurement.
    pub(super) fn new(unmeasured: u32) -> Cost {
        Cost { unmeasured: unmeasured.max(1), measured: None }
    }

    /// The cost, which is at least 1.
    pub(super) fn get(&self) -> u32 {
        self.measured.as_ref().map_or(self.unmeasured, |measured| 1 << measured.level)
    }

    /// The minimum round trip in the window, in microseconds.
    pub(super) fn round_trip(&self) -> Option<u64> {
        self.measured.as_ref()?.shortest.front().map(|&(_, microseconds)| microseconds)
    }

    /// Adds a sample. The cost of an established link changes only with `may_change`.
    pub(super) fn measure(&mut self, round_trip: Duration, now: Time, may_change: bool) -> CostChange {
        let microseconds = u64::try_from(round_trip.as_micros()).unwrap_or(u64::MAX);
        let Some(measured) = &mut self.measured else {
            let shortest = VecDeque::from([(now, microseconds)]);
            self.measured = Some(Measured { level: nearest_level(microseconds), since: now, shortest });
            return CostChange::Initial;
        };
        let shortest = measured.add_sample(microseconds, now);
        let young = now.since(measured.since) < SAMPLE_WINDOW;
        if young && nearest_level(shortest) < measured.level {
            measured.level = nearest_level(shortest);
            return CostChange::Initial;
        }
        if !young && may_change && is_far(shortest, measured.level) {
            measured.level = nearest_level(shortest);
            return CostChange::Changed;
        }
        CostChange::Same
    }
}

impl Measured {
    /// Adds a sample and returns the minimum in the window.
    fn add_sample(&mut self, microseconds: u64, now: Time) -> u64 {
        while self.shortest.front().is_some_and(|&(at, _)| now.since(at) >= SAMPLE_WINDOW) {
            self.shortest.pop_front();
        }
        while self.shortest.back().is_some_and(|&(_, longer)| longer >= microseconds) {
            self.shortest.pop_back();
        }
        // A longer sample in the same interval as the last one would expire at about the same time, so it is skipped.
        if self.shortest.back().is_none_or(|&(at, _)| at.0 / SAMPLE_INTERVAL_US != now.0 / SAMPLE_INTERVAL_US) {
            self.shortest.push_back((now, microseconds));
        }
        self.shortest.front().map_or(microseconds, |&(_, shortest)| shortest)
    }
}

/// The link cost that corresponds to a round trip.
pub fn cost_of(round_trip: Duration) -> u32 {
    1 << nearest_level(u64::try_from(round_trip.as_micros()).unwrap_or(u64::MAX))
}

/// The exponent whose power of two in milliseconds is nearest on a logarithmic scale.
fn nearest_level(microseconds: u64) -> u32 {
    (0..MAX_LEVEL).find(|&level| !reaches(microseconds, 2 * level + 1)).unwrap_or(MAX_LEVEL)
}

/// Whether a round trip is at least one and a half levels from `level`, and the scale continues in that direction.
fn is_far(microseconds: u64, level: u32) -> bool {
    let above = level < MAX_LEVEL && reaches(microseconds, 2 * level + 3);
    let below = level > 0 && !reaches(microseconds.saturating_mul(4), 2 * level + 1);
    above || below
}

/// Whether a round trip is at least 2^(`half_levels` / 2) milliseconds.
fn reaches(microseconds: u64, half_levels: u32) -> bool {
    let squared = u128::from(microseconds) * u128::from(microseconds);
    squared >= 1_000_000u128 << half_levels
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    fn ms(milliseconds: f64) -> Duration {
        Duration::from_secs_f64(milliseconds / 1_000.0)
    }

    #[test]
    fn the_cost_is_the_nearest_power_of_two_on_a_log_scale() {
        let table = [
            (0.0, 1),
            (0.2, 1),
            (1.0, 1),
            (1.41, 1),
            (1.42, 2),
            (2.8, 2),
            (2.9, 4),
            (10.0, 8),
            (11.4, 16),
            (100.0, 128),
            (90.0, 64),
            (60_000.0, 1 << 16),
            (1e9, 1 << 16),
        ];
        for (milliseconds, cost) in table {
            assert_eq!(cost_of(ms(milliseconds)), cost, "{milliseconds} ms");
        }
        assert_eq!(cost_of(Duration::MAX), 1 << 16);
    }

    #[test]
    fn a_link_has_its_configured_cost_until_it_is_measured() {
        let mut cost = Cost::new(0);
        assert_eq!((cost.get(), cost.round_trip()), (1, None));
        assert_eq!(Cost::new(7).get(), 7);
        assert_eq!(
            cost.measure(ms(20.0), Time(5), false),
            CostChange::Initial,
            "the first one counts, whatever else has changed"
        );
        assert_eq!((cost.get(), cost.round_trip()), (16, Some(20_000)));
    }

    #[test]
    fn the_cost_of_a_new_link_can_only_fall() {
        let mut cost = Cost::new(1);
        cost.measure(ms(40.0), Time(0), false);
        assert_eq!(cost.measure(ms(500.0), Time(SECOND), true), CostChange::Same);
        assert_eq!(cost.measure(ms(20.0), Time(2 * SECOND), false), CostChange::Initial);
        assert_eq!(cost.measure(ms(19.0), Time(3 * SECOND), false), CostChange::Same);
        assert_eq!(cost.get(), 16);
    }

    #[test]
    fn only_a_large_deviation_changes_the_cost_and_only_if_allowed() {
        // With one sample per minute, each is alone in the window.
        for (milliseconds, changed) in [(8.0, 8), (22.5, 8), (22.7, 32), (40.0, 32), (2.9, 8), (2.8, 2), (0.1, 1)] {
            let mut cost = Cost::new(1);
            cost.measure(ms(8.0), Time(0), true);
            assert_eq!(cost.measure(ms(milliseconds), Time(60 * SECOND), false), CostChange::Same, "it may not");
            let effect = cost.measure(ms(milliseconds), Time(120 * SECOND), true);
            assert_eq!((cost.get(), effect == CostChange::Changed), (changed, changed != 8), "{milliseconds} ms");
        }
    }

    #[test]
    fn the_ends_of_the_scale_stay_where_they_are() {
        for (first, then) in [(0.1, 0.001), (0.001, 1.2), (1e6, 1e9), (1e9, 60_000.0)] {
            let mut cost = Cost::new(1);
            cost.measure(ms(first), Time(0), true);
            assert_eq!(cost.measure(ms(then), Time(60 * SECOND), true), CostChange::Same, "{first} ms, then {then}");
        }
    }

    #[test]
    fn slow_samples_count_only_after_a_minute_without_a_fast_one() {
        let mut cost = Cost::new(1);
        let mut at = |second: u64, milliseconds| cost.measure(ms(milliseconds), Time(second * SECOND), true);
        for second in (0..120).step_by(15) {
            at(second, 2.0);
        }
        for second in (120..165).step_by(1) {
            assert_eq!(at(second, 400.0), CostChange::Same, "at {second} s");
        }
        assert_eq!(at(165, 400.0), CostChange::Changed, "a minute has gone by without a fast one");
    }

    #[test]
    fn the_number_of_samples_is_limited() {
        let mut cost = Cost::new(1);
        for step in 0..1_000_000u64 {
            cost.measure(Duration::from_micros(step), Time(step * 200), true);
        }
        let kept = cost.measured.as_ref().map_or(0, |measured| measured.shortest.len());
        assert!(kept <= 61, "{kept}");
        // The result is the last minute's minimum, to within one sample interval.
        let last = 999_999 * 200;
        let shortest = cost.round_trip().unwrap();
        let expected = (last - SAMPLE_WINDOW.as_micros() as u64) / 200;
        assert!((expected..=expected + SAMPLE_INTERVAL_US / 200).contains(&shortest), "{shortest} {expected}");
    }
}
