//! The test that a conjunction applies to a formula.

use super::distance::latitude_reach;
use super::regex::MAX_SMALL_REGEXES;
use super::{ArrayCache, Check, CheckKind, Constant, Formula, Operation, Step};
use crate::{Class, Conjunction, Constraint, Event, Test, ValueSet};
use std::collections::BTreeSet;
use std::sync::Arc;

/// An expression and the set of values that it must have, as in `price * quantity > 1000`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct FormulaTest {
    formula: Formula,
    values: ValueSet,
}

impl FormulaTest {
    /// Keeps only the values of the formula's result type, and returns `None` if there are none. The formula must
    /// not be a single attribute.
    pub(crate) fn new(formula: Formula, values: &ValueSet) -> Option<FormulaTest> {
        let values = match formula.class() {
            Some(Class::Bool) => values.bools().into(),
            Some(Class::Number) => values.numbers().clone().into(),
            Some(Class::String) => values.strings().clone().into(),
            Some(Class::Time) => values.times().clone().into(),
            None => values.clone(),
        };
        (!ValueSet::is_empty(&values)).then_some(FormulaTest { formula, values })
    }

    /// Returns the expression.
    pub fn formula(&self) -> &Formula {
        &self.formula
    }

    /// Returns the values that pass.
    pub fn values(&self) -> &ValueSet {
        &self.values
    }

    /// Returns whether the expression has one of these values for the event. An unknown value does not pass.
    pub fn matches(&self, event: &Event) -> bool {
        self.matches_with(event, &mut ArrayCache::default())
    }

    /// Like [`FormulaTest::matches`], but shares parsed arrays with other evaluations for the same event.
    pub fn matches_with(&self, event: &Event, cache: &mut ArrayCache) -> bool {
        let event = &*event.expanded_for(self.formula.reads());
        self.formula.evaluate_borrowed(event, cache).is_some_and(|value| self.values.contains(value.as_ref()))
    }

    /// Returns whether every event that passes `other` passes this test. Only tests of the same formula are compared.
    pub(crate) fn covers(&self, other: &FormulaTest) -> bool {
        self.formula == other.formula && self.values.covers(&other.values)
    }

    /// Returns the AND of two tests of the same formula, or `None` if nothing passes both.
    pub(crate) fn and(&self, other: &FormulaTest) -> Option<FormulaTest> {
        FormulaTest::new(self.formula.clone(), &self.values.intersection(&other.values))
    }

    /// Returns the OR of tests of the same formula.
    pub(crate) fn union(tests: &[&FormulaTest]) -> Option<FormulaTest> {
        let sets: Vec<&ValueSet> = tests.iter().map(|test| &test.values).collect();
        FormulaTest::new(tests.first()?.formula.clone(), &ValueSet::union_of(&sets))
    }

    /// Returns the constraints that the canonical form stores beside the test: the attributes that the formula needs
    /// must be present and have the right types. An attribute may appear more than once. The decoder verifies these
    /// constraints, so new kinds belong in [`FormulaTest::bounds`].
    pub(crate) fn implied(&self) -> Vec<Constraint> {
        let types = self.formula.requirements().into_iter().map(|(name, requirement)| {
            let test = match requirement {
                Requirement::Present => Test::Present,
                Requirement::Class(class) => Test::In(ValueSet::all_of(class)),
                Requirement::NumberOrTime => number_or_time(),
            };
            Constraint::new(Arc::clone(name), test)
        });
        types.chain(self.latitude_bound()).collect()
    }

    /// Turns a maximum distance from a fixed point into a latitude range, which an index can look up.
    fn latitude_bound(&self) -> Option<Constraint> {
        let [
            Step::Attribute(latitude),
            _,
            Step::Constant(Constant::Number(place)),
            _,
            Step::Apply(Operation::Distance),
        ] = self.formula.steps()
        else {
            return None;
        };
        let (place, reach) = (place.to_f64_rounded(), latitude_reach(self.max_distance()?)?);
        Some(Constraint::new(latitude.clone(), Test::between(place - reach, place + reach)))
    }

    /// Returns whether a decoded test has the form that the parser gives it, so that it can be printed and read back.
    pub(crate) fn is_lowered(&self) -> bool {
        // A stored filter in encoding 2 need not meet these conditions.
        if !self.formula.needs_encoding_3() {
            return true;
        }
        let is_constant = |side: &[Step]| matches!(side, [Step::Constant(_)]);
        match (self.formula.steps(), self.compared()) {
            ([.., last], Some([first, second])) => {
                !is_constant(first)
                    && !is_constant(second)
                    && (first <= second || *last == Step::Apply(Operation::Less))
            }
            ([Step::Quantifier(_) | Step::Nested(_)], _) => !self.values.bools().contains(false),
            ([Step::Attribute(_), Step::Apply(Operation::Missing)], _) => false,
            ([.., Step::Constant(_), Step::Apply(Operation::Same)], _) => !self.values.bools().contains(true),
            _ => true,
        }
    }

