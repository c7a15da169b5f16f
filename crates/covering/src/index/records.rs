//! The record that the index keeps for each root, in addition to its postings.

use super::{Digest, Query, key};
use crate::forest::nodes::{NodeId, Nodes};
use crate::index::pattern_bits::PatternBits;
use crate::index::predicate_forest::{Key, Posting};
use crate::index::span::{CompactSpan, Span};
use enroute_collections::{prefetch, prefetch_all};
use enroute_filter::Test;
use smallvec::SmallVec;
use std::collections::BTreeMap;

/// The most words in all records, because a root's id is a 32-bit offset. It is smaller in tests.
const MAX_WORDS: usize = if cfg!(test) { 1 << 20 } else { u32::MAX as usize };

/// The words of a record that are prefetched: enough for three constraints.
const PREFETCH_WORDS: usize = HEADER + 3 * 3;

/// An arena with one contiguous record per root. A root's id is the offset of its record.
#[derive(Clone, Debug, Default)]
pub(super) struct Records {
    /// No record crosses a page boundary.
    pages: Vec<Vec<u32>>,
    /// The offsets of free records, by length.
    unused: BTreeMap<usize, Vec<u32>>,
}

/// The record of a root: its node id, a word with the posted constraint and the number of constraints, three words per
/// constraint, and its [`PatternBits`] if it has patterns.
pub(super) struct Record<'a> {
    words: &'a [u32],
}

const HEADER: usize = 2;

/// A flag in the second word of a record that ends with pattern bits.
const HAS_PIECES: u32 = 1 << 31;

/// Returns the length of a record in words.
fn length(constraints: usize, has_pieces: bool) -> usize {
    HEADER + 3 * constraints + usize::from(has_pieces) * PatternBits::WORDS
}

/// The length of a page in words.
const PAGE: usize = 1 << 14;

impl Records {
    pub(super) fn has_room(&self, query: &Query) -> bool {
        let length = length(query.digests.len(), query.pattern_bits.is_some());
        self.pages.len() < MAX_WORDS / PAGE
            || self.open(length).is_some()
            || self.unused.get(&length).is_some_and(|free| !free.is_empty())
    }

    /// Returns the last page if it has room for `length` words.
    fn open(&self, length: usize) -> Option<usize> {
        let last = self.pages.len().checked_sub(1)?;
        (self.pages[last].len() + length <= PAGE).then_some(last)
    }

    /// Adds a record and returns its offset. The caller has checked [`Records::has_room`].
    pub(super) fn add(&mut self, node: NodeId, posted: usize, Query { digests, pattern_bits, .. }: &Query) -> u32 {
        let length = length(digests.len(), pattern_bits.is_some());
        let begin = match self.unused.get_mut(&length).and_then(Vec::pop) {
            Some(begin) => begin as usize,
            None => {
                let page = self.open(length).unwrap_or_else(|| {
                    // The first page grows on demand, so that a small index stays small.
                    self.pages.push(if self.pages.is_empty() { Vec::new() } else { Vec::with_capacity(PAGE) });
                    self.pages.len() - 1
                });
                let begin = self.pages[page].len();
                self.pages[page].resize(begin + length, 0);
                page * PAGE + begin
            }
        };
        let record = &mut self.pages[begin / PAGE][begin % PAGE..][..length];
        record[..HEADER].copy_from_slice(&[node.0, (posted << 16 | digests.len()) as u32]);
        for (words, digest) in record[HEADER..].as_chunks_mut().0.iter_mut().zip(digests) {
            let CompactSpan { kind, low, high } = digest.compact;
            *words = [digest.attribute << 8 | u32::from(kind), low, high];
        }
        if let Some(pattern_bits) = pattern_bits {
            record[1] |= HAS_PIECES;
            record[length - PatternBits::WORDS..].copy_from_slice(&pattern_bits.to_words());
        }
        begin as u32
    }

