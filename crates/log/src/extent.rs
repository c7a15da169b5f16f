//! Whole segments: verifying them while the log is open, and building a log from the segments of another.

use crate::disk::Disk;
use crate::format::Stamp;
use crate::platform::evict;
use crate::recovery::copy_checkpoint;
use crate::segment::{self, MISSING, Segment, WriteScanner, read_header};
use crate::state::{State, StateFile};
use crate::{Error, Log, LogFiles, Position, Reader};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The committed part of a segment. It never changes, and only grows while the segment is the last one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extent {
    /// The number of the segment.
    pub number: u64,
    /// The last position before the segment.
    pub after: Position,
    /// The last position in it, or `after` if it has no entries.
    pub last: Position,
    /// The length of the file's part that holds these entries.
    pub bytes: u64,
}

impl Log {
    /// The last segment, without its reserved space.
    pub fn last_extent(&self) -> Extent {
        let mut table = self.reader.table();
        let segment = table.last();
        Extent { number: segment.number, after: segment.beginning().stored, last: self.newest(), bytes: self.end }
    }
}

impl Reader {
    /// All segments, oldest first. The length of the last one includes its reserved space.
    pub fn extents(&self) -> Vec<Extent> {
        let table = self.table();
        let ends = table.segments.iter().skip(1).map(|next| next.beginning().stored).chain([table.newest]);
        let extent = |(segment, last): (&Segment, Position)| Extent {
            number: segment.number,
            after: segment.beginning().stored,
            last,
            bytes: segment.bytes,
        };
        table.segments.iter().zip(ends).map(extent).collect()
    }

    /// Reads a segment from the disk and verifies its checksums. A segment that the log has deleted meanwhile passes.
    ///
    /// # Errors
    /// [`Error::Damaged`], [`Error::Unreadable`], [`Error::NewerFormat`], [`Error::Io`].
    pub fn verify(&self, extent: &Extent) -> Result<(), Error> {
        let path = segment::path(&self.dir, extent.number);
        evict(&path);
        match verify(&path, extent) {
            Err(_) if self.table().segments[0].number > extent.number => Ok(()),
            verified => verified.map(drop),
        }
    }
}

impl LogFiles {
    /// The file of a segment.
    pub fn segment_path(&self, number: u64) -> PathBuf {
        segment::path(&self.dir, number)
    }

    /// As [`Reader::verify`], for a log that is not open.
    ///
    /// # Errors
    /// As [`Reader::verify`].
    pub fn verify(&self, extent: &Extent) -> Result<(), Error> {
        verify(&self.segment_path(extent.number), extent).map(drop)
    }

    /// Writes the state file for the segments from `first` to `last`, which the caller has copied from another log.
    ///
    /// # Errors
    /// As [`Reader::verify`].
    pub fn adopt(&self, first: &Extent, last: &Extent, disk: &mut dyn Disk) -> Result<(), Error> {
        let stamp = verify(&self.segment_path(last.number), last)?;
        let state = State {
            first_segment: first.number,
            last_segment: last.number,
            oldest: first.after,
            stamp,
            ..State::default()
        };
        StateFile::new(&self.state).write_synced(disk, &state).map_err(Error::io("write", &self.state))
    }
}

/// Returns the stamp at the end of the extent.
fn verify(path: &Path, extent: &Extent) -> Result<Stamp, Error> {
    let damaged = |offset, cure: &str| Error::Damaged { file: path.to_owned(), offset, cure: cure.into() };
    let mut file = File::open(path).map_err(|error| match error.kind() {
        ErrorKind::NotFound => damaged(0, MISSING),
        _ => Error::io("open", path)(error),
    })?;
    let (header, seed) = read_header(path, &mut file)?;
    if (header.number, header.stamp.stored) != (extent.number, extent.after) {
        return Err(damaged(0, "the file holds another segment"));
    }
    copy_checkpoint(path, &file, &header, io::sink())?;
    let first_write = Segment::new(&header, seed, 0).index[0];
    let mut scanner = WriteScanner::new(path.to_owned(), seed, &first_write, extent.last)?;
    let mut time = header.stamp;
    while scanner.reached < extent.last {
        time = scanner.next(|_| true)?.head.stamp;
    }
    match scanner.reached == extent.last {
        true => Ok(Stamp { stored: extent.last, ..time }),
        false => Err(damaged(scanner.offset, "the segment does not end at the expected entry")),
    }
}
