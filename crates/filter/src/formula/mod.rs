//! Formulas: expressions computed from an event's attributes, such as `price * quantity`.
//!
//! An index finds candidate filters by their constraints on single attributes, and then evaluates each candidate's
//! [`FormulaTest`]s. A formula is a flat list of steps in postfix order, `price quantity *`, so comparing, encoding and
//! dropping it needs no recursion.

mod distance;
mod eval;
mod fold;
mod order;
mod outline;
mod predicate;

use crate::{Class, Limit, LimitExceeded, Number, Timestamp, Value, ValueRef};
pub(crate) use fold::Folded;
pub(crate) use order::contradict_each_other;
pub use outline::{Constants, Outline, OutlineScratch};
pub use predicate::FormulaTest;
use std::sync::Arc;

/// Maximum number of intermediate results on the evaluation stack. `(a + b) * (c + d)` needs three.
pub(crate) const MAX_STACK_DEPTH: usize = 16;

/// An expression that is computed from an event's attributes, such as `price * quantity`.
///
/// Its value is unknown if an attribute is absent or has the wrong type, or after a division by zero. Integer results
/// are exact while they fit in 64 bits. All other numbers are floats.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Formula {
    steps: Arc<[Step]>,
}

/// A postfix instruction: pushes a value, or applies an operation to the top of the stack.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Step {
    Attribute(Arc<str>),
    Constant(Constant),
    Apply(Operation),
}

/// A literal.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Constant {
    Bool(bool),
    Number(Number),
    String(Arc<str>),
    Time(Timestamp),
}

/// An operator or function.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Operation {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
    Negate,
    Abs,
    Length,
    Lower,
    Upper,
    /// Kilometres between two points, each given as latitude and longitude in degrees.
    Distance,
    /// Compares two values of the same type. Only the last step may be a comparison.
    Equal,
    Less,
}

use Operation::{Abs, Add, Distance, Divide, Equal, Length, Less, Lower, Multiply, Negate, Remainder, Subtract, Upper};

impl Operation {
    pub(crate) const ALL: [Operation; 13] =
        [Add, Subtract, Multiply, Divide, Remainder, Negate, Abs, Length, Lower, Upper, Distance, Equal, Less];

    /// Returns the number of operands.
    pub(crate) fn arity(self) -> usize {
        match self {
            Negate | Abs | Length | Lower | Upper => 1,
            Distance => 4,
            Add | Subtract | Multiply | Divide | Remainder | Equal | Less => 2,
        }
    }

    /// Returns the required operand type, or `None` if the operands only need to have the same type.
    pub(crate) fn operand_class(self) -> Option<Class> {
        match self {
            Length | Lower | Upper => Some(Class::String),
            Equal | Less => None,
            Add | Subtract | Multiply | Divide | Remainder | Negate | Abs | Distance => Some(Class::Number),
        }
    }

    /// Returns the result type.
    pub(crate) fn result_class(self) -> Class {
        match self {
            Lower | Upper => Class::String,
            Equal | Less => Class::Bool,
            Add | Subtract | Multiply | Divide | Remainder | Negate | Abs | Length | Distance => Class::Number,
        }
    }

    /// Returns the name of a function, or `None` for an operator.
    pub(crate) fn name(self) -> Option<&'static str> {
        match self {
            Abs => Some("ABS"),
            Length => Some("LENGTH"),
            Lower => Some("LOWER"),
            Upper => Some("UPPER"),
            Distance => Some("DISTANCE"),
            Add | Subtract | Multiply | Divide | Remainder | Negate | Equal | Less => None,
        }
    }
}

impl Formula {
    /// Creates a formula from steps that leave exactly one value on the stack.
    ///
    /// # Errors
    /// Fails if the steps need more than [`MAX_STACK_DEPTH`] intermediate results.
    pub(crate) fn new(steps: Vec<Step>) -> Result<Formula, LimitExceeded> {
        let mut height = 0;
        for step in &steps {
            height = match step {
                Step::Attribute(_) | Step::Constant(_) => height + 1,
                Step::Apply(operation) => height + 1 - operation.arity(),
            };
            if height > MAX_STACK_DEPTH {
                return Err(LimitExceeded { limit: Limit::Nesting, found: height, maximum: MAX_STACK_DEPTH });
            }
        }
        debug_assert_eq!(height, 1, "{steps:?}");
        Ok(Formula { steps: steps.into() })
    }

    pub(crate) fn steps(&self) -> &[Step] {
        &self.steps
    }

    /// Iterates over the attributes in the expression, in order and with repetitions.
    pub fn attributes(&self) -> impl Iterator<Item = &Arc<str>> {
        self.steps.iter().filter_map(|step| if let Step::Attribute(name) = step { Some(name) } else { None })
    }

    /// Returns whether the expression has no literal, which makes it likely that other filters share it.
    pub fn is_without_constants(&self) -> bool {
        !self.steps.iter().any(|step| matches!(step, Step::Constant(_)))
    }

    /// Returns the result type, or `None` if the formula is a single attribute.
    pub(crate) fn class(&self) -> Option<Class> {
        class_of(&self.steps)
    }
}

/// Returns the result type of some steps, or `None` for a single attribute.
pub(crate) fn class_of(steps: &[Step]) -> Option<Class> {
    match steps.last()? {
        Step::Attribute(_) => None,
        Step::Constant(constant) => Some(constant.as_ref().class()),
        Step::Apply(operation) => Some(operation.result_class()),
    }
}

impl Constant {
    /// Converts a value. Returns `None` for NaN.
    pub(crate) fn of(value: &Value) -> Option<Constant> {
        Some(match value {
            Value::Bool(bool) => Constant::Bool(*bool),
            Value::Int(int) => Constant::Number(Number::from(*int)),
            Value::Float(float) => Constant::Number(Number::from_f64(*float)?),
            Value::String(string) => Constant::String(string.as_str().into()),
            Value::Time(time) => Constant::Time(*time),
        })
    }

    fn is_infinite(&self) -> bool {
        matches!(self, Constant::Number(number) if [Number::MIN, Number::MAX].contains(number))
    }

    pub(crate) fn as_ref(&self) -> ValueRef<'_> {
        match self {
            Constant::Bool(bool) => ValueRef::Bool(*bool),
            Constant::Number(number) => number.to_value(),
            Constant::String(string) => ValueRef::String(string),
            Constant::Time(time) => ValueRef::Time(*time),
        }
    }
}
