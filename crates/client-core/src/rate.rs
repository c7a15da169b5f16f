//! The number of events that a client may publish per second. It is internal to Enroute's crates.
//!
//! A broker enforces a rate by pausing between a client's batches. A session in the broker's process shares the [`Rate`]
//! with it, so the gateway can also pay for a whole request in advance. No frame reaches a rate, so a remote client
//! cannot do that.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// A client may publish the events of this much time in one burst.
const BURST_WINDOW: Duration = Duration::from_secs(1);
/// The debt of a prepayment slows the other events by at most this factor, and they add to it. A single long pause would
/// also hold up the session's other requests, such as the logins of MQTT clients.
const MAX_SLOWDOWN: u32 = 10;

/// The limit of one client, and the part of it that is used.
#[derive(Debug)]
pub struct Rate(Mutex<State>);

#[derive(Debug)]
struct State {
    per_second: Option<u32>,
    /// The time at which all events so far would have been published at the permitted rate.
    due: Instant,
    is_exempt: bool,
}

/// Events that are charged before they are published. Dropping it refunds the unused ones.
#[derive(Debug)]
pub struct Prepayment<'r> {
    rate: &'r Rate,
    per_second: Option<u32>,
    events: u64,
    used: u64,
}

impl Default for Rate {
    fn default() -> Rate {
        Rate(Mutex::new(State { per_second: None, due: Instant::now(), is_exempt: false }))
    }
}

impl Rate {
    /// Sets the limit. A higher one also pays off a debt sooner.
    pub fn set_limit(&self, per_second: Option<u32>, now: Instant) {
        let mut state = self.0.lock();
        let per_second = per_second.filter(|limit| *limit > 0 && !state.is_exempt);
        let debt = state.due.saturating_duration_since(now);
        let debt = match state.per_second.zip(per_second) {
            Some((old, new)) if new > old => debt.mul_f64(f64::from(old) / f64::from(new)),
            Some(_) => debt,
            None => Duration::ZERO,
        };
        state.due = now + debt;
        state.per_second = per_second;
    }

    /// Removes the limit for good, from a session whose events are all [prepaid](Rate::prepay) at another rate.
    pub fn exempt(&self) {
        let mut state = self.0.lock();
        state.is_exempt = true;
        state.per_second = None;
    }

    /// The events per second, if there is a limit.
    pub fn limit(&self) -> Option<u32> {
        self.0.lock().per_second
    }

    /// Charges events that have been published, and returns the time for which reading must pause.
    pub fn charge(&self, events: u64, now: Instant) -> Duration {
        let mut state = self.0.lock();
        let cost = state.add(events, now);
        state.check(now).err().unwrap_or_default().min(cost * MAX_SLOWDOWN)
    }

    /// Checks that the client is within its rate.
    ///
    /// # Errors
    /// The time after which it will be.
    pub fn check(&self, now: Instant) -> Result<(), Duration> {
        self.0.lock().check(now)
    }

    /// Charges any number of events in advance, if the client is within its rate.
    ///
    /// # Errors
    /// As [`Rate::check`].
    pub fn prepay(&self, events: u64, now: Instant) -> Result<Prepayment<'_>, Duration> {
        let mut state = self.0.lock();
        state.check(now)?;
        Ok(self.add_prepayment(&mut state, events, now))
    }

    /// Charges events that have waited for their turn, whatever the client has published meanwhile. Only this project's
    /// gateway uses it, and it may change.
    pub fn prepay_in_turn(&self, events: u64, now: Instant) -> Prepayment<'_> {
        self.add_prepayment(&mut self.0.lock(), events, now)
    }

    fn add_prepayment(&self, state: &mut State, events: u64, now: Instant) -> Prepayment<'_> {
        state.add(events, now);
        Prepayment { rate: self, per_second: state.per_second, events, used: 0 }
    }
}

impl State {
    /// Returns the time that the events take at the permitted rate.
    fn add(&mut self, events: u64, now: Instant) -> Duration {
        let cost = self.per_second.map_or(Duration::ZERO, |per_second| Duration::from_secs(events) / per_second);
        self.due = self.due.max(now) + cost;
        cost
    }

    fn check(&self, now: Instant) -> Result<(), Duration> {
        let excess = self.due.saturating_duration_since(now + BURST_WINDOW);
        if excess.is_zero() { Ok(()) } else { Err(excess) }
    }
}

impl Prepayment<'_> {
    /// Sets the number of events that stay charged.
    pub fn set_used(&mut self, events: u64) {
        self.used = events;
    }
}

impl Drop for Prepayment<'_> {
    fn drop(&mut self) {
        let mut state = self.rate.0.lock();
        // If the limit has changed, the debt has shrunk with the higher one.
        let Some((then, now)) = self.per_second.zip(state.per_second) else { return };
        let refund = Duration::from_secs(self.events.saturating_sub(self.used)) / then.max(now);
        state.due = state.due.checked_sub(refund).unwrap_or(state.due);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn limited(per_second: u32) -> (Rate, Instant) {
        let rate = Rate::default();
        let now = Instant::now();
        rate.set_limit(Some(per_second), now);
        (rate, now)
    }

    fn spend(rate: &Rate, events: u64, now: Instant) -> Result<(), Duration> {
        rate.prepay(events, now).map(|mut prepayment| prepayment.set_used(events))
    }

    #[test]
    fn a_prepayment_is_charged_immediately_and_its_unused_part_is_refunded() {
        let (rate, now) = limited(100);
        let mut prepayment = rate.prepay(1_000, now).unwrap();
        assert_eq!(spend(&rate, 1, now), Err(9 * SECOND));
        prepayment.set_used(300);
        drop(prepayment);
        assert_eq!(spend(&rate, 1, now), Err(2 * SECOND));
        assert_eq!(spend(&rate, 1, now + 2 * SECOND), Ok(()));
    }

    #[test]
    fn a_debt_slows_other_events_without_stopping_them() {
        let (rate, now) = limited(100);
        spend(&rate, 100_000, now).unwrap();
        assert_eq!(rate.charge(10, now), SECOND);
        assert_eq!(rate.check(now), Err(Duration::from_millis(999_100)));
    }

    #[test]
    fn prepaid_and_slowed_events_share_one_rate() {
        let (rate, start) = limited(100);
        let mut paused_until = start;
        let mut slowed = 0;
        let mut prepaid = 0;
        for now in (0..100_000).map(|step| start + step * SECOND / 100) {
            if spend(&rate, 500, now).is_ok() {
                prepaid += 500;
            }
            if now >= paused_until {
                slowed += 20;
                paused_until = now + rate.charge(20, now);
            }
        }
        assert!(slowed > 0 && prepaid > 0);
        assert!((100_000..=100_700).contains(&(slowed + prepaid)), "{slowed} {prepaid}");
    }

    #[test]
    fn a_new_limit_never_lengthens_a_debt() {
        let (rate, now) = limited(100);
        spend(&rate, 1_000, now).unwrap();
        for (limit, expected) in [(Some(200), Err(4 * SECOND)), (Some(1), Err(4 * SECOND)), (None, Ok(()))] {
            rate.set_limit(limit, now);
            assert_eq!(rate.check(now), expected);
        }
    }

    #[test]
    fn an_exemption_outlasts_new_rules() {
        let (rate, now) = limited(100);
        rate.exempt();
        rate.set_limit(Some(1), now);
        assert_eq!((rate.limit(), rate.charge(1_000, now)), (None, Duration::ZERO));
    }
}
