//! Remembers where the log has entries of some kind, so that the deletion of other entries is not reported as a loss.

use crate::Position;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The last entry of one kind before each checkpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastEntries {
    pub(crate) last: Position,
    by_segment_end: BTreeMap<Position, Position>,
}

impl LastEntries {
    /// Records the end of a segment, and forgets the segments before the last deleted one.
    pub(super) fn end_segment(&mut self, end: Position, evicted_upto: Position) {
        if self.last != Position::default() {
            self.by_segment_end.insert(end, self.last);
            self.by_segment_end = self.by_segment_end.split_off(&evicted_upto);
        }
    }

    /// Whether such an entry may lie after `after` and up to `until`.
    pub(crate) fn may_lie_between(&self, after: Position, until: Position) -> bool {
        after < self.by_segment_end.range(until..).next().map_or(self.last, |(_, last)| *last)
    }
}
