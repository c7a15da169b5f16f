//! The wall clock, which orders retained messages and may be wrong.
//!
//! 1. A leaf whose clock differs from its parent's takes the parent's time. It also corrects the time that its
//!    clients' messages state, so that every broker orders and expires them alike.
//! 2. A forward step may mean that the machine was paused, and that all its other clocks have missed that time. An event
//!    then seems to be older than subscriptions that it follows. The step therefore counts in favour of delivery.
//!    So does the time of a peer whose lead over this broker's clock has grown, which shows the pause before the step.
//!    Within one of its runs, a peer's uptime shows the same, however the wall clocks have been set.
//! 3. The time at the start has measured the downtime before this run. It is refuted if the clock is set later, or if a
//!    leaf's core broker states a later time.

use crate::envelope::Clocks;
use crate::envelope::reserved::attribute::MQTT_AT;
use crate::{BrokerId, EventId, Time};
use enroute_filter::{Event, ValueRef};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// The microseconds by which two clocks may differ and both count as correct.
pub(crate) const MAX_CLOCK_SKEW: u64 = 60_000_000;
/// A clock that shows a time before 2020 has not been set.
const EARLIEST_TIME: u64 = 1_577_836_800_000_000;
/// The steps that may be pauses. A shorter one is noise, and a longer one has set the clock.
const PAUSES: Range<Duration> = Duration::from_secs(1)..Duration::from_hours(365 * 24);
/// A peer states whole seconds, and clocks drift, so its lead may grow by this much without a pause.
const LEAD_TOLERANCE: Duration = Duration::from_secs(2);
/// Beyond this number, the two oldest pauses count as one.
const MAX_PAUSES: usize = 8;
/// The most peers whose leads are remembered.
const MAX_LEADS: usize = 65_536;

/// See the [module documentation](self). Wall times are microseconds since 1970.
#[derive(Debug, Default)]
pub(crate) struct WallClock {
    /// The machine's wall clock minus the broker's time. `None` until the driver has set it.
    own_offset: Option<i64>,
    /// The same for the last parent that has stated its time.
    parent_offset: Option<i64>,
    /// The same for the last peer that has stated its time, plus the pauses since.
    peer_offset: Option<i64>,
    leads: BTreeMap<BrokerId, Lead>,
    /// Whether the broker has had a link. A step before that has only set the clock of a machine that was booting.
    has_had_link: bool,
    /// Oldest first.
    pauses: Vec<Pause>,
    /// The lags that the map of retained messages has yet to correct.
    lags: Vec<Lag>,
    /// The first value of `own_offset`.
    start_offset: Option<i64>,
    is_start_refuted: bool,
}

/// The clocks at a peer's last statement.
#[derive(Clone, Copy, Debug)]
struct Lead {
    /// The incarnation of the peer.
    run: u64,
    /// Its uptime minus the broker's time and all pauses until then.
    micros: i128,
    own_offset: Option<i64>,
}

/// A step that may be a pause.
#[derive(Clone, Copy, Debug)]
struct Pause {
    at: Time,
    length: Duration,
}

/// The error of a clock that was slow from the start of this run until it showed the time `until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lag {
    pub(crate) micros: u64,
    pub(crate) until: u64,
}

impl WallClock {
    pub(crate) fn set(&mut self, unix_time: Duration, now: Time) {
        let offset = (unix_time.as_micros() as i64).wrapping_sub_unsigned(now.0);
        let until = self.uncorrected(now);
        self.is_start_refuted |= self.start_offset.get_or_insert(offset).abs_diff(offset) > MAX_CLOCK_SKEW;
        let step = self.own_offset.replace(offset).and_then(|old| u64::try_from(offset.saturating_sub(old)).ok());
        let Some(micros) = step else { return };
        if !self.has_had_link {
            return self.lags.extend((micros > MAX_CLOCK_SKEW).then_some(Lag { micros, until }));
        }
        // A step that only catches up with a peer has counted already, or is a correction.
        let beyond_peer =
            self.peer_offset.map_or(micros, |peer| u64::try_from(offset.saturating_sub(peer)).unwrap_or(0));
        let micros = micros.min(beyond_peer);
        if self.note_pause(Duration::from_micros(micros), now) {
            self.peer_offset = self.peer_offset.map(|peer| peer.saturating_add_unsigned(micros));
        }
    }

    /// Records a pause that ends now, and returns whether its length is that of one.
    fn note_pause(&mut self, length: Duration, now: Time) -> bool {
        let is_pause = PAUSES.contains(&length);
        self.pauses.extend(is_pause.then_some(Pause { at: now, length }));
        if self.pauses.len() > MAX_PAUSES {
            let oldest = self.pauses.remove(0);
            self.pauses[0].length += oldest.length;
        }
        is_pause
    }

