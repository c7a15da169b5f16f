//! PPSMTBOAD, the Parallel Predicate Set Matching Tree Based on Attribute Division, of Zhang, Gao and Zeng.
//!
//! Equal predicates are stored once, partitioned by attribute, and arranged by covering into *predicate-set trees*. The
//! widest predicates are roots, and each node is below one closest cover. An event's values walk the trees of their
//! attributes in parallel. A true predicate records its hits and continues to its children; a false one prunes its
//! subtree. Hits are copied from the *predicate-subscriber list* ([`PredicateTable`]) into the *predicate match table*,
//! which has a row per attribute. If all rows are empty, nothing matches.
//!
//! We store the trees of an attribute in equivalent flat forms. `>=` and `<=` form chains, and a chain is a sorted
//! array, so walking to the first false predicate is a binary search. An equality is below the narrowest prefix, else
//! the closest `>=`, else the closest `<=`. Equalities are sorted, so a search finds the only child that can be true.
//! Prefixes form a trie, and `<>` predicates are roots without children. The paper leaves open which of several closest
//! covers to take.
//!
//! The paper says to "intersect" the rows, which would lose matches and report false ones, so we count instead. A
//! conjunction matches when all its predicates are recorded, and an attribute without hits does not end the match. The
//! paper's *subscriber-subscription list* maps hits to subscriptions. Here each subscription is its own subscriber, and
//! conjunctions have global numbers.
//!
//! A numeric interval is two predicates. Sets of points and excluded intervals are indexed by their hull and verified.
//! Absence is left to verification.

use crate::index::code;
use crate::index::coded::{CodedEvent, Kind, Predicate, Primitive, Primitives, is_text};
use crate::index::counters::Counters;
use crate::index::operators::OperatorLists;
use crate::index::predicate_table::PredicateTable;
use crate::index::slab::grow_to;
use crate::index::{Conjunctions, Index, Precision};
use std::collections::HashMap;

/// Predicate-set trees. With `PARALLEL`, each event spawns one thread per CPU to walk them.
#[derive(Debug, Default)]
pub(crate) struct Ppsmtboad<const PARALLEL: bool> {
    users: PredicateTable,
    /// Indexed by slot.
    trees: Vec<Trees>,
    /// The predicate match table: the hits for each slot of the event.
    rows: Vec<Vec<u32>>,
    counters: Counters,
    /// Number of threads that walk the trees, or 0 before the first event.
    workers: usize,
}

/// The predicates of one slot, arranged by covering.
#[derive(Clone, Debug, Default)]
struct Trees {
    chains: OperatorLists,
    /// Predicate numbers, keyed by the code of the prefix.
    prefixes: HashMap<u64, u32>,
    /// Number of prefixes of each length in bytes.
    lengths: [u32; 8],
}

impl Trees {
    fn insert(&mut self, primitive: Primitive, predicate: u32) {
        match primitive {
            Primitive::Prefix(prefix) => {
                self.prefixes.insert(prefix, predicate);
                self.lengths[code::length(prefix)] += 1;
            }
            _ => self.chains.insert(primitive, predicate),
        }
    }

    fn remove(&mut self, primitive: Primitive, predicate: u32) {
        match primitive {
            Primitive::Prefix(prefix) => {
                self.prefixes.remove(&prefix);
                self.lengths[code::length(prefix)] -= 1;
            }
            _ => self.chains.remove(primitive, predicate),
        }
    }

    /// Records the hits of a value.
    fn walk(&self, value: u64, users: &PredicateTable, row: &mut Vec<u32>) {
        self.chains.visit_matching(value, |predicates| users.collect(predicates, row));
        if !self.prefixes.is_empty() {
            for length in (1..=code::length(value).min(7)).filter(|&length| self.lengths[length] > 0) {
                if let Some(&predicate) = self.prefixes.get(&code::first_bytes(value, length)) {
                    users.collect(&[predicate], row);
                }
            }
        }
    }

    fn memory_usage(&self) -> usize {
        self.chains.memory_usage() + self.prefixes.capacity() * size_of::<(u64, u32)>()
    }
}

/// Splits a conjunction into the paper's operators.
fn primitives(number: u32, conjunctions: &Conjunctions) -> Vec<(u32, Primitive)> {
    let coded = conjunctions.coded(number);
    let mut all = Vec::new();
    for predicate in &coded.predicates {
        let (slot, low, high) = (predicate.slot, predicate.low, predicate.high);
        let is_prefix = predicate.kind == Kind::In
            && is_text(slot)
            && low < high
            && code::of_prefix(low).is_some_and(|span| span.high == high);
        if is_prefix {
            all.push((slot, Primitive::Prefix(low)));
        } else if let Some(Primitives::All(primitives)) = predicate.primitives(&coded.points) {
            all.extend(primitives.into_iter().map(|primitive| (slot, primitive)));
        }
    }
    all
}

