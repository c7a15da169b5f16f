//! The output of `enroute status --json`, from one broker or concatenated from several.
//!
//! A core broker knows all core links, and the hub of each leaf, but measures only its own links. Every field is
//! optional here, because the status of an earlier release has fewer.

use super::parsed::{LinkProfile, Parsed, some_of};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The cost that a link between regions adds to that of its round trip.
const REGION_SURCHARGE: u64 = 256;

/// The properties of one link, as the statuses show them.
#[derive(Default)]
struct Link {
    round_trip_us: Option<u64>,
    /// Its routing cost, if a route uses it.
    cost: Option<u64>,
    profile: Option<LinkProfile>,
}

/// The merged content of the statuses, by broker id.
#[derive(Default)]
struct Network<'a> {
    names: BTreeMap<&'a str, &'a str>,
    regions: BTreeMap<&'a str, &'a str>,
    /// The core brokers, and whether any status has a path to them.
    core: BTreeMap<&'a str, bool>,
    /// The hub of each leaf, and its parents where a status shows them.
    hubs: BTreeMap<&'a str, &'a str>,
    parents: BTreeMap<&'a str, Vec<&'a str>>,
    /// The brokers that have each peer id or address.
    owners: BTreeMap<&'a str, BTreeSet<&'a str>>,
    links: BTreeMap<[&'a str; 2], Link>,
}

pub(super) fn is_one(text: &str) -> bool {
    let first = serde_json::Deserializer::from_str(text).into_iter::<Value>().next();
    first.is_some_and(|first| first.is_ok_and(|first| is_status(first.get(0).unwrap_or(&first))))
}

fn is_status(value: &Value) -> bool {
    value["broker"]["id"].is_string() && value["broker"]["brokers"].is_array()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn texts(value: &Value) -> impl Iterator<Item = &str> {
    list(value).iter().filter_map(Value::as_str)
}

/// The entries of a list, each with the broker id in one of its fields.
fn entries<'a>(value: &'a Value, field: &'a str) -> impl Iterator<Item = (&'a str, &'a Value)> {
    list(value).iter().filter_map(move |entry| Some((entry[field].as_str()?, entry)))
}

fn without_peer_id(address: &str) -> &str {
    address.split_once("/p2p/").map_or(address, |(address, _)| address)
}

fn pair<'a>(one: &'a str, other: &'a str) -> [&'a str; 2] {
    [one.min(other), one.max(other)]
}

/// Reads a sequence or an array of statuses.
pub(super) fn read(text: &str) -> Result<Parsed, String> {
    let values = serde_json::Deserializer::from_str(text).into_iter().collect::<Result<Vec<Value>, _>>();
    let values = values.map_err(|error| format!("invalid JSON: {error}"))?;
    let statuses =
        Vec::from_iter(values.iter().flat_map(|it| if it.is_array() { list(it) } else { std::slice::from_ref(it) }));
    if let Some(index) = statuses.iter().position(|status| !is_status(status)) {
        return Err(format!("JSON value {} is not the output of `enroute status --json`", index + 1));
    }
    let statuses = statuses.iter().filter_map(|&status| Some((status["broker"]["id"].as_str()?, status)));
    let (mut network, mut parsed) = (Network::default(), Parsed::default());
    for (id, status) in statuses.clone() {
        network.add_names(id, status);
        network.add_core(status);
        network.add_leaves(id, status);
        network.add_measurements(id, status);
    }
    for (id, status) in statuses {
        network.add_spare_uplinks(id, status, &mut parsed);
        let fleet = &status["extension"]["fleet"];
        let counted = ["online", "asleep", "overdue"].map(|state| fleet[state].as_u64().unwrap_or(0));
        let is_cut_short = counted.into_iter().fold(0, u64::saturating_add) > list(&fleet["brokers"]).len() as u64;
        if is_cut_short || status["left_out"].as_u64() > Some(0) {
            let name = network.name(id);
            parsed.note(format!(
                "warning: the status of {name} is abridged, so brokers may be missing; append those of other hubs"
            ));
        }
    }
    network.convert(&mut parsed);
    Ok(parsed)
}

impl<'a> Network<'a> {
    fn name(&self, id: &str) -> String {
        self.names.get(id).copied().unwrap_or(id).to_owned()
    }