    /// Applies rule 2 to the time of a peer, which has taken at most `transit`. Returns whether it has shown a pause.
    ///
    /// The first peer is compared with the machine's clock, but only if the broker `has_waited` for it. Before that, no
    /// subscription has been confirmed, and a device that boots with a slow clock would get the events of its past.
    pub(crate) fn compare_with_peer(&mut self, seconds: u64, transit: Duration, has_waited: bool, now: Time) -> bool {
        let Ok(time) = i64::try_from(seconds.saturating_mul(1_000_000)) else { return false };
        let offset = time.wrapping_sub_unsigned(now.0);
        let growth = self.peer_offset.or(self.own_offset.filter(|_| has_waited)).map(|it| offset.saturating_sub(it));
        // A slightly earlier time may only have been delayed.
        if self.peer_offset.is_none() || growth.is_some_and(|it| it > 0 || it.unsigned_abs() > MAX_CLOCK_SKEW) {
            self.peer_offset = Some(offset);
        }
        let growth = Duration::from_micros(growth.and_then(|it| u64::try_from(it).ok()).unwrap_or(0));
        let tolerance = LEAD_TOLERANCE + transit;
        growth > tolerance && self.note_pause(growth + tolerance, now)
    }

    /// The same for the time of a leaf. Devices often have slow clocks, so only a time that is ahead of all others counts.
    pub(crate) fn compare_with_leaf(&mut self, seconds: u64, transit: Duration, has_waited: bool, now: Time) {
        let latest = self.peer_offset.max(self.own_offset).map(|offset| now.0.saturating_add_signed(offset));
        if latest.is_some_and(|latest| latest < seconds.saturating_mul(1_000_000)) {
            self.compare_with_peer(seconds, transit, has_waited, now);
        }
    }

    /// Applies rule 2 to the uptime in a peer's statement, as far as no pause explains its lead yet. Returns whether it
    /// has shown a pause.
    pub(crate) fn compare_with_earlier(&mut self, id: EventId, clocks: Clocks, transit: Duration, now: Time) -> bool {
        let offset_of = |seconds: u64| i128::from(seconds) * 1_000_000 - i128::from(now.0);
        let Some(uptime) = clocks.uptime else { return false };
        let lead = |clock: &WallClock| Lead {
            run: id.incarnation,
            micros: offset_of(uptime) - clock.paused_since(Time(0)).as_micros() as i128,
            own_offset: clock.own_offset,
        };
        let tolerance = LEAD_TOLERANCE + transit;
        let agrees =
            |offset: i128| self.own_offset.is_some_and(|own| offset.abs_diff(own.into()) <= tolerance.as_micros());
        // A clock that was not set meanwhile and is still right has missed nothing, so a statement was only delayed.
        let is_right = |it: &Lead| it.own_offset.is_some_and(|it| agrees(it.into())) && agrees(offset_of(clocks.wall));
        let earlier = self.leads.get(&id.origin).filter(|it| it.run == id.incarnation && !is_right(it));
        let growth = earlier.and_then(|earlier| u64::try_from(lead(self).micros - earlier.micros).ok());
        let growth = Duration::from_micros(growth.unwrap_or(0));
        let is_pause = growth > tolerance && self.note_pause(growth + tolerance, now);
        self.leads.insert(id.origin, lead(self));
        if self.leads.len() > MAX_LEADS {
            self.leads.pop_first();
        }
        is_pause
    }

