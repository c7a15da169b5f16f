//! The pauses of the machine, during which all its clocks have stood still.
//!
//! After a pause, the age of an event reaches back too far, so the event seems to precede subscriptions that it follows.
//! Every sign of a pause therefore counts in favour of delivery, and a wrong clock causes only early events.
//!
//! 1. A forward step of the wall clock is a pause. So is the time of a peer whose lead over this broker's clock has
//!    grown, which shows the pause before the step.
//! 2. Within one of its runs, a peer's uptime **measures** a pause, however the wall clocks have been set. A core
//!    broker also states the pauses that it has measured itself, because both may have been paused. While the two were
//!    apart, a forward step of its wall clock counts as such a pause too.
//! 3. A pause breaks all links. If the first core broker afterwards cannot measure it, its wall clock has to agree with
//!    this broker's or with that of the last peer. Otherwise the pause can have had any length.
//! 4. Nothing counts before the first peer or the first confirmed subscription, because many devices boot with a slow
//!    clock. For the same reason, rule 3 applies to the first peer of a run only if the caller asks for that.

use super::wall_clock::MAX_CLOCK_SKEW;
use crate::envelope::Clocks;
use crate::{BrokerId, EventId, Time};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// The length of a pause that nothing limits. A longer step has set the clock.
const UNKNOWN_LENGTH: Duration = Duration::from_hours(365 * 24);
/// The steps that may be pauses. A shorter one is noise.
const STEPS: Range<Duration> = Duration::from_secs(1)..UNKNOWN_LENGTH;
/// A peer states the time in whole seconds, so its lead may grow by this much without a pause.
pub(crate) const LEAD_TOLERANCE: Duration = Duration::from_secs(2);
/// The time by which the handling of a statement may vary.
const JITTER: Duration = Duration::from_millis(250);
/// Two clocks that nothing corrects drift apart by at most one part in this many.
const DRIFT_DIVISOR: u32 = 5_000;
/// Beyond this number, the shortest pause counts as part of the next.
const MAX_PAUSES: usize = 8;
/// The most peers whose leads are remembered.
const MAX_LEADS: usize = 65_536;

/// See the [module documentation](self). An offset is the microseconds by which a clock is ahead of the broker's time.
#[derive(Debug, Default)]
pub(crate) struct Pauses {
    /// Oldest first, each with its margin of error.
    pauses: Vec<Pause>,
    /// The sum of those that the uptimes of peers have measured. The other signs can be wrong, and must not explain a
    /// later lead.
    measured: Duration,
    /// The sum that this broker states. It omits the pauses that peers have stated, or they would come back from there.
    stated: Duration,
    /// The offset of the machine's wall clock. `None` until the driver has set it.
    own_offset: Option<i64>,
    start_offset: Option<i64>,
    /// Whether the time of the first peer has differed from that of the start.
    is_start_doubted: bool,
    /// The highest recent offset of a new peer's wall clock, plus the pauses since.
    peer_offset: Option<i64>,
    leads: BTreeMap<BrokerId, Lead>,
    last_contact: Contact,
    /// See rule 4.
    is_counting: bool,
    /// Whether the broker has been without any link since the last statement.
    was_isolated: bool,
}

#[derive(Clone, Copy, Debug)]
struct Pause {
    /// The time at which it was noticed.
    at: Time,
    length: Duration,
    /// Whether it is only the error of a measurement, which the margins of requests cover.
    is_error: bool,
}

/// The clocks at a peer's last statement.
#[derive(Clone, Copy, Debug)]
struct Lead {
    at: Time,
    /// The incarnation of the peer.
    run: u64,
    /// The offset of its uptime, minus the measured pauses until then.
    uptime: i128,
    /// The pauses that it has stated.
    paused: Duration,
    /// The time of its wall clock at which its uptime was zero.
    started: Duration,
    /// Whether it has been unreachable since.
    was_absent: bool,
    own_offset: Option<i64>,
}

/// The offsets of the wall clocks at the last statement of any peer, minus the measured pauses until then.
#[derive(Clone, Copy, Debug, Default)]
struct Contact {
    at: Time,
    /// Before the first statement, this is the offset at the start.
    own: Option<i128>,
    peer: Option<i128>,
}

