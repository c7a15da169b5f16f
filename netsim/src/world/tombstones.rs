//! Shows that a scenario has really made a broker forget deletions.

use crate::World;

impl World {
    /// Checks the number of tombstones in a broker's map of retained messages.
    pub(crate) fn expect_tombstones(&mut self, host: usize, count: u64) {
        let found = self.hosts[host].core.as_ref().map(|core| core.status_ext().retained.tombstones);
        if found != Some(count) {
            let found = found.map_or("is down".to_owned(), |found| format!("has {found}"));
            self.complain(format!("{} should have {count} tombstones, but {found}", self.hosts[host].name));
        }
    }
}
