//! Human-readable texts of limited length.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The maximum length in bytes of a [`ShortText`], and of any other text in a control frame.
pub const MAX_TEXT: usize = 256;

/// A single line of at most [`MAX_TEXT`] bytes, such as a reason or a software version. Control characters become
/// spaces, so that a peer cannot send escape sequences to a terminal or forge log lines.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct ShortText(String);

impl ShortText {
    /// Truncates a text to [`MAX_TEXT`] bytes, at a character boundary.
    pub fn clip(text: impl Into<String>) -> ShortText {
        let mut text = text.into();
        let end = text.floor_char_boundary(MAX_TEXT);
        text.truncate(end);
        ShortText::on_one_line(text)
    }

    fn on_one_line(text: String) -> ShortText {
        ShortText(if text.contains(char::is_control) { text.replace(char::is_control, " ") } else { text })
    }

    /// The text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for ShortText {
    type Error = &'static str;

    /// Fails instead of truncating.
    fn try_from(text: String) -> Result<ShortText, &'static str> {
        if text.len() <= MAX_TEXT { Ok(ShortText::on_one_line(text)) } else { Err("a text of more than 256 bytes") }
    }
}

impl fmt::Display for ShortText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_spaces() {
        let hostile = "a\x1b[2Jb\r\nINFO c\u{9b}31m";
        let read = ShortText::try_from(hostile.to_owned()).expect("short");
        assert_eq!((read.as_str(), &read), ("a [2Jb  INFO c 31m", &ShortText::clip(hostile)));
    }

    #[test]
    fn clipping_keeps_characters_whole() {
        assert_eq!(ShortText::clip("short").as_str(), "short");
        let long = "é".repeat(MAX_TEXT);
        assert_eq!(ShortText::clip(long.clone()).as_str(), "é".repeat(MAX_TEXT / 2));
        assert_eq!(ShortText::clip(format!("x{long}")).as_str().len(), MAX_TEXT - 1);
        assert!(ShortText::try_from("x".repeat(MAX_TEXT)).is_ok());
        assert!(ShortText::try_from("x".repeat(MAX_TEXT + 1)).is_err());
    }
}