/// The clocks in a peer's statement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sighting {
    /// The id of the frame, which names the peer and its run.
    pub(crate) id: EventId,
    pub(crate) clocks: Clocks,
    /// The longest time that the statement has taken.
    pub(crate) transit: Duration,
    pub(crate) is_from_leaf: bool,
}

fn offset_of(time: Duration, now: Time) -> i128 {
    time.as_micros() as i128 - i128::from(now.0)
}

fn excess(later: i128, earlier: i128) -> Duration {
    Duration::from_micros((later - earlier).clamp(0, u64::MAX.into()) as u64)
}

impl Sighting {
    fn tolerance(&self) -> Duration {
        LEAD_TOLERANCE + self.transit
    }

    fn wall_offset(&self, now: Time) -> i128 {
        offset_of(Duration::from_secs(self.clocks.wall), now)
    }

    /// The time of the peer's wall clock at which its uptime was zero. It moves with each step of that clock.
    fn started(&self) -> Duration {
        Duration::from_secs(self.clocks.wall).saturating_sub(self.clocks.uptime.unwrap_or_default())
    }

    /// Whether the peer's wall clock has an offset. A leaf whose clock is not set agrees with none.
    fn agrees_with(&self, offset: i128, now: Time) -> bool {
        self.clocks.wall > 0 && self.wall_offset(now).abs_diff(offset) <= self.tolerance().as_micros()
    }
}

impl Pauses {
    /// Notes that a subscription has been confirmed, and so is owed the events of a later pause.
    pub(crate) fn note_confirmation(&mut self) {
        self.is_counting = true;
    }

    /// Whether a subscription has been confirmed, or a peer has stated its time.
    pub(crate) fn is_counting(&self) -> bool {
        self.is_counting
    }

    /// Notes that the broker has had no link, or a leaf no path.
    pub(crate) fn note_isolation(&mut self) {
        self.was_isolated = true;
    }

    /// Notes that a core broker has become unreachable.
    pub(crate) fn note_absence(&mut self, broker: BrokerId) {
        self.leads.entry(broker).and_modify(|lead| lead.was_absent = true);
    }

    /// Whether a peer has stated a credible time in this run.
    pub(crate) fn has_met_peer(&self) -> bool {
        self.last_contact.peer.is_some()
    }

    /// Whether the machine may have been paused before the first peer, in this run or in an earlier one.
    pub(crate) fn is_start_doubted(&self) -> bool {
        self.is_start_doubted
    }

    /// Applies rule 1 to a new offset of the machine's wall clock.
    pub(super) fn on_own_clock(&mut self, offset: i64, now: Time) {
        self.start_offset.get_or_insert(offset);
        let earlier = self.own_offset.replace(offset);
        let Some(earlier) = earlier.filter(|_| self.is_counting) else {
            self.last_contact.own = Some(offset.into());
            return;
        };
        // A step that only catches up with a peer has counted already, or is a correction.
        let step = excess(offset.into(), self.peer_offset.map_or(earlier, |peer| peer.max(earlier)).into());
        if STEPS.contains(&step) {
            self.push(step, now);
            self.advance_peer_offset(step);
        }
    }

    /// Applies the rules to a peer's statement. Returns whether it has shown a pause that a margin does not cover.
    /// `doubts_start` applies rule 3 to the first peer.
    pub(crate) fn compare(&mut self, peer: Sighting, doubts_start: bool, now: Time) -> bool {
        let before = self.missed_since(now);
        if self.leads.is_empty() && !self.has_met_peer() {
            self.is_start_doubted = self.start_offset.is_some_and(|start| !peer.agrees_with(start.into(), now));
        }
        let is_witness = match self.leads.get(&peer.id.origin).filter(|it| it.run == peer.id.incarnation) {
            Some(&earlier) => self.compare_uptime(peer, earlier, now),
            None => {
                let is_witness = self.judge_new_peer(peer, doubts_start, now);
                self.compare_wall_clock(peer, now);
                is_witness
            }
        };
        self.note_lead(peer, now);
        if is_witness {
            let measured = self.measured.as_micros() as i128;
            let own = self.own_offset.map(|offset| i128::from(offset) - measured);
            self.last_contact = Contact { at: now, own, peer: Some(peer.wall_offset(now) - measured) };
            self.was_isolated = false;
        }
        self.is_counting = true;
        self.missed_since(now) > before
    }

