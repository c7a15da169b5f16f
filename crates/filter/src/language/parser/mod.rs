//! A recursive-descent parser from tokens to a syntax tree.
//!
//! Only parentheses recurse, and their depth is checked on entry. Operator chains are loops. Parentheses may hold a
//! condition or an [operand], and only the following token tells which: `(a) AND b`, `(a) > 1`.

mod array;
mod function;
mod operand;
mod text;

use super::condition::Condition;
use super::error::{ParseError, ParseErrorKind};
use super::expression::Operator;
use super::lexer::{Keyword, Lexer, Token, TokenKind};
use super::parameters::Bindings;
use crate::formula::{Operation, RegexPool, Step};
use crate::{Comparison, Limit, Limits, Test, Value};
pub(super) use function::{INTEGER_TYPES, NUMBER_TYPES};
use operand::{Operand, apply_test, compare};
use std::ops::Range;

/// Far more than a canonical form may have, because repetitions can vanish from it.
const MAX_COPIED_BYTES: usize = 32 << 20;
const NO_INDEX: &str = "an attribute without an index (to test the length of an array, use SIZE)";

/// Parses a whole text, substituting parameters.
pub(super) fn parse(source: &str, parameters: &Bindings, limits: &Limits) -> Result<Condition, ParseError> {
    let mut parser = Parser::new(source, parameters, limits)?;
    let node = parser.or()?;
    match parser.token.kind {
        TokenKind::End => parser.condition(node),
        _ => Err(parser.unexpected("AND, OR or the end of the filter")),
    }
}

/// Parses values that are separated by commas.
pub(super) fn parse_values(source: &str) -> Result<Vec<crate::Formula>, ParseError> {
    let (parameters, limits) = Default::default();
    let mut parser = Parser::new(source, &parameters, &limits)?;
    let mut values = vec![parser.operand()?.into_formula()?];
    while !matches!(parser.token.kind, TokenKind::End) {
        parser.require(&TokenKind::Comma, "a comma or the end of the list")?;
        values.push(parser.operand()?.into_formula()?);
    }
    Ok(values)
}

struct Parser<'a> {
    source: &'a str,
    parameters: &'a Bindings,
    /// The size of the lists that have been substituted so far.
    list_bytes: usize,
    /// The size of the other parameters and operands that have been copied.
    copied_bytes: usize,
    regexes: RegexPool,
    lexer: Lexer<'a>,
    /// The next token, not yet consumed.
    token: Token<'a>,
    /// Number of open parentheses.
    nesting: usize,
    /// The variables of the open quantifiers, outermost first.
    variables: Vec<String>,
    /// Whether an odd number of negations applies to the current test.
    is_negated: bool,
    /// Whether the current test has a parameter whose value is unknown.
    has_unknown: bool,
    limits: &'a Limits,
}

/// A part of a filter.
enum Node {
    Condition(Condition),
    /// An operand, which is also a valid condition if it is an attribute or a boolean.
    Operand(Operand),
}

impl<'a> Parser<'a> {
    fn new(source: &'a str, parameters: &'a Bindings, limits: &'a Limits) -> Result<Parser<'a>, ParseError> {
        let mut lexer = Lexer::new(source, limits)?;
        let token = lexer.next_token()?;
        Ok(Parser {
            source,
            parameters,
            list_bytes: 0,
            copied_bytes: 0,
            regexes: RegexPool::default(),
            lexer,
            token,
            nesting: 0,
            variables: Vec::new(),
            is_negated: false,
            has_unknown: false,
            limits,
        })
    }

    /// Consumes the next token.
    fn advance(&mut self) -> Result<Token<'a>, ParseError> {
        self.has_unknown |= matches!(self.token.kind, TokenKind::Parameter(name) if self.parameters.is_unknown(name));
        let next = self.lexer.next_token()?;
        Ok(std::mem::replace(&mut self.token, next))
    }

    /// Consumes the next token if it is the keyword.
    fn accept(&mut self, keyword: Keyword) -> Result<bool, ParseError> {
        let found = self.token.kind == TokenKind::Keyword(keyword);
        if found {
            self.advance()?;
        }
        Ok(found)
    }

