//! `MATCHES`, `CONTAINS` and `CONTAINS WORD`.

use super::Parser;
use super::operand::{Operand, apply_test};
use crate::formula::{Check, CheckKind, MAX_COMPILED_BYTES, Operation, Step, is_small_regex, words};
use crate::language::condition::Condition;
use crate::language::error::ParseError;
use crate::language::expression::Operator;
use crate::language::lexer::TokenKind;
use crate::language::rewrite::counted_class;
use crate::language::too_large;
use crate::{Limit, LimitExceeded, Value};
use std::sync::Arc;

impl Parser<'_> {
    /// Parses the regular expression after `MATCHES`.
    pub(super) fn matches(&mut self, subject: Operand) -> Result<Condition, ParseError> {
        let span = self.token.span.clone();
        let text = self.string_or_parameter()?;
        if let Some((class, length)) = counted_class(&text)
            && !is_small_regex(&text)
        {
            let class = self.holds(Step::Check(Arc::new(class)), vec![subject.clone()])?;
            let length = apply_test(self.apply(Step::Apply(Operation::Length), vec![subject])?, length)?;
            return Ok(Condition::And(vec![class, length]));
        }
        let check = self.regexes.compile(&text).map_err(|expected| self.unexpected_at(span, expected))?;
        // Some expressions may vanish from the canonical form, so up to twice the limit is attempted.
        let (found, maximum) = (self.regexes.compiled_bytes, MAX_COMPILED_BYTES);
        if found / 2 > maximum {
            return Err(too_large(
                LimitExceeded { limit: Limit::FilterBytes, found, maximum },
                self.source,
                self.limits,
            ));
        }
        self.holds(Step::Check(check), vec![subject])
    }

    /// Parses `CONTAINS` and what follows it.
    pub(super) fn contains(&mut self, subject: Operand) -> Result<Condition, ParseError> {
        self.advance()?;
        if self.accept_word("WORD")? {
            return self.words(subject);
        }
        if ["WORDS", "PHRASE", "ANY"].iter().any(|word| self.is_word(word)) {
            return Err(self.unexpected("WORD, as in CONTAINS WORD ('one', 'or another'), or a string in quotes"));
        }
        apply_test(subject, Operator::Contains(self.string_or_parameter()?))
    }

    fn words(&mut self, subject: Operand) -> Result<Condition, ParseError> {
        let (mut span, mut terms) = (self.token.span.clone(), Vec::new());
        if self.token.kind == TokenKind::Open {
            loop {
                self.advance()?;
                terms.extend(self.terms()?);
                if self.token.kind != TokenKind::Comma {
                    break;
                }
            }
            span.end = self.token.span.end;
            self.require(&TokenKind::Close, "`,` or `)`")?;
        } else {
            terms = self.terms()?;
        }
        if terms.is_empty() {
            return Ok(Condition::Constant(false));
        }
        let check = Check::new(CheckKind::Words, &words::literal(terms.iter().map(String::as_str)));
        let check = check.map_err(|expected| self.unexpected_at(span, expected))?;
        self.holds(Step::Check(Arc::new(check)), vec![subject])
    }

    /// Parses a string, or a parameter with any number of strings.
    fn terms(&mut self) -> Result<Vec<String>, ParseError> {
        let TokenKind::Parameter(name) = self.token.kind else {
            return Ok(vec![self.string("a word or phrase in quotes")?.0]);
        };
        let unexpected = self.unexpected("a parameter whose values are strings");
        let string = |value| if let Value::String(text) = value { Some(text) } else { None };
        self.bound_list(name)?.into_iter().map(string).collect::<Option<_>>().ok_or(unexpected)
    }
}
