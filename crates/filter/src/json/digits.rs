//! Decides whether an attribute holds a JSON number with all its digits.

use super::array::is_integer;
use crate::ValueRef;

/// A float restores any decimal of up to this many digits, unless it is subnormal.
pub(super) const MAX_EXACT_DIGITS: usize = 15;

/// The attribute for a JSON number.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Reading {
    Whole(ValueRef<'static>),
    /// The nearest float, which has other digits.
    Rounded(f64),
    OutOfRange,
}

/// Reads a valid JSON number. An integer is whole only as an `i64`, because filters compare integers exactly.
pub(super) fn read(number: &str) -> Reading {
    let is_integer = is_integer(number);
    if is_integer && let Ok(int) = number.parse() {
        return Reading::Whole(ValueRef::Int(int));
    }
    match number.parse::<f64>() {
        Ok(float) if float.is_finite() && !is_integer && is_whole(number, float) => {
            Reading::Whole(ValueRef::Float(float))
        }
        Ok(float) if float.is_finite() => Reading::Rounded(float),
        Ok(_) | Err(_) => Reading::OutOfRange,
    }
}

/// Returns whether the nearest float, printed with as many digits as a decimal has, gives those digits.
pub(super) fn is_whole(decimal: &str, nearest: f64) -> bool {
    if decimal.len() <= MAX_EXACT_DIGITS + 1 && nearest.is_normal() || is_within_half_a_digit(decimal, nearest) {
        return true;
    }
    let digits = significant_digits(decimal);
    // At a power of two, the shortest form of a float is not always its rounded one. This is the form of the output,
    // which differs from that of `Display` at a tie.
    digits == significant_digits(&serde_json::Value::from(nearest).to_string())
        || digits.len() <= MAX_FLOAT_DIGITS
            && digits == significant_digits(&format!("{nearest:.0$e}", digits.len().saturating_sub(1)))
}

/// The most significant digits that the exact value of a float has.
const MAX_FLOAT_DIGITS: usize = 767;

/// Decides the common case in integers: a fraction without an exponent, as programs print their floats.
fn is_within_half_a_digit(decimal: &str, nearest: f64) -> bool {
    let is_within = || {
        let (whole, fraction) = decimal.trim_start_matches('-').split_once('.')?;
        let append = |number: u64, byte: u8| number.checked_mul(10)?.checked_add(char::from(byte).to_digit(10)?.into());
        let written = whole.bytes().chain(fraction.bytes()).try_fold(0, append)?;
        // The float is `mantissa` divided by two to the power of `shift`.
        let bits = nearest.abs().to_bits();
        let (mantissa, shift) = (bits & ((1 << 52) - 1) | 1 << 52, 1075_u32.checked_sub((bits >> 52) as u32)?);
        let unit = 1_u128.checked_shl(shift)?;
        let scaled = u128::from(mantissa).checked_mul(10_u128.checked_pow(fraction.len().try_into().ok()?)?)?;
        Some(scaled.abs_diff(u128::from(written).checked_mul(unit)?) < unit / 2)
    };
    is_within() == Some(true)
}

fn significant_digits(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    mantissa.replace(['-', '.'], "").trim_matches('0').to_owned()
}

/// Returns false if a JSON text has no rounded number. This is much cheaper than parsing it.
pub(super) fn may_have_rounded(json: &[u8]) -> bool {
    let mut words = json.split(|byte| !matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E'));
    words.any(|word| {
        // The shortest number that is too small for a float is `1e-400`.
        let may_underflow = || word.len() >= 6 && word[1..].contains(&b'-');
        (word.len() > MAX_EXACT_DIGITS || may_underflow())
            && str::from_utf8(word).is_ok_and(|word| matches!(read(word), Reading::Rounded(_)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_collections::hash_number;

    #[test]
    fn a_number_is_whole_if_its_float_gives_its_digits() {
        let whole = "0 -0.0 0e5 1.10 1e3 0.1 0.10000000000000001 0.1000000000000000000000 10.357019999999999 5e-324
            0.1000000000000000055511151231257827021181583404541015625 9223372036854775807 1.7976931348623157e308
            9223372036854775808.0 5.684341886080802e-14 644736167387639.8";
        let rounded = "9223372036854775808 18446744073709551557 12345678901234567.89 1.000000000000000001 1e-400 3e-324
            9007199254740993.0 0.30000000000000001 -9.999999999999999999 -644736167387639.7";
        for (numbers, is_rounded) in [(whole, false), (rounded, true)] {
            for number in numbers.split_whitespace() {
                assert_eq!(matches!(read(number), Reading::Rounded(_)), is_rounded, "{number}");
                assert_eq!(may_have_rounded(format!(r#"{{"e":[{number}]}}"#).as_bytes()), is_rounded, "{number}");
            }
        }
        assert_eq!(read("1e999"), Reading::OutOfRange);
    }

    #[test]
    fn the_test_in_integers_agrees_with_printing() {
        let mut accepted = 0;
        for seed in 0..20_000 {
            let digits = (hash_number(seed, 1) % 10_u64.pow(16 + seed as u32 % 4)).to_string();
            let (whole, fraction) = digits.split_at(hash_number(seed, 2) as usize % digits.len());
            let decimal = format!("0{whole}.{fraction}");
            let nearest: f64 = decimal.parse().unwrap();
            let is_printed =
                format!("0{nearest:.0$}", fraction.len()).trim_start_matches('0') == decimal.trim_start_matches('0');
            // The test leaves a tie to printing, which rounds it to the even digit.
            let is_tie =
                format!("{nearest:.60}").trim_end_matches('0').split_once('.').unwrap().1.len() == fraction.len() + 1;
            // The same holds for the floats without a fraction.
            let is_printed = is_printed && !is_tie && nearest < 2_f64.powi(52);
            assert_eq!(is_within_half_a_digit(&decimal, nearest), is_printed, "{decimal}");
            accepted += u32::from(is_printed);
        }
        assert!((2_000..18_000).contains(&accepted), "{accepted}");
    }
}
