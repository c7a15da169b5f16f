//! What a conjunction says of a formula.

use super::distance::RADIUS;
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
    /// Keeps only values of the formula's class; `None` if there are none. The formula has an attribute.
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
        self.formula.quantity(event).is_some_and(|value| self.values.contains(value.as_ref()))
    }

    /// Whether all that passes `other` passes this. Only tests of the same formula are compared.
    pub(crate) fn covers(&self, other: &FormulaTest) -> bool {
        self.formula == other.formula && self.values.covers(&other.values)
    }

    /// What passes both tests of one formula; `None` if nothing does.
    pub(crate) fn and(&self, other: &FormulaTest) -> Option<FormulaTest> {
        FormulaTest::new(self.formula.clone(), &self.values.intersection(&other.values))
    }

    /// What passes any of some tests of one formula.
    pub(crate) fn union(tests: &[&FormulaTest]) -> Option<FormulaTest> {
        let sets: Vec<&ValueSet> = tests.iter().map(|test| &test.values).collect();
        FormulaTest::new(tests.first()?.formula.clone(), &ValueSet::union_of(&sets))
    }

    /// What it asks of single attributes, at least: that they are there, and of the class that the formula takes. Some may be
    /// named more than once.
    pub(crate) fn implied(&self) -> Vec<Constraint> {
        let mut implied = Vec::new();
        // By intermediate result: its steps.
        let mut results: Vec<&[Step]> = Vec::new();
        let steps = self.formula.steps();
        for (index, step) in steps.iter().enumerate() {
            let Step::Apply(operation) = step else {
                results.push(&steps[index..=index]);
                continue;
            };
            let taken = results.split_off(results.len() - operation.arity());
            let class = operation.takes().or_else(|| taken.iter().find_map(|steps| class_of(steps)));
            implied.extend(taken.iter().filter_map(|steps| match steps {
                [Step::Attribute(name)] => Some(Constraint::new(Arc::clone(name), present(class))),
                _ => None,
            }));
            let length = 1 + taken.iter().map(|steps| steps.len()).sum::<usize>();
            results.push(&steps[index + 1 - length..=index]);
        }
        implied.extend(self.nearby());
        implied
    }

    /// What is not far from a place is not far from its latitude.
    fn nearby(&self) -> Option<Constraint> {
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
        // A little more, for what is lost by rounding.
        let degrees = (farthest.to_f64_rounded() / RADIUS).to_degrees() * 1.000_001 + 0.000_001;
        let place = place.to_f64_rounded();
        (degrees < 90.0).then(|| Constraint::new(latitude.clone(), Test::between(place - degrees, place + degrees)))
    }

    /// How many steps its formula takes.
    pub(crate) fn cost(&self) -> usize {
        self.formula.steps().len()
    }
}

/// There, and of a class if one is known.
fn present(class: Option<Class>) -> Test {
    class.map_or(Test::Present, |class| Test::In(ValueSet::all_of(class)))
}
