//! Evaluation of a formula for an event.

use super::array::{self, ArrayCache};
use super::distance::{distance, wrapped};
use super::{Formula, MAX_STACK_DEPTH, Operation, Step, address, cast};
use crate::{Event, Number, Timestamp, Value, ValueRef};
use std::borrow::Cow;
use std::cmp::Ordering;

/// An intermediate result.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum StackValue<'a> {
    Bool(bool),
    Number(Number),
    String(Cow<'a, str>),
    Time(Timestamp),
    /// An attribute that is present but is not a number, and has no order.
    NaN,
    Unknown,
}

impl<'a> StackValue<'a> {
    pub(super) fn of(value: ValueRef<'a>) -> StackValue<'a> {
        match value {
            ValueRef::Bool(bool) => StackValue::Bool(bool),
            ValueRef::Int(int) => StackValue::Number(Number::from(int)),
            ValueRef::Float(float) => Number::from_f64(float).map_or(StackValue::NaN, StackValue::Number),
            ValueRef::String(string) => StackValue::String(Cow::Borrowed(string)),
            ValueRef::Time(time) => StackValue::Time(time),
        }
    }

    fn owned(value: Value) -> StackValue<'a> {
        match value {
            Value::Bool(bool) => StackValue::Bool(bool),
            Value::Int(int) => StackValue::of(ValueRef::Int(int)),
            Value::Float(float) => StackValue::of(ValueRef::Float(float)),
            Value::String(string) => StackValue::String(Cow::Owned(string)),
            Value::Time(time) => StackValue::Time(time),
        }
    }

    pub(super) fn as_ref(&self) -> ValueRef<'_> {
        match self {
            StackValue::Bool(bool) => ValueRef::Bool(*bool),
            StackValue::Number(number) => number.to_value(),
            StackValue::String(string) => ValueRef::String(string),
            StackValue::Time(time) => ValueRef::Time(*time),
            StackValue::NaN | StackValue::Unknown => ValueRef::Float(f64::NAN),
        }
    }

    pub(super) fn number(&self) -> Option<Number> {
        if let StackValue::Number(number) = self { Some(*number) } else { None }
    }

    pub(super) fn string(&self) -> Option<&str> {
        if let StackValue::String(string) = self { Some(string) } else { None }
    }

    /// Returns `None` if the types differ.
    fn compare(&self, other: &StackValue<'_>) -> Option<Ordering> {
        match (self, other) {
            (StackValue::Bool(mine), StackValue::Bool(theirs)) => Some(mine.cmp(theirs)),
            (StackValue::Number(mine), StackValue::Number(theirs)) => Some(mine.cmp(theirs)),
            (StackValue::String(mine), StackValue::String(theirs)) => Some(mine.cmp(theirs)),
            (StackValue::Time(mine), StackValue::Time(theirs)) => Some(mine.cmp(theirs)),
            _ => None,
        }
    }
}

impl Formula {
    /// Evaluates the expression for an event. Returns `None` if the value is unknown.
    pub fn evaluate(&self, event: &Event) -> Option<Value> {
        self.evaluate_with(event, &mut ArrayCache::default())
    }

    /// Like [`Formula::evaluate`], but shares parsed arrays with other evaluations for the same event.
    pub fn evaluate_with(&self, event: &Event, cache: &mut ArrayCache) -> Option<Value> {
        self.evaluate_borrowed(&event.expanded_for(self.reads()), cache).map(|value| value.as_ref().to_value())
    }

    /// Like [`Formula::evaluate`], but an attribute alone gives its [key](Event::read_key). This is internal to Enroute's
    /// crates.
    #[doc(hidden)]
    pub fn evaluate_key(&self, event: &Event) -> Option<Value> {
        match self.steps() {
            [Step::Attribute(name)] => event.read_key(name, |key| key.to_value()),
            _ => self.evaluate(event),
        }
    }

