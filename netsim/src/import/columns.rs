//! Recognises the quantity and the unit of a link attribute by its heading, such as `Bandwidth (Mbit/s)`.

use super::parsed::plain;
use crate::scenario::units::parse_rate;

/// The quantity that a column measures.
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

/// The names of the quantities, and the words that add nothing to them.
const NAMES: &str = "delay latency roundtrip rtt ping length distance bandwidth capacity speed bitrate rate bw loss";
const FILLERS: &str = "link label raw packet oneway time";

/// Each direction precedes its own prefixes.
const DIRECTIONS: &str = "upload download upstream downstream up down inbound outbound out ingress egress tx rx \
                          forward fwd reverse rev return backward back atob btoa atoz ztoa ab ba az za";

/// How well a heading fits its quantity, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fit {
    /// As in `delay_ms` or `uplink_kbps`.
    Plain,
    /// As in `avg_delay_ms`.
    Average,
    /// As in `max_delay_ms`.
    Qualified,
    /// As in `Peak (Mbit/s)`.
    Unnamed,
}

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

    /// How well a heading fits, and whether it names one direction of a link.
    pub(super) fn fit(self, heading: &str) -> (Fit, bool) {
        let is_unit = |word: &str| word.len() > 1 && self.unit(word).is_some();
        let name: String =
            words(heading).filter(|word| !is_unit(word)).map(plain).filter(|word| word != "in").collect();
        let rest = words(NAMES).chain(words(FILLERS)).fold(name.clone(), |rest, word| rest.replace(word, ""));
        let mut units = SUFFIXES.into_iter().filter(|&unit| is_unit(unit) || rest == unit);
        let rest = units.find_map(|unit| rest.strip_suffix(unit)).unwrap_or(rest.as_str());
        let undirected = words(DIRECTIONS).find_map(|way| rest.strip_prefix(way).or(rest.strip_suffix(way)));
        let fit = match undirected.unwrap_or(rest) {
            "" => Fit::Plain,
            _ if !words(NAMES).any(|word| name.contains(word)) => Fit::Unnamed,
            "avg" | "average" | "mean" | "median" => Fit::Average,
            _ => Fit::Qualified,
        };
        (fit, undirected.is_some())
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
        let bracketed = heading.split(['(', '[']).skip(1).filter_map(|rest| rest.split([')', ']']).next());
        // The B of "Bandwidth A to B" is not a unit.
        let words = bracketed.chain(words(heading).rev()).filter(|word| self != Quantity::Rate || word.len() > 1);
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
    let thousand = format!("1000 {}", unit.replace("/sec", "/s").replace("Bps", "B/s"));
    parse_rate(&thousand).or_else(|| parse_rate(&thousand.to_lowercase())).map(|rate| rate as f64 / 1e3)
}
