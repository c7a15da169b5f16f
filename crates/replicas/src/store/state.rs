//! The files of the state machine: the event log, and the manifest of the last snapshot.
//!
//! A snapshot copies nothing. Its manifest names the point that the event log had reached, and the log only grows.

use super::faults::{Faults, Source};
use super::transfer::SnapshotFiles;
use super::{Disk, RaftLog, encoding};
use crate::Error;
use crate::types::{Snapshot, SnapshotMeta};
use bytes::Bytes;
use enroute_log::{Extent, Log, LogFiles, Opening, Position, Reader, Recovered, Settings, Strictness};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

pub(super) const STATE: &str = "state";
pub(super) const MANIFEST: &str = "manifest";
/// A snapshot that is being received, one that is complete, and the state that it is replacing.
pub(super) const STAGING: &str = "staging";
pub(super) const STAGED: &str = "staged";
const REPLACED: &str = "replaced";

/// The replicated state that is not in the event log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Contents {
    /// The highest incarnation of the broker.
    pub(crate) incarnation: u64,
    /// The small files of a broker's data directory, by name.
    pub(crate) files: BTreeMap<String, Bytes>,
    /// The state machine's own state. It is empty in a new or converted directory.
    pub(crate) machine: Bytes,
}

/// The description of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    #[serde(with = "crate::wire::snapshot_meta")]
    pub(crate) meta: SnapshotMeta,
    pub(crate) contents: Contents,
    /// The last segment of the event log, as far as the snapshot includes it.
    pub(super) end: Segment,
    /// For each segment of the event log, the Raft index of the first snapshot that ended in it.
    first_snapshots: BTreeMap<u64, u64>,
}

impl Manifest {
    /// The last position of the event log that the snapshot includes.
    pub(crate) fn last_position(&self) -> Position {
        self.end.extent().last
    }
}

/// An [`Extent`] that can be stored and sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Segment {
    pub(super) number: u64,
    after: (u64, u64),
    last: (u64, u64),
    pub(super) bytes: u64,
}

impl Segment {
    pub(super) fn of(Extent { number, after, last, bytes }: Extent) -> Segment {
        Segment { number, after: (after.life, after.number), last: (last.life, last.number), bytes }
    }

    pub(super) fn extent(&self) -> Extent {
        let position = |(life, number)| Position { life, number };
        Extent { number: self.number, after: position(self.after), last: position(self.last), bytes: self.bytes }
    }
}

/// The files of the state machine. Clones share them, and all methods that return a `Result` block.
#[derive(Clone)]
pub(crate) struct StateFiles(pub(super) Arc<Shared>);

pub(super) struct Shared {
    pub(super) disk: Disk,
    pub(super) root: PathBuf,
    current: Mutex<Current>,
    /// Each transfer has one. Retention holds the lock while it deletes.
    pins: Mutex<Vec<Weak<Pin>>>,
    /// The transfer that uses the staging directory holds a clone.
    pub(super) receiver: Mutex<Arc<()>>,
    raft: RaftLog,
    faults: Faults,
}

#[derive(Clone)]
pub(super) struct Current {
    manifest: Arc<Manifest>,
    /// `None` until the event log is opened.
    pub(super) reader: Option<Reader>,
    /// Counts the starts and ends of installations. A read that overlaps one may fail without any damage.
    generation: u64,
    /// Retention has released the segments that end before this position, but a transfer may still keep them.
    released_before: Position,
}

/// The parts of both logs that a transfer needs. They stay until this is dropped.
pub(super) struct Pin {
    /// The number of the first segment of the event log.
    segment: AtomicU64,
    /// The Raft entries after this index.
    index: u64,
}

/// The indexes that decide how far the Raft log is purged.
pub(super) struct PurgeBounds {
    pub(super) snapshot: u64,
    /// Retention has deleted all events up to here.
    pub(super) expired: Option<u64>,
    /// The receiver of a snapshot will need the entries after this.
    pub(super) pinned: u64,
}

/// The event log in a directory that is laid out like that of a single broker.
pub(super) fn log_files(dir: &Path) -> LogFiles {
    LogFiles::new(dir.join("log"), dir.join("log.state"))
}

impl StateFiles {
    /// Writes the first manifest, for the event log that is there or for a new one.
    pub(super) fn create(disk: &Disk, root: &Path, mut contents: Contents) -> Result<(), Error> {
        let dir = root.join(STATE);
        disk.create_dir(&dir)?;
        // The size of segments is a setting of the broker, so the first one reserves no space.
        let (log, found, _) = log_files(&dir).open(Settings { segment_bytes: 0 })?;
        contents.incarnation = contents.incarnation.max(log.newest().life);
        let manifest = Manifest { contents, end: Segment::of(log.last_extent()), ..Manifest::default() };
        log.close(found.clock, found.running)?;
        encoding::write_file(disk, &dir.join(MANIFEST), &manifest)
    }