    /// Applies rule 3 to the time of the core broker. An earlier one proves nothing, because it may have been delayed.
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
    fn uncorrected(&self, now: Time) -> u64 {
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

    /// The time that pauses can have hidden from the broker's clock since a moment.
    pub(crate) fn paused_since(&self, time: Time) -> Duration {
        self.pauses.iter().filter(|pause| time <= pause.at).map(|pause| pause.length).sum()
    }

    /// The least time that has passed on the broker's clock during an age. Clock rates differ by far less than 1 %.
    pub(crate) fn least_elapsed(&self, age: Duration, now: Time) -> Duration {
        let deduct = |age: Duration, pause: &Pause| age.saturating_sub(pause.length).max(age.min(now.since(pause.at)));
        self.pauses.iter().rev().fold(age - age / 100, deduct)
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
        clock.note_link();
        clock.set(TODAY + 109 * HOUR, step);
        let elapsed = |age: u32| clock.least_elapsed(age * HOUR, step + HOUR);
        assert_eq!([elapsed(1), elapsed(50), elapsed(200)], [HOUR - HOUR / 100, HOUR, 99 * HOUR]);
        clock.set(TODAY + 112 * HOUR, step + 2 * HOUR);
        assert_eq!([Time(0), step + HOUR].map(|time| clock.paused_since(time)), [100 * HOUR, HOUR]);
    }

    #[test]
    fn a_pause_counts_once_whether_a_peer_or_a_step_shows_it_first() {
        for is_peer_first in [true, false] {
            let mut clock = WallClock::default();
            clock.set(TODAY, Time(0));
            clock.note_link();
            assert!(!clock.compare_with_peer(TODAY.as_secs(), Duration::ZERO, false, Time(0)));
            if !is_peer_first {
                clock.set(TODAY + HOUR, Time(0));
            }
            let is_shown = clock.compare_with_peer((TODAY + HOUR).as_secs(), Duration::ZERO, true, Time(0));
            clock.set(TODAY + HOUR, Time(0));
            assert_eq!(is_shown, is_peer_first);
            assert_eq!(clock.paused_since(Time(0)), if is_peer_first { HOUR + LEAD_TOLERANCE } else { HOUR });
        }
    }

    #[test]
    fn a_slow_clock_is_a_pause_only_if_the_broker_has_waited_for_its_first_peer() {
        for has_waited in [true, false] {
            let mut clock = WallClock::default();
            clock.set(TODAY, Time(0));
            assert_eq!(
                clock.compare_with_peer((TODAY + HOUR).as_secs(), Duration::ZERO, has_waited, Time(0)),
                has_waited
            );
        }
    }

    #[test]
    fn leaves_show_a_pause_once_and_slow_ones_show_none() {
        let mut clock = WallClock::default();
        clock.set(TODAY, Time(0));
        for time in [TODAY - HOUR, TODAY, TODAY + HOUR, TODAY - HOUR, TODAY + HOUR] {
            clock.compare_with_leaf(time.as_secs(), Duration::ZERO, true, Time(0));
        }
        assert_eq!(clock.paused_since(Time(0)), HOUR + LEAD_TOLERANCE);
    }

    /// Passes the statement of a peer, and returns whether its uptime has shown a pause.
    fn hear(clock: &mut WallClock, run: u64, wall: Duration, uptime: Duration) -> bool {
        let id = EventId { origin: BrokerId(7), incarnation: run, sequence: 1 };
        let clocks = Clocks { wall: wall.as_secs(), uptime: Some(uptime.as_secs()) };
        clock.compare_with_earlier(id, clocks, Duration::ZERO, Time(0))
    }

    #[test]
    fn the_uptime_of_a_peer_shows_a_pause_within_one_run_however_its_clock_is_set() {
        for wall in [Duration::ZERO, TODAY - 3 * HOUR, TODAY + 3 * HOUR] {
            for (run, uptime, is_pause) in [(1, 2 * HOUR, true), (2, 2 * HOUR, false), (1, HOUR, false)] {
                let mut clock = WallClock::default();
                clock.set(TODAY, Time(0));
                hear(&mut clock, 1, TODAY, HOUR);
                assert_eq!(hear(&mut clock, run, wall, uptime), is_pause);
                assert!(!hear(&mut clock, run, wall, uptime));
                assert_eq!(clock.paused_since(Time(0)), if is_pause { HOUR + LEAD_TOLERANCE } else { Duration::ZERO });
            }
        }
    }

    #[test]
    fn a_right_clock_refutes_a_pause_unless_it_was_set() {
        for step in [Duration::ZERO, HOUR] {
            let mut clock = WallClock::default();
            clock.set(TODAY, Time(0));
            clock.note_link();
            // The step only catches up with this fast peer, so it does not count by itself.
            clock.compare_with_peer((TODAY + 2 * HOUR).as_secs(), Duration::ZERO, false, Time(0));
            hear(&mut clock, 1, TODAY, HOUR);
            clock.set(TODAY + step, Time(0));
            assert_eq!(hear(&mut clock, 1, TODAY + step, 2 * HOUR), !step.is_zero());
        }
    }

    #[test]
    fn setting_a_clock_or_turning_it_back_is_no_pause() {
        let mut clock = WallClock::default();
        for time in [HOUR, 3 * HOUR] {
            clock.set(time, Time(0));
        }
        clock.note_link();
        for time in [TODAY, TODAY - HOUR] {
            clock.set(time, Time(0));
        }
        assert_eq!(clock.paused_since(Time(0)), Duration::ZERO);
    }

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
