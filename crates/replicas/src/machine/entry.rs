//! The payloads of Raft entries, and their encoding.
//!
//! A batch is encoded once by the leader, and stays one buffer on the network and in the Raft log. Numbers are
//! little-endian, and times are milliseconds. A position is two numbers of 8 bytes, and a string of bytes follows its
//! length in 4 bytes.
//!
//! | header, 33 bytes | |
//! | --- | --- |
//! | 0 | format, 1 byte: 2 if the batch has a record 6 or 7, otherwise 1 |
//! | 1 | tenure: the index of the Raft entry that began it |
//! | 9 | number of the batch within its tenure, from 1 |
//! | 17 | clock, since 1970 |
//! | 25 | running time |
//!
//! | record | first byte | fields |
//! | --- | --- | --- |
//! | append | 1 | position, entry |
//! | checkpoint | 2 | position of the last entry before it, segment size in 8 bytes, checkpoint |
//! | release | 3 | last position that retention may delete |
//! | incarnation | 4 | incarnation in 8 bytes |
//! | file | 5 | name, content |
//! | part of a checkpoint | 6 | position and segment size as above, the expected size of all later parts in 8 bytes, the part |
//! | discard the parts | 7 | |
//!
//! A checkpoint in parts begins a segment of log format 2. Only its last part expects 0 further bytes, and that part's
//! position and segment size apply. Each record 6 or 7 has a batch of its own, and other batches may come between them.

use bytes::{Buf, BufMut, Bytes};
use enroute_log::Position;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::fmt;
use std::time::Duration;

/// The newest format of batches and of the event log that this release reads.
pub(crate) const ENTRY_FORMAT: u32 = 2;
/// The format that every release reads.
pub(crate) const FIRST_FORMAT: u32 = 1;

const HEADER_BYTES: usize = 33;
const APPEND: u8 = 1;
const CHECKPOINT: u8 = 2;
const RELEASE: u8 = 3;
const INCARNATION: u8 = 4;
const FILE: u8 = 5;
const CHECKPOINT_PART: u8 = 6;
const DISCARD_PARTS: u8 = 7;

/// The payload of a Raft entry.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    /// Begins a tenure, and ends the previous one. `clock` is in milliseconds since 1970.
    Begin {
        clock: u64,
    },
    Batch(Batch),
    /// Stands for a committed command on its way from the Raft log to the state machine, which reads the original. It
    /// cannot be stored or sent.
    #[serde(skip)]
    Unread,
}

impl Command {
    /// The approximate size in bytes.
    pub(crate) fn size(&self) -> usize {
        match self {
            Command::Begin { .. } | Command::Unread => HEADER_BYTES,
            Command::Batch(batch) => batch.encoded.len(),
        }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The result of applying a Raft entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    /// The entry belongs to Raft itself.
    Internal,
    /// The entry has begun this tenure.
    Begun { tenure: u64 },
    /// The batch's tenure is the current one, and its batches are applied up to this number. If that is below the
    /// batch's own number, an earlier batch is missing and this one was ignored.
    AppliedUpto(u64),
    /// A later tenure has begun, so the batch was ignored.
    Superseded,
}

/// The place of a batch in its tenure, and its leader's times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) tenure: u64,
    pub(super) number: u64,
    pub(super) clock: u64,
    pub(super) running: Duration,
}

/// One change to the broker's stored state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Record<'a> {
    Append { at: Position, entry: &'a [u8] },
    Checkpoint { after: Position, segment_bytes: u64, content: &'a [u8] },
    Release { upto: Position },
    Incarnation(u64),
    File { name: &'a str, content: &'a [u8] },
    CheckpointPart { after: Position, segment_bytes: u64, remaining: u64, content: &'a [u8] },
    DiscardParts,
}

/// Records that are applied together.
#[derive(Clone)]
pub(crate) struct Batch {
    pub(super) header: Header,
    encoded: Bytes,
}

impl Batch {
    /// Verifies a whole batch, so that a replica never stores one that it cannot apply.
    fn decode(encoded: Bytes) -> Result<Batch, String> {
        let mut rest = &encoded[..];
        let format = rest.try_get_u8().unwrap_or_default();
        if !(FIRST_FORMAT..=ENTRY_FORMAT).contains(&format.into()) {
            return Err(format!("a batch has format {format}, but this release reads formats up to {ENTRY_FORMAT}"));
        }
        let header = take_header(&mut rest).ok_or("a batch is truncated")?;
        while !rest.is_empty() {
            take_record(&mut rest).ok_or("a batch has an invalid record")?;
        }
        Ok(Batch { header, encoded })
    }

    /// Whether a checkpoint is incomplete after this batch. Returns `None` if the batch is not about its parts.
    pub(super) fn expects_parts(&self) -> Option<bool> {
        match self.records().next()? {
            Record::CheckpointPart { remaining, .. } => Some(remaining > 0),
            Record::DiscardParts => Some(false),
            _ => None,
        }
    }

    pub(super) fn records(&self) -> impl Iterator<Item = Record<'_>> {
        let mut rest = &self.encoded[HEADER_BYTES..];
        std::iter::from_fn(move || take_record(&mut rest))
    }
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "batch {} of tenure {}, {} bytes", self.header.number, self.header.tenure, self.encoded.len())
    }
}

