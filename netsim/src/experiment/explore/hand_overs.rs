//! Schedules in which a fleet removes the hub `h0`, while its commands wait for absent sites.
//!
//! No retirement is forced, so none excuses a loss: the hubs either refuse it, or every reader gets each durable event
//! once. The retirement that follows a complete hand-over must be accepted.

use super::slow_links::one_of;
use super::strains::{hub, reader, site, wait};
use crate::scenario::Step;
use crate::{ClientPlan, LeafPlan, LinkPlan, LinkSettings, Random, ReaderKind, Scenario, Shape, Topology, seeded};
use enroute_types::Mode;
use rand::RngExt;
use rand::seq::SliceRandom;
use std::collections::BTreeMap;

/// The client at the hub that leaves.
const BACKEND: &str = "backend";
/// The client at a hub that stays.
const OPERATOR: &str = "operator";
const SETTLE: Step = Step::Settle { within_ms: Some(3_600_000) };
const CALL_MS: u32 = 120_000;
/// Pauses from less than a round trip to more than the time for which a hub waits for another.
const PAUSES_MS: [u32; 5] = [0, 30, 300, 5_000, 90_000];

/// The way in which a schedule ends.
#[derive(Clone, Copy, PartialEq)]
enum Outcome {
    Retired,
    /// The hub stays as a leaf, with its subscriptions.
    Kept,
    /// The operator starts it as a hub again.
    Returned,
}

/// Site `sN` has a client of its own name.
struct Generator {
    random: Random,
    hubs: usize,
    sites: usize,
    steps: Vec<Step>,
}

/// Generates the schedule of a seed, with two or three hubs and one to three sites.
pub(super) fn hand_over_schedule(seed: u64) -> Scenario {
    let mut random = seeded(seed, "explored hand-overs");
    let (hubs, sites) = (random.random_range(2..=3), random.random_range(1..=3));
    let pairs = (0..hubs).flat_map(|second| (0..second).map(move |first| LinkPlan::from([hub(first), hub(second)])));
    let leaf = |number: usize| {
        let mut uplinks = Vec::from_iter((0..hubs).map(hub));
        uplinks.shuffle(&mut random);
        LeafPlan { name: site(number), uplinks }
    };
    let leaf_plans = (0..sites).map(leaf).collect();
    let client = |name: String, broker: String| ClientPlan {
        name,
        broker,
        subscribe: Default::default(),
        advertise: Default::default(),
    };
    let others = [client(BACKEND.into(), hub(0)), client(OPERATOR.into(), hub(random.random_range(1..hubs)))];
    Scenario {
        name: format!("hand-overs with seed {seed}"),
        seed,
        topology: Topology {
            names: (0..hubs).map(hub).collect(),
            links: pairs.collect(),
            ..Topology::new(Shape::Links, hubs)
        },
        leaf_plans,
        links: LinkSettings { delay_us: [200, 40_000], ..LinkSettings::default() },
        clients: (0..sites).map(|it| client(site(it), site(it))).chain(others).collect(),
        steps: Generator { random, hubs, sites, steps: Vec::new() }.steps(),
        ..Scenario::default()
    }
}

impl Generator {
    fn steps(mut self) -> Vec<Step> {
        use Outcome::{Kept, Retired, Returned};
        let outcome = one_of(&mut self.random, &[Retired, Retired, Retired, Kept, Returned]);
        self.begin(outcome);
        self.publish(BACKEND.into(), "command", 0.8);
        for number in 0..self.sites {
            self.publish(site(number), "reading", 0.7);
        }
        self.pause();
        for number in 0..self.sites {
            if self.random.random_bool(0.6) {
                self.take_down(site(number));
            } else {
                self.publish(site(number), "reading", 0.5);
            }
        }
        self.publish(BACKEND.into(), "command", 0.9);
        self.pause();
        self.take_down(hub(0));
        self.pause();
        self.retire();
        self.hand_over();
        self.finish(outcome);
        self.steps
    }

