//! The remaining lifetime of a message that expires.
//!
//! The time that a message states comes from the clock of another machine, so it never makes the message expire. Only
//! an age that brokers have measured does, together with the time for which the client has held up its messages.

use enroute_client_core::conversion::now;
use enroute_filter::{Event, ValueRef};
use enroute_types::attribute::{MQTT_AT, TTL};
use std::num::NonZeroU32;
use std::time::Duration;

/// A message that seems to have expired for longer than this, but has not, was dated by a wrong clock.
const MAX_OVERSHOOT: Duration = Duration::from_secs(60);

/// The measurements of a message's age.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Age {
    /// Its age when the broker delivered it. The broker states none outside a queue, but the brokers on its way have
    /// dropped it if it expired in a log or in the buffer of an offline leaf.
    pub(super) carried: Option<Duration>,
    /// The longest time that it can have waited for the client since.
    pub(super) held_up: Duration,
}

impl Age {
    /// The seconds that remain of a time to live. `None` if the message has expired.
    pub(super) fn remaining(self, ttl: i64, stated: Option<Duration>) -> Option<NonZeroU32> {
        let (ttl, least) = (Duration::from_secs(ttl.try_into().ok()?), self.carried.unwrap_or_default());
        let most = least.saturating_add(self.held_up);
        let age = match stated {
            None => least,
            Some(stated) if self.carried.is_some() => stated.clamp(least, most),
            Some(stated) if stated < ttl || most >= ttl => stated,
            Some(stated) if stated < ttl.saturating_add(MAX_OVERSHOOT) => ttl - Duration::from_secs(1),
            Some(_) => most,
        };
        NonZeroU32::new(ttl.as_secs().saturating_sub(age.as_secs()).try_into().unwrap_or(u32::MAX))
    }
}

/// The age of a message by the time that it states and this machine's clock.
pub(super) fn stated_age(event: &Event) -> Option<Duration> {
    let at = event.get(MQTT_AT).and_then(ValueRef::as_i64)?;
    Some(Duration::from_micros(now().saturating_sub(at).max(0).unsigned_abs()))
}

/// Whether a message has expired by that age. It is the only one for the messages in a gateway's own memory.
pub(super) fn seems_expired(event: &Event) -> bool {
    let age = Age { carried: stated_age(event), ..Age::default() };
    event.get(TTL).and_then(ValueRef::as_i64).is_some_and(|ttl| age.remaining(ttl, None).is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remaining(carried: Option<u64>, held_up: u64, stated: u64) -> Option<u32> {
        let age = Age { carried: carried.map(Duration::from_secs), held_up: Duration::from_secs(held_up) };
        age.remaining(100, Some(Duration::from_secs(stated))).map(NonZeroU32::get)
    }

    #[test]
    fn a_queue_s_age_overrules_any_clock() {
        assert_eq!([0, 30, 7_200].map(|stated| remaining(Some(30), 0, stated)), [Some(70); 3]);
        assert_eq!(remaining(Some(100), 0, 0), None);
    }

    #[test]
    fn a_live_message_is_delivered_whatever_time_it_states() {
        assert_eq!([0, 30, 101, 7_200].map(|stated| remaining(None, 0, stated)), [100, 70, 1, 100].map(Some));
    }

    #[test]
    fn a_message_expires_while_its_client_stalls() {
        assert_eq!([remaining(None, 200, 150), remaining(Some(30), 200, 150)], [None; 2]);
        assert_eq!([remaining(None, 200, 40), remaining(Some(30), 200, 40)], [Some(60); 2]);
    }
}
