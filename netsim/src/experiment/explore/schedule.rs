//! A random schedule: a network, its clients, and an explicit list of steps.
//!
//! Everything is drawn from the seed in advance, so a schedule can be shrunk step by step. Steps need not apply:
//! healing an intact link does nothing.

use super::absences::Absences;
use super::backlogs::{with_backlogs, with_set_backlogs};
use super::failovers::Failovers;
use super::hubs::Regions;
use super::mqtt::MqttSteps;
use super::operations::Operations;
use super::ordinary::ordinary_schedule;
use super::slow_clients::with_stalls;
use super::slow_links::one_of;
use super::uploads::Uploads;
use crate::scenario::Step;
use crate::{
    ClientPlan, Dial, LeafPlan, Leaves, LinkSettings, Random, Scenario, ScenarioError, Shape, Times, Topology, Traffic,
    pick, seeded,
};
use enroute_types::Mode;
use rand::RngExt;
use std::collections::BTreeMap;
use std::num::NonZeroUsize;

/// The names that clients use. There are few, so that clients often replace and withdraw existing entries.
const NAMES: [&str; 4] = ["w", "x", "y", "z"];

/// The number of actions in a schedule.
const ACTIONS_PER_SCHEDULE: usize = 250;

/// The size of a schedule with MQTT. All gateways talk to each other, so their cost is quadratic.
const MQTT_ACTIONS: usize = 150;
const MAX_MQTT_BROKERS: usize = 7;
/// About one action in this many is a [race](super::races).
const RACE_RATIO: u32 = 25;

/// The most brokers in a schedule with archives.
const MAX_ARCHIVE_BROKERS: usize = 6;

/// The most brokers in a schedule with filter sets.
const MAX_SET_BROKERS: usize = 6;

/// The least share of durable events in a schedule with backlogs or slow clients.
const BACKLOG_DURABLE_PERCENT: u32 = 60;

/// The retention time of reliable events.
const STREAM_AGE_MS: u64 = 15_000;

/// All temporary state has expired after this time.
const EXPIRY_MS: u64 = 45_000;

/// Generates the schedule of a seed. `brokers` includes the leaves.
///
/// # Errors
/// If `brokers` is zero or too large.
pub fn schedule(seed: u64, brokers: usize) -> Result<Scenario, ScenarioError> {
    generate(seed, brokers, Theme::Plain)
}

/// Generates a smaller schedule that adds stored sessions, retained messages and idempotency keys to the same faults.
pub(super) fn mqtt_schedule(seed: u64, brokers: usize) -> Result<Scenario, ScenarioError> {
    let scenario = generate(seed, brokers.min(MAX_MQTT_BROKERS), Theme::Mqtt)?;
    Ok(Scenario { name: format!("MQTT and keys with seed {seed}"), ..scenario })
}

/// Generates a smaller schedule in which most brokers are leaves, and the core brokers keep archives.
pub(super) fn archive_schedule(seed: u64, brokers: usize) -> Result<Scenario, ScenarioError> {
    let scenario = generate(seed, brokers.min(MAX_ARCHIVE_BROKERS), Theme::Archives)?;
    Ok(Scenario { name: format!("archives with seed {seed}"), ..scenario })
}

/// Generates a schedule with archives for [hubs in regions](super::hubs).
pub(super) fn hub_schedule(seed: u64) -> Result<Scenario, ScenarioError> {
    let regions = Regions::draw(seed);
    let scenario = generate(seed, regions.brokers(), Theme::Hubs)?;
    Ok(regions.place(scenario))
}

/// Generates a smaller schedule that edits filter sets while durable events flow.
pub(super) fn set_schedule(seed: u64, brokers: usize) -> Result<Scenario, ScenarioError> {
    let scenario = generate(seed, brokers.min(MAX_SET_BROKERS), Theme::Sets)?;
    Ok(Scenario { name: format!("filter sets with seed {seed}"), ..scenario })
}