    pub(super) fn open(disk: &Disk, root: &Path, raft: &RaftLog, faults: &Faults) -> Result<StateFiles, Error> {
        let (dir, replaced) = (root.join(STATE), root.join(REPLACED));
        // An interrupted installation is undone. Raft does not know of it, so the log still fits the old state.
        if !dir.exists() && replaced.exists() {
            disk.rename(&replaced, &dir)?;
        }
        disk.remove(&replaced)?;
        disk.remove(&root.join(STAGED))?;
        let manifest: Manifest = encoding::read_file(&dir.join(MANIFEST))?;
        if manifest.meta.last_log_id < raft.purged() {
            return Err(Error::damaged(&dir.join(MANIFEST), "it is older than the start of the Raft log"));
        }
        let files = StateFiles(Arc::new(Shared {
            disk: disk.clone(),
            root: root.to_owned(),
            current: Mutex::new(Current {
                manifest: Arc::new(manifest),
                reader: None,
                generation: 0,
                released_before: Position::default(),
            }),
            pins: Mutex::default(),
            receiver: Mutex::default(),
            raft: raft.clone(),
            faults: faults.clone(),
        }));
        // Damage has to show before the replica votes, whenever the state machine opens the log.
        files.open_log(Settings::default())?;
        Ok(files)
    }

    pub(crate) fn disk(&self) -> &Disk {
        &self.0.disk
    }

    pub(crate) fn raft_log(&self) -> &RaftLog {
        &self.0.raft
    }

    /// The directory that holds the event log.
    pub(crate) fn dir(&self) -> PathBuf {
        self.0.root.join(STATE)
    }

    /// Opens the event log. It has all entries up to the manifest, and perhaps later ones, which a replay must skip.
    pub(crate) fn open_log(&self, settings: Settings) -> Result<(Log, Recovered, Opening), Error> {
        let (files, disk) = (log_files(&self.dir()), Box::new(self.disk().clone()));
        let (log, found, opening) = files.open_strict(Strictness::Replayable, settings, disk)?;
        let (mut current, last) = (self.0.current.lock(), log.last_extent());
        let end = current.manifest.end.extent();
        if last.number < end.number || last.last < end.last {
            return Err(Error::damaged(&files.segment_path(end.number), "it ends before the last snapshot"));
        }
        current.reader = Some(log.reader());
        Ok((log, found, opening))
    }

    pub(crate) fn manifest(&self) -> Manifest {
        Manifest::clone(&self.0.current.lock().manifest)
    }

    /// Takes a snapshot. The log must have committed the effect of every entry up to `meta`.
    pub(crate) fn save_snapshot(
        &self,
        log: &Log,
        meta: SnapshotMeta,
        contents: Contents,
    ) -> Result<SnapshotFiles, Error> {
        if log.uncommitted_bytes() > 0 {
            return Err(enroute_log::Error::NotCommitted.into());
        }
        let (end, first) = (Segment::of(log.last_extent()), first_segment(&log.reader()));
        let mut first_snapshots = self.0.current.lock().manifest.first_snapshots.clone();
        if let Some(id) = meta.last_log_id {
            first_snapshots.entry(end.number).or_insert(id.index);
        }
        let oldest_needed = first_snapshots.range(..=first).next_back().map_or(0, |(number, _)| *number);
        first_snapshots.retain(|number, _| *number >= oldest_needed);
        let manifest = Arc::new(Manifest { meta, contents, end, first_snapshots });
        encoding::write_file(self.disk(), &self.dir().join(MANIFEST), &*manifest)?;
        self.0.current.lock().manifest = manifest.clone();
        self.0.raft.begin_segment();
        // This replica follows the log again, so the segments of a broken transfer are of no use.
        if let Some(_idle) = Some(self.0.receiver.lock()).filter(|receiver| Arc::strong_count(receiver) == 1) {
            self.disk().remove(&self.0.root.join(STAGING))?;
            self.0.faults.set_full(Source::Transfer, false);
        }
        Ok(SnapshotFiles::local(self, manifest))
    }

    pub(crate) fn current_snapshot(&self) -> Option<Snapshot> {
        Some(self.last_snapshot()).filter(|snapshot| snapshot.meta.last_log_id.is_some())
    }

    /// The snapshot that the manifest describes. In a new directory, it includes no Raft entry.
    pub(crate) fn last_snapshot(&self) -> Snapshot {
        let manifest = self.0.current.lock().manifest.clone();
        Snapshot { meta: manifest.meta.clone(), snapshot: SnapshotFiles::local(self, manifest) }
    }

    /// Deletes segments for retention, except those that a transfer or the snapshot needs. A later call catches up.
    pub(crate) fn delete_before(&self, log: &mut Log, before: Position) -> Result<(), Error> {
        let pins = self.0.pins.lock();
        self.0.current.lock().released_before = before;
        let end = self.0.current.lock().manifest.end.number;
        let needed = pins.iter().filter_map(Weak::upgrade).map(|pin| pin.segment()).fold(end, u64::min);
        while let Some(oldest) = log.oldest_segment().filter(|oldest| oldest.before <= before) {
            // The log deletes by position, which takes the following segments along if they have no entries.
            let extents = log.reader().extents();
            if extents.iter().rev().skip(1).any(|it| it.number >= needed && it.last < oldest.before) {
                break;
            }
            log.delete_before(oldest.before)?;
        }
        Ok(())
    }

