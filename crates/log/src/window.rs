//! Reads a segment that may be damaged, at any offset, with only a small part of it in memory.

use crate::format::{
    HeaderError, MARKER, SEGMENT_HEADER_BYTES, SegmentHeader, Stamp, WRITE_HEADER_BYTES, WriteHeader, count_entries,
    take_entry,
};
use crate::{Entry, Error};
use bytes::Bytes;
use crc32c::{crc32c, crc32c_append};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The size of a read from the file, unless a single write is larger.
const WINDOW_BYTES: usize = 512 << 10;
/// The number of offsets that a search for a write tries or skips at a time.
const SEARCH_BYTES: usize = 4_096;

/// A segment's file, and the part of it that was read last.
pub(crate) struct Window {
    path: PathBuf,
    file: File,
    /// The offset of `bytes` in the file.
    start: usize,
    bytes: Vec<u8>,
}

/// Consecutive intact writes.
pub(crate) struct Run {
    /// The offset after the last write.
    pub(crate) end: usize,
    /// The stamp after the last write.
    pub(crate) stamp: Stamp,
    pub(crate) entries: u64,
}

impl Window {
    pub(crate) fn open(path: &Path) -> Result<Window, Error> {
        let file = File::open(path).map_err(Error::io("read", path))?;
        Ok(Window { path: path.to_owned(), file, start: 0, bytes: Vec::with_capacity(WINDOW_BYTES) })
    }

    /// The `length` bytes at an offset, or fewer at the end of the file.
    pub(crate) fn read(&mut self, offset: usize, length: usize) -> Result<&[u8], Error> {
        if offset < self.start || offset.saturating_add(length) > self.start + self.bytes.len() {
            self.load(offset, length.max(WINDOW_BYTES)).map_err(Error::io("read", &self.path))?;
        }
        let rest = &self.bytes[offset - self.start..];
        Ok(&rest[..length.min(rest.len())])
    }

    fn load(&mut self, offset: usize, length: usize) -> io::Result<()> {
        self.start = offset;
        self.bytes.clear();
        self.file.seek(SeekFrom::Start(offset as u64))?;
        (&self.file).take(length as u64).read_to_end(&mut self.bytes).map(drop)
    }

    /// Passes a range to `take` in pieces. Returns their total length, which is less at the end of the file.
    pub(crate) fn read_pieces(
        &mut self,
        range: Range<usize>,
        mut take: impl FnMut(&[u8]) -> Result<(), Error>,
    ) -> Result<usize, Error> {
        let mut offset = range.start;
        while offset < range.end {
            let piece = self.read(offset, WINDOW_BYTES.min(range.end - offset))?;
            if piece.is_empty() {
                break;
            }
            take(piece)?;
            offset += piece.len();
        }
        Ok(offset - range.start)
    }

