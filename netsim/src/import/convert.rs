//! Converts parsed nodes and links to a scenario with unique broker names and one link per pair of brokers.

use super::links::{capacities, delay, delay_of, lengths};
use super::parsed::Parsed;
use super::places::{Place, distance, places};
use super::{Import, Imported};
use crate::ScenarioError;
use crate::oracle::paths::parts;
use crate::scenario::link_plan::MAX_DELAY_US;
use crate::scenario::topology;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

/// The default delay in microseconds, which corresponds to about 1,000 km.
const DEFAULT_DELAY_US: f64 = 5_000.0;

/// The minimum delay in microseconds. Even links within a city pass through equipment.
const MIN_DELAY_US: f64 = 50.0;

/// The merged links between two brokers.
#[derive(Default)]
struct MergedLink {
    delay: Option<f64>,
    /// The highest stated capacity, in bytes per second.
    bandwidth: Option<u64>,
    /// The number of links in each direction. Some files list each link from both ends.
    links: [usize; 2],
}

/// Writes the scenario. `file` is its name if the network has none.
pub(super) fn scenario(mut parsed: Parsed, file: &str, import: &Import) -> Result<Imported, ScenarioError> {
    let places = places(&mut parsed, import.places.as_deref())?;
    let mut links = joined(&mut parsed, &places, import);
    let linked: BTreeSet<&String> = links.keys().flatten().collect();
    let order: Vec<String> = parsed.order.iter().filter(|id| linked.contains(id)).cloned().collect();
    if order.is_empty() {
        return Err(ScenarioError::value("the file has no links between different brokers"));
    }
    if order.len() > topology::MAX_BROKERS {
        let (brokers, limit) = (order.len(), topology::MAX_BROKERS);
        return Err(ScenarioError::Brokers { brokers, limit });
    }
    let names = names(&parsed, &order);
    note_isolated(&mut parsed, &order);
    note_components(&mut parsed, &order, &links);
    fill_in_delays(&mut parsed, &mut links, import);
    let name = if parsed.name.trim().is_empty() { file.to_owned() } else { one_line(&parsed.name) };
    let toml = text(&name, &parsed.notes, &names, &order, &links, &places);
    Ok(Imported { toml, notes: parsed.notes })
}

fn joined(parsed: &mut Parsed, places: &BTreeMap<String, Place>, import: &Import) -> BTreeMap<[String; 2], MergedLink> {
    let (lengths, capacities) = (lengths(parsed), capacities(parsed, import));
    let mut links: BTreeMap<[String; 2], MergedLink> = BTreeMap::new();
    let mut said = 0;
    for ((link, length), bandwidth) in parsed.links.iter().zip(lengths).zip(capacities) {
        let [from, to] = link.ends.clone();
        if from == to {
            continue;
        }
        let between = || Some(distance(*places.get(&from)?, *places.get(&to)?));
        let own = delay(link);
        said += usize::from(own.or(length).is_some());
        let delay = own.or_else(|| length.or_else(between).map(delay_of)).map(|delay| delay.max(MIN_DELAY_US));
        let back = usize::from(from > to);
        let joined = links.entry(if back == 0 { [from, to] } else { [to, from] }).or_default();
        joined.delay = [joined.delay, delay].into_iter().flatten().reduce(f64::min);
        joined.bandwidth = bandwidth.max(joined.bandwidth);
        joined.links[back] += 1;
    }
    if said == 0 && links.values().any(|link| link.delay.is_some()) {
        parsed.note("delays are estimated from the brokers' coordinates, at the speed of light in fibre");
    }
    let doubled = links.values().filter(|link| link.links.iter().any(|&links| links > 1)).count();
    if doubled > 0 {
        parsed.note(format!(
            "{doubled} pairs of brokers have parallel links, merged with the lowest delay and highest capacity"
        ));
    }
    links
}

/// Gives the links without a delay the median of the others.
fn fill_in_delays(parsed: &mut Parsed, links: &mut BTreeMap<[String; 2], MergedLink>, import: &Import) {
    let mut known: Vec<f64> = links.values().filter_map(|link| link.delay).collect();
    known.sort_by(f64::total_cmp);
    let middle = known.get(known.len() / 2).copied().unwrap_or(DEFAULT_DELAY_US);
    let some = import.delay_us.map_or(middle, |delay| delay as f64).round();
    let unknown: Vec<&mut MergedLink> = links.values_mut().filter(|link| link.delay.is_none()).collect();
    if !unknown.is_empty() && import.delay_us.is_none() {
        let count = unknown.len();
        parsed
            .note(format!("{count} links have no delay, so {some} us is assumed; set it with --delay-us or --places"));
    }
    for link in unknown {
        link.delay = Some(some);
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
fn one_line(text: &str) -> String {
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
fn note_components(parsed: &mut Parsed, order: &[String], links: &BTreeMap<[String; 2], MergedLink>) {
    let indices: BTreeMap<&String, usize> = order.iter().zip(0..).collect();
    let links = links.keys().map(|ends| ends.each_ref().map(|end| indices[end]));
    let parts = parts(order.len(), links).into_iter().collect::<BTreeSet<_>>().len();
    if parts > 1 {
        parsed.note(format!("the network has {parts} disconnected parts, and events cannot pass between them"));
    }
}

fn text(
    name: &str,
    notes: &[String],
    names: &BTreeMap<String, String>,
    order: &[String],
    links: &BTreeMap<[String; 2], MergedLink>,
    places: &BTreeMap<String, Place>,
) -> String {
    let quoted = |text: &str| toml::Value::from(text).to_string();
    let mut toml = format!("# {name}: {} brokers, {} links.\n", order.len(), links.len());
    for note in notes {
        let _ = writeln!(toml, "# - {}", one_line(note));
    }
    let _ = write!(toml, "name = {}\n\n{CLIENTS}\n[topology]\nnames = [\n", quoted(name));
    for id in order {
        let _ = writeln!(toml, "  {},", quoted(&names[id]));
    }
    toml.push_str("]\nlinks = [\n");
    for ([from, to], link) in links {
        let delay = link.delay.unwrap_or(DEFAULT_DELAY_US).round().min((MAX_DELAY_US - 1) as f64);
        let _ = write!(toml, "  {{ ends = [{}, {}], delay_us = {delay}", quoted(&names[from]), quoted(&names[to]));
        let _ = link.bandwidth.map_or(Ok(()), |bandwidth| write!(toml, ", bandwidth = {bandwidth}"));
        toml.push_str(" },\n");
    }
    toml.push_str("]\n");
    if !places.is_empty() {
        toml.push_str("\n# Degrees north and east, for the drawing.\n[topology.places]\n");
        for (id, [north, east]) in order.iter().filter_map(|id| Some((id, places.get(id)?))) {
            let _ = writeln!(toml, "{} = [{north:.3}, {east:.3}]", quoted(&names[id]));
        }
    }
    toml + STEPS
}

/// The default clients, which the user can edit.
const CLIENTS: &str = "# One client on each broker, with one random subscription.
clients_per_broker = 1
subscriptions_per_client = 1

[links]
measured = true # Brokers measure round trips and use the fastest paths.
";

const STEPS: &str = "
[[step]]
do = \"settle\"

# Random clients publish random events.
[[step]]
do = \"traffic\"
seconds = 20
rate = 100

[[step]]
do = \"settle\"
";
