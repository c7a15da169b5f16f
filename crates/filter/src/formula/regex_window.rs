//! Shortens the text that a search such as `.*\berror\b.*` reads, because the library takes tens of nanoseconds for
//! each byte.
//!
//! If a literal follows the leading `.*`, that `.*` takes everything before the literal's first occurrence, which can
//! be left out. The same holds at the end. One character remains for `\b` to look at.

use std::borrow::Cow;

/// The literals next to a leading and a trailing `.*`. An empty one shortens nothing.
#[derive(Default)]
pub(super) struct Window {
    first: Box<str>,
    last: Box<str>,
    ignores_case: bool,
    dot_takes_lines: bool,
}

impl Window {
    /// Reads a valid regular expression.
    pub(super) fn of(regex: &str) -> Window {
        let flags = ["(?i)", "(?s)", "(?is)", "(?si)"].into_iter().find(|it| regex.starts_with(it)).unwrap_or_default();
        let (regex, ignores_case) = (&regex[flags.len()..], flags.contains('i'));
        if regex.contains('|') || regex.contains("(?") {
            return Window::default();
        }
        let [first, last] = [first_literal(regex), last_literal(regex)]
            .map(|literal| fold(literal.unwrap_or_default(), ignores_case).into());
        Window { first, last, ignores_case, dot_takes_lines: flags.contains('s') }
    }

    /// Returns a part of the text that matches exactly if the whole does, or `None` if it cannot match.
    pub(super) fn cut<'a>(&self, text: &'a str) -> Option<&'a str> {
        let folded = fold(text, self.ignores_case);
        let first = memchr::memmem::find(folded.as_bytes(), self.first.as_bytes())?;
        let last = memchr::memmem::rfind(folded.as_bytes(), self.last.as_bytes())? + self.last.len();
        let (start, end) = (text.floor_char_boundary(first.saturating_sub(1)), text.ceil_char_boundary(last + 1));
        let is_taken = |part: &str| self.dot_takes_lines || !part.contains('\n');
        text.get(start..end).filter(|_| is_taken(&text[..start]) && is_taken(&text[end..]))
    }
}

fn fold(text: &str, ignores_case: bool) -> Cow<'_, str> {
    if ignores_case { text.to_ascii_lowercase().into() } else { text.into() }
}

fn first_literal(regex: &str) -> Option<&str> {
    let rest = regex.strip_prefix(".*")?.trim_start_matches(r"\b");
    let (literal, after) = rest.split_at(rest.len() - rest.trim_start_matches(char::is_alphanumeric).len());
    // A repetition applies to the last character.
    if after.starts_with(['?', '*', '+', '{']) { literal.strip_suffix(char::is_alphanumeric) } else { Some(literal) }
}

fn last_literal(regex: &str) -> Option<&str> {
    let rest = regex.strip_suffix(".*")?.trim_end_matches(r"\b");
    let (before, literal) = rest.split_at(rest.trim_end_matches(char::is_alphanumeric).len());
    // Other escapes may be longer than one letter.
    if before.ends_with('\\') { literal.strip_prefix(['b', 'd', 's', 'w']) } else { Some(literal) }
}

#[cfg(test)]
mod tests {
    use super::super::{Check, CheckKind, eval::StackValue};
    use super::*;
    use enroute_tables::hash_number;
    use regex_lite::Regex;

    #[test]
    fn only_the_surroundings_of_a_word_remain() {
        assert_eq!(Window::of(r"(?i).*\bword\b.*").cut("one Word, or two"), Some(" Word,"));
    }

    #[test]
    fn checks_accept_and_match_what_the_library_does() {
        let pieces =
            r"ab ab a a b É \b \b \B \w \s \\ \ \x61 \n . .* ? * + {0} {2} {end} ^ $ ( ) (a) [ ] | (?i) (?x: #";
        let pieces: Vec<&str> = pieces.split(' ').collect();
        let (mut draws, mut shortened) = (0, 0);
        let mut join = |pieces: &[&str], most: u64| -> String {
            draws += 1;
            let count = 1 + hash_number(draws, 1) % most;
            (0..count).map(|at| pieces[hash_number(draws << 8 | at, 2) as usize % pieces.len()]).collect()
        };
        for _ in 0..10_000 {
            let regex =
                join(&["", ".*", ".*", "(?i).*", "(?s).*"], 1) + &join(&pieces, 4) + &join(&["", ".*", ".*"], 1);
            let check = Check::new(CheckKind::Matches, &regex);
            assert_eq!(check.is_ok(), Regex::new(&regex).is_ok(), "{regex}");
            let (Ok(check), Ok(whole)) = (check, Regex::new(&format!(r"\A(?:{regex})\z"))) else { continue };
            for _ in 0..30 {
                let text = join(&["ab", "ab", "a", "b", "AB", " ", " ", "É", "\n", "\\"], 7);
                let expected = whole.is_match(&text);
                assert_eq!(
                    check.apply(&[StackValue::String(text.as_str().into())]),
                    Some(expected),
                    "{regex} {text:?}"
                );
                shortened += usize::from(expected && Window::of(&regex).cut(&text) != Some(&text));
            }
        }
        assert!(shortened > 1_000, "{shortened}");
    }
}
