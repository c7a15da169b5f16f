//! Gives every broker of a schedule a small log and a budget, so that retention carries its backlogs all the time.

use super::slow_links::one_of;
use crate::scenario::Step;
use crate::{Scenario, seeded};
use enroute_broker::RetentionPolicy;
use rand::RngExt;
use std::collections::BTreeMap;
use std::num::NonZeroUsize;

/// A few events, a few bundles, and more than a schedule stores.
const BUDGETS: [u64; 5] = [1_000, 20_000, 1 << 20, 1 << 20, 1 << 20];

pub(super) fn with_budgets(mut scenario: Scenario) -> Scenario {
    let mut random = seeded(scenario.seed, "explored budgets");
    let brokers = scenario.topology.names.iter().chain(scenario.leaf_plans.iter().map(|leaf| &leaf.name));
    let budgets: BTreeMap<String, u64> = brokers.map(|name| (name.clone(), one_of(&mut random, &BUDGETS))).collect();
    for step in &mut scenario.steps {
        if let Step::SetRetention { broker, backlog_bytes, .. } = step {
            *backlog_bytes = budgets.get(broker).copied();
        }
    }
    let limits = budgets.into_iter().map(|(broker, budget)| Step::SetRetention {
        broker,
        segments: NonZeroUsize::new(random.random_range(2..=6)),
        disk_segments: None,
        age_ms: one_of(&mut random, &[None, None, Some(20_000)]),
        backlog_bytes: Some(budget),
        policy: RetentionPolicy::Evict,
    });
    scenario.steps.splice(0..0, limits);
    Scenario { name: format!("backlogs with seed {}", scenario.seed), ..scenario }
}
