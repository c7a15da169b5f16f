//! Detection of the scenario features that need the simulator.

use crate::setup::script;
use crate::trial::{Act, Trial};
use enroute_netsim::{Action, Scenario, Times};
use std::collections::BTreeMap;

/// Names the first feature of a scenario that real brokers do not support, if there is one.
pub(crate) fn simulator_only(trial: &Trial) -> Option<String> {
    let Trial { scenario, acts } = trial;
    let leaves = scenario.leaves.is_some() || !scenario.leaf_plans.is_empty();
    let times = Times { keep_alive_ms: scenario.times.keep_alive_ms, ..Times::default() };
    let links = || scenario.topology.links.iter().chain(&scenario.links.each);
    let settings = [
        (leaves, "leaves"),
        (!scenario.clones.is_empty(), "clones"),
        (scenario.times != times, "times other than keep_alive_ms"),
        (scenario.settled, "settled"),
        (scenario.publish_on_answers, "publish_on_answers"),
        (scenario.log_parts.is_some(), "log_parts"),
        (scenario.signed, "signed"),
        (!scenario.bounds.is_empty(), "bound"),
        (scenario.links.self_dials, "links.self_dials"),
        (scenario.links.cost != [1, 1], "links.cost"),
        (scenario.capacity.is_some(), "capacity"),
        (links().any(|link| link.cost.is_some()), "the cost of a link"),
        (queues_differ(scenario), "links at one broker with different queues"),
    ];
    let setting = settings.into_iter().find_map(|(is, name)| is.then(|| name.to_owned()));
    setting.or_else(|| {
        // The caller reports an invalid scenario.
        let mut script = script(trial, 0).ok()?;
        acts.iter().enumerate().find_map(|(number, act)| {
            let Act::Step(step) = act else { return None };
            let action = script.read(number, step.clone()).ok()?.next();
            matches!(action, Some(Action::OnlyVirtual(_))).then(|| format!("step {number}, {}", step.name()))
        })
    })
}

/// Whether the links of one broker have different queue limits. A real broker has one limit for all its links.
fn queues_differ(scenario: &Scenario) -> bool {
    let mut queues = BTreeMap::new();
    let links = scenario.topology.links.iter().chain(&scenario.links.each);
    let mut ends = links.flat_map(|link| link.ends.iter().map(|end| (end, link.queue.or(scenario.links.queue))));
    ends.any(|(end, queue)| *queues.entry(end).or_insert(queue) != queue)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_features_are_named() {
        let refused = |more: &str| {
            let text = format!("topology = {{ shape = 'line', brokers = 2 }}\n{more}");
            simulator_only(&Trial::parse(&text).expect("a scenario"))
        };
        assert_eq!(refused("times = { keep_alive_ms = 200 }\n[[step]]\ndo = 'settle'"), None);
        assert_eq!(refused("times = { grace_ms = 9 }\nstep = []").as_deref(), Some("times other than keep_alive_ms"));
        assert_eq!(refused("settled = true\nstep = []").as_deref(), Some("settled"));
        assert_eq!(refused("leaves = { count = 1 }\nstep = []").as_deref(), Some("leaves"));
        let steps = "[[step]]\ndo = 'settle'\n[[step]]\ndo = 'check-fresh'";
        assert_eq!(refused(steps).as_deref(), Some("step 1, check-fresh"));
        assert_eq!(refused("[[step]]\ndo = 'chaos'\nactions = 5").as_deref(), Some("step 0, chaos"));
    }
}