    fn add_names(&mut self, own: &'a str, status: &'a Value) {
        let past = status["past_neighbours"].as_object().into_iter().flatten().map(|(id, it)| (id.as_str(), it));
        let present = entries(&status["link_queues"], "neighbour").chain([(own, status)]);
        // The software is written as `enroute-node 0.1.5 on NAME`.
        let software = past.chain(present.map(|(id, it)| (id, &it["software"])));
        self.names.extend(software.filter_map(|(id, it)| Some((id, it.as_str()?.split_once(" on ")?.1))));
        let roster = entries(&status["extension"]["fleet"]["brokers"], "id");
        self.names.extend(roster.filter_map(|(id, it)| Some((id, it["name"].as_str().filter(|it| !it.is_empty())?))));
        for (id, broker) in entries(&status["broker"]["brokers"], "id") {
            for key in texts(&broker["addresses"]).map(without_peer_id).chain(broker["peer_id"].as_str()) {
                self.owners.entry(key).or_default().insert(id);
            }
        }
    }

    fn add_core(&mut self, status: &'a Value) {
        if !status["broker"]["uplink"].is_null() {
            return;
        }
        let brokers: BTreeMap<&str, &Value> = entries(&status["broker"]["brokers"], "id").collect();
        let reachable = brokers.iter().filter(|(_, broker)| broker["reachable"] != false);
        let listed =
            BTreeSet::from_iter(reachable.flat_map(|(&id, it)| texts(&it["neighbours"]).map(move |to| [id, to])));
        // Brokers use a link only if both ends list it.
        for &[one, other] in listed.iter().filter(|&&[one, other]| listed.contains(&[other, one])) {
            let link = self.links.entry(pair(one, other)).or_default();
            if brokers[one]["parent"] == other {
                let [far, near] = [one, other].map(|id| brokers[id]["distance"].as_u64());
                link.cost = far.zip(near).and_then(|(far, near)| far.checked_sub(near));
            }
        }
        for (id, broker) in brokers {
            *self.core.entry(id).or_default() |= broker["reachable"] != false;
        }
        for (name, region) in entries(&status["extension"]["regions"], "name").filter(|(name, _)| !name.is_empty()) {
            self.regions.extend(texts(&region["brokers"]).map(|id| (id, name)));
        }
    }

    fn add_leaves(&mut self, own: &'a str, status: &'a Value) {
        let roster = entries(&status["extension"]["fleet"]["brokers"], "id").filter(|(_, it)| it["state"] != "retired");
        self.hubs.extend(roster.filter_map(|(id, leaf)| Some((id, leaf["hub"].as_str()?))));
        self.parents.extend(entries(&status["broker"]["leaves"], "id").map(|(id, _)| (id, vec![own])));
        let path = Vec::from_iter([own].into_iter().chain(texts(&status["broker"]["uplink"]["path"])));
        self.parents.extend(path.windows(2).map(|hop| (hop[0], vec![hop[1]])));
    }

    fn add_measurements(&mut self, own: &'a str, status: &'a Value) {
        let core_links = entries(&status["broker"]["links"], "neighbour");
        for (neighbour, entry) in core_links.chain(entries(&status["link_queues"], "neighbour")) {
            let (link, number) = (self.links.entry(pair(own, neighbour)).or_default(), entry["link"].to_string());
            let traffic = &status["link_traffic"][&number];
            // The shortest round trip has the least queueing in it.
            let round_trips = [entry, traffic].into_iter().filter_map(|it| it["round_trip_us"].as_u64());
            link.round_trip_us = round_trips.chain(link.round_trip_us).min();
            if let Some(keep_alive_ms) = traffic["keep_alive_ms"].as_u64().filter(|ms| (50..=60_000).contains(ms)) {
                let mode = &status["link_compression"][&number]["mode"];
                // A link without an entry cannot compress.
                let compression = ["auto", "on"].into_iter().find(|known| mode == known).unwrap_or("off");
                link.profile = Some(LinkProfile { keep_alive_ms, compression });
            }
        }
    }

    /// Adds the other parents that a leaf is configured with.
    fn add_spare_uplinks(&mut self, own: &'a str, status: &'a Value, parsed: &mut Parsed) {
        let is_leaf = !status["broker"]["uplink"].is_null();
        for (address, peer) in entries(&status["peers"], "address").filter(|(_, it)| is_leaf && it["linked"] != true) {
            let keys = peer["peer_id"].as_str().into_iter().chain([without_peer_id(address)]);
            let owner = keys.filter_map(|key| self.owners.get(key)).find(|owners| owners.len() == 1);
            match owner.and_then(BTreeSet::first).filter(|&&id| id != own && self.core.get(id) != Some(&false)) {
                Some(parent) => {
                    let parents = self.parents.entry(own).or_default();
                    if !parents.contains(parent) {
                        parents.push(parent);
                    }
                }
                None => parsed.note(format!(
                    "omitted the uplink of {} to {address}, which is not a known broker",
                    self.name(own)
                )),
            }
        }
    }

