//! Derives a world's settings and its initial clients from a scenario and a seed.

use super::error::ensure;
use crate::scenario::parse::Field;
use crate::scenario::population;
use crate::{Bounds, LinkPlan, Scenario, ScenarioError, Settings, read_filter, seeded};
use enroute_broker::{Bound, Config, MergingConfig};
use enroute_filter::Filter;
use enroute_link::keep_alive::KEEP_ALIVE_MS;
use rand::RngExt;
use std::collections::BTreeMap;
use std::sync::{Arc, Once};

/// The limit on clients, which protects the machine's memory.
pub(crate) const MAX_CLIENTS: usize = 2_000_000;

/// More leaves take very long to simulate.
const MANY_LEAVES: usize = 10_000;
/// The limit on leaves, which protects the machine's memory.
const MAX_LEAVES: usize = 10_000_000;

/// A client that exists from the start.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientSpec {
    pub(crate) name: String,
    pub(crate) host: usize,
    pub(crate) advertise: Vec<(String, Filter)>,
    pub(crate) subscribe: Vec<(String, Filter)>,
    /// The number of additional random subscriptions.
    pub(crate) random: usize,
}

/// The settings of a scenario's world.
pub(crate) fn network(scenario: &Scenario, seed: u64) -> Result<Settings, ScenarioError> {
    scenario.links.check()?;
    let keep_alive_ms = scenario.links.compression.and(scenario.times.keep_alive_ms);
    ensure(keep_alive_ms.is_none_or(|it| KEEP_ALIVE_MS.contains(&it)), "times.keep_alive_ms must be from 50 to 60000")?;
    scenario.capacity.as_ref().map_or(Ok(()), |capacity| capacity.check())?;
    check_leaves(scenario)?;
    let topology = scenario.network()?;
    let mut brokers = topology.names()?;
    let mut uplinks = BTreeMap::new();
    if let Some(leaves) = &scenario.leaves {
        let core = brokers.len();
        uplinks.extend((core..).zip(leaves.uplinks(core, &mut seeded(seed, "leaves"))));
        brokers.extend(leaves.names());
    }
    let merging = MergingConfig { perfect: scenario.merge, imperfect: super::merging::budget(scenario)? };
    let mut links = topology.edges(&mut seeded(seed, "topology"))?;
    let mut clones = BTreeMap::new();
    brokers.extend(scenario.leaf_plans.iter().map(|leaf| leaf.name.clone()));
    brokers.extend(scenario.clones.iter().map(|clone| clone.name.clone()));
    let mut places = BTreeMap::new();
    for (place, name) in brokers.iter().enumerate() {
        if places.insert(name.clone(), place).is_some() {
            return Err(ScenarioError::NameTwice { name: name.clone() });
        }
    }
    let place = |name: &String, field: Field<'_>| {
        let unknown = || scenario.lines.name(field, ScenarioError::UnknownBroker { name: name.clone() });
        places.get(name).copied().ok_or_else(unknown)
    };
    for (number, leaf) in scenario.leaf_plans.iter().enumerate() {
        let above = leaf.uplinks.iter().map(|uplink| place(uplink, ("leaf", number, "uplinks")));
        uplinks.insert(place(&leaf.name, ("leaf", number, "name"))?, above.collect::<Result<_, _>>()?);
    }
    let mut own = topology.own()?;
    for (field, plan) in scenario.listed_links() {
        let ends = [place(&plan.ends[0], field)?, place(&plan.ends[1], field)?];
        if ends.iter().any(|end| uplinks.contains_key(end)) {
            describe_uplink(plan, ends, &uplinks, &mut own).map_err(|error| scenario.lines.name(field, error))?;
        }
    }
    for (number, clone) in scenario.clones.iter().enumerate() {
        let own = place(&clone.name, ("clone", number, "name"))?;
        clones.insert(own, place(&clone.of, ("clone", number, "of"))?);
        for to in &clone.links {
            links.push([own, place(to, ("clone", number, "links"))?]);
        }
    }
    ensure(!scenario.settled || scenario.bounds.is_empty(), "a network with a [[bound]] cannot use settled = true")?;
    let mut bounds = Bounds::new();
    for (number, plan) in scenario.bounds.iter().enumerate() {
        let read =
            |text: &str, field| read_filter(text).map_err(|error| scenario.lines.name(("bound", number, field), error));
        let bound = Bound { publish: read(&plan.publish, "publish")?, subscribe: read(&plan.subscribe, "subscribe")? };
        bounds.insert(place(&plan.broker, ("bound", number, "broker"))?, Arc::new(bound));
    }
    let unknown = |name: &&String| !places.contains_key(*name);
    if let Some(name) = scenario.capacity.iter().flat_map(|capacity| capacity.brokers.keys()).find(unknown) {
        return Err(ScenarioError::UnknownBroker { name: name.clone() });
    }
    Ok(Settings {
        brokers,
        uplinks,
        links,
        own,
        clones,
        link: scenario.links.clone(),
        capacity: scenario.capacity.clone(),
        config: Config { merging, ..scenario.times.config() },
        log_parts: scenario.log_parts,
        signed: scenario.signed,
        closed: scenario.closed,
        bounds,
        domain: scenario.domain,
        seed,
    })
}

