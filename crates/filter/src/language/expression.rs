//! The syntax tree of filters that speak of single attributes only, for programs.

use super::condition::Condition;
use super::error::{ParseError, ParseErrorKind};
use super::parse_condition;
use crate::{Bindings, Comparison, Event, Limits, Value, ValueRef};
use std::cmp::Ordering;

/// The syntax tree of a filter that only compares single attributes with literals. It cannot represent a
/// [`Formula`](crate::Formula).
///
/// The depth of a tree from [`Expression::parse`] is bounded by [`Limit::Nesting`](crate::Limit::Nesting).
#[derive(Clone, Debug, PartialEq)]
pub enum Expression {
    /// TRUE or FALSE.
    Constant(bool),
    /// NOT, including the negation in `NOT IN`, `IS NOT NULL` and similar forms.
    Not(Box<Expression>),
    /// AND of two or more operands.
    And(Vec<Expression>),
    /// OR of two or more operands.
    Or(Vec<Expression>),
    /// A test of one attribute.
    Constraint {
        /// The attribute's name.
        attribute: String,
        /// The test.
        operator: Operator,
    },
}

/// The test that an [`Expression`] applies to one attribute.
#[derive(Clone, Debug, PartialEq)]
pub enum Operator {
    /// `IS NULL`.
    IsNull,
    /// A comparison with a literal on its right.
    Compare(Comparison, Value),
    /// `IN`.
    In(Vec<Value>),
    /// `BETWEEN`, both ends included.
    Between(Value, Value),
    /// `LIKE`.
    Like {
        /// The pattern as written, with `%` and `_` as wildcards.
        pattern: String,
        /// The character that makes a following wildcard literal.
        escape: Option<char>,
    },
    /// `PREFIX`.
    Prefix(String),
    /// `SUFFIX`.
    Suffix(String),
    /// `CONTAINS`.
    Contains(String),
}

impl Expression {
    /// Parses a filter's text within the default limits.
    ///
    /// # Errors
    /// As [`Expression::parse_with`].
    pub fn parse(text: &str) -> Result<Expression, ParseError> {
        Expression::parse_with(text, &Limits::default())
    }

    /// Parses a filter's text within the given limits.
    ///
    /// # Errors
    /// Fails if the text is invalid, exceeds a limit, or compares anything but a single attribute with literals.
    pub fn parse_with(text: &str, limits: &Limits) -> Result<Expression, ParseError> {
        parse_condition(text, &Bindings::new(), limits)?.into_expression().ok_or_else(|| {
            let kind = ParseErrorKind::NotAttributeAndLiteral("expressions");
            ParseError::new(kind, 0..text.len(), "one attribute and literals in each comparison")
        })
    }

    /// Evaluates the tree to TRUE, FALSE or UNKNOWN (`None`). An event matches only if the result is TRUE.
    ///
    /// This is a reference implementation and is not optimised.
    pub fn evaluate(&self, event: &Event) -> Option<bool> {
        Condition::from(self).evaluate(&event.expanded())
    }
}

impl From<&Expression> for Condition {
    fn from(expression: &Expression) -> Condition {
        let all = |operands: &[Expression]| operands.iter().map(Condition::from).collect();
        match expression {
            Expression::Constant(value) => Condition::Constant(*value),
            Expression::Not(operand) => Condition::Not(Box::new(Condition::from(&**operand))),
            Expression::And(operands) => Condition::And(all(operands)),
            Expression::Or(operands) => Condition::Or(all(operands)),
            Expression::Constraint { attribute, operator } => {
                Condition::Constraint { attribute: attribute.clone(), operator: operator.clone() }
            }
        }
    }
}

impl Condition {
    /// Returns `None` if the tree contains formulas.
    fn into_expression(self) -> Option<Expression> {
        let all = |operands: Vec<Condition>| -> Option<Vec<Expression>> {
            operands.into_iter().map(Condition::into_expression).collect()
        };
        Some(match self {
            Condition::Constant(value) => Expression::Constant(value),
            Condition::Not(operand) => Expression::Not(Box::new(operand.into_expression()?)),
            Condition::And(operands) => Expression::And(all(operands)?),
            Condition::Or(operands) => Expression::Or(all(operands)?),
            Condition::Constraint { attribute, operator } => Expression::Constraint { attribute, operator },
            Condition::Computed { .. }
            | Condition::Compared { .. }
            | Condition::Holds(_)
            | Condition::Quantified { .. } => return None,
        })
    }
}

/// Evaluates AND if `decisive` is false, and OR if it is true. One decisive operand determines the result. Otherwise
/// any UNKNOWN operand makes the result UNKNOWN.
pub(super) fn decide(operands: impl IntoIterator<Item = Option<bool>>, decisive: bool) -> Option<bool> {
    let mut result = Some(!decisive);
    for operand in operands {
        match operand {
            Some(value) if value == decisive => return Some(decisive),
            Some(_) => {}
            None => result = None,
        }
    }
    result
}

