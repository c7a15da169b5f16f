//! Writes a fleet as a scenario, with one repeated entry for all members that differ only in their names.

use super::directory::{Fleet, Member};
use super::workload::{Events, Flapping, Workload};
use crate::ScenarioError;
use crate::import::convert::one_line;
use crate::scenario::error::ensure;
use crate::scenario::repeat::{PLACEHOLDER, patterns};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

/// The one-way delay of the links that have none of their own. `choose-links` adds 40 ms between regions.
const CORE_DELAY_US: u64 = 1_000;
/// The name of the assumed durable subscription.
const BACKEND: &str = "backend";

/// The properties of each site's links.
#[derive(Clone, Copy)]
pub(super) struct Uplink<'a> {
    pub(super) delay_us: u64,
    pub(super) bandwidth: Option<&'a str>,
}

/// The fields of the entries that a member needs in each list of the scenario, with a placeholder for its name.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Template {
    leaf: Vec<String>,
    links: Vec<String>,
    bound: Vec<String>,
    client: Vec<String>,
    settings: Vec<String>,
    outages: Vec<String>,
    readings: Vec<String>,
}

/// The members with one template, as a list in `names`.
struct List {
    name: String,
    members: Vec<String>,
    template: Template,
}

pub(super) fn scenario(
    name: &str,
    fleet: &Fleet,
    uplink: Uplink<'_>,
    workload: &Workload,
    notes: &mut Vec<String>,
) -> Result<String, ScenarioError> {
    let lists = lists(fleet, uplink, workload)?;
    let home = &fleet.sites.iter().find(|site| site.is_backend()).unwrap_or(&fleet.hubs[0]).name;
    let mut backend = BACKEND.to_owned();
    while fleet.sites.iter().any(|site| site.name == backend && !site.is_backend()) {
        backend.push('_');
    }
    notes.push(format!(
        "the directory has no subscriptions, so one durable backend at {home} is assumed for all events"
    ));
    notes.push("hubs are assumed to be 1 ms apart, and 41 ms between regions".into());
    notes.push("access rules, MQTT sessions, retained messages and the sites' reports are not imported".into());

    let mut toml = format!("# {}: {} hubs, {} sites.\n", one_line(name), fleet.hubs.len(), fleet.sites.len());
    for note in notes {
        let _ = writeln!(toml, "# - {}", one_line(note));
    }
    let _ = writeln!(toml, "name = {}\nclosed = true\n", quoted(name));
    for list in &lists {
        let _ = writeln!(toml, "names.{} = {}", key(&list.name), one_or_list(&patterns(&list.members)));
    }
    toml += &topology(&fleet.hubs);
    let _ = writeln!(toml, "links.compression = \"auto\"\nlinks.delay_us = [{CORE_DELAY_US}, {CORE_DELAY_US}]");
    write_list(&mut toml, "links.each", &entries(&lists, |it| &it.links));
    write_list(&mut toml, "leaf", &entries(&lists, |it| &it.leaf));
    write_list(&mut toml, "bound", &entries(&lists, |it| &it.bound));
    let mut clients = entries(&lists, |it| &it.client);
    clients.push(format!("name = {}, broker = {}", quoted(&backend), quoted(home)));
    write_list(&mut toml, "client", &clients);
    write_list(&mut toml, "step", &steps(fleet, &lists, &backend, workload));
    Ok(toml)
}

fn lists(fleet: &Fleet, uplink: Uplink<'_>, workload: &Workload) -> Result<Vec<List>, ScenarioError> {
    let mut members = Vec::from_iter(fleet.hubs.iter().map(|hub| ("hubs", hub, hub_template(hub))));
    for site in &fleet.sites {
        let kind = if site.is_backend() { "backends" } else { site.region.as_deref().unwrap_or("sites") };
        members.push((kind, site, site_template(site, uplink, workload)?));
    }
    let mut lists: Vec<List> = Vec::new();
    let mut places = BTreeMap::new();
    let mut taken = BTreeSet::new();
    for (kind, member, template) in members {
        let place = *places.entry(template.clone()).or_insert(lists.len());
        if place == lists.len() {
            let mut names = std::iter::once(kind.to_owned()).chain((2..).map(|number| format!("{kind}-{number}")));
            let name = names.find(|name| taken.insert(name.clone())).unwrap_or_default();
            lists.push(List { name, members: Vec::new(), template });
        }
        lists[place].members.push(member.name.clone());
    }
    Ok(lists)
}

