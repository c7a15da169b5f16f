//! Encodes and decodes the format that the crate's documentation describes. This module does no I/O.

use crate::{Entry, Position};
use bytes::{Buf, BufMut, Bytes};
use crc32c::{crc32c, crc32c_append};
use std::time::Duration;

/// The format of new segments, unless the log's owner raises it.
pub(crate) const FIRST_VERSION: u32 = 1;
/// The newest format that this release reads.
pub(crate) const VERSION: u32 = 2;
/// The size limit of an entry or a checkpoint.
pub(crate) const MAX_ENTRY_BYTES: usize = 1 << 30;
pub(crate) const SEGMENT_HEADER_BYTES: usize = 68;
pub(crate) const WRITE_HEADER_BYTES: usize = 68;
/// The first bytes of each write.
pub(crate) const MARKER: [u8; 4] = *b"\xE5log";
const MAGIC: [u8; 8] = *b"ENRT-LOG";
const ENTRY_HEADER_BYTES: usize = 20;

/// The log's committed position at some time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stamp {
    /// The last committed position.
    pub(crate) stored: Position,
    /// The wall clock, in milliseconds since 1970.
    pub(crate) clock: u64,
    /// The broker's running time in milliseconds.
    pub(crate) running: u64,
}

/// The start of a segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    pub(crate) format: u32,
    pub(crate) number: u64,
    /// The stamp at the start of the segment.
    pub(crate) stamp: Stamp,
    pub(crate) checkpoint_bytes: u32,
    pub(crate) checkpoint_checksum: u32,
}

/// The start of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WriteHeader {
    pub(crate) stamp: Stamp,
    /// The position of its last entry.
    pub(crate) last: Position,
    pub(crate) length: u64,
    pub(crate) checksum: u32,
}

/// The reason why a segment header cannot be decoded.
pub(crate) enum HeaderError {
    Newer(u32),
    Damaged,
}

impl SegmentHeader {
    /// Returns the bytes and their checksum, which seeds the checksums of the segment's writes.
    pub(crate) fn encode(&self) -> (Vec<u8>, u32) {
        let mut bytes = Vec::with_capacity(SEGMENT_HEADER_BYTES);
        bytes.put_slice(&MAGIC);
        bytes.put_u32_le(self.format);
        bytes.put_u32_le(crc32c(&bytes));
        bytes.put_u64_le(self.number);
        put_stamp(&mut bytes, &self.stamp);
        bytes.put_u32_le(self.checkpoint_bytes);
        bytes.put_u32_le(self.checkpoint_checksum);
        let checksum = crc32c(&bytes);
        bytes.put_u32_le(checksum);
        (bytes, checksum)
    }

    /// The header and its checksum.
    pub(crate) fn decode(bytes: &[u8; SEGMENT_HEADER_BYTES]) -> Result<(SegmentHeader, u32), HeaderError> {
        let (checked, mut rest) = bytes.split_at(SEGMENT_HEADER_BYTES - 4);
        let (mut fields, checksum) = (&checked[8..], rest.get_u32_le());
        let version = fields.get_u32_le();
        if checked[..8] != MAGIC || fields.get_u32_le() != crc32c(&checked[..12]) {
            return Err(HeaderError::Damaged);
        }
        if version > VERSION {
            return Err(HeaderError::Newer(version));
        }
        if checksum != crc32c(checked) {
            return Err(HeaderError::Damaged);
        }
        let header = SegmentHeader {
            format: version,
            number: fields.get_u64_le(),
            stamp: take_stamp(&mut fields),
            checkpoint_bytes: fields.get_u32_le(),
            checkpoint_checksum: fields.get_u32_le(),
        };
        Ok((header, checksum))
    }
}