    /// Replaces the state with a snapshot. The caller must have dropped its log, and opens it again afterwards.
    pub(crate) fn install(&self, snapshot: SnapshotFiles) -> Result<(), Error> {
        let snapshot = snapshot.stage_in(self)?;
        let Shared { disk, root, current, raft, .. } = &*self.0;
        current.lock().begin_generation();
        disk.rename(&self.dir(), &root.join(REPLACED))?;
        disk.rename(&root.join(STAGED), &self.dir())?;
        let mut current = current.lock();
        current.begin_generation();
        current.manifest = snapshot.manifest.clone();
        drop(current);
        raft.begin_segment();
        self.0.faults.set_full(Source::Transfer, false);
        tracing::info!(index = snapshot.manifest.meta.last_log_id.map(|id| id.index), "installed a snapshot");
        disk.remove(&root.join(REPLACED))
    }

    /// Reports an error after which the state machine cannot continue.
    pub(crate) fn report(&self, error: &Error) {
        self.0.faults.report(error);
    }

    /// Reports that the leader's entries do not continue the event log, and returns the error that ends its worker.
    pub(crate) fn report_divergence(&self) -> enroute_log::Error {
        self.0.faults.report_divergence();
        enroute_log::Error::Damaged { file: self.dir(), offset: 0, cure: "it diverges from the set's log".to_owned() }
    }

    /// Reports whether the state machine is waiting for free space.
    pub(crate) fn set_full(&self, is_full: bool) {
        self.0.faults.set_full(Source::EventLog, is_full);
    }

    /// Reports a received snapshot that does not fit. The fault lasts until a snapshot is installed or taken.
    pub(super) fn note_transfer_error(&self, error: &Error) {
        if let Error::Io { source, .. } = error
            && matches!(source.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
        {
            self.0.faults.set_full(Source::Transfer, true);
        }
    }

    /// Keeps all segments, and the Raft entries after an index.
    pub(super) fn pin(&self, index: u64) -> (Arc<Pin>, Current) {
        let pin = Arc::new(Pin { segment: AtomicU64::new(0), index });
        let mut pins = self.0.pins.lock();
        pins.retain(|pin| pin.strong_count() > 0);
        pins.push(Arc::downgrade(&pin));
        (pin, self.0.current.lock().clone())
    }

    /// The size of the segments that retention has not released.
    pub(super) fn retained_bytes(&self) -> u64 {
        let current = self.0.current.lock().clone();
        current.retained_extents().iter().map(|extent| extent.bytes).sum()
    }

    /// Returns `None` if there is no snapshot, or instead of waiting while retention deletes.
    pub(super) fn purge_bounds(&self) -> Option<PurgeBounds> {
        let pinned = self.0.pins.try_lock()?.iter().filter_map(Weak::upgrade).map(|pin| pin.index).min();
        let Current { manifest, reader, .. } = self.0.current.lock().clone();
        let first = reader.as_ref().map(first_segment).filter(|first| *first > 1);
        let expired = first.and_then(|first| manifest.first_snapshots.range(..=first).next_back());
        Some(PurgeBounds {
            snapshot: manifest.meta.last_log_id?.index,
            expired: expired.map(|(_, index)| *index),
            pinned: pinned.unwrap_or(u64::MAX),
        })
    }

    pub(super) fn scrub(&self, stop: &AtomicBool) -> Result<(), Error> {
        let current = self.0.current.lock().clone();
        let Some(reader) = &current.reader else { return Ok(()) };
        self.verify(&current, || encoding::read_file::<Manifest>(&self.dir().join(MANIFEST)).map(drop))?;
        for extent in reader.extents().iter().take_while(|_| !stop.load(Ordering::Relaxed)) {
            self.verify(&current, || Ok(reader.verify(extent)?))?;
        }
        Ok(())
    }

    /// Runs a check of the files as they were at `then`, and reports damage unless a snapshot has replaced them.
    pub(super) fn verify(&self, then: &Current, check: impl FnOnce() -> Result<(), Error>) -> Result<(), Error> {
        match check() {
            Err(_) if self.0.current.lock().generation != then.generation => Ok(()),
            checked => checked.inspect_err(|error| self.0.faults.report_damage(error)),
        }
    }
}

impl Pin {
    fn segment(&self) -> u64 {
        self.segment.load(Ordering::Relaxed)
    }

    /// Lets retention delete the segments before this one.
    pub(super) fn advance_to(&self, segment: u64) {
        self.segment.fetch_max(segment, Ordering::Relaxed);
    }
}

impl Current {
    /// The segments that would be left without any transfer.
    pub(super) fn retained_extents(&self) -> Vec<Extent> {
        let mut extents = self.reader.as_ref().map(Reader::extents).unwrap_or_default();
        extents.retain(|extent| extent.last >= self.released_before || extent.number >= self.manifest.end.number);
        extents
    }

    fn begin_generation(&mut self) {
        self.generation += 1;
        self.reader = None;
        self.released_before = Position::default();
    }
}

fn first_segment(reader: &Reader) -> u64 {
    reader.extents()[0].number
}
