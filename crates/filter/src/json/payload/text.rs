//! The text of a payload. A payload is never refused, so it has an encoding whatever its bytes are.

use crate::json::repair;
use crate::{PayloadFields, Value};
use std::borrow::Cow;

impl PayloadFields<'_> {
    /// The longest text that becomes the attribute `value`. Filters read a longer one from the payload.
    pub const MAX_VALUE_BYTES: usize = 256;

    /// Decodes a payload, and trims it. Bytes that are not UTF-8 are read as ISO 8859-1. Returns `None` if that gives
    /// neither JSON nor a plausible text.
    pub fn text(payload: &[u8]) -> Option<Cow<'_, str>> {
        if let Ok(text) = str::from_utf8(payload) {
            return Some(trim(text).into());
        }
        let is_json = trim(payload.utf8_chunks().next()?.valid()).starts_with(['{', '[']);
        let is_control = |byte: &u8| matches!(byte, 0..=8 | 0x0e..=0x1a | 0x1c..=0x1f | 0x7f);
        let end = payload.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        if !is_json && payload[..end].iter().any(is_control) {
            return None;
        }
        let mut text = String::with_capacity(payload.len());
        for chunk in payload.utf8_chunks() {
            text.push_str(chunk.valid());
            text.extend(chunk.invalid().iter().copied().map(char::from));
        }
        // The languages of ISO 8859-1 are mostly written in ASCII. A binary number often ends in zeros.
        let foreign = payload.iter().filter(|byte| !byte.is_ascii()).count();
        let is_text = 2 * foreign < end && (payload.len() - end <= 1 || payload.len() > size_of::<f64>());
        (is_json || is_text).then(|| trim(&text).to_owned().into())
    }

    /// Converts a text to a number, a boolean or a string without its quotes if it is one in JSON, and to a string
    /// otherwise.
    pub fn scalar(text: &str) -> Value {
        match serde_json::from_str(text) {
            Ok(serde_json::Value::Bool(value)) => value.into(),
            Ok(serde_json::Value::String(value)) => value.into(),
            Ok(serde_json::Value::Number(number)) => match (number.as_i64(), number.as_f64()) {
                (Some(value), _) => value.into(),
                (None, Some(value)) => value.into(),
                (None, None) => text.into(),
            },
            Ok(_) | Err(_) => text.into(),
        }
    }

    /// Like [`PayloadFields::scalar`], for a text that no payload keeps. A number that would be rounded stays a string.
    pub fn exact_scalar(text: &str) -> Value {
        match PayloadFields::scalar(text) {
            Value::Float(_) if crate::json::digits::may_have_rounded(text.as_bytes()) => text.into(),
            value => value,
        }
    }
}

/// Removes white space, a byte-order mark, and the NUL bytes with which programs in C end a string. Binary data that
/// happens to be UTF-8 keeps those.
fn trim(text: &str) -> &str {
    let text = text.trim_start_matches('\u{feff}').trim();
    let shorter = text.trim_end_matches(|it: char| it == '\0' || it.is_whitespace());
    let is_binary = || shorter.is_empty() || shorter.contains(|it: char| it.is_control() && !it.is_whitespace());
    if shorter.len() < text.len() && !text.starts_with(['{', '[']) && is_binary() { text } else { shorter }
}

/// Returns whether a text starts with a brace, a quoted key and a colon.
pub(in crate::json) fn has_first_key(text: &str) -> bool {
    let rest = text.strip_prefix('{').map(str::trim_start).filter(|rest| rest.starts_with('"'));
    rest.is_some_and(|rest| rest[repair::string_length(rest)..].trim_start().starts_with(':'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_decoded_and_trimmed_and_binary_data_is_not() {
        let cases: [(&[u8], Option<&str>); 10] = [
            (b"81.5\0", Some("81.5")),
            (b"\xef\xbb\xbf ON\r\n\0\0", Some("ON")),
            (b"T\xfcr\0", Some("Tür")),
            (b"{\"\xb0\":1}\0", Some("{\"°\":1}")),
            (b"\x01\0", Some("\x01\0")),
            (b"\0\0", Some("\0\0")),
            (b"\xff", None),
            (b"\x41\xa8\0\0", None),
            (b"\x41\xa8\0\x01", None),
            (b"\xcd\xcc\xac\x41", None),
        ];
        for (payload, text) in cases {
            assert_eq!(PayloadFields::text(payload).as_deref(), text, "{}", payload.escape_ascii());
        }
    }
}
