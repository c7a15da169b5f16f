//! The one syntax for sizes and durations. This is internal to Enroute's crates.

use std::time::Duration;

const SIZES: [(&str, u64); 10] = [
    ("", 1),
    ("b", 1),
    ("kb", 1_000),
    ("mb", 1_000_000),
    ("gb", 1_000_000_000),
    ("tb", 1_000_000_000_000),
    ("kib", 1 << 10),
    ("mib", 1 << 20),
    ("gib", 1 << 30),
    ("tib", 1 << 40),
];

/// The units of durations, in milliseconds.
const DURATIONS: [(&str, u64); 6] =
    [("ms", 1), ("s", 1_000), ("m", 60_000), ("min", 60_000), ("h", 3_600_000), ("d", 86_400_000)];

/// Reads a duration on the command line. Unlike in a setting, a number without a unit is in seconds, and the number may
/// have an exponent and fractions of a millisecond.
pub fn duration_argument(text: &str) -> Result<Duration, String> {
    if terms(text).count() > 1
        && let Some(milliseconds) = parse_duration(text)
    {
        return Ok(Duration::from_millis(milliseconds));
    }
    let (number, unit) = split(text);
    let milliseconds = factor(if unit.is_empty() { "s" } else { unit }, &DURATIONS)
        .ok_or_else(|| format!("unknown unit '{unit}': use ms, s, m, h or d"))?;
    let number: f64 = number.parse().map_err(|_| "expected a number and a unit, such as 10s")?;
    Duration::try_from_secs_f64(number * (milliseconds as f64 / 1_000.0)).map_err(|error| error.to_string())
}

/// Reads a number of bytes with an optional unit.
pub fn parse_size(text: &str) -> Option<u64> {
    parse(&text.to_ascii_lowercase(), &SIZES)
}

/// Reads a duration with its unit as milliseconds. Case matters here, because `1M` is as likely a month as a minute.
pub fn parse_duration(text: &str) -> Option<u64> {
    terms(text).map(|term| parse(term, &DURATIONS)).reduce(|sum, term| sum?.checked_add(term?))?
}

/// Splits a sum such as `1h30m0s`, which is how Go prints durations, after each unit.
fn terms(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = text.trim();
    std::iter::from_fn(move || {
        let unit = rest.trim_start_matches(|c: char| !c.is_ascii_alphabetic());
        let next = unit.trim_start_matches(|c: char| c.is_ascii_alphabetic());
        let term = &rest[..rest.len() - next.len()];
        rest = next;
        Some(term).filter(|term| !term.is_empty())
    })
}

/// Reads a decimal number and a unit, and rounds down to the smallest unit.
fn parse(text: &str, units: &[(&str, u64)]) -> Option<u64> {
    let (number, unit) = split(text);
    if !number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
        return None;
    }
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let scale = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    u64::try_from(digits.checked_mul(u128::from(factor(unit, units)?))? / scale).ok()
}

/// Separates the number from the letters that follow it.
fn split(text: &str) -> (&str, &str) {
    let text = text.trim();
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    (number.trim_end(), &text[number.len()..])
}

fn factor(unit: &str, units: &[(&str, u64)]) -> Option<u64> {
    units.iter().find(|(name, _)| *name == unit).map(|(_, factor)| *factor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_an_optional_unit() {
        for (text, bytes) in [("17", 17), ("1.5 MiB", 3 << 19), ("64kib", 64 << 10), (" 2 GB ", 2_000_000_000)] {
            assert_eq!(parse_size(text), Some(bytes), "{text}");
        }
        for bad in ["", "MiB", "-1", ".", "1.2.3", "1 parsec", "99999999999999999999", "99999999999 GiB", "1é"] {
            assert_eq!(parse_size(bad), None, "{bad}");
        }
    }

    #[test]
    fn durations_may_be_sums() {
        for (text, milliseconds) in [("1m0s", 60_000), ("1h2m3.5s", 3_723_500), (" 1 min 5 ms ", 60_005)] {
            assert_eq!(parse_duration(text), Some(milliseconds), "{text}");
            assert_eq!(duration_argument(text), Ok(Duration::from_millis(milliseconds)), "{text}");
        }
        for bad in ["1h30", "1m-5s", "1m s", "1y2d", "1mé", "18446744073709551615ms1ms"] {
            assert!(parse_duration(bad).is_none() && duration_argument(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn durations_need_a_unit() {
        for (text, milliseconds) in [("500ms", 500), ("1.5 m", 90_000), ("7d", 604_800_000)] {
            assert_eq!(parse_duration(text), Some(milliseconds), "{text}");
        }
        for bad in ["", "7", "s", "-1s", "+1s", "1M", "1e3s"] {
            assert_eq!(parse_duration(bad), None, "{bad}");
        }
    }
}
