//! The invariants of the streams that this broker serves.

use super::Sources;
use crate::common::invariants::{Checked, check_one_read_each, ensure};

impl Sources {
    pub(crate) fn check_invariants(&self) -> Checked {
        for origin in self.streams.origins() {
            let source = &self.streams[origin];
            ensure!(self.serves(origin) || source.events.is_empty(), "{origin:?} has events, but has not begun");
            let positions = source.evicted.map(|it| it.at).into_iter().chain(source.events.iter().map(|it| it.at));
            ensure!(positions.is_sorted_by(|a, b| a < b), "the retained events of {origin:?} are out of order");
            let bytes: usize = source.events.iter().map(|it| it.event.as_bytes().len()).sum();
            ensure!(source.bytes == bytes, "the size of the retained events of {origin:?} is miscounted");
        }
        check_one_read_each(self.reads.values().map(|response| (response.to, response.origin, response.request())))
    }
}
