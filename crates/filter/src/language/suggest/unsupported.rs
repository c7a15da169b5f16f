//! Recognises syntax from other languages that filters have no equivalent for.
//!
//! Respelling such a text often yields a valid filter with a different meaning, which is worse than no suggestion:
//! `flags & 4 = 4` would become `flags AND 4 = 4`.

use super::pieces::Piece;
use super::spellings::{begins_condition, ends_condition, is};
use crate::language::parser::{INTEGER_TYPES, NUMBER_TYPES};

/// SQL words that would otherwise be joined with their neighbours into one name.
const INFIX_WORDS: [&str; 7] = ["MOD", "DIV", "ILIKE", "RLIKE", "REGEXP", "MATCHES", "BY"];

/// Operators whose operand is a quantity rather than an identifier such as seat `12A`.
const NUMERIC_OPERATORS: [&str; 12] = ["<", "<=", ">", ">=", "=>", "=<", "+", "-", "*", "/", "%", "BETWEEN"];

pub(super) fn has_unsupported_syntax(pieces: &[Piece]) -> bool {
    (1..pieces.len()).any(|at| is_bitwise(pieces, at) || is_infix_word(pieces, at) || is_quantity(pieces, at))
}

/// Whether the error is at a cast in PostgreSQL's notation, `price::numeric`.
pub(super) fn is_postfix_cast(source: &str, at: usize) -> bool {
    let Some(rest) = source.get(at..).and_then(|rest| rest.strip_prefix("::")) else { return false };
    let word = rest.split(|it: char| !it.is_alphanumeric()).next().unwrap_or_default();
    INTEGER_TYPES.iter().chain(&NUMBER_TYPES).any(|name| name.eq_ignore_ascii_case(word))
}

/// Whether the piece is `&` or `|` with a single operand, rather than a whole comparison, on either side.
fn is_bitwise(pieces: &[Piece], at: usize) -> bool {
    (is(&pieces[at], "&") || is(&pieces[at], "|"))
        && at + 1 < pieces.len()
        && (begins_condition(pieces, at - 1) || ends_condition(pieces, at + 1))
}

fn is_infix_word(pieces: &[Piece], at: usize) -> bool {
    INFIX_WORDS.iter().any(|word| is(&pieces[at], word))
        && is(&pieces[at - 1], "name")
        && pieces.get(at + 1).is_some_and(|next| is(next, "name"))
}

/// Whether the piece is a number with a unit (`10MB`) or a relative time (`now-1h`), and is used as an amount.
fn is_quantity(pieces: &[Piece], at: usize) -> bool {
    let Piece::Name(text) = &pieces[at] else { return false };
    let text = text.to_ascii_lowercase();
    let unit = text.trim_start_matches(|character: char| character.is_ascii_digit() || "+-.".contains(character));
    let has_unit = unit.len() < text.len() && !unit.is_empty() && unit.chars().all(char::is_alphabetic);
    (has_unit || text.starts_with("now-") || text.starts_with("now+"))
        && NUMERIC_OPERATORS.iter().any(|operator| is(&pieces[at - 1], operator))
}
