//! Failovers of replicated brokers in schedules.

use super::schedule::{ScheduleBuilder, broker_of};
use crate::scenario::Step;
use crate::{Random, Traffic, pick, seeded};
use rand::RngExt;

/// The name of the durable subscriptions that a successor creates.
const CREATED: &str = "f";

/// The state for drawing failovers. It has its own generators, so it does not change the schedule's other draws.
pub(super) struct Failovers {
    random: Random,
    traffic: Traffic,
    is_enabled: bool,
}

impl Failovers {
    pub(super) fn new(seed: u64) -> Failovers {
        let mut random = seeded(seed, "explored failovers");
        let is_enabled = random.random_bool(0.4);
        Failovers { random, traffic: super::schedule::traffic(seed, "explored failover events"), is_enabled }
    }

    fn one_of<const N: usize>(&mut self, choices: [u64; N]) -> u64 {
        choices[self.random.random_range(0..N)]
    }
}

impl ScheduleBuilder {
    /// Occasionally lets the broker of a client fail over, while a producer's events are being committed or while
    /// other clients look for a subscription that only the successor has.
    pub(super) fn fail_over(&mut self) {
        let failovers = &mut self.failovers;
        let is_possible = failovers.is_enabled && self.durable > 0 && self.fault_percent > 0;
        if !is_possible || !failovers.random.random_ratio(1, 40) {
            return;
        }
        let Some(client) = pick(&mut failovers.random, &self.clients) else { return };
        let election_ms = failovers.one_of([0, 300, 1_000]);
        let (frozen_ms, runs_ms) = (failovers.one_of([0, 0, 1_500]), failovers.one_of([0, 500, 2_000]));
        let step = Step::FailOver { broker: broker_of(&client), election_ms, frozen_ms, runs_ms };
        if failovers.random.random_ratio(2, 3) {
            let (event, commit_ms) = (Some(failovers.traffic.event().to_json()), failovers.one_of([0, 2, 8]));
            self.steps.push(Step::Produce { client, event, count: 4 });
            self.wait(commit_ms);
            return self.steps.push(step);
        }
        let (filter, pause_ms) = (Some(failovers.traffic.filter().to_string()), failovers.one_of([0, 30, 300]));
        let is_isolated = failovers.random.random_bool(0.5);
        self.settle_between();
        self.steps.push(step);
        if is_isolated {
            self.steps.push(Step::Partition { groups: vec![vec![broker_of(&client)]] });
        }
        self.steps.push(Step::SubscribeDurably { client, name: CREATED.into(), filter, shared: false });
        self.wait(election_ms + pause_ms);
        self.steps.extend(self.clients.iter().map(|it| Step::FindDurable { client: it.clone(), name: CREATED.into() }));
        self.wait(pause_ms);
        self.steps.push(Step::HealAll);
    }
}
