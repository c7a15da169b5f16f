//! One segment file: its name, its header, and a scan over its writes.

use crate::format::{
    HeaderError, MARKER, SEGMENT_HEADER_BYTES, SegmentHeader, Stamp, VERSION, WRITE_HEADER_BYTES, WriteHeader,
    take_entry,
};
use crate::write_buffer::PAGE_BYTES;
use crate::{Entry, Error, Position, Settings};
use bytes::Bytes;
use crc32c::crc32c;
use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

/// The least distance between index entries, and so roughly the most that a read scans needlessly.
const INDEX_INTERVAL_BYTES: u64 = 256 << 10;
/// The name of a segment that is not complete yet.
pub(crate) const NEW_FILE: &str = "new";
/// The name of a deleted segment whose file the next one reuses. Overwriting a file takes half as long as writing a new
/// one.
pub(crate) const SPARE_FILE: &str = "spare";
/// The buffer size for reading.
const READ_BYTES: usize = 64 << 10;

/// Descriptions of damage that both opening and checking find.
pub(crate) const MISSING: &str = "the segment is missing";
pub(crate) const TRUNCATED: &str = "committed entries are missing from the end of the segment";

/// The metadata of a segment that is kept in memory.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) format: u32,
    pub(crate) number: u64,
    /// The checksum of the segment header, which seeds the checksums of the writes.
    pub(crate) seed: u32,
    /// The length of the file.
    pub(crate) bytes: u64,
    /// A sparse index of the writes, in order. It always includes the first.
    pub(crate) index: Vec<IndexEntry>,
}

/// The offset of a write, and the log's stamp there.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IndexEntry {
    pub(crate) offset: u64,
    pub(crate) stamp: Stamp,
}

impl Segment {
    pub(crate) fn new(header: &SegmentHeader, seed: u32, bytes: u64) -> Segment {
        let offset = SEGMENT_HEADER_BYTES as u64 + u64::from(header.checkpoint_bytes);
        let index = vec![IndexEntry { offset, stamp: header.stamp }];
        Segment { format: header.format, number: header.number, seed, bytes, index }
    }

    /// The stamp at the start of the segment.
    pub(crate) fn beginning(&self) -> &Stamp {
        &self.index[0].stamp
    }
}

/// Appends an index entry if it is far enough after the last one.
pub(crate) fn add_to_index(index: &mut Vec<IndexEntry>, index_entry: IndexEntry) {
    if index.last().is_some_and(|last| last.offset + INDEX_INTERVAL_BYTES <= index_entry.offset) {
        index.push(index_entry);
    }
}

/// The file of a segment.
pub(crate) fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:08}.log"))
}

/// The number in a segment's file name. `None` for other files.
pub(crate) fn number(name: &str) -> Option<u64> {
    let number = name.strip_suffix(".log")?.parse().ok()?;
    (path(Path::new(""), number) == Path::new(name)).then_some(number)
}

/// The numbers of the segments in a directory, ascending. A missing directory has none.
pub(crate) fn numbers(dir: &Path) -> Result<Vec<u64>, Error> {
    let files = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        files => files.map_err(Error::io("read", dir))?,
    };
    let mut numbers = Vec::new();
    for file in files {
        numbers.extend(file.map_err(Error::io("read", dir))?.file_name().to_str().and_then(number));
    }
    numbers.sort_unstable();
    Ok(numbers)
}

/// Whether the length of a last segment shows a loss, for a log without a state file. `next` is the byte after its last
/// complete write.
///
/// Writes are padded to whole pages. A file of another length was either cut, or trimmed when the next segment began.
pub(crate) fn looks_truncated(length: u64, next: Option<u8>) -> bool {
    let is_full = length >= Settings::default().segment_bytes;
    !length.is_multiple_of(PAGE_BYTES) && next.map_or(is_full, |byte| byte == MARKER[0] && !is_full)
}

/// Whether the last write of a sealed segment is complete and ends at `last`. It reads only the end of the file.
pub(crate) fn ends_at(path: &Path, segment: &Segment, last: Position) -> io::Result<bool> {
    let (mut file, first) = (File::open(path)?, segment.index[0].offset);
    let (mut end, mut bytes) = (segment.bytes, Vec::new());
    while end >= first + WRITE_HEADER_BYTES as u64 {
        let start = end.saturating_sub(READ_BYTES as u64).max(first);
        bytes.resize((end - start) as usize, 0);
        file.seek(SeekFrom::Start(start))?;
        file.read_exact(&mut bytes)?;
        // After a crash, a sealed segment may still have its reserved space, and trying each offset there is slow.
        let searched: &[u8] = if bytes.contains(&MARKER[0]) { &bytes } else { &[] };
        for (index, window) in searched.windows(WRITE_HEADER_BYTES).enumerate().rev() {
            let offset = start + index as u64;
            if let Some(head) = WriteHeader::decode(window.try_into().expect("as long as a head"), segment.seed, offset)
            {
                return Ok(head.last == last && offset + WRITE_HEADER_BYTES as u64 + head.length <= segment.bytes);
            }
        }
        // A header may span two reads.
        end = start + WRITE_HEADER_BYTES as u64 - 1;
    }
    Ok(segment.beginning().stored == last)
}

/// Reads a segment's header, and returns it with its checksum.
pub(crate) fn read_header(path: &Path, file: &mut File) -> Result<(SegmentHeader, u32), Error> {
    let mut bytes = [0; SEGMENT_HEADER_BYTES];
    let decoded =
        if read_exact(path, file, &mut bytes)? { SegmentHeader::decode(&bytes) } else { Err(HeaderError::Damaged) };
    decoded.map_err(|error| match error {
        HeaderError::Newer(version) => Error::NewerFormat { file: path.to_owned(), version, known: VERSION },
        HeaderError::Damaged => {
            Error::Damaged { file: path.to_owned(), offset: 0, cure: "the header is unreadable".into() }
        }
    })
}

