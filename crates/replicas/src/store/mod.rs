//! A replica's data on disk. `docs/design/replicas.md` describes the files and their encoding.
//!
//! 1. Nothing is confirmed before it is synced, and after each sync an unsynced state file notes how far the log
//!    reaches. A log that is shorter than its state file says is damaged. Anything else at its end is a torn write.
//! 2. Damage is never repaired in place, because the replica may have promised the lost part to a leader. The directory
//!    is renamed, and the replica returns under a new id.
//! 3. The manifest describes a state that the event log has reached, and the Raft log has every entry after it.

mod backup;
mod convert;
mod directory;
mod disk;
mod encoding;
mod faults;
mod lineage_note;
mod membership;
mod monitor;
mod raft_log;
mod state;
#[cfg(test)]
mod test_disk;
#[cfg(test)]
mod tests;
mod transfer;

pub use backup::backup;
pub use convert::{Detached, detach};
pub use directory::is_replica;
pub use membership::stored_membership;

pub(crate) use convert::convert;
pub(crate) use directory::Directory;
pub(crate) use disk::Disk;
pub(crate) use encoding::{put, take};
pub(crate) use faults::Fault;
pub(crate) use lineage_note::LineageNote;
#[cfg(test)]
pub(crate) use monitor::Space;
pub(crate) use monitor::{LogKind, Monitor};
pub(crate) use raft_log::{RaftLog, entry_bytes};
pub(crate) use state::{Contents, Manifest, StateFiles};
#[cfg(test)]
pub(crate) use test_disk::TestDisk;
pub(crate) use transfer::{Offer, SnapshotFiles};

use crate::Error;
use crate::types::ReplicaId;
use directory::{Identity, MAY_LAG, Phase};
use faults::Faults;
use state::PurgeBounds;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use tokio::sync::watch;

/// The opened data of a replica. Clones share it.
#[derive(Clone)]
pub(crate) struct Store {
    pub(crate) id: ReplicaId,
    pub(crate) raft: RaftLog,
    pub(crate) files: StateFiles,
    /// Whether the directory was converted from a single broker's and had no Raft state when it was opened.
    pub(crate) holds_converted_log: bool,
    root: PathBuf,
    faults: Faults,
}

impl Store {
    /// Opens the directory `replica/`. The Raft log accepts writes once the returned writer runs.
    fn open(disk: &Disk, root: &Path, identity: &Identity) -> Result<(Store, raft_log::Writer), Error> {
        let faults = Faults::default();
        let (raft, writer) = RaftLog::open(disk, root, &faults)?;
        let files = StateFiles::open(disk, root, &raft, &faults)?;
        let holds_converted_log = identity.phase == Phase::Founder && !raft.has_state();
        Ok((Store { id: identity.id, raft, files, holds_converted_log, root: root.to_owned(), faults }, writer))
    }

    /// The condition that currently keeps this replica from storing, if any.
    pub(crate) fn faults(&self) -> watch::Receiver<Option<Fault>> {
        self.faults.subscribe()
    }

    /// Reads all files and verifies their checksums, until `stop` is set. Damage also raises a [`Fault`].
    pub(crate) fn scrub(&self, stop: &AtomicBool) -> Result<(), Error> {
        let verified = Identity::read(&self.root).and_then(|_| self.raft.scrub(stop));
        verified.inspect_err(|error| self.faults.report_damage(error))?;
        self.files.scrub(stop)
    }

    /// The index up to which the Raft log should be purged now, if it has not been yet.
    ///
    /// Entries stay behind the snapshot so that a follower can catch up without one, but no longer than their events.
    /// While space is scarce, only those after `needed_after` stay.
    pub(crate) fn purge_index(&self, needed_after: u64) -> Option<u64> {
        let PurgeBounds { snapshot, expired, pinned } = self.files.purge_bounds()?;
        let Disk { limits, monitor, .. } = self.files.disk();
        let dispensable = monitor.is_space_scarce().then_some(snapshot.min(needed_after));
        let index = self.raft.surplus(snapshot, limits.kept_bytes).max(expired).max(dispensable)?.min(pinned);
        (Some(index) > self.raft.purged().map(|id| id.index)).then_some(index)
    }

    /// A member that lacks the entry at this index holds back too much of the disk, and has to begin again with the
    /// latest snapshot. It never applies to the entries after `needed_after`.
    ///
    /// A member may be behind by the usual length of the Raft log and the size of a snapshot, so it can catch up over
    /// any link that is faster than the traffic. While space is scarce, it may use only a part of what is left, and may
    /// need a much faster link.
    pub(crate) fn cutoff_index(&self, needed_after: u64) -> Option<u64> {
        let snapshot = self.files.purge_bounds()?.snapshot;
        let Disk { limits, monitor, .. } = self.files.disk();
        let scarce = monitor.space().filter(|_| monitor.is_space_scarce());
        let usual = limits.kept_bytes + self.files.retained_bytes();
        let allowance = scarce.map_or(usual, |space| space.allowance().min(usual));
        self.raft.surplus(snapshot.min(needed_after), allowance)
    }

    /// Notes that the whole set has stopped, and that this closed store has all its entries. It blocks.
    pub(crate) fn mark_complete(&self) -> Result<(), Error> {
        self.files.disk().remove(&self.root.join(MAY_LAG))
    }

    /// Flushes and closes the Raft log.
    pub(crate) async fn close(&self) {
        self.raft.close().await;
    }
}
