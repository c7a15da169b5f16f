//! Divides the writes of one segment into blocks, and summarises them.

use super::{Summariser, SummarySettings};
use crate::format::{Stamp, WRITE_HEADER_BYTES, WriteHeader, take_entry};
use crate::segment::{self, IndexEntry, Segment, WriteScanner};
use crate::{Error, Position};
use bytes::{Buf, Bytes};
use std::path::Path;

/// A run of writes. The blocks of a segment are adjacent, and the first one starts with the segment's first write.
#[derive(Clone)]
pub(super) struct Block {
    pub(super) first_write: IndexEntry,
    pub(super) last_write: IndexEntry,
    pub(super) summary: Bytes,
}

pub(super) struct BlockBuilder {
    /// The segment's number and seed.
    pub(super) number: u64,
    seed: u32,
    block_bytes: u64,
    summariser: Box<dyn Summariser>,
    pub(super) blocks: Vec<Block>,
    /// The first and the last write of the unfinished block.
    open: Option<(IndexEntry, IndexEntry)>,
    /// The offset of the next write, and the position of the last entry before it.
    offset: u64,
    pub(super) reached: Position,
    /// Whether the next write is unreadable.
    pub(super) is_stopped: bool,
}

impl BlockBuilder {
    pub(super) fn new(segment: &Segment, settings: &SummarySettings) -> BlockBuilder {
        BlockBuilder {
            number: segment.number,
            seed: segment.seed,
            block_bytes: settings.block_bytes,
            summariser: (settings.summariser)(),
            blocks: Vec::new(),
            open: None,
            offset: segment.index[0].offset,
            reached: segment.beginning().stored,
            is_stopped: false,
        }
    }

    /// Adds consecutive writes from memory, if they are the next ones.
    pub(super) fn add_commit(&mut self, offset: u64, writes: &Bytes) {
        if offset != self.offset {
            return;
        }
        let mut rest = writes.clone();
        while let Some(head) = rest.first_chunk().and_then(|head| WriteHeader::decode(head, self.seed, self.offset)) {
            rest.advance(WRITE_HEADER_BYTES);
            let mut entries = rest.split_to(head.length as usize);
            while let Some(entry) = take_entry(&mut entries, &head.stamp) {
                self.summariser.add(&entry.bytes);
            }
            self.end_write(&head);
        }
    }

    /// Adds about `max_bytes` of the next writes from the file, up to the entry at `upto`. It stops at damage.
    pub(super) fn read(&mut self, dir: &Path, upto: Position, max_bytes: u64) -> Result<(), Error> {
        let from = IndexEntry { offset: self.offset, stamp: Stamp { stored: self.reached, ..Stamp::default() } };
        let mut scanner = WriteScanner::new(segment::path(dir, self.number), self.seed, &from, upto)?;
        while !self.is_stopped && self.reached < upto && self.offset - from.offset < max_bytes {
            match scanner.next(|_| true) {
                Ok(write) => {
                    for entry in &write.entries {
                        self.summariser.add(&entry.bytes);
                    }
                    self.end_write(&write.head);
                }
                Err(Error::Unreadable { .. }) => self.is_stopped = true,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> Vec<Block> {
        self.end_block();
        self.blocks
    }

    fn end_write(&mut self, head: &WriteHeader) {
        let write = IndexEntry { offset: self.offset, stamp: Stamp { stored: self.reached, ..head.stamp } };
        let first = self.open.map_or(write, |(first, _)| first);
        self.open = Some((first, write));
        self.offset += WRITE_HEADER_BYTES as u64 + head.length;
        self.reached = head.last;
        if self.offset - first.offset >= self.block_bytes {
            self.end_block();
        }
    }

    fn end_block(&mut self) {
        if let Some((first_write, last_write)) = self.open.take() {
            self.blocks.push(Block { first_write, last_write, summary: self.summariser.finish().into() });
        }
    }
}
