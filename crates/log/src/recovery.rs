//! Opens a log: finds its segments, removes a write that a crash has torn, and detects the loss of committed data.

use crate::disk::{Disk, is_full};
use crate::format::{FIRST_VERSION, SEGMENT_HEADER_BYTES, SegmentHeader, Stamp};
use crate::lock::lock_log;
use crate::log::{Log, Settings};
use crate::platform::{create_directory, sync_directory};
use crate::reader::{After, Entries, Reader, SegmentTable};
use crate::segment::{self, MISSING, NEW_FILE, Segment, TRUNCATED, WriteScanner};
use crate::segment::{add_to_index, ends_at, looks_truncated, path, read_header, scan_trailer};
use crate::state::{State, StateFile};
use crate::write_buffer::WriteBuffer;
use crate::{Draft, Error, LogFiles, Opening, Position, Strictness};
use crc32c::Crc32cWriter;
use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The size of each read of a checkpoint.
const CHECKPOINT_READ_BYTES: usize = 256 << 10;

/// The state of a log when it was opened.
#[derive(Debug)]
pub struct Recovered {
    /// The newest checkpoint. It is empty if there has been none.
    pub checkpoint: Vec<u8>,
    /// The entries after it.
    pub after_checkpoint: Entries,
    /// The running time at the last commit, from which the broker continues to count.
    pub running: Duration,
    /// The clock at the last commit, in milliseconds since 1970.
    pub clock: u64,
}

pub(crate) fn open(dir: &Path, settings: Settings, disk: Box<dyn Disk>) -> Result<(Log, Recovered), Error> {
    open_verified(dir, None, Strictness::Original, settings, disk).map(|(log, recovered, _)| (log, recovered))
}

/// Opens a log. With `files`, it verifies the log's extent first, and keeps the state file up to date afterwards.
pub(crate) fn open_verified(
    dir: &Path,
    files: Option<&LogFiles>,
    strictness: Strictness,
    settings: Settings,
    mut disk: Box<dyn Disk>,
) -> Result<(Log, Recovered, Opening), Error> {
    create_directory(dir).map_err(Error::io("create", dir))?;
    let lock = lock_log(dir)?;
    // A crash may have left an incomplete segment.
    let _ = fs::remove_file(dir.join(NEW_FILE));
    let state = files.map(LogFiles::read_state).transpose()?.flatten();
    let is_state_damaged = state.is_none() && files.is_some_and(|files| files.state.exists());
    let mut segments = segments(dir)?;
    if files.is_some() {
        verify_segments(dir, &segments, state)?;
    }
    let format = files.map_or(FIRST_VERSION, |files| files.format);
    if segments.is_empty() {
        segments.push_back(create_first(&mut *disk, dir, format, settings)?);
    }
    let last = segments.back_mut().expect("one was created if there was none");
    let path = path(dir, last.number);
    let mut file = File::options().read(true).write(true).open(&path).map_err(Error::io("open", &path))?;
    let checkpoint = read_checkpoint(&path, &mut file)?;
    let tail = Tail::read(&path, &file, last)?;
    let is_truncated = match state {
        Some(state) => state.stamp.stored > tail.stamp.stored,
        None => {
            files.is_some() && looks_truncated(last.bytes, byte_at(&file, tail.end).map_err(Error::io("read", &path))?)
        }
    };
    if is_truncated || (tail.precedes_commit && strictness == Strictness::Original) {
        let mut cure = TRUNCATED.to_owned();
        if files.is_none() {
            cure +=
                &format!("; restore the file, or drop the rest with: truncate -s {} '{}'", tail.end, path.display());
        }
        return Err(Error::Damaged { file: path, offset: tail.end, cure });
    }
    // Some file systems need free space even to overwrite. The log then opens, and stores nothing before the rewrite.
    let is_rewritten = unless_full(tail.rewrite_and_sync(&mut *disk, &file), dir)?;
    if !is_rewritten {
        unless_full(disk.sync(&file), dir)?;
    }
    // The previous run may have ended between renaming a segment and syncing the directory.
    sync_directory(dir).map_err(Error::io("sync", dir))?;

    // The record has the newer time unless the log has a commit that the record lacks.
    let state = state.filter(|state| state.stamp.stored == tail.stamp.stored);
    let time = state.map_or(tail.stamp, |state| state.stamp);
    let downtime = state.filter(|state| state.last_segment == last.number).map_or(0, |state| state.downtime);
    let next_format = last.format.max(format);
    let checkpoint_at = last.beginning().stored;
    let reader = Reader::new(dir.to_owned(), SegmentTable { segments, newest: tail.stamp.stored });
    let after_checkpoint = reader.entries(After::Position(checkpoint_at));
    let recovered =
        Recovered { checkpoint, after_checkpoint, running: Duration::from_millis(time.running), clock: time.clock };
    let mut log = Log {
        dir: dir.to_owned(),
        settings,
        next_format,
        disk,
        file: Arc::new(file),
        end: tail.end,
        stamp: tail.stamp,
        first_commit: tail.first_commit,
        state_file: files.map(|files| StateFile::new(&files.state)),
        time,
        downtime,
        buffer: WriteBuffer::default(),
        summaries: None,
        unsummarised: None,
        failed: None,
        unconfirmed_tail: (!is_rewritten).then_some(tail),
        reader,
        _lock: lock,
    };
    log.update_state();
    let was_torn = tail.torn_end > tail.end;
    Ok((log, recovered, Opening { was_torn, is_state_damaged, downtime: Duration::from_millis(downtime) }))
}

