//! Converts parsed nodes and links to a scenario with unique broker names and one link per pair of brokers.

use super::links::{FIBRE_US_PER_KM, Properties, properties};
use super::parsed::{Parsed, some_of};
use super::places::{Place, distance, places};
use super::{Import, Imported, write};
use crate::ScenarioError;
use crate::oracle::paths::parts;
use crate::scenario::topology;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// The default delay in microseconds, which corresponds to about 1,000 km.
const DEFAULT_DELAY_US: f64 = 5_000.0;

/// The minimum delay in microseconds. Even links within a city pass through equipment.
const MIN_DELAY_US: f64 = 50.0;

/// One link for each pair of brokers, by their ids.
pub(super) type Links = BTreeMap<[String; 2], Properties>;

/// Writes the scenario. `file` is its name if the network has none.
pub(super) fn scenario(mut parsed: Parsed, file: &str, import: &Import) -> Result<Imported, ScenarioError> {
    let places = places(&mut parsed, import.places.as_deref())?;
    let mut links = joined(&mut parsed, &places, import);
    let linked: BTreeSet<&String> = links.keys().flatten().collect();
    let order: Vec<String> = parsed.order.iter().filter(|id| linked.contains(id)).cloned().collect();
    if order.is_empty() {
        return Err(ScenarioError::value("the file has no links between different brokers"));
    }
    let (brokers, limit) =
        (order.iter().filter(|id| parsed.nodes[*id].uplinks.is_empty()).count(), topology::MAX_BROKERS);
    if !(1..=limit).contains(&brokers) {
        return Err(ScenarioError::Brokers { brokers, limit });
    }
    let names = names(&parsed, &order);
    note_similar_names(&mut parsed);
    note_isolated(&mut parsed, &order);
    note_components(&mut parsed, &order, &links);
    fill_in_delays(&mut parsed, &mut links, import);
    let name = if parsed.name.trim().is_empty() { file.to_owned() } else { one_line(&parsed.name) };
    let toml = write::scenario(&name, &parsed, &names, &order, &links, &places);
    Ok(Imported { toml, notes: parsed.notes })
}

fn joined(parsed: &mut Parsed, places: &BTreeMap<String, Place>, import: &Import) -> Links {
    let stated = properties(parsed, import);
    // The links in each direction. Some files list each link from both ends.
    let mut listed: BTreeMap<[String; 2], [Vec<Properties>; 2]> = BTreeMap::new();
    let mut loops = Vec::new();
    let mut unequal = Vec::new();
    let mut doubled = 0;
    let mut estimated = 0;
    let label = |id: &String| parsed.nodes[id].label.clone().unwrap_or_else(|| id.clone());
    for (link, stated) in parsed.links.iter().zip(stated) {
        let [from, to] = link.ends.clone();
        match from.cmp(&to) {
            Ordering::Less => listed.entry([from, to]).or_default()[0].push(stated),
            Ordering::Greater => listed.entry([to, from]).or_default()[1].push(stated),
            Ordering::Equal => loops.push(label(&from)),
        }
    }
    let mut links = Links::new();
    for (ends, directions) in listed {
        let [forth, back] =
            directions.each_ref().map(|it| it.iter().copied().fold(Properties::default(), Properties::best));
        let has_both = directions[0].len() == directions[1].len();
        let mut link = if has_both { forth.worst(back) } else { forth.best(back) };
        if link != forth.best(back) {
            unequal.push(ends.each_ref().map(label).join(" - "));
        }
        doubled += usize::from(directions.iter().any(|links| links.len() > 1));
        if let (None, Some(from), Some(to)) = (link.delay, places.get(&ends[0]), places.get(&ends[1])) {
            link.delay = Some(distance(*from, *to) * FIBRE_US_PER_KM);
            estimated += 1;
        }
        links.insert(ends, Properties { delay: link.delay.map(|delay| delay.max(MIN_DELAY_US)), ..link });
    }
    if estimated > 0 {
        parsed.note(format!(
            "{estimated} delays are estimated from the brokers' coordinates, at the speed of light in fibre"
        ));
    }
    if doubled > 0 {
        parsed.note(format!(
            "{doubled} pairs of brokers have parallel links, merged with the lowest delay and highest capacity"
        ));
    }
    if !unequal.is_empty() {
        parsed.note(format!("the two directions differ, and both get the slower values: {}", some_of(&unequal)));
    }
    if !loops.is_empty() {
        parsed.note(format!("omitted the links from a broker to itself: {}", some_of(&loops)));
    }
    links
}

