//! Operands: literals, attributes, and formulas computed from them.

use super::{Node, Parser, order_of_booleans, quote};
use crate::formula::{Constant, Formula, Index, Operation, Step, class_of};
use crate::language::condition::Condition;
use crate::language::error::{ParseError, ParseErrorKind};
use crate::language::expression::Operator;
use crate::language::lexer::{Keyword, TokenKind};
use crate::language::print::{attribute, string_literal};
use crate::{Class, Comparison, Number, Timestamp, Value};
use std::ops::Range;
use std::sync::Arc;

/// An operand with its byte range in the text.
#[derive(Clone)]
pub(super) enum Operand {
    Literal { value: Value, span: Range<usize> },
    Attribute { name: String, span: Range<usize> },
    Formula { steps: Vec<Step>, span: Range<usize> },
}

impl Operand {
    pub(super) fn span(&self) -> Range<usize> {
        let (Operand::Literal { span, .. } | Operand::Attribute { span, .. } | Operand::Formula { span, .. }) = self;
        span.clone()
    }

    pub(super) fn span_mut(&mut self) -> &mut Range<usize> {
        let (Operand::Literal { span, .. } | Operand::Attribute { span, .. } | Operand::Formula { span, .. }) = self;
        span
    }

    pub(super) fn memory_usage(&self) -> usize {
        match self {
            Operand::Literal { value, .. } => value.as_ref().as_str().map_or(0, str::len),
            Operand::Attribute { name, .. } => name.len(),
            Operand::Formula { steps, .. } => size_of_val(&steps[..]),
        }
    }

    fn into_steps(self) -> Vec<Step> {
        match self {
            // No literal is NaN.
            Operand::Literal { value, .. } => Constant::of(&value).map(Step::Constant).into_iter().collect(),
            Operand::Attribute { name, .. } => vec![Step::Attribute(name.into())],
            Operand::Formula { steps, .. } => steps,
        }
    }

    pub(super) fn into_formula(self) -> Result<Formula, ParseError> {
        let span = self.span();
        Formula::new(self.into_steps()).map_err(|excess| ParseError::limit(excess, span))
    }

    /// Returns the operand's type, if it is known without an event.
    pub(super) fn class(&self) -> Option<Class> {
        match self {
            Operand::Literal { value, .. } => Some(value.class()),
            Operand::Attribute { .. } => None,
            Operand::Formula { steps, .. } => class_of(steps),
        }
    }

    /// Rejects a double-quoted string that is compared with a different literal. The author probably meant a name, as
    /// in SQL.
    pub(super) fn check_not_a_name(&self, others: &[&Value], source: &str) -> Result<(), ParseError> {
        let Operand::Literal { value: value @ Value::String(text), span } = self else { return Ok(()) };
        if !source[span.clone()].starts_with('"') || others.contains(&value) {
            return Ok(());
        }
        let (string, name) = (string_literal(text), attribute(text));
        let expected = format!("{name} for the attribute, or {string} for the string");
        Err(ParseError::new(ParseErrorKind::NotAttributeAndLiteral("literals"), span.clone(), expected))
    }
}

/// Builds the condition that applies `operator` to `subject`.
pub(super) fn apply_test(subject: Operand, operator: Operator) -> Result<Condition, ParseError> {
    Ok(match subject {
        Operand::Attribute { name, .. } => Condition::Constraint { attribute: name, operator },
        subject => Condition::Computed { formula: subject.into_formula()?, operator },
    })
}

/// Builds a comparison, moving a literal to the right side.
pub(super) fn compare(
    left: Operand,
    comparison: Comparison,
    right: Operand,
    source: &str,
) -> Result<Condition, ParseError> {
    match (left, right) {
        (left, right @ Operand::Literal { .. }) => {
            let Operand::Literal { value, span } = right.clone() else { unreachable!("it is a literal") };
            left.check_not_a_name(&[&value], source)?;
            if let Operand::Literal { value: left, .. } = &left {
                right.check_not_a_name(&[left], source)?;
            }
            let has_order = !matches!(value, Value::Bool(_)) || matches!(comparison, Comparison::Eq | Comparison::Ne);
            if !has_order {
                return Err(order_of_booleans(span));
            }
            apply_test(left, Operator::Compare(comparison, value))
        }
        (left @ Operand::Literal { .. }, right) => compare(right, comparison.flipped(), left, source),
        (left, right) => {
            Ok(Condition::Compared { left: left.into_formula()?, comparison, right: right.into_formula()? })
        }
    }
}

