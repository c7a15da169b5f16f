//! Snapshots for full syncs that are too large to encode in one go. Each part is encoded on demand, once for all
//! receivers.

use crate::overlay::interest::sync::sender::{FILTER_OVERHEAD, PART_BYTES};
use crate::{AnnouncedFilter, BrokerId, Digest, InterestPart};
use enroute_filter::Conjunction;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The interest's version and the receiver. `None` stands for all receivers that may publish anything.
pub(crate) type SnapshotKey = (u64, Option<BrokerId>);

/// The snapshots that are being sent.
#[derive(Debug, Default)]
pub(crate) struct ChunkedSnapshots(BTreeMap<SnapshotKey, Snapshot>);

#[derive(Debug)]
struct Snapshot {
    parts: Vec<Arc<InterestPart>>,
    /// The conjunctions that have not been encoded yet.
    left: Vec<Conjunction>,
    /// The digest of `parts`.
    digest: Digest,
}

impl ChunkedSnapshots {
    /// Creates a snapshot with the conjunctions from `all`, unless it exists.
    pub(crate) fn begin(&mut self, of: SnapshotKey, all: impl FnOnce() -> Vec<Conjunction>) {
        let new = || Snapshot { parts: Vec::new(), left: all(), digest: Digest::default() };
        self.0.entry(of).or_insert_with(new);
    }

    /// Returns a part of a snapshot. All earlier parts must have been requested.
    pub(crate) fn part(&mut self, of: SnapshotKey, number: usize) -> Option<Arc<InterestPart>> {
        let snapshot = self.0.get_mut(&of)?;
        if number == snapshot.parts.len() {
            let part = snapshot.next_part(of.0);
            snapshot.parts.push(Arc::new(part));
        }
        snapshot.parts.get(number).cloned()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn retain(&mut self, is_used: impl Fn(&SnapshotKey) -> bool) {
        self.0.retain(|of, _| is_used(of));
    }
}

impl Snapshot {
    fn next_part(&mut self, version: u64) -> InterestPart {
        let mut added = Vec::new();
        let mut bytes = 0;
        while bytes < PART_BYTES
            && let Some(conjunction) = self.left.pop()
        {
            let filter = AnnouncedFilter::of(&conjunction);
            bytes += filter.0.len() + FILTER_OVERHEAD;
            added.push(filter);
        }
        self.digest = added.iter().fold(self.digest, Digest::with);
        InterestPart {
            version,
            whole: true,
            added,
            removed: Vec::new(),
            last: self.left.is_empty(),
            digest: self.digest,
        }
    }
}