    #[inline]
    pub(super) fn get(&self, begin: u32) -> Record<'_> {
        let words = &self.pages[begin as usize / PAGE][begin as usize % PAGE..];
        let length = length(usize::from(words[1] as u16), words[1] & HAS_PIECES != 0);
        Record { words: &words[..length] }
    }

    #[inline]
    fn prefetch(&self, begin: u32) {
        let words = &self.pages[begin as usize / PAGE][begin as usize % PAGE..];
        prefetch_all(&words[..words.len().min(PREFETCH_WORDS)]);
    }

    /// Returns the ids of the postings whose signatures satisfy `fits`, and prefetches their records.
    pub(super) fn filter_by_signature(&self, postings: &[Posting], fits: impl Fn(u32) -> bool) -> SmallVec<u32, 16> {
        let mut ids = SmallVec::new();
        let mut take = |posting: &Posting| {
            self.prefetch(posting.id);
            ids.push(posting.id);
        };
        let (eights, rest) = postings.as_chunks::<8>();
        for postings in eights {
            // One byte per posting lets the compiler vectorise this.
            let mut fitting = u64::from_le_bytes(postings.map(|posting| fits(posting.signature).into()));
            while fitting != 0 {
                take(&postings[fitting.trailing_zeros() as usize / 8]);
                fitting &= fitting - 1;
            }
        }
        for posting in rest.iter().filter(|posting| fits(posting.signature)) {
            take(posting);
        }
        ids
    }

    /// Returns numbers that sort the roots like their keys on `attribute`, except that different keys may tie.
    pub(super) fn ranks(&self, postings: &[Posting], attribute: u32) -> Vec<u64> {
        for posting in postings {
            self.prefetch(posting.id);
        }
        postings.iter().map(|posting| self.get(posting.id).digest(attribute).1.compact.rank()).collect()
    }

    /// Returns the keys of the roots on `attribute`. It works in stages, so that the cache misses of all roots overlap.
    pub(super) fn keys(&self, postings: &[Posting], attribute: u32, nodes: &Nodes) -> Vec<Key> {
        let records = || postings.iter().map(|posting| self.get(posting.id));
        for record in records() {
            nodes.prefetch(record.node());
        }
        let all: Vec<_> =
            records().map(|record| (nodes.conjunction(record.node()), record.digest(attribute).0)).collect();
        let tests: Vec<&Test> = all.iter().map(|&(it, place)| it.constraints()[place].test()).collect();
        for test in &tests {
            prefetch(*test);
        }
        tests.into_iter().map(|test| key(&Span::of(test))).collect()
    }

    /// Makes the arena reject all further records.
    #[cfg(test)]
    pub(super) fn fill(&mut self) {
        self.pages.resize(MAX_WORDS / PAGE, vec![0; PAGE]);
    }

    pub(super) fn remove(&mut self, begin: u32) {
        let length = self.get(begin).words.len();
        self.unused.entry(length).or_default().push(begin);
    }
}

impl<'a> Record<'a> {
    pub(super) fn node(&self) -> NodeId {
        NodeId(self.words[0])
    }

    pub(super) fn posted(&self) -> usize {
        (self.words[1] & !HAS_PIECES) as usize >> 16
    }

    #[inline]
    pub(super) fn char_bits(&self) -> Option<PatternBits> {
        self.words.last_chunk().filter(|_| self.words[1] & HAS_PIECES != 0).map(PatternBits::from_words)
    }

    pub(super) fn digests(&self) -> impl Iterator<Item = Digest> + use<'a> {
        let digest = |words: &[u32; 3]| Digest {
            attribute: words[0] >> 8,
            compact: CompactSpan { kind: words[0] as u8, low: words[1], high: words[2] },
        };
        self.words[HEADER..][..3 * usize::from(self.words[1] as u16)].as_chunks::<3>().0.iter().map(digest)
    }

    /// Returns the index and the digest of the root's constraint on `attribute`, which must exist.
    pub(super) fn digest(&self, attribute: u32) -> (usize, Digest) {
        let mut digests = self.digests().enumerate();
        digests.find(|(_, digest)| digest.attribute == attribute).expect("it speaks of the attribute")
    }

    /// Returns the root's test on `attribute`, which must exist.
    pub(super) fn test<'n>(&self, attribute: u32, nodes: &'n Nodes) -> &'n Test {
        let (constraint, _) = self.digest(attribute);
        nodes.conjunction(self.node()).constraints()[constraint].test()
    }
}
