//! `ENCODED '…'`: the text of a filter whose canonical form cannot be written out within the limits.
//!
//! The canonical form repeats a name or an expression for each of its ranges and patterns, and parameters can supply
//! more values than a text may have. Its encoding in hexadecimal always fits, so every filter can be read back.

use super::error::{ParseError, ParseErrorKind};
use super::lexer::{Lexer, TokenKind};
use crate::{Filter, Limit, Limits};

const WORD: &str = "ENCODED";

/// Returns `written` if it parses as `filter`, and otherwise the encoded form.
pub(super) fn unless_readable(filter: &Filter, written: String) -> String {
    if is_readable(filter, &written) {
        return written;
    }
    let bytes = filter.to_bytes();
    // A program can also assemble a filter beyond the limits, which has no readable form.
    if Filter::from_bytes(&bytes).is_err() {
        return written;
    }
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]).filter_map(|it| char::from_digit(it.into(), 16));
    format!("{WORD} '{}'", String::from_iter(digits))
}

fn is_readable(filter: &Filter, written: &str) -> bool {
    let limits = Limits::default();
    if !filter.has_nested() && written.len() <= 2 * limits.maximum(Limit::Nesting) {
        return true;
    }
    // Requests carry the text in JSON, where it must not take more room than the longest encoded form.
    let max_bytes = limits.maximum(Limit::FilterBytes);
    if !serde_json::to_string(written).is_ok_and(|json| json.len() <= 2 * max_bytes) {
        return false;
    }
    let Ok(mut lexer) = Lexer::new(written, &limits) else { return false };
    let mut depth = 0;
    while depth <= limits.maximum(Limit::Nesting) {
        match lexer.next_token().map(|token| token.kind) {
            Ok(TokenKind::Open) => depth += 1,
            Ok(TokenKind::Close) => depth -= 1,
            // Whether an OR is nested depends on the rest of the text.
            Ok(TokenKind::End) if filter.has_nested() => return Filter::parse(written).is_ok_and(|it| it == *filter),
            // While it is parsed, a part of a filter can be somewhat larger than the whole.
            Ok(TokenKind::End) => {
                return filter.to_bytes().len() <= max_bytes / 4 * 3 || Filter::parse(written).is_ok();
            }
            Ok(_) => {}
            Err(_) => break,
        }
    }
    false
}

/// Returns `None` unless the whole text has the encoded form.
pub(super) fn parse(text: &str, limits: &Limits) -> Option<Result<Filter, ParseError>> {
    let digits = text.trim().strip_prefix(WORD)?.trim_start().strip_prefix('\'')?.strip_suffix('\'')?;
    limits.check(Limit::FilterText, text.len()).ok()?;
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let bytes = digits.as_bytes().chunks(2).map(|pair| Some((digit(&pair[0])? << 4 | digit(pair.get(1)?)?) as u8));
    Some(match Filter::from_bytes(&bytes.collect::<Option<Vec<u8>>>()?) {
        Ok(filter) if *limits == Limits::default() => Ok(filter),
        Ok(filter) => filter.or(&Filter::never(), limits).map_err(|excess| ParseError::limit(excess, 0..text.len())),
        Err(error) => Err(unexpected(text, &format!("a filter exactly as Enroute printed it ({error})"))),
    })
}

/// Returns the error for an encoded filter that is not accepted.
pub(super) fn unexpected(text: &str, expected: &str) -> ParseError {
    ParseError::new(ParseErrorKind::UnexpectedToken(format!("`{WORD}`")), 0..text.len(), expected)
}
