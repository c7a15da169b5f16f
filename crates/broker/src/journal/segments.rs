//! Remembers where the log has entries of some kind, so that the deletion of other entries is not reported as a loss.

use crate::Position;
use crate::envelope::PositionKind;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The last entry of one kind before each checkpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastEntries {
    pub(crate) last: Position,
    by_segment_end: BTreeMap<Position, Position>,
    /// Whether the next entry begins a segment. The previous one then ends just before it.
    is_at_checkpoint: bool,
}

impl LastEntries {
    /// Records a checkpoint, and forgets the segments before the last deleted one.
    pub(super) fn note_checkpoint(&mut self, evicted_upto: Position) {
        self.is_at_checkpoint = self.last.is_set();
        self.by_segment_end = self.by_segment_end.split_off(&evicted_upto);
    }

    /// Records the next entry of the log.
    pub(super) fn note_entry(&mut self, at: Position, is_of_kind: bool) {
        if std::mem::take(&mut self.is_at_checkpoint) {
            self.by_segment_end.insert(super::before(at), self.last);
        }
        if is_of_kind {
            self.last = at;
        }
    }

    /// Records that no such entry precedes a position, if there has been none. Those segments have no rows of their own.
    pub(super) fn note_first(&mut self, at: Position) {
        if self.last.is_unset() {
            self.by_segment_end.insert(super::before(at), self.last);
        }
    }

    /// The last such entry in the older half of the segments.
    pub(crate) fn middle(&self) -> Position {
        self.by_segment_end.values().nth(self.by_segment_end.len() / 2).copied().unwrap_or_default()
    }

    /// Whether a segment that ends by `until` has such an entry after `after`.
    pub(super) fn has_sealed_between(&self, after: Position, until: Position) -> bool {
        self.by_segment_end.range(..=until).next_back().is_some_and(|(_, last)| after < *last)
    }

    /// Whether such an entry may lie after `after` and up to `until`.
    pub(crate) fn may_lie_between(&self, after: Position, until: Position) -> bool {
        after < self.by_segment_end.range(until..).next().map_or(self.last, |(_, last)| *last)
    }
}
