//! Repairs the invalid JSON that common programs emit: non-finite numbers and unpaired surrogates.

use serde::de::{Deserializer, Visitor};
use std::fmt;

/// A copy of a text in which `NaN` and infinities are overwritten with digits, so that it parses with the same offsets.
pub(super) struct RepairedText<'t> {
    original: &'t str,
    pub(super) text: String,
}

impl<'t> RepairedText<'t> {
    /// Returns `None` if the text has no non-finite numbers.
    pub(super) fn new(original: &'t str) -> Option<RepairedText<'t>> {
        let mut text = String::with_capacity(original.len());
        let mut rest = original;
        while let Some(first) = rest.chars().next() {
            let length = match first {
                '"' => string_length(rest),
                _ if belongs_to_word(first) => rest.find(|other| !belongs_to_word(other)).unwrap_or(rest.len()),
                _ => first.len_utf8(),
            };
            let (part, behind) = rest.split_at(length);
            if is_non_finite(part) {
                text.extend(std::iter::repeat_n('1', length))
            } else {
                text.push_str(part)
            }
            rest = behind;
        }
        (text != original).then_some(RepairedText { original, text })
    }

    /// Returns the original text of `part`, a slice of the repaired text, if the repair changed it.
    pub(super) fn written(&self, part: &str) -> Option<&'t str> {
        let start = part.as_ptr().addr().checked_sub(self.text.as_ptr().addr())?;
        self.original.get(start..start + part.len()).filter(|original| *original != part)
    }

    /// Returns the original as compact, valid JSON, with null for each non-finite number.
    pub(super) fn with_nulls(&self) -> String {
        super::array::tokens(self.original).map(|token| if is_non_finite(token) { "null" } else { token }).collect()
    }
}

pub(super) fn belongs_to_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '+' | '-' | '.')
}

/// Returns the length of the quoted string at the start of `text`, or the whole length if it is unterminated.
pub(super) fn string_length(text: &str) -> usize {
    let mut is_escaped = true;
    let end = text.bytes().position(|byte| {
        let ends = byte == b'"' && !is_escaped;
        is_escaped = !is_escaped && byte == b'\\';
        ends
    });
    end.map_or(text.len(), |end| end + 1)
}

/// Recognises NaN and infinity as Python, JavaScript and C print them.
fn is_non_finite(word: &str) -> bool {
    let name = word.strip_prefix(['-', '+']).unwrap_or(word);
    ["NaN", "Infinity", "inf"].iter().any(|known| name.eq_ignore_ascii_case(known))
}

/// Decodes a JSON string and replaces each unpaired surrogate with U+FFFD. Truncating a string in JavaScript leaves
/// one.
pub(super) fn string(raw: &str) -> Result<String, serde_json::Error> {
    serde_json::Deserializer::from_str(raw).deserialize_bytes(SurrogateVisitor)
}

struct SurrogateVisitor;

impl Visitor<'_> for SurrogateVisitor {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<String, E> {
        let mut string = String::with_capacity(bytes.len());
        for chunk in bytes.utf8_chunks() {
            string.push_str(chunk.valid());
            // The first of the three bytes that encode a surrogate.
            if chunk.invalid().first() == Some(&0xED) {
                string.push(char::REPLACEMENT_CHARACTER);
            }
        }
        Ok(string)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_numbers_outside_strings_are_repaired() {
        let text = r#"{"NaN":NaN,"é\\":"\"NaN",a:-Infinity , [+inf,nano,1e5,-NAN]}"#;
        let repaired = RepairedText::new(text).unwrap();
        assert_eq!(repaired.text, r#"{"NaN":111,"é\\":"\"NaN",a:111111111 , [1111,nano,1e5,1111]}"#);
        let start = repaired.text.find("111111111").unwrap();
        assert_eq!(repaired.written(&repaired.text[start..start + 9]), Some("-Infinity"));
        assert_eq!(repaired.written(&repaired.text[..5]), None);
        for text in ["", "\"NaN", "{\"a\":1}", "nan1", "é"] {
            assert!(RepairedText::new(text).is_none(), "{text}");
        }
    }

    #[test]
    fn unpaired_surrogates_are_replaced() {
        assert_eq!(string(r#""a\ud83d""#).unwrap(), "a\u{FFFD}");
        assert_eq!(string(r#""\ude80b\ud83d\u00e9\ud83d\ude80""#).unwrap(), "\u{FFFD}b\u{FFFD}é\u{1F680}");
        assert!(string(r#""\x41""#).is_err());
    }
}
