//! The layout of a checkpoint, which lets a driver write most of a large one in advance.
//!
//! Filter sets and stored tables consist of immutable **blocks**, which a checkpoint shares instead of copying them.
//! A checkpoint without blocks is only the encoded ledger. Any other has these parts, with little-endian numbers:
//!
//! | bytes | content |
//! | --- | --- |
//! | 1 | [`HAS_BLOCKS`] |
//! | any | the blocks in any order, possibly with unused ones |
//! | any | the ledger |
//! | 8 for each block, and for the ledger | its offset (4) and length (4) |
//! | 4 | the number of those |

use bytes::{Buf, BufMut, Bytes};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

/// An encoded ledger starts with 0 or 1.
const HAS_BLOCKS: u8 = 2;
const PLACE_BYTES: usize = 8;
/// The log accepts no longer checkpoint.
const MAX_BYTES: usize = 1 << 30;
/// Fewer bytes of blocks take no longer to write than a commit.
const MIN_ADVANCE_BYTES: usize = 1 << 20;

/// An immutable part of the ledger that is encoded only when it is written, so that its encoding takes no memory.
pub(crate) trait Deferred: Debug + Send + Sync + RefUnwindSafe {
    /// The length of the encoding.
    fn size(&self) -> usize;
    fn encode(&self) -> Bytes;
}

/// A piece of the encoded ledger.
#[derive(Clone, Debug)]
pub(crate) enum Piece {
    Encoded(Bytes),
    Deferred(Arc<dyn Deferred>),
}

impl Piece {
    fn size(&self) -> usize {
        match self {
            Piece::Encoded(bytes) => bytes.len(),
            Piece::Deferred(part) => part.size(),
        }
    }

    pub(crate) fn to_bytes(&self) -> Bytes {
        match self {
            Piece::Encoded(bytes) => bytes.clone(),
            Piece::Deferred(part) => part.encode(),
        }
    }
}

impl<T: Into<Bytes>> From<T> for Piece {
    fn from(bytes: T) -> Piece {
        Piece::Encoded(bytes.into())
    }
}

/// The state of a broker at one position of its log.
#[derive(Clone, Debug)]
pub struct Checkpoint {
    /// The encoded ledger, in pieces.
    pub(crate) ledger: Vec<Piece>,
    pub(crate) blocks: Vec<Bytes>,
}

fn size_of_all(pieces: &[Bytes]) -> usize {
    pieces.iter().map(Bytes::len).sum()
}

impl<T: Into<Bytes>> From<T> for Checkpoint {
    fn from(ledger: T) -> Checkpoint {
        Checkpoint { ledger: vec![Piece::from(ledger)], blocks: Vec::new() }
    }
}

impl Checkpoint {
    /// The bytes to store, in one piece. This may copy them.
    pub fn to_bytes(&self) -> Bytes {
        match &self.pieces()[..] {
            [whole] => whole.clone(),
            pieces => pieces.concat().into(),
        }
    }

    /// The bytes to store. Only idempotency keys and the tombstones of retained messages are copied.
    pub fn pieces(&self) -> Vec<Bytes> {
        self.stream().collect()
    }

    /// The same pieces, each encoded when it is needed.
    pub fn stream(&self) -> impl Iterator<Item = Bytes> {
        let mark = Bytes::from_static(&[HAS_BLOCKS]);
        let (blocks, places) = self.blocks_after(&[]);
        let (mark, places) = (!self.blocks.is_empty()).then_some((mark, places)).unzip();
        mark.into_iter().chain(blocks).chain(self.ledger.iter().map(Piece::to_bytes)).chain(places)
    }

    /// The size of those pieces, without encoding any.
    pub fn stream_size(&self) -> usize {
        let (blocks, places) = self.blocks_after(&[]);
        let frame = if self.blocks.is_empty() { 0 } else { size_of_val(&HAS_BLOCKS) + places.len() };
        frame + size_of_all(&blocks) + self.ledger_size()
    }

    fn ledger_size(&self) -> usize {
        self.ledger.iter().map(Piece::size).sum()
    }

