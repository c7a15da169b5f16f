//! The writer of a log: it appends, commits, and creates and deletes segments.

use crate::disk::{Disk, RealDisk, is_full};
use crate::format::{MAX_ENTRY_BYTES, Stamp, VERSION};
use crate::platform::{Directory, FileLock};
use crate::reader::{After, ReadResult, Reader};
use crate::recovery::{self, Recovered};
use crate::segment::{self, IndexEntry, SPARE_FILE, add_to_index};
use crate::state::{State, StateFile};
use crate::summaries::{SelectiveReader, Selector, SharedSummaries, Summaries, SummarySettings};
use crate::write_buffer::WriteBuffer;
use crate::{Draft, Error, Position};
use bytes::Bytes;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// A commit checks the modification time of its segment only after a pause of this many milliseconds. Once that time
/// has been read, Linux updates it with the next write, which would make each of many consecutive syncs slower.
const VERIFY_AFTER_PAUSE_MS: u64 = 20;

/// The settings of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The size at which a segment is full. It is also the interval between checkpoints, and the unit of deletion.
    pub segment_bytes: u64,
}

impl Default for Settings {
    /// Segments of 64 MiB.
    fn default() -> Settings {
        Settings { segment_bytes: 64 << 20 }
    }
}

/// The oldest segment, which can only be deleted as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    /// The first position after it. Pass this to [`Log::delete_before`] to delete the segment.
    pub before: Position,
    /// Its size on disk.
    pub bytes: u64,
    /// The clock at its last commit, in milliseconds since 1970.
    pub clock: u64,
    /// The running time at its last commit.
    pub running: Duration,
}

/// A log that is open for writing. A lock prevents a second writer, in any process.
pub struct Log {
    pub(crate) dir: PathBuf,
    pub(crate) settings: Settings,
    /// The format of the next segment.
    pub(crate) next_format: u32,
    pub(crate) disk: Box<dyn Disk>,
    /// The last segment.
    pub(crate) file: Arc<File>,
    /// The offset of the next write.
    pub(crate) end: u64,
    /// The last commit.
    pub(crate) stamp: Stamp,
    /// The running time of the first commit in the last segment.
    pub(crate) first_commit: Option<Duration>,
    pub(crate) state_file: Option<StateFile>,
    /// The latest known clock and running time.
    pub(crate) time: Stamp,
    /// See [`Log::set_downtime`]. In milliseconds.
    pub(crate) downtime: u64,
    pub(crate) buffer: WriteBuffer,
    pub(crate) summaries: Option<SharedSummaries>,
    /// The offset and the writes of the last commit, until [`Log::summarise`] takes them.
    pub(crate) unsummarised: Option<(u64, Bytes)>,
    /// The error after which the log rejects writes.
    pub(crate) failed: Option<String>,
    /// The end of the previous run, if the disk has been too full to write it again.
    pub(crate) unconfirmed_tail: Option<recovery::Tail>,
    pub(crate) reader: Reader,
    pub(crate) _lock: FileLock,
}

impl Log {
    /// Opens the log in a directory, and creates both if necessary. It reads the whole last segment.
    ///
    /// # Errors
    /// [`Error::InUse`], [`Error::NewerFormat`], [`Error::Damaged`], [`Error::Full`] if there is no log yet,
    /// [`Error::Io`].
    pub fn open(dir: impl AsRef<Path>, settings: Settings) -> Result<(Log, Recovered), Error> {
        recovery::open(dir.as_ref(), settings, Box::new(RealDisk))
    }

    /// Buffers an entry for the next commit. Positions must ascend, even across restarts.
    ///
    /// # Errors
    /// [`Error::NotAscending`], [`Error::TooLong`], [`Error::Failed`].
    pub fn append(&mut self, position: Position, entry: &[u8]) -> Result<(), Error> {
        self.check(entry)?;
        let last = self.buffer.last().unwrap_or(self.stamp.stored);
        if position <= last {
            return Err(Error::NotAscending { position, last });
        }
        self.buffer.append(position, entry);
        Ok(())
    }

    /// Gives the entries that were appended since the last call their own times, in place of those of the next commit.
    /// Open a log that is written in this way with [`Strictness::Replayable`](crate::Strictness::Replayable).
    pub fn end_batch(&mut self, clock: u64, running: Duration) {
        self.buffer.end_batch(clock, running.as_millis() as u64);
    }

