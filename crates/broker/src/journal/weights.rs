//! Estimates of the bytes that wait, from which retention decides whose backlog is too large.
//!
//! No entry records them. A checkpoint has them in a block that release 0.1.7 ignores, and recovery adds the entries after
//! it. A running broker deducts the exact size of each acknowledged event. Recovery knows only their number, and a
//! checkpoint may lack the block, so a backlog's size can be **rough**. It is counted again before that costs any event.

use super::{Journal, Ledger, LogRecord, Subscription};
use crate::Position;
use enroute_filter::Event;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The usual size of an entry besides its event.
const ENTRY_OVERHEAD_BYTES: u64 = 32;
/// The mean of fewer events says too little about a larger backlog.
const MIN_SAMPLES: u64 = 64;

/// The size that an event counts for.
pub(crate) fn event_size(event: &Event) -> u64 {
    ENTRY_OVERHEAD_BYTES + event.as_bytes().len() as u64
}

/// The same, with the names that it has as a message of a set.
pub(crate) fn message_size(event: &Event, names: &[Arc<str>]) -> u64 {
    event_size(event) + names.iter().map(|name| 1 + name.len() as u64).sum::<u64>()
}

/// The size that an entry counts for.
pub(crate) fn entry_size(record: &LogRecord, event: Option<&Event>) -> u64 {
    let names = if let LogRecord::SetMessage(message) = record { &message.matched[..] } else { &[] };
    event.map_or(0, |event| message_size(event, names))
}

/// The greatest size to which the larger owners can be cut, so that all fit into a budget.
pub(crate) fn fair_level(mut sizes: Vec<u64>, budget: u64) -> u64 {
    sizes.sort_unstable();
    let mut left = budget;
    for (index, &size) in sizes.iter().enumerate() {
        let share = left / (sizes.len() - index) as u64;
        if share < size {
            return share;
        }
        left -= size;
    }
    budget
}

/// Some events and their total size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Weight {
    pub(crate) events: u64,
    pub(crate) bytes: u64,
}

impl Weight {
    pub(crate) fn add(&mut self, bytes: u64) {
        self.events += 1;
        self.bytes += bytes;
    }

    /// Adds an event of a backlog with `waiting` events, if the size of some is unknown.
    fn sample(&mut self, bytes: u64, waiting: u64) {
        if self.events < waiting {
            self.add(bytes);
        }
    }

    /// Removes events of the mean size, until no more than `waiting` are left.
    fn shrink_to(&mut self, waiting: u64) {
        if waiting < self.events {
            *self = Weight { events: waiting, bytes: self.scaled_to(waiting) };
        }
    }

    /// Removes events of a known size from a backlog with `waiting` events, unless they may never have been added.
    fn remove(&mut self, removed: Weight, waiting: u64) {
        if self.events >= waiting {
            self.events = self.events.saturating_sub(removed.events);
            self.bytes = if self.events == 0 { 0 } else { self.bytes.saturating_sub(removed.bytes) };
        }
    }

    /// The size of a backlog with this many events.
    fn estimate(self, waiting: u64) -> u64 {
        if self.events >= waiting.clamp(1, MIN_SAMPLES) { self.scaled_to(waiting) } else { self.bytes }
    }

    fn scaled_to(self, events: u64) -> u64 {
        (self.bytes as f64 * events as f64 / self.events.max(1) as f64).round() as u64
    }
}

/// The sizes of one subscription.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Weights {
    pub(crate) backlog: Weight,
    /// Whether events have been deducted from that by their mean size.
    pub(super) is_rough: bool,
    pub(crate) dead_letters: Weight,
    /// The entry of its last dead letter, if that is known.
    pub(crate) last_dead_letter: Option<Position>,
    /// The number of its dead letters whose notices another subscription of this broker has stored.
    pub(crate) taken_dead_letters: u64,
}

impl Subscription {
    pub(crate) fn backlog_bytes(&self) -> u64 {
        self.weights.backlog.estimate(self.waiting)
    }

    /// Whether the size of its backlog may be far off.
    pub(crate) fn has_rough_size(&self) -> bool {
        self.weights.is_rough || self.weights.backlog.events < self.waiting
    }

    /// Notes that its size may include events which the log no longer has.
    pub(super) fn doubt_size(&mut self) {
        self.weights.is_rough = self.waiting > 0;
    }

    /// Learns from an event of its backlog, if the size of some is unknown.
    fn sample_backlog(&mut self, bytes: u64) {
        self.weights.is_rough = self.has_rough_size();
        self.weights.backlog.sample(bytes, self.waiting);
    }

    pub(crate) fn dead_letter_bytes(&self) -> u64 {
        self.weights.dead_letters.estimate(self.details.dead_letters)
    }

