//! Wider filters that need only encodings 1 and 2.

use crate::{Conjunction, Filter, Formula, Limits};

impl Filter {
    /// Returns a filter that has [encoding](Filter::encoding) 1 or 2 and matches at least the same events. The tests
    /// that need encoding 3 are replaced by the constraints that they imply.
    #[must_use]
    pub fn without_new_tests(&self) -> Filter {
        let widened = self.without(Formula::needs_encoding_3);
        if widened.encoding() <= 2 { widened } else { self.without_new_tests_or_differences() }
    }

    /// Like [`Filter::without_new_tests`], but also removes the tests that subtract one attribute from another.
    #[must_use]
    pub fn without_new_tests_or_differences(&self) -> Filter {
        self.without(|formula| formula.needs_encoding_3() || formula.subtracts_attributes())
    }

    fn without(&self, is_removed: fn(&Formula) -> bool) -> Filter {
        let is_affected = |one: &Conjunction| one.formulas().iter().any(|test| is_removed(test.formula()));
        if !self.conjunctions().iter().any(is_affected) {
            return self.clone();
        }
        let widen = |prepare: fn(&Conjunction) -> Conjunction| {
            let conjunctions = self.conjunctions().iter().map(|conjunction| {
                let kept = conjunction.formulas().iter().filter(|test| !is_removed(test.formula()));
                prepare(conjunction).with_formulas(kept.cloned().collect())
            });
            Filter::any_of(conjunctions, &Limits::default())
        };
        // The bounds of all conjunctions together may exceed the limits.
        widen(Conjunction::with_bounds).or_else(|_| widen(Conjunction::clone)).unwrap_or_else(|_| Filter::always())
    }
}
