//! Tests of arrays, and the names inside a quantifier.

use super::operand::{Operand, compare};
use super::{Parser, quote};
use crate::formula::{ARRAY_SUFFIX, ELEMENT, MAX_ARRAY_DEPTH, Quantity, after_variable, array_name};
use crate::language::condition::Condition;
use crate::language::error::{ParseError, ParseErrorKind};
use crate::language::lexer::{Keyword, TokenKind};
use crate::language::print::attribute;
use crate::{Comparison, Limit, LimitExceeded};
use std::ops::Range;

impl Parser<'_> {
    /// Returns the attribute that a name refers to. Inside a quantifier the name must start with its variable, which is
    /// renamed to [`ELEMENT`].
    pub(super) fn resolve(&self, name: &str, span: &Range<usize>) -> Result<String, ParseError> {
        let Some(variable) = self.variables.last() else { return Ok(name.to_owned()) };
        if let Some(rest) = after_variable(name, variable) {
            return Ok(format!("{ELEMENT}{rest}"));
        }
        let (variable, member) = (attribute(variable), attribute(&format!("{variable}.{name}")));
        let is_outer = self.variables.iter().any(|outer| after_variable(name, outer).is_some());
        let example = if is_outer { String::new() } else { format!(", such as {member}") };
        let expected = format!(
            "{variable} or one of its members{example} (a condition after WHERE sees only its own element; test other \
             attributes outside the parentheses)"
        );
        Err(self.unexpected_at(span.clone(), expected))
    }

    /// Parses the name of an array and returns its attribute, such as `tags[]`.
    pub(super) fn array(&mut self) -> Result<String, ParseError> {
        const EXPECTED: &str = "the name of an array";
        if let TokenKind::Indexed(..) = self.token.kind {
            return Err(self.unexpected("the name of an array without an index (to test an inner array, nest ANY)"));
        }
        let (name, span) = self.attribute(EXPECTED)?;
        if self.source[span.clone()].starts_with('[') && (name.contains(',') || name.starts_with(['\'', '"'])) {
            return Err(self.unexpected_at(span, "the name of an array, or a list of values in parentheses"));
        }
        self.array_attribute(name.strip_suffix(ARRAY_SUFFIX).unwrap_or(&name), &span)
    }

    /// Returns the attribute that holds the array `name`.
    pub(super) fn array_attribute(&self, name: &str, span: &Range<usize>) -> Result<String, ParseError> {
        let array = format!("{name}{ARRAY_SUFFIX}");
        self.limits
            .check(Limit::AttributeName, array.len())
            .map_err(|excess| ParseError::limit(excess, span.clone()))?;
        if array_name(&array).is_none() {
            return Err(self.unexpected_at(span.clone(), "the name of an array"));
        }
        self.resolve(name, span).map(|name| name + ARRAY_SUFFIX)
    }

    /// Parses the array in `'rush' IN tags`, which is short for `ANY(x IN tags WHERE x = 'rush')`.
    pub(super) fn membership(&mut self, value: Operand) -> Result<Condition, ParseError> {
        self.check_depth(self.token.span.clone())?;
        let element = Operand::Attribute { name: ELEMENT.to_owned(), span: value.span() };
        let body = Box::new(compare(element, Comparison::Eq, value, self.source)?);
        Ok(Condition::Quantified { quantity: Quantity::Any, array: self.array()?, body })
    }

    /// Parses `(variable IN array WHERE condition)`. `span` is that of the preceding `ANY` or `ALL`.
    pub(super) fn quantifier(&mut self, quantity: Quantity, span: Range<usize>) -> Result<Condition, ParseError> {
        let usage = format!(
            "{}(variable IN array WHERE condition), or 'value' IN array to look for one value",
            quantity.name()
        );
        self.check_depth(span)?;
        self.open()?;
        let variable = match &self.token.kind {
            TokenKind::Attribute(name) if !name.contains(['.', '[']) => name.to_string(),
            _ => return Err(self.unexpected(&usage)),
        };
        self.advance()?;
        self.require(&TokenKind::Keyword(Keyword::In), &usage)?;
        let array = self.array()?;
        if !self.accept_word("WHERE")? {
            return Err(self.unexpected("WHERE and a condition"));
        }
        self.variables.push(variable);
        let body = self.or()?;
        let body = Box::new(self.condition(body)?);
        self.variables.pop();
        self.close("AND, OR or `)`")?;
        Ok(Condition::Quantified { quantity, array, body })
    }

    fn check_depth(&self, span: Range<usize>) -> Result<(), ParseError> {
        let found = self.variables.len() + 1;
        if found <= MAX_ARRAY_DEPTH {
            return Ok(());
        }
        let excess = LimitExceeded { limit: Limit::Nesting, found, maximum: MAX_ARRAY_DEPTH };
        Err(ParseError::new(ParseErrorKind::Limit(excess), span, "fewer tests of arrays inside each other"))
    }

    /// Returns the error for a part of the text that has already been consumed.
    pub(super) fn unexpected_at(&self, span: Range<usize>, expected: impl Into<String>) -> ParseError {
        ParseError::new(ParseErrorKind::UnexpectedToken(quote(&self.source[span.clone()])), span, expected)
    }
}
