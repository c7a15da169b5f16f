//! Gives the brokers of a schedule small logs and budgets, so that retention carries their backlogs all the time.
//!
//! Random actions rarely meet a carried backlog. A few **stories** therefore build one, turn the log over it while a
//! crash or a failover may interrupt a sweep, and then use it.

use super::slow_links::one_of;
use crate::scenario::Step;
use crate::{ClientPlan, Random, Scenario, SeekTarget, SweepStep, pick, seeded};
use enroute_broker::RetentionPolicy;
use enroute_types::Mode;
use rand::RngExt;
use std::collections::BTreeMap;
use std::num::{NonZeroU64, NonZeroUsize};

/// The budgets of the logs with a limit in segments: a few events, a few bundles, and more than a schedule stores.
const BUDGETS: [u64; 4] = [1_000, 20_000, 1 << 20, 1 << 20];
/// The limit of the other logs, which is twice their budget.
const LOG_BYTES: u64 = 48 << 10;
/// The size of a large event, and the number of those that turn a log.
const PADDING_BYTES: usize = 1_500;
const TURN_EVENTS: u64 = 36;
const STORIES: usize = 2;
/// The names of the stories' subscription and pool of workers.
const KEPT: &str = "c";
const POOL: &str = "jobs";

/// The limits of one log.
#[derive(Clone, Copy)]
struct Log {
    bytes: Option<NonZeroU64>,
    budget: u64,
}

struct Stories {
    random: Random,
    /// The clients at the brokers with limits.
    clients: Vec<ClientPlan>,
    brokers: Vec<String>,
    core: Vec<String>,
}

/// Adds the limits and the stories to a general schedule, or to one with MQTT or archives.
pub(super) fn with_backlogs(mut scenario: Scenario) -> Scenario {
    let mut stories = Stories::new(&scenario);
    let has_mqtt = scenario.steps.iter().any(|step| matches!(step, Step::CheckMqtt {}));
    let tell = |stories: &mut Stories, client: &ClientPlan, number| match has_mqtt && stories.random.random_bool(0.6) {
        true => stories.merge_sessions(client, number),
        false => stories.administer(client),
    };
    stories.insert(&mut scenario, tell);
    let brokers = stories.brokers.clone();
    stories.limit(scenario, brokers)
}

/// Adds them to a schedule with filter sets. A set is promised every match, so only its own broker has limits.
pub(super) fn with_set_backlogs(mut scenario: Scenario) -> Scenario {
    let mut stories = Stories::new(&scenario);
    let home = pick(&mut stories.random, &stories.brokers).unwrap_or_default();
    // No oracle expects the notices of dead letters.
    scenario.clients.iter_mut().for_each(|client| client.subscribe.clear());
    let (subscribe, advertise) = Default::default();
    let client = ClientPlan { name: format!("{home}-operator"), broker: home.clone(), subscribe, advertise };
    scenario.clients.push(client.clone());
    stories.clients = vec![client];
    for step in &mut scenario.steps {
        if let Step::EditSet { broker, .. } = step {
            broker.clone_from(&home);
        }
        if let Step::EditSet { filter, .. } | Step::SubscribeDurably { filter, .. } = step {
            *filter = filter.take().map(|filter| format!("({filter}) AND failed.job IS NULL"));
        }
    }
    stories.insert(&mut scenario, |stories, client, _| stories.work(client));
    let filter = "job = 1".to_owned();
    let set = Step::EditSet { broker: home.clone(), name: KEPT.into(), filter: Some("kept = 1".into()) };
    scenario
        .steps
        .splice(0..0, [set, Step::StartWorkers { broker: home.clone(), name: POOL.into(), filter, key: None }]);
    stories.limit(scenario, vec![home])
}

fn wait(ms: u64) -> Step {
    Step::Wait { ms, us: 0 }
}

