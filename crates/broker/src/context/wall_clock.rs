//! The wall clock, which orders retained messages and may be wrong.
//!
//! 1. A leaf whose clock differs from its parent's takes the parent's time. It also corrects the time that its
//!    clients' messages state, so that every broker orders and expires them alike.
//! 2. A forward step may mean that the machine was paused, and that all its other clocks have missed that time. An event
//!    then seems to be older than subscriptions that it follows. The step therefore counts in favour of delivery.

use crate::Time;
use crate::envelope::reserved::attribute::MQTT_AT;
use enroute_filter::{Event, ValueRef};
use std::ops::Range;
use std::time::Duration;

/// The microseconds by which two clocks may differ and both count as correct.
pub(crate) const MAX_CLOCK_SKEW: u64 = 60_000_000;
/// A clock that shows a time before 2020 has not been set.
const EARLIEST_TIME: u64 = 1_577_836_800_000_000;
/// The steps that may be pauses. A shorter one is noise, and a longer one has set the clock.
const PAUSES: Range<Duration> = Duration::from_secs(1)..Duration::from_hours(365 * 24);

/// See the [module documentation](self). Wall times are microseconds since 1970.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WallClock {
    /// The machine's wall clock minus the broker's time. `None` until the driver has set it.
    own_offset: Option<i64>,
    /// The same for the last parent that has stated its time.
    parent_offset: Option<i64>,
    /// The sum of the steps that may be pauses, and the time of the last one.
    paused_for: Duration,
    paused_until: Time,
}

impl WallClock {
    pub(crate) fn set(&mut self, unix_time: Duration, now: Time) {
        let offset = (unix_time.as_micros() as i64).wrapping_sub_unsigned(now.0);
        let step = self.own_offset.replace(offset).and_then(|old| u64::try_from(offset.saturating_sub(old)).ok());
        if let Some(step) = step.map(Duration::from_micros).filter(|step| PAUSES.contains(step)) {
            (self.paused_for, self.paused_until) = (self.paused_for.saturating_add(step), now);
        }
    }

    /// Notes the time of the parent, unless its clock is not set. Returns whether it is the first one in this run.
    pub(crate) fn set_parent(&mut self, time: u64, now: Time) -> bool {
        let Some(time) = i64::try_from(time).ok().filter(|_| time >= EARLIEST_TIME) else { return false };
        self.parent_offset.replace(time.wrapping_sub_unsigned(now.0)).is_none()
    }

    /// The microseconds that have to be added to the machine's clock, if it is wrong.
    #[inline]
    pub(crate) fn correction(&self) -> Option<i64> {
        let difference = self.parent_offset?.saturating_sub(self.own_offset.unwrap_or(0));
        (difference.unsigned_abs() > MAX_CLOCK_SKEW).then_some(difference)
    }

    /// The time on the machine's own clock.
    pub(crate) fn uncorrected(&self, now: Time) -> u64 {
        now.0.saturating_add_signed(self.own_offset.unwrap_or(0))
    }

    pub(crate) fn read(&self, now: Time) -> u64 {
        self.uncorrected(now).saturating_add_signed(self.correction().unwrap_or(0))
    }

    /// Applies rule 1 to a new event, if it states the time of the machine's clock.
    #[inline]
    pub(crate) fn correct(&self, event: Event, now: Time) -> Event {
        let Some(correction) = self.correction() else { return event };
        let stated = event.get(MQTT_AT).and_then(ValueRef::as_i64).and_then(|it| u64::try_from(it).ok());
        let stated = stated.filter(|stated| stated.abs_diff(self.uncorrected(now)) <= MAX_CLOCK_SKEW);
        stated.and_then(|stated| dated(&event, stated.saturating_add_signed(correction))).unwrap_or(event)
    }

    /// The time that pauses can have hidden from the broker's clock.
    pub(crate) fn paused_for(&self) -> Duration {
        self.paused_for
    }

    /// The longest time that can have passed since a moment.
    pub(crate) fn most_since(&self, time: Time, now: Time) -> Duration {
        now.since(time) + if time <= self.paused_until { self.paused_for } else { Duration::ZERO }
    }

    /// The least time that has passed on the broker's clock during an age. Clock rates differ by far less than 1 %.
    pub(crate) fn least_elapsed(&self, age: Duration, now: Time) -> Duration {
        let age = age - age / 100;
        age.saturating_sub(self.paused_for).max(age.min(now.since(self.paused_until)))
    }
}

/// A copy of a message that states another time. `None` if it would exceed a limit.
pub(crate) fn dated(event: &Event, time: u64) -> Option<Event> {
    let others = event.attributes().filter(|(name, _)| *name != MQTT_AT);
    let builder = others.fold(Event::builder(), |builder, (name, value)| builder.attribute(name, value.to_value()));
    builder.attribute(MQTT_AT, i64::try_from(time).ok()?).payload(event.payload()).build().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_hours(1);
    const TODAY: Duration = Duration::from_secs(1_800_000_000);

    #[test]
    fn an_age_reaches_back_over_a_step_only_by_its_excess() {
        let (mut clock, step) = (WallClock::default(), Time(0) + 10 * HOUR);
        clock.set(TODAY, Time(0));
        clock.set(TODAY + 109 * HOUR, step);
        let elapsed = |age: u32| clock.least_elapsed(age * HOUR, step + HOUR);
        assert_eq!([elapsed(1), elapsed(50), elapsed(200)], [HOUR - HOUR / 100, HOUR, 99 * HOUR]);
        assert_eq!([Time(0), step + HOUR].map(|time| clock.most_since(time, step + 2 * HOUR)), [111 * HOUR, HOUR]);
    }

    #[test]
    fn setting_a_clock_or_turning_it_back_is_no_pause() {
        let mut clock = WallClock::default();
        for time in [HOUR, TODAY, TODAY - HOUR] {
            clock.set(time, Time(0));
        }
        assert_eq!(clock.paused_for(), Duration::ZERO);
    }

    #[test]
    fn only_the_time_of_a_wrong_clock_is_corrected() {
        let micros = |time: Duration| time.as_micros() as u64;
        let message = |time| Event::builder().attribute(MQTT_AT, micros(time) as i64).payload("x").build().unwrap();
        let mut clock = WallClock::default();
        clock.set(HOUR, Time(0));
        assert!(!clock.set_parent(micros(5 * HOUR), Time(0)) && clock.correction().is_none());
        assert!(clock.set_parent(micros(TODAY), Time(0)));
        assert_eq!(clock.correct(message(HOUR), Time(0)), message(TODAY));
        assert_eq!(clock.correct(message(TODAY - HOUR), Time(0)), message(TODAY - HOUR));
        clock.set(TODAY + Duration::from_secs(5), Time(0));
        assert_eq!(clock.read(Time(0)), micros(TODAY + Duration::from_secs(5)));
    }
}
