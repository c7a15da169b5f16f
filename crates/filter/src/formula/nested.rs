//! Nested filters: the ORs of a filter that would exceed the limits if it were multiplied out.

use super::{Formula, Step};
use crate::{Comparison, Conjunction, Constraint, Filter, FormulaTest, Test, ValueRef, ValueSet};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum number of nested filters inside each other.
pub(crate) const MAX_NESTED_DEPTH: usize = 8;

/// A filter that is one test of another. Its value does not tell FALSE from UNKNOWN, so a test may only require TRUE.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Nested {
    pub(crate) body: Filter,
    /// The distinct attributes and objects that the body names.
    pub(super) attributes: Vec<Arc<str>>,
    pub(super) objects: Vec<Arc<str>>,
}

impl Nested {
    pub(crate) fn new(body: Filter) -> Nested {
        let (mut attributes, mut objects) = (BTreeSet::new(), BTreeSet::new());
        for conjunction in body.conjunctions() {
            attributes.extend(conjunction.constraints().iter().map(Constraint::attribute).cloned());
            for test in conjunction.formulas() {
                attributes.extend(test.formula().attributes().cloned());
                objects.extend(test.formula().objects().cloned());
            }
        }
        Nested { body, attributes: Vec::from_iter(attributes), objects: Vec::from_iter(objects) }
    }

    /// Returns the conjunction that requires the body to match.
    pub(crate) fn into_conjunction(self) -> Conjunction {
        let formula = Formula { steps: [Step::Nested(Arc::new(self))].into() };
        let test = FormulaTest::new(formula, &ValueSet::compare(Comparison::Eq, ValueRef::Bool(true)));
        Conjunction::always().with_formulas(Vec::from_iter(test))
    }
}

impl Filter {
    /// Returns whether the filter was too large to be multiplied out. This method is internal to Enroute.
    #[doc(hidden)]
    pub fn has_nested(&self) -> bool {
        self.nested_depth() > 0
    }

    pub(crate) fn nested_depth(&self) -> usize {
        self.conjunctions().iter().flat_map(Conjunction::formulas).map(FormulaTest::nested_depth).max().unwrap_or(0)
    }

    /// Returns the number of alternatives that an AND with this filter may multiply: its conjunctions, and the
    /// alternative patterns in them.
    pub(crate) fn alternative_count(&self) -> usize {
        let of_set = |set: &ValueSet| set.strings().terms().len() + set.strings().intervals().len().min(1);
        let of_constraint = |it: &Constraint| if let Test::In(set) = it.test() { of_set(set) } else { 1 };
        let of_conjunction = |it: &Conjunction| {
            let of_tests = it.formulas().iter().map(|test| of_set(test.values()));
            it.constraints().iter().map(of_constraint).chain(of_tests).fold(1, usize::max)
        };
        self.conjunctions().iter().map(of_conjunction).sum()
    }
}

/// Returns the number of conjunctions that these would make if their nested filters were multiplied out, or that of a
/// quantifier's body with nested filters if it is greater.
pub(crate) fn multiplied_count(conjunctions: &[Conjunction]) -> usize {
    let (mut sum, mut largest_body) = (0_usize, 0);
    for conjunction in conjunctions {
        let mut product = 1_usize;
        for test in conjunction.formulas().iter().filter(|test| test.nested_depth() > 0) {
            let count = multiplied_count(test.body());
            if test.is_nested() {
                product = product.saturating_mul(count);
            } else {
                largest_body = largest_body.max(count);
            }
        }
        sum = sum.saturating_add(product);
    }
    sum.max(largest_body)
}

impl FormulaTest {
    /// Returns whether the test is a nested filter. This method is internal to Enroute.
    #[doc(hidden)]
    pub fn is_nested(&self) -> bool {
        self.formula().as_nested().is_some()
    }

    pub(crate) fn nested_depth(&self) -> usize {
        match self.formula().steps() {
            [Step::Nested(nested)] => 1 + nested.body.nested_depth(),
            [Step::Quantifier(quantifier)] => quantifier.body.nested_depth(),
            _ => 0,
        }
    }
}
