//! Adds calls of `wait-uploaded` and `sync` to a schedule, after durable publications at leaves.

use super::slow_links::one_of;
use crate::scenario::Step;
use crate::{Scenario, seeded};
use enroute_types::Mode;
use rand::RngExt;

/// The share of those publications that a call follows.
const SHARE: f64 = 0.1;
const TIMEOUTS_MS: [u32; 3] = [500, 5_000, 20_000];

pub(super) fn add_calls(scenario: &mut Scenario) {
    let mut random = seeded(scenario.seed, "explored calls");
    let is_leaf = |broker: &String| scenario.leaf_plans.iter().any(|leaf| leaf.name == *broker);
    let at_leaves = Vec::from_iter(scenario.clients.iter().filter(|it| is_leaf(&it.broker)).map(|it| &it.name));
    let mut steps = Vec::new();
    for step in std::mem::take(&mut scenario.steps) {
        let publisher = match &step {
            Step::Publish { mode: Mode::Durable, .. }
            | Step::KeepPublishing { mode: Mode::Durable, .. }
            | Step::Produce { .. } => step.client().cloned(),
            _ => None,
        };
        steps.push(step);
        if let Some(client) = publisher.filter(|it| at_leaves.contains(&it) && random.random_bool(SHARE)) {
            steps.push(Step::WaitUploaded { client, ms: one_of(&mut random, &TIMEOUTS_MS), sync: random.random() });
        }
    }
    scenario.steps = steps;
}
