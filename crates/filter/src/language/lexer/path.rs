//! The suffixes that may follow a name without a space: `tags[]`, `items[0].sku` and `after.*`.

use super::{Lexer, TokenKind, starts_name};
use crate::formula::{ARRAY_SUFFIX, ELEMENT, MAX_ARRAY_DEPTH};
use crate::language::error::{ParseError, ParseErrorKind};
use crate::{Limit, LimitExceeded};
use std::borrow::Cow;

const EACH_ELEMENT: &str = "an index such as [0], or ANY(i IN array WHERE i.member = …) to test each element";

impl<'a> Lexer<'a> {
    /// Completes the token of a name that began at `start` and has just been read.
    pub(super) fn attribute(&mut self, start: usize, mut name: Cow<'a, str>) -> Result<TokenKind<'a>, ParseError> {
        if self.rest().starts_with("[*]") || self.rest().starts_with("[].") {
            return Err(self.unexpected(EACH_ELEMENT));
        }
        if self.skip(ARRAY_SUFFIX) {
            name.to_mut().push_str(ARRAY_SUFFIX);
        }
        self.check_name(start, &name)?;
        if self.skip(".*") {
            return Ok(TokenKind::Below(name));
        }
        let mut path: Vec<(i64, String)> = Vec::new();
        while let Some(position) = self.index()? {
            if path.len() == MAX_ARRAY_DEPTH {
                let excess = LimitExceeded { limit: Limit::Nesting, found: path.len() + 1, maximum: MAX_ARRAY_DEPTH };
                return Err(ParseError::new(ParseErrorKind::Limit(excess), start..self.position, "fewer indexes"));
            }
            if let Some((_, array)) = path.last_mut() {
                array.push_str(ARRAY_SUFFIX);
                self.check_name(start, array)?;
            }
            let member = self.member()?;
            self.check_name(start, &member)?;
            path.push((position, member));
        }
        if path.is_empty() {
            return Ok(TokenKind::Attribute(name));
        }
        if self.rest().starts_with("[*]") || self.rest().starts_with(ARRAY_SUFFIX) {
            return Err(self.unexpected(EACH_ELEMENT));
        }
        Ok(TokenKind::Indexed(name, path))
    }

    fn skip(&mut self, text: &str) -> bool {
        let found = self.rest().starts_with(text);
        self.position += if found { text.len() } else { 0 };
        found
    }

    fn check_name(&self, start: usize, name: &str) -> Result<(), ParseError> {
        let checked = self.limits.check(Limit::AttributeName, name.len());
        checked.map_err(|excess| ParseError::limit(excess, start..self.position))
    }

    /// Reads a whole number in brackets, if one follows.
    fn index(&mut self) -> Result<Option<i64>, ParseError> {
        let Some((inside, _)) = self.rest().strip_prefix('[').and_then(|rest| rest.split_once(']')) else {
            return Ok(None);
        };
        let number = inside.trim();
        let digits = number.strip_prefix('-').unwrap_or(number);
        if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return Ok(None);
        }
        let start = self.position;
        self.position += inside.len() + "[]".len();
        let kind = || ParseErrorKind::NumberOutOfRange(number.to_owned());
        number.parse().map(Some).map_err(|_| ParseError::new(kind(), start..self.position, "a smaller index"))
    }

    /// Reads the member that may follow an index, and returns its name in the element's event.
    fn member(&mut self) -> Result<String, ParseError> {
        let dot = self.position;
        if !self.skip(".") {
            return Ok(ELEMENT.to_owned());
        }
        let member = if self.rest().starts_with('`') {
            self.quoted('`')?
        } else if self.rest().starts_with(starts_name) {
            Cow::Borrowed(&self.dotted_name(dot)?[1..])
        } else {
            Cow::Borrowed("")
        };
        if member.is_empty() {
            return Err(self.unexpected("the name of a member"));
        }
        Ok(format!("{ELEMENT}.{member}"))
    }
}
