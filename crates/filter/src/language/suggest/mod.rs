//! Suggests a correction for a text that is not a valid filter.
//!
//! The text is split into [pieces] by a more tolerant tokeniser than the lexer, and [spellings] from other languages
//! and keyboards are replaced. The result is suggested only if it parses, so every suggestion is a valid filter.

mod colons;
mod pieces;
mod spellings;
mod topics;
mod units;
mod unsupported;

pub(super) use pieces::{as_time, is_quote};
pub(super) use spellings::character;
pub(super) use topics::advice as topic_advice;

use super::error::{ParseError, ParseErrorKind};
use super::lexer::is_bare_name;
use super::parameters::Bindings;
use super::parser;
use crate::{Explanation, Limits, WarningKind};
use pieces::{Dates, Piece};
use spellings::{begins_condition, ends_condition, is};

/// Maximum length in bytes of a text that gets a suggestion. A longer one would be unreadable in an error message.
const MAX_SOURCE_BYTES: usize = 1_000;

/// Appends a suggested correction to the error, if there is one.
pub(super) fn add(mut error: ParseError, source: &str, parameters: &Bindings, limits: &Limits) -> ParseError {
    if matches!(error.kind, ParseErrorKind::Limit(_)) {
        return error;
    }
    if is_event_pattern(source) {
        error.expected += ". This looks like JSON, but a filter is a condition such as source = 'shop'. If it is an \
            EventBridge pattern, translate it with `enroute filter convert`";
        return error;
    }
    if let Some(advice) = units::advice(&error, source) {
        error.expected += &advice;
    }
    if source.len() > MAX_SOURCE_BYTES {
        return error;
    }
    if let Some(advice) = topic_advice(source.trim()) {
        error.expected += &format!(". This {advice}");
        return error;
    }
    if unsupported::is_postfix_cast(source, error.span.start) {
        error.expected += ". To convert text to a number, write CAST(name AS DOUBLE) or CAST(name AS INTEGER)";
        return error;
    }
    if unsupported::has_unsupported_syntax(&pieces::tokenise(source, Dates::Times)) {
        return error;
    }
    let pieces = corrected(source, Dates::Times);
    let text = pieces::join(&pieces);
    if parser::parse(&text, parameters, limits).is_ok()
        && !is_one_name(&pieces)
        && !swallows_condition(&pieces, source)
        && !misleads(&text, parameters, limits)
    {
        let is_odd = |piece: &Piece| matches!(piece, Piece::Name(name) if !is_bare_name(name));
        if pieces.iter().any(is_odd) {
            error.expected.push_str(" (put a name with special characters in brackets or backticks)");
        }
        let with_strings = pieces::join(&corrected(source, Dates::Strings));
        if with_strings != text && parser::parse(&with_strings, parameters, limits).is_ok() {
            error.expected.push_str(". If the date is a string, as `enroute pub` sends it without --time, write ");
            error.expected.push_str(&with_strings);
            error.expected.push_str(". A timestamp needs the TIMESTAMP keyword");
        }
        error.expected.push_str(". Try: ");
        error.expected.push_str(&text);
    }
    error
}

/// Whether the text is a JSON object with a list of values. One without a list can be respelled as a filter.
fn is_event_pattern(source: &str) -> bool {
    source
        .trim_start()
        .strip_prefix('{')
        .is_some_and(|members| members.trim_start().starts_with('"') && members.contains('['))
}

/// Whether a suggestion that parses exceeds a limit, or would itself draw a warning that it cannot match.
fn misleads(suggestion: &str, parameters: &Bindings, limits: &Limits) -> bool {
    match Explanation::with_bindings(suggestion, parameters, limits) {
        Ok(explanation) => explanation.warnings.iter().any(|warning| warning.kind == WarningKind::NeverTrue),
        Err(_) => true,
    }
}

fn corrected(source: &str, dates: Dates) -> Vec<Piece> {
    let mut pieces = spellings::replace(colons::split(&pieces::tokenise(source, dates), dates));
    colons::compare(&mut pieces);
    pieces
}

/// Returns whether a whole condition was joined into one name. `[dest SFO]` is valid, but not what the author meant.
fn swallows_condition(pieces: &[Piece], source: &str) -> bool {
    let was_one = |name: &str| source.contains(&format!("[{name}]")) || source.contains(&format!("`{name}`"));
    pieces.iter().enumerate().any(|(at, piece)| {
        matches!(piece, Piece::Name(name) if name.contains([' ', ':', '/', '#']) && !was_one(name))
            && begins_condition(pieces, at)
            && ends_condition(pieces, at)
    })
}

/// Any text is a valid filter once it is in brackets, so that is no sign of what the author meant.
fn is_one_name(pieces: &[Piece]) -> bool {
    let inner: Vec<_> = pieces.iter().filter(|piece| !is(piece, "(") && !is(piece, ")")).collect();
    matches!(inner[..], [Piece::Name(_)])
}