impl Parser<'_> {
    /// Parses an operand.
    pub(super) fn operand(&mut self) -> Result<Operand, ParseError> {
        match self.token.kind {
            TokenKind::Open
            | TokenKind::Attribute(_)
            | TokenKind::Indexed(..)
            | TokenKind::Below(_)
            | TokenKind::String(_)
            | TokenKind::Integer(_)
            | TokenKind::Float(_)
            | TokenKind::Parameter(_)
            | TokenKind::Minus
            | TokenKind::Plus
            | TokenKind::Keyword(_) => self.parse_operand_with(Parser::sum),
            _ => Err(self.unexpected("a value: an attribute, a number, a string in quotes, TRUE, FALSE or TIMESTAMP")),
        }
    }

    /// Parses with `part`, and fails if the result is a condition rather than an operand.
    fn parse_operand_with(&mut self, part: fn(&mut Self) -> Result<Node, ParseError>) -> Result<Operand, ParseError> {
        let unexpected = self.unexpected("a value, not a condition");
        match part(self)? {
            Node::Operand(operand) => Ok(operand),
            Node::Condition(_) => Err(unexpected),
        }
    }

    pub(super) fn sum(&mut self) -> Result<Node, ParseError> {
        self.binary_chain(Parser::product, |kind| match kind {
            TokenKind::Plus => Some(Operation::Add),
            TokenKind::Minus => Some(Operation::Subtract),
            _ => None,
        })
    }

    fn product(&mut self) -> Result<Node, ParseError> {
        self.binary_chain(Parser::signed, |kind| match kind {
            TokenKind::Star => Some(Operation::Multiply),
            TokenKind::Slash => Some(Operation::Divide),
            TokenKind::Percent => Some(Operation::Remainder),
            _ => None,
        })
    }

    /// Parses a left-associative chain of binary operations.
    fn binary_chain(
        &mut self,
        part: fn(&mut Self) -> Result<Node, ParseError>,
        operation: fn(&TokenKind<'_>) -> Option<Operation>,
    ) -> Result<Node, ParseError> {
        let mut left = match part(self)? {
            Node::Operand(operand) => operand,
            condition @ Node::Condition(_) => return Ok(condition),
        };
        while let Some(operation) = operation(&self.token.kind) {
            self.advance()?;
            let right = self.parse_operand_with(part)?;
            left = self.apply(Step::Apply(operation), vec![left, right])?;
        }
        Ok(Node::Operand(left))
    }

    /// Applies a step, after checking the operand types that are known.
    pub(super) fn apply(&self, step: Step, operands: Vec<Operand>) -> Result<Operand, ParseError> {
        let class = step.operand_class(operands.iter().find_map(Operand::class));
        let mut span = operands[0].span();
        let mut steps = Vec::new();
        for operand in operands {
            self.check_class(&operand, class)?;
            span.end = span.end.max(operand.span().end);
            // The first operand may be long, so extend it in place.
            if steps.is_empty() { steps = operand.into_steps() } else { steps.extend(operand.into_steps()) }
        }
        steps.push(step);
        Ok(Operand::Formula { steps, span })
    }

    fn check_class(&self, operand: &Operand, class: Option<Class>) -> Result<(), ParseError> {
        if operand.class().is_none() || class.is_none() || operand.class() == class {
            return Ok(());
        }
        let text = &self.source[operand.span()];
        let expected = match (class, text.starts_with('"')) {
            (Some(Class::String), _) => "a string",
            (Some(Class::Time), _) => {
                "a timestamp (a timestamp can only be subtracted from another, which gives seconds)"
            }
            _ if operand.class() == Some(Class::Time) => {
                "a number (a timestamp can only be subtracted from another, which gives seconds)"
            }
            (_, true) => "a number (write an attribute name without quotes, or in [brackets])",
            (_, false) => "a number",
        };
        Err(ParseError::new(ParseErrorKind::UnexpectedToken(quote(text)), operand.span(), expected))
    }

    /// Parses unary signs. They are parsed together with following digits, because `i64::MIN` has no positive
    /// counterpart.
    fn signed(&mut self) -> Result<Node, ParseError> {
        let start = self.token.span.start;
        let (mut is_signed, mut is_negative) = (false, false);
        while matches!(self.token.kind, TokenKind::Minus | TokenKind::Plus) {
            is_signed = true;
            is_negative ^= self.token.kind == TokenKind::Minus;
            self.advance()?;
        }
        let span = start..self.token.span.end;
        let sign = if is_negative { "-" } else { "" };
        let value = match &self.token.kind {
            TokenKind::Integer(digits) => integer(sign, digits, &span)?,
            TokenKind::Float(digits) => float(sign, digits, &span)?,
            _ if !is_signed => return self.atom(),
            _ => {
                let operand = self.parse_operand_with(Parser::atom)?;
                let steps = if is_negative { vec![operand] } else { vec![operand, zero()] };
                let operation = if is_negative { Operation::Negate } else { Operation::Add };
                let mut signed = self.apply(Step::Apply(operation), steps)?;
                signed.span_mut().start = start;
                return Ok(Node::Operand(signed));
            }
        };
        self.advance()?;
        Ok(Node::Operand(Operand::Literal { value, span }))
    }

    pub(super) fn atom(&mut self) -> Result<Node, ParseError> {
        let span = self.token.span.clone();
        let value = match &self.token.kind {
            TokenKind::Open => return self.parenthesised(),
            TokenKind::Attribute(_) => return self.attribute_or_function(),
            TokenKind::Indexed(..) => return self.indexed().map(Node::Operand),
            TokenKind::Below(_) => return Err(self.unexpected("EXISTS or NOT EXISTS before a name that ends in .*")),
            TokenKind::String(text) => Value::String(text.clone().into_owned()),
            TokenKind::Parameter(name) => {
                let value = self.parameters.value(name, &span)?;
                self.count_copy(value.as_ref().as_str().map_or(0, str::len), &span)?;
                value
            }
            TokenKind::Keyword(Keyword::True) => Value::Bool(true),
            TokenKind::Keyword(Keyword::False) => Value::Bool(false),
            TokenKind::Keyword(Keyword::Timestamp) => return self.timestamp().map(Node::Operand),
            TokenKind::Keyword(Keyword::Null) => {
                let expected = "a literal (to test for absence, write `attribute IS NULL`)";
                return Err(ParseError::new(ParseErrorKind::NullLiteral, span, expected));
            }
            TokenKind::Keyword(_) => {
                return Err(self.unexpected("an attribute (put a name that is a keyword in brackets: [like])"));
            }
            _ => return Err(self.unexpected("an attribute, a literal, NOT or `(`")),
        };
        self.advance()?;
        Ok(Node::Operand(Operand::Literal { value, span }))
    }

    /// Parses an attribute, or a function call if a parenthesis follows the name.
    fn attribute_or_function(&mut self) -> Result<Node, ParseError> {
        let (name, span) = self.attribute("an attribute")?;
        if self.token.kind == TokenKind::Open {
            return self.call(&name, span);
        }
        Ok(Node::Operand(Operand::Attribute { name: self.resolve(&name, &span)?, span }))
    }

    fn indexed(&mut self) -> Result<Operand, ParseError> {
        let TokenKind::Indexed(name, path) = &self.token.kind else { return Err(self.unexpected("an index")) };
        let array = self.array_attribute(name, &self.token.span)?.into();
        let index =
            Index { array, path: path.iter().map(|(position, name)| (*position, name.as_str().into())).collect() };
        if !index.is_valid() {
            return Err(self.unexpected("members whose names do not end in []"));
        }
        Ok(Operand::Formula { steps: vec![Step::Index(Arc::new(index))], span: self.advance()?.span })
    }

    fn timestamp(&mut self) -> Result<Operand, ParseError> {
        const EXPECTED: &str = "a timestamp with a time zone, such as '2013-01-01T06:00:00Z'";
        let start = self.advance()?.span.start;
        let (text, span) = self.string(EXPECTED)?;
        match text.parse::<Timestamp>() {
            Ok(time) => Ok(Operand::Literal { value: Value::Time(time), span: start..span.end }),
            Err(error) => Err(ParseError::new(ParseErrorKind::InvalidTimestamp(error.to_string()), span, EXPECTED)),
        }
    }
}

fn zero() -> Operand {
    Operand::Formula { steps: vec![Step::Constant(Constant::Number(Number::from(0)))], span: 0..0 }
}

fn integer(sign: &str, digits: &str, span: &Range<usize>) -> Result<Value, ParseError> {
    let text = format!("{sign}{digits}");
    text.parse().map(Value::Int).map_err(|_| {
        let kind = ParseErrorKind::NumberOutOfRange(text);
        let expected =
            format!("an integer from {} to {}, or a float, which also matches its neighbours", i64::MIN, i64::MAX);
        ParseError::new(kind, span.clone(), expected)
    })
}

fn float(sign: &str, digits: &str, span: &Range<usize>) -> Result<Value, ParseError> {
    let text = format!("{sign}{digits}");
    match text.parse::<f64>() {
        Ok(float) if float.is_finite() => Ok(Value::Float(float)),
        Ok(_) | Err(_) => {
            let kind = ParseErrorKind::NumberOutOfRange(text);
            Err(ParseError::new(kind, span.clone(), format!("a float from {:e} to {:e}", f64::MIN, f64::MAX)))
        }
    }
}