    /// The size of the buffered entries. The log does not limit it.
    pub fn uncommitted_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Makes all buffered entries durable, with one write and one sync. Returns the last committed position.
    ///
    /// `clock` is the time in milliseconds since 1970. `running` is the broker's total running time over all its runs.
    ///
    /// # Errors
    /// [`Error::Full`]: nothing is lost, and a later commit stores it. [`Error::Failed`].
    pub fn commit(&mut self, clock: u64, running: Duration) -> Result<Position, Error> {
        self.check(&[])?;
        let Some(last) = self.buffer.last() else { return Ok(self.stamp.stored) };
        self.confirm_tail()?;
        let running = running.as_millis() as u64;
        self.summarise();
        if running.abs_diff(self.stamp.running) >= VERIFY_AFTER_PAUSE_MS {
            self.verify_summaries();
        }
        let stamp = Stamp { stored: self.stamp.stored, clock, running };
        let (first, stamp_of_last) = self.buffer.outer_stamps(stamp);
        self.with_summaries(Summaries::begin_write);
        let bytes = self.buffer.seal(self.seed(), self.end, stamp);
        let mut written = self.disk.write(&self.file, self.end, bytes);
        // The space of the spare segment is needed now.
        if written.as_ref().is_err_and(is_full) && fs::remove_file(self.dir.join(SPARE_FILE)).is_ok() {
            written = self.disk.write(&self.file, self.end, bytes);
        }
        self.with_summaries(Summaries::note_write);
        written.map_err(|e| self.on_write_error(e))?;
        self.disk.sync(&self.file).map_err(|e| self.fail(e))?;
        let index_entry = IndexEntry { offset: self.end, stamp: first };
        self.end += self.buffer.len() as u64;
        self.stamp = Stamp { stored: last, ..stamp_of_last };
        let writes = self.buffer.take();
        match self.summaries {
            Some(_) => self.unsummarised = Some((index_entry.offset, writes)),
            None => self.buffer.recycle(writes),
        }
        self.first_commit.get_or_insert(Duration::from_millis(first.running));
        (self.time, self.downtime) = (stamp, 0);
        self.update_state();
        let mut table = self.reader.table();
        table.newest = last;
        let segment = table.last();
        add_to_index(&mut segment.index, index_entry);
        segment.bytes = segment.bytes.max(self.end);
        Ok(last)
    }

    /// Repeats the rewrite that a full disk has refused when the log was opened.
    fn confirm_tail(&mut self) -> Result<(), Error> {
        let Some(tail) = self.unconfirmed_tail else { return Ok(()) };
        self.remove_spare();
        self.with_summaries(Summaries::begin_write);
        let rewritten = tail.rewrite_and_sync(&mut *self.disk, &self.file);
        self.with_summaries(Summaries::note_write);
        rewritten.map_err(|e| self.on_write_error(e))?;
        self.unconfirmed_tail = None;
        Ok(())
    }

    /// Whether the last segment is full. Commits still succeed, and extend it.
    pub fn wants_checkpoint(&self) -> bool {
        // A checkpoint that fills a segment by itself must not be repeated after every commit.
        self.end >= self.settings.segment_bytes.max(2 * self.reader.table().last().index[0].offset)
    }

    /// Begins a segment with a checkpoint, which summarizes all committed entries. This takes two syncs.
    ///
    /// # Errors
    /// After [`Error::Full`], the log continues in the old segment, and deleting another one frees space.
    /// It also continues after [`Error::Io`], which means that a file could not be opened.
    /// [`Error::NotCommitted`] if entries are buffered. [`Error::TooLong`], [`Error::Failed`].
    pub fn begin_segment(&mut self, checkpoint: &[u8]) -> Result<(), Error> {
        self.begin_reserved(checkpoint, self.settings.segment_bytes)
    }

    /// As [`Log::begin_segment`], for a full disk: it reserves no space, and may use what the last segment has
    /// reserved.
    ///
    /// # Errors
    /// As [`Log::begin_segment`].
    pub fn begin_small_segment(&mut self, checkpoint: &[u8]) -> Result<(), Error> {
        match self.begin_reserved(checkpoint, 0) {
            Err(Error::Full { .. }) => {}
            begun => return begun,
        }
        self.file.set_len(self.end).map_err(|e| self.on_write_error(e))?;
        let reserved = std::mem::replace(&mut self.reader.table().last().bytes, self.end);
        self.begin_reserved(checkpoint, 0).inspect_err(|_| {
            // The log stays in the old segment, which works without a reservation too.
            if self.disk.reserve(&self.file, reserved).is_ok() {
                self.reader.table().last().bytes = reserved;
            }
        })
    }

