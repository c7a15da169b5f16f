//! The uncommitted entries, laid out as they will be written.

use crate::Position;
use crate::format::{Stamp, WRITE_HEADER_BYTES, WriteHeader, put_entry};
use bytes::Bytes;
use crc32c::crc32c;

/// A write of this size takes no more entries, because readers always load whole writes.
///
/// Never raise it: a check of the log assumes that no shorter write has split a commit. Older logs used 1 MiB.
pub(crate) const WRITE_BYTES: usize = 128 << 10;
/// The capacity that the buffer keeps after a commit.
const RETAINED_CAPACITY: usize = 4 << 20;
/// The usual size of a memory page.
pub(crate) const PAGE_BYTES: u64 = 4_096;

#[derive(Default)]
pub(crate) struct WriteBuffer {
    /// Consecutive writes, possibly followed by padding. Their headers are filled in at the commit.
    bytes: Vec<u8>,
    /// The length without the padding.
    length: usize,
    writes: Vec<Write>,
}

struct Write {
    /// The offset of its header in the buffer.
    start: usize,
    last: Position,
    /// The clock and the running time of its batch, once that has ended.
    time: Option<(u64, u64)>,
    /// The last position of the batch before its own, if that is in the same commit.
    after: Option<Position>,
}

impl Write {
    /// Each batch is stamped like a commit of its own, so that a check can tell which entries a damaged write held.
    fn stamp(&self, commit: Stamp) -> Stamp {
        let (clock, running) = self.time.unwrap_or((commit.clock, commit.running));
        Stamp { stored: self.after.unwrap_or(commit.stored), clock, running }
    }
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
            Some(write) if write.time.is_none() && self.bytes.len() - write.start < WRITE_BYTES => {
                write.last = position
            }
            previous => {
                let after =
                    previous.and_then(|write| if write.time.is_some() { Some(write.last) } else { write.after });
                self.writes.push(Write { start: self.bytes.len(), last: position, time: None, after });
                self.bytes.resize(self.bytes.len() + WRITE_HEADER_BYTES, 0);
            }
        }
        put_entry(&mut self.bytes, position, entry);
        self.length = self.bytes.len();
    }

    pub(crate) fn end_batch(&mut self, clock: u64, running: u64) {
        for write in self.writes.iter_mut().rev().take_while(|write| write.time.is_none()) {
            write.time = Some((clock, running));
        }
    }

    /// The stamps that the first and the last write get in a commit.
    pub(crate) fn outer_stamps(&self, commit: Stamp) -> (Stamp, Stamp) {
        let stamp = |write: Option<&Write>| write.map_or(commit, |write| write.stamp(commit));
        (stamp(self.writes.first()), stamp(self.writes.last()))
    }

    /// Fills in the headers for an offset in a segment. The result is padded with zeros to a page boundary, because the
    /// kernel would have to read the rest of a partly written page.
    pub(crate) fn seal(&mut self, seed: u32, offset: u64, stamp: Stamp) -> &[u8] {
        let mut end = self.length;
        for write in self.writes.iter().rev() {
            let (head, entries) = self.bytes[write.start..end].split_at_mut(WRITE_HEADER_BYTES);
            let stamp = write.stamp(stamp);
            let sealed =
                WriteHeader { stamp, last: write.last, length: entries.len() as u64, checksum: crc32c(entries) };
            head.copy_from_slice(&sealed.encode(seed, offset + write.start as u64));
            end = write.start;
        }
        let padded = (offset + self.length as u64).next_multiple_of(PAGE_BYTES) - offset;
        self.bytes.resize(padded as usize, 0);
        &self.bytes
    }

    /// Empties the buffer, and returns the sealed writes.
    pub(crate) fn take(&mut self) -> Bytes {
        self.writes.clear();
        self.bytes.truncate(std::mem::take(&mut self.length));
        std::mem::take(&mut self.bytes).into()
    }

    /// Reuses the memory of [`WriteBuffer::take`], unless there are new entries already.
    pub(crate) fn recycle(&mut self, taken: Bytes) {
        if self.bytes.is_empty() {
            self.bytes = taken.into();
            self.bytes.clear();
            self.bytes.shrink_to(RETAINED_CAPACITY);
        }
    }
}