    /// The bytes of a range, or fewer at the end of the file.
    pub(crate) fn copy(&mut self, range: Range<usize>) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::with_capacity(range.len());
        self.read_pieces(range, |piece| {
            bytes.extend_from_slice(piece);
            Ok(())
        })?;
        Ok(bytes)
    }

    pub(crate) fn file_bytes(&self) -> Result<u64, Error> {
        Ok(self.file.metadata().map_err(Error::io("read", &self.path))?.len())
    }

    pub(crate) fn byte_at(&mut self, offset: usize) -> Result<Option<u8>, Error> {
        Ok(self.read(offset, 1)?.first().copied())
    }

    /// The result of [`SegmentHeader::decode`].
    pub(crate) fn header(&mut self) -> Result<Result<(SegmentHeader, u32), HeaderError>, Error> {
        let bytes = self.read(0, SEGMENT_HEADER_BYTES)?;
        Ok(bytes.first_chunk().map_or(Err(HeaderError::Damaged), SegmentHeader::decode))
    }

    /// The checksum of a range, or `None` if the file ends within it.
    pub(crate) fn checksum(&mut self, range: Range<usize>) -> Result<Option<u32>, Error> {
        let mut checksum = 0;
        let length = self.read_pieces(range.clone(), |piece| {
            checksum = crc32c_append(checksum, piece);
            Ok(())
        })?;
        Ok((length == range.len()).then_some(checksum))
    }

    /// Reads intact writes from `offset` on, for as long as their positions ascend from `before`.
    pub(crate) fn read_run(&mut self, seed: u32, offset: usize, before: Stamp) -> Result<Run, Error> {
        let mut run = Run { end: offset, stamp: before, entries: 0 };
        while let Some(head) = self.head_at(seed, run.end)?.filter(|head| head.last > run.stamp.stored)
            && let Some(entries) = self.intact_entries(run.end, &head)?
        {
            run.entries += count_entries(entries);
            run.end += WRITE_HEADER_BYTES + entries.len();
            run.stamp = Stamp { stored: head.last, ..head.stamp };
        }
        Ok(run)
    }

    /// Passes the entries of each write in a run to `take`.
    pub(crate) fn read_writes(
        &mut self,
        seed: u32,
        run: Range<usize>,
        mut take: impl FnMut(Vec<Entry>),
    ) -> Result<(), Error> {
        let mut offset = run.start;
        while offset < run.end
            && let Some(head) = self.head_at(seed, offset)?
            && let Some(entries) = self.intact_entries(offset, &head)?
        {
            offset += WRITE_HEADER_BYTES + entries.len();
            let mut entries = Bytes::copy_from_slice(entries);
            take(std::iter::from_fn(|| take_entry(&mut entries, &head.stamp)).collect());
        }
        Ok(())
    }

    fn head_at(&mut self, seed: u32, offset: usize) -> Result<Option<WriteHeader>, Error> {
        Ok(decode_head(self.read(offset, WRITE_HEADER_BYTES)?, seed, offset))
    }

    /// The entries of the write at an offset, unless they are incomplete or fail their checksum.
    pub(crate) fn intact_entries(&mut self, offset: usize, head: &WriteHeader) -> Result<Option<&[u8]>, Error> {
        let entries = self.read(offset + WRITE_HEADER_BYTES, head.length as usize)?;
        Ok((entries.len() as u64 == head.length && crc32c(entries) == head.checksum).then_some(entries))
    }

    /// The first valid and wanted head from `offset` on, wherever it is, with its offset.
    pub(crate) fn find_head(
        &mut self,
        seed: u32,
        mut offset: usize,
        is_wanted: impl Fn(&WriteHeader) -> bool,
    ) -> Result<Option<(usize, WriteHeader)>, Error> {
        loop {
            // A head may span two blocks.
            let block = self.read(offset, SEARCH_BYTES + WRITE_HEADER_BYTES - 1)?;
            if block.is_empty() {
                return Ok(None);
            }
            // Most of a reserved segment is zeros, which `contains` skips quickly.
            if block.contains(&MARKER[0]) {
                let places = (offset..).zip(block.windows(WRITE_HEADER_BYTES));
                let mut heads = places.filter_map(|(at, bytes)| Some((at, decode_head(bytes, seed, at)?)));
                if let Some(found) = heads.find(|(_, head)| is_wanted(head)) {
                    return Ok(Some(found));
                }
            }
            offset += SEARCH_BYTES;
        }
    }
}

fn decode_head(bytes: &[u8], seed: u32, offset: usize) -> Option<WriteHeader> {
    WriteHeader::decode(bytes.first_chunk()?, seed, offset as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Position;

    #[test]
    fn a_head_is_found_across_the_edges_of_blocks_and_reads() {
        let dir = enroute_testkit::TempDir::new("window");
        let path = dir.join("segment");
        let head = WriteHeader { stamp: Stamp::default(), last: Position::default(), length: 0, checksum: 0 };
        for edge in [SEARCH_BYTES, WINDOW_BYTES] {
            for offset in edge - WRITE_HEADER_BYTES - 1..=edge + 1 {
                std::fs::write(&path, [&vec![0; offset][..], &head.encode(7, offset as u64)].concat()).unwrap();
                let mut window = Window::open(&path).unwrap();
                assert_eq!(window.find_head(7, 0, |_| true).unwrap(), Some((offset, head)));
                assert_eq!(window.find_head(7, offset + 1, |_| true).unwrap(), None);
            }
        }
    }
}
