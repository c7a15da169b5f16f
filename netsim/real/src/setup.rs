//! Turns a scenario into a network whose brokers have not started.

use crate::network::{Network, Plans};
use crate::platform::allow_open_files;
use crate::proxy::Wire;
use crate::status::reachable_from;
use crate::{RealError, Settings};
use enroute_netsim::layout::Layout;
use enroute_netsim::{Scenario, seeded};
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The most files that this process keeps open for a broker or a link.
const FILES_EACH: u64 = 10;

/// Prepares the brokers, leaves, regions and links of a scenario.
pub(crate) async fn network(scenario: &Scenario, layout: &Layout, settings: Settings) -> Result<Network, RealError> {
    let Settings { program, folder, seed, namespaces } = settings;
    let brokers = layout.settings.brokers.clone();
    allow_files(layout);
    let plans = Plans {
        brokers,
        links: wires(layout, seed),
        dial: scenario.links.dial,
        program,
        folder,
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
    Ok(network)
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
