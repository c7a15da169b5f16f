//! Interns the constraints that codes cannot decide: sets of several intervals or types, strings with equal first
//! bytes, and patterns.

use super::formulas::Formulas;
use super::patterns::Grams;
use super::slots::{Aspect, NO_SLOT, Slots};
use enroute_filter::keys::literals;
use enroute_filter::{Constraint, Test, ValueSet};
use enroute_tables::{Directory, Pages};
use std::mem::size_of;

/// A constraint that predicates refer to by number.
#[derive(Clone, Debug)]
pub(crate) struct SetTest {
    pub(crate) constraint: Constraint,
    /// The hash is stored because a constraint can be large.
    hash: u32,
    pub(crate) attribute: u32,
    users: u32,
    /// The slot that says whether a string passes, or [`NO_SLOT`] if the test is evaluated per entry.
    pub(crate) slot: u32,
    grams: Box<[u64]>,
}

/// All tests in use.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sets {
    tests: Pages<SetTest>,
    by_constraint: Directory,
    pub(crate) grams: Grams,
    pub(crate) formulas: Formulas,
}

impl Sets {
    /// `secret` keeps clients from provoking hash collisions between grams.
    pub(crate) fn new(secret: u64) -> Sets {
        Sets { grams: Grams::new(secret), ..Sets::default() }
    }

    /// Adds a reference to a test, and returns its number.
    pub(crate) fn acquire(&mut self, constraint: &Constraint, slots: &mut Slots) -> u32 {
        let hash = self.by_constraint.hash(constraint);
        if let Some(number) = self.by_constraint.find(hash, |number| self.tests[number].constraint == *constraint) {
            self.tests[number].users += 1;
            return number;
        }
        let attribute = slots.acquire_attribute(constraint.attribute());
        let constraint = constraint.clone();
        let test = SetTest { constraint, hash, attribute, users: 1, slot: NO_SLOT, grams: Box::default() };
        let number = self.tests.insert(test);
        self.by_constraint.insert(hash, number);
        number
    }

    /// Adds a reference to a pattern test, which gets its own slot. Returns `None` and changes nothing if it has no
    /// literals.
    pub(crate) fn acquire_pattern(
        &mut self,
        constraint: &Constraint,
        set: &ValueSet,
        slots: &mut Slots,
    ) -> Option<u32> {
        let literals = literals(set)?;
        let number = self.acquire(constraint, slots);
        if self.tests[number].slot == NO_SLOT {
            let attribute = self.tests[number].attribute;
            slots.attribute_mut(attribute).has_patterns = true;
            let grams: Vec<u64> = literals.iter().map(|text| self.grams.add(attribute, text, number)).collect();
            self.tests[number].grams = grams.into();
            self.tests[number].slot = slots.acquire(constraint.attribute(), Aspect::Pattern(number));
        } else {
            slots.use_again(self.tests[number].slot);
        }
        Some(number)
    }

    /// Drops a reference to a test. If it has a slot, release that first.
    pub(crate) fn release(&mut self, number: u32, slots: &mut Slots) {
        let test = &mut self.tests[number];
        test.users -= 1;
        if test.users > 0 {
            return;
        }
        let hash = test.hash;
        let grams = std::mem::take(&mut test.grams);
        test.slot = NO_SLOT;
        let attribute = test.attribute;
        for &gram in &grams {
            self.grams.remove(gram, number);
        }
        self.by_constraint.remove(hash, number);
        // Frees the constraint's memory while the number is vacant.
        self.tests[number].constraint = Constraint::new("", Test::Absent);
        self.tests.vacate(number);
        slots.release_attribute(attribute);
    }

    pub(crate) fn memory_usage(&self) -> usize {
        let test = |test: &SetTest| {
            let Test::In(set) = test.constraint.test() else { return 0 };
            let intervals = set.numbers().intervals().len() + set.times().intervals().len();
            let strings: usize =
                set.strings().intervals().map(|(first, end)| 64 + first.len() + end.map_or(0, str::len)).sum();
            test.grams.len() * size_of::<u64>() + intervals * 48 + strings + set.strings().terms().len() * 160
        };
        self.tests.memory_usage()
            + self.by_constraint.memory_usage()
            + self.grams.memory_usage()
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