impl WriteHeader {
    /// `seed` is the checksum of the segment header, and `offset` is the write's offset in the file.
    pub(crate) fn encode(&self, seed: u32, offset: u64) -> [u8; WRITE_HEADER_BYTES] {
        let mut bytes = Vec::with_capacity(WRITE_HEADER_BYTES);
        bytes.put_slice(&MARKER);
        bytes.put_u32_le(0);
        put_stamp(&mut bytes, &self.stamp);
        put_position(&mut bytes, self.last);
        bytes.put_u64_le(self.length);
        bytes.put_u32_le(self.checksum);
        let checksum = checksum_at(seed, offset, &bytes[8..]);
        bytes[4..8].copy_from_slice(&checksum.to_le_bytes());
        bytes.try_into().expect("as long as a head")
    }

    /// Returns `None` unless these bytes are the header of a write of this segment at this offset.
    pub(crate) fn decode(bytes: &[u8; WRITE_HEADER_BYTES], seed: u32, offset: u64) -> Option<WriteHeader> {
        let mut fields = bytes.strip_prefix(&MARKER)?;
        if fields.get_u32_le() != checksum_at(seed, offset, fields) {
            return None;
        }
        let head = WriteHeader {
            stamp: take_stamp(&mut fields),
            last: take_position(&mut fields),
            length: fields.get_u64_le(),
            checksum: fields.get_u32_le(),
        };
        // Longer writes are never made, and reading one could exhaust memory.
        (head.length <= 2 * MAX_ENTRY_BYTES as u64).then_some(head)
    }
}

fn checksum_at(seed: u32, offset: u64, bytes: &[u8]) -> u32 {
    crc32c_append(crc32c_append(seed, &offset.to_le_bytes()), bytes)
}

pub(crate) fn put_entry(bytes: &mut Vec<u8>, position: Position, entry: &[u8]) {
    bytes.reserve(ENTRY_HEADER_BYTES + entry.len());
    put_position(bytes, position);
    bytes.put_u32_le(entry.len() as u32);
    bytes.put_slice(entry);
}

/// Takes the next entry of a write. Returns `None` if no complete entry remains.
pub(crate) fn take_entry(entries: &mut Bytes, stamp: &Stamp) -> Option<Entry> {
    if entries.len() < ENTRY_HEADER_BYTES {
        return None;
    }
    let position = take_position(entries);
    let length = entries.get_u32_le() as usize;
    let (clock, running) = (stamp.clock, Duration::from_millis(stamp.running));
    (length <= entries.len()).then(|| Entry { position, clock, running, bytes: entries.split_to(length) })
}

/// The position of the first of a write's entries.
pub(crate) fn first_position(mut entries: &[u8]) -> Option<Position> {
    (entries.len() >= ENTRY_HEADER_BYTES).then(|| take_position(&mut entries))
}

/// The number of a write's entries.
pub(crate) fn count_entries(mut entries: &[u8]) -> u64 {
    let mut count = 0;
    while let Some((head, rest)) = entries.split_at_checked(ENTRY_HEADER_BYTES) {
        let length = (&head[ENTRY_HEADER_BYTES - 4..]).get_u32_le() as usize;
        entries = rest.get(length..).unwrap_or_default();
        count += 1;
    }
    count
}

pub(crate) fn put_stamp(bytes: &mut Vec<u8>, stamp: &Stamp) {
    put_position(bytes, stamp.stored);
    bytes.put_u64_le(stamp.clock);
    bytes.put_u64_le(stamp.running);
}

pub(crate) fn take_stamp(bytes: &mut impl Buf) -> Stamp {
    Stamp { stored: take_position(bytes), clock: bytes.get_u64_le(), running: bytes.get_u64_le() }
}

pub(crate) fn put_position(bytes: &mut Vec<u8>, position: Position) {
    bytes.put_u64_le(position.life);
    bytes.put_u64_le(position.number);
}

pub(crate) fn take_position(bytes: &mut impl Buf) -> Position {
    Position { life: bytes.get_u64_le(), number: bytes.get_u64_le() }
}
