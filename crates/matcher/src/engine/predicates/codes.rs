//! Order-preserving encodings of values: 64-bit *keys*, and *codes*, which are their upper 32 bits.
//!
//! A number's key comes from the bits of the nearest `f64`, and a time's from its nanoseconds, both mapped to unsigned
//! integers in order. The key 0 means "no value". Rows store codes, and matching compares them first. The lower 32 bits
//! (the *low*) are stored only if they differ from [`implied_low`], and compared only if the codes are equal.
//!
//! Some values share a key: integers beyond 2^53 that no `f64` represents, and the earliest few seconds of the time
//! range, in 1677. A constraint with such an operand is evaluated in full. If an event has such a value (see
//! [`Key::is_exact`]), equal keys are compared again by value.

use enroute_filter::{Number, RawText, RawValue, Timestamp};

/// The key of a number or a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Key {
    pub(crate) bits: u64,
    /// Whether the key represents the value exactly.
    pub(crate) is_exact: bool,
}

/// The least key of any value.
const MIN_KEY: u64 = 1 << 32;
const SIGN: u64 = 1 << 63;

impl Key {
    pub(crate) fn of_number(number: Number) -> Key {
        let float = number.to_f64_rounded();
        Key { bits: ordered(float), is_exact: Number::from_f64(float) == Some(number) }
    }

    pub(crate) fn of_time(time: Timestamp) -> Key {
        let ordered = time.0 as u64 ^ SIGN;
        Key { bits: ordered.max(MIN_KEY), is_exact: ordered >= MIN_KEY }
    }

    /// Returns the key of an event's number or time, or `None` for NaN and other types.
    #[inline]
    pub(crate) fn of_value(value: RawValue<'_>) -> Option<Key> {
        match value {
            RawValue::Int(int) if int.unsigned_abs() <= 1 << 53 => {
                Some(Key { bits: ordered(int as f64), is_exact: true })
            }
            RawValue::Int(int) => Some(Key::of_number(Number::from(int))),
            RawValue::Float(float) if float.is_nan() => None,
            RawValue::Float(float) => Some(Key { bits: ordered(float), is_exact: true }),
            RawValue::Time(time) => Some(Key::of_time(time)),
            RawValue::Bool(_) | RawValue::String(_) => None,
        }
    }
}

/// Maps a float to an unsigned integer in the same order. Both zeros get the same result.
#[inline]
fn ordered(float: f64) -> u64 {
    let bits = (float + 0.0).to_bits();
    if bits & SIGN == 0 { bits | SIGN } else { !bits }
}

/// Converts the key of a number back to the number.
pub(crate) fn number_of(key: u64) -> Number {
    let bits = if key & SIGN == 0 { !key } else { key ^ SIGN };
    Number::from_f64(f64::from_bits(bits)).unwrap_or(Number::MIN)
}

/// Converts the key of a time back to the time.
pub(crate) fn time_of(key: u64) -> Timestamp {
    Timestamp((key ^ SIGN) as i64)
}

#[inline]
pub(crate) fn code_of(key: u64) -> u32 {
    (key >> 32) as u32
}

/// Returns the low of a value with this code and few significant bits, such as a small integer.
#[inline]
pub(crate) fn implied_low(code: u32) -> u32 {
    if code >> 31 == 1 { 0 } else { u32::MAX }
}

/// Builds a key from a code and a low.
#[inline]
pub(crate) fn with_low(code: u32, low: u32) -> u64 {
    u64::from(code) << 32 | u64::from(low)
}

/// Builds a key from a code and its implied low.
#[inline]
pub(crate) fn implied_key(code: u32) -> u64 {
    with_low(code, implied_low(code))
}

/// Returns a string's order-preserving code, which is its first four bytes.
#[inline]
pub(crate) fn string_code(string: &str) -> u32 {
    head_code(RawText::from(string).head())
}

/// Returns the code of a string with this [`RawText::head`].
#[inline]
pub(crate) fn head_code(head: u128) -> u32 {
    (head as u32).swap_bytes().max(1)
}

/// Returns whether this is the least string with its code.
pub(crate) fn is_least_of_code(string: &str) -> bool {
    string.is_empty() || (string.len() <= 4 && !string.ends_with('\0') && string_code(string) > 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_keys_are_ordered_and_round_trip() {
        let floats = [
            f64::NEG_INFINITY,
            -1e300,
            -5.5,
            -5.0,
            -1e-300,
            0.0,
            5e-324,
            1.0,
            1.0_f64.next_up(),
            9.75,
            1e19,
            f64::INFINITY,
        ];
        let mut last = 0;
        for float in floats {
            let number = Number::from_f64(float).unwrap();
            let key = Key::of_number(number);
            assert!(key.bits > last && key.is_exact && code_of(key.bits) > 0, "{float}");
            assert_eq!(number_of(key.bits), number);
            assert_eq!(Key::of_value(RawValue::Float(float)), Some(key));
            last = key.bits;
        }
        assert_eq!(Key::of_value(RawValue::Float(-0.0)), Key::of_value(RawValue::Int(0)));
        assert_eq!(Key::of_value(RawValue::Float(-7.0)), Key::of_value(RawValue::Int(-7)));
        assert_eq!(Key::of_value(RawValue::Float(f64::NAN)), None);
        assert!(!Key::of_number(Number::from((1 << 53) + 1)).is_exact);
        for int in [-3, 0, 3, 1_000] {
            let key = Key::of_number(Number::from(int)).bits;
            assert_eq!(key as u32, implied_low(code_of(key)), "{int}");
        }
    }

    #[test]
    fn keys_of_times_are_never_that_of_absence() {
        for time in [i64::MIN, i64::MIN + 5, -1, 0, 1, i64::MAX] {
            let key = Key::of_time(Timestamp(time));
            assert!(code_of(key.bits) > 0);
            assert_eq!(key.is_exact, time > i64::MIN + 5);
            assert!(!key.is_exact || time_of(key.bits) == Timestamp(time));
        }
    }

    #[test]
    fn codes_of_strings_are_in_their_order() {
        let strings = ["", "\0", "\0\0\0\u{1}", "a", "a\0", "ab", "abc", "abcd", "abcde", "b", "é", "\u{10ffff}"];
        assert!(strings.windows(2).all(|pair| string_code(pair[0]) <= string_code(pair[1])));
        let least: Vec<bool> = strings.iter().map(|string| is_least_of_code(string)).collect();
        assert_eq!(least, [true, false, false, true, false, true, true, true, false, true, true, true]);
    }
}
