//! Makes the clients of a schedule stall all the time, so that their brokers postpone durable events.

use super::slow_links::one_of;
use crate::scenario::Step;
use crate::{Scenario, seeded};
use rand::RngExt;

/// About one step in this many is preceded by a stall.
const STALL_RATIO: u32 = 4;
/// The longest outlasts a failover, and lets retention pass the events.
const STALLS_MS: [u64; 4] = [50, 500, 3_000, 20_000];

pub(super) fn with_stalls(mut scenario: Scenario) -> Scenario {
    let mut random = seeded(scenario.seed, "explored stalls");
    let subscriber = |step: &Step| if let Step::Subscribe { client, .. } = step { Some(client.clone()) } else { None };
    let (mut steps, mut subscribers) = (Vec::new(), Vec::new());
    for step in std::mem::take(&mut scenario.steps) {
        if !subscribers.is_empty() && random.random_ratio(1, STALL_RATIO) {
            let client = String::clone(&subscribers[random.random_range(0..subscribers.len())]);
            steps.push(Step::StallClient { client, ms: one_of(&mut random, &STALLS_MS), queue: 0 });
        }
        subscribers.extend(subscriber(&step));
        steps.push(step);
    }
    Scenario { name: format!("slow clients with seed {}", scenario.seed), steps, ..scenario }
}
