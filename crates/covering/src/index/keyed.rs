//! Roots that are found by the hashed [keys](enroute_filter::keys) of one constraint instead of by its span.
//!
//! The spans of lists and patterns overlap nearly all others, and the compact spans of narrow intervals look alike. A
//! root with such a constraint is listed under its cells, or under one *gram*, a piece of a literal, for each
//! alternative of its patterns. A root that covers a conjunction accepts every value of it, so looking up the keys of
//! one example finds that root.

use super::predicate_forest::{Posting, PredicateForest};
use enroute_collections::{Multimap, Order};
use enroute_filter::keys::{Cell, Grids, cells, literals, pattern_literals};
use enroute_filter::{Test, ValueRef, ValueSet};
use std::hash::BuildHasher;

/// The block size of [`Keyed::spans`]. It is small, because compact spans reject few of a block's other roots.
const KEYED_BLOCK: usize = if cfg!(test) { 3 } else { 16 };
const MAX_GRAM_BYTES: usize = 16;
/// Grams are taken from, and looked for in, this many leading bytes of a text.
const MAX_TEXT_BYTES: usize = 1_024;

/// The keys that a constraint offers.
pub(super) enum RootKeys {
    Cells(Vec<Cell>),
    /// The literals of each alternative.
    Literals(Vec<Vec<String>>),
}

impl RootKeys {
    pub(super) fn of(test: &Test) -> Option<RootKeys> {
        let Test::In(set) = test else { return None };
        literals(set).map(RootKeys::Literals).or_else(|| cells(set).map(RootKeys::Cells))
    }
}

/// The roots that are keyed by their constraint on one attribute.
#[derive(Clone, Debug, Default)]
pub(super) struct Keyed {
    /// The same roots by their spans, for finding those that a conjunction covers.
    pub(super) spans: PredicateForest<KEYED_BLOCK>,
    postings: Multimap<Posting>,
    grids: Grids,
    /// One bit for each length that a gram has had.
    gram_lengths: u32,
}

impl Keyed {
    /// Returns the most roots that a new one would share a key with.
    pub(super) fn load(&self, keys: &RootKeys) -> usize {
        let load = |key| self.postings.get(key).len();
        let most = match keys {
            RootKeys::Cells(cells) => cells.iter().map(|cell| load(cell.hash.into())).max(),
            RootKeys::Literals(all) => all.iter().map(|literals| load(gram_key(self.rarest_gram(literals)))).max(),
        };
        most.unwrap_or(0)
    }

    fn rarest_gram<'a>(&self, literals: &'a [String]) -> &'a [u8] {
        grams(literals).min_by_key(|gram| self.postings.get(gram_key(gram)).len()).expect("no literal is empty")
    }

    /// Lists a root under its keys. The caller adds it to `spans`.
    pub(super) fn insert(&mut self, keys: &RootKeys, posting: Posting) {
        match keys {
            RootKeys::Cells(cells) => {
                for cell in cells {
                    self.grids.insert(cell.grid);
                    self.postings.insert(cell.hash.into(), posting);
                }
            }
            RootKeys::Literals(all) => {
                for literals in all {
                    let gram = self.rarest_gram(literals);
                    self.gram_lengths |= 1 << gram.len();
                    self.postings.insert(gram_key(gram), posting);
                }
            }
        }
    }

    /// Removes a root from under its keys, and returns whether it was listed. The caller removes it from `spans`.
    pub(super) fn remove(&mut self, keys: &RootKeys, id: u32) -> bool {
        let remove = |was_listed, key| self.postings.remove(key, |posting| posting.id == id) | was_listed;
        match keys {
            RootKeys::Cells(cells) => cells.iter().map(|cell| cell.hash.into()).fold(false, remove),
            RootKeys::Literals(all) => {
                all.iter().flat_map(|literals| grams(literals)).map(gram_key).fold(false, remove)
            }
        }
    }

    /// Returns the roots whose keyed constraint may cover `test`.
    pub(super) fn coverers(&self, test: &Test) -> impl Iterator<Item = &[Posting]> + use<'_> {
        let mut keys = Vec::new();
        if let Test::In(set) = test
            && let Some((value, literals)) = self.example(set)
        {
            keys.extend(self.cell_keys(value));
            for length in (1..=MAX_GRAM_BYTES).filter(|length| self.gram_lengths >> length & 1 == 1) {
                let texts = value.as_str().into_iter().chain(literals.iter().map(String::as_str));
                let grams = texts.flat_map(|text| head(text).windows(length)).map(gram_key);
                keys.extend(grams.filter(|key| !self.postings.get(*key).is_empty()));
            }
        }
        keys.order();
        keys.dedup();
        keys.into_iter().map(|key| self.postings.get(key))
    }

    /// Returns the value of the set that leads to the fewest roots, because lists share their popular values. If the set
    /// has only patterns, returns the start of one term's intervals and its literals.
    fn example<'a>(&self, set: &'a ValueSet) -> Option<(ValueRef<'a>, Vec<String>)> {
        let numbers = set.numbers().intervals().map(|(first, _)| first.to_value());
        let times = set.times().intervals().map(|(first, _)| ValueRef::Time(first));
        let strings = set.strings().intervals().map(|(first, _)| ValueRef::String(first));
        let roots =
            |value: &ValueRef<'_>| self.cell_keys(*value).map(|key| self.postings.get(key).len()).sum::<usize>();
        if let Some(value) = numbers.chain(times).chain(strings).min_by_key(roots) {
            return Some((value, Vec::new()));
        }
        let term = set.strings().terms().first()?;
        Some((ValueRef::String(term.within().next()?.0), term.all_of().iter().flat_map(pattern_literals).collect()))
    }

    fn cell_keys(&self, value: ValueRef<'_>) -> impl Iterator<Item = u64> {
        self.grids.cells_of(value).map(|cell| cell.hash.into())
    }
}

/// Returns the grams that an alternative can be listed under. They overlap by half, and include both ends of a literal.
fn grams(literals: &[String]) -> impl Iterator<Item = &[u8]> {
    literals.iter().flat_map(|literal| {
        let mut windows = head(literal).windows(literal.len().min(MAX_GRAM_BYTES));
        windows.next_back().into_iter().chain(windows.step_by(MAX_GRAM_BYTES / 2))
    })
}

fn head(text: &str) -> &[u8] {
    &text.as_bytes()[..text.len().min(MAX_TEXT_BYTES)]
}

fn gram_key(gram: &[u8]) -> u64 {
    foldhash::quality::FixedState::default().hash_one(gram)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_looked_up_by_its_rarest_value() {
        let list = |own: i64| Test::one_of([0, own, 10_000].map(ValueRef::Int));
        let mut keyed = Keyed::default();
        for id in 1..100 {
            keyed.insert(&RootKeys::of(&list(2 * i64::from(id))).unwrap(), Posting { id, signature: 0 });
        }
        let found = |own| Vec::from_iter(keyed.coverers(&list(own)).flatten().map(|posting| posting.id));
        assert_eq!(found(14), [7]);
        assert_eq!(found(15), [0; 0]);
    }
}