    fn begin(&mut self, outcome: Outcome) {
        for number in 0..self.hubs {
            self.steps.push(Step::Configure {
                broker: hub(number),
                keep_unwanted_local: false,
                metered: false,
                tombstone_bytes: None,
                remote_filter_bytes: None,
                key_bytes: None,
                reader_bytes: None,
                peer_costs: BTreeMap::new(),
                no_log: false,
                named: true,
                publish_rule: None,
            });
            self.steps.push(Step::SetArchive { broker: hub(number), enabled: true });
        }
        self.steps.push(SETTLE);
        for number in 0..self.sites {
            self.steps.push(reader(&format!("commands{number}"), site(number), ReaderKind::Durable, "command"));
        }
        let kind = one_of(&mut self.random, &[ReaderKind::Durable, ReaderKind::Replay, ReaderKind::Plain]);
        let staying = self.staying_hub();
        self.steps.push(reader("audit", staying, kind, "command"));
        if outcome != Outcome::Retired || self.random.random_bool(0.3) {
            self.steps.push(reader("store", hub(0), ReaderKind::Durable, "reading"));
        }
        self.steps.push(SETTLE);
    }

    /// Uploads the hub's events. Crashes and stops of either side interrupt that, and each invites a retirement.
    fn hand_over(&mut self) {
        self.steps.push(Step::ChangeRole { broker: hub(0), leaf: true });
        for _ in 0..one_of(&mut self.random, &[0, 0, 1, 1, 2]) {
            self.steps.push(wait(self.random.random_range(0..600)));
            let broker = if self.random.random_bool(0.6) { hub(0) } else { self.staying_hub() };
            self.take_down(broker.clone());
            self.pause();
            if broker == hub(0) {
                self.retire();
            }
            self.steps.push(Step::Restart { broker });
        }
        self.steps.extend([wait(2_000), Step::ExpectSync { client: BACKEND.into(), ms: CALL_MS }]);
    }

    fn finish(&mut self, outcome: Outcome) {
        if outcome != Outcome::Kept {
            self.steps.extend([Step::Stop { broker: hub(0) }, SETTLE]);
        }
        match outcome {
            Outcome::Retired => {
                self.retire();
                // The operator waits for the reply.
                self.steps.push(wait(1_000));
            }
            Outcome::Returned => self.steps.push(Step::ChangeRole { broker: hub(0), leaf: false }),
            Outcome::Kept => {}
        }
        self.pause();
        if self.random.random_bool(0.3) {
            let broker = self.staying_hub();
            self.take_down(broker.clone());
            self.steps.push(Step::Restart { broker });
        }
        self.steps.extend((0..self.sites).map(|number| Step::Restart { broker: site(number) }));
        self.steps.push(SETTLE);
        let sender = if outcome == Outcome::Retired { OPERATOR } else { BACKEND };
        self.publish(sender.into(), "command", 0.5);
        let (broker, filter) = (self.staying_hub(), "topic = 'command'".into());
        let history =
            Step::StartReader { reader: "history".into(), broker, kind: ReaderKind::Replay, filter, from_start: true };
        self.steps.extend([history, SETTLE, Step::CheckReaders {}]);
    }

    fn staying_hub(&mut self) -> String {
        hub(self.random.random_range(1..self.hubs))
    }

    /// With a probability, publishes some events while the next steps go on.
    fn publish(&mut self, client: String, topic: &str, probability: f64) {
        if self.random.random_bool(probability) {
            let mode = if self.random.random_bool(0.85) { Mode::Durable } else { Mode::Reliable };
            let (count, interval_ms) = (self.random.random_range(1..6), one_of(&mut self.random, &[0, 10, 100]));
            let topic = topic.into();
            self.steps.push(Step::KeepPublishing { client, topic, mode, count, interval_ms, padding: 0, ttl_s: None });
        }
    }

    fn take_down(&mut self, broker: String) {
        self.steps.push(if self.random.random_bool(0.5) { Step::Stop { broker } } else { Step::Crash { broker } });
    }

    fn pause(&mut self) {
        self.steps.push(wait(one_of(&mut self.random, &PAUSES_MS)));
    }

    fn retire(&mut self) {
        self.steps.push(Step::Retire { client: OPERATOR.into(), broker: hub(0), force: false });
    }
}