impl<const PARALLEL: bool> Ppsmtboad<PARALLEL> {
    /// Fills the match table: one row for each slot of the event.
    fn record(&mut self, seen: &[(u32, u64)]) {
        if self.rows.len() < seen.len() {
            self.rows.resize(seen.len(), Vec::new());
        }
        for row in &mut self.rows {
            row.clear();
        }
        let (trees, users) = (&self.trees, &self.users);
        let walk = |seen: &[(u32, u64)], rows: &mut [Vec<u32>]| {
            for (&(slot, value), row) in seen.iter().zip(rows) {
                if let Some(trees) = trees.get(slot as usize) {
                    trees.walk(value, users, row);
                }
            }
        };
        if !PARALLEL {
            return walk(seen, &mut self.rows);
        }
        if self.workers == 0 {
            self.workers = std::thread::available_parallelism().map_or(1, usize::from);
        }
        let share = seen.len().div_ceil(self.workers).max(1);
        std::thread::scope(|scope| {
            let mut shares = seen.chunks(share).zip(self.rows.chunks_mut(share));
            let own = shares.next();
            for (seen, rows) in shares {
                scope.spawn(move || walk(seen, rows));
            }
            if let Some((seen, rows)) = own {
                walk(seen, rows);
            }
        });
    }
}

impl<const PARALLEL: bool> Index for Ppsmtboad<PARALLEL> {
    const NAME: &'static str = if PARALLEL { "ppsmtboad-parallel" } else { "ppsmtboad" };

    fn precision(predicate: &Predicate) -> Precision {
        match predicate.kind {
            Kind::In | Kind::NotPoints => Precision::Exact,
            Kind::NotIn if predicate.low == predicate.high => Precision::Exact,
            Kind::NotIn | Kind::Points | Kind::Absent => Precision::Unsupported,
        }
    }

    fn insert(&mut self, number: u32, conjunctions: &Conjunctions) {
        let predicates = primitives(number, conjunctions);
        self.users.add(number, &predicates, |predicate, slot, primitive| {
            grow_to(&mut self.trees, slot).insert(primitive, predicate);
        });
        self.counters.insert(number, predicates.len() as u16);
    }

    fn remove(&mut self, number: u32, _: &Conjunctions) {
        self.users.remove(number, |predicate, slot, primitive| self.trees[slot as usize].remove(primitive, predicate));
        self.counters.remove(number);
    }

    fn find(&mut self, event: &CodedEvent, _: &Conjunctions, found: &mut Vec<u32>) {
        found.extend(&self.counters.always);
        self.record(&event.seen);
        if self.rows.iter().all(Vec::is_empty) {
            return;
        }
        for row in &self.rows {
            self.counters.count(row, found);
        }
        self.counters.reset();
    }

