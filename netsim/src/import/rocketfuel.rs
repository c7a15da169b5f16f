//! Rocketfuel maps: one link per line with its latency or weight, or `.cch` files with one router per line.

use super::parsed::Parsed;
use std::collections::BTreeMap;

/// Whether a text is a `.cch` file: lines such as `1 @Sydney,+Australia + bb (2) &1 -> <2> <3> {-9} =r1 r0`.
pub(super) fn is_routers(text: &str) -> bool {
    let mut lines = text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#'));
    lines.next().is_some_and(|line| {
        let mut words = line.split_whitespace();
        words.next().is_some_and(|id| id.parse::<i64>().is_ok())
            && words.next().is_some_and(|word| word.starts_with('@'))
    })
}

/// Reads a `.cch` file. External routers, which have negative numbers, are omitted.
pub(super) fn routers(text: &str) -> Parsed {
    let mut parsed = Parsed::default();
    for line in text.lines() {
        let mut words = line.split_whitespace();
        let Some(id) = words.next().filter(|id| id.parse::<u64>().is_ok()) else { continue };
        for word in words {
            if let Some(place) = word.strip_prefix('@') {
                parsed.node(id).label = Some(format!("{} {id}", readable(place)));
            } else if let Some(other) = word.strip_prefix('<').and_then(|word| word.strip_suffix('>')) {
                parsed.link([id, other], BTreeMap::new());
            }
        }
    }
    parsed
}

/// Converts `Townsville,+Australia4282` to `Townsville, Australia 4282`.
pub(super) fn readable(name: &str) -> String {
    let words = name.replace('+', " ");
    let place = words.trim_end_matches(|letter: char| letter.is_ascii_digit());
    let number = &words[place.len()..];
    if place.trim().is_empty() || number.is_empty() { words } else { format!("{} {number}", place.trim_end()) }
}

/// Parses a line of an intra-domain map, which has exactly two locations and a number.
pub(super) fn link(line: &str) -> Option<([String; 2], String)> {
    let mut words = line.split_whitespace();
    let from = words.next()?;
    let to = words.next()?;
    let number = words.next()?;
    let is_place = from.contains(",+") && to.contains(",+") && words.next().is_none();
    (is_place && number.parse::<f64>().is_ok()).then(|| ([from, to].map(readable), number.to_owned()))
}
