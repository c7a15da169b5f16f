//! The test that a conjunction applies to a formula.

use super::distance::EARTH_RADIUS_KM;
use super::{Constant, Formula, Operation, Step, class_of};
use crate::{Class, Constraint, Event, Test, ValueSet};
use std::sync::Arc;

/// An expression and the set of values that it must have, as in `price * quantity > 1000`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct FormulaTest {
    formula: Formula,
    values: ValueSet,
}

impl FormulaTest {
    /// Keeps only the values of the formula's result type, and returns `None` if there are none. The formula must
    /// contain an attribute.
    pub(crate) fn new(formula: Formula, values: &ValueSet) -> Option<FormulaTest> {
        let class = formula.class()?;
        let values = match class {
            Class::Bool => values.bools().into(),
            Class::Number => values.numbers().clone().into(),
            Class::String => values.strings().clone().into(),
            Class::Time => values.times().clone().into(),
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
        self.formula.evaluate_borrowed(event).is_some_and(|value| self.values.contains(value.as_ref()))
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

    /// Returns the constraints that the test implies: each attribute must be present and have the type that the formula
    /// needs. An attribute may appear more than once.
    pub(crate) fn implied(&self) -> Vec<Constraint> {
        let mut implied = Vec::new();
        // The steps that produce each intermediate result.
        let mut results: Vec<&[Step]> = Vec::new();
        let steps = self.formula.steps();
        for (index, step) in steps.iter().enumerate() {
            let Step::Apply(operation) = step else {
                results.push(&steps[index..=index]);
                continue;
            };
            let taken = results.split_off(results.len() - operation.arity());
            let class = operation.operand_class().or_else(|| taken.iter().find_map(|steps| class_of(steps)));
            implied.extend(taken.iter().filter_map(|steps| match steps {
                [Step::Attribute(name)] => Some(Constraint::new(Arc::clone(name), present(class))),
                _ => None,
            }));
            let length = 1 + taken.iter().map(|steps| steps.len()).sum::<usize>();
            results.push(&steps[index + 1 - length..=index]);
        }
        implied.extend(self.latitude_bound());
        implied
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
        let (_, farthest) = self.values.numbers().intervals().last()?;
        // The margin covers rounding errors.
        let degrees = (farthest.to_f64_rounded() / EARTH_RADIUS_KM).to_degrees() * 1.000_001 + 0.000_001;
        let place = place.to_f64_rounded();
        (degrees < 90.0).then(|| Constraint::new(latitude.clone(), Test::between(place - degrees, place + degrees)))
    }

    /// Returns the number of steps in the formula.
    pub(crate) fn cost(&self) -> usize {
        self.formula.steps().len()
    }
}

/// Returns the test that an attribute is present, and has the given type if there is one.
fn present(class: Option<Class>) -> Test {
    class.map_or(Test::Present, |class| Test::In(ValueSet::all_of(class)))
}