    /// Returns the conjunctions in the body if the formula is a quantifier or a nested filter.
    pub(super) fn body(&self) -> &[Conjunction] {
        match self.formula.steps() {
            [Step::Quantifier(quantifier)] => quantifier.body.conjunctions(),
            [Step::Nested(nested)] => nested.body.conjunctions(),
            _ => &[],
        }
    }

    /// Returns the number of steps in the formula. Each further conjunction of a body counts as a step.
    pub(crate) fn step_count(&self) -> usize {
        let in_body: usize = self.body().iter().map(Conjunction::step_count).sum();
        self.formula.steps().len() + self.body().len().saturating_sub(1) + in_body
    }

    /// Returns the number of patterns, including those in a body.
    pub(crate) fn pattern_count(&self) -> usize {
        self.values.strings().pattern_count() + self.body().iter().map(Conjunction::pattern_count).sum::<usize>()
    }
}

/// The distinct regular expressions and lists of words in some tests, including those in bodies.
pub(crate) struct Checks<'a>(BTreeSet<&'a Check>);

impl<'a> Checks<'a> {
    pub(crate) fn of(tests: impl IntoIterator<Item = &'a FormulaTest>) -> Checks<'a> {
        let mut checks = Checks(BTreeSet::new());
        for test in tests {
            checks.add(test);
        }
        checks
    }

    fn add(&mut self, test: &'a FormulaTest) {
        if let Some(Step::Check(check)) = test.formula.steps().last()
            && matches!(check.kind, CheckKind::Matches | CheckKind::Words)
        {
            self.0.insert(check);
        }
        for inner in test.body().iter().flat_map(Conjunction::formulas) {
            self.add(inner);
        }
    }

    pub(crate) fn regex_count(&self) -> usize {
        self.0.iter().filter(|check| check.kind == CheckKind::Matches).count()
    }

    pub(crate) fn compiled_bytes(&self) -> usize {
        self.0.iter().map(|check| check.compiled_bytes()).sum()
    }

    /// Returns the width that counts towards the limit, which encoding 3 does not have.
    pub(crate) fn limited_width(&self, needs_encoding_5: bool) -> usize {
        if needs_encoding_5 || self.need_encoding_4() { self.0.iter().map(|check| check.width()).sum() } else { 0 }
    }

    pub(crate) fn need_encoding_4(&self) -> bool {
        self.regex_count() > MAX_SMALL_REGEXES || self.0.iter().any(|check| check.needs_encoding_4())
    }
}

/// The type that an attribute needs for a formula to have a value.
#[derive(Clone, Copy)]
pub(super) enum Requirement {
    Present,
    Class(Class),
    NumberOrTime,
}

impl Formula {
    /// Returns the attributes without which the formula has no value, with repetitions.
    pub(super) fn requirements(&self) -> Vec<(&Arc<str>, Requirement)> {
        let mut required = Vec::new();
        // For each intermediate result, its last step and the start of its entries in `required`.
        let mut results: Vec<(&Step, usize)> = Vec::new();
        for step in self.steps() {
            let first = results.len() - step.arity();
            let operands = &results[first..];
            let start = operands.first().map_or(required.len(), |(_, start)| *start);
            match step {
                Step::Apply(operation) if operation.accepts_unknown() => required.truncate(start),
                Step::Apply(_) | Step::Check(_) => {
                    let requirement = match step.operand_class(operands.iter().find_map(|(last, _)| last.class())) {
                        Some(class) => Requirement::Class(class),
                        None if *step == Step::Apply(Operation::Subtract) => Requirement::NumberOrTime,
                        None => Requirement::Present,
                    };
                    required.extend(operands.iter().filter_map(|(last, _)| match last {
                        Step::Attribute(name) => Some((name, requirement)),
                        _ => None,
                    }));
                }
                Step::Index(_) | Step::Size(_) | Step::Quantifier(_) => {
                    required.extend(step.attribute().map(|array| (array, Requirement::Class(Class::String))));
                }
                Step::Attribute(_) | Step::Constant(_) | Step::Below(_) | Step::Nested(_) => {}
            }
            results.truncate(first);
            results.push((step, start));
        }
        required
    }
}

/// Returns the test for an operand of a subtraction.
pub(crate) fn number_or_time() -> Test {
    Test::In(ValueSet::all_of(Class::Number).union(&ValueSet::all_of(Class::Time)))
}