fn hub_template(hub: &Member) -> Template {
    let archive = hub.has_archive.then(|| format!("do = \"set-archive\", broker = \"{PLACEHOLDER}\", enabled = true"));
    Template { settings: settings(hub).into_iter().chain(archive).collect(), ..Template::default() }
}

fn site_template(site: &Member, uplink: Uplink<'_>, workload: &Workload) -> Result<Template, ScenarioError> {
    let own = quoted(PLACEHOLDER);
    let mut template = Template { settings: settings(site).into(), ..Template::default() };
    template.leaf.push(format!("name = {own}, uplinks = {}", list(&site.dials)));
    if let Some(filters) = &site.rights {
        let clash = format!("the rights of {} contain {PLACEHOLDER}, which a scenario cannot express", site.name);
        ensure(!filters.iter().any(|filter| filter.contains(PLACEHOLDER)), clash)?;
        let general =
            |filter: &String| quoted(&filter.replace(&format!("'{}'", site.name), &format!("'{PLACEHOLDER}'")));
        let [publish, subscribe] = filters.each_ref().map(general);
        template.bound.push(format!("broker = {own}, publish = {publish}, subscribe = {subscribe}"));
    }
    if site.is_backend() {
        return Ok(template);
    }
    template.client.push(format!("name = {own}, broker = {own}"));
    let bandwidth = uplink.bandwidth.map(|rate| format!(", bandwidth = {}", quoted(rate))).unwrap_or_default();
    for ends in site.dials.iter().map(|hub| format!("[{own}, {}]", quoted(hub))) {
        template.links.push(format!("ends = {ends}, delay_us = {}{bandwidth}", uplink.delay_us));
        if let Some(Flapping { times, down_ms, up_ms }) = workload.flapping {
            let flap = format!("do = \"flap\", link = {ends}, times = {times}, down_ms = {down_ms}, up_ms = {up_ms}");
            template.outages.push(format!("do = \"later\", after_ms = {up_ms}, step = {{ {flap} }}"));
        }
    }
    if let Events::Repeated { rounds, gap_us } = workload.events {
        let event = r#"'{"topic":"{name}/reading","topic.l1":"{name}","topic.l2":"reading","value":21.5}'"#;
        let publish = format!("do = \"publish\", client = {own}, mode = \"durable\", gap_us = {gap_us}");
        template.readings.push(format!("rounds = {rounds}, {publish}, event = {event}"));
    }
    Ok(template)
}

fn settings(member: &Member) -> [String; 2] {
    let Member { retention_bytes, history_ms, .. } = member;
    let field = |is_set: bool, text: &'static str| if is_set { text } else { "" };
    let metered = field(member.is_metered, ", metered = true");
    let local = field(member.keeps_unwanted_local, ", keep_unwanted_local = true");
    let policy = field(member.refuses_when_full, ", policy = \"refuse\"");
    let own = quoted(PLACEHOLDER);
    [
        format!("do = \"configure\", broker = {own}, named = true{metered}{local}"),
        format!("do = \"set-retention\", broker = {own}, bytes = {retention_bytes}, age_ms = {history_ms}{policy}"),
    ]
}

