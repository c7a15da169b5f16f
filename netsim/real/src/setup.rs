//! Turns a scenario into a network whose brokers have not started.

use crate::network::{NETWORK_KEY, Network, Plans};
use crate::platform::allow_open_files;
use crate::process::OwnConfig;
use crate::program::Program;
use crate::proxy::Wire;
use crate::status::reachable_from;
use crate::{RealError, Settings};
use enroute_netsim::layout::Layout;
use enroute_netsim::{Scenario, Step, seeded};
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::time::Duration;

/// The most files that this process keeps open for a broker or a link.
const FILES_EACH: u64 = 10;

/// The most core brokers of a network with a mesh, in which each pair has two proxies.
pub(crate) const MAX_MESH_BROKERS: usize = 32;

/// Prepares the brokers, leaves, regions, invitations and links of a scenario.
pub(crate) async fn network(scenario: &Scenario, layout: &Layout, settings: Settings) -> Result<Network, RealError> {
    let Settings { program, folder, seed, namespaces } = settings;
    let brokers = layout.settings.brokers.clone();
    allow_files(layout);
    let plans = Plans {
        brokers,
        links: wires(layout, seed),
        dial: scenario.links.dial,
        program: program.clone(),
        folder: folder.clone(),
        keep_alive_ms: scenario.times.keep_alive_ms,
        merge: scenario.merge,
        namespaces,
    };
    let mut network = Network::with_leaves(plans, layout.settings.uplinks.keys().copied().collect()).await?;
    let compression = scenario.links.compression.map(|it| ("compression", it.name()));
    for broker in 0..network.brokers() {
        let region = layout.regions.get(&broker).map(|name| ("region", name.as_str()));
        let settings = region.into_iter().chain(compression);
        network.configure(broker, settings.map(|(name, value)| (name.to_owned(), value.into())).collect());
    }
    if layout.is_closed() {
        invite(&mut network, layout, &Program(&program), &folder.join(NETWORK_KEY)).map_err(io::Error::other)?;
    }
    Ok(network)
}

/// Gives each broker an invitation with its rights. A restricted leaf keeps its other events local, as a site does.
fn invite(network: &mut Network, layout: &Layout, program: &Program, key: &Path) -> Result<(), String> {
    if !key.exists() {
        program.create_network(key)?;
    }
    for broker in 0..network.brokers() {
        let is_leaf = layout.settings.uplinks.contains_key(&broker);
        let rights = layout.settings.bounds.get(&broker).map(|bound| [&bound.publish, &bound.subscribe]);
        let role = if is_leaf { "leaf" } else { "core" };
        let invitation = program.invite_broker(&network.plan(broker).data_dir(), role, rights, key);
        let invitation = invitation.map_err(|error| format!("cannot invite '{}': {error}", network.name(broker)))?;
        let mut settings = toml::Table::from_iter([("invitation".to_owned(), invitation.into())]);
        if is_leaf && rights.is_some() {
            settings.insert("keep_forbidden_local".to_owned(), true.into());
        }
        network.configure(broker, settings);
    }
    Ok(())
}

/// Lets the core brokers choose their links, if a step is `choose-links`. No broker may have started yet.
pub(crate) async fn choose_links(network: &mut Network, layout: &mut Layout, step: &Step) -> Result<(), RealError> {
    let Step::ChooseLinks { fixed, min_links, max_links, .. } = step else { return Ok(()) };
    let [min_links, max_links] = [min_links, max_links].map(|links| u32::try_from(*links).unwrap_or(u32::MAX));
    let mut choosing = BTreeMap::new();
    for broker in (0..network.brokers()).filter(|broker| !layout.settings.uplinks.contains_key(broker)) {
        if !fixed.contains(&layout.settings.brokers[broker]) {
            let settings = toml::toml! {
                mesh = true
                min_links = min_links
                max_links = max_links
            };
            network.set_own_config(broker, OwnConfig { settings, ..OwnConfig::default() });
            choosing.insert(broker, max_links as usize);
        }
    }
    if choosing.is_empty() { Ok(()) } else { open_mesh(network, layout, &choosing).await }
}

/// Adds the links that some brokers may choose to the network and to its layout. `choosing` has their `max_links`.
pub(crate) async fn open_mesh(
    network: &mut Network,
    layout: &mut Layout,
    choosing: &BTreeMap<usize, usize>,
) -> Result<(), RealError> {
    let fixed = layout.links.len();
    let core = layout.links.iter().filter(|ends| !layout.settings.uplinks.contains_key(&ends[0]));
    let core: BTreeSet<[usize; 2]> = core.flat_map(|&[a, b]| [[a, b], [b, a]]).collect();
    // A broker learns only of those that the topology leads to.
    let known: Vec<BTreeSet<usize>> = (0..network.brokers()).map(|broker| reachable_from(&core, broker)).collect();
    for (broker, known) in known.iter().enumerate() {
        let pairs = known.range(broker + 1..).map(|&other| [broker, other]).filter(|ends| !core.contains(ends));
        layout.links.extend(pairs.filter(|ends| ends.iter().any(|end| choosing.contains_key(end))));
    }
    allow_files(layout);
    let choices = wires(layout, layout.settings.seed).split_off(fixed);
    network.open_mesh(choices, |broker| choosing.get(&broker).is_some_and(|&max| known[broker].len() - 1 > max)).await
}

fn allow_files(layout: &Layout) {
    // The estimate is generous, so a lower limit may still be enough.
    let _ = allow_open_files(100 + FILES_EACH * (layout.settings.brokers.len() + layout.links.len()) as u64);
}

/// The links with their own or the default properties. Delays are drawn from the seed.
fn wires(layout: &Layout, seed: u64) -> Vec<([usize; 2], Wire)> {
    let (own, links) = (&layout.settings.own, &layout.settings.link);
    let mut random = seeded(seed, "wires");
    let [from, to] = links.delay_us;
    let wire = |(number, &ends): (u64, &[usize; 2])| {
        let are_apart = matches!(ends.map(|end| layout.regions.get(&end)), [Some(a), Some(b)] if a != b);
        let drawn = random.random_range(from.min(to)..=from.max(to)) + if are_apart { layout.between_us } else { 0 };
        let own = own.get(&[ends[0].min(ends[1]), ends[0].max(ends[1])]).cloned().unwrap_or_default();
        let wire = Wire {
            delay: Duration::from_micros(own.delay_us.unwrap_or(drawn)),
            bandwidth: own.bandwidth.or(links.bandwidth),
            loss: own.loss.unwrap_or(links.loss),
            seed: seed.wrapping_add(number),
            queue: own.queue.or(links.queue),
        };
        (ends, wire)
    };
    (0..).zip(&layout.links).map(wire).collect()
}
