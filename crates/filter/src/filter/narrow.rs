//! Expression tests that narrow a permission. They are internal to Enroute's crates.

use crate::formula::{Quantifier, Step};
use crate::{Comparison, Conjunction, Filter, Formula, FormulaTest, ValueRef, ValueSet};

impl Conjunction {
    /// Adds `NOT EXISTS name.*`. Returns `None` if that is a contradiction.
    #[doc(hidden)]
    pub fn without_object(&self, name: &str) -> Option<Conjunction> {
        let formula = Formula::new(vec![Step::Below(name.into())]).ok()?;
        let test = FormulaTest::new(formula, &ValueSet::compare(Comparison::Eq, ValueRef::Bool(false)))?;
        self.and(&Conjunction::from_test(test)?)
    }

    /// Adds a copy of each `ANY` and `ALL` with a narrower body. The original stays, because a quantifier covers only
    /// an equal one. Returns `None` if nothing can match.
    #[doc(hidden)]
    pub fn with_narrowed_bodies(&self, narrow: fn(&Filter) -> Filter) -> Option<Conjunction> {
        let mut quantifiers = self.formulas().iter().filter_map(|test| test.formula().as_quantifier());
        quantifiers.try_fold(self.clone(), |all, it| {
            all.and(&Quantifier::new(it.quantity, it.array.clone(), narrow(&it.body))?.into_conjunction()?)
        })
    }

    /// Returns whether this has a copy that [`Conjunction::with_narrowed_bodies`] adds.
    #[doc(hidden)]
    pub fn has_narrowed_body(&self, narrow: fn(&Filter) -> Filter) -> bool {
        let quantifiers = || self.formulas().iter().filter_map(|test| test.formula().as_quantifier());
        quantifiers().any(|original| {
            let body = narrow(&original.body);
            body != original.body && quantifiers().any(|copy| copy.array == original.array && copy.body == body)
        })
    }
}
