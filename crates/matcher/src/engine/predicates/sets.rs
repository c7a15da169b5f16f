//! Interns the constraints that codes cannot decide: sets of several intervals or types, strings with equal first
//! bytes, and patterns without literals.

use super::formulas::Formulas;
use super::slots::Slots;
use crate::engine::quantifiers::{Extremes, Quantifiers, as_quantifier};
use crate::engine::text::{Rating, Searches};
use enroute_collections::{Directory, Pages};
use enroute_filter::{Constraint, Test};

/// A constraint that predicates refer to by number.
#[derive(Clone, Debug)]
pub(crate) struct SetTest {
    pub(crate) constraint: Constraint,
    /// The hash is stored because a constraint can be large.
    hash: u32,
    pub(crate) attribute: u32,
    users: u32,
}

/// All tests in use.
#[derive(Debug, Default)]
pub(crate) struct Sets {
    tests: Pages<SetTest>,
    by_constraint: Directory,
    pub(crate) searches: Searches,
    pub(crate) quantifiers: Quantifiers,
    pub(crate) extremes: Extremes,
    pub(crate) formulas: Formulas,
}

impl Sets {
    /// Adds a reference to a test, and returns its number.
    pub(crate) fn acquire(&mut self, constraint: &Constraint, slots: &mut Slots) -> u32 {
        let hash = self.by_constraint.hash(constraint);
        if let Some(number) = self.by_constraint.find(hash, |number| self.tests[number].constraint == *constraint) {
            self.tests[number].users += 1;
            return number;
        }
        let attribute = slots.acquire_attribute(constraint.attribute());
        let constraint = constraint.clone();
        let test = SetTest { constraint, hash, attribute, users: 1 };
        let number = self.tests.insert(test);
        self.by_constraint.insert(hash, number);
        number
    }

    /// Drops a reference to a test.
    pub(crate) fn release(&mut self, number: u32, slots: &mut Slots) {
        let test = &mut self.tests[number];
        test.users -= 1;
        if test.users > 0 {
            return;
        }
        let SetTest { hash, attribute, .. } = *test;
        self.by_constraint.remove(hash, number);
        // Frees the constraint's memory while the number is vacant.
        self.tests[number].constraint = Constraint::new("", Test::Absent);
        self.tests.vacate(number);
        slots.release_attribute(attribute);
    }

    /// Rates a search or a quantifier as a key.
    pub(crate) fn rate_search(&self, search: u32) -> Rating {
        match as_quantifier(search) {
            Some(number) => self.quantifiers.rate(number, &self.searches),
            None => self.searches.rate(search),
        }
    }

    /// Notes that a row with a search or a quantifier has been posted, and whether that is its key.
    pub(crate) fn post_search(&mut self, search: u32, row: u32, is_key: bool, generation: u32) {
        match as_quantifier(search) {
            Some(number) => self.quantifiers.post(number, row, is_key),
            None if is_key => self.searches.post(search, generation),
            None => {}
        }
    }

    /// Notes that a search or a quantifier is no longer the key of a row, which may have been the last such row.
    pub(crate) fn unpost_search(&mut self, search: u32, row: u32, is_last: bool) {
        match as_quantifier(search) {
            Some(number) => self.quantifiers.unpost(number, row),
            None if is_last => self.searches.unpost(search),
            None => {}
        }
    }

    /// Drops a reference to a search or a quantifier.
    pub(crate) fn release_search(&mut self, search: u32) {
        match as_quantifier(search) {
            Some(number) => self.quantifiers.release(number, &mut self.searches),
            None => self.searches.release(search),
        }
    }

    pub(crate) fn memory_usage(&self) -> usize {
        let test = |test: &SetTest| {
            let Test::In(set) = test.constraint.test() else { return 0 };
            let intervals = set.numbers().intervals().len() + set.times().intervals().len();
            let strings: usize =
                set.strings().intervals().map(|(first, end)| 64 + first.len() + end.map_or(0, str::len)).sum();
            intervals * 48 + strings + set.strings().terms().len() * 160
        };
        self.tests.memory_usage()
            + self.by_constraint.memory_usage()
            + self.searches.memory_usage()
            + self.quantifiers.memory_usage()
            + self.extremes.memory_usage()
            + self.formulas.memory_usage()
            + self.tests.iter().map(test).sum::<usize>()
    }
}

impl std::ops::Index<u32> for Sets {
    type Output = SetTest;

    fn index(&self, number: u32) -> &SetTest {
        &self.tests[number]
    }
}
