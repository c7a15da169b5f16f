//! The state file: a record, outside the log's directory, of how far the log reaches.
//!
//! A log alone cannot tell a torn write from a file that lost its end, or retention from a deleted segment. The record
//! is written only after the data that it describes is synced, so it is always a lower bound.

use crate::Position;
use crate::disk::Disk;
use crate::format::{Stamp, put_position, put_stamp, take_position, take_stamp};
use crate::platform::{private_file, sync_directory};
use bytes::{Buf, BufMut};
use crc32c::crc32c;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

const MAGIC: [u8; 8] = *b"ENRT-ST1";
/// The file has two slots of one sector each, written in turn, so that a torn write leaves the other one.
const SLOT_BYTES: usize = 512;

/// The extent of a log at some moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) first_segment: u64,
    pub(crate) last_segment: u64,
    /// The position up to which retention has deleted entries.
    pub(crate) oldest: Position,
    /// The last committed position, and the time of this record.
    pub(crate) stamp: Stamp,
    /// Milliseconds of downtime since the last commit or checkpoint.
    pub(crate) downtime: u64,
    /// Whether this is the closing record of a clean stop.
    pub(crate) is_closed: bool,
}

impl State {
    /// The newest valid record. `None` if the file is missing or holds none.
    pub(crate) fn read(path: &Path) -> io::Result<Option<State>> {
        Ok(State::read_numbered(path)?.map(|(_, state)| state))
    }

    fn read_numbered(path: &Path) -> io::Result<Option<(u64, State)>> {
        let mut bytes = Vec::new();
        match File::open(path) {
            Ok(file) => file.take(2 * SLOT_BYTES as u64).read_to_end(&mut bytes)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let records = bytes.as_chunks::<SLOT_BYTES>().0.iter().filter_map(|slot| State::decode(slot));
        Ok(records.max_by_key(|(sequence, _)| *sequence))
    }

    /// Whether `first_segment` still holds for a log that ends with this segment. A release without state files may
    /// have applied retention since, which it does only when it adds a segment.
    pub(crate) fn knows_start(&self, last_segment: u64) -> bool {
        last_segment <= self.last_segment
    }

    fn encode(&self, sequence: u64) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.put_u64_le(sequence);
        bytes.put_u64_le(self.first_segment);
        bytes.put_u64_le(self.last_segment);
        put_position(&mut bytes, self.oldest);
        put_stamp(&mut bytes, &self.stamp);
        bytes.put_u64_le(self.downtime);
        bytes.put_u8(self.is_closed.into());
        bytes.resize(SLOT_BYTES - 4, 0);
        bytes.put_u32_le(crc32c(&bytes));
        bytes
    }

    fn decode(slot: &[u8]) -> Option<(u64, State)> {
        let (checked, mut checksum) = slot.split_at(SLOT_BYTES - 4);
        let mut fields = checked.strip_prefix(&MAGIC).filter(|_| checksum.get_u32_le() == crc32c(checked))?;
        let sequence = fields.get_u64_le();
        let state = State {
            first_segment: fields.get_u64_le(),
            last_segment: fields.get_u64_le(),
            oldest: take_position(&mut fields),
            stamp: take_stamp(&mut fields),
            downtime: fields.get_u64_le(),
            is_closed: fields.get_u8() != 0,
        };
        Some((sequence, state))
    }
}

/// Writes records in place, which needs no free space once the file exists.
pub(crate) struct StateFile {
    path: PathBuf,
    /// `None` until a write has succeeded.
    file: Option<File>,
    sequence: u64,
}

impl StateFile {
    pub(crate) fn new(path: &Path) -> StateFile {
        StateFile { path: path.to_owned(), file: None, sequence: 0 }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Writes a record that survives the end of the process, but not necessarily a power failure.
    pub(crate) fn write(&mut self, disk: &mut dyn Disk, state: &State) -> io::Result<()> {
        let Some(file) = &self.file else { return self.create(disk, state) };
        let sequence = self.sequence + 1;
        disk.write(file, sequence % 2 * SLOT_BYTES as u64, &state.encode(sequence))?;
        self.sequence = sequence;
        Ok(())
    }

    pub(crate) fn write_synced(&mut self, disk: &mut dyn Disk, state: &State) -> io::Result<()> {
        self.write(disk, state)?;
        self.file.as_ref().map_or(Ok(()), |file| disk.sync(file))
    }

    /// Fills both slots, so that no record of an earlier run remains.
    fn create(&mut self, disk: &mut dyn Disk, state: &State) -> io::Result<()> {
        // A simulated disk reads the bytes that it overwrites.
        let file = private_file().read(true).write(true).create(true).truncate(false).open(&self.path)?;
        // If this write is torn, the older of the earlier records may remain, and must not count as the newest.
        self.sequence = State::read_numbered(&self.path).ok().flatten().map_or(0, |(sequence, _)| sequence + 1);
        disk.write(&file, 0, &state.encode(self.sequence).repeat(2))?;
        disk.sync(&file)?;
        sync_directory(self.path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new(".")))?;
        self.file = Some(file);
        Ok(())
    }
}
