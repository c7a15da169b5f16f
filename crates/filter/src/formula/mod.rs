//! Formulas: what is reckoned from an event's attributes, such as `price * quantity`.
//!
//! An index finds filters by what they say of single attributes. What a filter says of a formula is a [`FormulaTest`], made on
//! the events that the index leaves. A formula is a flat list of steps in postfix order, `price quantity *`: nothing in it
//! nests, so that none is too deep to be compared, sent or dropped.

mod distance;
mod fold;
mod order;
mod outline;
mod reckon;
mod test;

use crate::{Class, Limit, LimitExceeded, Number, Timestamp, Value, ValueRef};
pub(crate) use fold::Folded;
pub(crate) use order::contradict_each_other;
pub use outline::{Constants, Outline, Room};
use std::sync::Arc;
pub use test::FormulaTest;

/// How many intermediate results a formula may have at a time; `(a + b) * (c + d)` has three.
pub(crate) const HEIGHT: usize = 16;

/// An expression that is computed from an event's attributes, such as `price * quantity`.
///
/// Its value is unknown if an attribute is absent or has the wrong type, or after a division by zero. Integer results
/// are exact while they fit in 64 bits. All other numbers are floats.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Formula {
    steps: Arc<[Step]>,
}

/// One step: a value, or what is done with the last ones.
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

/// What can be done with values.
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
    /// Kilometres between two places, each a latitude and a longitude in degrees.
    Distance,
    /// Of two values of whatever class. Only the last step can be a comparison.
    Equal,
    Less,
}

impl Operation {
    pub(crate) const ALL: [Operation; 13] = [
        Operation::Add,
        Operation::Subtract,
        Operation::Multiply,
        Operation::Divide,
        Operation::Remainder,
        Operation::Negate,
        Operation::Abs,
        Operation::Length,
        Operation::Lower,
        Operation::Upper,
        Operation::Distance,
        Operation::Equal,
        Operation::Less,
    ];

    /// How many values it takes.
    pub(crate) fn arity(self) -> usize {
        match self {
            Operation::Negate | Operation::Abs | Operation::Length | Operation::Lower | Operation::Upper => 1,
            Operation::Distance => 4,
            Operation::Add
            | Operation::Subtract
            | Operation::Multiply
            | Operation::Divide
            | Operation::Remainder
            | Operation::Equal
            | Operation::Less => 2,
        }
    }

    /// The class of the values it takes; `None` if any will do that are of one class.
    pub(crate) fn takes(self) -> Option<Class> {
        match self {
            Operation::Length | Operation::Lower | Operation::Upper => Some(Class::String),
            Operation::Equal | Operation::Less => None,
            Operation::Add
            | Operation::Subtract
            | Operation::Multiply
            | Operation::Divide
            | Operation::Remainder
            | Operation::Negate
            | Operation::Abs
            | Operation::Distance => Some(Class::Number),
        }
    }

    /// The class of its result.
    pub(crate) fn gives(self) -> Class {
        match self {
            Operation::Lower | Operation::Upper => Class::String,
            Operation::Equal | Operation::Less => Class::Bool,
            Operation::Add
            | Operation::Subtract
            | Operation::Multiply
            | Operation::Divide
            | Operation::Remainder
            | Operation::Negate
            | Operation::Abs
            | Operation::Length
            | Operation::Distance => Class::Number,
        }
    }

    /// The name of a function, by which it is called.
    pub(crate) fn name(self) -> Option<&'static str> {
        match self {
            Operation::Abs => Some("ABS"),
            Operation::Length => Some("LENGTH"),
            Operation::Lower => Some("LOWER"),
            Operation::Upper => Some("UPPER"),
            Operation::Distance => Some("DISTANCE"),
            Operation::Add
            | Operation::Subtract
            | Operation::Multiply
            | Operation::Divide
            | Operation::Remainder
            | Operation::Negate
            | Operation::Equal
            | Operation::Less => None,
        }
    }
}

impl Formula {
    /// From steps that leave one value.
    ///
    /// # Errors
    /// They need more than [`HEIGHT`] intermediate results.
    pub(crate) fn new(steps: Vec<Step>) -> Result<Formula, LimitExceeded> {
        let mut height = 0;
        for step in &steps {
            height = match step {
                Step::Attribute(_) | Step::Constant(_) => height + 1,
                Step::Apply(operation) => height + 1 - operation.arity(),
            };
            if height > HEIGHT {
                return Err(LimitExceeded { limit: Limit::Nesting, found: height, maximum: HEIGHT });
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

    /// The class of its values, unless it is a single attribute.
    pub(crate) fn class(&self) -> Option<Class> {
        class_of(&self.steps)
    }
}

/// The class that the value of some steps has; `None` for an attribute.
pub(crate) fn class_of(steps: &[Step]) -> Option<Class> {
    match steps.last()? {
        Step::Attribute(_) => None,
        Step::Constant(constant) => Some(constant.as_ref().class()),
        Step::Apply(operation) => Some(operation.gives()),
    }
}

impl Constant {
    /// `None` for NaN, which is no value to reckon with.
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