impl Serialize for Batch {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.encoded)
    }
}

impl<'de> Deserialize<'de> for Batch {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Batch, D::Error> {
        deserializer.deserialize_bytes(BatchVisitor)
    }
}

struct BatchVisitor;

impl de::Visitor<'_> for BatchVisitor {
    type Value = Batch;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an encoded batch")
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Batch, E> {
        Batch::decode(Bytes::copy_from_slice(bytes)).map_err(E::custom)
    }
}

/// Collects the records of one batch after another.
#[derive(Default)]
pub(super) struct BatchBuilder {
    records: Vec<u8>,
}

impl BatchBuilder {
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    pub(super) fn push(&mut self, record: Record<'_>) {
        let out = &mut self.records;
        match record {
            Record::Append { at, entry } => {
                out.put_u8(APPEND);
                put_position(out, at);
                put_bytes(out, entry);
            }
            Record::Checkpoint { after, segment_bytes, content } => {
                out.put_u8(CHECKPOINT);
                put_position(out, after);
                out.put_u64_le(segment_bytes);
                put_bytes(out, content);
            }
            Record::Release { upto } => {
                out.put_u8(RELEASE);
                put_position(out, upto);
            }
            Record::Incarnation(incarnation) => {
                out.put_u8(INCARNATION);
                out.put_u64_le(incarnation);
            }
            Record::File { name, content } => {
                out.put_u8(FILE);
                put_bytes(out, name.as_bytes());
                put_bytes(out, content);
            }
            Record::CheckpointPart { after, segment_bytes, remaining, content } => {
                out.put_u8(CHECKPOINT_PART);
                put_position(out, after);
                out.put_u64_le(segment_bytes);
                out.put_u64_le(remaining);
                put_bytes(out, content);
            }
            Record::DiscardParts => out.put_u8(DISCARD_PARTS),
        }
    }

    /// Returns the batch in a buffer of its exact size, because the Raft log's cache counts only that size.
    pub(super) fn finish(&mut self, header: Header) -> Batch {
        let mut encoded = Vec::with_capacity(HEADER_BYTES + self.records.len());
        let format = match self.records.first() {
            Some(&(CHECKPOINT_PART | DISCARD_PARTS)) => ENTRY_FORMAT,
            _ => FIRST_FORMAT,
        };
        encoded.put_u8(format as u8);
        for number in [header.tenure, header.number, header.clock, header.running.as_millis() as u64] {
            encoded.put_u64_le(number);
        }
        encoded.extend_from_slice(&self.records);
        // The empty batch of an idle leader frees the buffer.
        let capacity = if self.records.is_empty() { 0 } else { 2 * super::proposer::BATCH_BYTES };
        self.records.clear();
        self.records.shrink_to(capacity);
        // The leader has to apply the same running time as the replicas that decode it.
        let running = Duration::from_millis(header.running.as_millis() as u64);
        Batch { header: Header { running, ..header }, encoded: encoded.into() }
    }
}

fn put_position(out: &mut Vec<u8>, position: Position) {
    out.put_u64_le(position.life);
    out.put_u64_le(position.number);
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32_le(bytes.len() as u32);
    out.extend_from_slice(bytes);
}

fn take_number(rest: &mut &[u8]) -> Option<u64> {
    rest.try_get_u64_le().ok()
}

fn take_position(rest: &mut &[u8]) -> Option<Position> {
    Some(Position { life: take_number(rest)?, number: take_number(rest)? })
}

