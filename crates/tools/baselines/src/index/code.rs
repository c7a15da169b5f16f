//! Order-preserving 64-bit codes for values.
//!
//! Within one type, a smaller value never has a greater code. Different values may share a code: integers beyond 2^53,
//! and longer strings with the same first seven bytes. A bound is *exact* if no other value has its code. Comparing a
//! code with an exact bound then gives the same result as comparing the values.

use enroute_filter::{Number, Timestamp};

/// The code of a missing attribute. No value has this code.
pub(crate) const ABSENT: u64 = 0;
/// A lower bound that excludes no value.
pub(crate) const LEAST: u64 = 1;
/// An upper bound that excludes no value. No value has this code.
pub(crate) const GREATEST: u64 = u64::MAX;

/// Number of leading bytes of a string that its code contains.
const STRING_BYTES: usize = 7;

/// An interval of codes, both ends included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) low: u64,
    pub(crate) high: u64,
    /// Whether the span contains only the intended values. Otherwise it is a superset.
    pub(crate) exact: bool,
}

pub(crate) fn of_bool(bool: bool) -> u64 {
    LEAST + u64::from(bool)
}

/// The bits of the nearest float, transformed so that they sort like the number.
pub(crate) fn of_number(number: Number) -> u64 {
    let bits = number.to_f64_rounded().to_bits();
    if bits >> 63 == 1 { !bits } else { bits | 1 << 63 }
}

/// Inverse of [`of_number`].
pub(crate) fn to_float(code: u64) -> f64 {
    f64::from_bits(if code >> 63 == 1 { code & !(1 << 63) } else { !code })
}

/// Nanoseconds, shifted to start at 1. The two earliest timestamps share a code, and so do the two latest.
pub(crate) fn of_time(time: Timestamp) -> u64 {
    ((time.0 as u64) ^ (1 << 63)).clamp(LEAST, GREATEST - 1)
}

/// The first seven bytes, then the length capped at eight, because "a" sorts before "a\0".
pub(crate) fn of_string(string: &str) -> u64 {
    let bytes = string.as_bytes();
    let mut code = [0; STRING_BYTES + 1];
    let copied = bytes.len().min(STRING_BYTES);
    code[..copied].copy_from_slice(&bytes[..copied]);
    code[STRING_BYTES] = bytes.len().min(STRING_BYTES + 1) as u8;
    u64::from_be_bytes(code) + LEAST
}

pub(crate) fn of_numbers((first, last): (Number, Number)) -> Span {
    // Only in this range can an integer be inexact as a float. It rounds to a float in the range or at its ends.
    let is_exact = |number: Number| {
        let size = number.to_f64_rounded().abs();
        size < 2_f64.powi(53) || size > 2_f64.powi(63)
    };
    let low = if first == Number::MIN { LEAST } else { of_number(first) };
    let high = if last == Number::MAX { GREATEST } else { of_number(last) };
    Span { low, high, exact: is_exact(first) && is_exact(last) }
}

pub(crate) fn of_times((first, last): (Timestamp, Timestamp)) -> Span {
    let high = if last.0 == i64::MAX { GREATEST } else { of_time(last) };
    let is_alone = |time| (LEAST + 1..GREATEST - 1).contains(&of_time(time));
    let exact = (first.0 == i64::MIN || is_alone(first)) && (last.0 == i64::MAX || is_alone(last));
    Span { low: of_time(first), high, exact }
}

/// The strings from `first` up to but excluding `end`, or without an upper bound.
pub(crate) fn of_strings((first, end): (&str, Option<&str>)) -> Span {
    let low = of_string(first);
    if end.is_some_and(|end| end.strip_prefix(first) == Some("\0")) {
        return Span { low, high: low, exact: first.len() <= STRING_BYTES };
    }
    let end_is_exact = end.is_none_or(|end| end.len() <= STRING_BYTES);
    let high = end.map_or(GREATEST, |end| of_string(end) - u64::from(end_is_exact));
    Span { low, high, exact: first.len() <= STRING_BYTES && end_is_exact }
}

