//! For how long a broker is waited for that does not answer.
//!
//! Whoever has let a wait run out is not waited for again before it answers, whatever it does meanwhile. If it goes
//! away before that, it has the rest of its time when it is back, be it in another life: who begins one life after the
//! other wins nothing by it. A [stranger](ResponseDeadlines::note_newcomer) gets no time before its first answer: who comes under one
//! name after the other wins nothing either.

use crate::{BrokerId, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Brokers that are remembered; beyond, one is forgotten for each.
const MAX_BROKERS: usize = 65_536;

/// What is known of the brokers that something has waited for. Most of them have answered.
#[derive(Debug, Default)]
pub(crate) struct ResponseDeadlines {
    silent: BTreeMap<BrokerId, Deadline>,
    /// The next wait for these may last as long as any.
    answered: BTreeSet<BrokerId>,
}

/// For how long a broker is still waited for.
#[derive(Clone, Copy, Debug)]
enum Deadline {
    /// Until then.
    Until(Time),
    /// So long when it is back.
    Paused(Duration),
}

impl ResponseDeadlines {
    /// Something waits for a broker until `end` at most. Gives until when it is waited for: the earliest such end.
    pub(crate) fn wait_for(&mut self, broker: BrokerId, now: Time, end: Time) -> Time {
        let until = match self.silent.get(&broker) {
            None => end,
            Some(&Deadline::Until(until)) => end.min(until),
            Some(&Deadline::Paused(left)) => end.min(now + left),
        };
        self.remember(broker, Deadline::Until(until));
        until
    }

    /// A broker has come while others are at work. If it is a stranger, nothing waits for it before it has answered.
    pub(crate) fn note_newcomer(&mut self, broker: BrokerId, now: Time) {
        if !self.silent.contains_key(&broker) && !self.answered.contains(&broker) {
            self.remember(broker, Deadline::Until(now));
        }
    }

    fn remember(&mut self, broker: BrokerId, left: Deadline) {
        self.answered.remove(&broker);
        if self.silent.len() >= MAX_BROKERS && !self.silent.contains_key(&broker) {
            self.silent.pop_first();
        }
        self.silent.insert(broker, left);
    }

    /// A broker has gone away.
    pub(crate) fn pause(&mut self, broker: BrokerId, now: Time) {
        if let Some(left) = self.silent.get_mut(&broker)
            && let Deadline::Until(until) = *left
        {
            *left = Deadline::Paused(until.since(now));
        }
    }

    /// A broker has answered.
    pub(crate) fn answered(&mut self, broker: BrokerId) {
        self.silent.remove(&broker);
        if self.answered.len() >= MAX_BROKERS && !self.answered.contains(&broker) {
            self.answered.pop_first();
        }
        self.answered.insert(broker);
    }

    /// Whether a broker is not waited for any more.
    pub(crate) fn is_overdue(&self, broker: BrokerId, now: Time) -> bool {
        self.silent.get(&broker).is_some_and(|left| match left {
            Deadline::Until(until) => *until <= now,
            Deadline::Paused(left) => left.is_zero(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_is_waited_for_once_until_it_answers() {
        let (broker, mut response_deadlines) = (BrokerId(1), ResponseDeadlines::default());
        assert_eq!(response_deadlines.wait_for(broker, Time(0), Time(5)), Time(5));
        assert_eq!(response_deadlines.wait_for(broker, Time(1), Time(9)), Time(5));
        assert_eq!([4, 5].map(|now| response_deadlines.is_overdue(broker, Time(now))), [false, true]);
        response_deadlines.answered(broker);
        assert!(!response_deadlines.is_overdue(broker, Time(5)));
        assert_eq!(response_deadlines.wait_for(broker, Time(6), Time(9)), Time(9));
    }

    #[test]
    fn the_deadline_pauses_while_a_broker_is_away() {
        let (broker, mut response_deadlines) = (BrokerId(1), ResponseDeadlines::default());
        response_deadlines.wait_for(broker, Time(0), Time(5));
        response_deadlines.pause(broker, Time(3));
        assert!(!response_deadlines.is_overdue(broker, Time(100)));
        assert_eq!(response_deadlines.wait_for(broker, Time(100), Time(105)), Time(102));
        response_deadlines.pause(broker, Time(102));
        assert!(response_deadlines.is_overdue(broker, Time(200)));
        assert_eq!(response_deadlines.wait_for(broker, Time(200), Time(205)), Time(200));
    }

    #[test]
    fn a_newcomer_is_awaited_only_after_its_first_response() {
        let (broker, mut response_deadlines) = (BrokerId(1), ResponseDeadlines::default());
        response_deadlines.note_newcomer(broker, Time(1));
        assert_eq!(response_deadlines.wait_for(broker, Time(1), Time(6)), Time(1));
        response_deadlines.answered(broker);
        response_deadlines.note_newcomer(broker, Time(2));
        assert_eq!(response_deadlines.wait_for(broker, Time(2), Time(7)), Time(7));
    }

    #[test]
    fn invented_brokers_use_limited_memory() {
        let mut response_deadlines = ResponseDeadlines::default();
        (0..2 * MAX_BROKERS as u64).for_each(|id| _ = response_deadlines.wait_for(BrokerId(id), Time(0), Time(0)));
        assert_eq!(response_deadlines.silent.len(), MAX_BROKERS);
    }
}