impl Stories {
    fn new(scenario: &Scenario) -> Stories {
        let core = scenario.topology.names.clone();
        let brokers = core.iter().chain(scenario.leaf_plans.iter().map(|leaf| &leaf.name)).cloned().collect();
        Stories { random: seeded(scenario.seed, "explored budgets"), clients: scenario.clients.clone(), brokers, core }
    }

    /// Gives some brokers their limits, and keeps their budgets when the schedule changes those.
    fn limit(&mut self, mut scenario: Scenario, brokers: Vec<String>) -> Scenario {
        let mut draw = || match self.random.random_bool(0.5) {
            true => Log { bytes: NonZeroU64::new(LOG_BYTES), budget: LOG_BYTES / 2 },
            false => Log { bytes: None, budget: one_of(&mut self.random, &BUDGETS) },
        };
        let logs: BTreeMap<String, Log> = brokers.into_iter().map(|name| (name, draw())).collect();
        let limits = logs.keys().map(|broker| Step::SetRetention {
            broker: broker.clone(),
            segments: NonZeroUsize::new(self.random.random_range(2..=6)),
            bytes: None,
            disk_segments: None,
            age_ms: one_of(&mut self.random, &[None, None, Some(20_000)]),
            backlog_bytes: None,
            policy: RetentionPolicy::Evict,
        });
        scenario.steps.splice(0..0, limits);
        for step in &mut scenario.steps {
            if let Step::SetRetention { broker, segments, bytes, backlog_bytes, policy, .. } = step {
                *backlog_bytes = Some(logs[broker].budget);
                *bytes = logs[broker].bytes.filter(|_| *policy == RetentionPolicy::Evict);
                segments.take_if(|_| bytes.is_some());
            }
        }
        Scenario { name: format!("backlogs with seed {}", scenario.seed), ..scenario }
    }

    /// Tells the stories at pauses before the schedule's last repair. Each gets a client and a number.
    fn insert(&mut self, scenario: &mut Scenario, tell: impl Fn(&mut Stories, &ClientPlan, usize) -> Vec<Step>) {
        let steps = &mut scenario.steps;
        let end = steps.iter().rposition(|step| matches!(step, Step::ConnectAll));
        let end = end.or(steps.iter().rposition(|step| matches!(step, Step::HealAll))).unwrap_or_default();
        let pauses: Vec<usize> = (0..end).filter(|place| matches!(steps[*place], Step::Wait { .. })).collect();
        let mut places: Vec<usize> = (0..STORIES).filter_map(|_| pick(&mut self.random, &pauses)).collect();
        places.sort_unstable();
        for (number, place) in places.into_iter().enumerate().rev() {
            if let Some(client) = pick(&mut self.random, &self.clients) {
                steps.splice(place..place, tell(self, &client, number));
            }
        }
    }

