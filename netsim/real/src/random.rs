//! Random faults that are derived from a seed.
//!
//! Faults come in rounds. In each round, several overlapping faults begin and end at random times while clients publish
//! and change their subscriptions. Then everything is repaired, the network converges, and every new event must arrive.

use crate::log::Reader;
use crate::trial::{Act, Fault};
use enroute_client::Mode;
use enroute_netsim::{Random, Step, seeded};
use rand::RngExt;
use rand::seq::SliceRandom;
use serde::{Deserialize, Serialize};

/// The number, duration and kinds of random faults.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct RandomFaults {
    /// The number of rounds.
    pub rounds: u32,
    /// The number of faults per round. Every kind is used once before any is repeated.
    pub faults: u32,
    /// The maximum duration of a round's faults.
    pub seconds: u32,
    /// The kinds to draw from. An empty list means all.
    pub kinds: Vec<Kind>,
    /// The time limit for convergence after each round.
    pub within_ms: u64,
}

impl Default for RandomFaults {
    fn default() -> RandomFaults {
        RandomFaults { rounds: 6, faults: 4, seconds: 25, kinds: Vec::new(), within_ms: 60_000 }
    }
}

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Kind {
    /// A link is cut and later healed.
    Cut,
    /// A broker is killed and later restarted.
    Crash,
    /// A broker's process is stopped and later resumed.
    Freeze,
    /// A link is blocked for a while.
    Stall,
    /// The traffic of a link's connections is dropped silently.
    Silence,
    /// The traffic of a broker's client connections is dropped silently.
    SilenceClients,
    /// The reader of a broker's log stalls for a while.
    LogStalls,
    /// The reader of a broker's log closes the pipe.
    LogGoes,
    /// A broker's disk is full for a while. The broker may be killed and restarted meanwhile.
    Disk,
    /// A broker's clock jumps. The broker may be killed and restarted afterwards.
    Clock,
}

const KINDS: [Kind; 10] = [
    Kind::Cut,
    Kind::Crash,
    Kind::Freeze,
    Kind::Stall,
    Kind::Silence,
    Kind::SilenceClients,
    Kind::LogStalls,
    Kind::LogGoes,
    Kind::Disk,
    Kind::Clock,
];

/// The largest clock error, about that of a wrong time zone. Two brokers may differ by twice as much, which is still
/// less than a day.
const WRONG_CLOCK_S: i64 = 11 * 3600;
/// The interval between publications.
const GAP_MS: u64 = 20;
/// The number of events that must arrive after each round.
const PROBES: u64 = 200;
/// The subscription names that clients use.
const NAMES: [&str; 3] = ["x", "y", "z"];

/// The names of everything that a fault can affect.
pub(crate) struct Targets {
    pub(crate) brokers: Vec<String>,
    pub(crate) links: Vec<[String; 2]>,
    pub(crate) clients: Vec<String>,
}

/// Steps with their times in milliseconds.
type Timeline = Vec<(u64, Act)>;

impl RandomFaults {
    pub(crate) fn needs_clocks(&self) -> bool {
        self.kinds.is_empty() || self.kinds.contains(&Kind::Clock)
    }

    /// Generates the steps of all rounds.
    pub(crate) fn draw(&self, seed: u64, targets: &Targets) -> Vec<Act> {
        let mut random = seeded(seed, "random-faults");
        let kinds = if self.kinds.is_empty() { KINDS.to_vec() } else { self.kinds.clone() };
        let (mut deck, mut acts) = (Vec::new(), Vec::new());
        for _ in 0..self.rounds {
            let mut timeline = Timeline::new();
            for _ in 0..self.faults {
                if deck.is_empty() {
                    deck.clone_from(&kinds);
                    deck.shuffle(&mut random);
                }
                if let Some(kind) = deck.pop() {
                    self.fault(kind, &mut random, targets, &mut timeline);
                }
            }
            for _ in 0..self.seconds {
                timeline.push((random.random_range(0..self.length()), change(&mut random, targets)));
            }
            // The sort is stable, so simultaneous steps keep their order.
            timeline.sort_by_key(|&(time, _)| time);
            play(timeline, &mut acts);
            let settle = || Act::Step(Step::Settle { within_ms: Some(self.within_ms) });
            let probe =
                Step::Publish { client: None, event: None, mode: Mode::BestEffort, count: PROBES, gap_us: 2_000 };
            acts.extend([settle(), Act::Step(probe), settle()]);
        }
        acts
    }

    /// The duration of a round in milliseconds.
    fn length(&self) -> u64 {
        u64::from(self.seconds.max(1)) * 1_000
    }

