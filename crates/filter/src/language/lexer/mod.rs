//! The lexer, which produces one token at a time.

mod path;

use super::error::{ParseError, ParseErrorKind};
use super::suggest;
use crate::{Comparison, Limit, Limits};
use std::borrow::Cow;
use std::ops::Range;

/// A token and its byte range in the text.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Token<'a> {
    pub(super) kind: TokenKind<'a>,
    pub(super) span: Range<usize>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum TokenKind<'a> {
    Keyword(Keyword),
    /// An attribute name, either bare or the content of backticks or brackets.
    Attribute(Cow<'a, str>),
    /// The name of an array and the [path](crate::formula::Index::path) to a scalar in it, as in `items[0].sku`.
    Indexed(Cow<'a, str>, Vec<(i64, String)>),
    /// The name before `.*`.
    Below(Cow<'a, str>),
    String(Cow<'a, str>),
    /// Digits, without sign.
    Integer(&'a str),
    /// Digits with a point or an exponent, without sign.
    Float(&'a str),
    /// The name after a colon.
    Parameter(&'a str),
    Minus,
    Plus,
    Star,
    Slash,
    Percent,
    Compare(Comparison),
    Open,
    Close,
    Comma,
    End,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keyword {
    And,
    Between,
    Contains,
    Escape,
    Exists,
    False,
    In,
    Is,
    Like,
    Not,
    Null,
    Or,
    Prefix,
    Suffix,
    Timestamp,
    True,
}

const KEYWORDS: [(&str, Keyword); 16] = [
    ("AND", Keyword::And),
    ("BETWEEN", Keyword::Between),
    ("CONTAINS", Keyword::Contains),
    ("ESCAPE", Keyword::Escape),
    ("EXISTS", Keyword::Exists),
    ("FALSE", Keyword::False),
    ("IN", Keyword::In),
    ("IS", Keyword::Is),
    ("LIKE", Keyword::Like),
    ("NOT", Keyword::Not),
    ("NULL", Keyword::Null),
    ("OR", Keyword::Or),
    ("PREFIX", Keyword::Prefix),
    ("SUFFIX", Keyword::Suffix),
    ("TIMESTAMP", Keyword::Timestamp),
    ("TRUE", Keyword::True),
];

fn keyword(word: &str) -> Option<Keyword> {
    KEYWORDS.iter().find(|(text, _)| text.eq_ignore_ascii_case(word)).map(|&(_, keyword)| keyword)
}

pub(super) fn is_keyword(word: &str) -> bool {
    keyword(word).is_some()
}

fn starts_name(character: char) -> bool {
    character.is_alphabetic() || matches!(character, '_' | '$')
}

fn continues_name(character: char) -> bool {
    character.is_alphanumeric() || matches!(character, '_' | '$')
}

/// Returns whether an attribute name can be written without backticks.
pub(super) fn is_bare_name(name: &str) -> bool {
    let is_segment = |segment: &str| segment.starts_with(starts_name) && segment.chars().all(continues_name);
    name.split('.').all(is_segment) && keyword(name).is_none()
}

/// Splits a text into tokens, enforcing the limits on its length and on their number.
#[derive(Debug)]
pub(super) struct Lexer<'a> {
    source: &'a str,
    position: usize,
    tokens: usize,
    limits: &'a Limits,
}

impl<'a> Lexer<'a> {
    pub(super) fn new(source: &'a str, limits: &'a Limits) -> Result<Lexer<'a>, ParseError> {
        let within_limit = limits.check(Limit::FilterText, source.len());
        within_limit.map_err(|excess| ParseError::limit(excess, limits.maximum(Limit::FilterText)..source.len()))?;
        Ok(Lexer { source, position: 0, tokens: 0, limits })
    }

    /// Returns the next token. At the end of the text, every call returns [`TokenKind::End`].
    pub(super) fn next_token(&mut self) -> Result<Token<'a>, ParseError> {
        let rest = self.rest();
        self.position += rest.len() - rest.trim_start().len();
        let start = self.position;
        let Some(first) = self.rest().chars().next() else {
            return Ok(Token { kind: TokenKind::End, span: start..start });
        };
        self.tokens += 1;
        self.limits
            .check(Limit::Tokens, self.tokens)
            .map_err(|excess| ParseError::limit(excess, start..start + first.len_utf8()))?;
        let kind = match first {
            '\'' | '"' => TokenKind::String(self.quoted(first)?),
            '`' => self.quoted_name('`')?,
            '[' => self.quoted_name(']')?,
            '0'..='9' => self.number()?,
            '.' if self.rest()[1..].starts_with(|next: char| next.is_ascii_digit()) => self.number()?,
            ':' if self.rest()[1..].starts_with(starts_name) => {
                self.position += 1;
                TokenKind::Parameter(self.take_while(continues_name))
            }
            _ if starts_name(first) => self.word()?,
            _ => self.symbol(first)?,
        };
        Ok(Token { kind, span: start..self.position })
    }

    fn rest(&self) -> &'a str {
        &self.source[self.position..]
    }

    /// Steps over the characters that satisfy `belongs` and returns them.
    fn take_while(&mut self, belongs: impl Fn(char) -> bool) -> &'a str {
        let rest = self.rest();
        let length = rest.find(|character| !belongs(character)).unwrap_or(rest.len());
        self.position += length;
        &rest[..length]
    }

    fn symbol(&mut self, first: char) -> Result<TokenKind<'a>, ParseError> {
        const SYMBOLS: [(&str, TokenKind<'static>); 19] = [
            // Longer symbols must precede their prefixes.
            ("==", TokenKind::Compare(Comparison::Eq)),
            ("<>", TokenKind::Compare(Comparison::Ne)),
            ("!=", TokenKind::Compare(Comparison::Ne)),
            ("<=", TokenKind::Compare(Comparison::Le)),
            (">=", TokenKind::Compare(Comparison::Ge)),
            ("||", TokenKind::Keyword(Keyword::Or)),
            ("&&", TokenKind::Keyword(Keyword::And)),
            ("=", TokenKind::Compare(Comparison::Eq)),
            ("<", TokenKind::Compare(Comparison::Lt)),
            (">", TokenKind::Compare(Comparison::Gt)),
            ("!", TokenKind::Keyword(Keyword::Not)),
            ("(", TokenKind::Open),
            (")", TokenKind::Close),
            (",", TokenKind::Comma),
            ("-", TokenKind::Minus),
            ("+", TokenKind::Plus),
            ("*", TokenKind::Star),
            ("/", TokenKind::Slash),
            ("%", TokenKind::Percent),
        ];
        if let '-' | '/' = first {
            self.check_sign(first)?;
        }
        match SYMBOLS.iter().find(|(text, _)| self.rest().starts_with(text)) {
            Some((text, kind)) => {
                self.position += text.len();
                Ok(kind.clone())
            }
            None => {
                let expected = match first {
                    '|' => "OR or `||` between conditions (filters have no bitwise operators)",
                    '&' => "AND or `&&` between conditions (filters have no bitwise operators)",
                    '~' => "MATCHES and a regular expression for the whole string, such as name MATCHES '.*text.*'",
                    '.' => "an attribute (inside backticks, dots are part of the name)",
                    _ if suggest::is_quote(first) => "a plain quote, ' or \"",
                    _ => match suggest::character(first) {
                        Some(meant) => return Err(self.unexpected(&format!("`{meant}`"))),
                        None => "an attribute, a literal or an operator",
                    },
                };
                Err(self.unexpected(expected))
            }
        }
    }

    /// Rejects a minus or slash that is more likely part of a name or date: `content-type`, `2013-01-01`, `1/31/2013`.
    fn check_sign(&self, sign: char) -> Result<(), ParseError> {
        let (before, behind) = (&self.source[..self.position], &self.rest()[1..]);
        let word = &before[before.trim_end_matches(|character| continues_name(character) || character == '.').len()..];
        let more = &behind[..behind.find(|character| !continues_name(character)).unwrap_or(behind.len())];
        let is_name = sign == '-' && word.starts_with(starts_name) && !is_keyword(word) && !more.is_empty();
        let digits = |text: &str| text.bytes().take_while(u8::is_ascii_digit).count();
        let last = behind[more.len()..].strip_prefix(sign).map_or(0, digits);
        let is_number = digits(word) == word.len() && digits(more) == more.len();
        // Digits after an operator are arithmetic, as in a*1000/12/30.
        let follows_operator = before[..before.len() - word.len()].trim_end().ends_with(['+', '*', '/', '%']);
        let is_date = is_number
            && !follows_operator
            && matches!((word.len(), more.len(), last), (4, 1..=2, 1..=2) | (1..=2, 1..=2, 4));
        let expected = match (is_name, is_date) {
            (true, _) => {
                format!("spaces around a minus, as in {word} - {more}")
            }
            (false, true) => format!("spaces around `{sign}`, or a timestamp such as TIMESTAMP '2013-01-31T00:00:00Z'"),
            (false, false) => return Ok(()),
        };
        let kind = ParseErrorKind::UnexpectedToken(format!("`{sign}`"));
        Err(ParseError::new(kind, self.position..self.position + 1, expected))
    }

    /// Returns the error for the current character, or for the end of the text.
    fn unexpected(&self, expected: &str) -> ParseError {
        let start = self.position;
        match self.rest().chars().next() {
            Some(character) => {
                let kind = ParseErrorKind::UnexpectedCharacter(character);
                ParseError::new(kind, start..start + character.len_utf8(), expected)
            }
            None => ParseError::new(ParseErrorKind::UnexpectedEnd, start..start, expected),
        }
    }

    fn word(&mut self) -> Result<TokenKind<'a>, ParseError> {
        let start = self.position;
        let word = self.dotted_name(start)?;
        match keyword(word) {
            Some(keyword) if self.is_keyword_here(keyword) => Ok(TokenKind::Keyword(keyword)),
            _ => self.attribute(start, Cow::Borrowed(word)),
        }
    }

    /// Reads the rest of a name that began at `start`, and returns the whole name.
    fn dotted_name(&mut self, start: usize) -> Result<&'a str, ParseError> {
        loop {
            self.take_while(continues_name);
            // Headers often have a minus in their names.
            let is_dotted = self.source[start..self.position].contains('.');
            let is_one_name = |rest: &str| {
                let behind = rest.trim_start_matches(|character| continues_name(character) || character == '-');
                // If a dot follows, this is more likely the difference of two dotted names.
                rest.starts_with(starts_name) && !behind.starts_with('.')
            };
            if is_dotted && self.rest().strip_prefix('-').is_some_and(is_one_name) {
                self.position += 1;
                continue;
            }
            if !self.rest().starts_with('.') || self.rest().starts_with(".*") {
                break;
            }
            self.position += 1;
            if !self.rest().starts_with(starts_name) {
                return Err(self.unexpected("the rest of the attribute's name"));
            }
        }
        Ok(&self.source[start..self.position])
    }

    /// Decides from the following text whether a word is a keyword, because `timestamp` and `exists` are also common
    /// attribute names.
    fn is_keyword_here(&self, word: Keyword) -> bool {
        let next = self.rest().trim_start();
        match word {
            Keyword::Timestamp => next.starts_with(['\'', '"']),
            Keyword::Exists => {
                let end = next.find(|character| !continues_name(character) && character != '.').unwrap_or(next.len());
                let is_name = |next| matches!(next, None | Some(Keyword::Exists | Keyword::Timestamp));
                next.starts_with(['(', '`', '[']) || (next.starts_with(starts_name) && is_name(keyword(&next[..end])))
            }
            _ => !self.rest().starts_with(".*"),
        }
    }

    /// Reads a name up to `close`, which is escaped by doubling.
    fn quoted_name(&mut self, close: char) -> Result<TokenKind<'a>, ParseError> {
        let start = self.position;
        let name = self.quoted(close)?;
        if name.is_empty() {
            let quotes = if close == '`' { "backticks" } else { "brackets" };
            let expected = format!("a name between the {quotes}");
            return Err(ParseError::new(ParseErrorKind::EmptyName, start..self.position, expected));
        }
        self.attribute(start, name)
    }

    /// Reads up to the closing quote. A doubled quote is a literal one.
    fn quoted(&mut self, quote: char) -> Result<Cow<'a, str>, ParseError> {
        let start = self.position;
        self.position += 1;
        let mut text = Cow::Borrowed(self.take_while(|character| character != quote));
        loop {
            if self.rest().is_empty() {
                let (kind, expected) = match quote {
                    '`' => (ParseErrorKind::UnterminatedName, "a closing backtick".to_owned()),
                    ']' => (ParseErrorKind::UnterminatedName, "a closing bracket".to_owned()),
                    _ => (ParseErrorKind::UnterminatedString(quote), format!("a closing {quote}")),
                };
                return Err(ParseError::new(kind, start..self.position, expected));
            }
            self.position += 1;
            if !self.rest().starts_with(quote) {
                return Ok(text);
            }
            self.position += 1;
            let more = self.take_while(|character| character != quote);
            let text = text.to_mut();
            text.push(quote);
            text.push_str(more);
        }
    }

    /// Reads a number of the form `1`, `1.5`, `1.` or `.5`, with an optional exponent.
    fn number(&mut self) -> Result<TokenKind<'a>, ParseError> {
        let start = self.position;
        let is_digit = |character: char| character.is_ascii_digit();
        let mut digits = self.take_while(is_digit).len();
        let mut is_float = false;
        if self.rest().starts_with('.') {
            is_float = true;
            self.position += 1;
            digits += self.take_while(is_digit).len();
        }
        let mut is_number = digits > 0;
        if self.rest().starts_with(['e', 'E']) {
            is_float = true;
            self.position += 1;
            if self.rest().starts_with(['+', '-']) {
                self.position += 1;
            }
            is_number &= !self.take_while(is_digit).is_empty();
        }
        // `12ab` and `1.2.3` are one mistake, not two tokens.
        is_number &= self.take_while(|character| continues_name(character) || character == '.').is_empty();
        let text = &self.source[start..self.position];
        match (is_number, is_float) {
            (true, true) => Ok(TokenKind::Float(text)),
            (true, false) => Ok(TokenKind::Integer(text)),
            (false, _) => {
                let kind = ParseErrorKind::MalformedNumber(text.to_owned());
                Err(ParseError::new(kind, start..self.position, "a number such as 12, 1.5 or 2e6"))
            }
        }
    }
}

#[cfg(test)]
mod tests;
