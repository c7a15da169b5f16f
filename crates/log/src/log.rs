//! The owner of a log: appends, commits, begins segments, and forgets them.

use crate::disk::{Disk, RealDisk, is_full, sync_directory};
use crate::format::{MAX_BYTES, Stamp};
use crate::gathered::Gathered;
use crate::lock::Lock;
use crate::reader::{After, Found, Reader};
use crate::recovery::{self, Recovered};
use crate::segment::{self, Mark, SPARE, mark_place};
use crate::{Error, Position};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// What can be set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// How long a segment is when it asks for the next one. A checkpoint is written as often, and so much is forgotten at a time.
    pub segment_bytes: u64,
}

impl Default for Settings {
    /// Segments of 64 MiB.
    fn default() -> Settings {
        Settings { segment_bytes: 64 << 20 }
    }
}

/// The oldest segment, which is forgotten as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// The first position behind it: [`Log::forget`] with this position forgets it.
    pub before: Position,
    /// How much room it takes on the disk.
    pub bytes: u64,
    /// The clock at its last commit, in milliseconds since 1970.
    pub clock: u64,
    /// The running time at its last commit.
    pub running: Duration,
}

/// A log that is open for writing. Only one can be, of all processes.
pub struct Log {
    pub(crate) dir: PathBuf,
    pub(crate) settings: Settings,
    pub(crate) disk: Box<dyn Disk>,
    /// The last segment.
    pub(crate) file: File,
    /// Where the next write goes.
    pub(crate) end: u64,
    /// The last commit.
    pub(crate) stamp: Stamp,
    pub(crate) gathered: Gathered,
    /// Why nothing more is taken.
    pub(crate) failed: Option<String>,
    pub(crate) reader: Reader,
    pub(crate) _lock: Lock,
}

impl Log {
    /// Opens the log in a directory, and creates both if need be. Reads the last segment.
    ///
    /// # Errors
    /// [`Error::InUse`], [`Error::NewerFormat`], [`Error::Damaged`], [`Error::Full`] if there is no log yet, [`Error::Io`].
    pub fn open(dir: impl AsRef<Path>, settings: Settings) -> Result<(Log, Recovered), Error> {
        recovery::open(dir.as_ref(), settings, Box::new(RealDisk))
    }

    /// Gathers an entry in memory, for the next commit. Positions ascend, also from one life of the broker to the next.
    ///
    /// # Errors
    /// [`Error::NotAscending`], [`Error::TooLong`], [`Error::Failed`].
    pub fn append(&mut self, position: Position, entry: &[u8]) -> Result<(), Error> {
        self.check(entry)?;
        let last = self.gathered.last().unwrap_or(self.stamp.stored);
        if position <= last {
            return Err(Error::NotAscending { position, last });
        }
        self.gathered.append(position, entry);
        Ok(())
    }

    /// How many bytes are gathered. They have no bound but the caller's.
    pub fn gathered_bytes(&self) -> usize {
        self.gathered.len()
    }

    /// Stores all that was gathered: one write and one sync. Returns the position up to which all is stored.
    ///
    /// `clock` is the time in milliseconds since 1970. `running` is how long the broker has run in all its lives.
    ///
    /// # Errors
    /// [`Error::Full`]: nothing is lost, and a later commit stores it. [`Error::Failed`].
    pub fn commit(&mut self, clock: u64, running: Duration) -> Result<Position, Error> {
        self.check(&[])?;
        let Some(last) = self.gathered.last() else { return Ok(self.stamp.stored) };
        let running = running.as_millis() as u64;
        let stamp = Stamp { stored: self.stamp.stored, clock, running };
        let bytes = self.gathered.seal(self.seed(), self.end, stamp);
        let mut written = self.disk.write(&self.file, self.end, bytes);
        // The room that is kept for the next segment is needed at once.
        if written.as_ref().is_err_and(is_full) && fs::remove_file(self.dir.join(SPARE)).is_ok() {
            written = self.disk.write(&self.file, self.end, bytes);
        }
        written.map_err(|e| self.refused(e))?;
        self.disk.sync(&self.file).map_err(|e| self.fail(e))?;
        let mark = Mark { offset: self.end, stamp };
        self.end += self.gathered.len() as u64;
        self.stamp = Stamp { stored: last, ..stamp };
        self.gathered.clear();
        let mut table = self.reader.table();
        table.newest = last;
        let segment = table.last();
        mark_place(&mut segment.marks, mark);
        segment.bytes = segment.bytes.max(self.end);
        Ok(last)
    }

