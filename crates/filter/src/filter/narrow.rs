//! Expression tests that narrow a permission. They are internal to Enroute's crates.

use crate::formula::{Index, Quantifier, Quantity, Step};
use crate::{Comparison, Conjunction, Constraint, Filter, Formula, FormulaTest, Limits, Test, ValueRef, ValueSet};
use std::sync::Arc;

impl Conjunction {
    /// Adds `NOT EXISTS name.*`. Returns `None` if that is a contradiction.
    #[doc(hidden)]
    pub fn without_object(&self, name: &str) -> Option<Conjunction> {
        let formula = Formula::new(vec![Step::Below(name.into())]).ok()?;
        let test = FormulaTest::new(formula, &ValueSet::compare(Comparison::Eq, ValueRef::Bool(false)))?;
        self.and(&Conjunction::from_test(test)?)
    }

    /// Adds a copy of each `ANY` and `ALL` with a narrower body. The original stays, because a quantifier covers only
    /// an equal one. Returns `None` if nothing can match, or if there is a nested filter, which no guard can narrow.
    #[doc(hidden)]
    pub fn with_narrowed_bodies(&self, narrow: fn(&Filter) -> Filter) -> Option<Conjunction> {
        if self.formulas().iter().any(|test| test.nested_depth() > 0) {
            return None;
        }
        let mut quantifiers = self.formulas().iter().filter_map(|test| test.formula().as_quantifier());
        quantifiers.try_fold(self.clone(), |all, it| {
            all.and(&Quantifier::new(it.quantity, it.array.clone(), narrow(&it.body))?.into_conjunction()?)
        })
    }

    /// Returns a filter for each path such as `items[0].card` that a test lets be absent. That filter requires the
    /// member to be a scalar, or to be absent as `narrow` defines it. It does so for all elements, because no released
    /// encoding can ask whether one element's member is an object.
    #[doc(hidden)]
    pub fn index_guards(&self, narrow: fn(&Filter) -> Filter) -> impl Iterator<Item = Filter> {
        let accepts_absence = |step: &Step| matches!(step, Step::Apply(operation) if operation.accepts_unknown());
        let tests = self.formulas().iter().filter(move |test| test.formula().steps().iter().any(accepts_absence));
        tests.flat_map(|test| test.formula().steps()).filter_map(move |step| match step {
            Step::Index(index) => Some(index_guard(index, narrow).unwrap_or_else(Filter::never)),
            _ => None,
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

fn index_guard(index: &Index, narrow: fn(&Filter) -> Filter) -> Option<Filter> {
    let only = |name: &Arc<str>, test| Conjunction::new([Constraint::new(name.clone(), test)]);
    let absent_or = |name: &Arc<str>, readable: Conjunction| {
        let absent = narrow(&only(name, Test::Absent)?.into());
        Filter::any_of(absent.conjunctions().iter().cloned().chain([readable]), &Limits::default()).ok()
    };
    let mut names = index.path.iter().rev().map(|(_, name)| name).chain([&index.array]);
    let member = names.next()?;
    names.try_fold(absent_or(member, only(member, Test::Present)?)?, |body, array| {
        absent_or(array, Quantifier::new(Quantity::All, array.clone(), body)?.into_conjunction()?)
    })
}