    /// Forgets the sizes of the events and dead letters that have gone.
    pub(super) fn shrink_weights(&mut self) {
        self.weights.is_rough =
            self.waiting > 0 && (self.weights.is_rough || self.waiting < self.weights.backlog.events);
        self.weights.backlog.shrink_to(self.waiting);
        self.weights.dead_letters.shrink_to(self.details.dead_letters);
    }
}

/// A leaf's uploadable events in one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Uploadable {
    first: Position,
    bytes: u64,
}

/// The same for all segments that may wait for the upload.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UploadWeights {
    sealed: Vec<Uploadable>,
    #[serde(skip)]
    active: Option<Uploadable>,
}

/// The content of the checkpoint's block.
pub(super) type WeightsBlock = (BTreeMap<Arc<str>, Weights>, UploadWeights);

impl Ledger {
    /// Ends the count of the active segment, and forgets those of the segments that no longer wait.
    pub(super) fn seal_weights(&mut self) {
        let passed = self.uploaded.max(self.evicted_upto);
        self.weights.sealed.extend(self.weights.active.take());
        self.weights.sealed.retain(|segment| passed < segment.first);
    }

    pub(super) fn weights_block(&self) -> WeightsBlock {
        let waiting = self.subscriptions.iter().filter(|(_, it)| it.waiting + it.details.dead_letters > 0);
        (waiting.map(|(name, it)| (name.clone(), it.weights)).collect(), self.weights.clone())
    }

    pub(super) fn restore_weights(&mut self, (subscriptions, upload): WeightsBlock) {
        self.weights = upload;
        for (name, weights) in subscriptions {
            self.change(&name, |subscription| subscription.weights = weights);
        }
    }
}

impl Journal {
    pub(crate) fn sample_backlog(&mut self, name: &str, bytes: u64) {
        self.ledger.change(name, |it| it.sample_backlog(bytes));
    }

    pub(crate) fn sample_dead_letter(&mut self, name: &str, bytes: u64) {
        self.ledger.change(name, |it| it.weights.dead_letters.sample(bytes, it.details.dead_letters));
    }

    /// Sets the size of a backlog that has been counted.
    pub(crate) fn set_counted_weight(&mut self, name: &str, counted: Weight) {
        self.ledger.change(name, |it| it.weights = Weights { backlog: counted, is_rough: false, ..it.weights });
    }

    /// Notes that a part of a backlog is unreadable.
    pub(crate) fn doubt_size(&mut self, name: &str) {
        self.ledger.change(name, Subscription::doubt_size);
    }

    /// Marks a backlog for a count, because its size is rough.
    pub(crate) fn require_count(&mut self, name: &str) {
        self.ledger.change(name, |it| it.details.needs_count = true);
    }

    /// Removes the exact size of the events that a subscription is about to acknowledge.
    pub(crate) fn deduct_acknowledged(&mut self, name: &str, events: Weight) {
        self.ledger.change(name, |it| it.weights.backlog.remove(events, it.waiting));
    }

    /// Removes the exact sizes of the events and dead letters that a subscription is about to lose.
    pub(crate) fn remove_weights(&mut self, name: &str, backlog: Weight, dead_letters: Weight) {
        self.ledger.change(name, |it| {
            it.weights.backlog.remove(backlog, it.waiting);
            it.weights.dead_letters.remove(dead_letters, it.details.dead_letters);
        });
    }

    /// Counts an event of this leaf that may leave its site.
    pub(crate) fn count_uploadable(&mut self, at: Position, event: &Event) {
        self.ledger.weights.active.get_or_insert(Uploadable { first: at, bytes: 0 }).bytes += event_size(event);
    }

    /// The size of those events in the segments that have none up to a position.
    pub(crate) fn uploadable_bytes_after(&self, after: Position) -> u64 {
        let UploadWeights { sealed, active, .. } = &self.ledger.weights;
        sealed.iter().chain(active).filter(|segment| after < segment.first).map(|segment| segment.bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_owners_are_cut_to_one_level() {
        assert_eq!(fair_level(vec![10, 0, 30], 100), 100);
        assert_eq!(fair_level(vec![10, 0, 500], 100), 90);
        assert_eq!(fair_level(vec![80, 10, 500], 100), 45);
        assert_eq!(fair_level(vec![80, 70, 500, 60], 100), 25);
    }

    #[test]
    fn a_few_large_events_do_not_stand_for_a_backlog_of_unknown_ones() {
        let weight = |events| Weight { events, bytes: 1_000 * events };
        assert_eq!([0, 3, 64].map(|known| weight(known).estimate(10_000)), [0, 3_000, 10_000_000]);
        assert_eq!([0, 2, 3].map(|waiting| weight(3).estimate(waiting)), [0, 2_000, 3_000]);
    }
}
