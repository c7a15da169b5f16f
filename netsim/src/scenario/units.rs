//! Parses numbers in scenarios: integers with a decimal point or an exponent, and rates with a unit.

use serde::de::{Error, Unexpected, Visitor};
use serde::{Deserialize, Deserializer};
use std::fmt;

/// A number or a string in a file.
enum Written {
    Unsigned(u64),
    Number(f64),
    Text(String),
}

impl<'de> Deserialize<'de> for Written {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Written, D::Error> {
        struct Any;
        impl Visitor<'_> for Any {
            type Value = Written;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a number")
            }

            fn visit_i64<E: Error>(self, number: i64) -> Result<Written, E> {
                Ok(u64::try_from(number).map_or(Written::Number(number as f64), Written::Unsigned))
            }

            fn visit_u64<E: Error>(self, number: u64) -> Result<Written, E> {
                Ok(Written::Unsigned(number))
            }

            fn visit_f64<E: Error>(self, number: f64) -> Result<Written, E> {
                Ok(Written::Number(number))
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<Written, E> {
                Ok(Written::Text(text.to_owned()))
            }
        }
        deserializer.deserialize_any(Any)
    }
}

/// Rounds a non-negative number to an integer.
pub(crate) fn round_non_negative<E: Error>(number: f64) -> Result<Option<u64>, E> {
    // A float represents integers exactly up to about this limit.
    match number.round() {
        rounded @ 0.0..=9e15 => Ok(Some(rounded as u64)),
        _ => Err(E::invalid_value(Unexpected::Float(number), &"a non-negative number")),
    }
}

/// Reads an integer, which may be written as `4.1e3`.
pub(crate) fn whole<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    match Written::deserialize(deserializer)? {
        Written::Unsigned(number) => round_non_negative(number as f64),
        Written::Number(number) => round_non_negative(number),
        Written::Text(text) => Err(D::Error::invalid_type(Unexpected::Str(&text), &"a number")),
    }
}

/// Reads bytes per second, or a string with a unit.
pub(crate) fn rate<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    let Some(written) = Option::deserialize(deserializer)? else { return Ok(None) };
    match written {
        Written::Unsigned(rate) => Ok(Some(rate)),
        Written::Number(number) => round_non_negative(number),
        Written::Text(text) => match parse_rate(&text) {
            Some(rate) => Ok(Some(rate)),
            None => Err(D::Error::invalid_value(
                Unexpected::Str(&text),
                &"bytes per second, or a string such as \"10 Gbit/s\"",
            )),
        },
    }
}

/// Parses a rate such as `10 Gbit/s`, `155Mbps`, `2.5 Gb/s` or `40 MB/s` as bytes per second.
pub(crate) fn parse_rate(text: &str) -> Option<u64> {
    let text = text.trim().trim_start_matches(['<', '>', '~', '=']).trim_start();
    let end = text.find(|letter: char| !letter.is_ascii_digit() && letter != '.').unwrap_or(text.len());
    let (number, unit) = (text[..end].parse::<f64>().ok()?, text[end..].trim());
    let mut letters = unit.chars();
    let prefix = match letters.next()?.to_ascii_lowercase() {
        'k' => 1e3,
        'm' => 1e6,
        'g' => 1e9,
        't' => 1e12,
        _ => {
            letters = unit.chars();
            1.0
        }
    };
    let bits = match letters.as_str() {
        "" | "b" | "bps" | "b/s" | "bit" | "bits" | "bit/s" | "bits/s" | "Bps" | "BPS" => 1.0,
        "B" | "B/s" | "Byte/s" | "byte/s" | "bytes/s" => 8.0,
        _ => return None,
    };
    let rate = number * prefix * bits / 8.0;
    (1.0..9e15).contains(&rate).then_some(rate as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_read_with_their_units() {
        for (text, rate) in [
            ("10 Gbps", Some(1_250_000_000)),
            ("155Mbit/s", Some(19_375_000)),
            ("2.5G", Some(312_500_000)),
            ("< 10 Gb/s", Some(1_250_000_000)),
            ("40 MB/s", Some(40_000_000)),
            ("800 bps", Some(100)),
            ("fast", None),
            ("", None),
            ("10", None),
            ("10 parsecs", None),
        ] {
            assert_eq!(parse_rate(text), rate, "{text}");
        }
    }
}
