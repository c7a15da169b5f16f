//! The fastest scan without an index: it tests every conjunction, in a cache-friendly layout.
//!
//! A test takes twelve bytes: an interval of 32-bit codes (the upper halves of the 64-bit ones), or a hash for an
//! equality. `naive-rows` stores each conjunction as a row and stops at its first false predicate. `naive` stores the
//! first predicates of all conjunctions in a column, because most conjunctions fail there, and the rest in rows.
//! Equalities come first in a conjunction because they are likely to fail, and inequalities come last. A conjunction
//! that passes is then tested exactly, on the 64-bit codes.
//!
//! Only conditions that codes cannot express need verification.

use crate::index::coded::{Coded, CodedEvent, Kind, Predicate};
use crate::index::slab::grow_to;
use crate::index::{Conjunctions, Index, Precision};

/// Rows of tests. With `COLUMN`, the first test of each row is stored in a separate column.
#[derive(Debug, Default)]
pub(crate) struct Naive<const COLUMN: bool> {
    /// The first test of each row. Empty without `COLUMN`.
    firsts: Vec<Test>,
    /// For each row, the range of its remaining tests in `others`.
    others_of: Vec<RowRange>,
    /// The conjunction of each row.
    numbers: Vec<u32>,
    /// The row of each conjunction.
    rows: Vec<u32>,
    others: Vec<Test>,
    /// Number of tests in `others` whose row was removed.
    garbage: usize,
    /// The current event's values, indexed by `Test::position`.
    values: Vec<u32>,
    /// The positions in `values` that are not 0.
    set: Vec<u32>,
}

/// Checks that the value at `position` is in `low..=low + span`. It has false positives but no false negatives.
#[derive(Clone, Copy, Debug)]
struct Test {
    position: u32,
    low: u32,
    span: u32,
}

#[derive(Clone, Copy, Debug)]
struct RowRange {
    start: u32,
    len: u32,
}

/// The upper half of a code. Never 0, which stands for a missing attribute.
fn upper_half(code: u64) -> u32 {
    ((code >> 32) as u32).max(1)
}

