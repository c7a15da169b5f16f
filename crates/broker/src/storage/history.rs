//! The incarnations that wrote this log, and the ranges of it that are lost.

use crate::Position;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The most incarnations, and the most lost ranges, that are remembered.
const MAX_RECORDS: usize = 4_096;

/// Part of each checkpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History {
    pub(crate) incarnations: BTreeMap<u64, Incarnation>,
    /// Lost ranges: from the last position before each to the last one in it.
    pub(crate) gaps: BTreeMap<Position, Position>,
}

/// One run of the broker that wrote to the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Incarnation {
    /// The number of its last entry.
    pub(crate) last: u64,
    /// The broker's total downtime before it.
    pub(crate) downtime: Duration,
}

impl History {
    /// Records an entry. `downtime` is the broker's total downtime so far.
    pub(super) fn note_entry(&mut self, at: Position, downtime: Duration) {
        self.incarnations.entry(at.incarnation).or_insert(Incarnation { last: 0, downtime }).last = at.number;
        if self.incarnations.len() > MAX_RECORDS {
            self.incarnations.pop_first();
        }
    }

    /// Records a lost range.
    pub(super) fn note_gap(&mut self, after: Position, until: Position) {
        let end = self.gaps.entry(after).or_insert(until);
        *end = until.max(*end);
        if self.gaps.len() > MAX_RECORDS {
            self.gaps.pop_first();
        }
    }

    /// The broker's total downtime before it wrote an entry, or a later value if that is not known.
    pub(super) fn downtime_before(&self, at: Position) -> Option<Duration> {
        self.incarnations.range(at.incarnation..).next().map(|(_, incarnation)| incarnation.downtime)
    }
}
