//! The keys in a checkpoint: their number, and then their entries in the order of the log.
//!
//! Neither direction makes a copy of the whole table, for which a broker near its limit has no memory.

use super::queue::Chunk;
use super::{KeyEntry, KeyTable};
use crate::common::Deferred;
use crate::journal::entry::{decode, encode, encoded_len};
use crate::journal::pieces::Pieces;
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;

const PIECE_KEYS: usize = 1_024;

/// The table at one moment. It shares the chunks.
#[derive(Debug)]
struct Snapshot {
    chunks: Vec<Chunk>,
    /// The index of each entry's chunk, and its index in that chunk.
    order: Vec<(u32, u32)>,
}

#[derive(Debug)]
struct Piece {
    snapshot: Arc<Snapshot>,
    range: Range<usize>,
    size: usize,
}

impl KeyTable {
    pub(in crate::journal) fn encode(&self, pieces: &mut Pieces) {
        pieces.encode(&(self.len as u64));
        let snapshot = Arc::new(Snapshot::of(self));
        for start in (0..self.len).step_by(PIECE_KEYS) {
            let range = start..self.len.min(start + PIECE_KEYS);
            let size = snapshot.entries(range.clone()).map(encoded_len).sum();
            pieces.defer(Arc::new(Piece { snapshot: Arc::clone(&snapshot), range, size }));
        }
    }

    /// Decodes the table at the start of `bytes`, and returns the rest with it.
    pub(in crate::journal) fn decode(bytes: &[u8]) -> Option<(KeyTable, &[u8])> {
        let (mut missing, mut rest) = decode::<u64>(bytes)?;
        let table = KeyTable::from_entries((0..missing).map_while(|_| {
            let (entry, after) = decode(rest)?;
            rest = after;
            missing -= 1;
            Some(entry)
        }));
        (missing == 0).then_some((table, rest))
    }
}

impl Snapshot {
    fn of(table: &KeyTable) -> Snapshot {
        let chunks: Vec<Chunk> = table.queues.values().flat_map(|queue| queue.chunks()).cloned().collect();
        let mut order = Vec::with_capacity(table.len);
        for (number, chunk) in (0_u32..).zip(&chunks) {
            order.extend((0..chunk.len() as u32).map(|index| (number, index)));
        }
        order.sort_by_key(|&(chunk, index)| chunks[chunk as usize][index as usize].1);
        Snapshot { chunks, order }
    }

    fn entries(&self, range: Range<usize>) -> impl Iterator<Item = &KeyEntry> {
        self.order[range].iter().map(|&(chunk, index)| &self.chunks[chunk as usize][index as usize])
    }
}

impl Deferred for Piece {
    fn size(&self) -> usize {
        self.size
    }

    fn encode(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(self.size);
        for entry in self.snapshot.entries(self.range.clone()) {
            encode(entry, &mut bytes);
        }
        bytes.into()
    }
}
