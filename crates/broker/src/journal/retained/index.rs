//! An inverted index from the levels of topics to the slots of the map.
//!
//! A topic has one term for each level's position and text, and one for its depth. A topic filter is the intersection
//! of the terms of its literal levels. Unlike a trie, this costs no more than the rarest term, wherever the wildcards
//! are. Terms are hashes, so a result can be wrong, and the caller applies the exact filter.

use std::collections::BTreeSet;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The term that every topic has.
const ANY_TOPIC: u64 = 0;

/// Pairs of a term and a slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LevelIndex(BTreeSet<(u64, u64)>);

/// The outcome of one step of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Found(u64),
    /// No slot before this one has all terms.
    SkipTo(u64),
    End,
}

/// The terms of a topic filter. A topic is a filter without wildcards.
pub(super) fn terms(pattern: &str) -> Vec<u64> {
    let levels = pattern.split('/').zip(1..).filter(|(text, _)| !matches!(*text, "+" | "#"));
    let mut terms: Vec<u64> = levels.map(|(text, level)| xxh3_64_with_seed(text.as_bytes(), level)).collect();
    if pattern.rsplit('/').next() != Some("#") {
        terms.push(pattern.split('/').count() as u64);
    }
    terms
}

pub(super) fn has_wildcard(pattern: &str) -> bool {
    pattern.split('/').any(|level| matches!(level, "+" | "#"))
}

/// Whether a topic has all terms of a topic filter.
pub(super) fn is_candidate(pattern: &str, topic: &str) -> bool {
    let mut levels = topic.split('/');
    let agrees = pattern.split('/').all(|text| levels.next() == Some(text) || matches!(text, "+" | "#"));
    agrees && (pattern.rsplit('/').next() == Some("#") || pattern.split('/').count() == topic.split('/').count())
}

impl Step {
    /// The slot, unless the search has ended.
    pub(super) fn slot(self) -> Option<u64> {
        match self {
            Step::Found(slot) | Step::SkipTo(slot) => Some(slot),
            Step::End => None,
        }
    }
}

impl LevelIndex {
    /// The number of pairs.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn insert(&mut self, topic: &str, slot: u64) {
        self.0.extend(terms(topic).into_iter().chain([ANY_TOPIC]).map(|term| (term, slot)));
    }

    pub(super) fn remove(&mut self, topic: &str, slot: u64) {
        for term in terms(topic).into_iter().chain([ANY_TOPIC]) {
            self.0.remove(&(term, slot));
        }
    }

    /// Looks for the first slot at or after `from` that has all terms. This is one round of a leapfrog join.
    pub(super) fn step(&self, terms: &[u64], from: u64) -> Step {
        let (mut slot, mut first) = (from, None);
        for &term in if terms.is_empty() { &[ANY_TOPIC] } else { terms } {
            let Some(&(_, next)) = self.0.range((term, slot)..=(term, u64::MAX)).next() else { return Step::End };
            slot = next;
            first.get_or_insert(next);
        }
        if first == Some(slot) { Step::Found(slot) } else { Step::SkipTo(slot) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the slots that a pattern finds, and the number of steps.
    fn search(index: &LevelIndex, pattern: &str) -> (Vec<u64>, usize) {
        let (mut found, mut from) = (Vec::new(), 0);
        for steps in 1.. {
            match index.step(&terms(pattern), from) {
                Step::Found(slot) => {
                    found.push(slot);
                    from = slot + 1;
                }
                Step::SkipTo(slot) => from = slot,
                Step::End => return (found, steps),
            }
        }
        unreachable!()
    }

    #[test]
    fn a_search_costs_what_it_finds_wherever_the_wildcards_are() {
        let mut index = LevelIndex::default();
        for slot in 0..2_000 {
            let last = if slot % 1_000 == 500 { "alarm" } else { "state" };
            index.insert(&format!("site/{slot}/{last}"), slot);
        }
        index.insert("site", 2_000);
        for (pattern, expected) in [
            ("site/7/state", &[7][..]),
            ("site/+/alarm", &[500, 1_500]),
            ("+/+/alarm/#", &[500, 1_500]),
            ("+/9/#", &[9]),
            ("+", &[2_000]),
            ("+/+", &[]),
            ("state/#", &[]),
        ] {
            let (found, steps) = search(&index, pattern);
            assert!(found == expected && steps <= 2 * expected.len() + 1, "{pattern}: {found:?} in {steps} steps");
        }
        assert_eq!([search(&index, "#").0.len(), search(&index, "site/#").0.len()], [2_001; 2]);
        index.remove("site/500/alarm", 500);
        assert_eq!(search(&index, "site/+/alarm").0, [1_500]);
    }
}
