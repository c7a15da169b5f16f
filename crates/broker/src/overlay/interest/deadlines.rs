//! Limits how long a broker that does not respond can delay others.
//!
//! After one timeout, a broker is not awaited again until it responds. Its deadline pauses while it is away and resumes
//! when it returns, even in a new incarnation, so repeated restarts gain it no time. A
//! [newcomer](ResponseDeadlines::note_newcomer) gets no time before its first response, so changing identities gains
//! none either.

use crate::{BrokerId, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The maximum size of each set. At the limit, a new entry evicts another.
const MAX_BROKERS: usize = 65_536;

/// The brokers that have been awaited, most of which have responded.
#[derive(Debug, Default)]
pub(crate) struct ResponseDeadlines {
    silent: BTreeMap<BrokerId, Deadline>,
    /// The brokers that get the full timeout next time.
    answered: BTreeSet<BrokerId>,
}

/// The remaining time of a silent broker.
#[derive(Clone, Copy, Debug)]
enum Deadline {
    Until(Time),
    /// The broker is away, and has this much time left when it returns.
    Paused(Duration),
}

impl ResponseDeadlines {
    /// Starts waiting for a broker until `end`. Returns the effective deadline, which is earlier if one is already
    /// running.
    pub(crate) fn wait_for(&mut self, broker: BrokerId, now: Time, end: Time) -> Time {
        let until = match self.silent.get(&broker) {
            None => end,
            Some(&Deadline::Until(until)) => end.min(until),
            Some(&Deadline::Paused(left)) => end.min(now + left),
        };
        self.remember(broker, Deadline::Until(until));
        until
    }

    /// Records a broker that has joined a running network. If it is unknown, it is overdue until its first response.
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

    /// Pauses the deadline of a broker that has become unreachable.
    pub(crate) fn pause(&mut self, broker: BrokerId, now: Time) {
        if let Some(left) = self.silent.get_mut(&broker)
            && let Deadline::Until(until) = *left
        {
            *left = Deadline::Paused(until.since(now));
        }
    }

    /// Clears the deadline of a broker that has responded.
    pub(crate) fn answered(&mut self, broker: BrokerId) {
        self.silent.remove(&broker);
        if self.answered.len() >= MAX_BROKERS && !self.answered.contains(&broker) {
            self.answered.pop_first();
        }
        self.answered.insert(broker);
    }

    /// Whether a broker has used up its time.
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
        for id in 0..2 * MAX_BROKERS as u64 {
            response_deadlines.wait_for(BrokerId(id), Time(0), Time(0));
        }
        assert_eq!(response_deadlines.silent.len(), MAX_BROKERS);
    }
}
