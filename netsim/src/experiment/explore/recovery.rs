//! Schedules in which many readers behind a limited link recover from a fault, while publishing continues.
//!
//! The sources link to `near`, and the readers to `far`. Between those two lie the limited link and a standby path.

use super::slow_links::one_of;
use crate::scenario::Step;
use crate::{ClientPlan, LeafPlan, LinkPlan, LinkSettings, Random, Scenario, Shape, Topology, seeded};
use enroute_types::Mode;
use rand::RngExt;

/// Bytes per second, from 256 kbit/s to 1 Mbit/s.
const BANDWIDTHS: [u64; 3] = [32_000, 64_000, 125_000];
const DELAYS_US: [u64; 3] = [10_000, 40_000, 150_000];
const OUTAGES_MS: [u64; 4] = [100, 1_000, 10_000, 60_000];
const TOPICS: u64 = 3;
/// The bytes of a frame besides its padding, and those that each reader adds.
const FRAME_BYTES: u64 = 120;
const BYTES_PER_READER: u64 = 12;
/// Events are enlarged until a schedule has no more than this many.
const MAX_EVENTS: u64 = 6_000;
/// The time for which publishing precedes the fault, and outlasts the deadline.
const CALM_MS: u64 = 10_000;
const SETTLE: Step = Step::Settle { within_ms: Some(36_000_000) };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// The streams begin at their full rate.
    ColdStart,
    Cut,
    /// The standby path takes over.
    Failover,
    SourceRestart,
    /// The readers are cut off one after the other, and return in a random order.
    Staggered,
    CutReader,
    StalledReader,
    /// After a cut, one reader's own link is too narrow for its events.
    SlowReader,
    /// The first source publishes the events of a whole outage at once.
    Burst,
}

const FAULTS: [Fault; 9] = [
    Fault::ColdStart,
    Fault::Cut,
    Fault::Failover,
    Fault::SourceRestart,
    Fault::Staggered,
    Fault::CutReader,
    Fault::StalledReader,
    Fault::SlowReader,
    Fault::Burst,
];

struct Generator {
    random: Random,
    fault: Fault,
    outage_ms: u64,
    bandwidth: u64,
    sources: Vec<String>,
    readers: Vec<String>,
}

/// Generates the schedule of a seed, with 2 to 16 readers and a load of 20 to 40 %.
pub(super) fn recovery_schedule(seed: u64) -> Scenario {
    let mut random = seeded(seed, "explored recovery");
    let mut generator = Generator {
        fault: one_of(&mut random, &FAULTS),
        outage_ms: one_of(&mut random, &OUTAGES_MS),
        bandwidth: one_of(&mut random, &BANDWIDTHS),
        sources: (0..one_of(&mut random, &[1, 1, 2, 3])).map(|number| format!("s{number}")).collect(),
        readers: (0..random.random_range(2..=16)).map(|number| format!("r{number}")).collect(),
        random,
    };
    let leaf_plans = generator.leaves();
    let scenario = Scenario {
        name: format!("recovery from {:?} with seed {seed}", generator.fault),
        seed,
        topology: generator.topology(!leaf_plans.is_empty()),
        leaf_plans,
        links: LinkSettings { delay_us: [200, 5_000], ..LinkSettings::default() },
        clients: generator.clients(),
        ..Scenario::default()
    };
    Scenario { steps: generator.steps(), ..scenario }
}

impl Generator {
    /// In some schedules the sources are leaves, so that `near` serves all streams.
    fn leaves(&mut self) -> Vec<LeafPlan> {
        let leaf = |name: &String| LeafPlan { name: name.clone(), uplinks: vec!["near".into()] };
        if self.random.random_bool(0.25) { self.sources.iter().map(leaf).collect() } else { Vec::new() }
    }

    fn topology(&mut self, has_leaves: bool) -> Topology {
        let delay_us = Some(one_of(&mut self.random, &DELAYS_US));
        let limited = |from| LinkPlan { delay_us, bandwidth: Some(self.bandwidth), ..to_far(from).into() };
        let mut names = vec!["near".to_owned(), "far".to_owned()];
        let mut links = vec![limited("near")];
        let mut beside_near = if has_leaves { Vec::new() } else { self.sources.clone() };
        if self.fault == Fault::Failover {
            beside_near.push("standby".into());
            links.push(limited("standby"));
        }
        links.extend(beside_near.iter().map(|name| LinkPlan::from([name.clone(), "near".into()])));
        links.extend(self.readers.iter().map(|name| LinkPlan::from(to_far(name))));
        names.extend(beside_near);
        names.extend(self.readers.clone());
        let size = names.len();
        Topology { names, links, ..Topology::new(Shape::Links, size) }
    }

    fn clients(&mut self) -> Vec<ClientPlan> {
        let plan = |broker: &String| ClientPlan {
            name: client_at(broker),
            broker: broker.clone(),
            subscribe: Default::default(),
            advertise: Default::default(),
        };
        let mut clients = Vec::from_iter(self.readers.iter().map(plan));
        let has_mixed_filters = self.random.random_bool(0.5);
        for client in &mut clients {
            let filter = match has_mixed_filters {
                true => format!(
                    "topic {} 't{}'",
                    one_of(&mut self.random, &["=", "!=", ">="]),
                    self.random.random_range(0..TOPICS)
                ),
                false => "topic PREFIX 't'".into(),
            };
            client.subscribe.insert("events".into(), filter);
        }
        clients.extend(self.sources.iter().map(plan));
        clients
    }

