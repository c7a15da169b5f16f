//! Moves a snapshot between replicas: the sender reads segments in chunks, and the receiver stages those that it lacks.
//!
//! Replicas group their writes differently, so their segments differ in bytes. Two segments that span the same
//! positions still hold the same entries, because an event log takes only committed ones.

use super::disk::private_file;
use super::state::{Current, MANIFEST, Pin, STAGED, STAGING, Segment, log_files};
use super::{Disk, Manifest, StateFiles, encoding};
use crate::Error;
use crate::types::Snapshot;
use bytes::Bytes;
use enroute_log::{Disk as _, LogFiles};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const COPY_BYTES: usize = 1 << 20;

/// A snapshot, either in the files of the state machine or received and ready to be installed.
#[derive(Clone)]
pub(crate) struct SnapshotFiles {
    files: StateFiles,
    pub(crate) manifest: Arc<Manifest>,
    staged: Option<Arc<Claim>>,
}

/// The description of a snapshot, which precedes its data.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Offer {
    manifest: Manifest,
    /// The segments before the one in which the manifest ends.
    sealed: Vec<Segment>,
}

impl Offer {
    /// The size of all segments.
    pub(crate) fn bytes(&self) -> u64 {
        self.segments().map(|segment| segment.bytes).sum()
    }

    fn segments(&self) -> impl Iterator<Item = &Segment> {
        self.sealed.iter().chain([&self.manifest.end])
    }
}

impl SnapshotFiles {
    pub(super) fn local(files: &StateFiles, manifest: Arc<Manifest>) -> SnapshotFiles {
        SnapshotFiles { files: files.clone(), manifest, staged: None }
    }

    pub(crate) fn disk(&self) -> &Disk {
        self.files.disk()
    }

    /// The index of the last Raft entry that the snapshot includes.
    pub(crate) fn index(&self) -> u64 {
        self.manifest.meta.last_log_id.map_or(0, |id| id.index)
    }

    /// Begins to send the snapshot. The result keeps the segments that are not sent yet, and the later Raft entries.
    pub(crate) fn send(&self) -> Result<Outgoing, Error> {
        let (pin, current) = self.files.pin(self.index());
        let extents = current.retained_extents();
        let end = extents.iter().position(|extent| extent.number == self.manifest.end.number);
        let end = end.ok_or_else(|| failed(&self.files.dir(), "a newer one has replaced it"))?;
        pin.advance_to(extents[0].number);
        let sealed = extents[..end].iter().copied().map(Segment::of).collect();
        let offer = Offer { manifest: Manifest::clone(&self.manifest), sealed };
        Ok(Outgoing { files: self.files.clone(), offer, current, pin })
    }

    /// Returns the snapshot as one that `target` can install. One that was not received there is copied.
    pub(super) fn stage_in(self, target: &StateFiles) -> Result<SnapshotFiles, Error> {
        if self.staged.is_some() && Arc::ptr_eq(&self.files.0, &target.0) {
            return Ok(self);
        }
        let outgoing = self.send()?;
        let mut staging = target.receive(outgoing.offer().clone())?;
        for (number, bytes) in staging.missing() {
            for offset in (0..bytes).step_by(COPY_BYTES) {
                staging.write(number, offset, &outgoing.read(number, offset, COPY_BYTES)?)?;
            }
        }
        Ok(staging.finish()?.snapshot)
    }
}

impl std::fmt::Debug for SnapshotFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotFiles").field("end", &self.manifest.end).finish_non_exhaustive()
    }
}

/// A snapshot that is being sent.
pub(crate) struct Outgoing {
    files: StateFiles,
    offer: Offer,
    current: Current,
    pin: Arc<Pin>,
}

impl Outgoing {
    pub(crate) fn offer(&self) -> &Offer {
        &self.offer
    }