    /// Applies rule 3. Returns false for a leaf with another time, which is more likely to be wrong than this broker.
    fn judge_new_peer(&mut self, peer: Sighting, doubts_start: bool, now: Time) -> bool {
        // Release 0.1.7 states no uptime, so it would be new each time.
        if !self.was_isolated || peer.clocks.uptime.is_none() || self.own_offset.is_none() {
            return true;
        }
        let Contact { at, own, peer: last_peer } = self.last_contact;
        let drifted = Sighting { transit: peer.transit + now.since(at) / DRIFT_DIVISOR, ..peer };
        let mut earlier = own.into_iter().chain(last_peer);
        let agrees = earlier.any(|it| drifted.agrees_with(it + self.measured.as_micros() as i128, now));
        if !agrees && !peer.is_from_leaf && (self.has_met_peer() || doubts_start) {
            self.push(UNKNOWN_LENGTH, now);
        } else if self.is_counting {
            // The wall clocks are too coarse to show a short pause.
            self.push_error(peer.tolerance(), now);
        }
        agrees || !peer.is_from_leaf
    }

    /// Applies rule 1 to a new peer. The first one is compared with the machine's clock.
    fn compare_wall_clock(&mut self, peer: Sighting, now: Time) {
        let Ok(offset) = i64::try_from(peer.wall_offset(now)) else { return };
        let own = self.own_offset.map(i128::from);
        let earlier = match self.peer_offset {
            // Devices often have slow clocks, so the time of a leaf counts only if it is ahead of all others.
            _ if peer.is_from_leaf && self.peer_offset.max(self.own_offset).is_none_or(|it| offset <= it) => return,
            Some(earlier) => [Some(earlier.into()), None],
            // The machine's clock may have been turned back during the pause.
            None if self.is_counting => [own, self.last_contact.own.max(own)],
            None => [None, None],
        };
        // A slightly earlier time may only have been delayed.
        if self.peer_offset.is_none_or(|it| it < offset || it.abs_diff(offset) > MAX_CLOCK_SKEW) {
            self.peer_offset = Some(offset);
        }
        let growths = earlier.into_iter().flatten().map(|it| excess(offset.into(), it));
        if let Some(growth) = growths.filter(|it| (peer.tolerance()..UNKNOWN_LENGTH).contains(it)).max() {
            self.push(growth + peer.tolerance(), now);
            if !peer.is_from_leaf {
                self.state(growth);
            }
        }
    }

    /// Applies rule 2, as far as no pause explains the lead yet. Returns false if the peer has been paused for longer.
    fn compare_uptime(&mut self, peer: Sighting, earlier: Lead, now: Time) -> bool {
        let Some(uptime) = self.uptime_offset(peer, now) else { return true };
        let shared = self.pause_of_peer(peer, earlier).as_micros() as i128;
        let growth = excess(uptime + shared, earlier.uptime).min(UNKNOWN_LENGTH);
        // Between the frequent statements of a connected broker, the delays of the network would add up.
        let noise = JITTER + peer.transit + now.since(earlier.at) / DRIFT_DIVISOR;
        if growth > peer.tolerance().max(noise) && !self.is_own_clock_right(&earlier, peer, now) {
            let measured = growth.min(excess(uptime, earlier.uptime));
            self.push(growth + peer.transit, now);
            self.measured = self.measured.saturating_add(measured);
            self.state(measured);
            self.advance_peer_offset(measured);
        } else if growth > noise || self.was_isolated && !growth.is_zero() {
            // The wall clocks are too coarse to refute a short pause.
            self.push_error(growth.min(2 * peer.tolerance()) + peer.transit, now);
        }
        excess(earlier.uptime, uptime + shared) <= peer.tolerance()
    }

