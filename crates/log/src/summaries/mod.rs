//! Summaries of the log's blocks, with which a read skips the blocks that hold nothing for it.
//!
//! A block is a run of whole writes within one segment. The caller defines the content of a summary.
//!
//! 1. The summaries of the last segment are in memory. They are built from the file when the log is opened, and then
//!    from each commit.
//! 2. Those of a sealed segment are in one [file](file), which is written once and never synced.
//! 3. Summaries count only while no other program has written to their segment, as its modification time shows.
//!    Otherwise reads skip nothing there, so they find any damage. Once the segment is sealed, they are built again.
//! 4. Summaries cover a segment from its start up to its first unreadable write, so known damage is never skipped.
//!
//! No failure in this module is an error of the log. It only makes reads slower.

mod blocks;
mod file;
mod read;

use crate::reader::Reader;
use crate::{Error, segment};
use blocks::{Block, BlockBuilder};
use bytes::Bytes;
use file::{FileVersion, Fingerprint};
use std::collections::{BTreeSet, VecDeque};
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

/// The most sealed segments whose summaries stay in memory.
const MAX_CACHED_SEGMENTS: usize = 4;
/// The bytes of the log that one step of a rebuild reads. A commit may have to wait for one step.
const REBUILD_STEP_BYTES: u64 = 512 << 10;

/// Builds the summaries of consecutive blocks.
pub trait Summariser: Send {
    /// Adds an entry to the current block.
    fn add(&mut self, entry: &Bytes);
    /// Returns the summary of the current block, and starts the next one.
    fn finish(&mut self) -> Vec<u8>;
}

/// Chooses the entries that [`Log::read_selected`](crate::Log::read_selected) returns.
pub trait Selector {
    /// Returns false if the block with this summary is known to have no selected entry.
    fn may_select(&self, summary: &[u8]) -> bool;
    /// Whether an entry is selected.
    fn selects(&self, entry: &Bytes) -> bool;
}

/// The argument of [`Log::keep_summaries`](crate::Log::keep_summaries).
#[derive(Clone, Debug)]
pub struct SummarySettings {
    /// The directory of the summary files. It is created when the first segment is sealed.
    pub dir: PathBuf,
    /// The version of the summaries' content. Files of another version are rebuilt.
    pub version: u32,
    /// A block ends with the write that brings it to this size.
    pub block_bytes: u64,
    /// Creates a summariser.
    pub summariser: fn() -> Box<dyn Summariser>,
}

pub(crate) struct Summaries {
    settings: SummarySettings,
    reader: Reader,
    active: BlockBuilder,
    /// No write of this log has given the last segment a later modification time.
    last_write: SystemTime,
    /// The sealed segments that were read last, oldest use first.
    cache: VecDeque<(Fingerprint, Vec<Block>)>,
    /// The sealed segments that need a rebuild, including the one in progress.
    missing: BTreeSet<u64>,
    rebuild: Option<(Fingerprint, BlockBuilder)>,
    /// The sealed segments whose summaries could not be built or stored. They are tried again after a restart.
    failed: BTreeSet<u64>,
    /// The latest such failure, until the owner of the log takes it.
    pub(crate) error: Option<Error>,
}

impl Summaries {
    /// Summarises the last segment, and deletes the files of segments that no longer exist.
    pub(crate) fn open(settings: SummarySettings, reader: Reader) -> Summaries {
        let mut table = reader.table();
        let mut missing: BTreeSet<u64> = (table.segments[0].number..table.last().number).collect();
        let (mut active, newest) = (BlockBuilder::new(table.last(), &settings), table.newest);
        drop(table);
        for number in file::numbers(&settings.dir) {
            if !missing.remove(&number) {
                file::remove(&settings.dir, number);
            }
        }
        let version = FileVersion::of(&segment::path(&reader.dir, active.number));
        let last_write = version.map_or(UNIX_EPOCH, |version| version.modified);
        // After an error, the segment stays without further summaries until it is sealed.
        let _ = active.read(&reader.dir, newest, u64::MAX);
        let (cache, failed) = (VecDeque::new(), BTreeSet::new());
        Summaries { settings, reader, active, last_write, cache, missing, rebuild: None, failed, error: None }
    }

    /// Drops the summaries of the last segment if another program has written to it since this log did.
    pub(crate) fn verify_active(&mut self) {
        if self.version_of(self.active.number).is_none_or(|version| version.modified > self.last_write) {
            self.active = BlockBuilder::new(self.reader.table().last(), &self.settings);
        }
    }

    /// Records that this log has just written to the last segment, or has tried to.
    pub(crate) fn note_write(&mut self) {
        self.last_write = SystemTime::now();
    }

