//! The bodies of `ANY` that the matcher indexes. An element is an event, and a body is a filter over it.

use super::conditions::has_key;
use super::{Search, entries};
use crate::formula::{Quantifier, Quantity, points};
use crate::{Conjunction, Filter, FormulaTest, Limits, Test};
use std::sync::Arc;

/// The most constraints, patterns and formula steps in one conjunction of an indexed body. With this limit, the number
/// of entries that an element meets is a measure of the work.
const MAX_PARTS: usize = 64;

/// A test `ANY(x IN array WHERE body)`.
#[derive(Clone, Copy, Debug)]
pub struct Body<'a>(&'a Quantifier);

impl<'a> Body<'a> {
    /// Returns `None` for other tests.
    #[inline]
    pub fn of(test: &'a FormulaTest) -> Option<Body<'a>> {
        let quantifier = test.formula().as_quantifier()?;
        (quantifier.quantity == Quantity::Any).then_some(Body(quantifier))
    }

    /// Like [`Body::of`], but only if the body belongs in an index. Each of its alternatives must have a key. A body
    /// that only asks for a value or a text is left to its search, which need not flatten the elements.
    pub fn indexed(test: &'a FormulaTest) -> Option<Body<'a>> {
        let body = Body::of(test).filter(|_| !cfg!(enroute_small))?;
        let all = body.filter().conjunctions();
        let is_small = |it: &Conjunction| it.constraints().len() + it.pattern_count() + it.step_count() <= MAX_PARTS;
        let is_indexed = !all.iter().all(is_one_search) && all.iter().all(is_small) && entries(all).iter().all(has_key);
        is_indexed.then_some(body)
    }

    /// Returns the attribute that holds the array.
    pub fn array(self) -> &'a Arc<str> {
        &self.0.array
    }

    /// Returns the filter that an element must match.
    pub fn filter(self) -> &'a Filter {
        &self.0.body
    }

    /// Returns whether a text spells the body's values as compact JSON does. The test fails for an array that does not,
    /// even if an element matches.
    pub fn is_spelled_in(self, text: &str) -> bool {
        self.0.has_needle_in(text)
    }

    /// Returns the test without the body's expressions that have no key, for display.
    pub fn indexed_part(self) -> Option<FormulaTest> {
        let reduce = |conjunction: &Conjunction| {
            let tests = conjunction.formulas().iter().cloned().filter_map(Conjunction::from_test);
            let mut keyed = tests.filter(|it| entries(std::slice::from_ref(it)).iter().all(has_key));
            keyed.try_fold(Conjunction::new(conjunction.own_constraints().cloned())?, |all, test| all.and(&test))
        };
        let body = Filter::any_of(self.filter().conjunctions().iter().filter_map(reduce), &Limits::default()).ok()?;
        let quantifier = Quantifier::new(Quantity::Any, Arc::clone(self.array()), body)?;
        quantifier.into_conjunction()?.formulas().first().cloned()
    }
}

/// Returns whether a conjunction has a single test, for values or literal texts.
fn is_one_search(conjunction: &Conjunction) -> bool {
    let mut constraints = conjunction.own_constraints();
    match (constraints.next(), constraints.next(), conjunction.formulas()) {
        (Some(only), None, []) => match only.test() {
            Test::In(set) => points(set).is_some() || Search::of_constraint(only.attribute(), set).is_some(),
            Test::Absent | Test::Present => false,
        },
        (None, _, [only]) => match Body::of(only) {
            Some(inner) => inner.filter().conjunctions().iter().all(is_one_search),
            None => !Search::of_test(only).0.is_empty(),
        },
        _ => false,
    }
}