fn topology(hubs: &[Member]) -> String {
    let names = Vec::from_iter(hubs.iter().map(|hub| hub.name.clone()));
    let mut links = BTreeSet::new();
    for (place, hub) in hubs.iter().enumerate() {
        let peers = (0..hubs.len()).filter(|other| *other != place && hub.dials.contains(&names[*other]));
        links.extend(peers.map(|other| [place.min(other), place.max(other)]));
    }
    let links = Vec::from_iter(links.into_iter().map(|ends| list(&ends.map(|end| names[end].clone()))));
    format!("\ntopology.names = {}\ntopology.links = [{}]\n", list(&names), links.join(", "))
}

fn steps(fleet: &Fleet, lists: &[List], backend: &str, workload: &Workload) -> Vec<String> {
    let mut steps = vec![choose_links(&fleet.hubs)];
    steps.extend(entries(lists, |it| &it.settings));
    let subscription = format!("client = {}, name = \"{BACKEND}\", filter = \"TRUE\", shared = true", quoted(backend));
    steps.push(format!("do = \"subscribe-durably\", {subscription}"));
    steps.push("do = \"settle\"".to_owned());
    steps.extend(entries(lists, |it| &it.outages));
    steps.extend(entries(lists, |it| &it.readings));
    if let Events::Recorded { playback, rest } = &workload.events {
        let file = quoted(&playback.file.to_string_lossy());
        let topic = quoted(playback.topic.as_deref().unwrap_or_default());
        let pace = match &playback.time {
            Some(field) => format!("time = {}", quoted(field)),
            None => format!("gap_us = {}", playback.gap_us),
        };
        let by = quoted(&playback.by);
        steps.push(format!("do = \"replay\", file = {file}, by = {by}, topic = {topic}, mode = \"durable\", {pace}"));
        steps.extend((!rest.is_zero()).then(|| format!("do = \"wait\", ms = {}", rest.as_millis())));
    }
    steps
}

fn choose_links(hubs: &[Member]) -> String {
    let mut regions: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (hub, region) in hubs.iter().filter_map(|hub| Some((hub, hub.region.as_deref()?))) {
        regions.entry(region).or_default().push(hub.name.clone());
    }
    let mut step = "do = \"choose-links\"".to_owned();
    for (region, names) in regions {
        let _ = write!(step, ", regions.{} = {}", key(region), list(&names));
    }
    let fixed = Vec::from_iter(hubs.iter().filter(|hub| !hub.has_mesh).map(|hub| hub.name.clone()));
    if !fixed.is_empty() {
        let _ = write!(step, ", fixed = {}", list(&fixed));
    }
    step
}

/// Each distinct entry in one part of the templates, with a `for` of the lists that have it.
fn entries(lists: &[List], part: fn(&Template) -> &Vec<String>) -> Vec<String> {
    let mut entries: Vec<(&String, Vec<String>)> = Vec::new();
    let mut places = BTreeMap::new();
    for list in lists {
        for fields in part(&list.template) {
            let place = *places.entry(fields).or_insert(entries.len());
            if place == entries.len() {
                entries.push((fields, Vec::new()));
            }
            entries[place].1.push(list.name.clone());
        }
    }
    entries.iter().map(|(fields, lists)| format!("for = {}, {fields}", one_or_list(lists))).collect()
}

fn write_list(toml: &mut String, name: &str, entries: &[String]) {
    let lines: String = entries.iter().map(|fields| format!("  {{ {fields} }},\n")).collect();
    let _ = match entries {
        [] => Ok(()),
        [only] => writeln!(toml, "{name} = [{{ {only} }}]"),
        _ => writeln!(toml, "{name} = [\n{lines}]"),
    };
}

fn quoted(text: &str) -> String {
    toml::Value::from(text).to_string()
}

fn key(text: &str) -> String {
    let is_bare = !text.is_empty() && text.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it));
    // A key cannot be a string of several lines.
    if is_bare { text.to_owned() } else { quoted(&one_line(text)) }
}

fn list(texts: &[String]) -> String {
    format!("[{}]", Vec::from_iter(texts.iter().map(|text| quoted(text))).join(", "))
}

fn one_or_list(texts: &[String]) -> String {
    if let [only] = texts { quoted(only) } else { list(texts) }
}
