//! The smallest conditions of a filter, and the names that they read.

use super::sample::Shape;
use crate::formula::{Formula, Index, Quantifier, Step, after_variable, array_name};
use crate::{Conjunction, Constraint, Event, FormulaTest, Test};
use std::fmt;
use std::sync::Arc;

/// One constraint or one formula test.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Atom {
    Constraint(Constraint),
    Formula(FormulaTest),
}

impl Atom {
    pub(super) fn all_of(conjunction: &Conjunction) -> Vec<Atom> {
        let constraints = conjunction.own_constraints().cloned().map(Atom::Constraint);
        constraints.chain(conjunction.formulas().iter().cloned().map(Atom::Formula)).collect()
    }

    pub(super) fn matches(&self, event: &Event) -> bool {
        match self {
            Atom::Constraint(constraint) => constraint.matches(event.get(constraint.attribute())),
            Atom::Formula(test) => test.matches(event),
        }
    }

    /// Returns the test of a constraint.
    pub(super) fn test(&self) -> Option<&Test> {
        if let Atom::Constraint(constraint) = self { Some(constraint.test()) } else { None }
    }

    pub(super) fn quantifier(&self) -> Option<&Quantifier> {
        if let Atom::Formula(test) = self { test.formula().as_quantifier() } else { None }
    }

    /// Returns whether the result can depend on one name while another has no value.
    pub(super) fn has_fallback(&self) -> bool {
        let Atom::Formula(test) = self else { return false };
        let accepts_unknown = |step: &Step| matches!(step, Step::Apply(operation) if operation.accepts_unknown());
        self.names().len() > 1 && test.formula().steps().iter().any(accepts_unknown)
    }

    /// Returns the names that the atom reads, without `[]`, each with the shape that it expects there.
    pub(super) fn names(&self) -> Vec<(&str, Shape)> {
        fn classify(name: &str) -> (&str, Shape) {
            array_name(name).map_or((name, Shape::Scalar), |array| (array, Shape::Array))
        }
        fn of_step(step: &Step) -> Option<(&str, Shape)> {
            match step {
                Step::Below(name) => Some((name, Shape::Object)),
                _ => step.attribute().map(|name| classify(name)),
            }
        }
        match self {
            Atom::Constraint(constraint) => vec![classify(constraint.attribute())],
            Atom::Formula(test) => test.formula().steps().iter().filter_map(of_step).collect(),
        }
    }

    /// Renames `from` and everything below it.
    pub(super) fn renamed(&self, from: &str, to: &str) -> Option<Atom> {
        let rename = |name: &Arc<str>| -> Arc<str> {
            match after_variable(name, from) {
                Some(rest) => format!("{to}{rest}").into(),
                None => Arc::clone(name),
            }
        };
        if let Atom::Constraint(constraint) = self {
            return Some(Atom::Constraint(Constraint::new(rename(constraint.attribute()), constraint.test().clone())));
        }
        self.with_steps(|step| {
            Some(match step {
                Step::Attribute(name) => Step::Attribute(rename(name)),
                Step::Size(name) => Step::Size(rename(name)),
                Step::Below(name) => Step::Below(rename(name)),
                Step::Index(index) => {
                    Step::Index(Arc::new(Index { array: rename(&index.array), path: index.path.clone() }))
                }
                Step::Quantifier(old) => {
                    Step::Quantifier(Arc::new(Quantifier::new(old.quantity, rename(&old.array), old.body.clone())?))
                }
                other => other.clone(),
            })
        })
    }

    /// Replaces each step of a formula by one of the same arity.
    pub(super) fn with_steps(&self, replace: impl Fn(&Step) -> Option<Step>) -> Option<Atom> {
        let Atom::Formula(test) = self else { return None };
        let formula = Formula::new(test.formula().steps().iter().map(replace).collect::<Option<_>>()?).ok()?;
        Some(match formula.as_attribute() {
            Some(name) => Atom::Constraint(Constraint::new(Arc::clone(name), Test::In(test.values().clone()))),
            None => Atom::Formula(FormulaTest::new(formula, test.values())?),
        })
    }
}

impl fmt::Display for Atom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Atom::Constraint(constraint) => constraint.fmt(f),
            Atom::Formula(test) => test.fmt(f),
        }
    }
}
