//! Lints for unquoted strings that still parse. They work on tokens, because in the syntax tree `01234` is 1234 and
//! `LAX` is `LAX = TRUE`.

use super::lexer::TokenKind::{self, Attribute, Close, Compare, End, Integer, Minus, Percent, Plus, Slash, Star};
use super::lexer::{Keyword, Lexer, Token};
use super::print::{attribute as named, string_literal};
use super::suggest::topic_advice;
use crate::Comparison::{Eq, Ne};
use crate::Limits;

/// A plus sign followed by at least this many digits is probably a telephone number.
const MIN_PHONE_DIGITS: usize = 7;

/// Returns the warnings for the text of a filter.
pub(super) fn find(text: &str, limits: &Limits) -> Vec<String> {
    let Ok(mut lexer) = Lexer::new(text, limits) else { return Vec::new() };
    let tokens: Vec<_> = std::iter::from_fn(|| lexer.next_token().ok().filter(|token| token.kind != End)).collect();
    let mut found = Vec::from_iter(single_name(&tokens, text));
    let mut rest = tokens.as_slice();
    for part in tokens.chunk_by(|one, next| is_arithmetic(one) && is_arithmetic(next)) {
        found.extend(identifier_digits(part, text).or_else(|| further_values(rest)));
        rest = &rest[part.len()..];
    }
    found
}

/// Checks for a filter that is only a name, which may be meant as a subject or as a word to search for.
fn single_name(tokens: &[Token<'_>], text: &str) -> Option<String> {
    let [Token { kind: Attribute(name), span }] = tokens else { return None };
    // Brackets show that an attribute is meant, unless they hold a topic.
    if text[span.clone()].starts_with(['[', '`']) && !name.contains(['/', '#']) {
        return None;
    }
    let advice = match topic_advice(name) {
        Some(advice) => format!("It {advice}"),
        None => {
            let word = string_literal(name);
            format!("For a value or a word, name its attribute, as in topic = {word} or body CONTAINS WORD {word}")
        }
    };
    Some(format!("the filter is a single name, which is read as {} = TRUE. {advice}", named(name)))
}

fn is_arithmetic(token: &Token<'_>) -> bool {
    matches!(token.kind, Integer(_) | TokenKind::Float(_) | Attribute(_) | Minus | Plus | Star | Slash | Percent)
}

/// Checks for digits that look like an identifier rather than a number: `555-1234`, `01234`, `+15551234`.
fn identifier_digits(operand: &[Token<'_>], text: &str) -> Option<String> {
    let typed = &text[operand.first()?.span.start..operand.last()?.span.end];
    let unsigned = typed.strip_prefix('+').unwrap_or(typed);
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let has_zero = |part: &str| part.len() > 1 && part.starts_with('0');
    let read =
        if is_digits(unsigned) && (has_zero(unsigned) || (unsigned != typed && unsigned.len() >= MIN_PHONE_DIGITS)) {
            format!("the number {}", unsigned.parse::<u64>().ok()?)
        } else if unsigned.contains('-') && unsigned.split('-').all(is_digits) {
            format!("the difference {}", unsigned.replace('-', " - "))
        } else if unsigned.split('/').all(is_digits) && unsigned.split('/').any(has_zero) {
            format!("the quotient {}", unsigned.replace('/', " / "))
        } else {
            return None;
        };
    Some(format!("{typed} is read as {read}; if it is a string, write '{typed}'"))
}

/// Checks whether the tokens start with a string comparison followed by bare words: `dest = 'SFO' OR LAX`.
fn further_values(tokens: &[Token<'_>]) -> Option<String> {
    let kind = |at: usize| tokens.get(at).map_or(&End, |token| &token.kind);
    let (Attribute(name), Compare(Eq | Ne), TokenKind::String(first)) = (kind(0), kind(1), kind(2)) else {
        return None;
    };
    let is_capitals = |word: &str| word.contains(char::is_uppercase) && !word.contains(char::is_lowercase);
    let word_after = |at: usize| {
        let Attribute(word) = kind(at + 1) else { return None };
        let is_alone = matches!(kind(at + 2), End | Close | TokenKind::Keyword(Keyword::And | Keyword::Or));
        // `kind = 'flight' AND cancelled` is common, and means what it says.
        let is_value = *kind(at) == TokenKind::Keyword(Keyword::Or)
            || (*kind(at) == TokenKind::Keyword(Keyword::And) && is_capitals(first) && is_capitals(word));
        (is_alone && is_value).then_some(word)
    };
    let words: Vec<_> = (3..tokens.len()).step_by(2).map_while(word_after).collect();
    let (name, word) = (named(name), named(words.first()?));
    let values: Vec<_> = [&first].into_iter().chain(&words).map(|value| string_literal(value)).collect();
    let (not, values) = (if *kind(1) == Compare(Ne) { "NOT " } else { "" }, values.join(", "));
    Some(format!(
        "the bare name {word} is read as {word} = TRUE; if it is a value of {name}, write {name} {not}IN ({values})"
    ))
}
