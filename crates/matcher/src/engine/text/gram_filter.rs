//! A Bloom filter that rejects most positions of a text with one load.
//!
//! Bits cannot be removed, so a filter is replaced when it has one hash per word, and 1.6 % of other hashes pass.
//! Each insertion copies a few grams into the successor.

const MIN_WORDS: usize = 64;
const COPIES_PER_INSERT: u32 = 8;

#[derive(Clone, Debug, Default)]
pub(super) struct GramFilter {
    current: Bits,
    /// The successor, and the number of the next gram to copy into it.
    next: Option<(Bits, u32)>,
}

/// Each hash sets one bit. Only its upper half is used, because it is a plain product.
#[derive(Clone, Debug, Default)]
struct Bits {
    /// Their number is a power of two.
    words: Box<[u64]>,
    hashes: usize,
}

impl Bits {
    fn for_grams(count: usize) -> Bits {
        Bits { words: vec![0; 1 << (3 * count).max(MIN_WORDS).ilog2()].into(), hashes: 0 }
    }

    #[inline(always)]
    fn place(&self, hash: u64) -> (usize, u64) {
        ((hash >> (u64::BITS - self.words.len().trailing_zeros())) as usize, 1 << (hash >> 32 & 63))
    }

    fn insert(&mut self, hash: u64) {
        let (word, bit) = self.place(hash);
        self.words[word] |= bit;
        self.hashes += 1;
    }
}

impl GramFilter {
    /// The filter must have had an insertion.
    #[inline(always)]
    pub(super) fn may_contain(&self, hash: u64) -> bool {
        let (word, bit) = self.current.place(hash);
        self.current.words[word] & bit != 0
    }

    /// Adds a gram. `hash_of` returns the hash for each number below `bound` that belongs to a gram.
    pub(super) fn insert(&mut self, hash: u64, bound: usize, hash_of: impl Fn(u32) -> Option<u64>) {
        if self.current.words.is_empty() {
            self.current = Bits::for_grams(bound);
        }
        self.current.insert(hash);
        if self.current.hashes < self.current.words.len() {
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
