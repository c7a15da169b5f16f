//! `CONTAINS WORD`: the test for words and phrases.
//!
//! The text and each term are normalised to their words in lowercase, with a space before and after each. The test is
//! then a search for substrings: `Sea-level ris*` becomes ` sea level ris`, without the last space.

use super::casefold;
use crate::keys::{Form, Needed, Tree};
use enroute_collections::Order;

/// The most bytes in all terms of one test. That many still fit into an announcement.
const MAX_LIST_BYTES: usize = 32 << 10;
const MAX_TERM_BYTES: usize = 1 << 10;
/// Separates the terms in the literal of a [`Check`](super::Check).
pub(crate) const SEPARATOR: &str = "\n";

/// The normalised terms of one test. They are sorted, and none starts with another.
pub(crate) struct Words(Vec<Box<[u8]>>);

/// Returns the canonical literal for some terms.
pub(crate) fn literal<'a>(terms: impl IntoIterator<Item = &'a str>) -> String {
    let mut terms: Vec<String> = terms.into_iter().map(|it| Vec::from_iter(it.split_whitespace()).join(" ")).collect();
    terms.order();
    terms.dedup();
    terms.join(SEPARATOR)
}

impl Words {
    /// Reads a [`literal`]. The error describes a valid one, phrased to follow the word "expected".
    pub(super) fn new(text: &str) -> Result<Words, String> {
        if text.len() > MAX_LIST_BYTES {
            let advice = "divide them among several subscriptions";
            return Err(format!("words of at most {MAX_LIST_BYTES} bytes in all, not {} ({advice})", text.len()));
        }
        if literal(text.split(SEPARATOR)) != text {
            return Err("words in canonical form".to_owned());
        }
        let mut needles = text.split(SEPARATOR).map(needle).collect::<Result<Vec<_>, _>>()?;
        needles.order();
        needles.dedup_by(|next, kept| next.starts_with(kept));
        Ok(Words(needles))
    }

    pub(super) fn are_in(&self, text: &str) -> bool {
        let mut words = Vec::new();
        normalise(text, &mut words);
        memchr::memchr_iter(b' ', &words).map(|at| &words[at..]).any(|rest| {
            let not_greater = &self.0[..self.0.partition_point(|needle| **needle <= *rest)];
            not_greater.last().is_some_and(|needle| rest.starts_with(needle))
        })
    }

    pub(super) fn literals(&self) -> Needed {
        Needed { form: Form::Words, tree: Tree::any(self.0.iter().cloned().map(Tree::literal)), is_exact: true }
    }
}

fn needle(term: &str) -> Result<Box<[u8]>, String> {
    if term.len() > MAX_TERM_BYTES {
        return Err(format!("a word or phrase of at most {MAX_TERM_BYTES} bytes, not {}", term.len()));
    }
    let (stem, mut needle) = (term.strip_suffix('*').unwrap_or(term), Vec::new());
    if stem.contains('*') || (stem != term && stem.ends_with(is_separator)) {
        return Err(format!("* only directly after the last word, as in 'sea level ris*', and not as in '{term}'"));
    }
    normalise(stem, &mut needle);
    if needle == b" " {
        return Err(format!("a word or phrase with a letter or a digit, not '{term}' (CONTAINS finds other text)"));
    }
    needle.truncate(needle.len() - usize::from(stem != term));
    Ok(needle.into())
}

/// The part that a character plays in a text.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// A letter, digit, combining mark or underscore.
    Letter,
    /// A word of its own: an emoji, or a character of a script that has no spaces between words.
    Word,
    Separator,
    /// An invisible character, which does not interrupt a word.
    Ignored,
}

fn role(character: char) -> Role {
    match u32::from(character) {
        // The soft hyphen, joiners, direction marks and variation selectors.
        0xAD | 0x200C..=0x200F | 0x2060 | 0xFE00..=0xFE0F | 0xFEFF | 0xE0100..=0xE01EF => Role::Ignored,
        0x2600..=0x27BF | 0x2B00..=0x2BFF | 0x1F000..=0x1FAFF => Role::Word,
        // Identifiers may contain these middle dots.
        0xB7 | 0x387 | 0x30FB | 0xFF65 => Role::Separator,
        _ if !unicode_ident::is_xid_continue(character) => Role::Separator,
        // Thai, Lao, Myanmar and Khmer.
        0xE00..=0xEFF | 0x1000..=0x109F | 0x1780..=0x17FF => Role::Word,
        // Kana, Bopomofo and Han.
        0x3000..=0x312F | 0x31A0..=0x9FFF | 0xF900..=0xFAFF | 0xFF66..=0xFF9F | 0x20000..=0x3FFFF => Role::Word,
        _ => Role::Letter,
    }
}