    /// Reads `max_bytes` of a segment, or its rest if that is less. Retention may then delete the earlier segments.
    pub(crate) fn read(&self, number: u64, offset: u64, max_bytes: usize) -> Result<Bytes, Error> {
        let log = log_files(&self.files.dir());
        let path = log.segment_path(number);
        let segment = self.offer.segments().find(|segment| segment.number == number && offset <= segment.bytes);
        let segment = segment.ok_or_else(|| failed(&path, "the receiver asked for a part that was not offered"))?;
        self.pin.advance_to(number);
        // The receiver would refuse a damaged segment again and again, so the sender has to find the damage itself.
        if offset == 0 {
            self.files.verify(&self.current, || Ok(log.verify(&segment.extent())?))?;
        }
        let mut bytes = vec![0; (segment.bytes - offset).min(max_bytes as u64) as usize];
        let mut file = File::open(&path).map_err(Error::io("open", &path))?;
        file.seek(SeekFrom::Start(offset))
            .and_then(|_| file.read_exact(&mut bytes))
            .map_err(Error::io("read", &path))?;
        Ok(bytes.into())
    }
}

/// The exclusive use of the staging directories, from the offer until the installation.
struct Claim {
    files: StateFiles,
    _receiver: Arc<()>,
    /// A deleted segment's file is overwritten by the next one, which must not happen to a file that is linked.
    _pin: Arc<Pin>,
}

impl Drop for Claim {
    /// Removes a snapshot that Raft has not installed. If that fails, the next transfer or start removes it.
    fn drop(&mut self) {
        let _ = self.files.disk().remove(&self.files.0.root.join(STAGED));
    }
}

/// A snapshot that is being received.
pub(crate) struct Staging {
    offer: Offer,
    dir: PathBuf,
    /// The segments that the replica's own log has.
    reused: Vec<u64>,
    /// The incomplete segments, with the number of bytes that have arrived.
    missing: BTreeMap<u64, (Segment, u64)>,
    claim: Claim,
}

impl StateFiles {
    /// Begins to receive a snapshot. It verifies the segments that are here already, which may take long.
    pub(crate) fn receive(&self, offer: Offer) -> Result<Staging, Error> {
        self.begin_staging(offer).inspect_err(|error| self.note_transfer_error(error))
    }

    fn begin_staging(&self, offer: Offer) -> Result<Staging, Error> {
        let (disk, dir) = (self.disk(), self.0.root.join(STAGING));
        let receiver = Some(self.0.receiver.lock()).filter(|it| Arc::strong_count(it) == 1).map(|it| it.clone());
        let receiver = receiver.ok_or_else(|| failed(&dir, "another one is being received"))?;
        let is_next = |(one, next): (&Segment, &Segment)| {
            one.number.checked_add(1) == Some(next.number) && one.extent().last == next.extent().after
        };
        if !offer.segments().zip(offer.segments().skip(1)).all(is_next) || offer.segments().any(|it| it.bytes == 0) {
            return Err(failed(&dir, "its segments do not follow each other"));
        }
        let (pin, current) = self.pin(0);
        let mut own = current.reader.map(|reader| reader.extents()).unwrap_or_default();
        // The last segment still grows.
        own.pop();
        let (own_log, staged_log) = (log_files(&self.dir()), log_files(&dir));
        let mut reused = Vec::new();
        let mut missing = BTreeMap::new();
        let mut kept = Vec::new();
        for segment in offer.segments() {
            let (number, extent) = (segment.number, segment.extent());
            let is_own = own.iter().any(|it| (it.number, it.after, it.last) == (number, extent.after, extent.last));
            if is_own && number != offer.manifest.end.number && own_log.verify(&extent).is_ok() {
                reused.push(number);
            } else if accept(disk, &staged_log, segment).is_ok() {
                kept.push(staged_log.segment_path(number));
            } else {
                missing.insert(number, (*segment, 0));
            }
        }
        let segments = dir.join("log");
        disk.create_dir(&segments)?;
        for file in fs::read_dir(&segments).map_err(Error::io("read", &segments))? {
            let path = file.map_err(Error::io("read", &segments))?.path();
            if !kept.contains(&path) {
                disk.remove(&path)?;
            }
        }
        let claim = Claim { files: self.clone(), _receiver: receiver, _pin: pin };
        Ok(Staging { offer, dir, reused, missing, claim })
    }
}

