//! Algorithm 1 of the paper, which builds few long lists from subscriptions that are known in advance. Only the tests
//! of the paper's examples use it. The engine inserts subscriptions one by one (algorithm 5).

use super::Enindex;
use super::entry::Keys;
use enroute_filter::Filter;
use enroute_matcher::SubscriptionId;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

impl Enindex {
    /// Builds an index from all subscriptions at once. If an id repeats, the first subscription wins.
    ///
    /// The first key is the most common attribute, the next is the most common among the remaining subscriptions, and
    /// so on. Ties go to the smaller name. The cost is O(predicates × log attributes).
    pub(crate) fn build<'f>(subscriptions: impl IntoIterator<Item = (SubscriptionId, &'f Filter)>) -> Enindex {
        let mut index = Enindex::default();
        let mut waiting: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
        for (id, filter) in subscriptions {
            for number in index.store(id, filter).unwrap_or_default() {
                match index.entries[number].keys.clone() {
                    Keys::Any(candidates) => {
                        for attribute in candidates {
                            waiting.entry(attribute).or_default().push(number);
                        }
                    }
                    Keys::All(attributes) => {
                        for key in attributes {
                            index.lists.post(number, Some(key), &mut index.entries);
                        }
                    }
                    Keys::None => index.lists.post(number, None, &mut index.entries),
                }
            }
        }
        index.choose_keys(&waiting);
        index
    }

    /// Assigns each entry to a list. `waiting` has the entries for each candidate key.
    fn choose_keys(&mut self, waiting: &BTreeMap<u32, Vec<u32>>) {
        let mut counts: BTreeMap<u32, usize> = waiting.iter().map(|(&attribute, all)| (attribute, all.len())).collect();
        let rank =
            |count: usize, attribute: u32| (Reverse(count), self.predicates.attribute_name(attribute), attribute);
        let mut ranks: BTreeSet<_> = counts.iter().map(|(&attribute, &count)| rank(count, attribute)).collect();
        while let Some((Reverse(1..), _, key)) = ranks.pop_first() {
            for &number in &waiting[&key] {
                if !self.entries[number].postings.is_empty() {
                    continue;
                }
                self.lists.post(number, Some(key), &mut self.entries);
                let Keys::Any(candidates) = &self.entries[number].keys else { continue };
                for &other in candidates.iter().filter(|&&other| other != key) {
                    let count = counts.get_mut(&other).expect("every candidate is counted");
                    if ranks.remove(&rank(*count, other)) {
                        *count -= 1;
                        ranks.insert(rank(*count, other));
                    }
                }
            }
        }
    }
}
