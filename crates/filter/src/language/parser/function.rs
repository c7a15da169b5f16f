//! Function calls, and the tests whose names are not keywords: `ILIKE` and `IS DISTINCT FROM`.

use super::operand::{Operand, apply_test};
use super::{Node, Parser, negate_if};
use crate::formula::{Check, CheckKind, Operation, Quantity, Step, casefold};
use crate::language::condition::Condition;
use crate::language::error::{ParseError, ParseErrorKind};
use crate::language::expression::Operator;
use crate::language::lexer::{Keyword, TokenKind};
use crate::{Class, Value};
use std::ops::Range;
use std::sync::Arc;

/// The escape character of `ILIKE` without an `ESCAPE` clause, as in PostgreSQL.
const DEFAULT_ESCAPE: char = '\\';

/// The type names of `CAST`. Filters have one type of number, so a name implies no width or precision.
pub(in crate::language) const INTEGER_TYPES: [&str; 8] =
    ["INTEGER", "INT", "BIGINT", "SMALLINT", "TINYINT", "INT4", "INT8", "INT64"];
pub(in crate::language) const NUMBER_TYPES: [&str; 9] =
    ["DOUBLE", "FLOAT", "REAL", "NUMERIC", "DECIMAL", "DEC", "NUMBER", "FLOAT8", "FLOAT64"];

