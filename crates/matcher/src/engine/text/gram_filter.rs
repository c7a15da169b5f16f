//! A Bloom filter that rejects most positions of a text with one load.
//!
//! Bits cannot be removed, so a filter is replaced when it has one hash for two words, and 0.4 % of other hashes pass.
//! Each insertion copies a few grams into the successor.

use crate::engine::simd::grams::{self, GramHasher};

const MIN_WORDS: usize = 128;
const COPIES_PER_INSERT: u32 = 8;

#[derive(Clone, Debug, Default)]
pub(super) struct GramFilter {
    current: Bits,
    /// The successor, and the number of the next gram to copy into it.
    next: Option<(Bits, u32)>,
}

/// Each hash sets two bits of one word.
#[derive(Clone, Debug, Default)]
struct Bits {
    /// Their number is a power of two.
    words: Box<[u32]>,
    hashes: usize,
}

impl Bits {
    fn for_grams(count: usize) -> Bits {
        Bits { words: vec![0; 1 << (6 * count).max(MIN_WORDS).ilog2()].into(), hashes: 0 }
    }

    fn insert(&mut self, hash: u32) {
        let (word, bits) = grams::place(&self.words, hash);
        self.words[word] |= bits;
        self.hashes += 1;
    }
}

impl GramFilter {
    /// See [`grams::hits`]. The filter must have had an insertion.
    #[inline(always)]
    pub(super) fn hits(&self, hasher: GramHasher, text: &[u8]) -> u64 {
        grams::hits(&self.current.words, hasher, text)
    }

    /// Adds a gram. `hash_of` returns the hash for each number below `bound` that belongs to a gram.
    pub(super) fn insert(&mut self, hash: u32, bound: usize, hash_of: impl Fn(u32) -> Option<u32>) {
        if self.current.words.is_empty() {
            self.current = Bits::for_grams(bound);
        }
        self.current.insert(hash);
        if 2 * self.current.hashes < self.current.words.len() {
            return;
        }
        let (mut next, first) = self.next.take().unwrap_or_else(|| (Bits::for_grams(bound), 0));
        let end = (first + COPIES_PER_INSERT).min(bound as u32);
        (first..end).filter_map(hash_of).chain([hash]).for_each(|hash| next.insert(hash));
        if end as usize == bound { self.current = next } else { self.next = Some((next, end)) }
    }

    pub(super) fn memory_usage(&self) -> usize {
        size_of_val(&*self.current.words) + self.next.as_ref().map_or(0, |(next, _)| size_of_val(&*next.words))
    }
}