    /// Like [`Formula::evaluate`], but borrows strings from the event.
    pub(super) fn evaluate_borrowed<'a>(&'a self, event: &'a Event, cache: &mut ArrayCache) -> Option<StackValue<'a>> {
        // Fast path: most formulas combine two attributes and need no stack.
        if let [Step::Attribute(first), Step::Attribute(second), Step::Apply(operation)] = self.steps()
            && !operation.accepts_unknown()
        {
            return operation.apply(&[StackValue::of(event.get(first)?), StackValue::of(event.get(second)?)]);
        }
        let mut results = [const { StackValue::Unknown }; MAX_STACK_DEPTH];
        let mut height = 0;
        for step in self.steps() {
            let first = height - step.arity();
            let result = match step {
                Step::Attribute(name) => event.get(name).map(StackValue::of),
                Step::Constant(constant) => Some(StackValue::of(constant.as_ref())),
                Step::Apply(operation) => operation.apply(&results[first..height]),
                Step::Check(check) => check.apply(&results[first..height]).map(StackValue::Bool),
                Step::Index(index) => index.evaluate(event, cache).map(StackValue::owned),
                Step::Size(name) => {
                    array::size(name, event, cache).map(|size| StackValue::Number((size as i64).into()))
                }
                Step::Quantifier(quantifier) => quantifier.evaluate(event, cache).map(StackValue::Bool),
                Step::Nested(nested) => Some(StackValue::Bool(nested.body.matches_with(event, cache))),
                Step::Below(name) => Some(StackValue::Bool(event.has_attribute_below(name))),
            };
            results[first] = result.unwrap_or(StackValue::Unknown);
            height = first + 1;
        }
        let [result, ..] = results;
        (result != StackValue::Unknown).then_some(result)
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
            Operation::Casefold => Some(StackValue::String(match values[0].string()? {
                text if text.is_ascii() => text.to_ascii_lowercase().into(),
                text => text.chars().map(casefold).collect(),
            })),
            Operation::Address => {
                Some(StackValue::String(address::canonical(values[0].string()?.parse().ok()?).into()))
            }
            Operation::Longitude => {
                Number::from_f64(wrapped(values[0].number()?.to_f64_rounded())).map(StackValue::Number)
            }
            Operation::ToNumber => cast::to_number(&values[0]).map(StackValue::Number),
            Operation::ToInteger => cast::to_integer(&values[0]).map(StackValue::Number),
            Operation::Coalesce => values.iter().find(|value| **value != StackValue::Unknown).cloned(),
            Operation::Same => Some(StackValue::Bool(values[0] == values[1])),
            Operation::Missing => Some(StackValue::Bool(values[0] == StackValue::Unknown)),
            Operation::Subtract if let [StackValue::Time(later), StackValue::Time(earlier)] = values => {
                Some(StackValue::Number(later.seconds_since(*earlier)))
            }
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
        use Operation::{Abs, Add, Distance, Divide, Multiply, Negate, Remainder, Subtract};
        matches!(self, Add | Subtract | Multiply | Divide | Remainder | Negate | Abs | Distance)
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

/// Returns a character's simple lowercase mapping, which is what PostgreSQL's `ILIKE` compares. Unlike
/// [`str::to_lowercase`], it keeps the number of characters and does not treat the end of a word specially.
pub(crate) fn casefold(character: char) -> char {
    character.to_lowercase().next().unwrap_or(character)
}

impl Timestamp {
    /// Returns the seconds from `earlier` to this time, which is the value of their difference in a filter. The result
    /// is negative if `earlier` is later.
    pub fn seconds_since(self, earlier: Timestamp) -> Number {
        const NANOSECONDS: i64 = 1_000_000_000;
        let seconds = self.0.div_euclid(NANOSECONDS) - earlier.0.div_euclid(NANOSECONDS);
        if self.0.rem_euclid(NANOSECONDS) == earlier.0.rem_euclid(NANOSECONDS) {
            return Number::from(seconds);
        }
        let nanoseconds = (self.0.abs_diff(earlier.0) as f64).copysign(if self < earlier { -1.0 } else { 1.0 });
        Number::from_f64(nanoseconds / NANOSECONDS as f64).unwrap_or(Number::from(seconds))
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
