//! What the index keeps of each root, beside its users.

use super::{Glance, Reading, key};
use crate::forest::nodes::{NodeId, Nodes};
use crate::index::pattern_bits::Pieces;
use crate::index::predicate_forest::{Key, User};
use crate::index::span::{Outline, Span};
use enroute_filter::Test;
use enroute_tables::{prefetch, prefetch_all};
use smallvec::SmallVec;
use std::collections::BTreeMap;

/// Words of all records: roots are known by 32 bits. Small in tests, which otherwise would never see it reached.
const MOST_WORDS: usize = if cfg!(test) { 1 << 20 } else { u32::MAX as usize };

/// So many words of a record are asked for ahead: those of three constraints.
const AHEAD: usize = HEADER + 3 * 3;

/// The nodes of roots and the outlines of their predicates, each root's in one piece. Roots are known by where that begins.
#[derive(Clone, Debug, Default)]
pub(super) struct Records {
    /// No piece begins on one page and ends on another.
    pages: Vec<Vec<u32>>,
    /// By their length: pieces that are free.
    unused: BTreeMap<usize, Vec<u32>>,
}

/// A root's piece: its node, a word with the constraint it is posted under and the number of constraints, and three words for each.
/// Then its [`Pieces`], if it has any.
pub(super) struct Record<'a> {
    words: &'a [u32],
}

const HEADER: usize = 2;

/// Marks the second word of a record that has pieces.
const HAS_PIECES: u32 = 1 << 31;

/// How many words the record of a root has.
fn length(constraints: usize, has_pieces: bool) -> usize {
    HEADER + 3 * constraints + usize::from(has_pieces) * Pieces::WORDS
}

/// Words of a page.
const PAGE: usize = 1 << 14;

impl Records {
    /// Whether a root can be added.
    pub(super) fn has_room(&self, reading: &Reading) -> bool {
        let length = length(reading.glances.len(), reading.pieces.is_some());
        self.pages.len() < MOST_WORDS / PAGE
            || self.open(length).is_some()
            || self.unused.get(&length).is_some_and(|pieces| !pieces.is_empty())
    }

    /// The last page, if that has so much room.
    fn open(&self, length: usize) -> Option<usize> {
        let last = self.pages.len().checked_sub(1)?;
        (self.pages[last].len() + length <= PAGE).then_some(last)
    }

    /// There must be room.
    pub(super) fn add(&mut self, node: NodeId, posted: usize, Reading { glances, pieces, .. }: &Reading) -> u32 {
        let length = length(glances.len(), pieces.is_some());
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
        let piece = &mut self.pages[begin / PAGE][begin % PAGE..][..length];
        piece[..HEADER].copy_from_slice(&[node.0, (posted << 16 | glances.len()) as u32]);
        for (words, glance) in piece[HEADER..].chunks_exact_mut(3).zip(glances) {
            let Outline { kind, low, high } = glance.outline;
            words.copy_from_slice(&[glance.attribute << 8 | u32::from(kind), low, high]);
        }
        if let Some(pieces) = pieces {
            piece[1] |= HAS_PIECES;
            piece[length - Pieces::WORDS..].copy_from_slice(&pieces.to_words());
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
        prefetch_all(&words[..words.len().min(AHEAD)]);
    }

    /// The users whose signatures fit. Asks the processor for their records.
    pub(super) fn sift(&self, users: &[User], fits: impl Fn(u32) -> bool) -> SmallVec<[u32; 16]> {
        let mut ids = SmallVec::new();
        let mut take = |user: &User| {
            self.prefetch(user.id);
            ids.push(user.id);
        };
        let (eights, rest) = users.as_chunks::<8>();
        for users in eights {
            // A byte for each, so that the compiler makes vector code of it.
            let mut fitting = u64::from_le_bytes(users.map(|user| fits(user.signature).into()));
            while fitting != 0 {
                take(&users[fitting.trailing_zeros() as usize / 8]);
                fitting &= fitting - 1;
            }
        }
        for user in rest.iter().filter(|user| fits(user.signature)) {
            take(user);
        }
        ids
    }

    /// Numbers that order some roots as the keys of what they say of an attribute do, but for ties.
    pub(super) fn ranks(&self, users: &[User], attribute: u32) -> Vec<u64> {
        for user in users {
            self.prefetch(user.id);
        }
        users.iter().map(|user| self.get(user.id).glance(attribute).1.outline.rank()).collect()
    }

    /// The keys of what some roots say of an attribute. In steps, each of which waits for the memory of all at a time.
    pub(super) fn keys(&self, users: &[User], attribute: u32, nodes: &Nodes) -> Vec<Key> {
        let records = || users.iter().map(|user| self.get(user.id));
        for record in records() {
            nodes.prefetch(record.node());
        }
        let all: Vec<_> =
            records().map(|record| (nodes.conjunction(record.node()), record.glance(attribute).0)).collect();
        let tests: Vec<&Test> = all.iter().map(|&(it, place)| it.constraints()[place].test()).collect();
        for test in &tests {
            prefetch(*test);
        }
        tests.into_iter().map(|test| key(&Span::of(test))).collect()
    }

    /// Leaves room for no record.
    #[cfg(test)]
    pub(super) fn fill(&mut self) {
        self.pages.resize(MOST_WORDS / PAGE, vec![0; PAGE]);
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
    pub(super) fn pieces(&self) -> Option<Pieces> {
        self.words.last_chunk().filter(|_| self.words[1] & HAS_PIECES != 0).map(Pieces::from_words)
    }

    pub(super) fn glances(&self) -> impl Iterator<Item = Glance> + use<'a> {
        let glance = |words: &[u32; 3]| Glance {
            attribute: words[0] >> 8,
            outline: Outline { kind: words[0] as u8, low: words[1], high: words[2] },
        };
        self.words[HEADER..][..3 * usize::from(self.words[1] as u16)].as_chunks::<3>().0.iter().map(glance)
    }

    /// The outline of what the root says of an attribute that it speaks of, and which of its constraints that is.
    pub(super) fn glance(&self, attribute: u32) -> (usize, Glance) {
        let mut glances = self.glances().enumerate();
        glances.find(|(_, glance)| glance.attribute == attribute).expect("it speaks of the attribute")
    }

    /// What the root says of an attribute that it speaks of.
    pub(super) fn test<'n>(&self, attribute: u32, nodes: &'n Nodes) -> &'n Test {
        let (constraint, _) = self.glance(attribute);
        nodes.conjunction(self.node()).constraints()[constraint].test()
    }
}