/// Fills `bytes` from a file. Returns false if the file ends too early.
fn read_exact(path: &Path, file: &mut impl Read, bytes: &mut [u8]) -> Result<bool, Error> {
    match file.read_exact(bytes) {
        Ok(()) => Ok(true),
        Err(e) if e.kind() == ErrorKind::UnexpectedEof => Ok(false),
        Err(e) => Err(Error::io("read", path)(e)),
    }
}

/// Reads the writes of a segment in order.
pub(crate) struct WriteScanner {
    path: PathBuf,
    file: BufReader<File>,
    seed: u32,
    /// The offset of the next write.
    pub(crate) offset: u64,
    /// The position of the last entry before it.
    pub(crate) reached: Position,
    /// The position of the segment's last entry, as far as is known.
    upto: Position,
}

/// A complete write.
pub(crate) struct Write {
    pub(crate) index_entry: IndexEntry,
    pub(crate) head: WriteHeader,
    /// Empty if the entries were skipped, in which case they were not verified either.
    pub(crate) entries: Vec<Entry>,
}

impl WriteScanner {
    pub(crate) fn new(path: PathBuf, seed: u32, from: &IndexEntry, upto: Position) -> Result<WriteScanner, Error> {
        let file = File::open(&path).map_err(|error| match error.kind() {
            ErrorKind::NotFound => Error::Unreadable { file: path.clone(), offset: 0, upto },
            _ => Error::io("open", &path)(error),
        })?;
        let mut file = BufReader::with_capacity(READ_BYTES, file);
        file.seek(SeekFrom::Start(from.offset)).map_err(Error::io("read", &path))?;
        Ok(WriteScanner { path, file, seed, offset: from.offset, reached: from.stamp.stored, upto })
    }

    /// Continues at another write.
    pub(crate) fn skip_to(&mut self, write: &IndexEntry) -> Result<(), Error> {
        self.file.seek(SeekFrom::Start(write.offset)).map_err(Error::io("read", &self.path))?;
        (self.offset, self.reached) = (write.offset, write.stamp.stored);
        Ok(())
    }

    /// Reads the next write. Fails with [`Error::Unreadable`] if it is incomplete or damaged.
    pub(crate) fn next(&mut self, is_wanted: impl FnOnce(&WriteHeader) -> bool) -> Result<Write, Error> {
        let mut bytes = [0; WRITE_HEADER_BYTES];
        let is_read = read_exact(&self.path, &mut self.file, &mut bytes)?;
        let head = WriteHeader::decode(&bytes, self.seed, self.offset).filter(|_| is_read);
        let head = head.ok_or_else(|| self.unreadable(self.upto))?;
        let entries = if is_wanted(&head) {
            self.entries(&head)?.ok_or_else(|| self.unreadable(head.last))?
        } else {
            self.file.seek_relative(head.length as i64).map_err(Error::io("read", &self.path))?;
            Vec::new()
        };
        let index_entry = IndexEntry { offset: self.offset, stamp: Stamp { stored: self.reached, ..head.stamp } };
        self.offset += WRITE_HEADER_BYTES as u64 + head.length;
        self.reached = head.last;
        Ok(Write { index_entry, head, entries })
    }

    /// Returns `None` if the entries are incomplete or fail their checksum.
    fn entries(&mut self, head: &WriteHeader) -> Result<Option<Vec<Entry>>, Error> {
        let mut bytes = vec![0; head.length as usize];
        if !read_exact(&self.path, &mut self.file, &mut bytes)? || crc32c(&bytes) != head.checksum {
            return Ok(None);
        }
        let (mut bytes, mut entries) = (Bytes::from(bytes), Vec::new());
        while !bytes.is_empty() {
            let Some(entry) = take_entry(&mut bytes, &head.stamp) else { return Ok(None) };
            entries.push(entry);
        }
        Ok(Some(entries))
    }

    fn unreadable(&self, upto: Position) -> Error {
        Error::Unreadable { file: self.path.clone(), offset: self.offset, upto }
    }
}

/// The findings after the last complete write.
pub(crate) struct Trailer {
    /// No write begins after this offset.
    pub(crate) end: u64,
    /// Whether a later write proves that more was committed than was found.
    pub(crate) has_later_commit: bool,
}

/// Searches for write headers at every byte from `offset` on.
pub(crate) fn scan_trailer(mut file: &File, seed: u32, mut offset: u64, found: Position) -> io::Result<Trailer> {
    let (mut rest, mut bytes) = (Trailer { end: offset, has_later_commit: false }, Vec::new());
    file.seek(SeekFrom::Start(offset))?;
    while file.take(1 << 20).read_to_end(&mut bytes)? > 0 {
        // Most of the reserved space is zeros, and trying each offset there would take half a second.
        let places =
            if bytes.contains(&MARKER[0]) { bytes.windows(WRITE_HEADER_BYTES) } else { [].windows(WRITE_HEADER_BYTES) };
        for (offset, window) in (offset..).zip(places) {
            let window = window.try_into().expect("as long as a head");
            if let Some(head) = WriteHeader::decode(window, seed, offset) {
                rest.end = offset + WRITE_HEADER_BYTES as u64;
                rest.has_later_commit |= head.stamp.stored > found;
            }
        }
        // A header may span two reads.
        let done = bytes.len().saturating_sub(WRITE_HEADER_BYTES - 1);
        bytes.drain(..done);
        offset += done as u64;
    }
    Ok(rest)
}
