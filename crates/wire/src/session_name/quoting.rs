//! The quoting of the parts of a name, which keeps one client from forging the name of another.

use super::migrate::is_escaped;
use std::fmt::{self, Write};

/// Displays a string in double quotes, with escape sequences.
pub(super) struct Quoted<'a>(pub(super) &'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_char('"')?;
        for character in self.0.chars() {
            match character {
                '"' | '\\' => write!(f, "\\{character}"),
                '\n' => f.write_str("\\n"),
                '\r' => f.write_str("\\r"),
                '\t' => f.write_str("\\t"),
                '\0' => f.write_str("\\0"),
                _ if is_escaped(character) => write!(f, "\\u{{{:x}}}", u32::from(character)),
                _ => f.write_char(character),
            }?;
        }
        f.write_char('"')
    }
}

/// Removes a space and a quoted string from the start of `rest`.
pub(super) fn unquote(rest: &mut &str) -> Option<String> {
    let (mut characters, mut text) = (rest.strip_prefix(" \"")?.chars(), String::new());
    loop {
        text.push(match characters.next()? {
            '"' => break,
            '\\' => match characters.next()? {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                '0' => '\0',
                'u' => {
                    let digits: String = characters.by_ref().skip(1).take_while(|digit| *digit != '}').collect();
                    char::from_u32(u32::from_str_radix(&digits, 16).ok()?)?
                }
                escaped => escaped,
            },
            plain => plain,
        });
    }
    *rest = characters.as_str();
    Some(text)
}