fn is_separator(character: char) -> bool {
    role(character) == Role::Separator
}

/// Appends the normalised form of a text.
pub(crate) fn normalise(text: &str, out: &mut Vec<u8>) {
    out.reserve(text.len() + 2);
    out.push(b' ');
    // The length of `out` after the last character that was a word of its own, and whether punctuation followed it.
    let (mut word_end, mut is_interrupted) = (0, false);
    let mut rest = text;
    loop {
        let (ascii, others) = rest.split_at(ascii_prefix(rest.as_bytes()));
        append_ascii(ascii.as_bytes(), out);
        let Some(character) = others.chars().next() else { break };
        rest = &others[character.len_utf8()..];
        // If the run has a letter, the next word does not start at `word_end` anyway.
        is_interrupted |= !ascii.chars().all(char::is_whitespace);
        match role(character) {
            Role::Ignored => {}
            Role::Letter => push_folded(character, out),
            Role::Separator => {
                // A middle dot stands for the space in a foreign name.
                is_interrupted |= !character.is_whitespace() && !matches!(character, '·' | '・' | '･');
                end_word(out);
            }
            Role::Word => {
                // A second space keeps the end of one clause and the start of the next from forming a word.
                if out.len() == word_end && is_interrupted {
                    out.push(b' ')
                } else {
                    end_word(out)
                }
                push(character, out);
                out.push(b' ');
                (word_end, is_interrupted) = (out.len(), false);
            }
        }
    }
    end_word(out);
}

/// Returns the number of ASCII bytes at the start.
fn ascii_prefix(bytes: &[u8]) -> usize {
    let whole = 8 * bytes.as_chunks::<8>().0.iter().take_while(|it| it.is_ascii()).count();
    whole + bytes[whole..].iter().take_while(|it| it.is_ascii()).count()
}

/// Appends letters in lowercase, and one space for each run of separators. A branch for the ends of words would be
/// unpredictable.
fn append_ascii(ascii: &[u8], out: &mut Vec<u8>) {
    let (mut end, mut follows_space) = (out.len(), out.last() == Some(&b' '));
    let is_letter = |byte: u8| byte.is_ascii_alphanumeric() | (byte == b'_');
    out.extend(ascii.iter().map(|byte| if is_letter(*byte) { byte.to_ascii_lowercase() } else { b' ' }));
    let bytes = &mut out[..];
    for at in bytes.len() - ascii.len()..bytes.len() {
        let byte = bytes[at];
        bytes[end] = byte;
        end += usize::from(!(follows_space & (byte == b' ')));
        follows_space = byte == b' ';
    }
    out.truncate(end);
}

fn end_word(out: &mut Vec<u8>) {
    if out.last() != Some(&b' ') {
        out.push(b' ');
    }
}

fn push(character: char, out: &mut Vec<u8>) {
    out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
}

fn push_folded(character: char, out: &mut Vec<u8>) {
    match casefold(character) {
        // These share their uppercase form with other lowercase letters.
        lower @ ('ß' | 'ς' | 'ı' | 'ſ' | 'µ' | 'ﬀ'..='ﬆ') => {
            for upper in lower.to_uppercase() {
                push(casefold(upper), out);
            }
        }
        fullwidth @ '０'..='ｚ' => out.push((u32::from(fullwidth) - u32::from('０')) as u8 + b'0'),
        lower => push(lower, out),
    }
}

#[cfg(test)]
mod tests {
    /// A later version would turn separators into letters, so brokers would disagree on texts with such characters.
    #[test]
    fn letters_are_those_of_the_documented_unicode_version() {
        assert_eq!(unicode_ident::UNICODE_VERSION, (18, 0, 0));
    }
}
