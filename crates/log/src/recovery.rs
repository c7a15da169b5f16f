//! Opening a log: what is there, what a crash left unfinished, and whether the disk kept what it had stored.

use crate::Error;
use crate::disk::{Disk, is_full, sync_directory};
use crate::format::{HEADER_BYTES, Stamp};
use crate::gathered::Gathered;
use crate::lock::Lock;
use crate::log::{Log, Settings};
use crate::reader::{After, Entries, Reader, Table};
use crate::segment::{self, NEW, Segment, Walk, look_behind, mark_place, path, read_header};
use crc32c::crc32c;
use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::time::Duration;

/// What the log had when it was opened.
#[derive(Debug)]
pub struct Recovered {
    /// The newest checkpoint; empty if none was given yet.
    pub checkpoint: Vec<u8>,
    /// The entries behind it.
    pub after_checkpoint: Entries,
    /// The running time at the last commit, from which the broker's goes on.
    pub running: Duration,
    /// The clock at the last commit, in milliseconds since 1970.
    pub clock: u64,
}

pub(crate) fn open(dir: &Path, settings: Settings, mut disk: Box<dyn Disk>) -> Result<(Log, Recovered), Error> {
    create_directory(dir).map_err(Error::io("create", dir))?;
    let lock = Lock::take(dir)?;
    // A crash may have left a segment that was not whole.
    let _ = fs::remove_file(dir.join(NEW));
    let mut segments = segments(dir)?;
    if segments.is_empty() {
        segments.push_back(create_first(&mut *disk, dir, settings)?);
    }
    let last = segments.back_mut().expect("one was created if there was none");
    let path = path(dir, last.number);
    let mut file = File::options().read(true).write(true).open(&path).map_err(Error::io("open", &path))?;
    let checkpoint = read_checkpoint(&path, &mut file)?;
    let tail = Tail::read(&path, &file, last)?;
    tail.secure(&mut *disk, &file).map_err(|e| not_written(dir, e))?;

    let checkpoint_at = last.beginning().stored;
    let reader = Reader::new(dir.to_owned(), Table { segments, newest: tail.stamp.stored });
    let after_checkpoint = reader.entries(After::Position(checkpoint_at));
    let recovered = Recovered {
        checkpoint,
        after_checkpoint,
        running: Duration::from_millis(tail.stamp.running),
        clock: tail.stamp.clock,
    };
    let log = Log {
        dir: dir.to_owned(),
        settings,
        disk,
        file,
        end: tail.end,
        stamp: tail.stamp,
        gathered: Gathered::default(),
        failed: None,
        reader,
        _lock: lock,
    };
    Ok((log, recovered))
}

/// Creates a directory for its owner alone.
fn create_directory(dir: &Path) -> io::Result<()> {
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(dir)
}

/// The segments by their headers, oldest first.
fn segments(dir: &Path) -> Result<VecDeque<Segment>, Error> {
    let names =
        fs::read_dir(dir).and_then(|files| files.map(|file| Ok(file?.file_name())).collect::<io::Result<Vec<_>>>());
    let names = names.map_err(Error::io("read", dir))?;
    let mut numbers: Vec<u64> = names.iter().filter_map(|name| segment::number(name.to_str()?)).collect();
    numbers.sort_unstable();
    let mut segments = VecDeque::new();
    for (number, expected) in numbers.iter().zip(numbers.first().copied().unwrap_or_default()..) {
        let path = path(dir, expected);
        let damaged = |cure: &str| Error::Damaged { file: path.clone(), offset: 0, cure: cure.into() };
        if *number != expected {
            return Err(damaged("it is missing; bring it back from a copy, or give up all before it: move them away"));
        }
        let mut file = File::open(&path).map_err(Error::io("open", &path))?;
        let (header, seed) = read_header(&path, &mut file)?;
        if header.number != expected {
            return Err(damaged(&format!("it was {:08}.log; give it back its name", header.number)));
        }
        let bytes = file.metadata().map_err(Error::io("read", &path))?.len();
        segments.push_back(Segment::new(&header, seed, bytes));
    }
    Ok(segments)
}

