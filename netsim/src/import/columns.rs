//! Recognises the quantity and the unit of a link attribute by its heading, such as `Bandwidth (Mbit/s)`.

use super::parsed::plain;
use crate::scenario::units::parse_rate;

/// What a column measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Quantity {
    /// In microseconds.
    Delay,
    /// In microseconds.
    RoundTrip,
    /// In kilometres.
    Length,
    /// In bytes per second.
    Rate,
    /// As a fraction.
    Loss,
}

/// Parts of headings that turn a quantity into another one, as in `Bandwidth used` or `Delay variation`.
const OTHER_QUANTITIES: [&str; 13] = [
    "jitter",
    "variation",
    "stddev",
    "deviation",
    "used",
    "usage",
    "utili",
    "traffic",
    "cost",
    "price",
    "error",
    "unit",
    "note",
];

/// The units that may end a name without a separator, as in `delayMs`. Each precedes its own suffixes.
const SUFFIXES: [&str; 25] = [
    "gbps",
    "mbps",
    "kbps",
    "bps",
    "gbits",
    "mbits",
    "kbits",
    "milliseconds",
    "microseconds",
    "nanoseconds",
    "msec",
    "usec",
    "sec",
    "miles",
    "ms",
    "us",
    "µs",
    "ns",
    "s",
    "km",
    "mi",
    "m",
    "percent",
    "pct",
    "ppm",
];

fn words(heading: &str) -> impl DoubleEndedIterator<Item = &str> {
    heading.split(|letter: char| !letter.is_alphanumeric() && letter != '/').filter(|word| !word.is_empty())
}

impl Quantity {
    pub(super) fn of(heading: &str) -> Option<Quantity> {
        let name = plain(heading);
        let has = |parts: &[&str]| parts.iter().any(|part| name.contains(part));
        let starts = |parts: &[&str]| parts.iter().any(|part| name.starts_with(part));
        // Bytes alone are a volume, and decibels an attenuation.
        let is_per_second =
            || words(heading).any(|word| word.len() > 2 && !word.ends_with("yte") && rate(word).is_some());
        Some(match () {
            () if has(&OTHER_QUANTITIES) || starts(&["load"]) || name.ends_with("db") => return None,
            () if has(&["loss"]) => Quantity::Loss,
            () if has(&["rtt", "roundtrip"]) && !has(&["rttime", "rttype"]) || starts(&["ping"]) => Quantity::RoundTrip,
            () if has(&["delay", "latenc"]) || name == "ms" || name == "us" => Quantity::Delay,
            () if starts(&["length", "dist", "km"]) || has(&["distance"]) => Quantity::Length,
            () if has(&["bandwidth", "capacity", "speed", "throughput", "bitrate", "bps"]) => Quantity::Rate,
            () if starts(&["linklabel", "bw", "rate", "uplink", "downlink", "upload", "download"]) => Quantity::Rate,
            () if is_per_second() => Quantity::Rate,
            () => return None,
        })
    }

    /// The size of a unit.
    pub(super) fn unit(self, unit: &str) -> Option<f64> {
        use Quantity::{Delay, Length, Loss, Rate, RoundTrip};
        Some(match (self, unit.to_lowercase().as_str()) {
            (Rate, _) => rate(unit)?,
            (Delay | RoundTrip, "ns" | "nanoseconds") => 1e-3,
            // The micro sign and the Greek letter look alike.
            (Delay | RoundTrip, "us" | "\u{b5}s" | "\u{3bc}s" | "usec" | "micros" | "microseconds") => 1.0,
            (Delay | RoundTrip, "ms" | "msec" | "millis" | "milliseconds") => 1e3,
            (Delay | RoundTrip, "s" | "sec" | "secs" | "seconds") => 1e6,
            (Length, "km" | "kilometres" | "kilometers") => 1.0,
            (Length, "mi" | "miles") => 1.609,
            (Length, "m" | "metres" | "meters") => 1e-3,
            (Loss, "%" | "pct" | "percent" | "percentage") => 1e-2,
            (Loss, "ppm") => 1e-6,
            (Loss, "fraction" | "ratio" | "probability") => 1.0,
            _ => return None,
        })
    }

    /// The size of the unit that a heading states. `is_verbatim` is false if the heading has lost its separators, so
    /// that even its last letter may be a unit.
    pub(super) fn unit_in(self, heading: &str, is_verbatim: bool) -> Option<f64> {
        let name = plain(heading);
        if name == "linkspeedraw" {
            return self.unit("bit/s");
        }
        // The B of "Bandwidth A to B" is not a unit.
        let words = words(heading).rev().filter(|word| self != Quantity::Rate || word.len() > 1);
        let suffixes = SUFFIXES.into_iter().filter(|unit| name.ends_with(unit));
        let suffixes = suffixes.filter(|unit| unit.len() > 1 || !is_verbatim && self != Quantity::Rate);
        // A slash may also precede the unit, as in `delay/s`.
        let words = words.flat_map(|word| [word, word.split_once('/').map_or(word, |(_, unit)| unit)]);
        heading.matches('%').chain(words).chain(suffixes).find_map(|unit| self.unit(unit))
    }
}

/// The bytes per second of a unit such as `Mbit/s`.
fn rate(unit: &str) -> Option<f64> {
    // A multiple keeps one bit per second from being rounded to zero.
    let thousand = format!("1000 {}", unit.replace("/sec", "/s"));
    parse_rate(&thousand).or_else(|| parse_rate(&thousand.to_lowercase())).map(|rate| rate as f64 / 1e3)
}