    /// The first pieces, if it pays to write them while the log continues. A later checkpoint then
    /// [completes](Checkpoint::complete) them.
    pub fn prefix(&self) -> Option<Vec<Bytes>> {
        let is_large = size_of_all(&self.blocks) >= MIN_ADVANCE_BYTES.max(self.ledger_size());
        is_large.then(|| [Bytes::from_static(&[HAS_BLOCKS])].into_iter().chain(self.blocks.iter().cloned()).collect())
    }

    /// The pieces that turn an earlier [prefix](Checkpoint::prefix) into this checkpoint. Returns `None` if the unused
    /// blocks would enlarge it by more than a quarter.
    pub fn complete(&self, prefix: &[Bytes]) -> Option<Vec<Bytes>> {
        let (mut rest, places) = self.blocks_after(prefix.get(1..)?);
        let needed = size_of_all(&self.blocks) + self.ledger_size();
        let total = size_of_all(prefix) + size_of_all(&rest) + self.ledger_size() + places.len();
        (total <= (needed + needed / 4).min(MAX_BYTES)).then(|| {
            rest.extend(self.ledger.iter().map(Piece::to_bytes).chain([places]));
            rest
        })
    }

    /// The blocks that have yet to be written, and the table that ends the checkpoint.
    fn blocks_after(&self, written: &[Bytes]) -> (Vec<Bytes>, Bytes) {
        let mut end = size_of_val(&HAS_BLOCKS);
        let mut allocate = |piece: &Bytes| {
            end += piece.len();
            end - piece.len()
        };
        // Two blocks that are alive and have the same memory have the same content.
        let identity = |block: &Bytes| (block.as_ptr(), block.len());
        let offsets: BTreeMap<_, _> = written.iter().map(|block| (identity(block), allocate(block))).collect();
        let mut pieces = Vec::new();
        let mut places = Vec::new();
        for piece in &self.blocks {
            let offset = offsets.get(&identity(piece)).copied().unwrap_or_else(|| {
                pieces.push(piece.clone());
                allocate(piece)
            });
            places.put_u32_le(offset as u32);
            places.put_u32_le(piece.len() as u32);
        }
        places.put_u32_le(end as u32);
        places.put_u32_le(self.ledger_size() as u32);
        places.put_u32_le(self.blocks.len() as u32 + 1);
        (pieces, places.into())
    }

    /// The ledger and the blocks of a stored checkpoint.
    pub(crate) fn split(bytes: &[u8]) -> Option<(&[u8], Vec<&[u8]>)> {
        if bytes.first() != Some(&HAS_BLOCKS) {
            return Some((bytes, Vec::new()));
        }
        let (rest, count) = bytes.split_last_chunk()?;
        let start = rest.len().checked_sub(PLACE_BYTES.checked_mul(u32::from_le_bytes(*count) as usize)?)?;
        let piece = |mut place: &[u8]| bytes.get(place.get_u32_le() as usize..)?.get(..place.get_u32_le() as usize);
        let mut pieces: Vec<_> = rest[start..].chunks(PLACE_BYTES).map(piece).collect::<Option<_>>()?;
        Some((pieces.pop()?, pieces))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_checkpoint_adds_only_its_changes_to_a_prefix() {
        let blocks = (0..20).map(|byte| vec![byte; 64 << 10].into()).collect();
        let mut checkpoint = Checkpoint { ledger: vec!["early".into()], blocks };
        let prefix = checkpoint.prefix().unwrap();
        (checkpoint.ledger, checkpoint.blocks[7]) = (vec!["la".into(), "te".into()], "changed".into());
        checkpoint.blocks.remove(2);
        let rest = checkpoint.complete(&prefix).unwrap();
        assert_eq!(size_of_all(&rest), "changedlate".len() + 20 * PLACE_BYTES + 4);
        for stored in [[prefix.concat(), rest.concat()].concat().into(), checkpoint.to_bytes()] {
            let (ledger, blocks) = Checkpoint::split(&stored).unwrap();
            assert!(ledger == b"late" && blocks == checkpoint.blocks);
        }
        checkpoint.blocks.truncate(10);
        assert!(checkpoint.complete(&prefix).is_none() && checkpoint.prefix().is_none());
    }
}
