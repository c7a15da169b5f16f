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

/// An encoded ledger starts with 0 or 1.
const HAS_BLOCKS: u8 = 2;
const PLACE_BYTES: usize = 8;
/// The log accepts no longer checkpoint.
const MAX_BYTES: usize = 1 << 30;
/// Fewer bytes of blocks take no longer to write than a commit.
const MIN_ADVANCE_BYTES: usize = 1 << 20;

/// The state of a broker at one position of its log.
#[derive(Clone, Debug)]
pub struct Checkpoint {
    /// The encoded ledger, in pieces.
    pub(crate) ledger: Vec<Bytes>,
    pub(crate) blocks: Vec<Bytes>,
}

fn size_of_all(pieces: &[Bytes]) -> usize {
    pieces.iter().map(Bytes::len).sum()
}

impl<T: Into<Bytes>> From<T> for Checkpoint {
    fn from(ledger: T) -> Checkpoint {
        Checkpoint { ledger: vec![ledger.into()], blocks: Vec::new() }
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

    /// The bytes to store, without a copy.
    pub fn pieces(&self) -> Vec<Bytes> {
        if self.blocks.is_empty() {
            return self.ledger.clone();
        }
        [Bytes::from_static(&[HAS_BLOCKS])].into_iter().chain(self.pieces_after(&[])).collect()
    }

    /// The first pieces, if it pays to write them while the log continues. A later checkpoint then
    /// [completes](Checkpoint::complete) them. Only this project's driver uses it, and it may change.
    #[doc(hidden)]
    pub fn prefix(&self) -> Option<Vec<Bytes>> {
        let is_large = size_of_all(&self.blocks) >= MIN_ADVANCE_BYTES.max(size_of_all(&self.ledger));
        is_large.then(|| [Bytes::from_static(&[HAS_BLOCKS])].into_iter().chain(self.blocks.iter().cloned()).collect())
    }

    /// The pieces that turn an earlier [prefix](Checkpoint::prefix) into this checkpoint. Returns `None` if the unused
    /// blocks would enlarge it by more than a quarter.
    #[doc(hidden)]
    pub fn complete(&self, prefix: &[Bytes]) -> Option<Vec<Bytes>> {
        let (rest, needed) =
            (self.pieces_after(prefix.get(1..)?), size_of_all(&self.blocks) + size_of_all(&self.ledger));
        (size_of_all(prefix) + size_of_all(&rest) <= (needed + needed / 4).min(MAX_BYTES)).then_some(rest)
    }

    fn pieces_after(&self, written: &[Bytes]) -> Vec<Bytes> {
        let mut end = size_of_val(&HAS_BLOCKS);
        let mut allocate = |piece: &Bytes| {
            end += piece.len();
            end - piece.len()
        };
        // Two blocks that are alive and have the same memory have the same content.
        let identity = |block: &Bytes| (block.as_ptr(), block.len());
        let offsets: BTreeMap<_, _> = written.iter().map(|block| (identity(block), allocate(block))).collect();
        let (mut pieces, mut places) = (Vec::new(), Vec::new());
        for piece in &self.blocks {
            let offset = offsets.get(&identity(piece)).copied().unwrap_or_else(|| {
                pieces.push(piece.clone());
                allocate(piece)
            });
            places.put_u32_le(offset as u32);
            places.put_u32_le(piece.len() as u32);
        }
        pieces.extend_from_slice(&self.ledger);
        places.put_u32_le(end as u32);
        places.put_u32_le(size_of_all(&self.ledger) as u32);
        places.put_u32_le(self.blocks.len() as u32 + 1);
        pieces.push(places.into());
        pieces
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
