//! Evaluation of a formula for an event.

use super::distance::distance;
use super::{Formula, MAX_STACK_DEPTH, Operation, Step};
use crate::{Class, Event, Number, Timestamp, Value, ValueRef};
use std::borrow::Cow;
use std::cmp::Ordering;

/// An intermediate result.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum StackValue<'a> {
    Bool(bool),
    Number(Number),
    String(Cow<'a, str>),
    Time(Timestamp),
}

impl<'a> StackValue<'a> {
    /// Converts a value. Returns `None` for NaN.
    pub(super) fn of(value: ValueRef<'a>) -> Option<StackValue<'a>> {
        Some(match value {
            ValueRef::Bool(bool) => StackValue::Bool(bool),
            ValueRef::Int(int) => StackValue::Number(Number::from(int)),
            ValueRef::Float(float) => StackValue::Number(Number::from_f64(float)?),
            ValueRef::String(string) => StackValue::String(Cow::Borrowed(string)),
            ValueRef::Time(time) => StackValue::Time(time),
        })
    }

    pub(super) fn as_ref(&self) -> ValueRef<'_> {
        match self {
            StackValue::Bool(bool) => ValueRef::Bool(*bool),
            StackValue::Number(number) => number.to_value(),
            StackValue::String(string) => ValueRef::String(string),
            StackValue::Time(time) => ValueRef::Time(*time),
        }
    }

    fn number(&self) -> Option<Number> {
        if let StackValue::Number(number) = self { Some(*number) } else { None }
    }

    fn string(&self) -> Option<&str> {
        if let StackValue::String(string) = self { Some(string) } else { None }
    }

    /// Returns `None` if the types differ.
    fn compare(&self, other: &StackValue<'_>) -> Option<Ordering> {
        match (self, other) {
            (StackValue::Bool(mine), StackValue::Bool(theirs)) => Some(mine.cmp(theirs)),
            (StackValue::Number(mine), StackValue::Number(theirs)) => Some(mine.cmp(theirs)),
            (StackValue::String(mine), StackValue::String(theirs)) => Some(mine.cmp(theirs)),
            (StackValue::Time(mine), StackValue::Time(theirs)) => Some(mine.cmp(theirs)),
            (StackValue::Bool(_) | StackValue::Number(_) | StackValue::String(_) | StackValue::Time(_), _) => None,
        }
    }
}

impl Formula {
    /// Evaluates the expression for an event. Returns `None` if the value is unknown.
    pub fn evaluate(&self, event: &Event) -> Option<Value> {
        self.evaluate_borrowed(event).map(|quantity| quantity.as_ref().to_value())
    }

    /// Old name of [`Formula::evaluate`].
    pub fn reckon(&self, event: &Event) -> Option<Value> {
        self.evaluate(event)
    }

    /// Like [`Formula::evaluate`], but borrows strings from the event.
    pub(super) fn evaluate_borrowed<'a>(&'a self, event: &'a Event) -> Option<StackValue<'a>> {
        // Fast path: most formulas combine two attributes and need no stack.
        if let [Step::Attribute(first), Step::Attribute(second), Step::Apply(operation)] = self.steps() {
            return operation.apply(&[StackValue::of(event.get(first)?)?, StackValue::of(event.get(second)?)?]);
        }
        let mut results = [const { StackValue::Bool(false) }; MAX_STACK_DEPTH];
        let mut height = 0;
        for step in self.steps() {
            let result = match step {
                Step::Attribute(name) => StackValue::of(event.get(name)?)?,
                Step::Constant(constant) => StackValue::of(constant.as_ref())?,
                Step::Apply(operation) => {
                    let taken = height - operation.arity();
                    let result = operation.apply(&results[taken..height])?;
                    height = taken;
                    result
                }
            };
            results[height] = result;
            height += 1;
        }
        let [result, ..] = results;
        Some(result)
    }
}

impl Operation {
    /// Applies the operation to its operands. Returns `None` if the result is unknown.
    pub(super) fn apply<'a>(self, values: &[StackValue<'a>]) -> Option<StackValue<'a>> {
        match self {
            Operation::Length => {
                let length = i64::try_from(values[0].string()?.chars().count()).ok()?;
                Some(StackValue::Number(Number::from(length)))
            }
            Operation::Lower => Some(StackValue::String(values[0].string()?.to_lowercase().into())),
            Operation::Upper => Some(StackValue::String(values[0].string()?.to_uppercase().into())),
            Operation::Equal => Some(StackValue::Bool(values[0].compare(&values[1])?.is_eq())),
            // Bools have no order.
            Operation::Less if matches!(values[0], StackValue::Bool(_)) => None,
            Operation::Less => Some(StackValue::Bool(values[0].compare(&values[1])?.is_lt())),
            _ => {
                let mut numbers = [Number::from(0); 4];
                for (number, value) in numbers.iter_mut().zip(values) {
                    *number = value.number()?;
                }
                self.apply_to_numbers(&numbers[..values.len()]).map(StackValue::Number)
            }
        }
    }

    /// Returns whether both the operands and the result are numbers.
    pub(super) fn is_numeric(self) -> bool {
        (self.operand_class(), self.result_class()) == (Some(Class::Number), Class::Number)
    }

    /// Applies a numeric operation. Returns `None` if the result is unknown or the operation is not numeric.
    pub(super) fn apply_to_numbers(self, numbers: &[Number]) -> Option<Number> {
        match (self, numbers) {
            (Operation::Negate, [number]) => Some(number.negated()),
            (Operation::Abs, [number]) => Some(if *number < Number::from(0) { number.negated() } else { *number }),
            (Operation::Distance, [a, b, c, d]) => {
                Number::from_f64(distance([a, b, c, d].map(|degrees| degrees.to_f64_rounded()))?)
            }
            (_, [left, right]) => arithmetic(self, *left, *right),
            _ => None,
        }
    }
}

/// Integer results are exact while they fit in 64 bits; all others are floats. Returns `None` for a division by zero.
fn arithmetic(operation: Operation, left: Number, right: Number) -> Option<Number> {
    if matches!(operation, Operation::Divide | Operation::Remainder) && right == Number::from(0) {
        return None;
    }
    if let (ValueRef::Int(left), ValueRef::Int(right)) = (left.to_value(), right.to_value()) {
        let exact = match operation {
            Operation::Add => left.checked_add(right),
            Operation::Subtract => left.checked_sub(right),
            Operation::Multiply => left.checked_mul(right),
            Operation::Divide if left.checked_rem(right) == Some(0) => left.checked_div(right),
            Operation::Remainder => left.checked_rem(right),
            _ => None,
        };
        if exact.is_some() {
            return exact.map(Number::from);
        }
    }
    let (left, right) = (left.to_f64_rounded(), right.to_f64_rounded());
    // Operations such as infinity minus infinity, or infinity times zero, yield NaN.
    Number::from_f64(match operation {
        Operation::Add => left + right,
        Operation::Subtract => left - right,
        Operation::Multiply => left * right,
        Operation::Divide => left / right,
        Operation::Remainder => left % right,
        _ => return None,
    })
}