    /// The time that the recovery may take after the repair.
    fn deadline_ms(&self) -> u64 {
        8 * self.outage_ms + 120_000
    }

    fn steps(&mut self) -> Vec<Step> {
        let duration_ms = 2 * CALM_MS + self.outage_ms + self.deadline_ms();
        let rate = self.bandwidth * self.random.random_range(20..=40) / 100;
        let overhead = FRAME_BYTES + BYTES_PER_READER * self.readers.len() as u64;
        let size =
            (overhead + one_of(&mut self.random, &[0, 1_000, 4_000])).max(rate * duration_ms / 1_000 / MAX_EVENTS);
        let gap_us = size * 1_000_000 / rate;
        let interval_ms = (gap_us * TOPICS * self.sources.len() as u64).div_ceil(1_000);
        let mode = one_of(&mut self.random, &[Mode::Reliable, Mode::Durable]);
        let publish = |source: &str, topic, count: u64, interval_ms: u64| Step::KeepPublishing {
            client: client_at(source),
            topic: format!("t{topic}"),
            mode,
            count: count as u32,
            interval_ms: interval_ms as u32,
            padding: (size - overhead) as u16,
            ttl_s: None,
        };
        let mut steps = vec![SETTLE];
        if self.fault != Fault::ColdStart {
            steps.extend(self.sources.iter().map(|source| publish(source, 0, 1, 0)));
            steps.push(SETTLE);
        }
        for (source, topic) in self.sources.iter().flat_map(|it| (0..TOPICS).map(move |topic| (it, topic))) {
            steps.push(publish(source, topic, duration_ms.div_ceil(interval_ms) + 1, interval_ms));
            steps.push(Step::Wait { ms: 0, us: gap_us });
        }
        if self.fault != Fault::ColdStart {
            steps.push(wait(CALM_MS));
        }
        steps.push(self.rules());
        if self.fault == Fault::Burst {
            let count = self.outage_ms * 1_000 / gap_us / TOPICS;
            steps.extend((0..TOPICS).map(|topic| publish(&self.sources[0], topic, count, 0)));
        }
        steps.extend(self.fault_steps());
        steps.extend([wait(self.deadline_ms() + CALM_MS), Step::HealAll, SETTLE, Step::CheckRecovery {}]);
        steps
    }

    fn rules(&self) -> Step {
        let (first, others) = self.readers.split_at(1);
        let is_alone = matches!(self.fault, Fault::CutReader | Fault::StalledReader);
        let is_slow = self.fault == Fault::SlowReader;
        let together = match self.fault {
            Fault::Staggered => &[],
            _ if is_alone || is_slow => others,
            _ => &self.readers[..],
        };
        Step::MeasureRecovery {
            within_ms: (self.outage_ms + self.deadline_ms()) as u32,
            late_ms: 2_000,
            // Two readers have no copy to spare for the events that are lost in flight.
            together: if together.len() > 2 { together.to_vec() } else { Vec::new() },
            unaffected: if is_alone { others.to_vec() } else { Vec::new() },
            exempt: if is_slow { first.to_vec() } else { Vec::new() },
            replays: false,
        }
    }

    fn fault_steps(&mut self) -> Vec<Step> {
        let outage = wait(self.outage_ms);
        let cut =
            |from: &str| vec![Step::Cut { link: to_far(from) }, outage.clone(), Step::Heal { link: to_far(from) }];
        let first = &self.readers[0];
        match self.fault {
            Fault::ColdStart | Fault::Burst => vec![outage],
            Fault::Cut => cut("near"),
            Fault::Failover => vec![Step::Cut { link: to_far("near") }, outage],
            Fault::SourceRestart => {
                vec![Step::Stop { broker: self.sources[0].clone() }, outage, Step::RestartAll]
            }
            Fault::Staggered => {
                let half = self.outage_ms / 2;
                let mut steps = Vec::new();
                for link in self.readers.iter().map(|reader| to_far(reader)) {
                    steps.push(later(self.random.random_range(0..half), Step::Cut { link: link.clone() }));
                    steps.push(later(self.random.random_range(half..self.outage_ms), Step::Heal { link }));
                }
                steps.push(outage);
                steps
            }
            Fault::CutReader => cut(first),
            Fault::StalledReader => vec![Step::Stall { link: to_far(first), ms: self.outage_ms }, outage],
            Fault::SlowReader => {
                let bandwidth = Some(self.bandwidth / 16);
                [vec![Step::Slow { link: to_far(first), control_us: 0, events_us: 0, bandwidth }], cut("near")].concat()
            }
        }
    }
}

fn client_at(broker: &str) -> String {
    format!("{broker}-0")
}

fn to_far(from: &str) -> [String; 2] {
    [from.into(), "far".into()]
}

fn wait(ms: u64) -> Step {
    Step::Wait { ms, us: 0 }
}

fn later(after_ms: u64, step: Step) -> Step {
    Step::Later { after_ms, step: Box::new(step) }
}