/// A hash of a code. Never 0.
fn hash(code: u64) -> u32 {
    ((code.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as u32).max(1)
}

/// The position of a slot's upper half in `values`. Its hash is at the next position.
fn position(slot: u32) -> u32 {
    2 * slot
}

impl Test {
    /// The test for the conjunction TRUE.
    const ALWAYS: Test = Test { position: 0, low: 0, span: u32::MAX };

    fn new(predicate: &Predicate, points: &[u64]) -> Test {
        let position = position(predicate.slot);
        match predicate.hull(points) {
            Some(hull) if hull.is_equality() => Test { position: position + 1, low: hash(hull.low), span: 0 },
            Some(hull) => {
                let (low, high) = (upper_half(hull.low), upper_half(hull.high));
                Test { position, low, span: high - low }
            }
            None => Test { position, low: 0, span: 0 },
        }
    }

    fn holds(&self, values: &[u32]) -> bool {
        // `values` grows only when an event sets a position.
        let value = values.get(self.position as usize).copied().unwrap_or(0);
        value.wrapping_sub(self.low) <= self.span
    }
}

/// Sort key that puts the predicates first that are most likely to be false.
fn rank(predicate: &Predicate) -> u8 {
    match predicate.kind {
        Kind::In if predicate.is_equality() => 0,
        Kind::Points => 1,
        Kind::In => 2,
        Kind::Absent => 3,
        Kind::NotIn | Kind::NotPoints => 4,
    }
}

impl<const COLUMN: bool> Naive<COLUMN> {
    /// Appends a row.
    fn push(&mut self, number: u32, coded: &Coded) {
        let mut predicates = coded.predicates.to_vec();
        predicates.sort_by_key(rank);
        let mut tests = predicates.iter().map(|predicate| Test::new(predicate, &coded.points));
        if COLUMN {
            self.firsts.push(tests.next().unwrap_or(Test::ALWAYS));
        }
        let start = self.others.len() as u32;
        self.others.extend(tests);
        self.others_of.push(RowRange { start, len: self.others.len() as u32 - start });
        self.numbers.push(number);
        *grow_to(&mut self.rows, number) = self.numbers.len() as u32 - 1;
    }

    /// Rebuilds all rows without gaps.
    fn compact(&mut self, conjunctions: &Conjunctions) {
        let old = std::mem::take(self);
        for number in old.numbers {
            self.push(number, conjunctions.coded(number));
        }
    }

    fn read(&mut self, event: &CodedEvent) {
        for position in self.set.drain(..) {
            self.values[position as usize] = 0;
        }
        for &(slot, code) in &event.seen {
            let position = position(slot);
            *grow_to(&mut self.values, position) = upper_half(code);
            *grow_to(&mut self.values, position + 1) = hash(code);
            self.set.extend([position, position + 1]);
        }
    }
}

impl<const COLUMN: bool> Index for Naive<COLUMN> {
    const NAME: &'static str = if COLUMN { "naive" } else { "naive-rows" };

    fn precision(_: &Predicate) -> Precision {
        Precision::Exact
    }

    fn insert(&mut self, number: u32, conjunctions: &Conjunctions) {
        self.push(number, conjunctions.coded(number));
    }

    fn remove(&mut self, number: u32, conjunctions: &Conjunctions) {
        let row = self.rows[number as usize] as usize;
        if COLUMN {
            self.firsts.swap_remove(row);
        }
        self.numbers.swap_remove(row);
        self.garbage += self.others_of.swap_remove(row).len as usize;
        if let Some(&moved) = self.numbers.get(row) {
            self.rows[moved as usize] = row as u32;
        }
        if self.garbage > 1_000 + self.others.len() / 2 {
            self.compact(conjunctions);
        }
    }

    fn find(&mut self, event: &CodedEvent, conjunctions: &Conjunctions, found: &mut Vec<u32>) {
        self.read(event);
        let mut test = |row: usize| {
            let RowRange { start, len } = self.others_of[row];
            let others = &self.others[start as usize..][..len as usize];
            let number = self.numbers[row];
            if others.iter().all(|other| other.holds(&self.values)) && conjunctions.coded(number).holds(event) {
                found.push(number);
            }
        };
        if COLUMN {
            for (row, _) in self.firsts.iter().enumerate().filter(|(_, first)| first.holds(&self.values)) {
                test(row);
            }
        } else {
            for row in 0..self.numbers.len() {
                test(row);
            }
        }
    }

    fn memory_usage(&self) -> usize {
        let numbers = self.numbers.capacity() + self.rows.capacity() + self.values.capacity() + self.set.capacity();
        (self.firsts.capacity() + self.others.capacity()) * size_of::<Test>()
            + self.others_of.capacity() * size_of::<RowRange>()
            + numbers * size_of::<u32>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Engine;
    use crate::index::Indexed;
    use enroute_filter::Filter;
    use enroute_matcher::SubscriptionId;

    #[test]
    fn removals_trigger_compaction() {
        removing(Indexed::<Naive<true>>::default());
        removing(Indexed::<Naive<false>>::default());
    }

    fn removing<const COLUMN: bool>(mut engine: Indexed<Naive<COLUMN>>) {
        let filter = |id: u64| Filter::parse(&format!("a = {id} and b in (1, {id}, 5000) and c > 2")).unwrap();
        for id in 0..4_000 {
            engine.insert(SubscriptionId(id), &filter(id));
        }
        assert!((0..3_900).all(|id| engine.remove(SubscriptionId(id))));
        let index = &engine.index;
        assert_eq!((index.firsts.len(), index.numbers.len()), (if COLUMN { 100 } else { 0 }, 100));
        assert!(index.others.len() < 1_500, "{}", index.others.len());
        let event = enroute_filter::Event::builder().attribute("a", 3_950).attribute("b", 1).attribute("c", 3);
        let mut found = Vec::new();
        engine.matches(&event.build().unwrap(), &mut found);
        assert_eq!(found, [SubscriptionId(3_950)]);
    }
}