impl Operator {
    pub(crate) fn evaluate(&self, value: Option<ValueRef<'_>>) -> Option<bool> {
        if let Operator::IsNull = self {
            return Some(value.is_none());
        }
        let value = value?;
        let string = if let ValueRef::String(string) = value { Some(string) } else { None };
        match self {
            Operator::IsNull => Some(false),
            Operator::Compare(comparison, operand) => compare(value, *comparison, operand),
            Operator::In(operands) => {
                decide(operands.iter().map(|operand| compare(value, Comparison::Eq, operand)), true)
            }
            Operator::Between(low, high) => {
                decide([compare(value, Comparison::Ge, low), compare(value, Comparison::Le, high)], false)
            }
            Operator::Like { pattern, escape } => Some(like(pattern, *escape, string?)),
            Operator::Prefix(prefix) => Some(string?.starts_with(prefix.as_str())),
            Operator::Suffix(suffix) => Some(string?.ends_with(suffix.as_str())),
            Operator::Contains(part) => Some(string?.contains(part.as_str())),
        }
    }
}

pub(super) fn compare(value: ValueRef<'_>, comparison: Comparison, operand: &Value) -> Option<bool> {
    let order = match (value, operand) {
        (ValueRef::Bool(value), Value::Bool(operand)) => match comparison {
            Comparison::Eq | Comparison::Ne => value.cmp(operand),
            Comparison::Lt | Comparison::Le | Comparison::Gt | Comparison::Ge => return None,
        },
        (ValueRef::Int(value), Value::Int(operand)) => value.cmp(operand),
        (ValueRef::Float(value), Value::Float(operand)) => value.partial_cmp(operand)?,
        (ValueRef::Int(value), Value::Float(operand)) => order_of_int_and_float(value, *operand)?,
        (ValueRef::Float(value), Value::Int(operand)) => order_of_int_and_float(*operand, value)?.reverse(),
        (ValueRef::String(value), Value::String(operand)) => value.chars().cmp(operand.chars()),
        (ValueRef::Time(value), Value::Time(operand)) => value.cmp(operand),
        (
            ValueRef::Bool(_) | ValueRef::Int(_) | ValueRef::Float(_) | ValueRef::String(_) | ValueRef::Time(_),
            Value::Bool(_) | Value::Int(_) | Value::Float(_) | Value::String(_) | Value::Time(_),
        ) => return None,
    };
    Some(match comparison {
        Comparison::Eq => order.is_eq(),
        Comparison::Ne => order.is_ne(),
        Comparison::Lt => order.is_lt(),
        Comparison::Le => order.is_le(),
        Comparison::Gt => order.is_gt(),
        Comparison::Ge => order.is_ge(),
    })
}

/// Compares by mathematical value. Returns `None` for NaN.
pub(crate) fn order_of_int_and_float(int: i64, float: f64) -> Option<Ordering> {
    const TWO_TO_63: f64 = 9_223_372_036_854_775_808.0;
    if float.is_nan() {
        None
    } else if float >= TWO_TO_63 {
        Some(Ordering::Less)
    } else if float < -TWO_TO_63 {
        Some(Ordering::Greater)
    } else {
        let whole = float.trunc();
        Some(int.cmp(&(whole as i64)).then_with(|| 0.0.partial_cmp(&(float - whole)).unwrap_or(Ordering::Equal)))
    }
}

/// One element of a pattern.
enum Element {
    Run,
    One,
    Character(char),
}

fn like(pattern: &str, escape: Option<char>, string: &str) -> bool {
    let mut elements = Vec::new();
    let mut characters = pattern.chars().peekable();
    while let Some(character) = characters.next() {
        let mut escaped = || characters.next_if(|&next| ['%', '_'].contains(&next) || Some(next) == escape);
        elements.push(match character {
            _ if Some(character) == escape
                && let Some(escaped) = escaped() =>
            {
                Element::Character(escaped)
            }
            '%' => Element::Run,
            '_' => Element::One,
            _ => Element::Character(character),
        });
    }
    let string: Vec<char> = string.chars().collect();
    // matched[n]: the elements so far match the first n characters.
    let mut matched = vec![false; string.len() + 1];
    matched[0] = true;
    for element in elements {
        match element {
            Element::Run => {
                for n in 1..matched.len() {
                    matched[n] |= matched[n - 1];
                }
            }
            Element::One => {
                matched.rotate_right(1);
                matched[0] = false;
            }
            Element::Character(character) => {
                for n in (1..matched.len()).rev() {
                    matched[n] = matched[n - 1] && string[n - 1] == character;
                }
                matched[0] = false;
            }
        }
    }
    matched[string.len()]
}