/// The strings that start with a prefix of at most seven bytes, given the prefix's code. Returns `None` for the empty
/// prefix, or if no string sorts after them.
pub(crate) fn of_prefix(code: u64) -> Option<Span> {
    let bytes = (code - LEAST).to_be_bytes();
    let prefix = std::str::from_utf8(bytes.get(..usize::from(bytes[STRING_BYTES]))?).ok()?;
    let end = prefix_end(prefix)?;
    let span = of_strings((prefix, Some(&end)));
    span.exact.then_some(span)
}

/// The first string after all that start with `prefix`, if there is one.
pub(crate) fn prefix_end(prefix: &str) -> Option<String> {
    let stem = prefix.trim_end_matches(char::MAX);
    let last = stem.chars().next_back()?;
    let next = (last..=char::MAX).nth(1)?;
    Some(format!("{}{next}", &stem[..stem.len() - last.len_utf8()]))
}

/// Length in bytes of the string with this code, capped at eight.
pub(crate) fn length(code: u64) -> usize {
    (code - LEAST) as usize & 0xff
}

/// The code of a string's first `length` bytes. `length` must not exceed seven or the string's length.
pub(crate) fn first_bytes(code: u64, length: usize) -> u64 {
    ((code - LEAST) & !(u64::MAX >> (8 * length)) | length as u64) + LEAST
}

/// Whether a string begins with one of at most seven bytes, both given by their codes.
pub(crate) fn begins_with(code: u64, prefix: u64) -> bool {
    code != ABSENT && length(code) >= length(prefix) && first_bytes(code, length(prefix)) == prefix
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_preserve_order_and_exact_codes_are_unique() {
        let floats = [f64::NEG_INFINITY, -1e19, -2.5, -0.0, 1e-300, 1.0, 1.5, 9e15, 1e19, f64::INFINITY];
        let mut numbers: Vec<Number> = floats.into_iter().filter_map(Number::from_f64).collect();
        let large = [1 << 53, (1 << 53) + 1, i64::MAX - 1, i64::MAX, i64::MIN];
        numbers.extend(large.into_iter().map(Number::from));
        numbers.sort_unstable();
        let strings =
            ["", "\0", "a", "a\0", "a\0\0", "ab", "abcdefg", "abcdefg\0", "abcdefgh", "abcdefh", "\u{10ffff}"];
        let coded = numbers.iter().map(|&number| (of_number(number), of_numbers((number, number)).exact));
        check(&coded.collect::<Vec<_>>());
        let point = |string: &&str| {
            let next = format!("{string}\0");
            (of_string(string), of_strings((string, Some(&next))).exact)
        };
        check(&strings.iter().map(point).collect::<Vec<_>>());
        let times = [i64::MIN, i64::MIN + 1, -1, 0, i64::MAX].map(Timestamp);
        check(&times.map(|time| (of_time(time), of_times((time, time)).exact)));
    }

    fn check(codes: &[(u64, bool)]) {
        for (code, exact) in codes {
            assert!((LEAST..GREATEST).contains(code));
            assert!(!exact || codes.iter().filter(|(other, _)| other == code).count() == 1, "{codes:?}");
        }
        assert!(codes.is_sorted_by_key(|(code, _)| code), "{codes:?}");
        assert!(codes.iter().any(|(_, exact)| *exact));
    }

    #[test]
    fn a_prefix_is_an_interval() {
        let span = of_prefix(of_string("ab")).unwrap();
        assert_eq!(span, Span { low: of_string("ab"), high: of_string("ac") - 1, exact: true });
        assert!(span.high >= of_string("ab\u{10ffff}\u{10ffff}\u{10ffff}"));
        for string in ["ab", "abc", "ab\0", "abcdefghi", "a", "ac", "", "b"] {
            assert_eq!(begins_with(of_string(string), of_string("ab")), string.starts_with("ab"), "{string}");
        }
        assert!(begins_with(of_string("x"), of_string("")) && !begins_with(ABSENT, of_string("")));
        assert_eq!(of_prefix(of_string("\u{10ffff}")), None);
        assert_eq!(of_prefix(of_string("")), None);
        assert_eq!(of_prefix(of_string("a\u{10ffff}")).unwrap().high, of_string("b") - 1);
    }

    #[test]
    fn floats_round_trip() {
        for float in [-2.5, 0.0, 1e300, -1e-300] {
            assert_eq!(to_float(of_number(Number::from_f64(float).unwrap())), float);
        }
    }
}
