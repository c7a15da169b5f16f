//! OpIndex: D. Zhang, C.-Y. Chan, K.-L. Tan, *An Efficient Publish/Subscribe Index for E-Commerce Databases*, PVLDB
//! 7(8), 2014.
//!
//! The index has two levels. Each conjunction has a *pivot*, its least used attribute. A pivot has an array of
//! counters, and a list of (operand, conjunction) for each operator and attribute, sorted by operand. Matching visits
//! the pivots that the event has. It copies their counters, decrements a counter for each true entry, and reports the
//! conjunctions that reach zero.
//!
//! The paper does not define "least used" for a changing set of conjunctions. We count at the time of insertion, and
//! ties go to the attribute that was seen first. An interval is two entries. A set of points or an excluded interval
//! has an entry per alternative and counts once. Absence is left to verification.

use crate::index::coded::{CodedEvent, Kind, Predicate, Primitive};
use crate::index::operators::OperatorLists;
use crate::index::slab::grow_to;
use crate::index::{Conjunctions, Index, Precision};
use std::collections::HashMap;

/// Pivots by slot.
#[derive(Debug, Default)]
pub(crate) struct OpIndex {
    pivots: Vec<Option<Box<Pivot>>>,
    /// For each slot, the number of conjunctions that use it.
    uses: Vec<u32>,
    /// For each conjunction, its pivot and its number within that pivot.
    locations: Vec<Location>,
    /// The conjunctions without attributes.
    always: Vec<u32>,
    /// Working copy of a pivot's counts during matching.
    counters: Vec<u16>,
}

/// The conjunctions of one pivot.
#[derive(Debug, Default)]
struct Pivot {
    /// For each slot, the entries (operand, number within the pivot).
    lists: HashMap<u32, OperatorLists>,
    /// For each number within the pivot, the count of true entries that a match needs.
    counts: Vec<u16>,
    conjunctions: Vec<u32>,
    vacant: Vec<u32>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Location {
    pivot: Option<u32>,
    number: u32,
}

impl Pivot {
    fn insert(&mut self, conjunction: u32, entries: &[(u32, Primitive)], count: u16) -> u32 {
        let number = self.vacant.pop().unwrap_or(self.counts.len() as u32);
        *grow_to(&mut self.counts, number) = count;
        *grow_to(&mut self.conjunctions, number) = conjunction;
        for &(slot, primitive) in entries {
            self.lists.entry(slot).or_default().insert(primitive, number);
        }
        number
    }

    fn remove(&mut self, number: u32, entries: &[(u32, Primitive)]) {
        for &(slot, primitive) in entries {
            if let Some(lists) = self.lists.get_mut(&slot) {
                lists.remove(primitive, number);
                if lists.is_empty() {
                    self.lists.remove(&slot);
                }
            }
        }
        self.vacant.push(number);
    }

    fn find(&self, event: &CodedEvent, counters: &mut Vec<u16>, found: &mut Vec<u32>) {
        counters.clear();
        counters.extend_from_slice(&self.counts);
        for (slot, value) in &event.seen {
            let Some(lists) = self.lists.get(slot) else { continue };
            lists.visit_matching(*value, |numbers| {
                for &number in numbers {
                    let counter = &mut counters[number as usize];
                    *counter -= 1;
                    if *counter == 0 {
                        found.push(self.conjunctions[number as usize]);
                    }
                }
            });
        }
    }

    fn memory_usage(&self) -> usize {
        self.lists.values().map(OperatorLists::memory_usage).sum::<usize>()
            + self.lists.capacity() * size_of::<(u32, OperatorLists)>()
            + self.counts.capacity() * size_of::<u16>()
            + (self.conjunctions.capacity() + self.vacant.capacity()) * size_of::<u32>()
            + size_of::<Pivot>()
    }
}

impl Index for OpIndex {
    const NAME: &'static str = "opindex";

    fn precision(predicate: &Predicate) -> Precision {
        if predicate.kind == Kind::Absent { Precision::Unsupported } else { Precision::Exact }
    }

    fn insert(&mut self, number: u32, conjunctions: &Conjunctions) {
        let slots = conjunctions.coded(number).predicates.iter().map(|predicate| predicate.slot);
        for slot in slots.clone() {
            *grow_to(&mut self.uses, slot) += 1;
        }
        let pivot = slots.min_by_key(|&slot| (self.uses[slot as usize], slot));
        grow_to(&mut self.locations, number).pivot = pivot;
        if let Some(pivot) = pivot {
            let (entries, count) = conjunctions.coded(number).primitives();
            let pivot = grow_to(&mut self.pivots, pivot).get_or_insert_default();
            self.locations[number as usize].number = pivot.insert(number, &entries, count);
        } else {
            self.always.push(number);
        }
    }

    fn remove(&mut self, number: u32, conjunctions: &Conjunctions) {
        for predicate in &conjunctions.coded(number).predicates {
            self.uses[predicate.slot as usize] -= 1;
        }
        let location = self.locations[number as usize];
        let Some(slot) = location.pivot else {
            self.always.retain(|&other| other != number);
            return;
        };
        if let Some(pivot) = &mut self.pivots[slot as usize] {
            pivot.remove(location.number, &conjunctions.coded(number).primitives().0);
            if pivot.vacant.len() == pivot.counts.len() {
                self.pivots[slot as usize] = None;
            }
        }
    }

    fn find(&mut self, event: &CodedEvent, _: &Conjunctions, found: &mut Vec<u32>) {
        found.extend(&self.always);
        for &(slot, _) in &event.seen {
            if let Some(Some(pivot)) = self.pivots.get(slot as usize) {
                pivot.find(event, &mut self.counters, found);
            }
        }
    }

    fn memory_usage(&self) -> usize {
        self.pivots.iter().flatten().map(|pivot| pivot.memory_usage()).sum::<usize>()
            + self.pivots.capacity() * size_of::<Option<Box<Pivot>>>()
            + (self.uses.capacity() + self.always.capacity()) * size_of::<u32>()
            + self.locations.capacity() * size_of::<Location>()
            + self.counters.capacity() * size_of::<u16>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Engine;
    use crate::samples::{PAPER, engine, event, found};
    use enroute_matcher::SubscriptionId;

    #[test]
    fn the_pivot_is_the_rarest_attribute() {
        let mut engine = engine::<OpIndex>(&PAPER);
        let pivots: Vec<u32> = engine.index.locations.iter().map(|location| location.pivot.unwrap()).collect();
        // Slots follow the order of first use. When s1 was inserted, A and B were tied, so A became its pivot.
        let [a, b, c, e, d] = [0, 1, 2, 3, 4].map(|attribute| attribute * 5 + 1);
        assert_eq!(pivots, [a, c, b, b, d, d]);
        assert_eq!(engine.index.uses[e as usize], 3);
        // Pivot D has two conjunctions with five entries in total.
        let pivot = engine.index.pivots[d as usize].as_ref().unwrap();
        assert_eq!(pivot.counts, [2, 3]);
        assert_eq!(found(&mut engine, &event(&[("D", 10), ("E", 5)])), [5]);
        assert!(engine.remove(SubscriptionId(5)) && engine.remove(SubscriptionId(6)));
        assert!(engine.index.pivots[d as usize].is_none());
    }
}
