//! What was appended and not yet committed, laid out as it will be written.

use crate::Position;
use crate::format::{Stamp, WRITE_HEADER_BYTES, WriteHeader, put_entry};
use crc32c::crc32c;

/// A write takes no more entries when it has so many bytes: a reader always takes whole writes.
pub(crate) const WRITE_BYTES: usize = 1 << 20;
/// What is kept of the memory behind a commit.
const RETAINED_CAPACITY: usize = 4 << 20;
/// As large as pages of memory mostly are.
pub(crate) const PAGE_BYTES: u64 = 4_096;

#[derive(Default)]
pub(crate) struct WriteBuffer {
    /// Writes one behind the other, and perhaps zeros. Their heads are filled in at the commit.
    bytes: Vec<u8>,
    /// How many bytes the writes have.
    length: usize,
    writes: Vec<Write>,
}

struct Write {
    /// Where its head is in the bytes.
    start: usize,
    last: Position,
}

impl WriteBuffer {
    pub(crate) fn len(&self) -> usize {
        self.length
    }

    /// The position of the last entry.
    pub(crate) fn last(&self) -> Option<Position> {
        self.writes.last().map(|write| write.last)
    }

    pub(crate) fn append(&mut self, position: Position, entry: &[u8]) {
        self.bytes.truncate(self.length);
        match self.writes.last_mut() {
            Some(write) if self.bytes.len() - write.start < WRITE_BYTES => write.last = position,
            _ => {
                self.writes.push(Write { start: self.bytes.len(), last: position });
                self.bytes.resize(self.bytes.len() + WRITE_HEADER_BYTES, 0);
            }
        }
        put_entry(&mut self.bytes, position, entry);
        self.length = self.bytes.len();
    }

    /// Fills in the heads for a place in a file. Zeros follow up to the end of a page: of one that is written in part, the system would
    /// have to read the rest.
    pub(crate) fn seal(&mut self, seed: u32, offset: u64, stamp: Stamp) -> &[u8] {
        let mut end = self.length;
        for write in self.writes.iter().rev() {
            let (head, entries) = self.bytes[write.start..end].split_at_mut(WRITE_HEADER_BYTES);
            let sealed =
                WriteHeader { stamp, last: write.last, length: entries.len() as u64, checksum: crc32c(entries) };
            head.copy_from_slice(&sealed.encode(seed, offset + write.start as u64));
            end = write.start;
        }
        let padded = (offset + self.length as u64).next_multiple_of(PAGE_BYTES) - offset;
        self.bytes.resize(padded as usize, 0);
        &self.bytes
    }

    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(RETAINED_CAPACITY);
        self.writes.clear();
        self.length = 0;
    }
}
