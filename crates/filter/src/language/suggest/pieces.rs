//! A tolerant tokeniser for filter-like text in any syntax, and its inverse.

use crate::Timestamp;
use crate::language::lexer::{is_bare_name, is_keyword};
use crate::language::print::string_literal;

/// A token, converted to the spelling of the filter language where one exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Piece {
    /// An attribute.
    Name(String),
    /// A literal in filter syntax, or a path into an array.
    Value(String),
    /// Text in double quotes, which is a string in filters but a name in SQL.
    DoubleQuoted(String),
    /// A keyword, an operator, or any unrecognised text.
    Symbol(String),
}

/// The interpretation of an unquoted date. Events carry dates both as timestamps and as strings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dates {
    Times,
    Strings,
}

/// Single and double quotes, including their typographic and full-width forms.
const QUOTES: [&str; 2] = ["'‘’‚‛＇´′", "\"“”„‟＂″«»"];

pub(in crate::language) fn is_quote(character: char) -> bool {
    QUOTES.iter().any(|family| family.contains(character))
}

pub(super) fn tokenise(text: &str, dates: Dates) -> Vec<Piece> {
    let mut pieces: Vec<Piece> = Vec::new();
    // Inside an IN list a comma separates values, rather than being a decimal comma.
    let mut is_list = false;
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        let (piece, length) =
            quoted(rest, first).or_else(|| word(rest, is_list, dates)).unwrap_or_else(|| symbol(rest, first));
        if let Piece::Symbol(symbol) = &piece {
            is_list = match symbol.as_str() {
                "(" | "[" | "{" => {
                    matches!(pieces.last(), Some(Piece::Symbol(before)) if before.eq_ignore_ascii_case("IN"))
                }
                ")" | "]" | "}" => false,
                _ => is_list,
            };
        }
        rest = rest[length..].trim_start();
        let time = match (&piece, pieces.last()) {
            (Piece::Value(text), Some(Piece::Symbol(word) | Piece::Name(word))) if is_time_word(word) => {
                as_time(text.trim_matches('\''))
            }
            _ => None,
        };
        match time {
            Some(time) => {
                pieces.pop();
                pieces.push(Piece::Value(time));
            }
            None => pieces.push(piece),
        }
    }
    pieces
}

/// Returns whether this word introduces a timestamp literal, in filters or in SQL.
fn is_time_word(word: &str) -> bool {
    ["TIMESTAMP", "TIMESTAMPTZ", "DATETIME", "DATE"].iter().any(|known| known.eq_ignore_ascii_case(word))
}

/// Reads a string or name in quotes of any kind. Returns it with its length in the text.
fn quoted(rest: &str, first: char) -> Option<(Piece, usize)> {
    if first == '`' || first == '[' {
        let close = if first == '`' { '`' } else { ']' };
        let name = &rest[1..][..rest[1..].find(close)?];
        let is_name =
            first == '`' || name.starts_with(|character: char| character.is_alphabetic() || "_$@".contains(character));
        return (is_name && !name.contains(',')).then(|| (Piece::Name(name.to_owned()), name.len() + 2));
    }
    let family = QUOTES.iter().find(|family| family.contains(first))?;
    // An ASCII quote is closed only by the same character, if that occurs again.
    let is_plain = first.is_ascii() && rest[1..].contains(first);
    let closes = |character: char| if is_plain { character == first } else { family.contains(character) };
    let mut text = String::new();
    let mut characters = rest.char_indices().skip(1).peekable();
    while let Some((at, character)) = characters.next() {
        let next = characters.peek().map(|&(_, next)| next);
        if (character == '\\' && next.is_some_and(closes)) || (closes(character) && is_plain && next == Some(first)) {
            text.extend(next);
            characters.next();
        } else if closes(character) {
            let is_double = *family == QUOTES[1];
            let piece = if is_double { Piece::DoubleQuoted(text) } else { Piece::Value(string_literal(&text)) };
            return Some((piece, at + character.len_utf8()));
        } else {
            text.push(character);
        }
    }
    None
}