    /// Adds a fault and its repair to the timeline.
    fn fault(&self, kind: Kind, random: &mut Random, targets: &Targets, timeline: &mut Timeline) {
        let begin = random.random_range(0..self.length() / 2);
        let end = random.random_range(begin + 1..=self.length());
        let Some(broker) = one(random, &targets.brokers) else { return };
        let link = one(random, &targets.links);
        let restart = random.random_bool(0.5);
        let mut at = |time, act| timeline.push((time, act));
        let crash = || Act::Step(Step::Crash { broker: broker.clone() });
        let start = || Act::Step(Step::Restart { broker: broker.clone() });
        let log = |reader| Act::Fault(Fault::Log { broker: broker.clone(), reader });
        let disk = |full| Act::Fault(Fault::Disk { broker: broker.clone(), full });
        match (kind, link) {
            (Kind::Cut, Some(link)) => {
                at(begin, Act::Step(Step::Cut { link: link.clone() }));
                at(end, Act::Step(Step::Heal { link }));
            }
            (Kind::Stall, Some(link)) => at(begin, Act::Step(Step::Stall { link, ms: end - begin })),
            (Kind::Silence, Some(link)) => at(begin, Act::Fault(Fault::Silence { link })),
            (Kind::Cut | Kind::Stall | Kind::Silence, None) => {}
            (Kind::Crash, _) => {
                at(begin, crash());
                at(end, start());
            }
            (Kind::Freeze, _) => {
                at(begin, Act::Fault(Fault::Freeze { broker: broker.clone() }));
                at(end, Act::Fault(Fault::Thaw { broker }));
            }
            (Kind::SilenceClients, _) => at(begin, Act::Fault(Fault::SilenceClients { broker })),
            (Kind::LogStalls, _) => {
                at(begin, log(Reader::Stalls));
                at(end, log(Reader::Reads));
            }
            (Kind::LogGoes, _) => at(begin, log(Reader::Goes)),
            (Kind::Disk, _) => {
                at(begin, disk(true));
                if restart {
                    at(begin, crash());
                    at(begin, start());
                }
                at(end, disk(false));
            }
            (Kind::Clock, _) => {
                let ahead_s = random.random_range(-WRONG_CLOCK_S..=WRONG_CLOCK_S);
                at(begin, Act::Fault(Fault::Clock { broker: broker.clone(), ahead_s }));
                if restart {
                    at(end, crash());
                    at(end, start());
                }
            }
        }
    }
}

/// A random change of a client's subscriptions.
fn change(random: &mut Random, targets: &Targets) -> Act {
    let client = one(random, &targets.clients).unwrap_or_default();
    let name = NAMES[random.random_range(0..NAMES.len())].to_owned();
    match random.random_range(0..3) {
        0 => Act::Step(Step::Unsubscribe { client, name }),
        _ => Act::Step(Step::Subscribe { client, name, filter: None, wait: false }),
    }
}

/// Converts a timeline to steps, and fills the pauses with publications.
fn play(timeline: Timeline, acts: &mut Vec<Act>) {
    let mut now = 0;
    for (time, act) in timeline {
        let count = (time - now) / GAP_MS;
        if count > 0 {
            let mode = if time % 2 == 0 { Mode::Reliable } else { Mode::BestEffort };
            acts.push(Act::Step(Step::Publish { client: None, event: None, mode, count, gap_us: GAP_MS * 1_000 }));
            now += count * GAP_MS;
        }
        acts.push(act);
    }
}

fn one<T: Clone>(random: &mut Random, all: &[T]) -> Option<T> {
    (!all.is_empty()).then(|| all[random.random_range(0..all.len())].clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_gives_one_schedule_with_every_kind_of_fault() {
        let names = |kind: &str| (0..4).map(|number| format!("{kind}{number}")).collect::<Vec<_>>();
        let targets = Targets { brokers: names("b"), links: vec![["b0".into(), "b1".into()]], clients: names("c") };
        let plan = RandomFaults { rounds: 5, faults: 2, ..RandomFaults::default() };
        let acts = plan.draw(7, &targets);
        assert_eq!(acts, plan.draw(7, &targets));
        assert_ne!(acts, plan.draw(8, &targets));
        let text = serde_json::to_string(&acts).expect("plain data");
        let words = "cut heal crash restart freeze thaw stall silence silence-clients disk clock".split(' ');
        let missing: Vec<&str> = words.filter(|word| !text.contains(&format!("\"do\":\"{word}\""))).collect();
        assert!(missing.is_empty() && text.contains("stalls") && text.contains("goes"), "no {missing:?} in {text}");
    }
}
