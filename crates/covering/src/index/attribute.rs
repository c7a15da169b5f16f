//! The predicates of all roots on one attribute.

use super::allowance::FullSearches;
use super::keyed::{Keyed, RootKeys};
use super::predicate_forest::{BlockPosition, Found, NO_HINT, Posting, Postings, PredicateForest};
use super::span::Span;
use enroute_filter::Test;

/// The block size of `others`. It is small in tests, so that they see several blocks.
pub(super) const OTHERS_BLOCK: usize = if cfg!(test) { 4 } else { 256 };

/// The block size of `posted`. It is smaller, because most lookups read one such block per attribute.
pub(super) const POSTED_BLOCK: usize = if cfg!(test) { 3 } else { 64 };

/// This many roots are compared faster than keys are looked up. It is small in tests, so that they reach it.
const FEW_ROOTS: usize = if cfg!(test) { 2 } else { 16 };

/// From this many keyed roots on, an attribute is crowded.
const CROWDED_ROOTS: usize = 256;

/// The recent positions of a predicate in `posted` and in `others`. Hints affect only speed.
pub(super) type Hints = [BlockPosition; 2];

/// The blocks that a lookup found in `posted`, `keyed` and `others`.
pub(super) type FoundBlocks = [Found; 3];

/// Each root that constrains the attribute is in one of the three parts.
#[derive(Clone, Debug, Default)]
pub(super) struct Attribute {
    pub(super) full_searches: FullSearches,
    pub(super) posted: PredicateForest<POSTED_BLOCK>,
    /// It exists only while it has roots.
    pub(super) keyed: Option<Box<Keyed>>,
    pub(super) others: PredicateForest<OTHERS_BLOCK>,
}

impl Attribute {
    /// Returns the number of roots that constrain the attribute.
    pub(super) fn len(&self) -> usize {
        self.posted.len() + self.keyed_len() + self.others.len()
    }

    fn keyed_len(&self) -> usize {
        self.keyed.as_ref().map_or(0, |keyed| keyed.spans.len())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.posted.is_empty() && self.keyed.is_none() && self.others.is_empty()
    }

    /// Returns whether there are too many keyed roots to compare each new one with all of them.
    pub(super) fn is_crowded(&self) -> bool {
        self.keyed_len() >= CROWDED_ROOTS
    }

    /// Returns the keys of a test, if they are better for its root than being posted among `neighbours` others.
    pub(super) fn better_keys(&self, test: &Test, neighbours: usize) -> Option<RootKeys> {
        let keys = (self.len() >= FEW_ROOTS).then(|| RootKeys::of(test))??;
        self.keyed.as_ref().is_none_or(|keyed| keyed.load(&keys) <= neighbours.max(FEW_ROOTS)).then_some(keys)
    }

    /// Finds the blocks with the predicates that `span` may cover.
    pub(super) fn find_covered(&self, span: &Span, [posted, others]: Hints) -> FoundBlocks {
        let keys = |group| span.keys_of_covered(group);
        let keyed = self.keyed.as_ref().map(|keyed| keyed.spans.find(keys, NO_HINT));
        [self.posted.find(keys, posted), keyed.unwrap_or_default(), self.others.find(keys, others)]
    }

    /// Returns the postings in the given blocks.
    pub(super) fn postings<'a>(&'a self, [posted, keyed, others]: &FoundBlocks) -> impl Iterator<Item = &'a Postings> {
        let keyed = self.keyed.iter().flat_map(|it| it.spans.postings(keyed));
        self.posted.postings(posted).chain(keyed).chain(self.others.postings(others))
    }

    /// Returns the roots that are posted or keyed here. Each root belongs to one attribute in this way.
    pub(super) fn own_postings(&self) -> impl Iterator<Item = &Posting> {
        self.posted.all_postings().chain(self.keyed.iter().flat_map(|keyed| keyed.spans.all_postings()))
    }

    /// Removes a root with this test. `is_own` says whether it is posted or keyed here.
    pub(super) fn remove(&mut self, id: u32, test: &Test, is_own: bool) {
        let key = super::key(&Span::of(test));
        if !is_own {
            self.others.remove(id, key);
        } else if let Some(keyed) = &mut self.keyed
            && RootKeys::of(test).is_some_and(|keys| keyed.remove(&keys, id))
        {
            keyed.spans.remove(id, key);
            self.keyed.take_if(|keyed| keyed.spans.is_empty());
        } else {
            self.posted.remove(id, key);
        }
    }
}