    /// Publishes durable events with the attributes that this JSON fragment lists.
    fn publish(&mut self, client: &ClientPlan, attributes: &str, count: u64, padding: usize) -> Step {
        let event = Some(format!(r#"{{{attributes},"padding":"{}"}}"#, "x".repeat(padding)));
        let gap_us = one_of(&mut self.random, &[1_000, 10_000, 20_000]);
        Step::Publish { client: Some(client.name.clone()), event, mode: Mode::Durable, count, gap_us }
    }

    /// A backlog that is far within the budget, close to it, or beyond it.
    fn backlog(&mut self, client: &ClientPlan, attributes: &str) -> Step {
        let (count, padding) =
            (one_of(&mut self.random, &[3, 8, 15, 30]), one_of(&mut self.random, &[0, PADDING_BYTES]));
        self.publish(client, attributes, count, padding)
    }

    /// Turns the log of a client's broker once or twice.
    fn turn_log(&mut self, client: &ClientPlan) -> Vec<Step> {
        let mut steps = Vec::new();
        for _ in 0..self.random.random_range(1..=2) {
            if self.random.random_bool(0.5) {
                let after = one_of(&mut self.random, &[SweepStep::Copy, SweepStep::Record, SweepStep::Release]);
                let fail_over = self.core.contains(&client.broker) && self.random.random_ratio(1, 3);
                steps.push(Step::InterruptSweep { broker: client.broker.clone(), after, fail_over });
            }
            // An interruption lapses within this time, so it cannot hit a later check.
            steps.extend([self.publish(client, r#""history":1"#, TURN_EVENTS, PADDING_BYTES), wait(1_500)]);
        }
        steps
    }

    /// Moves a subscription with a carried backlog, or changes its filter.
    fn administer(&mut self, client: &ClientPlan) -> Vec<Step> {
        let (operator, name) = (client.name.clone(), KEPT.to_owned());
        let attach = |filter: &str| Step::SubscribeDurably {
            client: operator.clone(),
            name: name.clone(),
            filter: Some(filter.into()),
            shared: false,
        };
        let source = pick(&mut self.random, &self.clients).filter(|_| self.random.random_ratio(1, 3));
        let source = source.as_ref().unwrap_or(client);
        let mut steps = vec![Step::Connect { client: operator.clone() }, attach("kept >= 1"), wait(500)];
        steps.extend([self.backlog(source, r#""kept":1"#), self.publish(source, r#""kept":2"#, 2, 0)]);
        steps.extend(self.turn_log(client));
        let change = |filter: &str| Step::ChangeFilter {
            client: operator.clone(),
            name: name.clone(),
            filter: Some(filter.into()),
        };
        let seek = |to| Step::Seek { client: operator.clone(), name: name.clone(), to };
        let replay =
            Step::SubscribeSince { client: operator.clone(), filter: Some("kept >= 1".into()), since_ms: 1_000_000 };
        match self.random.random_range(0..8) {
            0 | 1 => steps.push(seek(SeekTarget::Start)),
            2 => steps.push(seek(SeekTarget::End)),
            3 => steps.push(change("kept >= 0")),
            4 => steps.push(change("kept >= 2")),
            5 => steps.push(attach("kept >= 2")),
            // The source's memory no longer has the events then.
            6 => steps.extend([wait(31_000), replay]),
            _ => steps.push(Step::Acknowledge { client: operator.clone(), name: name.clone(), but: 2 }),
        }
        if self.random.random_bool(0.5) {
            steps.extend(self.turn_log(client));
        }
        // A new connection reads the backlog from the log.
        steps.extend([wait(100), Step::Disconnect { client: operator.clone() }, Step::Connect { client: operator }]);
        steps
    }

    /// Gives a new device a session on each side of a partition, of which the first has a carried queue.
    fn merge_sessions(&mut self, client: &ClientPlan, number: usize) -> Vec<Step> {
        let (device, topic) = (format!("m{number}"), format!("kept/{number}"));
        let connect = |broker: &str| Step::ConnectDevice {
            device: device.clone(),
            broker: broker.into(),
            clean: false,
            client_id: None,
            subscribe: vec![topic.clone()],
        };
        let others: Vec<String> = self.core.iter().filter(|it| **it != client.broker).cloned().collect();
        let other = pick(&mut self.random, &others).unwrap_or_else(|| client.broker.clone());
        let mut steps = vec![
            Step::Connect { client: client.name.clone() },
            Step::Partition { groups: vec![vec![client.broker.clone()]] },
            connect(&client.broker),
            wait(7_000),
            Step::DisconnectDevice { device: device.clone(), abrupt: false },
            self.backlog(client, &format!(r#""topic":"{topic}""#)),
        ];
        steps.extend(self.turn_log(client));
        steps.extend([connect(&other), wait(4_000), Step::HealAll]);
        steps
    }

    /// Lets the messages of a set and the dead letters of a pool wait, and redelivers the latter.
    fn work(&mut self, client: &ClientPlan) -> Vec<Step> {
        let mut steps = vec![self.backlog(client, r#""job":1"#), wait(one_of(&mut self.random, &[0, 5_000, 5_000]))];
        steps.push(self.backlog(client, r#""kept":1"#));
        steps.extend(self.turn_log(client));
        steps.push(Step::Redeliver { name: POOL.into() });
        steps
    }
}
