//! What the index keeps of each root, beside its users.

use super::{Digest, Query, key};
use crate::forest::nodes::{NodeId, Nodes};
use crate::index::pattern_bits::PatternBits;
use crate::index::predicate_forest::{Key, Posting};
use crate::index::span::{CompactSpan, Span};
use enroute_filter::Test;
use enroute_tables::{prefetch, prefetch_all};
use smallvec::SmallVec;
use std::collections::BTreeMap;

/// Words of all records: roots are known by 32 bits. Small in tests, which otherwise would never see it reached.
const MAX_WORDS: usize = if cfg!(test) { 1 << 20 } else { u32::MAX as usize };

/// So many words of a record are asked for ahead: those of three constraints.
const PREFETCH_WORDS: usize = HEADER + 3 * 3;

/// The nodes of roots and the outlines of their predicates, each root's in one piece. Roots are known by where that begins.
#[derive(Clone, Debug, Default)]
pub(super) struct Records {
    /// No piece begins on one page and ends on another.
    pages: Vec<Vec<u32>>,
    /// By their length: pieces that are free.
    unused: BTreeMap<usize, Vec<u32>>,
}

/// A root's piece: its node, a word with the constraint it is posted under and the number of constraints, and three words for each.
/// Then its [`PatternBits`], if it has any.
pub(super) struct Record<'a> {
    words: &'a [u32],
}

const HEADER: usize = 2;

/// Marks the second word of a record that has pieces.
const HAS_PIECES: u32 = 1 << 31;

/// How many words the record of a root has.
fn length(constraints: usize, has_pieces: bool) -> usize {
    HEADER + 3 * constraints + usize::from(has_pieces) * PatternBits::WORDS
}

/// Words of a page.
const PAGE: usize = 1 << 14;

impl Records {
    /// Whether a root can be added.
    pub(super) fn has_room(&self, query: &Query) -> bool {
        let length = length(query.digests.len(), query.pattern_bits.is_some());
        self.pages.len() < MAX_WORDS / PAGE
            || self.open(length).is_some()
            || self.unused.get(&length).is_some_and(|free| !free.is_empty())
    }

    /// The last page, if that has so much room.
    fn open(&self, length: usize) -> Option<usize> {
        let last = self.pages.len().checked_sub(1)?;
        (self.pages[last].len() + length <= PAGE).then_some(last)
    }

    /// There must be room.
    pub(super) fn add(&mut self, node: NodeId, posted: usize, Query { digests, pattern_bits, .. }: &Query) -> u32 {
        let length = length(digests.len(), pattern_bits.is_some());
        let begin = match self.unused.get_mut(&length).and_then(Vec::pop) {
            Some(begin) => begin as usize,
            None => {
                let page = self.open(length).unwrap_or_else(|| {
                    // The first page grows as it is filled, so that a small index is small.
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
        for (words, digest) in record[HEADER..].chunks_exact_mut(3).zip(digests) {
            let CompactSpan { kind, low, high } = digest.compact;
            words.copy_from_slice(&[digest.attribute << 8 | u32::from(kind), low, high]);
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

    /// Asks the processor for a record.
    #[inline]
    fn prefetch(&self, begin: u32) {
        let words = &self.pages[begin as usize / PAGE][begin as usize % PAGE..];
        prefetch_all(&words[..words.len().min(PREFETCH_WORDS)]);
    }

    /// The users whose signatures fit. Asks the processor for their records.
    pub(super) fn filter_by_signature(&self, postings: &[Posting], fits: impl Fn(u32) -> bool) -> SmallVec<[u32; 16]> {
        let mut ids = SmallVec::new();
        let mut take = |posting: &Posting| {
            self.prefetch(posting.id);
            ids.push(posting.id);
        };
        let (eights, rest) = postings.as_chunks::<8>();
        for postings in eights {
            // A byte for each, so that the compiler makes vector code of it.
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

    /// Numbers that order some roots as the keys of what they say of an attribute do, but for ties.
    pub(super) fn ranks(&self, postings: &[Posting], attribute: u32) -> Vec<u64> {
        for posting in postings {
            self.prefetch(posting.id);
        }
        postings.iter().map(|posting| self.get(posting.id).digest(attribute).1.compact.rank()).collect()
    }

    /// The keys of what some roots say of an attribute. In steps, each of which waits for the memory of all at a time.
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

    /// Leaves room for no record.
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

    /// The outline of what the root says of an attribute that it speaks of, and which of its constraints that is.
    pub(super) fn digest(&self, attribute: u32) -> (usize, Digest) {
        let mut digests = self.digests().enumerate();
        digests.find(|(_, digest)| digest.attribute == attribute).expect("it speaks of the attribute")
    }

    /// What the root says of an attribute that it speaks of.
    pub(super) fn test<'n>(&self, attribute: u32, nodes: &'n Nodes) -> &'n Test {
        let (constraint, _) = self.digest(attribute);
        nodes.conjunction(self.node()).constraints()[constraint].test()
    }
}
