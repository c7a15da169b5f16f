//! Validation of a scenario's steps and links before any broker starts.

use crate::proxy::Wire;
use crate::trial::{Act, Trial};
use enroute_netsim::{Scenario, ScenarioError, Script, seeded};
use rand::RngExt;
use std::time::Duration;

/// Validates the steps that the simulator also knows.
pub(crate) fn script(Trial { scenario, acts }: &Trial, seed: u64) -> Result<Script, ScenarioError> {
    let steps = acts.iter().filter_map(|act| match act {
        Act::Step(step) => Some(step.clone()),
        Act::Fault(_) => None,
    });
    Script::new(&Scenario { steps: steps.collect(), ..scenario.clone() }, seed)
}

/// The links with their own or the default properties. Delays are drawn from the seed.
pub(crate) fn wires(scenario: &Scenario, seed: u64) -> Result<Vec<([usize; 2], Wire)>, ScenarioError> {
    let (network, links) = (scenario.network()?, &scenario.links);
    let own = network.own()?;
    let mut random = seeded(seed, "wires");
    let [from, to] = links.delay_us;
    let mut wire = |(number, ends): (u64, [usize; 2])| {
        let drawn = random.random_range(from.min(to)..=from.max(to));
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
    Ok((0..).zip(network.edges(&mut seeded(seed, "topology"))?).map(&mut wire).collect())
}