    /// Reserves the space of a whole segment for the last one. Only this project's driver uses it, and it may change.
    #[doc(hidden)]
    pub fn reserve_segment(&mut self) {
        self.verify_summaries();
        self.with_summaries(Summaries::begin_write);
        // The segment works without a reservation too.
        if self.disk.reserve(&self.file, self.settings.segment_bytes).is_ok() {
            let mut table = self.reader.table();
            table.last().bytes = table.last().bytes.max(self.settings.segment_bytes);
        }
        self.with_summaries(Summaries::note_write);
    }

    /// Opens the file of the next segment, so that a large checkpoint can be written in steps between commits. Finish
    /// or drop the draft before you begin another segment or close the log. Only this project's driver uses drafts, and
    /// they may change.
    #[doc(hidden)]
    pub fn draft_segment(&self) -> Result<Draft, Error> {
        self.check(&[])?;
        Draft::open(&self.dir).map_err(|error| self.draft_error(error))
    }

    /// Adds pieces to the checkpoint of a draft, with one sync. An error ends only the draft.
    #[doc(hidden)]
    pub fn extend_draft(&mut self, mut draft: Draft, pieces: &[Bytes]) -> Result<Draft, Error> {
        draft.extend(&mut *self.disk, &slices(pieces)).map_err(|error| self.draft_error(error))?;
        Ok(draft)
    }

    /// As [`Log::begin_segment`], for the checkpoint that consists of a draft's pieces and the rest.
    #[doc(hidden)]
    pub fn finish_draft(&mut self, draft: Draft, rest: &[Bytes]) -> Result<(), Error> {
        self.begin_drafted(draft, &slices(rest), self.settings.segment_bytes)
    }

    fn draft_error(&self, error: io::Error) -> Error {
        match is_full(&error) {
            true => Error::Full { dir: self.dir.clone() },
            false => Error::io("create a segment in", &self.dir)(error),
        }
    }

    fn begin_reserved(&mut self, checkpoint: &[u8], reserve_bytes: u64) -> Result<(), Error> {
        self.begin_drafted(self.draft_segment()?, &[checkpoint], reserve_bytes)
    }

    fn begin_drafted(&mut self, draft: Draft, rest: &[&[u8]], reserve_bytes: u64) -> Result<(), Error> {
        self.check(&[])?;
        let bytes = draft.length_with(rest);
        if bytes > MAX_ENTRY_BYTES {
            return Err(Error::TooLong { bytes });
        }
        if self.buffer.last().is_some() {
            return Err(Error::NotCommitted);
        }
        self.confirm_tail()?;
        self.verify_summaries();
        let number = self.reader.table().last().number + 1;
        let directory = Directory::open(&self.dir).map_err(|error| self.draft_error(error))?;
        let created = draft.finish(&mut *self.disk, self.next_format, number, self.stamp, rest, reserve_bytes);
        let (segment, file) = created.map_err(|e| self.on_write_error(e))?;
        directory.sync().map_err(|e| self.fail(e))?;
        self.with_summaries(Summaries::begin_write);
        // Release the reserved space that the old segment did not use.
        self.file.set_len(self.end).map_err(|e| self.fail(e))?;
        self.file = file;
        let mut table = self.reader.table();
        table.last().bytes = self.end;
        self.end = segment.index[0].offset;
        table.segments.push_back(segment);
        drop(table);
        (self.first_commit, self.downtime) = (None, 0);
        self.update_state();
        self.with_summaries(Summaries::seal);
        Ok(())
    }

