//! Parses numbers in table cells, where `1,234` means 1234 in some locales and 1.234 in others.

use clap::ValueEnum;
use serde::de::IgnoredAny;
use std::borrow::Cow;

/// The thousands separators of common locales.
const SEPARATORS: [char; 7] = [',', '.', ' ', '\u{a0}', '\u{202f}', '\'', '’'];

/// The decimal separator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Decimal {
    /// For example 1,234.5
    Point,
    /// For example 1.234,5
    Comma,
}

impl Decimal {
    /// Parses a finite number, which may have thousands separators.
    pub fn parse(self, cell: &str) -> Option<f64> {
        Notation::Given(self).number(cell)?.parse().ok().filter(|number: &f64| number.is_finite())
    }
}

/// A table's number format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Notation {
    /// Set by `--decimal`.
    Given(Decimal),
    /// Inferred from the first rows. The evidence is too weak to accept thousands separators.
    Guessed(Decimal),
}

impl Notation {
    /// Converts a numeric cell to JSON syntax.
    pub(super) fn number(self, cell: &str) -> Option<Cow<'_, str>> {
        let (Notation::Given(decimal) | Notation::Guessed(decimal)) = self;
        let point = if decimal == Decimal::Point { '.' } else { ',' };
        number(cell, point).or_else(|| match self {
            Notation::Given(_) => Some(number(&ungrouped(cell, point)?, point)?.into_owned().into()),
            Notation::Guessed(_) => None,
        })
    }

    /// Returns a suffix for a warning that lists the `--decimal` values that would read the cell differently, if any.
    pub(super) fn decimal_hint(self, cell: &str) -> String {
        let reading = |(decimal, name)| {
            let number = Notation::Given(decimal).number(cell)?;
            (self.number(cell).as_ref() != Some(&number)).then(|| format!("; --decimal {name} reads it as {number}"))
        };
        [(Decimal::Point, "point"), (Decimal::Comma, "comma")].into_iter().filter_map(reading).collect()
    }
}

/// Removes the thousands separators. Returns `None` unless the cell has them in groups of three.
fn ungrouped(cell: &str, point: char) -> Option<String> {
    let (whole, decimals) = cell.split_at(cell.find(point).unwrap_or(cell.len()));
    let separator = whole.chars().find(|character| SEPARATORS.contains(character))?;
    let mut groups = whole.trim_start_matches('-').split(separator);
    let is_digits = |group: &str| group.bytes().all(|byte| byte.is_ascii_digit());
    let is_grouped = groups.next().is_some_and(|first| (1..=3).contains(&first.len()) && is_digits(first))
        && groups.all(|group| group.len() == 3 && is_digits(group));
    is_grouped.then(|| whole.replace(separator, "") + decimals)
}

/// Converts a numeric cell to JSON syntax. A cell that would lose information is not numeric: 007, or an integer beyond
/// 64 bits.
fn number(cell: &str, point: char) -> Option<Cow<'_, str>> {
    // With a decimal comma, a point is a thousands separator.
    if point != '.' && cell.contains('.') {
        return None;
    }
    // An integer with a plus sign may be a telephone number.
    let unsigned = cell.strip_prefix('+').filter(|rest| !rest.starts_with('-') && rest.contains([point, 'e', 'E']));
    let cell = unsigned.unwrap_or(cell);
    let mut number = Cow::Borrowed(cell);
    if point != '.' && cell.contains(point) {
        number = cell.replace(point, ".").into();
    }
    let digits = cell.trim_start_matches('-');
    if digits.starts_with(point) {
        // Databases omit the leading zero.
        number = number.replacen('.', "0.", 1).into();
    } else if digits.eq_ignore_ascii_case("inf") || digits.eq_ignore_ascii_case("infinity") {
        return Some("Infinity".into());
    }
    let is_integer = number.bytes().all(|byte| byte == b'-' || byte.is_ascii_digit());
    let is_number = number.starts_with(|first: char| first == '-' || first.is_ascii_digit())
        && serde_json::from_str::<IgnoredAny>(&number).is_ok()
        && (!is_integer || number.parse::<i64>().is_ok());
    is_number.then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thousands_separators_need_groups_of_three() {
        for (cell, point, comma) in [
            ("1,234", Some("1234"), Some("1.234")),
            ("-1,234,567.5", Some("-1234567.5"), None),
            ("1.234,5", None, Some("1234.5")),
            ("1\u{202f}234", Some("1234"), Some("1234")),
            ("0,123", None, Some("0.123")),
            ("1234,567", None, Some("1234.567")),
            ("1,2,3", None, None),
            ("+2.50E+00", Some("2.50E+00"), None),
            ("+2,5", None, Some("2.5")),
            ("+4930123", None, None),
            ("31.01.2013", None, None),
        ] {
            assert_eq!(Notation::Given(Decimal::Point).number(cell).as_deref(), point, "{cell}");
            assert_eq!(Notation::Given(Decimal::Comma).number(cell).as_deref(), comma, "{cell}");
        }
    }
}