fn check_leaves(scenario: &Scenario) -> Result<(), ScenarioError> {
    let leaves = scenario.leaves.as_ref().map_or(0, |leaves| leaves.count).saturating_add(scenario.leaf_plans.len());
    ensure(leaves <= MAX_LEAVES, format!("the number of leaves must be at most {MAX_LEAVES}, but is {leaves}"))?;
    if leaves > MANY_LEAVES {
        static WARNING: Once = Once::new();
        WARNING.call_once(|| {
            eprintln!(
                "netsim: warning: the scenario has {leaves} leaves, and more than {MANY_LEAVES} may take hours; \
                 simulate a sample of them"
            );
        });
    }
    Ok(())
}

/// Gives one of a leaf's uplinks its own properties.
fn describe_uplink(
    plan: &LinkPlan,
    [a, b]: [usize; 2],
    uplinks: &BTreeMap<usize, Vec<usize>>,
    own: &mut BTreeMap<[usize; 2], LinkPlan>,
) -> Result<(), ScenarioError> {
    let ([from, to], dials) = (plan.ends.clone(), |leaf, to| uplinks.get(&leaf).is_some_and(|it| it.contains(&to)));
    ensure(dials(a, b) || dials(b, a), format!("link {from} - {to}: a leaf has links only to its `uplinks`"))?;
    plan.check()?;
    match !plan.is_plain() && own.insert([a.min(b), a.max(b)], plan.clone()).is_some() {
        true => Err(ScenarioError::LinkTwice { from, to }),
        false => Ok(()),
    }
}

/// The initial clients, in the order in which they connect.
pub(crate) fn initial_clients(scenario: &Scenario, settings: &Settings) -> Result<Vec<ClientSpec>, ScenarioError> {
    let automatic = settings.brokers.len().saturating_mul(scenario.clients_per_broker);
    let random = automatic.saturating_mul(scenario.subscriptions_per_client.max(1));
    if random > 100 * MAX_CLIENTS || automatic > MAX_CLIENTS {
        return Err(ScenarioError::value(format!(
            "the limit is {MAX_CLIENTS} clients with {} subscriptions, but the scenario has {automatic} with {random}",
            100 * MAX_CLIENTS
        )));
    }
    let mut initial_clients = named(scenario, settings)?;
    let core: Vec<usize> = (0..settings.brokers.len()).filter(|host| !settings.uplinks.contains_key(host)).collect();
    audiences(scenario, settings, &core, &mut initial_clients)?;
    for (host, broker) in settings.brokers.iter().enumerate() {
        initial_clients.extend((1..=scenario.clients_per_broker).map(|number| ClientSpec {
            name: format!("{broker}-{number}"),
            host,
            random: scenario.subscriptions_per_client,
            ..ClientSpec::default()
        }));
    }
    initial_clients.extend(population::initial_clients(scenario, settings)?);
    let publishers = scenario.publishers.min(core.len());
    initial_clients.extend((0..publishers).map(|number| {
        let host = core[number * core.len() / publishers];
        let name = format!("{}-publisher", settings.brokers[host]);
        ClientSpec { name, host, advertise: vec![("anything".into(), Filter::always())], ..ClientSpec::default() }
    }));
    Ok(initial_clients)
}

fn named(scenario: &Scenario, settings: &Settings) -> Result<Vec<ClientSpec>, ScenarioError> {
    let places: BTreeMap<&String, usize> = settings.brokers.iter().zip(0..).collect();
    let mut initial_clients: Vec<ClientSpec> = Vec::new();
    let mut names = BTreeMap::new();
    for (number, plan) in scenario.clients.iter().enumerate() {
        let at = |field: &'static str| move |error| scenario.lines.name(("client", number, field), error);
        if names.insert(&plan.name, number).is_some() {
            return Err(at("name")(ScenarioError::NameTwice { name: plan.name.clone() }));
        }
        let unknown = || at("broker")(ScenarioError::UnknownBroker { name: plan.broker.clone() });
        let host = places.get(&plan.broker).copied().ok_or_else(unknown)?;
        let advertise = plan.advertise.iter().map(|(name, text)| Ok((name.clone(), read_filter(text)?)));
        let subscribe = plan.subscribe.iter().map(|(name, text)| Ok((name.clone(), read_filter(text)?)));
        initial_clients.push(ClientSpec {
            name: plan.name.clone(),
            host,
            advertise: advertise.collect::<Result<_, _>>().map_err(at("advertise"))?,
            subscribe: subscribe.collect::<Result<_, _>>().map_err(at("subscribe"))?,
            random: 0,
        });
    }
    Ok(initial_clients)
}

/// Adds the clients of the audiences, on random brokers.
fn audiences(
    scenario: &Scenario,
    settings: &Settings,
    core: &[usize],
    initial_clients: &mut Vec<ClientSpec>,
) -> Result<(), ScenarioError> {
    let mut random = seeded(settings.seed, "audiences");
    for (number, audience) in scenario.audiences.iter().enumerate() {
        let at = |error| scenario.lines.name(("audience", number, "subscribe"), error);
        let wanted = read_filter(&audience.subscribe).map_err(at)?;
        let mut core = core.to_vec();
        for _ in 0..audience.brokers.min(core.len()) {
            let host = core.swap_remove(random.random_range(0..core.len()));
            let name = format!("{}-audience-{number}", settings.brokers[host]);
            let subscribe = vec![("audience".into(), wanted.clone())];
            initial_clients.push(ClientSpec { name, host, subscribe, ..ClientSpec::default() });
        }
    }
    Ok(())
}