/// Gives each link without a delay the median of the others of its kind.
fn fill_in_delays(parsed: &mut Parsed, links: &mut Links, import: &Import) {
    let mut kinds: BTreeMap<&str, Vec<&mut Option<f64>>> = BTreeMap::new();
    for (ends, link) in links {
        let kind = match ends.each_ref().map(|end| &parsed.nodes[end]) {
            [one, other] if one.uplinks.len() + other.uplinks.len() > 0 => "uplinks",
            [one, other] if one.region != other.region => "links between regions",
            _ => "links",
        };
        kinds.entry(kind).or_default().push(&mut link.delay);
    }
    for (kind, delays) in kinds {
        let mut known: Vec<f64> = delays.iter().filter_map(|delay| **delay).collect();
        known.sort_by(f64::total_cmp);
        let middle = known.get(known.len() / 2).copied().unwrap_or(DEFAULT_DELAY_US);
        let some = import.delay_us.map_or(middle, |delay| delay as f64).round();
        let count = delays.len() - known.len();
        if count > 0 && import.delay_us.is_none() {
            let advice = "set it with --delay-us or --places";
            parsed.note(format!("{count} {kind} have no delay, so {some} us is assumed; {advice}"));
        }
        for delay in delays {
            delay.get_or_insert(some);
        }
    }
}

/// Names the brokers by their labels, and adds the id to duplicate labels.
fn names(parsed: &Parsed, order: &[String]) -> BTreeMap<String, String> {
    let label = |id: &String| {
        let label = parsed.nodes[id].label.as_deref().map(broker).filter(|label| !label.is_empty());
        label.unwrap_or_else(|| broker(id))
    };
    let mut count: BTreeMap<String, usize> = BTreeMap::new();
    for id in order {
        *count.entry(label(id)).or_default() += 1;
    }
    let mut taken = BTreeSet::new();
    let mut names = BTreeMap::new();
    for id in order {
        let label = label(id);
        let mut name = if count[&label] > 1 { format!("{label} ({})", broker(id)) } else { label };
        while !taken.insert(name.clone()) {
            name.push('\'');
        }
        names.insert(id.clone(), name);
    }
    names
}

/// Replaces line breaks and control characters with single spaces.
pub(super) fn one_line(text: &str) -> String {
    let plain = |letter: char| if letter.is_control() { ' ' } else { letter };
    let text: String = text.chars().map(plain).collect();
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// A short broker name without slashes, because real brokers get directories with their names.
fn broker(text: &str) -> String {
    one_line(text).replace(['/', '\\'], "-").chars().take(80).collect()
}

fn note_isolated(parsed: &mut Parsed, order: &[String]) {
    let alone = parsed.order.len() - order.len();
    if alone > 0 {
        parsed.note(format!("omitted {alone} brokers that have no links"));
    }
}

/// Warns if the network is not connected.
fn note_components(parsed: &mut Parsed, order: &[String], links: &Links) {
    let indices: BTreeMap<&String, usize> = order.iter().zip(0..).collect();
    let links = links.keys().map(|ends| ends.each_ref().map(|end| indices[end]));
    let parts = parts(order.len(), links).into_iter().collect::<BTreeSet<_>>().len();
    if parts > 1 {
        parsed.note(format!("the network has {parts} disconnected parts, and events cannot pass between them"));
    }
}

/// Warns of names that are probably meant to be one.
fn note_similar_names(parsed: &mut Parsed) {
    let mut spellings: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for name in parsed.nodes.iter().map(|(id, node)| node.label.as_ref().unwrap_or(id)) {
        spellings.entry(name.to_lowercase().split_whitespace().collect()).or_default().insert(format!("{name:?}"));
    }
    for names in spellings.into_values().filter(|names| names.len() > 1) {
        let names = Vec::from_iter(names).join(" and ");
        parsed.note(format!("warning: {names} differ only in case or spaces, but are separate brokers"));
    }
}
