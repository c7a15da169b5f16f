//! The invariants of the journal.

use super::Journal;
use crate::common::invariants::{Checked, ensure};

impl Journal {
    pub(crate) fn check_invariants(&self) -> Checked {
        ensure!(self.recovered <= self.stored, "the log has gone back behind its recovered end");
        let positions = self.unstored.iter().map(|(at, _)| *at);
        ensure!([self.stored].into_iter().chain(positions).is_sorted(), "the unstored entries are out of order");
        ensure!(self.failed.is_none() || self.unstored.is_empty(), "an action waits for a log that has failed");
        let actions = || self.unstored.iter().map(|(_, action)| action);
        ensure!(
            self.unstored_bytes == actions().map(|it| it.bytes()).sum::<usize>()
                && self.unstored_match_bytes == actions().map(|it| it.match_bytes()).sum::<usize>()
                && self.unstored_published_bytes == actions().map(|it| it.published_bytes()).sum::<usize>(),
            "the size of the unstored entries is miscounted"
        );
        for (set, at) in self.ledger.notes.failed_names.messages() {
            let is_waiting = self.ledger.subscriptions.get(set).is_some_and(|it| !it.acked.has(at));
            ensure!(is_waiting, "failed names of {set} have outlived their message");
        }
        self.check_reads()
    }
}