    /// Consumes the next token if it is this word without quotes. Such a word is not reserved, so it is accepted only
    /// where no attribute may stand.
    fn accept_word(&mut self, word: &str) -> Result<bool, ParseError> {
        let found = self.is_word(word);
        if found {
            self.advance()?;
        }
        Ok(found)
    }

    fn is_word(&self, word: &str) -> bool {
        self.source[self.token.span.clone()].eq_ignore_ascii_case(word)
    }

    /// Consumes the next token, which must be of this kind.
    fn require(&mut self, kind: &TokenKind<'_>, expected: &str) -> Result<(), ParseError> {
        if self.token.kind == *kind {
            self.advance()?;
            return Ok(());
        }
        Err(self.unexpected(expected))
    }

    /// Counts a copy that the token at `span` causes, because the limits of the text do not restrict its size.
    fn count_copy(&mut self, bytes: usize, span: &Range<usize>) -> Result<(), ParseError> {
        self.copied_bytes += bytes;
        if self.copied_bytes <= MAX_COPIED_BYTES {
            return Ok(());
        }
        let (limit, found) = (Limit::FilterBytes, self.copied_bytes);
        self.limits.check(limit, found).map_err(|excess| ParseError::limit(excess, span.clone()))
    }

    /// Returns the error for an unexpected next token.
    fn unexpected(&self, expected: &str) -> ParseError {
        let span = self.token.span.clone();
        let kind = match self.token.kind {
            TokenKind::End => ParseErrorKind::UnexpectedEnd,
            _ => ParseErrorKind::UnexpectedToken(quote(&self.source[span.clone()])),
        };
        ParseError::new(kind, span, expected)
    }

    fn or(&mut self) -> Result<Node, ParseError> {
        self.chain(Keyword::Or, Parser::and, Condition::Or)
    }

    fn and(&mut self) -> Result<Node, ParseError> {
        self.chain(Keyword::And, Parser::unary, Condition::And)
    }

    /// Parses one or more parts separated by a keyword.
    fn chain(
        &mut self,
        keyword: Keyword,
        part: fn(&mut Self) -> Result<Node, ParseError>,
        join: fn(Vec<Condition>) -> Condition,
    ) -> Result<Node, ParseError> {
        let first = part(self)?;
        if self.token.kind != TokenKind::Keyword(keyword) {
            return Ok(first);
        }
        let mut operands = vec![self.condition(first)?];
        while self.accept(keyword)? {
            let next = part(self)?;
            operands.push(self.condition(next)?);
        }
        Ok(Node::Condition(join(operands)))
    }

    fn unary(&mut self) -> Result<Node, ParseError> {
        if self.token.kind != TokenKind::Keyword(Keyword::Not) {
            return self.predicate();
        }
        let mut negated = false;
        while self.accept(Keyword::Not)? {
            negated = !negated;
        }
        self.is_negated ^= negated;
        let node = self.predicate()?;
        let condition = self.condition(node)?;
        self.is_negated ^= negated;
        Ok(Node::Condition(negate_if(negated, condition)))
    }

    /// Ends a test, and returns its replacement if it has an unknown parameter. Only a filter that is TRUE matches, so
    /// UNKNOWN has the effect of the constant that the enclosing negations turn into FALSE.
    fn take_unknown(&mut self) -> Option<Condition> {
        std::mem::take(&mut self.has_unknown).then_some(Condition::Constant(self.is_negated))
    }

    /// Converts a node to a condition; a bare attribute means `= TRUE`. Errors point at the next token, so call this
    /// before consuming more.
    fn condition(&mut self, node: Node) -> Result<Condition, ParseError> {
        if let Some(replacement) = self.take_unknown() {
            return Ok(replacement);
        }
        match node {
            Node::Condition(condition) => Ok(condition),
            Node::Operand(Operand::Literal { value: Value::Bool(value), .. }) => Ok(Condition::Constant(value)),
            Node::Operand(operand) if operand.class().is_none() => {
                apply_test(operand, Operator::Compare(Comparison::Eq, Value::Bool(true)))
            }
            Node::Operand(Operand::Literal { .. }) => Err(self.unexpected("a comparison with an attribute")),
            Node::Operand(_) => Err(self.unexpected("a comparison")),
        }
    }