/// Returns false if the disk was too full for an operation.
fn unless_full(result: io::Result<()>, dir: &Path) -> Result<bool, Error> {
    match result.map_err(|error| not_written(dir, error)) {
        Err(Error::Full { .. }) => Ok(false),
        result => result.map(|()| true),
    }
}

/// See [`LogFiles::inspect`].
pub(crate) fn inspect(files: &LogFiles) -> Result<(Recovered, Position), Error> {
    let (dir, state) = (&files.dir, files.read_state()?);
    let mut segments = segments(dir)?;
    verify_segments(dir, &segments, state)?;
    let missing = || Error::Damaged { file: path(dir, 1), offset: 0, cure: MISSING.into() };
    let last = segments.back_mut().ok_or_else(missing)?;
    let path = path(dir, last.number);
    let mut file = File::open(&path).map_err(Error::io("open", &path))?;
    let checkpoint = read_checkpoint(&path, &mut file)?;
    let Tail { stamp, end, precedes_commit, .. } = Tail::read(&path, &file, last)?;
    if precedes_commit || state.is_some_and(|state| state.stamp.stored > stamp.stored) {
        return Err(Error::Damaged { file: path, offset: end, cure: TRUNCATED.into() });
    }
    let start = After::Position(last.beginning().stored);
    let after_checkpoint = Reader::new(dir.clone(), SegmentTable { segments, newest: stamp.stored }).entries(start);
    let running = Duration::from_millis(stamp.running);
    Ok((Recovered { checkpoint, after_checkpoint, running, clock: stamp.clock }, stamp.stored))
}

fn byte_at(mut file: &File, offset: u64) -> io::Result<Option<u8>> {
    let mut byte = [0];
    file.seek(SeekFrom::Start(offset))?;
    Ok((file.read(&mut byte)? == 1).then_some(byte[0]))
}

/// Verifies that no segment is missing from either end, and that each sealed one reaches the next.
fn verify_segments(dir: &Path, segments: &VecDeque<Segment>, state: Option<State>) -> Result<(), Error> {
    let damaged = |number, offset, cure: &str| Error::Damaged { file: path(dir, number), offset, cure: cure.into() };
    let [first, last] = [segments.front(), segments.back()].map(|segment| segment.map_or(0, |it| it.number));
    match state {
        Some(state) if state.last_segment > last => return Err(damaged(state.last_segment, 0, MISSING)),
        Some(state) if state.knows_start(last) && state.first_segment < first => {
            return Err(damaged(state.first_segment, 0, MISSING));
        }
        _ => {}
    }
    for (segment, next) in segments.iter().zip(segments.iter().skip(1)) {
        let path = path(dir, segment.number);
        if !ends_at(&path, segment, next.beginning().stored).map_err(Error::io("read", &path))? {
            return Err(damaged(segment.number, segment.bytes, TRUNCATED));
        }
    }
    Ok(())
}

/// Reads the headers of all segments, oldest first.
fn segments(dir: &Path) -> Result<VecDeque<Segment>, Error> {
    let numbers = segment::numbers(dir)?;
    let mut segments = VecDeque::new();
    for (number, expected) in numbers.iter().zip(numbers.first().copied().unwrap_or_default()..) {
        let path = path(dir, expected);
        let damaged = |cure: &str| Error::Damaged { file: path.clone(), offset: 0, cure: cure.into() };
        if *number != expected {
            return Err(damaged(MISSING));
        }
        let mut file = File::open(&path).map_err(Error::io("open", &path))?;
        let (header, seed) = read_header(&path, &mut file)?;
        if header.number != expected {
            return Err(damaged(&format!("the file holds segment {:08}.log", header.number)));
        }
        let bytes = file.metadata().map_err(Error::io("read", &path))?.len();
        segments.push_back(Segment::new(&header, seed, bytes));
    }
    Ok(segments)
}

