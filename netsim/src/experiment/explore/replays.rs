//! Schedules in which many replays, feeds and relays behind one limited link fall behind, while publishing continues.
//!
//! The sources are `near` and the brokers beside or below it. The readers are at `far`, or at leaves below it.

use super::ordinary::default_configuration;
use super::slow_links::one_of;
use crate::scenario::Step;
use crate::{ClientPlan, LeafPlan, LinkPlan, LinkSettings, Random, ReaderKind, Scenario, Shape, Topology, seeded};
use enroute_types::Mode;
use rand::RngExt;

/// Bytes per second, from 256 kbit/s to 1 Mbit/s.
const BANDWIDTHS: [u64; 3] = [32_000, 64_000, 125_000];
const DELAYS_US: [u64; 3] = [10_000, 40_000, 150_000];
const OUTAGES_MS: [u64; 3] = [100, 2_000, 10_000];
const TOPICS: u64 = 3;
/// The bytes of a frame besides its padding.
const FRAME_BYTES: u64 = 200;
/// The time for which publishing precedes the fault, and outlasts the deadline.
const CALM_MS: u64 = 10_000;
const DEADLINE_MS: u64 = 90_000;
const READER_BYTES: usize = 1 << 20;
const SETTLE: Step = Step::Settle { within_ms: Some(36_000_000) };

/// The place of the readers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Core,
    /// Each has a leaf of its own.
    Leaves,
    /// They share one leaf, whose uplink is the limited link.
    Site,
    /// They share a leaf below that one.
    Device,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// `far` stops, or the readers' common leaf.
    Stop,
    Crash,
    Cut,
    /// The readers begin late, with the first event.
    History,
    /// Each reader is away for a time of its own.
    Reconnections,
}

struct Generator {
    random: Random,
    place: Place,
    fault: Fault,
    bandwidth: u64,
    delay_us: u64,
    has_archives: bool,
    sources: Vec<String>,
    /// The broker of each reader.
    homes: Vec<String>,
}

/// Generates the schedule of a seed, with 4 to 16 readers and a load of 10 to 30 %.
pub(super) fn replay_schedule(seed: u64) -> Scenario {
    let mut random = seeded(seed, "explored replays");
    let place = one_of(&mut random, &[Place::Core, Place::Leaves, Place::Site, Place::Device]);
    let home = |number| match place {
        Place::Core => "far".to_owned(),
        Place::Leaves => format!("l{number}"),
        Place::Site => "site".to_owned(),
        Place::Device => "device".to_owned(),
    };
    let mut generator = Generator {
        place,
        fault: one_of(&mut random, &[Fault::Stop, Fault::Crash, Fault::Cut, Fault::History, Fault::Reconnections]),
        bandwidth: one_of(&mut random, &BANDWIDTHS),
        delay_us: one_of(&mut random, &DELAYS_US),
        has_archives: random.random_bool(0.25),
        sources: (0..one_of(&mut random, &[1, 1, 2, 3])).map(|number| format!("s{number}")).collect(),
        homes: (0..random.random_range(4..=16)).map(home).collect(),
        random,
    };
    let (topology, leaf_plans) = generator.network();
    let publisher = |source: &String| ClientPlan {
        name: source.clone(),
        broker: source.clone(),
        subscribe: Default::default(),
        advertise: Default::default(),
    };
    let scenario = Scenario {
        name: format!("replays at {place:?} after {:?} with seed {seed}", generator.fault),
        seed,
        topology,
        leaf_plans,
        links: LinkSettings { delay_us: [200, 5_000], ..LinkSettings::default() },
        clients: generator.sources.iter().map(publisher).collect(),
        ..Scenario::default()
    };
    Scenario { steps: generator.steps(), ..scenario }
}

impl Generator {
    fn network(&mut self) -> (Topology, Vec<LeafPlan>) {
        let leaf = |name: &str, uplink: &str| LeafPlan { name: name.into(), uplinks: vec![uplink.into()] };
        let mut names = vec!["near".to_owned(), "far".to_owned()];
        let mut links = vec![LinkPlan::from(ends("near", "far"))];
        let mut leaves = match self.place {
            Place::Core => Vec::new(),
            Place::Leaves => self.homes.iter().map(|home| leaf(home, "far")).collect(),
            Place::Site => vec![leaf("site", "far")],
            Place::Device => vec![leaf("site", "far"), leaf("device", "site")],
        };
        if self.has_archives || self.random.random_bool(0.25) {
            leaves.extend(self.sources.iter().map(|source| leaf(source, "near")));
        } else {
            names.extend(self.sources.clone());
            links.extend(self.sources.iter().map(|source| LinkPlan::from(ends(source, "near"))));
        }
        let size = names.len();
        (Topology { names, links, ..Topology::new(Shape::Links, size) }, leaves)
    }