    fn predicate(&mut self) -> Result<Node, ParseError> {
        if self.token.kind == TokenKind::Keyword(Keyword::Exists) {
            return self.exists().map(Node::Condition);
        }
        match self.sum()? {
            Node::Operand(subject) => self.apply_test(subject),
            condition @ Node::Condition(_) => Ok(condition),
        }
    }

    fn parenthesised(&mut self) -> Result<Node, ParseError> {
        let start = self.open()?;
        let mut node = self.or()?;
        let end = self.token.span.end;
        self.close("AND, OR or `)`")?;
        if let Node::Operand(operand) = &mut node {
            *operand.span_mut() = start..end;
        }
        Ok(node)
    }

    /// Consumes an opening parenthesis and returns its offset.
    fn open(&mut self) -> Result<usize, ParseError> {
        let span = self.token.span.clone();
        self.limits
            .check(Limit::Nesting, self.nesting + 1)
            .map_err(|excess| ParseError::limit(excess, span.clone()))?;
        self.require(&TokenKind::Open, "`(`")?;
        self.nesting += 1;
        Ok(span.start)
    }

    fn close(&mut self, expected: &str) -> Result<(), ParseError> {
        self.nesting -= 1;
        self.require(&TokenKind::Close, expected)
    }

    fn exists(&mut self) -> Result<Condition, ParseError> {
        self.advance()?;
        let parenthesised = self.token.kind == TokenKind::Open;
        if parenthesised {
            self.advance()?;
        }
        let condition = match &self.token.kind {
            TokenKind::Below(name) => {
                let steps = vec![Step::Below(self.resolve(name, &self.token.span)?.into())];
                Condition::Holds(Operand::Formula { steps, span: self.advance()?.span }.into_formula()?)
            }
            TokenKind::Indexed(..) => return Err(self.unexpected(NO_INDEX)),
            _ => {
                let (name, span) = self.attribute("an attribute")?;
                let attribute = self.resolve(&name, &span)?;
                negate_if(true, Condition::Constraint { attribute, operator: Operator::IsNull })
            }
        };
        if parenthesised {
            self.require(&TokenKind::Close, "`)`")?;
        }
        Ok(condition)
    }

    fn attribute(&mut self, expected: &str) -> Result<(String, Range<usize>), ParseError> {
        let TokenKind::Attribute(text) = &self.token.kind else { return Err(self.unexpected(expected)) };
        Ok((text.to_string(), self.advance()?.span))
    }

    /// Parses the test that follows an operand. Returns the operand unchanged if there is none.
    fn apply_test(&mut self, subject: Operand) -> Result<Node, ParseError> {
        if let TokenKind::Compare(comparison) = self.token.kind {
            self.advance()?;
            let other = self.operand()?;
            if let TokenKind::Compare(_) = self.token.kind {
                return Err(self.unexpected("AND before the next comparison, or BETWEEN"));
            }
            return compare(subject, comparison, other, self.source).map(Node::Condition);
        }
        if self.token.kind == TokenKind::Keyword(Keyword::Is) {
            return self.is(subject).map(Node::Condition);
        }
        let negated = self.accept(Keyword::Not)?;
        let keyword = if let TokenKind::Keyword(keyword) = self.token.kind { Some(keyword) } else { None };
        let condition = match keyword {
            Some(Keyword::In) => self.one_of(subject, negated)?,
            Some(Keyword::Between) => self.between(subject)?,
            Some(Keyword::Like) => apply_test(subject, self.like()?)?,
            Some(Keyword::Prefix) => apply_test(subject, Operator::Prefix(self.operand_string()?))?,
            Some(Keyword::Suffix) => apply_test(subject, Operator::Suffix(self.operand_string()?))?,
            Some(Keyword::Contains) => self.contains(subject)?,
            _ if self.accept_word("MATCHES")? => self.matches(subject)?,
            _ if self.accept_word("ILIKE")? => self.ilike(subject)?,
            _ if negated => {
                return Err(self.unexpected("IN, BETWEEN, LIKE, ILIKE, MATCHES, PREFIX, SUFFIX or CONTAINS"));
            }
            _ if ["REGEXP", "RLIKE"].iter().any(|word| self.is_word(word)) => {
                return Err(self.unexpected("MATCHES and a regular expression for the whole string"));
            }
            _ => return Ok(Node::Operand(subject)),
        };
        Ok(Node::Condition(negate_if(negated, condition)))
    }

