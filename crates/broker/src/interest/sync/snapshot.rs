//! Wholes that are too long to be told at once: each is encoded part by part, as brokers are told it, and once for all of them.

use crate::interest::sync::sender::{FILTER_OVERHEAD, PART_BYTES};
use crate::{AnnouncedFilter, BrokerId, Digest, InterestPart};
use enroute_filter::Conjunction;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The version of the interest that it is, and the broker that it is for if not for all that publish anything.
pub(crate) type SnapshotKey = (u64, Option<BrokerId>);

/// Those that are being told.
#[derive(Debug, Default)]
pub(crate) struct ChunkedSnapshots(BTreeMap<SnapshotKey, Snapshot>);

#[derive(Debug)]
struct Snapshot {
    parts: Vec<Arc<InterestPart>>,
    /// What is not encoded yet.
    left: Vec<Conjunction>,
    /// Of the parts.
    digest: Digest,
}

impl ChunkedSnapshots {
    /// One is to be told. `all` gives what is in it.
    pub(crate) fn begin(&mut self, of: SnapshotKey, all: impl FnOnce() -> Vec<Conjunction>) {
        let new = || Snapshot { parts: Vec::new(), left: all(), digest: Digest::default() };
        self.0.entry(of).or_insert_with(new);
    }

    /// A part of one, of which all before have been asked for.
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

    /// Forgets those that nobody is told any more.
    pub(crate) fn retain(&mut self, is_used: impl Fn(&SnapshotKey) -> bool) {
        self.0.retain(|of, _| is_used(of));
    }
}

impl Snapshot {
    fn next_part(&mut self, version: u64) -> InterestPart {
        let (mut added, mut bytes) = (Vec::new(), 0);
        while bytes < PART_BYTES
            && let Some(conjunction) = self.left.pop()
        {
            let filter = AnnouncedFilter::of(&conjunction);
            bytes += filter.0.len() + FILTER_OVERHEAD;
            added.push(filter);
        }
        self.digest = added.iter().fold(self.digest, Digest::with);
        let (last, digest) = (self.left.is_empty(), self.digest);
        InterestPart { version, whole: true, added, removed: Vec::new(), last, digest }
    }
}