    /// The limited link, with the end of the readers first.
    fn link(&self) -> [String; 2] {
        match self.place {
            Place::Core | Place::Leaves => ends("far", "near"),
            Place::Site | Place::Device => ends("site", "far"),
        }
    }

    fn limit_link(&self) -> Step {
        let bandwidth = Some(self.bandwidth);
        Step::Slow { link: self.link(), control_us: self.delay_us, events_us: self.delay_us, bandwidth }
    }

    fn steps(&mut self) -> Vec<Step> {
        let outage_ms = one_of(&mut self.random, &OUTAGES_MS);
        let mut steps = self.settings();
        steps.extend([self.limit_link(), SETTLE]);
        let readers = self.readers();
        if self.fault != Fault::History {
            steps.extend(readers.clone());
            steps.push(SETTLE);
        }
        steps.extend(self.publishers(2 * CALM_MS + outage_ms + DEADLINE_MS));
        steps.push(wait(CALM_MS));
        steps.push(Step::MeasureRecovery {
            within_ms: (outage_ms + DEADLINE_MS) as u32,
            late_ms: 2_000,
            together: Vec::new(),
            unaffected: Vec::new(),
            exempt: Vec::new(),
            replays: true,
        });
        let [broker, _] = self.link();
        let outage = wait(outage_ms);
        match self.fault {
            Fault::Stop => steps.extend([Step::Stop { broker }, outage, Step::RestartAll]),
            Fault::Crash => steps.extend([Step::Crash { broker }, outage, Step::RestartAll]),
            Fault::Cut => {
                steps.extend([Step::Cut { link: self.link() }, outage, Step::HealAll, self.limit_link()]);
            }
            Fault::History => steps.extend(readers.into_iter().flat_map(|reader| [reader, wait(outage_ms / 16)])),
            Fault::Reconnections => steps.extend((0..self.homes.len()).map(|number| Step::ReconnectReader {
                reader: reader_name(number),
                broker: None,
                after_ms: self.random.random_range(0..outage_ms as u32),
            })),
        }
        steps.extend([wait(DEADLINE_MS + CALM_MS), SETTLE, Step::CheckRecovery {}, Step::CheckReaders {}]);
        steps
    }

    fn settings(&mut self) -> Vec<Step> {
        let has_memory_limit = self.random.random_bool(0.25);
        let mut steps = Vec::new();
        for broker in ["near", "far"] {
            let mut configuration = default_configuration(broker.into());
            if let Step::Configure { reader_bytes, .. } = &mut configuration {
                *reader_bytes = has_memory_limit.then_some(READER_BYTES);
            }
            steps.extend([configuration, Step::SetArchive { broker: broker.into(), enabled: self.has_archives }]);
        }
        steps
    }

    fn readers(&mut self) -> Vec<Step> {
        let has_mixed_filters = self.random.random_bool(0.5);
        let mut readers = Vec::new();
        for (number, home) in self.homes.iter().enumerate() {
            let operator = one_of(&mut self.random, &["=", "!=", ">="]);
            let topic = self.random.random_range(0..TOPICS);
            readers.push(Step::StartReader {
                reader: reader_name(number),
                broker: home.clone(),
                kind: one_of(&mut self.random, &[ReaderKind::Browser, ReaderKind::Replay, ReaderKind::Durable]),
                filter: if has_mixed_filters { format!("topic {operator} 't{topic}'") } else { "topic >= 't0'".into() },
                from_start: true,
            });
        }
        readers
    }

    fn publishers(&mut self, duration_ms: u64) -> Vec<Step> {
        let needs_third_copy = self.has_archives || self.place == Place::Device;
        let percent = self.random.random_range(10..=if needs_third_copy { 20 } else { 30 });
        let padding = one_of(&mut self.random, &[1_000, 2_000, 4_000]);
        let gap_us = (padding + FRAME_BYTES) * 100_000_000 / (self.bandwidth * percent);
        let interval_ms = (gap_us * TOPICS * self.sources.len() as u64).div_ceil(1_000);
        let mut steps = Vec::new();
        for (source, topic) in self.sources.iter().flat_map(|it| (0..TOPICS).map(move |topic| (it, topic))) {
            steps.push(Step::KeepPublishing {
                client: source.clone(),
                topic: format!("t{topic}"),
                mode: Mode::Durable,
                count: (duration_ms.div_ceil(interval_ms) + 1) as u32,
                interval_ms: interval_ms as u32,
                padding: padding as u16,
                ttl_s: None,
            });
            steps.push(Step::Wait { ms: 0, us: gap_us });
        }
        steps
    }
}

fn reader_name(number: usize) -> String {
    format!("r{number}")
}

fn ends(from: &str, to: &str) -> [String; 2] {
    [from.into(), to.into()]
}

fn wait(ms: u64) -> Step {
    Step::Wait { ms, us: 0 }
}
