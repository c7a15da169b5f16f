//! Derives delays and capacities from link attributes.

use super::Import;
use super::parsed::{Link, Parsed, first, number};
use crate::scenario::units::parse_rate;

/// The delay of one kilometre of fibre, in microseconds.
const FIBRE_US_PER_KM: f64 = 4.9;

/// The longest distance on Earth, in kilometres.
const MAX_DISTANCE_KM: f64 = 20_040.0;

/// Parses a number and applies the first unit that matches its text or the attribute's name.
fn with_unit(name: &str, text: &str, units: &[(&str, f64)], otherwise: f64) -> Option<f64> {
    let text = text.trim();
    let end = text.find(|letter: char| letter.is_alphabetic() || letter == 'µ').unwrap_or(text.len());
    let (value, unit) = (number(&text[..end])?, text[end..].trim().to_lowercase());
    let in_text = units.iter().find(|(known, _)| !unit.is_empty() && unit == *known);
    let in_name = || units.iter().find(|(known, _)| unit.is_empty() && name.ends_with(known));
    let factor = in_text.or_else(in_name).map_or(otherwise, |(_, factor)| *factor);
    (value >= 0.0 && (unit.is_empty() || in_text.is_some())).then_some(value * factor)
}

/// A link's stated delay in microseconds. A number without a unit is in milliseconds.
pub(super) fn delay(link: &Link) -> Option<f64> {
    let units =
        [("us", 1.0), ("µs", 1.0), ("usec", 1.0), ("ns", 1e-3), ("ms", 1e3), ("msec", 1e3), ("s", 1e6), ("sec", 1e6)];
    link.attributes.iter().find_map(|(name, text)| {
        let half = if name.contains("rtt") || name.contains("roundtrip") { 0.5 } else { 1.0 };
        let is_delay = half < 1.0 || name.contains("delay") || name.contains("latency") || name == "ms" || name == "us";
        is_delay.then(|| with_unit(name, text, &units, 1e3).map(|delay| delay * half))?
    })
}

/// The stated length of each link in kilometres. If one exceeds the longest distance on Earth, all are read as metres.
pub(super) fn lengths(parsed: &mut Parsed) -> Vec<Option<f64>> {
    let units = [("km", 1.0), ("miles", 1.609), ("mi", 1.609), ("m", 1e-3)];
    let length = |link: &Link| {
        link.attributes.iter().find_map(|(name, text)| {
            let is_length = ["length", "distance", "dist", "km"].iter().any(|word| name.starts_with(word));
            is_length.then(|| with_unit(name, text, &units, 1.0))?
        })
    };
    let lengths: Vec<Option<f64>> = parsed.links.iter().map(length).collect();
    if lengths.iter().flatten().all(|&length| length <= MAX_DISTANCE_KM) {
        return lengths;
    }
    parsed.note("link lengths are read as metres, because they are too large to be kilometres");
    lengths.into_iter().map(|length| length.map(|length| length / 1e3)).collect()
}

/// The delay of a length of fibre, in microseconds.
pub(super) fn delay_of(kilometres: f64) -> f64 {
    kilometres * FIBRE_US_PER_KM
}

/// The stated capacity of each link, in bytes per second.
pub(super) fn capacities(parsed: &mut Parsed, import: &Import) -> Vec<Option<u64>> {
    let mut unread = 0;
    let mut capacity = |link: &Link| {
        let said = |name: &str| first(&link.attributes, &[name]);
        if let Some(bits) = said("linkspeedraw").and_then(number).filter(|&bits| bits >= 8.0) {
            return Some((bits / 8.0) as u64);
        }
        if let Some(rate) = said("linkspeed").zip(said("linkspeedunits")).map(|(speed, unit)| format!("{speed} {unit}"))
        {
            return parse_rate(&rate);
        }
        for (name, text) in &link.attributes {
            let is_rate = ["bandwidth", "capacity", "speed", "linkspeed", "linklabel", "bw", "rate"];
            if !is_rate.iter().any(|word| name.starts_with(word)) {
                continue;
            }
            let unit = ["gbps", "mbps", "kbps", "bps"].into_iter().find(|unit| name.ends_with(unit));
            let unit = unit.or(import.unit.as_deref()).map(|unit| format!("{text} {unit}"));
            if let Some(rate) = parse_rate(text).or_else(|| parse_rate(&unit?)) {
                return Some(rate);
            }
            match number(text) {
                // Such a large number without a unit can only be bits per second.
                Some(bits @ 1e6..) => return Some((bits / 8.0) as u64),
                Some(rate) if rate > 0.0 => unread += 1,
                Some(_) | None => {}
            }
        }
        None
    };
    let capacities = parsed.links.iter().map(&mut capacity).collect();
    if unread > 0 {
        parsed.note(format!("ignored the capacity of {unread} links because it has no unit; set one with --unit"));
    }
    capacities
}
