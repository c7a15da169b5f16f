//! The wall clock, which orders retained messages and may be wrong.
//!
//! 1. A leaf whose clock differs from its parent's takes the parent's time. It also corrects the time that its
//!    clients' messages state, so that every broker orders and expires them alike.
//! 2. The time at the start has measured the downtime before this run. It is refuted if the clock is set later, or if a
//!    leaf's core broker states a later time.

use crate::Time;
use crate::envelope::reserved::attribute::MQTT_AT;
use enroute_filter::{Event, ValueRef};
use std::time::Duration;

/// The microseconds by which two clocks may differ and both count as correct.
pub(crate) const MAX_CLOCK_SKEW: u64 = 60_000_000;
/// A clock that shows a time before 2020 has not been set.
const EARLIEST_TIME: u64 = 1_577_836_800_000_000;

/// See the [module documentation](self). Wall times are microseconds since 1970.
#[derive(Debug, Default)]
pub(crate) struct WallClock {
    /// The machine's wall clock minus the broker's time. `None` until the driver has set it.
    own_offset: Option<i64>,
    /// The same for the last parent that has stated its time.
    parent_offset: Option<i64>,
    /// Whether the broker has had a link. A step before that has only set the clock of a machine that was booting.
    has_had_link: bool,
    /// The lags that the map of retained messages has yet to correct.
    lags: Vec<Lag>,
    /// The first value of `own_offset`.
    start_offset: Option<i64>,
    is_start_refuted: bool,
}

/// The error of a clock that was slow from the start of this run until it showed the time `until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lag {
    pub(crate) micros: u64,
    pub(crate) until: u64,
}

impl WallClock {
    /// Sets the machine's clock, and returns its offset from the broker's time.
    pub(super) fn set(&mut self, unix_time: Duration, now: Time) -> i64 {
        let offset = (unix_time.as_micros() as i64).wrapping_sub_unsigned(now.0);
        let until = self.uncorrected(now);
        self.is_start_refuted |= self.start_offset.get_or_insert(offset).abs_diff(offset) > MAX_CLOCK_SKEW;
        let step = self.own_offset.replace(offset).and_then(|old| u64::try_from(offset.saturating_sub(old)).ok());
        let lag = step.filter(|micros| !self.has_had_link && *micros > MAX_CLOCK_SKEW);
        self.lags.extend(lag.map(|micros| Lag { micros, until }));
        offset
    }

    /// Applies rule 2 to the time of the core broker. An earlier one proves nothing, because it may have been delayed.
    pub(crate) fn compare_with_core(&mut self, seconds: u64, now: Time) {
        let lag = seconds.saturating_mul(1_000_000).saturating_sub(self.uncorrected(now));
        self.is_start_refuted |= self.own_offset.is_some() && lag > MAX_CLOCK_SKEW;
    }

    #[inline]
    pub(crate) fn is_start_refuted(&self) -> bool {
        self.is_start_refuted
    }

    /// The seconds since 1970, if the machine has a clock. One that is not set still shows a peer its pause.
    pub(crate) fn seconds(&self, now: Time) -> Option<u64> {
        self.own_offset.map(|_| self.read(now) / 1_000_000)
    }

    /// The seconds on the machine's own clock, if that is set. A leaf's parent may be the one whose time is wrong.
    pub(crate) fn own_seconds(&self, now: Time) -> Option<u64> {
        let time = self.uncorrected(now);
        (time >= EARLIEST_TIME).then_some(time / 1_000_000)
    }

    pub(crate) fn note_link(&mut self) {
        self.has_had_link = true;
    }

    pub(crate) fn has_had_link(&self) -> bool {
        self.has_had_link
    }

    /// Notes the time of the parent, unless its clock is not set.
    pub(crate) fn set_parent(&mut self, time: u64, now: Time) {
        let Some(time) = i64::try_from(time).ok().filter(|_| time >= EARLIEST_TIME) else { return };
        let is_first = self.parent_offset.replace(time.wrapping_sub_unsigned(now.0)).is_none();
        let micros = self.correction().and_then(|it| u64::try_from(it).ok()).filter(|_| is_first);
        self.lags.extend(micros.map(|micros| Lag { micros, until: self.uncorrected(now) }));
    }

    #[inline]
    pub(crate) fn take_lag(&mut self) -> Option<Lag> {
        (!self.lags.is_empty()).then(|| self.lags.remove(0))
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
    fn only_the_time_of_a_wrong_clock_is_corrected() {
        let micros = |time: Duration| time.as_micros() as u64;
        let message = |time| Event::builder().attribute(MQTT_AT, micros(time) as i64).payload("x").build().unwrap();
        let mut clock = WallClock::default();
        clock.set(HOUR, Time(0));
        clock.set_parent(micros(5 * HOUR), Time(0));
        assert_eq!((clock.correction(), clock.take_lag()), (None, None));
        clock.set_parent(micros(TODAY), Time(0));
        assert_eq!(clock.take_lag(), Some(Lag { micros: micros(TODAY - HOUR), until: micros(HOUR) }));
        assert_eq!(clock.correct(message(HOUR), Time(0)), message(TODAY));
        assert_eq!(clock.correct(message(TODAY - HOUR), Time(0)), message(TODAY - HOUR));
        clock.set(TODAY + Duration::from_secs(5), Time(0));
        assert_eq!(clock.read(Time(0)), micros(TODAY + Duration::from_secs(5)));
    }
}
