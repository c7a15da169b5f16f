//! Shrinks a failing schedule while it keeps the same violation.

use crate::Scenario;
use crate::scenario::Step;
use enroute_broker::RetentionPolicy;
use std::collections::BTreeSet;

/// Shrinks a scenario as long as `fails` holds for the remainder, in at most `tries` runs.
///
/// It removes halves, then quarters, and finally single items: steps, brokers with their dependants, clients and links.
/// It then repeats, because one removal can enable others. The final steps that repair the network and wait for
/// convergence are kept, or the last checks would run too early.
pub(crate) fn shrink(scenario: Scenario, tries: usize, fails: impl Fn(&Scenario) -> bool) -> Scenario {
    let mut shrinking = Shrinker { scenario, tries, fails };
    let mut before = usize::MAX;
    while shrinking.tries > 0 && shrinking.size() < before {
        before = shrinking.size();
        shrinking.try_removing(steps, without_steps);
        shrinking.try_removing(brokers, without_brokers);
        shrinking.try_removing(clients, without_clients);
        shrinking.try_removing(links, without_links);
        shrinking.try_removing(initial_filters, without_initial_filters);
    }
    shrinking.scenario
}

struct Shrinker<F> {
    scenario: Scenario,
    tries: usize,
    fails: F,
}

impl<F: Fn(&Scenario) -> bool> Shrinker<F> {
    fn size(&self) -> usize {
        let scenario = &self.scenario;
        let network = scenario.topology.names.len() + scenario.leaf_plans.len() + links(scenario).len();
        scenario.steps.len() + scenario.clients.len() + network + initial_filters(scenario).len()
    }

    /// Removes items of one kind, in chunks that shrink from half of them to one.
    fn try_removing<T: Clone>(&mut self, list: fn(&Scenario) -> Vec<T>, without: fn(&Scenario, &[T]) -> Scenario) {
        let mut chunk = list(&self.scenario).len().div_ceil(2);
        while chunk > 0 {
            // Start at the end, because later items depend on earlier ones.
            let mut end = usize::MAX;
            while end > 0 && self.tries > 0 {
                let things = list(&self.scenario);
                // The previous removal may have taken other items with it.
                end = end.min(things.len());
                let start = end.saturating_sub(chunk);
                let smaller = without(&self.scenario, &things[start..end]);
                self.tries -= 1;
                if (self.fails)(&smaller) {
                    self.scenario = smaller;
                }
                end = start;
            }
            chunk = if chunk == 1 { 0 } else { chunk.div_ceil(2) };
        }
    }
}

/// The index from which a schedule only repairs, waits and checks.
fn tail(steps: &[Step]) -> usize {
    steps.iter().rposition(|step| *step == Step::HealAll).unwrap_or(steps.len())
}

/// Whether a step is a repair that the following `settle` depends on.
fn is_for_settling(steps: &[Step], place: usize) -> bool {
    match steps[place] {
        Step::HealAll | Step::RestartAll => {
            let rest = steps[place + 1..].iter();
            let mut rest = rest.skip_while(|step| matches!(step, Step::HealAll | Step::RestartAll));
            matches!(rest.next(), Some(Step::Settle { .. }))
        }
        _ => false,
    }
}

/// Whether a step lifts the limit of a full log. Without it, events would wait for ever and look lost.
fn frees_log(steps: &[Step], place: usize) -> bool {
    let Step::SetRetention { broker: own, .. } = &steps[place] else { return false };
    let was_full = steps[..place].iter().rev().find_map(|step| match step {
        Step::SetRetention { broker, segments, policy, .. } if broker == own => {
            Some(segments.is_some() && *policy == RetentionPolicy::Refuse)
        }
        _ => None,
    });
    was_full == Some(true)
}

/// The indices of the removable steps, including the final publications and the last check.
fn steps(scenario: &Scenario) -> Vec<usize> {
    let steps = &scenario.steps;
    let tail = tail(steps);
    let may = |&place: &usize| match place < tail {
        true => !is_for_settling(steps, place) && !frees_log(steps, place),
        false => matches!(steps[place], Step::Publish { .. }),
    };
    let mut places: Vec<usize> = (0..steps.len()).filter(may).collect();
    let last = steps.len().saturating_sub(1);
    if last > tail + 3 && !places.contains(&last) {
        places.push(last);
    }
    places
}

fn without_steps(scenario: &Scenario, places: &[usize]) -> Scenario {
    let kept = scenario.steps.iter().enumerate().filter(|(place, _)| !places.contains(place));
    let mut steps = kept.map(|(_, step)| step.clone()).collect();
    merge_waits(&mut steps);
    Scenario { steps, ..scenario.clone() }
}

/// Merges consecutive waits.
fn merge_waits(steps: &mut Vec<Step>) {
    let mut merged: Vec<Step> = Vec::with_capacity(steps.len());
    for step in steps.drain(..) {
        if let (Some(Step::Wait { ms, us }), Step::Wait { ms: more_ms, us: more_us }) = (merged.last_mut(), &step) {
            let total_us = (*ms + more_ms) * 1_000 + *us + more_us;
            (*ms, *us) = (total_us / 1_000, total_us % 1_000);
        } else {
            merged.push(step);
        }
    }
    *steps = merged;
}

fn clients(scenario: &Scenario) -> Vec<String> {
    scenario.clients.iter().map(|client| client.name.clone()).collect()
}