    /// Adds the writes of a commit, which start at `offset` in the last segment.
    pub(crate) fn add_commit(&mut self, offset: u64, writes: &Bytes) {
        self.active.add_commit(offset, writes);
    }

    /// Stores the summaries of the segment that has just been sealed.
    pub(crate) fn seal(&mut self) {
        let next = BlockBuilder::new(self.reader.table().last(), &self.settings);
        let sealed = std::mem::replace(&mut self.active, next);
        self.note_write();
        match self.fingerprint(sealed.number).filter(|it| it.last == sealed.reached) {
            Some(fingerprint) => self.store(fingerprint, sealed),
            None => _ = self.missing.insert(sealed.number),
        }
    }

    /// Deletes the summaries of a deleted segment, because they contain values of its entries.
    pub(crate) fn delete(&mut self, number: u64) {
        file::remove(&self.settings.dir, number);
        self.cache.retain(|(fingerprint, _)| fingerprint.number != number);
        self.rebuild.take_if(|(fingerprint, _)| fingerprint.number == number);
        self.missing.remove(&number);
        self.failed.remove(&number);
    }

    /// Does one step of building the missing summaries. Returns false if there was nothing to do.
    pub(crate) fn rebuild_step(&mut self) -> bool {
        let Some((fingerprint, mut builder)) = self.rebuild.take() else { return self.begin_rebuild() };
        match builder.read(&self.reader.dir, fingerprint.last, REBUILD_STEP_BYTES) {
            Ok(()) if !builder.is_stopped && builder.reached < fingerprint.last => {
                self.rebuild = Some((fingerprint, builder));
            }
            Ok(()) => self.store(fingerprint, builder),
            Err(error) => {
                self.error = Some(error);
                self.give_up(fingerprint.number);
            }
        }
        true
    }

    /// Starts with the newest segment, which most reads cover. Returns false if none needs a rebuild.
    fn begin_rebuild(&mut self) -> bool {
        let Some(&number) = self.missing.last() else { return false };
        let builder = self.reader.table().get(number).map(|segment| BlockBuilder::new(segment, &self.settings));
        self.rebuild = self.fingerprint(number).zip(builder);
        if self.rebuild.is_none() {
            self.give_up(number);
        }
        true
    }

    fn give_up(&mut self, number: u64) {
        self.missing.remove(&number);
        self.failed.insert(number);
    }

    fn store(&mut self, fingerprint: Fingerprint, builder: BlockBuilder) {
        self.missing.remove(&fingerprint.number);
        if let Err(error) = file::write(&self.settings.dir, &fingerprint, &builder.finish()) {
            self.error = Some(Error::io("write to", &self.settings.dir)(error));
            file::remove(&self.settings.dir, fingerprint.number);
            self.give_up(fingerprint.number);
        }
    }

    /// The blocks of a segment that have valid summaries.
    fn blocks(&mut self, number: u64) -> &[Block] {
        if number == self.active.number {
            self.verify_active();
            return &self.active.blocks;
        }
        let is_stored = !self.missing.contains(&number) && !self.failed.contains(&number);
        let Some(fingerprint) = self.fingerprint(number).filter(|_| is_stored) else { return &[] };
        let cached = self.cache.iter().position(|(cached, _)| *cached == fingerprint);
        let cached = cached.and_then(|index| self.cache.remove(index)).map(|(_, blocks)| blocks);
        let Some(blocks) = cached.or_else(|| self.load(&fingerprint)) else {
            self.missing.insert(number);
            return &[];
        };
        if self.cache.len() == MAX_CACHED_SEGMENTS {
            self.cache.pop_front();
        }
        self.cache.push_back((fingerprint, blocks));
        self.cache.back().map_or(&[], |(_, blocks)| blocks)
    }

    fn load(&self, fingerprint: &Fingerprint) -> Option<Vec<Block>> {
        let blocks = file::read(&self.settings.dir, fingerprint)?;
        // Without these offsets, the first read in the middle of a sealed segment would have to scan up to there.
        self.reader.table().extend_index(fingerprint.number, blocks.iter().map(|block| block.first_write).collect());
        Some(blocks)
    }

    fn version_of(&self, number: u64) -> Option<FileVersion> {
        FileVersion::of(&segment::path(&self.reader.dir, number))
    }

    /// Returns `None` unless the segment is sealed and its file exists.
    fn fingerprint(&self, number: u64) -> Option<Fingerprint> {
        let file = self.version_of(number)?;
        let table = self.reader.table();
        let (segment, next) = (table.get(number)?, table.get(number + 1)?);
        let (seeds, last) = ([segment.seed, next.seed], next.beginning().stored);
        Some(Fingerprint { version: self.settings.version, number, seeds, last, file })
    }
}
