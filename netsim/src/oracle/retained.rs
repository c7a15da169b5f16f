//! The oracle for retained messages.
//!
//! 1. A gateway that has acknowledged a message serves that message or a later one.
//! 2. In a converged network all maps are equal. Each topic has its latest acknowledged message that a map or a log
//!    has kept, or a later one without a receipt. A deleted message stays deleted.
//!
//! With a wrong clock, either of two concurrent messages may win. A message still replaces the one that its own broker
//! has, so it wins against all those from before the last convergence.

use crate::oracle::{Checked, require};
use std::collections::BTreeMap;

/// The content of a map: the publication number of each topic's message.
pub(crate) type Map = BTreeMap<String, usize>;

/// A retained message or a deletion.
#[derive(Debug)]
struct Write {
    topic: String,
    is_deletion: bool,
    /// Whether its broker had a map.
    is_at_gateway: bool,
    /// The brokers whose maps have stored it or a later message, each with the moment at which that was known.
    stored_at: BTreeMap<usize, u64>,
}

/// All retained messages, by publication number.
#[derive(Debug, Default)]
pub(crate) struct RetainedOracle {
    writes: BTreeMap<usize, Write>,
    /// All maps have seen the publications below this number, and no log has gone back since.
    converged: usize,
    pub(crate) has_wrong_clock: bool,
}

impl RetainedOracle {
    pub(crate) fn publish(&mut self, number: usize, topic: &str, is_deletion: bool, is_at_gateway: bool) {
        let write = Write { topic: topic.into(), is_deletion, is_at_gateway, stored_at: BTreeMap::new() };
        self.writes.insert(number, write);
    }

    /// Notes that a message has expired, which makes it a deletion.
    pub(crate) fn expire(&mut self, number: usize) {
        if let Some(write) = self.writes.get_mut(&number) {
            write.is_deletion = true;
        }
    }

    pub(crate) fn refused(&mut self, number: usize) {
        self.writes.remove(&number);
    }

    /// Records a receipt. Returns the topic if a gateway has retained the publication.
    pub(crate) fn acknowledged(&mut self, number: usize, host: usize, moment: u64) -> Option<&str> {
        let write = self.writes.get_mut(&number).filter(|write| write.is_at_gateway)?;
        write.stored_at.insert(host, moment);
        Some(&write.topic)
    }

    /// Checks that a map has a message, or one that may replace it.
    pub(crate) fn check_has(&self, map: &Map, number: usize) -> Checked {
        let Some(write) = self.writes.get(&number) else { return Ok(()) };
        let oldest = match self.has_wrong_clock {
            false => number,
            true if write.is_at_gateway && self.converged <= number => self.converged,
            true => 0,
        };
        let mut candidates = self.writes.range(oldest..).filter(|(_, it)| it.topic == write.topic);
        match map.get(&write.topic) {
            Some(found) => require(candidates.any(|(it, _)| it == found), "serves an outdated retained message"),
            None => require(candidates.any(|(_, it)| it.is_deletion), "lacks an acknowledged retained message"),
        }
    }

    /// Checks rule 2 for one map. `is_logged` says whether a publication is acknowledged and still in its source's log.
    pub(crate) fn check(&self, map: &Map, other: &Map, is_logged: impl Fn(usize) -> bool) -> Checked {
        let mut kept = self.writes.iter().filter(|(number, it)| !it.stored_at.is_empty() || is_logged(**number));
        kept.try_for_each(|(number, _)| self.check_has(map, *number))?;
        require(map == other, "disagrees with another broker on the retained messages")
    }

    /// Notes that a broker's map has passed the check, after this many publications.
    pub(crate) fn converge(&mut self, host: usize, map: &Map, publications: usize, moment: u64) {
        self.converged = publications;
        for (number, write) in &mut self.writes {
            if !write.stored_at.is_empty() || map.get(&write.topic) == Some(number) {
                write.stored_at.entry(host).or_insert(moment);
            }
        }
    }

    /// Notes that a broker has lost everything that it stored from a moment on.
    pub(crate) fn roll_back(&mut self, host: usize, since: u64) {
        self.converged = 0;
        for write in self.writes.values_mut() {
            write.stored_at.retain(|at, moment| *at != host || *moment < since);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outdated_missing_or_disputed_message_is_a_violation() {
        let (mut oracle, map) = (RetainedOracle::default(), |number| Map::from([("t".into(), number)]));
        for number in 1..=3 {
            oracle.publish(number, "t", false, true);
        }
        oracle.acknowledged(2, 0, 10);
        let check = |oracle: &RetainedOracle, own: Map| oracle.check(&own, &map(2), |_| false);
        assert_eq!(check(&oracle, map(2)), Ok(()));
        for (own, expected) in [(map(1), "outdated"), (Map::new(), "lacks"), (map(3), "disagrees")] {
            assert!(check(&oracle, own).unwrap_err().contains(expected), "{expected}");
        }
        oracle.publish(4, "t", true, true);
        oracle.acknowledged(4, 0, 20);
        assert!(check(&oracle, map(2)).unwrap_err().contains("outdated"));
        oracle.roll_back(0, 15);
        assert_eq!(check(&oracle, map(2)), Ok(()), "the deletion is lost with its only copy");
    }
}