/// Reads a keyword, number, timestamp or name, allowing the punctuation common in JSON names. Returns it with its
/// length in the text.
fn word(rest: &str, is_list: bool, dates: Dates) -> Option<(Piece, usize)> {
    let digits = rest.strip_prefix(['-', '+']).unwrap_or(rest);
    let starts = |character: char| character.is_alphanumeric() || matches!(character, '_' | '$' | '@' | '#');
    if !rest.starts_with(starts)
        && !digits.trim_start_matches('.').starts_with(|character: char| character.is_ascii_digit())
    {
        return None;
    }
    let belongs = |character: char| starts(character) || matches!(character, '.' | '-' | '+' | ':' | '/');
    let end =
        |from: usize| rest[from..].find(|character| !belongs(character)).map_or(rest.len(), |length| from + length);
    let mut length = end(rest.chars().next()?.len_utf8());
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let decimals = rest[length..].strip_prefix(',').map_or("", |behind| &behind[..end(length + 1) - length - 1]);
    if !is_list && is_digits(digits[..length - (rest.len() - digits.len())].as_ref()) && is_digits(decimals) {
        // A comma before exactly three digits is more likely a thousands separator.
        let comma = if decimals.len() == 3 { "" } else { "." };
        let number = format!("{}{comma}{decimals}", &rest[..length]);
        return Some((Piece::Value(number), length + 1 + decimals.len()));
    }
    let text = &rest[..length];
    if is_keyword(text) {
        let is_value = text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false");
        return Some((
            if is_value { Piece::Value(text.to_uppercase()) } else { Piece::Symbol(text.to_owned()) },
            length,
        ));
    }
    if let Some(time) = as_time(text) {
        return Some((Piece::Value(if dates == Dates::Times { time } else { string_literal(text) }), length));
    }
    if has_year_last(text) {
        return Some((Piece::Symbol(text.to_owned()), length));
    }
    let number = text.replace('_', "");
    if number.starts_with(|first: char| !first.is_alphabetic()) && number.parse::<f64>().is_ok() {
        return Some((Piece::Value(number), length));
    }
    // A path such as `items[0].sku` or `tags[]` is kept as it was typed.
    if rest[length..]
        .strip_prefix('[')
        .is_some_and(|index| index.starts_with(|first: char| "-]0123456789".contains(first)))
    {
        let length = rest.find(|character| !belongs(character) && !"[]".contains(character)).unwrap_or(rest.len());
        return Some((Piece::Value(rest[..length].to_owned()), length));
    }
    let mut name = text.to_owned();
    // The last segment may be quoted: headers.`route-to`.
    if name.ends_with('.')
        && let Some(first) = rest[length..].chars().next()
        && let Some((Piece::Name(part) | Piece::DoubleQuoted(part), more)) = quoted(&rest[length..], first)
    {
        name.push_str(&part);
        length += more;
    }
    Some((Piece::Name(name), length))
}

fn symbol(rest: &str, first: char) -> (Piece, usize) {
    let is_operator = |character: char| "=<>!~&|:".contains(character);
    let length = match rest.find(|character| !is_operator(character)) {
        Some(0) => first.len_utf8(),
        end => end.unwrap_or(rest.len()),
    };
    (Piece::Symbol(rest[..length].to_owned()), length)
}

/// Returns a timestamp literal if the text looks like a time. A missing time of day means midnight, and a missing zone
/// UTC.
pub(in crate::language) fn as_time(text: &str) -> Option<String> {
    let text = with_iso_date(text).unwrap_or_else(|| text.to_owned());
    let complete = ["", "Z", "T00:00:00Z"].into_iter().map(|end| format!("{text}{end}"));
    let time = complete.into_iter().find(|text| text.parse::<Timestamp>().is_ok())?;
    Some(format!("TIMESTAMP {}", string_literal(&time)))
}

/// Returns whether the text is a date such as `1/2/2013`. The order of day and month is ambiguous, so it is not
/// corrected.
fn has_year_last(text: &str) -> bool {
    let parts: Vec<&str> = text.split(['/', '-']).collect();
    let is_number = |part: &&str| part.bytes().all(|byte| byte.is_ascii_digit());
    parts.iter().all(is_number) && matches!(parts[..], [_, _, year] if year.len() == 4)
}

/// Rewrites a leading `2013/1/31` as `2013-01-31` and keeps the rest.
fn with_iso_date(text: &str) -> Option<String> {
    let (date, rest) =
        text.split_at(text.find(|character: char| !"0123456789/-".contains(character)).unwrap_or(text.len()));
    let mut parts = date.split(['/', '-']);
    let (year, month, day) = (parts.next()?, parts.next()?, parts.next()?);
    (year.len() == 4 && parts.next().is_none()).then(|| format!("{year}-{month:0>2}-{day:0>2}{rest}"))
}

/// Joins pieces into the text of a filter.
pub(super) fn join(pieces: &[Piece]) -> String {
    let mut text = String::new();
    for piece in pieces {
        let part = match piece {
            Piece::Name(name) if is_bare_name(name) => name.clone(),
            Piece::Name(name) => format!("[{}]", name.replace(']', "]]")),
            Piece::DoubleQuoted(string) => string_literal(string),
            Piece::Value(text) => text.clone(),
            Piece::Symbol(text) => text.to_uppercase(),
        };
        let is_close = text.is_empty() || text.ends_with(['(', '-']);
        if !is_close && part != ")" && part != "," {
            text.push(' ');
        }
        text.push_str(&part);
    }
    text
}
