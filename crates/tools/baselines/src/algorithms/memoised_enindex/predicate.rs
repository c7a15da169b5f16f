//! Predicates, each an operator and an operand for one attribute.

use enroute_filter::{Number, Timestamp, ValueRef, ValueSet};
use std::cmp::Ordering;
use std::sync::Arc;

/// A test of one attribute. Every predicate but [`Absent`](Predicate::Absent) implies that the attribute is present.
///
/// Predicates sort by operator, operand type and operand, so each of the paper's lists P(operator) is contiguous per
/// type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Predicate {
    /// `=`
    Equal(Operand),
    /// `>=`
    AtLeast(Operand),
    /// `<=`, for numbers and times.
    AtMost(Operand),
    /// `<`, for strings, whose intervals have no last element.
    Below(Arc<str>),
    /// `<>`, within the operand's type.
    NotEqual(Operand),
    /// Strings with this prefix.
    Prefix(Arc<str>),
    /// Any other set of values: many points, several intervals or types, or patterns.
    OneOf(Arc<ValueSet>),
    /// `IS NOT NULL`
    Present,
    /// `IS NULL`
    Absent,
}

/// The constant of a predicate. Operands sort by type first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Operand {
    Bool(bool),
    Number(Number),
    Time(Timestamp),
    String(Arc<str>),
}

/// The value of an event's attribute, converted once per event for comparisons.
#[derive(Clone, Copy, Debug)]
pub(crate) enum AttributeValue<'e> {
    Bool(bool),
    Number(Number),
    /// NaN is present, but belongs to no set of values.
    NotANumber,
    Time(Timestamp),
    String(&'e str),
}

impl Predicate {
    /// Whether the predicate holds for this value, which is `None` if the attribute is missing.
    pub(crate) fn holds(&self, reading: Option<AttributeValue<'_>>) -> bool {
        let Some(reading) = reading else { return *self == Predicate::Absent };
        match self {
            Predicate::Equal(operand) => reading.compare(operand) == Some(Ordering::Equal),
            Predicate::AtLeast(operand) => reading.compare(operand).is_some_and(Ordering::is_ge),
            Predicate::AtMost(operand) => reading.compare(operand).is_some_and(Ordering::is_le),
            Predicate::NotEqual(operand) => reading.compare(operand).is_some_and(Ordering::is_ne),
            Predicate::Below(end) => matches!(reading, AttributeValue::String(string) if string < &**end),
            Predicate::Prefix(prefix) => {
                matches!(reading, AttributeValue::String(string) if string.starts_with(&**prefix))
            }
            Predicate::OneOf(set) => reading.value().is_some_and(|value| set.contains(value)),
            Predicate::Present => true,
            Predicate::Absent => false,
        }
    }

    /// Estimates the heap bytes in use.
    pub(crate) fn heap_size(&self) -> usize {
        match self {
            Predicate::Equal(operand)
            | Predicate::AtLeast(operand)
            | Predicate::AtMost(operand)
            | Predicate::NotEqual(operand) => match operand {
                Operand::String(string) => string.len(),
                Operand::Bool(_) | Operand::Number(_) | Operand::Time(_) => 0,
            },
            Predicate::Below(string) | Predicate::Prefix(string) => string.len(),
            Predicate::OneOf(set) => size_of::<ValueSet>() + set_heap_size(set),
            Predicate::Present | Predicate::Absent => 0,
        }
    }
}

impl Operand {
    /// The least value of this type.
    pub(crate) fn least(&self) -> Operand {
        match self {
            Operand::Bool(_) => Operand::Bool(false),
            Operand::Number(_) => Operand::Number(Number::MIN),
            Operand::Time(_) => Operand::Time(Timestamp(i64::MIN)),
            Operand::String(_) => Operand::String("".into()),
        }
    }

    /// The greatest value of this type. Strings have none.
    pub(crate) fn greatest(&self) -> Option<Operand> {
        match self {
            Operand::Bool(_) => Some(Operand::Bool(true)),
            Operand::Number(_) => Some(Operand::Number(Number::MAX)),
            Operand::Time(_) => Some(Operand::Time(Timestamp(i64::MAX))),
            Operand::String(_) => None,
        }
    }
}

impl<'e> From<ValueRef<'e>> for AttributeValue<'e> {
    fn from(value: ValueRef<'e>) -> Self {
        match value {
            ValueRef::Bool(bool) => AttributeValue::Bool(bool),
            ValueRef::Int(int) => AttributeValue::Number(int.into()),
            ValueRef::Float(float) => {
                Number::from_f64(float).map_or(AttributeValue::NotANumber, AttributeValue::Number)
            }
            ValueRef::String(string) => AttributeValue::String(string),
            ValueRef::Time(time) => AttributeValue::Time(time),
        }
    }
}

impl<'e> AttributeValue<'e> {
    fn value(self) -> Option<ValueRef<'e>> {
        match self {
            AttributeValue::Bool(bool) => Some(ValueRef::Bool(bool)),
            AttributeValue::Number(number) => Some(number.to_value()),
            AttributeValue::NotANumber => None,
            AttributeValue::Time(time) => Some(ValueRef::Time(time)),
            AttributeValue::String(string) => Some(ValueRef::String(string)),
        }
    }

    /// Compares the value with an operand. Returns `None` if their types differ.
    fn compare(self, operand: &Operand) -> Option<Ordering> {
        match (self, operand) {
            (AttributeValue::Bool(bool), Operand::Bool(operand)) => Some(bool.cmp(operand)),
            (AttributeValue::Number(number), Operand::Number(operand)) => Some(number.cmp(operand)),
            (AttributeValue::Time(time), Operand::Time(operand)) => Some(time.cmp(operand)),
            (AttributeValue::String(string), Operand::String(operand)) => Some(string.cmp(operand)),
            _ => None,
        }
    }
}

/// Estimates the heap bytes of a set.
fn set_heap_size(set: &ValueSet) -> usize {
    let text = |(start, end): (&str, Option<&str>)| {
        start.len() + end.map_or(0, str::len) + size_of::<(Box<str>, Option<Box<str>>)>()
    };
    let numbers = set.numbers().intervals().len() * size_of::<(Number, Option<Number>)>();
    let times = set.times().intervals().len() * size_of::<(Timestamp, Option<Timestamp>)>();
    let terms = set.strings().terms().iter().map(|term| {
        let patterns = term.all_of().iter().chain(term.none_of());
        size_of_val(term)
            + term.within().map(text).sum::<usize>()
            + patterns.map(|pattern| pattern.symbols().len() * size_of::<char>()).sum::<usize>()
    });
    numbers + times + set.strings().intervals().map(text).sum::<usize>() + terms.sum::<usize>()
}