impl Parser<'_> {
    /// Parses the arguments of the function `name`, whose text is at `span`.
    pub(super) fn call(&mut self, name: &str, span: Range<usize>) -> Result<Node, ParseError> {
        let start = span.start;
        let upper = name.to_ascii_uppercase();
        let mut result = match upper.as_str() {
            "ANY" => return self.quantifier(Quantity::Any, span).map(Node::Condition),
            "ALL" => return self.quantifier(Quantity::All, span).map(Node::Condition),
            "IN_CIDR" => return self.check_call(CheckKind::InCidr).map(Node::Condition),
            "IN_POLYGON" => return self.check_call(CheckKind::InPolygon).map(Node::Condition),
            "COALESCE" => self.coalesce()?,
            "CAST" | "TRY_CAST" => self.cast()?,
            "SIZE" => {
                self.open()?;
                Operand::Formula { steps: vec![Step::Size(self.array()?.into())], span }
            }
            _ => {
                let Some(&function) = Operation::ALL.iter().find(|known| known.name() == Some(&upper)) else {
                    let names: Vec<_> = Operation::ALL.iter().filter_map(|operation| operation.name()).collect();
                    let expected =
                        format!("a function: {}, CAST, SIZE, ANY, ALL, IN_CIDR, IN_POLYGON", names.join(", "));
                    return Err(self.unexpected_at(span, expected));
                };
                let operands = self.arguments(function.arity(), &comma(name, function.arity()))?;
                self.apply(Step::Apply(function), operands)?
            }
        };
        *result.span_mut() = start..self.token.span.end;
        self.close("`)`")?;
        Ok(Node::Operand(result))
    }

    /// Parses an opening parenthesis and `count` operands.
    fn arguments(&mut self, count: usize, expected_comma: &str) -> Result<Vec<Operand>, ParseError> {
        self.open()?;
        let mut operands = vec![self.operand()?];
        while operands.len() < count {
            self.require(&TokenKind::Comma, expected_comma)?;
            operands.push(self.operand()?);
        }
        Ok(operands)
    }

    /// Parses the arguments of `COALESCE`, up to the closing parenthesis.
    fn coalesce(&mut self) -> Result<Operand, ParseError> {
        self.open()?;
        let mut result = None;
        loop {
            if !self.accept(Keyword::Null)? {
                let next = self.operand()?;
                result = Some(match result {
                    Some(first) => self.apply(Step::Apply(Operation::Coalesce), vec![first, next])?,
                    None => next,
                });
            }
            if self.token.kind != TokenKind::Comma {
                return result.ok_or_else(|| self.unexpected("an argument other than NULL"));
            }
            self.advance()?;
        }
    }

    /// Parses the value and the type of `CAST`, up to the closing parenthesis.
    fn cast(&mut self) -> Result<Operand, ParseError> {
        self.open()?;
        let operand = self.operand()?;
        if matches!(operand.class(), Some(Class::Bool | Class::Time)) {
            return Err(self.unexpected_at(operand.span(), "a string or a number"));
        }
        if !self.accept_word("AS")? {
            return Err(self.unexpected("AS and a type, as in CAST(price AS DOUBLE)"));
        }
        let operation = if INTEGER_TYPES.iter().any(|name| self.is_word(name)) {
            Operation::ToInteger
        } else if NUMBER_TYPES.iter().any(|name| self.is_word(name)) {
            Operation::ToNumber
        } else {
            return Err(self.unexpected("a type such as DOUBLE or INTEGER (CAST converts only to numbers)"));
        };
        if self.accept_word("DOUBLE")? {
            self.accept_word("PRECISION")?;
        } else {
            self.advance()?;
        }
        if self.token.kind == TokenKind::Open {
            return Err(self.unexpected("a type without a precision or a scale (CAST does not round)"));
        }
        self.apply(Step::Apply(operation), vec![operand])
    }

    fn check_call(&mut self, kind: CheckKind) -> Result<Condition, ParseError> {
        let expected_comma = comma(kind.name(), kind.arity() + 1);
        let operands = self.arguments(kind.arity(), &expected_comma)?;
        self.require(&TokenKind::Comma, &expected_comma)?;
        let condition = self.check(kind, operands)?;
        self.close("`)`")?;
        Ok(condition)
    }

    /// Parses the literal of a check and applies the check to the operands.
    fn check(&mut self, kind: CheckKind, operands: Vec<Operand>) -> Result<Condition, ParseError> {
        let span = self.token.span.clone();
        let text = self.string_or_parameter()?;
        let check = Check::parse(kind, &text).map_err(|expected| self.unexpected_at(span, expected))?;
        self.holds(Step::Check(Arc::new(check)), operands)
    }

    pub(super) fn holds(&self, step: Step, operands: Vec<Operand>) -> Result<Condition, ParseError> {
        Ok(Condition::Holds(self.apply(step, operands)?.into_formula()?))
    }

    /// Parses what follows `IS [NOT] DISTINCT`, and returns the condition for `IS DISTINCT`.
    pub(super) fn distinct_from(&mut self, subject: Operand) -> Result<Condition, ParseError> {
        if !self.accept_word("FROM")? {
            return Err(self.unexpected("FROM"));
        }
        if self.accept(Keyword::Null)? {
            return Ok(negate_if(true, self.is_unknown(subject)?));
        }
        let other = self.operand()?;
        if let Operand::Literal { value, .. } = &other {
            subject.check_not_a_name(&[value], self.source)?;
        }
        Ok(negate_if(true, self.holds(Step::Apply(Operation::Same), vec![subject, other])?))
    }

    /// Returns the condition that an operand has no value.
    pub(super) fn is_unknown(&self, subject: Operand) -> Result<Condition, ParseError> {
        match subject {
            Operand::Attribute { .. } => apply_test(subject, Operator::IsNull),
            _ => self.holds(Step::Apply(Operation::Missing), vec![subject]),
        }
    }

    /// Parses the pattern after `ILIKE`, which becomes `CASEFOLD(subject) LIKE` the folded pattern.
    pub(super) fn ilike(&mut self, subject: Operand) -> Result<Condition, ParseError> {
        if let TokenKind::Parameter(_) = self.token.kind {
            let expected = "a pattern in quotes (for a parameter, write CASEFOLD(name) = CASEFOLD(:parameter))";
            return Err(self.unexpected(expected));
        }
        let (written, span) = self.string("a pattern in quotes")?;
        let escape = if self.accept(Keyword::Escape)? { self.escape(true)? } else { Some(DEFAULT_ESCAPE) };
        let mut pattern = String::with_capacity(written.len());
        let mut characters = written.chars();
        while let Some(mut character) = characters.next() {
            let is_escaped = Some(character) == escape;
            if is_escaped {
                let kind = ParseErrorKind::StrayEscape(character);
                character =
                    characters.next().ok_or_else(|| ParseError::new(kind, span.clone(), "a character after it"))?;
            }
            if character == DEFAULT_ESCAPE || (is_escaped && matches!(character, '%' | '_')) {
                pattern.push(DEFAULT_ESCAPE);
            }
            pattern.push(casefold(character));
        }
        let escape = pattern.contains(DEFAULT_ESCAPE).then_some(DEFAULT_ESCAPE);
        apply_test(self.apply(Step::Apply(Operation::Casefold), vec![subject])?, Operator::Like { pattern, escape })
    }

    pub(super) fn string_or_parameter(&mut self) -> Result<String, ParseError> {
        if let TokenKind::Parameter(_) = self.token.kind {
            let unexpected = self.unexpected("a parameter whose value is a string");
            return match self.atom()? {
                Node::Operand(Operand::Literal { value: Value::String(text), .. }) => Ok(text),
                Node::Operand(_) | Node::Condition(_) => Err(unexpected),
            };
        }
        Ok(self.string("a string in quotes")?.0)
    }
}

/// Describes a missing comma.
fn comma(function: &str, arguments: usize) -> String {
    format!("`,`: {function} takes {arguments} arguments")
}
