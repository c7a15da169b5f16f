//! The invariants of the archive.

use super::{Archive, Item};
use crate::common::invariants::{Checked, ensure};

impl Archive {
    pub(crate) fn check_invariants(&self) -> Checked {
        ensure!(self.covered.is_disjoint(&self.direct), "a source is both covered and direct");
        ensure!(self.neighbours.is_subset(&self.reachable), "a neighbour in the archive's tree is unreachable");
        ensure!(self.reachable.iter().all(|id| self.follows(*id)), "a hub in the archive's tree is not followed");
        let entries = self.tail.items.iter().chain(&self.unstored).map(|item| item.at);
        ensure!([self.tail.after].into_iter().chain(entries).is_sorted(), "the archive's entries are out of order");
        let bytes: usize = self.tail.items.iter().map(Item::bytes).sum();
        ensure!(self.tail.bytes == bytes, "the size of the archive's latest entries is miscounted");
        for Item { entry, .. } in &self.unstored {
            ensure!(
                self.stored_heads.get(&entry.source).is_some_and(|head| *head <= entry.previous),
                "the archive offers an entry of {} before it is stored",
                entry.source
            );
        }
        Ok(())
    }
}
