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
mod shared;

pub use read::SelectiveReader;
pub(crate) use shared::SharedSummaries;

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
    /// No write of this log has given the last segment a later modification time. `None` during a write.
    last_write: Option<SystemTime>,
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
    fn open(settings: SummarySettings, reader: Reader) -> Summaries {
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
        let last_write = Some(version.map_or(UNIX_EPOCH, |version| version.modified));
        // After an error, the segment stays without further summaries until it is sealed.
        let _ = active.read(&reader.dir, newest, u64::MAX);
        let (cache, failed) = (VecDeque::new(), BTreeSet::new());
        Summaries { settings, reader, active, last_write, cache, missing, rebuild: None, failed, error: None }
    }

    /// Drops the summaries of the last segment if another program has written to it since this log did.
    pub(crate) fn verify_active(&mut self) {
        let Some(last_write) = self.last_write else { return };
        if self.version_of(self.active.number).is_none_or(|version| version.modified > last_write) {
            self.active = BlockBuilder::new(self.reader.table().last(), &self.settings);
        }
    }

    /// Announces a change of the last segment, which a concurrent read must not take for that of another program.
    pub(crate) fn begin_write(&mut self) {
        self.last_write = None;
    }

    /// Records that this log has just written to the last segment, or has tried to.
    pub(crate) fn note_write(&mut self) {
        self.last_write = Some(SystemTime::now());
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

    /// Takes back a rebuild after one of its reads.
    fn continue_rebuild(&mut self, fingerprint: Fingerprint, builder: BlockBuilder, read: Result<(), Error>) {
        match read {
            Ok(()) if !builder.is_stopped && builder.reached < fingerprint.last => {
                self.rebuild = Some((fingerprint, builder));
            }
            Ok(()) => self.store(fingerprint, builder),
            Err(error) => {
                self.error = Some(error);
                self.give_up(fingerprint.number);
            }
        }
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

    /// The fingerprint of a sealed segment whose summaries should be in a file.
    fn stored_fingerprint(&self, number: u64) -> Option<Fingerprint> {
        self.fingerprint(number).filter(|_| !self.missing.contains(&number) && !self.failed.contains(&number))
    }

    fn take_cached(&mut self, fingerprint: &Fingerprint) -> Option<Vec<Block>> {
        let place = self.cache.iter().position(|(cached, _)| cached == fingerprint)?;
        self.cache.remove(place).map(|(_, blocks)| blocks)
    }

    /// Caches the blocks of a sealed segment, or notes that its file is unusable, unless the segment has been deleted.
    fn note_loaded(&mut self, fingerprint: Fingerprint, blocks: Option<Vec<Block>>) {
        let mut table = self.reader.table();
        match blocks {
            _ if table.get(fingerprint.number).is_none() => {}
            None => _ = self.missing.insert(fingerprint.number),
            Some(blocks) => {
                // Without these offsets, the first read in the middle of the segment would have to scan up to there.
                table.extend_index(fingerprint.number, blocks.iter().map(|block| block.first_write).collect());
                if self.cache.len() == MAX_CACHED_SEGMENTS {
                    self.cache.pop_front();
                }
                self.cache.push_back((fingerprint, blocks));
            }
        }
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