    /// Deletes the segments whose entries all precede a position, with one sync for each. The last segment always
    /// stays.
    ///
    /// # Errors
    /// [`Error::Io`]
    pub fn delete_before(&mut self, before: Position) -> Result<(), Error> {
        while self.oldest_segment().is_some_and(|part| part.before <= before) {
            let directory = Directory::open(&self.dir).map_err(Error::io("open", &self.dir))?;
            let deleted = self.reader.table().segments.pop_front().expect("a log has a segment");
            let path = segment::path(&self.dir, deleted.number);
            self.with_summaries(|summaries| summaries.delete(deleted.number));
            // The record goes first, or a crash would make the segment look lost. If a full disk refuses the record,
            // deleting is the only way to make room for it.
            let recorded = self.write_state(false, StateFile::write_synced);
            match fs::rename(&path, self.dir.join(SPARE_FILE)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) if is_full(&error) => fs::remove_file(&path).map_err(Error::io("remove", &path))?,
                renamed => renamed.map_err(Error::io("rename", &path))?,
            }
            if recorded.is_err() {
                self.remove_spare();
                self.update_state();
            }
            // Each deletion is synced before the next, so that a crash leaves no hole between segments.
            directory.sync().map_err(Error::io("sync", &self.dir))?;
        }
        Ok(())
    }

    /// Deletes the file that [`Log::delete_before`] keeps for reuse, which frees its space and removes its entries from
    /// disk.
    pub fn remove_spare(&mut self) {
        // The file may not exist.
        let _ = fs::remove_file(self.dir.join(SPARE_FILE));
    }

    /// The format of the last segment, which receives all new entries.
    pub fn format(&self) -> u32 {
        self.reader.table().last().format
    }

    /// Gives later segments at least this format, so that a release which does not know it refuses the log. Begin a
    /// segment before you append an entry that such a release would misread.
    ///
    /// # Panics
    /// If this release does not know the format.
    pub fn raise_format(&mut self, format: u32) {
        assert!(format <= VERSION, "log format {format} is unknown");
        self.next_format = self.next_format.max(format);
    }

    /// Changes the settings. Segments that exist keep their size.
    pub fn set_settings(&mut self, settings: Settings) {
        self.settings = settings;
    }

    /// The running time of the first commit in the last segment, or `None` if that segment has no entries.
    pub fn active_since(&self) -> Option<Duration> {
        self.first_commit
    }

    /// The bytes of entries and checkpoints. Unlike [`Log::bytes`], this excludes the space that is only reserved.
    pub fn used_bytes(&self) -> u64 {
        self.reader.table().segments.iter().rev().skip(1).map(|segment| segment.bytes).sum::<u64>() + self.end
    }

    /// The space that the last segment has reserved and not used yet.
    pub fn unused_bytes(&self) -> u64 {
        self.reader.table().last().bytes.saturating_sub(self.end)
    }

    /// The size of the last checkpoint, with the header of its segment.
    pub fn checkpoint_bytes(&self) -> u64 {
        self.reader.table().last().index[0].offset
    }

    /// Reads the last checkpoint from the disk.
    ///
    /// # Errors
    /// [`Error::Damaged`], [`Error::Io`].
    pub fn read_checkpoint(&self) -> Result<Vec<u8>, Error> {
        let path = segment::path(&self.dir, self.reader.table().last().number);
        recovery::read_checkpoint(&path, &mut File::open(&path).map_err(Error::io("open", &path))?)
    }

    /// Sets the downtime that no entry records yet. The state file keeps it until the next commit or checkpoint.
    pub fn set_downtime(&mut self, downtime: Duration) {
        self.downtime = downtime.as_millis() as u64;
    }

    /// Records the clock and the running time in the state file, if there is one. This takes no space and no sync.
    ///
    /// # Errors
    /// [`Error::Io`]
    pub fn record_time(&mut self, clock: u64, running: Duration) -> Result<(), Error> {
        (self.time.clock, self.time.running) = (clock, running.as_millis() as u64);
        self.write_state(false, StateFile::write)
    }

    /// Writes and syncs the closing record. Entries that are not committed are dropped.
    ///
    /// # Errors
    /// [`Error::Io`]
    pub fn close(mut self, clock: u64, running: Duration) -> Result<(), Error> {
        (self.time.clock, self.time.running) = (clock, running.as_millis() as u64);
        self.write_state(true, StateFile::write_synced)
    }

    /// An older record is still a lower bound, so a failure stops nothing. [`Log::record_time`] reports it.
    pub(crate) fn update_state(&mut self) {
        let _ = self.write_state(false, StateFile::write);
    }

    fn write_state(
        &mut self,
        is_closed: bool,
        write: fn(&mut StateFile, &mut dyn Disk, &State) -> io::Result<()>,
    ) -> Result<(), Error> {
        let Some(file) = &mut self.state_file else { return Ok(()) };
        let mut table = self.reader.table();
        let state = State {
            first_segment: table.segments[0].number,
            oldest: table.segments[0].beginning().stored,
            last_segment: table.last().number,
            stamp: Stamp { stored: self.stamp.stored, ..self.time },
            downtime: self.downtime,
            is_closed,
        };
        drop(table);
        write(file, &mut *self.disk, &state).map_err(|error| Error::io("write", file.path())(error))
    }

    /// The segment that can be deleted next. `None` if there is only one.
    pub fn oldest_segment(&self) -> Option<SegmentInfo> {
        self.sealed_segments().next()
    }

    /// The segments before the last one, oldest first.
    #[doc(hidden)]
    pub fn sealed_segments(&self) -> impl Iterator<Item = SegmentInfo> {
        (0..).map_while(|index| {
            let table = self.reader.table();
            let end = table.segments.get(index + 1)?.beginning();
            Some(SegmentInfo {
                before: Position { number: end.stored.number.saturating_add(1), ..end.stored },
                bytes: table.segments[index].bytes,
                clock: end.clock,
                running: Duration::from_millis(end.running),
            })
        })
    }

    /// The size of the log on disk, without the spare file that is kept for the next segment.
    pub fn bytes(&self) -> u64 {
        self.reader.table().segments.iter().map(|segment| segment.bytes).sum()
    }

    /// The position up to which entries have been deleted. The log begins after it.
    pub fn oldest(&self) -> Position {
        self.reader.table().segments[0].beginning().stored
    }

    /// The last committed position.
    pub fn newest(&self) -> Position {
        self.stamp.stored
    }

    /// Returns a reader for use on other threads.
    pub fn reader(&self) -> Reader {
        self.reader.clone()
    }

    /// See [`Reader::read`].
    ///
    /// # Errors
    /// As [`Reader::read`].
    pub fn read(&self, after: After, max_bytes: usize) -> Result<ReadResult, Error> {
        self.reader.read(after, max_bytes)
    }

    /// Keeps a summary of each block from now on, for [`Log::read_selected`]. This reads the whole last segment.
    pub fn keep_summaries(&mut self, settings: SummarySettings) {
        self.summaries = Some(SharedSummaries::open(settings, self.reader.clone()));
    }

    /// Adds the last commit to the summaries. Call it after acknowledging that commit, or else the next one does it.
    pub fn summarise(&mut self) {
        if let (Some(summaries), Some((offset, writes))) = (&self.summaries, self.unsummarised.take()) {
            summaries.lock().add_commit(offset, &writes);
            self.buffer.recycle(writes);
        }
    }

    /// Builds a small part of the summaries that are missing. Call it while idle, until it returns false.
    pub fn rebuild_summaries(&mut self) -> bool {
        self.summarise();
        self.summaries.as_ref().is_some_and(SharedSummaries::rebuild_step)
    }

    /// The latest reason why the summaries of a segment could not be built or stored, if there is a new one.
    pub fn take_summary_error(&mut self) -> Option<Error> {
        self.summaries.as_ref()?.lock().error.take()
    }

    /// As [`Log::read`], but omits the entries that are not selected, and does not read blocks without selected ones.
    /// A log without summaries omits nothing.
    ///
    /// The result always has the first entry of the requested range and the last one that was examined, after which
    /// the next read continues. The read examines a few times `max_bytes`, apart from the blocks that it skips.
    ///
    /// # Errors
    /// As [`Reader::read`].
    pub fn read_selected(
        &mut self,
        after: After,
        max_bytes: usize,
        selector: &dyn Selector,
    ) -> Result<ReadResult, Error> {
        self.selective_reader().read(after, max_bytes, Some(selector))
    }

    /// Returns a reader that skips blocks on other threads. Call it after [`Log::keep_summaries`].
    /// Only this project's drivers use it, and it may change.
    #[doc(hidden)]
    pub fn selective_reader(&mut self) -> SelectiveReader {
        self.summarise();
        SelectiveReader { reader: self.reader(), summaries: self.summaries.clone() }
    }

    fn with_summaries(&self, change: impl FnOnce(&mut Summaries)) {
        if let Some(summaries) = &self.summaries {
            change(&mut summaries.lock());
        }
    }

    /// Checks that no other program has changed the last segment, before a write of this log hides that.
    fn verify_summaries(&mut self) {
        self.summarise();
        self.with_summaries(Summaries::verify_active);
    }

    fn seed(&self) -> u32 {
        self.reader.table().last().seed
    }

    fn check(&self, bytes: &[u8]) -> Result<(), Error> {
        match &self.failed {
            Some(reason) => Err(Error::Failed { reason: reason.clone() }),
            None if bytes.len() > MAX_ENTRY_BYTES => Err(Error::TooLong { bytes: bytes.len() }),
            None => Ok(()),
        }
    }

    /// Converts a write error. Only a full disk permits a retry.
    fn on_write_error(&mut self, error: io::Error) -> Error {
        if is_full(&error) { Error::Full { dir: self.dir.clone() } } else { self.fail(error) }
    }

    fn fail(&mut self, error: io::Error) -> Error {
        let reason = error.to_string();
        self.failed = Some(reason.clone());
        Error::Failed { reason }
    }
}

fn slices(pieces: &[Bytes]) -> Vec<&[u8]> {
    pieces.iter().map(|piece| &piece[..]).collect()
}
