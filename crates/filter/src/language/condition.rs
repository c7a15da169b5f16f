//! The syntax tree and its meaning, given by a direct evaluator in Kleene's three-valued logic.
//!
//! The evaluator is independent of the canonical form, and is the reference that the canonical form is tested against.

use super::expression::{Operator, compare, decide};
use super::reference;
use crate::formula::{Formula, Quantity};
use crate::{Comparison, Event, Value};

/// A filter as written, except that signs are folded and literals are moved to the right of comparisons.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Condition {
    /// TRUE or FALSE.
    Constant(bool),
    /// NOT, including the negation in `NOT IN`, `IS NOT NULL` and similar forms.
    Not(Box<Condition>),
    /// AND of two or more operands.
    And(Vec<Condition>),
    /// OR of two or more operands.
    Or(Vec<Condition>),
    /// A test of one attribute.
    Constraint { attribute: String, operator: Operator },
    /// A test of a formula or a literal. Never `IS NULL`.
    Computed { formula: Formula, operator: Operator },
    /// A comparison in which neither side is a literal.
    Compared { left: Formula, comparison: Comparison, right: Formula },
    /// A formula whose value is a truth value, such as `code MATCHES '[a-z]+'`.
    Holds(Formula),
    /// `ANY` or `ALL` over the array in an attribute. The body names the element [`x`](crate::formula::ELEMENT).
    Quantified { quantity: Quantity, array: String, body: Box<Condition> },
}

impl Condition {
    /// Returns the number of tests, apart from those that combine others.
    pub(super) fn leaf_count(&self) -> usize {
        match self {
            Condition::Not(inner) | Condition::Quantified { body: inner, .. } => inner.leaf_count(),
            Condition::And(parts) | Condition::Or(parts) => parts.iter().map(Condition::leaf_count).sum(),
            _ => 1,
        }
    }

    /// Returns TRUE, FALSE or UNKNOWN (`None`). An event matches only if the result is TRUE.
    ///
    /// This is the language's definition, kept plain rather than fast: `LIKE` takes time proportional to the product of
    /// pattern and string.
    pub(super) fn evaluate(&self, event: &Event) -> Option<bool> {
        match self {
            Condition::Constant(value) => Some(*value),
            Condition::Not(operand) => operand.evaluate(event).map(|value| !value),
            Condition::And(operands) => decide(operands.iter().map(|operand| operand.evaluate(event)), false),
            Condition::Or(operands) => decide(operands.iter().map(|operand| operand.evaluate(event)), true),
            Condition::Constraint { attribute, operator } => operator.evaluate(event.get(attribute)),
            Condition::Computed { formula, operator } => {
                let value: Value = reference::evaluate(formula, event)?;
                operator.evaluate(Some(value.as_ref()))
            }
            Condition::Compared { left, comparison, right } => {
                let (left, right) = (reference::evaluate(left, event)?, reference::evaluate(right, event)?);
                compare(left.as_ref(), *comparison, &right)
            }
            Condition::Holds(formula) => reference::evaluate(formula, event)?.as_ref().as_bool(),
            Condition::Quantified { quantity, array, body } => {
                let results = reference::elements(event, array)?.into_iter().map(|element| body.evaluate(&element?));
                decide(results, *quantity == Quantity::Any)
            }
        }
    }
}
