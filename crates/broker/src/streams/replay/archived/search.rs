//! Finds the place in the archive of the positions that a replay names without a bookmark.
//!
//! No index leads from a position in a leaf's stream to the log. The scan therefore begins as usual, and is repeated
//! from further back if the first entry that it meets of such a source does not continue that position. The positions
//! of the other sources keep a repetition from delivering anything twice.

use crate::envelope::ArchiveEntry;
use crate::overlay::interest::Network;
use crate::streams::base::Base;
use crate::streams::replay::{Key, Replay, Replays};
use crate::streams::shared::before;
use crate::{BrokerId, Time};
use std::collections::BTreeSet;
use std::time::Duration;

/// A pass reaches back this far before the last entries of its sources, and this many times as far as the one before.
const MIN_REACH: Duration = Duration::from_secs(1);
const REACH_FACTOR: u32 = 4;

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct Search {
    /// The sources whose positions the scan has not met. It reads all entries while there are any.
    pub(super) sought: BTreeSet<BrokerId>,
    /// The running time at which the pass begins, unless it is the first.
    pub(super) start: Option<Time>,
    /// Whether the entries before the pass are deleted.
    pub(super) is_exhausted: bool,
}

impl Replay {
    /// The sources whose positions the scan has not met, if there are any.
    pub(super) fn sought(&self) -> Option<&BTreeSet<BrokerId>> {
        self.reading.as_ref().map(|it| &it.search.sought).filter(|it| !it.is_empty())
    }
}

impl Replays {
    /// Compares an entry with the position that is sought for its source. Returns whether the scan begins again.
    pub(super) fn search_at(&mut self, key: &Key, entry: &ArchiveEntry, base: &Base, net: &Network) -> bool {
        let is_sought = |replay: &&Replay| replay.sought().is_some_and(|it| it.contains(&entry.source));
        let Some(replay) = self.replays.get(key).filter(is_sought) else { return false };
        let has_hole = replay.sources.get(&entry.source).is_some_and(|it| it.offset < entry.previous);
        if has_hole && self.reach_back(key, base, net) {
            return true;
        }
        self.end_search_for(key, entry.source, has_hole);
        false
    }

    /// Handles the end of a pass. Returns whether the scan begins again.
    pub(super) fn search_at_end(&mut self, key: &Key, base: &Base, net: &Network) -> bool {
        let Some(sought) = self.replays.get(key).and_then(Replay::sought).cloned() else { return false };
        if self.reach_back(key, base, net) {
            return true;
        }
        for source in sought {
            self.end_search_for(key, source, !base.readers.is_source_retired(source, base.journal, &net.cx));
        }
        false
    }

    /// Begins an earlier pass, unless the log has no earlier entries.
    fn reach_back(&mut self, key: &Key, base: &Base, net: &Network) -> bool {
        let Some(replay) = self.replays.get_mut(key) else { return false };
        let (start, now) = (replay.scan_start(&net.cx), net.cx.uptime());
        let last_entries = replay.sought().into_iter().flatten().map(|it| base.journal.archive().head(*it).stored);
        let last_entries = last_entries.map(|stored| before(stored, MIN_REACH));
        let earlier = last_entries.fold(before(now, now.since(start).saturating_mul(REACH_FACTOR)), Time::min);
        let reading = replay.reading.as_mut().filter(|it| earlier < start && !it.search.is_exhausted);
        reading.map(|it| (it.at, it.search.start) = (None, Some(earlier))).is_some()
    }

    fn end_search_for(&mut self, key: &Key, source: BrokerId, has_to_ask: bool) {
        let Some(reading) = self.replays.get_mut(key).and_then(|replay| replay.reading.as_mut()) else { return };
        reading.search.sought.remove(&source);
        if has_to_ask {
            reading.detach(source);
            self.update_askers(key);
        }
    }
}
