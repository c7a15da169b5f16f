//! For how long a broker is waited for that does not answer.
//!
//! Whoever has let a wait run out is not waited for again before it answers, whatever it does meanwhile. If it goes
//! away before that, it has the rest of its time when it is back, be it in another life: who begins one life after the
//! other wins nothing by it. A [stranger](Patience::meet) gets no time before its first answer: who comes under one
//! name after the other wins nothing either.

use crate::{BrokerId, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Brokers that are remembered; beyond, one is forgotten for each.
const MOST: usize = 65_536;

/// What is known of the brokers that something has waited for. Most of them have answered.
#[derive(Debug, Default)]
pub(crate) struct Patience {
    silent: BTreeMap<BrokerId, Left>,
    /// The next wait for these may last as long as any.
    answered: BTreeSet<BrokerId>,
}

/// For how long a broker is still waited for.
#[derive(Clone, Copy, Debug)]
enum Left {
    /// Until then.
    Until(Time),
    /// So long when it is back.
    Away(Duration),
}

impl Patience {
    /// Something waits for a broker until `end` at most. Gives until when it is waited for: the earliest such end.
    pub(crate) fn wait_for(&mut self, broker: BrokerId, now: Time, end: Time) -> Time {
        let until = match self.silent.get(&broker) {
            None => end,
            Some(&Left::Until(until)) => end.min(until),
            Some(&Left::Away(left)) => end.min(now + left),
        };
        self.remember(broker, Left::Until(until));
        until
    }

    /// A broker has come while others are at work. If it is a stranger, nothing waits for it before it has answered.
    pub(crate) fn meet(&mut self, broker: BrokerId, now: Time) {
        if !self.silent.contains_key(&broker) && !self.answered.contains(&broker) {
            self.remember(broker, Left::Until(now));
        }
    }

    fn remember(&mut self, broker: BrokerId, left: Left) {
        self.answered.remove(&broker);
        if self.silent.len() >= MOST && !self.silent.contains_key(&broker) {
            self.silent.pop_first();
        }
        self.silent.insert(broker, left);
    }

    /// A broker has gone away.
    pub(crate) fn leave(&mut self, broker: BrokerId, now: Time) {
        if let Some(left) = self.silent.get_mut(&broker)
            && let Left::Until(until) = *left
        {
            *left = Left::Away(until.since(now));
        }
    }

    /// A broker has answered.
    pub(crate) fn answered(&mut self, broker: BrokerId) {
        self.silent.remove(&broker);
        if self.answered.len() >= MOST && !self.answered.contains(&broker) {
            self.answered.pop_first();
        }
        self.answered.insert(broker);
    }

    /// Whether a broker is not waited for any more.
    pub(crate) fn is_over(&self, broker: BrokerId, now: Time) -> bool {
        self.silent.get(&broker).is_some_and(|left| match left {
            Left::Until(until) => *until <= now,
            Left::Away(left) => left.is_zero(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_is_waited_for_once_until_it_answers() {
        let (broker, mut patience) = (BrokerId(1), Patience::default());
        assert_eq!(patience.wait_for(broker, Time(0), Time(5)), Time(5));
        assert_eq!(patience.wait_for(broker, Time(1), Time(9)), Time(5));
        assert_eq!([4, 5].map(|now| patience.is_over(broker, Time(now))), [false, true]);
        patience.answered(broker);
        assert!(!patience.is_over(broker, Time(5)));
        assert_eq!(patience.wait_for(broker, Time(6), Time(9)), Time(9));
    }

    #[test]
    fn the_time_that_a_broker_is_away_does_not_count_and_what_was_before_does() {
        let (broker, mut patience) = (BrokerId(1), Patience::default());
        patience.wait_for(broker, Time(0), Time(5));
        patience.leave(broker, Time(3));
        assert!(!patience.is_over(broker, Time(100)));
        assert_eq!(patience.wait_for(broker, Time(100), Time(105)), Time(102));
        patience.leave(broker, Time(102));
        assert!(patience.is_over(broker, Time(200)));
        assert_eq!(patience.wait_for(broker, Time(200), Time(205)), Time(200));
    }

    #[test]
    fn a_stranger_is_waited_for_after_its_first_answer() {
        let (broker, mut patience) = (BrokerId(1), Patience::default());
        patience.meet(broker, Time(1));
        assert_eq!(patience.wait_for(broker, Time(1), Time(6)), Time(1));
        patience.answered(broker);
        patience.meet(broker, Time(2));
        assert_eq!(patience.wait_for(broker, Time(2), Time(7)), Time(7));
    }

    #[test]
    fn invented_brokers_take_no_memory_for_ever() {
        let mut patience = Patience::default();
        (0..2 * MOST as u64).for_each(|id| _ = patience.wait_for(BrokerId(id), Time(0), Time(0)));
        assert_eq!(patience.silent.len(), MOST);
    }
}
