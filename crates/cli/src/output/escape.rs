//! Makes untrusted text safe for a terminal or a log.

use std::borrow::Cow;

/// Replaces control characters, which could move the cursor, rename the window or forge a line, with JSON escapes. Line
/// feeds and tabs are kept.
pub(crate) fn escape_controls(text: &str) -> Cow<'_, str> {
    let is_hidden = |c: char| c.is_control() && c != '\n' && c != '\t';
    if !text.contains(is_hidden) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        if is_hidden(c) {
            escaped += &format!("\\u{:04x}", u32::from(c));
        } else {
            escaped.push(c);
        }
    }
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_control_characters_change() {
        assert!(matches!(escape_controls("Zürich\n\t☂"), Cow::Borrowed(_)));
        assert_eq!(escape_controls("a\x1b[2Jb\r\u{9b}31m\x7f"), r"a\u001b[2Jb\u000d\u009b31m\u007f");
    }
}
