//! `CAST`: the conversion of text to a number.

use super::eval::StackValue;
use super::{Operation, Step};
use crate::{Conjunction, FormulaTest, Number, ValueRef};

/// Reads a finite decimal number with an optional sign and exponent. ASCII white space around it is ignored.
pub(crate) fn parse_number(text: &str) -> Option<Number> {
    let text = text.trim_ascii();
    match text.parse::<i64>() {
        Ok(int) => Some(Number::from(int)),
        Err(_) => Number::from_f64(text.parse().ok().filter(|float: &f64| float.is_finite())?),
    }
}

pub(super) fn to_number(value: &StackValue<'_>) -> Option<Number> {
    value.number().or_else(|| parse_number(value.string()?))
}

pub(super) fn to_integer(value: &StackValue<'_>) -> Option<Number> {
    let whole = match to_number(value)?.to_value() {
        ValueRef::Float(float) => ValueRef::Float(float.trunc()),
        int => int,
    };
    whole.as_i64().map(Number::from)
}

impl Operation {
    /// Returns the type after `AS` if the operation is a cast.
    pub(crate) fn cast_type(self) -> Option<&'static str> {
        match self {
            Operation::ToNumber => Some("DOUBLE"),
            Operation::ToInteger => Some("INTEGER"),
            _ => None,
        }
    }
}

impl FormulaTest {
    fn has_cast(&self) -> bool {
        self.formula().steps().iter().any(|step| matches!(step, Step::Apply(it) if it.cast_type().is_some()))
            || self.body().iter().flat_map(Conjunction::formulas).any(FormulaTest::has_cast)
    }

    pub(crate) fn needs_encoding_5(&self) -> bool {
        self.has_cast() || self.nested_depth() > 0
    }
}