fn without_clients(scenario: &Scenario, names: &[String]) -> Scenario {
    let mut smaller = scenario.clone();
    let gone: BTreeSet<&String> = names.iter().collect();
    smaller.clients.retain(|client| !gone.contains(&client.name));
    smaller.steps.retain(|step| step.client().is_none_or(|client| !gone.contains(client)));
    merge_waits(&mut smaller.steps);
    smaller
}

fn brokers(scenario: &Scenario) -> Vec<String> {
    scenario.topology.names.iter().chain(scenario.leaf_plans.iter().map(|leaf| &leaf.name)).cloned().collect()
}

/// Removes brokers with their links, clients and steps, and the leaves that have no uplink left.
fn without_brokers(scenario: &Scenario, names: &[String]) -> Scenario {
    let mut gone: BTreeSet<String> = names.iter().cloned().collect();
    let mut smaller = scenario.clone();
    loop {
        for leaf in &mut smaller.leaf_plans {
            leaf.uplinks.retain(|uplink| !gone.contains(uplink));
        }
        let hangs = |leaf: &&crate::LeafPlan| !gone.contains(&leaf.name) && leaf.uplinks.is_empty();
        let Some(leaf) = smaller.leaf_plans.iter().find(hangs) else { break };
        gone.insert(leaf.name.clone());
    }
    smaller.leaf_plans.retain(|leaf| !gone.contains(&leaf.name));
    smaller.topology.names.retain(|name| !gone.contains(name));
    smaller.topology.brokers = smaller.topology.names.len();
    smaller.topology.links.retain(|link| !link.ends.iter().any(|end| gone.contains(end)));
    smaller.links.each.retain(|link| !link.ends.iter().any(|end| gone.contains(end)));
    smaller.bounds.retain(|bound| !gone.contains(&bound.broker));
    smaller.steps.retain(|step| !step.brokers().iter().any(|broker| gone.contains(*broker)));
    for step in &mut smaller.steps {
        if let Step::Partition { groups } = step {
            for group in groups {
                group.retain(|name| !gone.contains(name));
            }
        }
    }
    let clients = smaller.clients.iter().filter(|client| gone.contains(&client.broker));
    let clients: Vec<String> = clients.map(|client| client.name.clone()).collect();
    without_clients(&smaller, &clients)
}

fn links(scenario: &Scenario) -> Vec<[String; 2]> {
    let uplinks = scenario.leaf_plans.iter().flat_map(|leaf| {
        let more = if leaf.uplinks.len() > 1 { &leaf.uplinks[..] } else { &[] };
        more.iter().map(|uplink| [leaf.name.clone(), uplink.clone()])
    });
    scenario.topology.links.iter().map(|link| link.ends.clone()).chain(uplinks).collect()
}

fn without_links(scenario: &Scenario, gone: &[[String; 2]]) -> Scenario {
    let mut smaller = scenario.clone();
    let is_gone =
        |ends: &[String; 2]| gone.iter().any(|link| link == ends || (link[0] == ends[1] && link[1] == ends[0]));
    smaller.topology.links.retain(|link| !is_gone(&link.ends));
    smaller.links.each.retain(|link| !is_gone(&link.ends));
    for leaf in &mut smaller.leaf_plans {
        let name = leaf.name.clone();
        leaf.uplinks.retain(|uplink| !is_gone(&[name.clone(), uplink.clone()]));
    }
    smaller.steps.retain(|step| step.link().is_none_or(|link| !is_gone(link)));
    merge_waits(&mut smaller.steps);
    smaller
}

/// The initial filters, as the client's index, whether it is an advertisement, and its name.
fn initial_filters(scenario: &Scenario) -> Vec<(usize, bool, String)> {
    let of_client = |(number, client): (usize, &crate::ClientPlan)| {
        let subscriptions = client.subscribe.keys().map(move |name| (number, false, name.clone()));
        subscriptions.chain(client.advertise.keys().map(move |name| (number, true, name.clone()))).collect::<Vec<_>>()
    };
    scenario.clients.iter().enumerate().flat_map(of_client).collect()
}

fn without_initial_filters(scenario: &Scenario, gone: &[(usize, bool, String)]) -> Scenario {
    let mut smaller = scenario.clone();
    for (number, is_advertisement, name) in gone {
        let client = &mut smaller.clients[*number];
        let initial_filters = if *is_advertisement { &mut client.advertise } else { &mut client.subscribe };
        initial_filters.remove(name);
    }
    smaller
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::experiment::explore::schedule::schedule;

    #[test]
    fn shrinking_keeps_only_the_necessary_parts() {
        // The scenario fails as long as this broker has a client and crashes.
        let drawn = schedule(3, 12).expect("a good size");
        let broker = drawn.clients[0].broker.clone();
        let crash = Step::Crash { broker: broker.clone() };
        let mut scenario = drawn;
        scenario.steps.insert(20, crash.clone());
        let small = shrink(scenario, 2_000, |scenario| {
            scenario.steps.contains(&crash) && scenario.clients.iter().any(|client| client.broker == broker)
        });
        assert_eq!(
            (small.topology.names.len(), small.clients.len(), small.topology.links.len()),
            (1, 1, 0),
            "{small:?}"
        );
        assert!(small.clients[0].subscribe.is_empty() && small.clients[0].advertise.is_empty());
        let steps: Vec<Step> = small.steps.clone();
        assert_eq!(steps[..tail(&steps)], [crash]);
    }
}