    /// Whether the segment is full. Commits succeed even so, and make it longer.
    pub fn wants_checkpoint(&self) -> bool {
        self.end >= self.settings.segment_bytes
    }

    /// Begins a segment with a checkpoint, which sums up all that was committed. Two syncs.
    ///
    /// # Errors
    /// [`Error::Full`]: the log goes on in the old segment; when another is forgotten, there is room. [`Error::NotCommitted`] if
    /// entries are gathered. [`Error::TooLong`], [`Error::Failed`].
    pub fn begin_segment(&mut self, checkpoint: &[u8]) -> Result<(), Error> {
        self.check(checkpoint)?;
        if self.gathered.last().is_some() {
            return Err(Error::NotCommitted);
        }
        let number = self.reader.table().last().number + 1;
        let created =
            segment::create(&mut *self.disk, &self.dir, number, self.stamp, checkpoint, self.settings.segment_bytes);
        let (segment, file) = created.map_err(|e| self.refused(e))?;
        sync_directory(&self.dir).map_err(|e| self.fail(e))?;
        // The room that the old one did not need.
        self.file.set_len(self.end).map_err(|e| self.fail(e))?;
        self.file = file;
        let mut table = self.reader.table();
        table.last().bytes = self.end;
        self.end = segment.marks[0].offset;
        table.segments.push_back(segment);
        Ok(())
    }

    /// Forgets what stands before a position, as far as it fills whole segments. The last segment always stays. A sync for each.
    ///
    /// # Errors
    /// [`Error::Io`]
    pub fn forget(&mut self, before: Position) -> Result<(), Error> {
        while self.oldest_part().is_some_and(|part| part.before <= before) {
            let forgotten = self.reader.table().segments.pop_front().expect("a log has a segment");
            let path = segment::path(&self.dir, forgotten.number);
            fs::rename(&path, self.dir.join(SPARE)).map_err(Error::io("rename", &path))?;
            // One after the other, so that a crash leaves no hole between segments.
            sync_directory(&self.dir).map_err(Error::io("sync", &self.dir))?;
        }
        Ok(())
    }

    /// What can be forgotten next; None if there is only one segment.
    pub fn oldest_part(&self) -> Option<Part> {
        let table = self.reader.table();
        let end = table.segments.get(1)?.beginning();
        Some(Part {
            before: Position { number: end.stored.number.saturating_add(1), ..end.stored },
            bytes: table.segments[0].bytes,
            clock: end.clock,
            running: Duration::from_millis(end.running),
        })
    }

    /// How much room the log takes on the disk. The room of one forgotten segment is kept besides, for the next.
    pub fn bytes(&self) -> u64 {
        self.reader.table().segments.iter().map(|segment| segment.bytes).sum()
    }

    /// The position up to which all was forgotten: the log begins behind it.
    pub fn oldest(&self) -> Position {
        self.reader.table().segments[0].beginning().stored
    }

    /// The position up to which all is stored.
    pub fn newest(&self) -> Position {
        self.stamp.stored
    }

    /// Reads for other threads.
    pub fn reader(&self) -> Reader {
        self.reader.clone()
    }

    /// See [`Reader::read`].
    ///
    /// # Errors
    /// As there.
    pub fn read(&self, after: After, max_bytes: usize) -> Result<Found, Error> {
        self.reader.read(after, max_bytes)
    }

    fn seed(&self) -> u32 {
        self.reader.table().last().seed
    }

    fn check(&self, bytes: &[u8]) -> Result<(), Error> {
        match &self.failed {
            Some(reason) => Err(Error::Failed { reason: reason.clone() }),
            None if bytes.len() > MAX_BYTES => Err(Error::TooLong { bytes: bytes.len() }),
            None => Ok(()),
        }
    }

    /// The disk refused something. For lack of room, that can be tried again.
    fn refused(&mut self, error: io::Error) -> Error {
        if is_full(&error) { Error::Full { dir: self.dir.clone() } } else { self.fail(error) }
    }

    fn fail(&mut self, error: io::Error) -> Error {
        let reason = error.to_string();
        self.failed = Some(reason.clone());
        Error::Failed { reason }
    }
}
