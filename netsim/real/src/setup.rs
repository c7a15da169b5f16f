//! Turns a scenario into a network whose brokers have not started.

use crate::network::{Network, Plans};
use crate::platform::allow_open_files;
use crate::proxy::Wire;
use crate::{RealError, Settings};
use enroute_netsim::layout::Layout;
use enroute_netsim::{Scenario, seeded};
use rand::RngExt;
use std::time::Duration;

/// The most files that this process keeps open for a broker or a link.
const FILES_EACH: u64 = 10;

/// Prepares the brokers, leaves, regions and links of a scenario.
pub(crate) async fn network(scenario: &Scenario, layout: &Layout, settings: Settings) -> Result<Network, RealError> {
    let Settings { program, folder, seed, namespaces } = settings;
    let brokers = layout.settings.brokers.clone();
    // The estimate is generous, so a lower limit may still be enough.
    let _ = allow_open_files(100 + FILES_EACH * (brokers.len() + layout.links.len()) as u64);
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
    let compression = scenario.links.compression().map(|it| ("compression", it.name()));
    for broker in 0..network.brokers() {
        let region = layout.regions.get(&broker).map(|name| ("region", name.as_str()));
        let settings = region.into_iter().chain(compression);
        network.configure(broker, settings.map(|(name, value)| (name.to_owned(), value.into())).collect());
    }
    Ok(network)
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
