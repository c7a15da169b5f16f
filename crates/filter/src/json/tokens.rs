//! Reads the most common JSON tokens. A function returns `None` for any other text, whether that is valid or not.

use super::digits::{MAX_EXACT_DIGITS, is_whole};
use crate::ValueRef;
use serde::Deserialize;
use serde_json::value::RawValue;

/// Any number of up to this many digits fits in an `i64`.
const MAX_INTEGER_DIGITS: usize = 18;
const POWERS_OF_TEN: [f64; MAX_EXACT_DIGITS] =
    [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14];

/// Skips white space, and returns the next byte with its offset.
#[inline(always)]
pub(super) fn peek(bytes: &[u8], mut at: usize) -> Option<(u8, usize)> {
    loop {
        let byte = *bytes.get(at)?;
        if byte > b' ' || !matches!(byte, b' ' | b'\t' | b'\r' | b'\n') {
            return Some((byte, at));
        }
        at += 1;
    }
}

/// Returns the offset of the closing quote of a string without escapes, whose content starts at `at`.
#[inline(always)]
pub(super) fn plain_string_end(bytes: &[u8], mut at: usize) -> Option<usize> {
    const ONES: u64 = u64::MAX / 0xff;
    // Sets the high bit of the first byte that is less than `limit`, and of no byte before it.
    let below = |word: u64, limit: u8| word.wrapping_sub(ONES * u64::from(limit)) & !word & (ONES << 7);
    while let Some(chunk) = bytes.get(at..)?.first_chunk() {
        let word = u64::from_le_bytes(*chunk);
        let equal = |byte: u8| below(word ^ (ONES * u64::from(byte)), 1);
        let special = equal(b'"') | equal(b'\\') | below(word, b' ');
        if special != 0 {
            at += special.trailing_zeros() as usize / 8;
            return (bytes[at] == b'"').then_some(at);
        }
        at += chunk.len();
    }
    at += bytes[at..].iter().position(|&byte| matches!(byte, b'"' | b'\\' | ..b' '))?;
    (bytes[at] == b'"').then_some(at)
}

/// Reads a short integer or a decimal fraction without an exponent, and returns it with the offset of its end. It
/// declines a fraction that a float would round.
#[inline(always)]
pub(super) fn plain_number(text: &str, start: usize) -> Option<(ValueRef<'static>, usize)> {
    let bytes = text.as_bytes();
    let is_negative = bytes[start] == b'-';
    let first = start + usize::from(is_negative);
    let (whole, point) = digits(bytes, first, 0);
    if !(1..=MAX_INTEGER_DIGITS).contains(&(point - first)) || (bytes[first] == b'0' && point - first > 1) {
        return None;
    }
    match bytes.get(point)? {
        b'.' => {}
        b'e' | b'E' => return None,
        _ => return Some((ValueRef::Int(if is_negative { -(whole as i64) } else { whole as i64 }), point)),
    }
    let (mantissa, end) = digits(bytes, point + 1, whole);
    if end == point + 1 || matches!(bytes.get(end)?, b'e' | b'E') {
        return None;
    }
    if end - first - 1 > MAX_EXACT_DIGITS {
        let float = text[start..end].parse().ok()?;
        return is_whole(&text[start..end], float).then_some((ValueRef::Float(float), end));
    }
    // Both operands are exact, so the quotient is correctly rounded (Clinger: How to Read Floating Point Numbers
    // Accurately, PLDI 1990).
    let float = mantissa as i64 as f64 / POWERS_OF_TEN[end - point - 1];
    Some((ValueRef::Float(if is_negative { -float } else { float }), end))
}

/// Appends the digits at `at` to `number`, which wraps, and returns it with the offset of their end.
#[inline(always)]
fn digits(bytes: &[u8], mut at: usize, mut number: u64) -> (u64, usize) {
    while let Some(digit @ b'0'..=b'9') = bytes.get(at) {
        number = number.wrapping_mul(10).wrapping_add(u64::from(digit - b'0'));
        at += 1;
    }
    (number, at)
}

/// Returns the text of any valid value that starts at `at`.
pub(super) fn any_value(text: &str, at: usize) -> Option<&str> {
    <&RawValue>::deserialize(&mut serde_json::Deserializer::from_str(text.get(at..)?)).ok().map(RawValue::get)
}