    /// Parses `IS [NOT] NULL` or `IS [NOT] DISTINCT FROM`.
    fn is(&mut self, subject: Operand) -> Result<Condition, ParseError> {
        let span = self.advance()?.span;
        let negated = self.accept(Keyword::Not)?;
        if self.accept_word("DISTINCT")? {
            return Ok(negate_if(negated, self.distinct_from(subject)?));
        }
        match &subject {
            Operand::Attribute { .. } => {}
            Operand::Formula { steps, .. }
                if matches!(
                    steps.last(),
                    Some(Step::Apply(Operation::Coalesce | Operation::ToNumber | Operation::ToInteger))
                ) => {}
            Operand::Formula { steps, span } if matches!(steps[..], [Step::Index(_)]) => {
                return Err(self.unexpected_at(span.clone(), NO_INDEX));
            }
            _ => {
                return Err(
                    self.unexpected_at(span, "a comparison (IS NULL applies only to an attribute, CAST or COALESCE)")
                );
            }
        }
        let expected = if negated { "NULL or DISTINCT FROM" } else { "NULL, NOT NULL or DISTINCT FROM" };
        self.require(&TokenKind::Keyword(Keyword::Null), expected)?;
        Ok(negate_if(negated, self.is_unknown(subject)?))
    }

    /// Parses IN. The literals form one list, and each other operand becomes a separate comparison.
    fn one_of(&mut self, subject: Operand, negated: bool) -> Result<Condition, ParseError> {
        self.advance()?;
        if let TokenKind::Parameter(name) = self.token.kind {
            return self.one_of_bound(subject, name);
        }
        if let (Operand::Literal { .. }, TokenKind::Attribute(_) | TokenKind::Indexed(..)) =
            (&subject, &self.token.kind)
        {
            return self.membership(subject);
        }
        let is_array = matches!(self.token.kind, TokenKind::Attribute(_))
            && !self.source[self.token.span.start..].starts_with('[');
        let expected =
            if is_array { "`(` (only a literal or a parameter can be looked up in an array)" } else { "`(`" };
        self.require(&TokenKind::Open, expected)?;
        let (mut values, mut others) = (Vec::new(), Vec::new());
        let is_subject_unknown = std::mem::take(&mut self.has_unknown);
        loop {
            let operand = self.operand()?;
            self.limits
                .check(Limit::InValues, values.len() + others.len() + 1)
                .map_err(|excess| ParseError::limit(excess, operand.span()))?;
            match (self.take_unknown(), operand) {
                (Some(replacement), _) => others.push(negate_if(negated, replacement)),
                (None, Operand::Literal { value, .. }) => values.push(value),
                (None, other) => {
                    self.count_copy(subject.memory_usage(), &other.span())?;
                    others.push(compare(subject.clone(), Comparison::Eq, other, self.source)?);
                }
            }
            match self.token.kind {
                TokenKind::Comma => self.advance()?,
                TokenKind::Close => break,
                _ => return Err(self.unexpected("`,` or `)`")),
            };
        }
        self.advance()?;
        self.has_unknown = is_subject_unknown;
        if others.is_empty() {
            subject.check_not_a_name(&values.iter().collect::<Vec<_>>(), self.source)?;
        }
        if !values.is_empty() {
            others.insert(0, apply_test(subject, Operator::In(values))?);
        }
        Ok(if others.len() == 1 { others.remove(0) } else { Condition::Or(others) })
    }

    /// Consumes a parameter, and returns its list of values.
    fn bound_list(&mut self, name: &str) -> Result<Vec<Value>, ParseError> {
        let span = self.advance()?.span;
        let values = self.parameters.list(name, &span)?;
        // A list is a single token, so the limit on tokens does not restrict the work that repeating it causes.
        let size = |value: &Value| size_of::<u64>() + value.as_ref().as_str().map_or(0, str::len);
        self.list_bytes += values.iter().map(size).sum::<usize>();
        for (limit, found) in [(Limit::InValues, values.len()), (Limit::FilterBytes, self.list_bytes)] {
            self.limits.check(limit, found).map_err(|excess| ParseError::limit(excess, span.clone()))?;
        }
        Ok(values)
    }

