//! Decides which exported records may be in flight together. It has no I/O and no clock.
//!
//! Kafka stores or refuses a batch as a whole, and librdkafka continues with the next one. A key therefore keeps its
//! order if all its records in flight are in one batch. The producer sends nothing until it is flushed or a batch is
//! full, so the records of a round that fit into one batch together are in the first batch of their partition.

use crate::export::Ticket;
use std::collections::{HashMap, HashSet};

/// The size of some records, before compression.
#[derive(Clone, Copy, Default)]
pub(super) struct Size {
    pub(super) records: usize,
    pub(super) bytes: usize,
}

/// The hashes of a record's key and of its event's id.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Keyed {
    pub(super) key: u64,
    pub(super) event: u64,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Phase {
    /// The producer has not been flushed.
    #[default]
    Filling,
    /// No key has two records in flight, so other keys need not wait for the end of the round.
    Flowing,
    /// Nothing can join.
    Closed,
}

#[derive(Default)]
pub(super) struct Round {
    phase: Phase,
    in_flight: HashMap<Ticket, Option<Keyed>>,
    keys: HashSet<u64>,
    has_repeated_key: bool,
    /// Everything that has joined.
    total: Size,
}

impl Round {
    pub(super) fn phase(&self) -> Phase {
        self.phase
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Whether the round has had only one record, which therefore shared its batch with no other.
    pub(super) fn is_single(&self) -> bool {
        self.total.records == 1
    }

    pub(super) fn admits(&self, keyed: Option<Keyed>, bytes: usize, batch: Size) -> bool {
        let is_first = keyed.is_none_or(|it| !self.keys.contains(&it.key));
        match self.phase {
            Phase::Filling => is_first || self.total.records < batch.records && self.total.bytes + bytes <= batch.bytes,
            Phase::Flowing => is_first,
            Phase::Closed => false,
        }
    }

    pub(super) fn add(&mut self, ticket: Ticket, keyed: Option<Keyed>, bytes: usize) {
        self.in_flight.insert(ticket, keyed);
        self.has_repeated_key |= keyed.is_some_and(|it| !self.keys.insert(it.key));
        self.total.records = self.total.records.saturating_add(1);
        self.total.bytes = self.total.bytes.saturating_add(bytes);
    }

    /// Records that the batches may have left.
    pub(super) fn seal(&mut self) {
        if self.phase == Phase::Filling {
            self.phase = if self.has_repeated_key { Phase::Closed } else { Phase::Flowing };
        }
    }

    pub(super) fn close(&mut self) {
        self.phase = Phase::Closed;
    }

    /// Removes a record that Kafka has answered.
    pub(super) fn remove(&mut self, ticket: Ticket) -> Option<Keyed> {
        self.seal();
        let keyed = self.in_flight.remove(&ticket)??;
        self.keys.remove(&keyed.key);
        Some(keyed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BATCH: Size = Size { records: 2, bytes: 100 };
    const A: Option<Keyed> = Some(Keyed { key: 1, event: 0 });
    const B: Option<Keyed> = Some(Keyed { key: 2, event: 0 });

    #[test]
    fn a_key_repeats_only_within_one_batch() {
        let mut round = Round::default();
        round.add(0, A, 40);
        assert!(round.admits(A, 60, BATCH) && !round.admits(A, 61, BATCH));
        round.add(1, A, 1);
        assert!(!round.admits(A, 1, BATCH) && round.admits(B, 500, BATCH));
        round.remove(0);
        assert!(!round.admits(A, 1, BATCH));
    }

    #[test]
    fn distinct_keys_do_not_wait_for_each_other() {
        let mut round = Round::default();
        round.add(0, A, 1);
        round.add(1, B, 1);
        round.remove(1);
        assert!(!round.admits(A, 1, BATCH) && round.admits(B, 1, BATCH) && round.admits(None, 1, BATCH));
    }
}
