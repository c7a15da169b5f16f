//! The summary file of a sealed segment, such as `00000001.summary`.
//!
//! It holds `ENRT-SUM`, a [`Fingerprint`], the blocks, and a checksum of all that. A block is the offset and the stamp
//! of its first and its last write, the length of its summary in 4 bytes, and the summary.

use super::blocks::Block;
use crate::Position;
use crate::format::{put_position, put_stamp, take_stamp};
use crate::platform::create_directory;
use crate::segment::IndexEntry;
use bytes::{Buf, BufMut, Bytes};
use crc32c::crc32c;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

const MAGIC: &[u8] = b"ENRT-SUM";
const SUFFIX: &str = ".summary";
const BLOCK_HEADER_BYTES: usize = 84;
/// A file that exceeds the size of its segment by this much is not loaded.
const MAX_EXCESS_BYTES: u64 = 16 << 20;

/// The metadata of a file that any write changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct FileVersion {
    bytes: u64,
    pub(super) modified: SystemTime,
}

impl FileVersion {
    pub(super) fn of(path: &Path) -> Option<FileVersion> {
        let metadata = fs::metadata(path).ok()?;
        Some(FileVersion { bytes: metadata.len(), modified: metadata.modified().ok()? })
    }
}

/// Identifies the content of a sealed segment, and the version of its summaries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Fingerprint {
    pub(super) version: u32,
    pub(super) number: u64,
    /// The header checksums of the segment and of the next one, which cover the times of their checkpoints.
    pub(super) seeds: [u32; 2],
    /// The position of the segment's last entry.
    pub(super) last: Position,
    pub(super) file: FileVersion,
}

impl Fingerprint {
    fn header(&self) -> Vec<u8> {
        let modified = self.file.modified.duration_since(UNIX_EPOCH).unwrap_or_else(|early| early.duration());
        let mut bytes = MAGIC.to_vec();
        for word in [self.version, self.seeds[0], self.seeds[1], modified.subsec_nanos()] {
            bytes.put_u32_le(word);
        }
        for word in [modified.as_secs(), self.file.bytes, self.number] {
            bytes.put_u64_le(word);
        }
        put_position(&mut bytes, self.last);
        bytes
    }
}

fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:08}{SUFFIX}"))
}

/// The numbers of the segments that have a file.
pub(super) fn numbers(dir: &Path) -> Vec<u64> {
    let files = fs::read_dir(dir).into_iter().flatten().flatten();
    files.filter_map(|file| file.file_name().to_str()?.strip_suffix(SUFFIX)?.parse().ok()).collect()
}

pub(super) fn remove(dir: &Path, number: u64) {
    // The file may not exist. One that stays behind fits no segment.
    let _ = fs::remove_file(path(dir, number));
}

pub(super) fn write(dir: &Path, fingerprint: &Fingerprint, blocks: &[Block]) -> io::Result<()> {
    let mut bytes = fingerprint.header();
    bytes.reserve(blocks.iter().map(|block| BLOCK_HEADER_BYTES + block.summary.len()).sum::<usize>() + 4);
    for block in blocks {
        for write in [block.first_write, block.last_write] {
            bytes.put_u64_le(write.offset);
            put_stamp(&mut bytes, &write.stamp);
        }
        bytes.put_u32_le(block.summary.len() as u32);
        bytes.put_slice(&block.summary);
    }
    bytes.put_u32_le(crc32c(&bytes));
    create_directory(dir)?;
    fs::write(path(dir, fingerprint.number), bytes)
}

/// Returns `None` unless the file is intact and has this fingerprint.
pub(super) fn read(dir: &Path, fingerprint: &Fingerprint) -> Option<Vec<Block>> {
    let mut file = File::open(path(dir, fingerprint.number)).ok()?;
    let length = file.metadata().ok()?.len();
    if length > fingerprint.file.bytes + MAX_EXCESS_BYTES {
        return None;
    }
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes).ok()?;
    let (bytes, header) = (Bytes::from(bytes), fingerprint.header());
    let (content, checksum) = bytes.split_last_chunk()?;
    if !content.starts_with(&header) || crc32c(content) != u32::from_le_bytes(*checksum) {
        return None;
    }
    let (mut rest, mut blocks) = (bytes.slice(header.len()..content.len()), Vec::new());
    while rest.len() >= BLOCK_HEADER_BYTES {
        let mut take_write = || IndexEntry { offset: rest.get_u64_le(), stamp: take_stamp(&mut rest) };
        let (first_write, last_write) = (take_write(), take_write());
        let length = rest.get_u32_le() as usize;
        blocks.push(Block { first_write, last_write, summary: (length <= rest.len()).then(|| rest.split_to(length))? });
    }
    Some(blocks)
}