    /// Parses the parameter of `IN :name`.
    fn one_of_bound(&mut self, subject: Operand, name: &str) -> Result<Condition, ParseError> {
        let values = self.bound_list(name)?;
        subject.check_not_a_name(&values.iter().collect::<Vec<_>>(), self.source)?;
        if values.is_empty() { Ok(Condition::Constant(false)) } else { apply_test(subject, Operator::In(values)) }
    }

    fn between(&mut self, subject: Operand) -> Result<Condition, ParseError> {
        self.advance()?;
        let low = self.operand()?;
        self.require(&TokenKind::Keyword(Keyword::And), "AND and the upper bound")?;
        let high = self.operand()?;
        for end in [&low, &high] {
            if let Operand::Literal { value: Value::Bool(_), span } = end {
                return Err(order_of_booleans(span.clone()));
            }
        }
        if let (Operand::Literal { value: low, .. }, Operand::Literal { value: high, .. }) = (&low, &high) {
            subject.check_not_a_name(&[low, high], self.source)?;
            return apply_test(subject, Operator::Between(low.clone(), high.clone()));
        }
        let from = compare(subject.clone(), Comparison::Ge, low, self.source)?;
        Ok(Condition::And(vec![from, compare(subject, Comparison::Le, high, self.source)?]))
    }

    fn like(&mut self) -> Result<Operator, ParseError> {
        self.advance()?;
        if let TokenKind::Parameter(_) = self.token.kind {
            // A % in the parameter's value would become an unintended wildcard.
            return Err(self.unexpected("a pattern in quotes (for a parameter, use PREFIX, SUFFIX or CONTAINS)"));
        }
        let (pattern, span) = self.string("a pattern in quotes")?;
        let escape = if self.accept(Keyword::Escape)? { self.escape(false)? } else { None };
        if let Some(escape) = escape {
            check_escapes(&pattern, escape, span)?;
        }
        Ok(Operator::Like { pattern, escape })
    }

    /// Parses the string after ESCAPE.
    fn escape(&mut self, may_be_empty: bool) -> Result<Option<char>, ParseError> {
        let (text, span) = self.string("one character in quotes")?;
        match text.chars().count() {
            0 if may_be_empty => Ok(None),
            1 => Ok(text.chars().next()),
            count => Err(ParseError::new(ParseErrorKind::EscapeLength(count), span, "one character in quotes")),
        }
    }

    fn operand_string(&mut self) -> Result<String, ParseError> {
        self.advance()?;
        self.string_or_parameter()
    }

    fn string(&mut self, expected: &str) -> Result<(String, Range<usize>), ParseError> {
        let TokenKind::String(text) = &self.token.kind else { return Err(self.unexpected(expected)) };
        Ok((text.to_string(), self.advance()?.span))
    }
}

/// Quotes a token for an error message, truncating it if it is long.
fn quote(text: &str) -> String {
    match text.char_indices().nth(40) {
        Some((end, _)) => format!("`{}…`", &text[..end]),
        None => format!("`{text}`"),
    }
}

fn negate_if(negated: bool, condition: Condition) -> Condition {
    if negated { Condition::Not(Box::new(condition)) } else { condition }
}

fn order_of_booleans(span: Range<usize>) -> ParseError {
    ParseError::new(
        ParseErrorKind::OrderOfBooleans,
        span,
        "a number, a string or a TIMESTAMP; booleans support only = and <>",
    )
}

/// Checks that the escape character precedes only `%`, `_` or itself. If it is `%` or `_`, it is a wildcard elsewhere.
/// The error spans the whole pattern, because doubled quotes shift the offsets inside it.
fn check_escapes(pattern: &str, escape: char, span: Range<usize>) -> Result<(), ParseError> {
    Test::like(pattern, Some(escape)).map(|_| ()).map_err(|_| {
        let expected = format!("{escape} only before %, _ or {escape}");
        ParseError::new(ParseErrorKind::StrayEscape(escape), span, expected)
    })
}