impl Staging {
    /// The number and the length of each segment that has yet to arrive.
    pub(crate) fn missing(&self) -> Vec<(u64, u64)> {
        self.missing.values().map(|(segment, _)| (segment.number, segment.bytes)).collect()
    }

    /// Stores the next chunk of a segment, and verifies the segment after its last one.
    pub(crate) fn write(&mut self, number: u64, offset: u64, bytes: &[u8]) -> Result<(), Error> {
        let written = self.write_chunk(number, offset, bytes);
        written.inspect_err(|error| self.claim.files.note_transfer_error(error))
    }

    fn write_chunk(&mut self, number: u64, offset: u64, bytes: &[u8]) -> Result<(), Error> {
        let (mut disk, log) = (self.claim.files.disk().clone(), log_files(&self.dir));
        let path = log.segment_path(number);
        let expected = self.missing.get_mut(&number);
        let expected = expected.filter(|(it, arrived)| *arrived == offset && bytes.len() as u64 <= it.bytes - offset);
        let (segment, arrived) = expected.ok_or_else(|| failed(&path, "a chunk was not expected"))?;
        let file = private_file().open(&path).map_err(Error::io("create", &path))?;
        disk.write(&file, offset, bytes).map_err(Error::io("write", &path))?;
        *arrived += bytes.len() as u64;
        if *arrived == segment.bytes {
            accept(&disk, &log, segment)?;
            self.missing.remove(&number);
        }
        Ok(())
    }

    /// Completes the directory that [`StateFiles::install`] puts in place.
    pub(crate) fn finish(self) -> Result<Snapshot, Error> {
        let files = self.claim.files.clone();
        self.complete().inspect_err(|error| files.note_transfer_error(error))
    }

    fn complete(self) -> Result<Snapshot, Error> {
        let Staging { offer, dir, reused, missing, claim } = self;
        if !missing.is_empty() {
            return Err(failed(&dir, "segments are missing"));
        }
        let (files, mut disk) = (claim.files.clone(), claim.files.disk().clone());
        let staged = files.0.root.join(STAGED);
        disk.remove(&staged)?;
        disk.rename(&dir, &staged)?;
        let (own_log, log) = (log_files(&files.dir()), log_files(&staged));
        for number in reused {
            disk.link(&own_log.segment_path(number), &log.segment_path(number))?;
        }
        let end = offer.manifest.end.extent();
        let first = offer.sealed.first().map_or(end, Segment::extent);
        log.adopt(&first, &end, &mut disk).map_err(|error| match Error::from(error) {
            error @ Error::Damaged { .. } => failed(&staged, error),
            error => error,
        })?;
        encoding::write_file(&disk, &staged.join(MANIFEST), &offer.manifest)?;
        let meta = offer.manifest.meta.clone();
        let snapshot = SnapshotFiles { files, manifest: Arc::new(offer.manifest), staged: Some(Arc::new(claim)) };
        Ok(Snapshot { meta, snapshot })
    }
}

/// Verifies a received segment and makes it durable. A failure is not [`Error::Damaged`], since no stored data is lost.
fn accept(disk: &Disk, log: &LogFiles, segment: &Segment) -> Result<(), Error> {
    let path = log.segment_path(segment.number);
    let file = File::options().write(true).open(&path).map_err(Error::io("open", &path))?;
    if file.metadata().map_err(Error::io("read", &path))?.len() != segment.bytes {
        return Err(failed(&path, "the segment has another length"));
    }
    log.verify(&segment.extent()).map_err(|error| failed(&path, error))?;
    let synced = disk.clone().sync(&file).and_then(|()| disk.sync_parent(&path));
    // After a failed sync, the cache may hold what the disk does not, so the next transfer must not find the file.
    synced.inspect_err(|_| drop(fs::remove_file(&path))).map_err(Error::io("sync", &path))
}

fn failed(path: &Path, reason: impl ToString) -> Error {
    Error::io("transfer the snapshot in", path)(io::Error::other(reason.to_string()))
}