    fn memory_usage(&self) -> usize {
        let rows: usize = self.rows.iter().map(Vec::capacity).sum();
        self.users.memory_usage()
            + self.trees.iter().map(Trees::memory_usage).sum::<usize>()
            + self.trees.capacity() * size_of::<Trees>()
            + rows * size_of::<u32>()
            + self.counters.memory_usage()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Engine;
    use crate::index::Indexed;
    use crate::samples::{EVENTS, PAPER, engine, event, found};
    use enroute_filter::{Event, Filter};
    use enroute_matcher::SubscriptionId;

    type Sequential = Ppsmtboad<false>;

    /// The closest cover of a predicate among those stored for its slot.
    fn cover(primitive: Primitive, stored: &[Primitive]) -> Option<Primitive> {
        let prefixes = stored.iter().copied().filter(|&other| match (other, primitive) {
            (Primitive::Prefix(_), Primitive::Equal(operand)) => other.holds(operand),
            (Primitive::Prefix(_), Primitive::Prefix(longer)) => other != primitive && other.holds(longer),
            _ => false,
        });
        let low = match primitive {
            Primitive::Equal(operand) | Primitive::AtLeast(operand) | Primitive::Prefix(operand) => Some(operand),
            Primitive::AtMost(_) | Primitive::NotEqual(_) => None,
        };
        let high = match primitive {
            Primitive::Equal(operand) | Primitive::AtMost(operand) => Some(operand),
            Primitive::Prefix(prefix) => code::of_prefix(prefix).map(|span| span.high),
            Primitive::AtLeast(_) | Primitive::NotEqual(_) => None,
        };
        let others = || stored.iter().copied().filter(|&other| other != primitive);
        let at_least = others().filter(|other| matches!(other, Primitive::AtLeast(bound) if low >= Some(*bound))).max();
        let at_most = others()
            .filter(|other| matches!(other, Primitive::AtMost(bound) if high.is_some_and(|high| high <= *bound)))
            .min();
        prefixes.max().or(at_least).or(at_most)
    }

    /// Walks the trees that `cover` defines, as the paper does. Returns the true predicates and the number of tests.
    fn literal_walk(value: u64, parent: Option<Primitive>, stored: &[Primitive]) -> (Vec<Primitive>, usize) {
        let (mut all, mut tests) = (Vec::new(), 0);
        for &child in stored.iter().filter(|&&child| cover(child, stored) == parent) {
            tests += 1;
            if child.holds(value) {
                let (below, tests_below) = literal_walk(value, Some(child), stored);
                all.push(child);
                all.extend(below);
                tests += tests_below;
            }
        }
        (all, tests)
    }

    /// Checks that the engine records the same hits as the paper's walk, and returns that walk's number of tests.
    fn tests(engine: &mut Indexed<Sequential>, event: &Event) -> usize {
        let mut coded = CodedEvent::default();
        engine.encoder.read(event, &mut coded);
        engine.index.record(&coded.seen);
        let index = &engine.index;
        let predicates = index.users.primitives();
        let mut tests = 0;
        for (&(slot, value), row) in coded.seen.iter().zip(&index.rows) {
            let stored: Vec<Primitive> = predicates.iter().filter(|one| one.0 == slot).map(|one| one.1).collect();
            let (all, its_tests) = literal_walk(value, None, &stored);
            let number = |primitive| predicates.iter().position(|one| *one == (slot, primitive)).unwrap() as u32;
            let (mut hits, mut row) = (Vec::new(), row.clone());
            index.users.collect(&all.into_iter().map(number).collect::<Vec<_>>(), &mut hits);
            hits.sort_unstable();
            row.sort_unstable();
            assert_eq!(hits, row);
            tests += its_tests;
        }
        tests
    }

    #[test]
    fn the_trees_of_the_example() {
        let engine = engine::<Sequential>(&PAPER);
        let predicates = engine.index.users.primitives();
        let edges = predicates.iter().filter_map(|&(slot, primitive)| {
            let stored: Vec<Primitive> = predicates.iter().filter(|one| one.0 == slot).map(|one| one.1).collect();
            Some((cover(primitive, &stored)?, primitive))
        });
        let code = |number: i64| code::of_number(number.into());
        let mut edges: Vec<_> = edges.collect();
        edges.sort_unstable();
        let expected = [
            (Primitive::AtLeast(code(6)), Primitive::AtLeast(code(8))),
            (Primitive::AtMost(code(4)), Primitive::Equal(code(3))),
            (Primitive::AtMost(code(8)), Primitive::Equal(code(2))),
        ];
        assert_eq!(edges, expected);
    }

    #[test]
    fn the_match_table_of_the_example() {
        let mut engine = engine::<Sequential>(&PAPER);
        assert_eq!(tests(&mut engine, &event(EVENTS[3].0)), 6);
        // Each attribute has a row for its value and an unused row for its presence. Conjunction 2 is s3.
        let mut rows = engine.index.rows.clone();
        for row in &mut rows {
            row.sort_unstable();
        }
        assert_eq!(rows, [vec![2], vec![], vec![1, 2], vec![], vec![1, 2, 2, 4], vec![]]);
        assert_eq!(tests(&mut engine, &event(&[("B", 5)])), 1);
    }

    #[test]
    fn taken_literally_the_intersection_would_be_wrong() {
        let mut engine = engine::<Sequential>(&PAPER);
        assert_eq!(found(&mut engine, &event(&[("B", 3), ("C", 9)])), [4]);
        assert_eq!(found(&mut engine, &event(&[("D", 10)])), [0; 0]);
    }

    #[test]
    fn prefixes_are_a_trie() {
        let texts =
            ["a prefix 'N'", "a prefix 'N1'", "a prefix 'N12'", "a = 'N12'", "a >= 'M'", "a <= 'N2'", "a <> 'N1'"];
        let subscriptions: Vec<(u64, &str)> = (1..).zip(texts).collect();
        let mut engine = engine::<Sequential>(&subscriptions);
        for (value, matching) in [
            ("N12", vec![1, 2, 3, 4, 5, 6, 7]),
            ("N1", vec![1, 2, 5, 6]),
            ("N", vec![1, 5, 6, 7]),
            ("N12345678", vec![1, 2, 3, 5, 6, 7]),
            ("O", vec![5, 7]),
            ("", vec![6, 7]),
        ] {
            let event = Event::builder().attribute("a", value).build().unwrap();
            assert_eq!(found(&mut engine, &event), matching, "{value}");
            tests(&mut engine, &event);
        }
        assert_eq!(engine.index.trees.iter().map(|trees| trees.prefixes.len()).sum::<usize>(), 3);
        engine.remove(SubscriptionId(2));
        engine.insert(SubscriptionId(2), &Filter::parse("a prefix 'N12'").unwrap());
        let event = Event::builder().attribute("a", "N1").build().unwrap();
        assert_eq!(found(&mut engine, &event), [1, 5, 6]);
    }
}
