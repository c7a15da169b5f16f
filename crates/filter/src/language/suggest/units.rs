//! Recognises a unit after a number, as in `delay > 60 min`. The attribute's own unit is unknown, so no corrected filter
//! is suggested.

use crate::formula::parse_number;
use crate::language::error::{ParseError, ParseErrorKind};
use crate::language::lexer::is_keyword;

const MAX_UNIT_BYTES: usize = 16;

/// Returns a sentence to append if a unit has caused the error.
pub(super) fn advice(error: &ParseError, source: &str) -> Option<String> {
    let (before, rest) = source.split_at_checked(error.span.start)?;
    let start = match error.kind {
        ParseErrorKind::MalformedNumber(_) if rest.starts_with("0x") => return None,
        ParseErrorKind::MalformedNumber(_) => before.len() + rest.find(char::is_alphabetic)?,
        // A percent sign is read as an operator, so the error comes after it.
        _ => before.trim_end().strip_suffix('%').unwrap_or(before).len(),
    };
    let (before, rest) = source.split_at(start);
    parse_number(before.trim_end().rsplit(|it: char| !it.is_alphanumeric() && !"._".contains(it)).next()?)?;

    let unit = rest.split(|it: char| !it.is_alphabetic() && !"%‰°℃℉€$£¥²³/".contains(it)).next()?;
    let is_unit = (1..=MAX_UNIT_BYTES).contains(&unit.len())
        && !unit.starts_with('/')
        && !unit.eq_ignore_ascii_case("e")
        && !is_keyword(unit);
    // In `a = 1 b = 2`, the word starts another condition.
    let after = rest[unit.len()..].trim_start();
    let next = after.split(|it: char| !it.is_alphanumeric()).next()?;
    let ends_value = after.is_empty()
        || after.starts_with([')', ',', '&', '|'])
        || ["AND", "OR"].iter().any(|word| word.eq_ignore_ascii_case(next));
    (is_unit && ends_value).then(|| {
        format!(". Numbers have no units: if `{unit}` is one, remove it and give the number in the unit of the events")
    })
}
