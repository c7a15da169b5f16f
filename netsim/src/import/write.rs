//! Writes an imported network as a scenario, with default clients and steps that the user can edit.

use super::convert::{Links, one_line};
use super::parsed::{LinkProfile, Parsed};
use super::places::Place;
use crate::scenario::link_plan::MAX_DELAY_US;
use std::collections::BTreeMap;
use std::fmt::Write;

/// `order` has the ids of the brokers, and `names` their names by id.
pub(super) fn scenario(
    name: &str,
    parsed: &Parsed,
    names: &BTreeMap<String, String>,
    order: &[String],
    links: &Links,
    places: &BTreeMap<String, Place>,
) -> String {
    let quoted = |text: &str| toml::Value::from(text).to_string();
    let broker = |id: &String| quoted(&names[id]);
    let list = |ids: &[String]| Vec::from_iter(ids.iter().map(broker)).join(", ");
    let (core, leaves): (Vec<_>, Vec<_>) = order.iter().cloned().partition(|id| parsed.nodes[id].uplinks.is_empty());
    let mut toml = format!("# {name}: {} brokers, {} links.\n", order.len(), links.len());
    for note in &parsed.notes {
        let _ = writeln!(toml, "# - {}", one_line(note));
    }
    let _ = write!(toml, "name = {}\n\n{}\n[topology]\nnames = [\n", quoted(name), settings(&parsed.profile));
    for id in &core {
        let _ = writeln!(toml, "  {},", broker(id));
    }
    toml.push_str("]\nlinks = [\n");
    for (ends, link) in links {
        let delay = link.delay.unwrap_or_default().round().min((MAX_DELAY_US - 1) as f64);
        let _ = write!(toml, "  {{ ends = [{}], delay_us = {delay}", list(ends));
        let _ = link.bandwidth.map_or(Ok(()), |bandwidth| write!(toml, ", bandwidth = {bandwidth:.0}"));
        // Single precision hides the rounding error of a percentage.
        let _ = link.loss.map_or(Ok(()), |loss| write!(toml, ", loss = {:?}", loss as f32));
        toml.push_str(" },\n");
    }
    toml.push_str("]\n");
    if !places.is_empty() {
        toml.push_str("\n# Degrees north and east, for the drawing.\n[topology.places]\n");
        for (id, [north, east]) in order.iter().filter_map(|id| Some((id, places.get(id)?))) {
            let _ = writeln!(toml, "{} = [{north:.3}, {east:.3}]", broker(id));
        }
    }
    for id in &leaves {
        let _ = writeln!(toml, "\n[[leaf]]\nname = {}\nuplinks = [{}]", broker(id), list(&parsed.nodes[id].uplinks));
    }
    let mut regions: BTreeMap<&String, Vec<String>> = BTreeMap::new();
    for (id, region) in core.iter().filter_map(|id| Some((id, parsed.nodes[id].region.as_ref()?))) {
        regions.entry(region).or_default().push(id.clone());
    }
    if !regions.is_empty() {
        let _ = writeln!(toml, "\n[[step]]\ndo = \"choose-links\"\nfixed = [{}]", list(&core));
    }
    for (region, ids) in regions {
        let _ = writeln!(toml, "regions.{} = [{}]", quoted(region), list(&ids));
    }
    for id in leaves.iter().filter(|id| parsed.nodes[*id].is_metered) {
        let _ = writeln!(toml, "\n[[step]]\ndo = \"configure\"\nbroker = {}\nmetered = true", broker(id));
    }
    toml + STEPS
}

fn settings(LinkProfile { keep_alive_ms, compression }: &LinkProfile) -> String {
    format!(
        "# One client on each broker, with one random subscription.
clients_per_broker = 1
subscriptions_per_client = 1

[links]
measured = true # Brokers measure round trips and use the fastest paths.
compression = \"{compression}\"

[times]
keep_alive_ms = {keep_alive_ms}
"
    )
}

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