fn create_first(disk: &mut dyn Disk, dir: &Path, format: u32, settings: Settings) -> Result<Segment, Error> {
    let created = Draft::open(dir)
        .and_then(|draft| draft.finish(disk, format, 1, Stamp::default(), &[], settings.segment_bytes))
        .and_then(|(segment, _)| sync_directory(dir).map(|()| segment))
        // The directory itself may be new too.
        .and_then(|segment| sync_directory(&dir.join("..")).map(|()| segment));
    created.map_err(|e| not_written(dir, e))
}

fn not_written(dir: &Path, error: io::Error) -> Error {
    if is_full(&error) { Error::Full { dir: dir.to_owned() } } else { Error::io("write to", dir)(error) }
}

pub(crate) fn read_checkpoint(path: &Path, file: &mut File) -> Result<Vec<u8>, Error> {
    let (header, _) = read_header(path, file)?;
    // A growing buffer would need twice the memory.
    let file_bytes = file.metadata().map_err(Error::io("read", path))?.len();
    let mut checkpoint = Vec::with_capacity(u64::from(header.checkpoint_bytes).min(file_bytes) as usize);
    copy_checkpoint(path, file, &header, &mut checkpoint)?;
    Ok(checkpoint)
}

/// Copies and verifies the checkpoint of a file whose header has just been read.
pub(crate) fn copy_checkpoint(path: &Path, file: &File, header: &SegmentHeader, to: impl Write) -> Result<(), Error> {
    let (length, mut to) = (u64::from(header.checkpoint_bytes), Crc32cWriter::new(to));
    let mut from = BufReader::with_capacity(CHECKPOINT_READ_BYTES, file.take(length));
    let copied = io::copy(&mut from, &mut to).map_err(Error::io("read", path))?;
    if copied == length && to.crc32c() == header.checkpoint_checksum {
        return Ok(());
    }
    let cure = "the checkpoint is unreadable";
    Err(Error::Damaged { file: path.to_owned(), offset: SEGMENT_HEADER_BYTES as u64, cure: cure.into() })
}

/// The end of the last segment.
#[derive(Clone, Copy, Default)]
pub(crate) struct Tail {
    /// The last commit.
    stamp: Stamp,
    /// The offset at which the last commit begins.
    start: u64,
    /// The offset at which it ends.
    end: u64,
    /// The end of a torn write after it, or `end` if there is none.
    torn_end: u64,
    /// Whether a later commit follows the unreadable write, which was therefore not torn by a crash.
    precedes_commit: bool,
    /// The running time of the segment's first commit.
    first_commit: Option<Duration>,
}

impl Tail {
    fn read(path: &Path, file: &File, segment: &mut Segment) -> Result<Tail, Error> {
        let first = segment.index[0];
        let mut tail = Tail { stamp: first.stamp, start: first.offset, end: first.offset, ..Tail::default() };
        let mut scanner = WriteScanner::new(path.to_owned(), segment.seed, &first, first.stamp.stored)?;
        let mut stored_before = None;
        loop {
            let write = match scanner.next(|_| true) {
                Ok(write) => write,
                Err(Error::Unreadable { .. }) => break,
                Err(error) => return Err(error),
            };
            // All writes of one commit have the same stamp.
            if stored_before.replace(write.head.stamp.stored) != Some(write.head.stamp.stored) {
                tail.start = write.index_entry.offset;
            }
            tail.stamp = Stamp { stored: write.head.last, ..write.head.stamp };
            tail.end = scanner.offset;
            tail.first_commit.get_or_insert(Duration::from_millis(write.head.stamp.running));
            add_to_index(&mut segment.index, write.index_entry);
        }
        let rest = scan_trailer(file, segment.seed, tail.end, tail.stamp.stored).map_err(Error::io("read", path))?;
        Ok(Tail { torn_end: rest.end, precedes_commit: rest.has_later_commit, ..tail })
    }

    /// Makes the last commit durable, and erases any torn write after it.
    ///
    /// After a failed sync, the commit may exist only in the page cache, marked as clean. Writing it again either
    /// stores it or reveals the failure.
    pub(crate) fn rewrite_and_sync(&self, disk: &mut dyn Disk, mut file: &File) -> io::Result<()> {
        let mut bytes = Vec::new();
        file.seek(SeekFrom::Start(self.start))?;
        file.take(self.end - self.start).read_to_end(&mut bytes)?;
        bytes.resize((self.torn_end - self.start) as usize, 0);
        disk.write(file, self.start, &bytes)?;
        disk.sync(file)
    }
}