    /// The time for which a core broker may have been paused since an earlier statement.
    fn pause_of_peer(&self, peer: Sighting, earlier: Lead) -> Duration {
        let stated = peer.clocks.paused.saturating_sub(earlier.paused);
        let step = peer.started().saturating_sub(earlier.started);
        let may_be_pause =
            (self.was_isolated || earlier.was_absent) && (LEAD_TOLERANCE..UNKNOWN_LENGTH).contains(&step);
        match peer.is_from_leaf {
            true => Duration::ZERO,
            false if may_be_pause => stated.max(step),
            false => stated,
        }
    }

    fn uptime_offset(&self, peer: Sighting, now: Time) -> Option<i128> {
        Some(offset_of(peer.clocks.uptime?, now) - self.measured.as_micros() as i128)
    }

    fn note_lead(&mut self, peer: Sighting, now: Time) {
        let Some(uptime) = self.uptime_offset(peer, now) else { return };
        let lead = Lead {
            at: now,
            run: peer.id.incarnation,
            uptime,
            paused: peer.clocks.paused,
            started: peer.started(),
            was_absent: false,
            own_offset: self.own_offset,
        };
        self.leads.insert(peer.id.origin, lead);
        if self.leads.len() > MAX_LEADS {
            self.leads.pop_first();
        }
    }

    /// Whether the wall clock was not set since an earlier statement, and still agrees with the peer's. It has then
    /// missed nothing, so that statement was only delayed.
    fn is_own_clock_right(&self, earlier: &Lead, peer: Sighting, now: Time) -> bool {
        let Some((own, before)) = self.own_offset.zip(earlier.own_offset) else { return false };
        u128::from(own.abs_diff(before)) <= peer.tolerance().as_micros() && peer.agrees_with(own.into(), now)
    }

    fn state(&mut self, length: Duration) {
        self.stated = self.stated.saturating_add(length);
    }

    /// Keeps a step of the wall clock from counting a pause again.
    fn advance_peer_offset(&mut self, length: Duration) {
        self.peer_offset = self.peer_offset.map(|peer| peer.saturating_add(length.as_micros() as i64));
    }

    /// Records a pause that has ended.
    fn push(&mut self, length: Duration, now: Time) {
        self.insert(Pause { at: now, length, is_error: false });
    }

    /// Records a pause that is too short to be certain.
    fn push_error(&mut self, length: Duration, now: Time) {
        self.insert(Pause { at: now, length, is_error: true });
    }

    fn insert(&mut self, pause: Pause) {
        self.pauses.push(pause);
        let older = self.pauses.iter().take(MAX_PAUSES).enumerate().filter(|_| self.pauses.len() > MAX_PAUSES);
        if let Some((place, _)) = older.min_by_key(|(_, it)| (!it.is_error, it.length)) {
            let merged = self.pauses.remove(place);
            let next = &mut self.pauses[place];
            // Errors must not add up over many reconnections.
            next.length = match merged.is_error {
                true => merged.length.max(next.length),
                false => (merged.length + next.length).min(UNKNOWN_LENGTH),
            };
        }
    }

    /// The sum of the pauses that a core broker states.
    pub(crate) fn stated(&self) -> Duration {
        self.stated
    }

    /// The time that pauses can have hidden from the broker's clock since a moment.
    pub(crate) fn paused_since(&self, time: Time) -> Duration {
        self.pauses.iter().filter(|pause| time <= pause.at).map(|pause| pause.length).sum()
    }

    /// The part of it that a request of that moment has to be repeated for.
    pub(crate) fn missed_since(&self, time: Time) -> Duration {
        self.pauses.iter().filter(|pause| time <= pause.at && !pause.is_error).map(|pause| pause.length).sum()
    }

    /// The least time that has passed on the broker's clock during an age. Clock rates differ by far less than 1 %.
    pub(crate) fn least_elapsed(&self, age: Duration, now: Time) -> Duration {
        let deduct = |age: Duration, pause: &Pause| age.saturating_sub(pause.length).max(age.min(now.since(pause.at)));
        self.pauses.iter().rev().fold(age - age / 100, deduct)
    }
}

#[cfg(test)]
mod tests;