/// Generates a schedule of one of four themes, with many durable events and small logs that carry their backlogs.
pub(super) fn backlog_schedule(seed: u64, brokers: usize) -> Result<Scenario, ScenarioError> {
    let themes = [Theme::Plain, Theme::Mqtt, Theme::Archives, Theme::Sets];
    let theme = one_of(&mut seeded(seed, "explored backlogs"), &themes);
    let scenario = generate_with(seed, brokers.min(MAX_ARCHIVE_BROKERS), theme, BACKLOG_DURABLE_PERCENT)?;
    Ok(if theme == Theme::Sets { with_set_backlogs(scenario) } else { with_backlogs(scenario) })
}

/// Generates a schedule of one of three themes, with many durable events and clients that stall.
pub(super) fn slow_client_schedule(seed: u64, brokers: usize) -> Result<Scenario, ScenarioError> {
    let with_theme = |theme| generate_with(seed, brokers.min(MAX_ARCHIVE_BROKERS), theme, BACKLOG_DURABLE_PERCENT);
    Ok(with_stalls(match seed % 3 {
        0 => with_theme(Theme::Plain)?,
        1 => with_theme(Theme::Archives)?,
        _ => ordinary_schedule(seed, brokers),
    }))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Theme {
    Plain,
    Mqtt,
    Archives,
    Hubs,
    Sets,
}

fn generate(seed: u64, brokers: usize, theme: Theme) -> Result<Scenario, ScenarioError> {
    generate_with(seed, brokers, theme, 0)
}

/// Generates a schedule in which at least this percentage of the publications is durable.
fn generate_with(seed: u64, brokers: usize, theme: Theme, durable: u32) -> Result<Scenario, ScenarioError> {
    let has_mqtt = theme == Theme::Mqtt;
    let mut random = seeded(seed, if has_mqtt { "explore with mqtt" } else { "explore" });
    let max_leaves = if has_mqtt { brokers / 2 } else { brokers / 3 };
    let links = link_settings(&mut random);
    let leaves = if random.random_bool(0.5) { random.random_range(0..=max_leaves) } else { 0 };
    let leaves = if theme == Theme::Archives { random.random_range(brokers / 2..=brokers * 3 / 4) } else { leaves };
    let regions = (theme == Theme::Hubs).then(|| Regions::draw(seed));
    let leaves = regions.as_ref().map_or(leaves, |regions| regions.leaves);
    let (mut topology, mut leaf_plans) = network(brokers, leaves, &mut random)?;
    if let Some(regions) = regions {
        topology.links = regions.links(&topology.names, &mut random);
    }
    if theme != Theme::Plain {
        connect_to_core(&mut leaf_plans, &topology.names);
    }
    let mut draft = ScheduleBuilder::new(seed, random, &topology, &leaf_plans, links.detection_us[1].div_ceil(1_000));
    draft.durable = draft.durable.max(durable);
    let clients = draft.clients();
    if matches!(theme, Theme::Plain | Theme::Archives | Theme::Hubs) {
        draft.uploads = Uploads::draw(seed, &leaf_plans, &clients, theme == Theme::Plain);
    }
    let steps = match theme {
        Theme::Plain => draft.steps(),
        Theme::Mqtt => draft.steps_with_mqtt(seed, &leaf_plans),
        Theme::Sets => draft.steps_with_sets(),
        Theme::Archives | Theme::Hubs => draft.steps_with_archives(seed),
    };
    let publish_on_answers = draft.random.random_bool(0.5);
    let gather_ms = [None, None, Some(0), Some(50)][draft.random.random_range(0..4)];
    let log_parts =
        [None, None, NonZeroUsize::new(2)][draft.durables.random_range(0..3)].filter(|_| theme != Theme::Sets);
    let (grace_ms, narrowing_ms) = (Some(draft.grace_ms), Some(draft.narrowing_ms));
    let scenario = Scenario {
        name: format!("explored with seed {seed}"),
        seed,
        topology,
        leaf_plans,
        links,
        times: Times { grace_ms, narrowing_ms, gather_ms, stream_age_ms: Some(STREAM_AGE_MS), ..Times::default() },
        log_parts,
        signed: draft.has_liars,
        clients,
        publish_on_answers,
        ..Scenario::default()
    };
    Ok(Scenario { steps, ..scenario })
}

/// A generator of filters and events. A third of the seeds use expressions and arrays in all their generators.
pub(super) fn traffic(seed: u64, purpose: &str) -> Traffic {
    let mut expressions = seeded(seed, "explored expressions");
    Traffic::new(seeded(seed, purpose)).with_expressions(expressions.random_ratio(1, 3).then_some(expressions))
}

fn link_settings(random: &mut Random) -> LinkSettings {
    LinkSettings {
        delay_us: [[1_000, 10_000], [100, 2_000], [1_000, 60_000]][random.random_range(0..3)],
        jitter_us: [0, 3_000, 20_000][random.random_range(0..3)],
        detection_us: [[1_000, 500_000], [0, 50_000], [0, 2_500_000]][random.random_range(0..3)],
        redial_us: [[10_000, 1_000_000], [1_000, 50_000]][random.random_range(0..2)],
        cost: [[1, 1], [1, 4]][random.random_range(0..2)],
        bandwidth: [None, Some(200_000), Some(60_000)][random.random_range(0..3)],
        dial: [Dial::One, Dial::Both][random.random_range(0..2)],
        self_dials: random.random_bool(0.2),
        ..LinkSettings::default()
    }
}

/// Generates a network with explicit links, so that shrinking one part leaves the rest unchanged.
fn network(brokers: usize, leaves: usize, random: &mut Random) -> Result<(Topology, Vec<LeafPlan>), ScenarioError> {
    let core = brokers - leaves;
    let shape = match random.random_range(0..10) {
        0 => Shape::Line,
        1 => Shape::Ring,
        2 => Shape::Tree,
        3 if core <= 12 => Shape::Clique,
        _ => Shape::Random,
    };
    let drawn = Topology { degree: random.random_range(2.2..4.5), ..Topology::new(shape, core) };
    let mut names = drawn.names()?;
    let links = drawn.edges(random)?.into_iter().map(|ends| ends.map(|end| names[end].clone()).into()).collect();
    let anywhere = random.random_bool(0.5);
    let plan =
        Leaves { count: leaves, depth: random.random_range(1..=3), uplinks: random.random_range(1..=3), anywhere };
    let topology = Topology { names: names.clone(), links, ..Topology::new(Shape::Links, core) };
    names.extend(plan.names());
    let uplinks = plan.uplinks(core, random).into_iter();
    let named = uplinks.map(|places| places.into_iter().map(|place| names[place].clone()).collect::<Vec<_>>());
    let leaf_plans = plan.names().into_iter().zip(named).filter(|(_, uplinks)| !uplinks.is_empty());
    Ok((topology, leaf_plans.map(|(name, uplinks)| LeafPlan { name, uplinks }).collect()))
}

/// Adds uplinks so that every leaf can reach the core. Random leaves may otherwise have only each other.
fn connect_to_core(leaves: &mut [LeafPlan], core: &[String]) {
    let mut connected = core.to_vec();
    for leaf in leaves {
        if !leaf.uplinks.iter().any(|uplink| connected.contains(uplink)) {
            leaf.uplinks.push(core[0].clone());
        }
        connected.push(leaf.name.clone());
    }
}

/// The generator of a schedule. Each feature has its own random generator, so adding one does not change the others.
pub(super) struct ScheduleBuilder {
    pub(super) random: Random,
    pub(super) traffic: Traffic,
    /// The core brokers, followed by the leaves.
    pub(super) brokers: Vec<String>,
    pub(super) core: usize,
    pub(super) links: Vec<[String; 2]>,
    /// The clients, which are named after their brokers.
    pub(super) clients: Vec<String>,
    /// The clients that publish.
    pub(super) publishers: Vec<String>,
    /// The frequency of faults, in percent of the normal one.
    pub(super) fault_percent: u32,
    pub(super) grace_ms: u64,
    pub(super) narrowing_ms: u64,
    /// The longest time to detect a dead link.
    pub(super) detection_ms: u64,
    pub(super) steps: Vec<Step>,
    /// The percentage of publications that are reliable. `durable` is drawn independently and takes precedence.
    reliable: u32,
    modes: Random,
    pub(super) durable: u32,
    pub(super) durables: Random,
    pub(super) tasks: Random,
    /// Whether disks fill and fail.
    pub(super) has_bad_disks: bool,
    pub(super) disks: Random,
    pub(super) shared_traffic: Traffic,
    /// Whether there are queue groups.
    pub(super) has_groups: bool,
    pub(super) groups: Random,
    pub(super) group_filters: Vec<String>,
    /// Whether clients send requests.
    pub(super) has_requests: bool,
    pub(super) requests: Random,
    pub(super) request_traffic: Traffic,
    /// Whether signatures are required and some brokers spoof others.
    has_liars: bool,
    lies: Random,
    pub(super) absences: Absences,
    pub(super) operations: Operations,
    pub(super) failovers: Failovers,
    pub(super) uploads: Option<Uploads>,
    /// The filters of the durable subscriptions so far, by broker and name.
    pub(super) durable_filters: BTreeMap<(String, &'static str), String>,
}

/// The broker that a client is named after.
pub(super) fn broker_of(client: &str) -> String {
    client.rsplit_once('-').map_or(client, |(broker, _)| broker).to_owned()
}

impl ScheduleBuilder {
    fn new(
        seed: u64,
        mut random: Random,
        topology: &Topology,
        leaves: &[LeafPlan],
        detection_ms: u64,
    ) -> ScheduleBuilder {
        let mut links: Vec<[String; 2]> = topology.links.iter().map(|link| link.ends.clone()).collect();
        for leaf in leaves {
            links.extend(leaf.uplinks.iter().map(|uplink| [leaf.name.clone(), uplink.clone()]));
        }
        let mut brokers = topology.names.clone();
        brokers.extend(leaves.iter().map(|leaf| leaf.name.clone()));
        let fault_percent = [0, 50, 100, 100, 300][random.random_range(0..5)];
        let grace_ms = [6_000, 10_000][random.random_range(0..2)];
        // Avoid the length of the quiet period, or the network would be judged in the middle of a scope change.
        let narrowing_ms = [5_900, 20_000][random.random_range(0..2)];
        let mut modes = seeded(seed, "explored modes");
        let mut durables = seeded(seed, "explored durables");
        let mut groups = seeded(seed, "explored groups");
        let mut lies = seeded(seed, "explored lies");
        let mut requests = seeded(seed, "explored questions");
        let mut disks = seeded(seed, "explored disks");
        ScheduleBuilder {
            durable: [0, 0, 30, 100][durables.random_range(0..4)],
            durables,
            tasks: seeded(seed, "explored tasks"),
            has_bad_disks: fault_percent > 0 && disks.random_bool(0.3),
            disks,
            shared_traffic: traffic(seed, "explored parts"),
            has_groups: groups.random_bool(0.5),
            groups,
            group_filters: Vec::new(),
            has_requests: requests.random_bool(0.4),
            requests,
            request_traffic: traffic(seed, "explored subjects"),
            has_liars: lies.random_bool(0.3),
            lies,
            absences: Absences::new(seed),
            operations: Operations::new(seed),
            failovers: Failovers::new(seed),
            uploads: None,
            durable_filters: BTreeMap::new(),
            reliable: [0, 20, 100][modes.random_range(0..3)],
            modes,
            grace_ms,
            narrowing_ms,
            detection_ms,
            traffic: traffic(seed, "explored traffic"),
            core: topology.names.len(),
            brokers,
            links,
            clients: Vec::new(),
            publishers: Vec::new(),
            fault_percent,
            steps: Vec::new(),
            random,
        }
    }

    fn clients(&mut self) -> Vec<ClientPlan> {
        let mut plans = Vec::new();
        for broker in self.brokers.clone() {
            for number in 0..self.random.random_range(0..=2) {
                let name = format!("{broker}-{number}");
                let (subscribe, advertise) = Default::default();
                let mut plan = ClientPlan { name: name.clone(), broker: broker.clone(), subscribe, advertise };
                for name in &NAMES[..self.random.random_range(0..=3)] {
                    plan.subscribe.insert((*name).to_owned(), self.traffic.filter().to_string());
                }
                if self.random.random_bool(0.5) {
                    self.publishers.push(name.clone());
                    if self.random.random_bool(0.5) {
                        plan.advertise.insert(NAMES[0].to_owned(), self.traffic.broad_filter().to_string());
                    }
                }
                self.clients.push(name);
                plans.push(plan);
            }
        }
        plans
    }

    fn steps(&mut self) -> Vec<Step> {
        self.begin_uploads();
        self.settle();
        self.prepare_replacements();
        let gap_ms = [3, 20, 60, 200][self.random.random_range(0..4)];
        for _ in 0..ACTIONS_PER_SCHEDULE {
            self.wait_up_to(gap_ms);
            self.act();
        }
        self.steps.extend([Step::HealAll, Step::RestartAll, Step::ConnectAll]);
        self.settle();
        for _ in 0..2 {
            for client in self.publishers.clone() {
                self.publish(client);
                self.wait(1);
            }
        }
        self.all_ask();
        self.look_up_durables();
        self.settle();
        self.wait(EXPIRY_MS);
        self.settle();
        self.steps.extend([Step::CheckFresh, Step::UnsubscribeAll]);
        self.settle();
        self.steps.push(Step::CheckEmpty);
        std::mem::take(&mut self.steps)
    }

    /// Most core brokers archive throughout. Some begin or cease to in the first half of the schedule.
    fn steps_with_archives(&mut self, seed: u64) -> Vec<Step> {
        self.durable = self.durable.max(60);
        let (mut steps, mut random) = (self.steps(), seeded(seed, "explored archives"));
        // A replica set cannot be a leaf. The comparison with a fresh build cannot rebuild the scopes of nested sources.
        let leaves = &self.brokers[self.core..];
        steps.retain(|step| match step {
            Step::FailOver { broker, .. } => !leaves.contains(broker),
            _ => !matches!(step, Step::CheckFresh),
        });
        for broker in &self.brokers[..self.core] {
            let set = |enabled| Step::SetArchive { broker: broker.clone(), enabled };
            let is_enabled = random.random_bool(0.85);
            if random.random_bool(if is_enabled { 0.05 } else { 0.6 }) {
                steps.insert(random.random_range(0..steps.len() / 2), set(!is_enabled));
            }
            steps.insert(0, set(is_enabled));
        }
        steps
    }

    /// A gateway never withdraws its subscription to retained messages, so these steps do not end with empty tables.
    fn steps_with_mqtt(&mut self, seed: u64, leaves: &[LeafPlan]) -> Vec<Step> {
        // Only schedules with durable events have restores, failovers and disk faults.
        self.durable = self.durable.max(10);
        self.settle();
        let mut mqtt = MqttSteps::begin(seed, leaves, self);
        let gap_ms = [20, 60, 200, 600][self.random.random_range(0..4)];
        for _ in 0..MQTT_ACTIONS {
            self.wait_up_to(gap_ms);
            mqtt.act(self);
            self.act();
        }
        self.steps.push(Step::ConnectAll);
        mqtt.end(self);
        self.settle();
        self.steps.push(Step::CheckFresh);
        std::mem::take(&mut self.steps)
    }

    /// No log loses an entry in these steps, so every match must arrive. The last broker is a leaf if there is any.
    fn steps_with_sets(&mut self) -> Vec<Step> {
        self.durable = 90;
        self.settle();
        let homes = [0, self.brokers.len() - 1].map(|place| self.brokers[place].clone());
        for action in 1..=ACTIONS_PER_SCHEDULE {
            self.wait_up_to(60);
            self.disk_fault();
            self.fail_over();
            let broker = homes[self.random.random_range(0..homes.len())].clone();
            match self.random.random_range(0..20) {
                0..3 => {
                    let filter = self.random.random_ratio(5, 6).then(|| self.traffic.filter().to_string());
                    let name = self.name();
                    self.steps.push(Step::EditSet { broker, name, filter });
                }
                3..6 => self.fault(),
                choice => {
                    if let Some(client) = pick(&mut self.random, &self.clients) {
                        self.publish(client);
                    }
                    // The crash may fall between an event and its messages.
                    if choice == 6 {
                        self.wait_up_to(8);
                        self.bounce(broker, 0);
                    }
                }
            }
            if action % (ACTIONS_PER_SCHEDULE / 5) == 0 {
                self.steps.extend([Step::HealAll, Step::RestartAll, Step::CheckSets {}]);
            }
        }
        self.settle();
        std::mem::take(&mut self.steps)
    }

    pub(super) fn settle(&mut self) {
        self.steps.push(Step::Settle { within_ms: Some(150_000) });
    }

    /// Lets the network converge as it is, even if partitioned. With leaves, it is repaired first, because the events
    /// that an offline leaf buffers would outlast the convergence.
    pub(super) fn settle_between(&mut self) {
        if self.core < self.brokers.len() {
            self.steps.extend([Step::HealAll, Step::RestartAll]);
        }
        self.settle();
    }

    pub(super) fn wait(&mut self, ms: u64) {
        if ms > 0 {
            self.steps.push(Step::Wait { ms, us: 0 });
        }
    }

    pub(super) fn wait_up_to(&mut self, max_ms: u64) {
        let ms = self.random.random_range(0..=max_ms);
        self.wait(ms);
    }

    /// Crashes a broker and restarts it after a downtime.
    pub(super) fn bounce(&mut self, broker: String, down_ms: u64) {
        self.steps.push(Step::Crash { broker: broker.clone() });
        self.wait(down_ms);
        self.steps.push(Step::Restart { broker });
    }

    /// A random name for a subscription or an advertisement.
    pub(super) fn name(&mut self) -> String {
        NAMES[self.random.random_range(0..NAMES.len())].to_owned()
    }

    pub(super) fn publish(&mut self, client: String) {
        let event = Some(self.traffic.event().to_json());
        let reliable = self.reliable > 0 && self.modes.random_range(0..100) < self.reliable;
        let mode = match self.durable > 0 && self.durables.random_range(0..100) < self.durable {
            true => Mode::Durable,
            false if reliable => Mode::Reliable,
            false => Mode::BestEffort,
        };
        self.steps.push(Step::Publish { client: Some(client), event, mode, count: 1, gap_us: 0 });
    }

    /// Adds one random action.
    fn act(&mut self) {
        self.use_durable();
        self.consume_shared();
        self.disk_fault();
        self.use_groups();
        self.ask();
        self.lie();
        self.leave();
        self.operate();
        self.strain_upload();
        self.fail_over();
        if self.random.random_ratio(1, RACE_RATIO) {
            return self.race();
        }
        let faults = 40 * self.fault_percent / 100;
        if self.random.random_range(0..100 + faults) >= 100 {
            return self.fault();
        }
        let Some(client) = pick(&mut self.random, &self.clients) else { return };
        let name = self.name();
        match self.random.random_range(0..100) {
            0..60 => {
                if let Some(client) = pick(&mut self.random, &self.publishers) {
                    self.publish(client);
                }
            }
            60..74 => {
                let filter = Some(self.traffic.filter().to_string());
                self.steps.push(Step::Subscribe { client, name, filter, wait: false });
            }
            74..84 => self.steps.push(Step::Unsubscribe { client, name }),
            84..87 => {
                let filter = Some(self.traffic.broad_filter().to_string());
                self.steps.push(Step::Advertise { client, name, filter });
            }
            87..90 => self.steps.push(Step::Unadvertise { client, name }),
            90..93 => self.steps.push(Step::Disconnect { client }),
            93..97 => self.steps.push(Step::Connect { client }),
            97 => {
                let (ms, queue) = (self.random.random_range(10..2_000), 4);
                self.steps.push(Step::StallClient { client, ms, queue });
            }
            98 => self.settle_between(),
            _ => self.dial_again(),
        }
    }

    /// Occasionally makes one broker spoof another, if signatures are required.
    fn lie(&mut self) {
        if self.has_liars && self.lies.random_ratio(1, 12) {
            let [broker, of] = [0; 2].map(|_| self.brokers[self.lies.random_range(0..self.core)].clone());
            if broker != of {
                self.steps.push(Step::Lie { broker, of });
            }
        }
    }

    fn dial_again(&mut self) {
        if let Some(mut link) = pick(&mut self.random, &self.links) {
            if self.random.random_bool(0.5) {
                link.reverse();
            }
            self.steps.push(Step::DialAgain { link });
        }
    }

    fn fault(&mut self) {
        let (Some(link), Some(broker)) = (pick(&mut self.random, &self.links), pick(&mut self.random, &self.brokers))
        else {
            return;
        };
        match self.random.random_range(0..100) {
            0..22 => self.steps.push(Step::Cut { link }),
            22..44 => self.heal_something(link),
            44..50 => self.steps.push(Step::Crash { broker }),
            50..58 => self.restart_something(broker),
            58..66 => {
                let ms = [0, 5, 100, 1_000][self.random.random_range(0..4)];
                self.bounce(broker, ms);
            }
            66..76 => {
                let delay = [0, 5_000, 50_000, 150_000];
                let [control_us, events_us] = [0, 1].map(|_| delay[self.random.random_range(0..delay.len())]);
                let bandwidth = [None, None, Some(20_000)][self.random.random_range(0..3)];
                self.steps.push(Step::Slow { link, control_us, events_us, bandwidth });
            }
            76..83 => self.steps.push(Step::Stall { link, ms: self.random.random_range(10..2_000) }),
            83..92 => {
                let [down_ms, up_ms] = [0, 1].map(|_| [5, 60, 600][self.random.random_range(0..3)]);
                self.steps.push(Step::Flap { link, times: self.random.random_range(2..8), down_ms, up_ms });
            }
            92..95 => self.partition(),
            95..97 => self.steps.push(Step::HealAll),
            97 => self.steps.push(Step::RestartAll),
            98 => self.wait(4_000),
            _ => self.wait(12_000),
        }
    }

    /// Heals a link, preferably one that was recently cut or slowed.
    fn heal_something(&mut self, other: [String; 2]) {
        let touched = self.steps.iter().filter_map(|step| match step {
            Step::Cut { link } | Step::Slow { link, .. } => Some(link.clone()),
            _ => None,
        });
        let touched: Vec<[String; 2]> = touched.collect();
        let recent = &touched[touched.len().saturating_sub(10)..];
        let link = pick(&mut self.random, recent).unwrap_or(other);
        self.steps.push(Step::Heal { link });
    }

    /// Restarts a broker, preferably one that has recently crashed.
    fn restart_something(&mut self, other: String) {
        let crashed = self.steps.iter().filter_map(|step| match step {
            Step::Crash { broker } => Some(broker.clone()),
            _ => None,
        });
        let crashed: Vec<String> = crashed.collect();
        let recent = &crashed[crashed.len().saturating_sub(4)..];
        let broker = pick(&mut self.random, recent).unwrap_or(other);
        self.steps.push(Step::Restart { broker });
    }

    /// Separates a random subset of the core from all other brokers.
    pub(super) fn partition(&mut self) {
        let part: Vec<String> = self.brokers[..self.core].to_vec();
        let part: Vec<String> = part.into_iter().filter(|_| self.random.random_bool(0.5)).collect();
        self.steps.push(Step::Partition { groups: vec![part] });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_has_one_schedule_which_survives_being_written() {
        for seed in 0..20 {
            let drawn = schedule(seed, 12).expect("a good size");
            assert_eq!(drawn, schedule(seed, 12).expect("a good size"));
            assert_ne!(drawn, schedule(seed + 1, 12).expect("a good size"));
            let text = drawn.to_toml();
            let read = Scenario::parse(&text).unwrap_or_else(|error| panic!("seed {seed}: {error}\n{text}"));
            assert_eq!(read, drawn, "seed {seed}");
        }
    }
}