fn create_first(disk: &mut dyn Disk, dir: &Path, settings: Settings) -> Result<Segment, Error> {
    let created = segment::create(disk, dir, 1, Stamp::default(), &[], settings.segment_bytes)
        .and_then(|(segment, _)| sync_directory(dir).map(|()| segment))
        // The directory may be as new.
        .and_then(|segment| sync_directory(&dir.join("..")).map(|()| segment));
    created.map_err(|e| not_written(dir, e))
}

fn not_written(dir: &Path, error: io::Error) -> Error {
    if is_full(&error) { Error::Full { dir: dir.to_owned() } } else { Error::io("write to", dir)(error) }
}

fn read_checkpoint(path: &Path, file: &mut File) -> Result<Vec<u8>, Error> {
    let (header, _) = read_header(path, file)?;
    let mut checkpoint = Vec::new();
    let length = u64::from(header.checkpoint_bytes);
    file.take(length).read_to_end(&mut checkpoint).map_err(Error::io("read", path))?;
    if checkpoint.len() as u64 == length && crc32c(&checkpoint) == header.checkpoint_checksum {
        return Ok(checkpoint);
    }
    let cure = "its checkpoint is lost; bring it back from a copy, or give it up: move it away";
    Err(Error::Damaged { file: path.to_owned(), offset: HEADER_BYTES as u64, cure: cure.into() })
}

/// The end of the last segment.
struct Tail {
    /// The last commit.
    stamp: Stamp,
    /// Where it begins.
    start: u64,
    /// Where it ends, and the next begins.
    end: u64,
    /// Where something unfinished behind it ends.
    torn_end: u64,
}

impl Tail {
    fn read(path: &Path, file: &File, segment: &mut Segment) -> Result<Tail, Error> {
        let first = segment.marks[0];
        let mut tail = Tail { stamp: first.stamp, start: first.offset, end: first.offset, torn_end: 0 };
        let mut walk = Walk::new(path.to_owned(), segment.seed, &first, first.stamp.stored)?;
        let mut stored_before = None;
        loop {
            let write = match walk.next(|_| true) {
                Ok(write) => write,
                Err(Error::Unreadable { .. }) => break,
                Err(error) => return Err(error),
            };
            // The writes of one commit say the same of what was stored before it.
            if stored_before.replace(write.head.stamp.stored) != Some(write.head.stamp.stored) {
                tail.start = write.mark.offset;
            }
            tail.stamp = Stamp { stored: write.head.last, ..write.head.stamp };
            tail.end = walk.offset;
            mark_place(&mut segment.marks, write.mark);
        }
        let rest = look_behind(file, segment.seed, tail.end, tail.stamp.stored).map_err(Error::io("read", path))?;
        if rest.is_missed {
            let cure = format!(
                "what stood there was stored; bring the file back from a copy, or give up all behind with: truncate -s {} '{}'",
                tail.end,
                path.display()
            );
            return Err(Error::Damaged { file: path.to_owned(), offset: tail.end, cure });
        }
        Ok(Tail { torn_end: rest.end, ..tail })
    }

    /// Makes sure that the last commit is on the disk, and nothing behind it.
    ///
    /// After a failed sync the commit may be in the system's memory alone, which takes it for stored. Written again, it is stored, or the
    /// failure shows.
    fn secure(&self, disk: &mut dyn Disk, mut file: &File) -> io::Result<()> {
        let mut bytes = Vec::new();
        file.seek(SeekFrom::Start(self.start))?;
        file.take(self.end - self.start).read_to_end(&mut bytes)?;
        bytes.resize((self.torn_end - self.start) as usize, 0);
        disk.write(file, self.start, &bytes)?;
        disk.sync(file)
    }
}
