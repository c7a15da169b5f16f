//! The total order of the values that rank a key's events.

use enroute_filter::{Event, Number, Timestamp, TimestampError, ValueRef};
use std::cmp::Ordering;

const DATE_BYTES: usize = "2026-03-01".len();
const MAX_TIME_BYTES: usize = "2026-03-01T10:00:00.123456789 +01:00".len();

/// Compares two values as a filter does, except that a string which begins with a time is ranked by that time and then
/// by its remainder. Among other strings, a time has the place of its text in UTC. Booleans come before numbers, and
/// numbers before the rest.
pub(crate) fn compare(left: ValueRef<'_>, right: ValueRef<'_>) -> Ordering {
    let (left, left_rest) = split(left);
    let (right, right_rest) = split(right);
    let number = |value| match value {
        ValueRef::Int(int) => Some(Number::from(int)),
        ValueRef::Float(float) => Number::from_f64(float),
        _ => None,
    };
    match (left, right) {
        (ValueRef::Bool(left), ValueRef::Bool(right)) => left.cmp(&right),
        (ValueRef::String(left), ValueRef::String(right)) => left.cmp(right),
        (ValueRef::Time(left), ValueRef::Time(right)) => (left, left_rest).cmp(&(right, right_rest)),
        // The string does not begin with a date, so the time's date decides, which keeps the order transitive.
        (ValueRef::Time(left), ValueRef::String(right)) => left.to_string().as_str().cmp(right),
        (ValueRef::String(left), ValueRef::Time(right)) => left.cmp(right.to_string().as_str()),
        _ => left.class().cmp(&right.class()).then_with(|| number(left).cmp(&number(right))),
    }
}

/// Compares the digits of an attribute that has the same float in both events.
pub(crate) fn compare_digits(name: &str, float: f64, left: &Event, right: &Event) -> Ordering {
    let [left, right] = [left, right].map(|event| event.rounded_numbers().remove(name));
    if left.is_none() && right.is_none() {
        return Ordering::Equal;
    }
    let [left, right] = [left, right].map(|digits| digits.unwrap_or_else(|| float.to_string()));
    let order = magnitude(&left).zip(magnitude(&right)).map_or(Ordering::Equal, |(left, right)| left.cmp(&right));
    if float < 0.0 { order.reverse() } else { order }
}

/// A key by which decimals without an exponent sort as their absolute values do.
fn magnitude(number: &str) -> Option<(usize, &str, &str)> {
    let digits = number.trim_start_matches('-');
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    (!digits.contains(['e', 'E'])).then(|| (whole.len(), whole, fraction.trim_end_matches('0')))
}

/// Splits a string into its leading time and the remainder. Any other value has no remainder.
fn split(value: ValueRef<'_>) -> (ValueRef<'_>, &str) {
    value.as_str().and_then(leading_time).map_or((value, ""), |(time, rest)| (ValueRef::Time(time), rest))
}

/// Finds the longest time at the start of a text.
fn leading_time(text: &str) -> Option<(Timestamp, &str)> {
    let ending_at = |end| text.split_at_checked(end).and_then(|(start, rest)| Some((parse_time(start)?, rest)));
    ending_at(text.len()).or_else(|| {
        let date = ending_at(DATE_BYTES)?;
        let ends = (DATE_BYTES + 1..text.len().min(MAX_TIME_BYTES + 1)).rev();
        ends.filter(|end| may_end_time(text.as_bytes(), *end)).find_map(ending_at).or(Some(date))
    })
}

/// A time does not end within a number, and the start of a suffix such as `-07ab` is not a zone.
fn may_end_time(text: &[u8], end: usize) -> bool {
    let (start, next) = (&text[..end], text[end]);
    match start.iter().rfind(|byte| !byte.is_ascii_digit()) {
        _ if !start[end - 1].is_ascii_digit() => start[end - 1].is_ascii_alphabetic(),
        Some(b'+' | b'-') => !next.is_ascii_alphanumeric(),
        _ => !next.is_ascii_digit(),
    }
}

/// A date or time without a zone counts as UTC.
fn parse_time(text: &str) -> Option<Timestamp> {
    match text.parse() {
        Err(TimestampError::NoZone) => format!("{text}Z").parse().or_else(|_| format!("{text}T00:00Z").parse()).ok(),
        parsed => parsed.ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dated_and_other_strings_have_one_order() {
        let ascending = [
            "",
            "1.9",
            "2026-02-28.9",
            "2026-02-30",
            "2026-03",
            "2026-03-01",
            "2026-03-01-rc1",
            "2026-03-01.1",
            "2026-03-01.2",
            "2026-03-01b",
            "2026-03-01é",
            "2026-03-01T11:00:00+02:00#7",
            "2026-03-01T10:00:00Z",
            "2026-03-01T10:00:00-07ab",
            "2026-03-01T10:00:00Z.1",
            "2026-03-01T10:00:00.25Z",
            "2026-03-01 10:00:01",
            "2026-03-01 10:00:01b",
            "2026-04",
            "2026-04-15.1",
            "2026-04-16",
            "v2",
        ];
        for (i, left) in ascending.iter().enumerate() {
            for (j, right) in ascending.iter().enumerate() {
                assert_eq!(compare(ValueRef::String(left), ValueRef::String(right)), i.cmp(&j), "{left}, {right}");
            }
        }
    }
}
