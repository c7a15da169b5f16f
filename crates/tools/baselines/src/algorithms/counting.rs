//! The counting algorithm: T. W. Yan, H. Garcia-Molina, *Index Structures for Selective Dissemination of Information
//! Under the Boolean Model*, ACM TODS 19(2), 1994. This is the variant for predicates that later papers use as their
//! baseline.
//!
//! Each distinct predicate is stored once, in a list per attribute and operator that is sorted by operand. One binary
//! search per list finds the true predicates: all operands from one end up to the value, the equal operand, or for `<>`
//! all others. Each true predicate decrements the counters of its conjunctions, and a counter of zero is a match.
//!
//! The paper does not say how counters are reset; we copy all of them after each event. An interval is two predicates.
//! A set of points or an excluded interval counts once, because at most one of its alternatives is true. Absence is
//! left to verification.

use crate::index::coded::{CodedEvent, Kind, Predicate};
use crate::index::counters::Counters;
use crate::index::operators::OperatorLists;
use crate::index::predicate_table::PredicateTable;
use crate::index::slab::grow_to;
use crate::index::{Conjunctions, Index, Precision};

/// Sorted lists of distinct predicates.
#[derive(Debug, Default)]
pub(crate) struct Counting {
    users: PredicateTable,
    /// Indexed by slot.
    lists: Vec<OperatorLists>,
    counters: Counters,
    /// The conjunctions of the predicates that are true for one attribute of the event.
    hits: Vec<u32>,
}

impl Index for Counting {
    const NAME: &'static str = "counting";

    fn precision(predicate: &Predicate) -> Precision {
        if predicate.kind == Kind::Absent { Precision::Unsupported } else { Precision::Exact }
    }

    fn insert(&mut self, number: u32, conjunctions: &Conjunctions) {
        let (predicates, count) = conjunctions.coded(number).primitives();
        self.users.add(number, &predicates, |predicate, slot, primitive| {
            grow_to(&mut self.lists, slot).insert(primitive, predicate);
        });
        self.counters.insert(number, count);
    }

    fn remove(&mut self, number: u32, _: &Conjunctions) {
        self.users.remove(number, |predicate, slot, primitive| self.lists[slot as usize].remove(primitive, predicate));
        self.counters.remove(number);
    }

    fn find(&mut self, event: &CodedEvent, _: &Conjunctions, found: &mut Vec<u32>) {
        found.extend(&self.counters.always);
        for &(slot, value) in &event.seen {
            let Some(lists) = self.lists.get(slot as usize) else { continue };
            // Collecting the hits first lets the CPU overlap the cache misses of many lists.
            self.hits.clear();
            lists.visit_matching(value, |predicates| self.users.collect(predicates, &mut self.hits));
            self.counters.count(&self.hits, found);
        }
        self.counters.reset();
    }

    fn memory_usage(&self) -> usize {
        self.users.memory_usage()
            + self.lists.iter().map(OperatorLists::memory_usage).sum::<usize>()
            + self.lists.capacity() * size_of::<OperatorLists>()
            + self.counters.memory_usage()
            + self.hits.capacity() * size_of::<u32>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{PAPER, engine, event, found};

    #[test]
    fn each_distinct_predicate_is_stored_once() {
        let mut engine = engine::<Counting>(&PAPER);
        // 10 predicates for 15 uses, as in algorithm 2 of the Enindex paper.
        assert_eq!(engine.index.users.counts(), (10, 15));
        assert_eq!(engine.index.counters.counts, [2, 3, 4, 1, 2, 3]);
        assert_eq!(found(&mut engine, &event(&[("B", 1), ("C", 6), ("E", 5)])), [3]);
        assert_eq!(engine.index.counters.left, engine.index.counters.counts);
        assert_eq!(found(&mut engine, &event(&[("D", 10), ("E", 5)])), [5]);
    }
}