fn take_bytes<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = rest.try_get_u32_le().ok()?;
    rest.split_off(..length as usize)
}

fn take_header(rest: &mut &[u8]) -> Option<Header> {
    Some(Header {
        tenure: take_number(rest)?,
        number: take_number(rest)?,
        clock: take_number(rest)?,
        running: Duration::from_millis(take_number(rest)?),
    })
}

fn take_record<'a>(rest: &mut &'a [u8]) -> Option<Record<'a>> {
    Some(match rest.try_get_u8().ok()? {
        APPEND => Record::Append { at: take_position(rest)?, entry: take_bytes(rest)? },
        CHECKPOINT => {
            let (after, segment_bytes) = (take_position(rest)?, take_number(rest)?);
            Record::Checkpoint { after, segment_bytes, content: take_bytes(rest)? }
        }
        RELEASE => Record::Release { upto: take_position(rest)? },
        INCARNATION => Record::Incarnation(take_number(rest)?),
        FILE => Record::File { name: str::from_utf8(take_bytes(rest)?).ok()?, content: take_bytes(rest)? },
        CHECKPOINT_PART => Record::CheckpointPart {
            after: take_position(rest)?,
            segment_bytes: take_number(rest)?,
            remaining: take_number(rest)?,
            content: take_bytes(rest)?,
        },
        DISCARD_PARTS => Record::DiscardParts,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: Header = Header { tenure: 2, number: 3, clock: 4, running: Duration::from_millis(5) };
    const AT: Position = Position { life: 6, number: 7 };
    const RECORDS: [Record<'static>; 5] = [
        Record::Append { at: AT, entry: b"e" },
        Record::Checkpoint { after: AT, segment_bytes: 8, content: b"c" },
        Record::Release { upto: AT },
        Record::Incarnation(9),
        Record::File { name: "f", content: b"x" },
    ];

    fn encoded() -> Bytes {
        let mut builder = BatchBuilder::default();
        for record in RECORDS {
            builder.push(record);
        }
        builder.finish(HEADER).encoded
    }

    #[test]
    fn format_1_never_changes() {
        let stored = "01 0200000000000000 0300000000000000 0400000000000000 0500000000000000 \
            01 0600000000000000 0700000000000000 01000000 65 \
            02 0600000000000000 0700000000000000 0800000000000000 01000000 63 \
            03 0600000000000000 0700000000000000  04 0900000000000000  05 01000000 66 01000000 78";
        let stored = data_encoding::HEXLOWER.decode(stored.replace(' ', "").as_bytes()).unwrap();
        assert_eq!(encoded(), stored);
        let batch = Batch::decode(stored.into()).unwrap();
        assert_eq!((batch.header, batch.records().collect::<Vec<_>>()), (HEADER, RECORDS.to_vec()));
    }

    #[test]
    fn format_2_never_changes() {
        let stored = "02 0200000000000000 0300000000000000 0400000000000000 0500000000000000 \
            06 0600000000000000 0700000000000000 0800000000000000 0900000000000000 01000000 63";
        let stored = data_encoding::HEXLOWER.decode(stored.replace(' ', "").as_bytes()).unwrap();
        let part = Record::CheckpointPart { after: AT, segment_bytes: 8, remaining: 9, content: b"c" };
        let mut builder = BatchBuilder::default();
        builder.push(part);
        assert_eq!(builder.finish(HEADER).encoded, stored);
        builder.push(Record::DiscardParts);
        let discard = builder.finish(HEADER).encoded;
        assert_eq!(discard, [&stored[..HEADER_BYTES], &[7]].concat());
        assert_eq!(Batch::decode(discard).unwrap().records().collect::<Vec<_>>(), [Record::DiscardParts]);
        assert_eq!(Batch::decode(stored.into()).unwrap().records().collect::<Vec<_>>(), [part]);
    }

    #[test]
    fn a_batch_that_cannot_be_applied_is_refused() {
        let whole = encoded();
        let readable = (0..=whole.len()).filter(|&length| Batch::decode(whole.slice(..length)).is_ok());
        assert_eq!(readable.count(), RECORDS.len() + 1, "only the ends of records");
        for (offset, expected) in [(0, "format 200"), (HEADER_BYTES, "invalid record")] {
            let mut changed = whole.to_vec();
            changed[offset] = 200;
            assert!(Batch::decode(changed.into()).unwrap_err().contains(expected));
        }
    }
}