    fn convert(mut self, parsed: &mut Parsed) {
        let mut assumed = Vec::new();
        for (&leaf, &hub) in &self.hubs {
            if !self.parents.contains_key(leaf) && self.core.get(leaf) != Some(&true) {
                assumed.push(self.name(leaf));
                self.parents.insert(leaf, vec![hub]);
            }
        }
        for (leaf, parents) in &self.parents {
            parsed.node(leaf).uplinks = parents.iter().map(|&parent| parent.to_owned()).collect();
            for parent in parents {
                self.links.entry(pair(leaf, parent)).or_default();
            }
        }
        // A leaf may have moved between two statuses.
        let is_parent = |leaf: &str, parent: &'a str| self.parents.get(leaf).map(|parents| parents.contains(&parent));
        let is_current = |[a, b]: &[&'a str; 2]| is_parent(a, b).max(is_parent(b, a)) != Some(false);
        self.links.retain(|ends, _| is_current(ends));
        self.convert_links(parsed);
        self.convert_profiles(parsed);
        for (id, node) in &mut parsed.nodes {
            (node.label, node.region) = (Some(self.name(id)), self.regions.get(id.as_str()).map(|&it| it.to_owned()));
        }
        parsed.order.sort_by_cached_key(|id| self.name(id));
        let unreachable = Vec::from_iter(self.core.iter().filter(|(_, is_up)| !**is_up).map(|(id, _)| self.name(id)));
        if !unreachable.is_empty() {
            parsed.note(format!("omitted the core links of unreachable brokers: {}", some_of(&unreachable)));
        }
        if !assumed.is_empty() {
            parsed
                .note(format!("no status shows the parent of these leaves, so it is their hub: {}", some_of(&assumed)));
        }
        if self.core.is_empty() {
            parsed.note("warning: a leaf knows only its path to the core; append the status of a core broker");
        }
        if !self.parents.is_empty() {
            parsed.note("a leaf has its spare uplinks only if its own status is in the file");
        }
        let advice = if self.regions.is_empty() { "begin with a `choose-links` step" } else { "remove `fixed`" };
        parsed.note(format!("the links stay as they are, as with mesh = false; to let brokers add links, {advice}"));
        parsed.note("a status shows neither bandwidth nor loss, so add those to the slow links");
    }

    fn convert_links(&self, parsed: &mut Parsed) {
        let mut estimated = 0;
        for (&ends, link) in &self.links {
            let is_crossing = matches!(ends.map(|end| self.regions.get(end)), [Some(one), Some(other)] if one != other);
            let cost = link.cost.and_then(|cost| cost.checked_sub(if is_crossing { REGION_SURCHARGE } else { 0 }));
            // A measured cost is the round trip in milliseconds, rounded to a power of two.
            let estimate = cost.filter(|cost| cost.is_power_of_two()).map(|ms| ms.saturating_mul(1_000));
            let round_trip = link.round_trip_us.or_else(|| estimate.inspect(|_| estimated += 1));
            parsed.link(ends, round_trip.map(|us| ("rttus".to_owned(), us.to_string())).into_iter().collect());
        }
        if estimated > 0 {
            let advice = "append the status of more brokers to measure them";
            parsed.note(format!("{estimated} delays are rough estimates from routing costs; {advice}"));
        }
    }

    /// Gives the scenario the most common settings of the core links, or else of the uplinks.
    fn convert_profiles(&self, parsed: &mut Parsed) {
        let is_below = |leaf: &str, parent: &'a str| self.parents.get(leaf).is_some_and(|it| it.contains(&parent));
        let leaf = |[a, b]: [&'a str; 2]| [(a, b), (b, a)].into_iter().find(|it| is_below(it.0, it.1)).map(|it| it.0);
        let known = self.links.iter().filter_map(|(&ends, link)| Some((ends, link.profile.as_ref()?)));
        let mut counts: BTreeMap<&LinkProfile, [usize; 2]> = BTreeMap::new();
        for (ends, profile) in known.clone() {
            counts.entry(profile).or_default()[usize::from(leaf(ends).is_some())] += 1;
        }
        // A leaf can be metered by itself, so that profile is the last choice.
        let usual =
            counts.into_iter().max_by_key(|&(it, [core, uplinks])| (core, *it != LinkProfile::METERED, uplinks));
        let usual = usual.map(|(profile, _)| profile.clone()).unwrap_or_default();
        let mut others = Vec::new();
        for (ends, profile) in known.filter(|(_, profile)| **profile != usual) {
            match leaf(ends).filter(|_| *profile == LinkProfile::METERED) {
                Some(leaf) => parsed.node(leaf).is_metered = true,
                None => others.push(ends.map(|end| self.name(end)).join(" - ")),
            }
        }
        if !others.is_empty() {
            parsed.note(format!("these links get the keep-alive and compression of the others: {}", some_of(&others)));
        }
        parsed.profile = usual;
    }
}
