//! Schedules with only ordinary faults: clean stops, crashes, cut links, failovers, suspends, pauses and wrong clocks. Each feature and each setting is
//! drawn independently, and the publishers pause only in a [long outage](long_outage). No log loses anything that a
//! reader needs, even if it is [small](uploads), so no oracle has an excuse.

mod additions;
mod long_outage;
mod new_filters;
mod sites;
mod uploads;

use super::slow_links::one_of;
use crate::scenario::Step;
use crate::world::storage::UNSET_CLOCK_S;
use crate::{
    ClientPlan, LeafPlan, LinkPlan, LinkSettings, Random, ReaderKind, Scenario, Shape, SuspendKind, Times, Topology,
    pick, seeded,
};
use additions::Additions;
use enroute_types::Mode;
use long_outage::LongOutage;
use new_filters::NewFilters;
use rand::RngExt;
use sites::Sites;
use std::collections::BTreeMap;
use uploads::Uploads;

const MAX_BROKERS: usize = 7;
const MAX_CORE_BROKERS: usize = 3;
const ACTIONS: usize = 30;
/// The number of events that the publishers spread over a schedule, besides its history and its bursts.
const STEADY_EVENTS: u64 = 180;
const TOPICS: [&str; 3] = ["t/0", "t/1", "t/2"];
/// The filters for the events that do not expire. Only readers have an oracle for the others.
const FILTERS: [&str; 3] = ["topic = 't/0'", "topic IN ('t/0', 't/1')", "topic IN ('t/1', 't/2')"];
/// The topic of the events with a short time to live.
const EXPIRING_TOPIC: &str = "t/expiring";
/// The time to live of other events, which outlasts every schedule.
const LONG_TTL_S: u32 = 30 * 86_400;
/// The only retained topic. A repair of the map may repeat its message, so no reader subscribes to it.
const RETAINED_TOPIC: &str = "retained";
/// The errors of wrong clocks, in seconds.
const CLOCK_OFFSETS: [i32; 6] = [UNSET_CLOCK_S, -7_200, -90, 0, 90, 7_200];
/// It outlasts the minute by which two clocks may differ.
const LONG_SUSPEND_MS: u32 = 100_000;
const MAX_PAUSE_MS: u32 = 3_600_000;
/// The share of the schedules in which a leaf has a pruned feed.
const WIDE_FEED_SHARE: f64 = 0.15;
/// The share of the schedules whose core is a triangle with a standby link, among those with enough brokers.
const STANDBY_SHARE: f64 = 0.2;
const SETTLE: Step = Step::Settle { within_ms: Some(3_600_000) };

/// Something that a schedule either has or lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Feature {
    Reader(ReaderKind),
    Groups,
    Sets,
    Sessions,
    Retained,
    Seeks,
    Reliable,
    TimeToLive,
    Archives,
    Stops,
    Crashes,
    Cuts,
    Failovers,
    Suspends,
    WrongClocks,
}

/// The features, each with the share of the schedules that have it.
const FEATURES: [(Feature, f64); 20] = [
    (Feature::Reader(ReaderKind::Durable), 0.7),
    (Feature::Reader(ReaderKind::Table), 0.4),
    (Feature::Reader(ReaderKind::Replay), 0.5),
    (Feature::Reader(ReaderKind::Browser), 0.4),
    (Feature::Reader(ReaderKind::Plain), 0.6),
    (Feature::Reader(ReaderKind::CleanSession), 0.6),
    (Feature::Groups, 0.3),
    (Feature::Sets, 0.3),
    (Feature::Sessions, 0.4),
    (Feature::Retained, 0.4),
    (Feature::Seeks, 0.5),
    (Feature::Reliable, 0.4),
    (Feature::TimeToLive, 0.3),
    (Feature::Archives, 0.5),
    (Feature::Stops, 0.6),
    (Feature::Crashes, 0.6),
    (Feature::Cuts, 0.8),
    (Feature::Failovers, 0.3),
    (Feature::Suspends, 0.4),
    (Feature::WrongClocks, 0.4),
];

/// Generates the schedule of a seed, on at least one broker.
pub(super) fn ordinary_schedule(seed: u64, brokers: usize) -> Scenario {
    let mut random = seeded(seed, "explored ordinary faults");
    let mut features: Vec<Feature> =
        FEATURES.into_iter().filter(|(_, share)| random.random_bool(*share)).map(|(it, _)| it).collect();
    let has_standby = brokers >= MAX_CORE_BROKERS && seeded(seed, "standby links").random_bool(STANDBY_SHARE);
    let (topology, mut leaf_plans) = network(brokers.clamp(1, MAX_BROKERS), has_standby, &mut random);
    let sites = Sites::draw(seed, &topology.names, &mut leaf_plans);
    if sites.may_lack_log {
        features.retain(|it| !matches!(it, Feature::Sessions | Feature::Retained));
    }
    let links = LinkSettings {
        bandwidth: one_of(&mut random, &[None, Some(125_000), Some(32_000), Some(8_000)]),
        delay_us: one_of(&mut random, &[[100, 2_000], [1_000, 40_000], [20_000, 300_000]]),
        detection_us: one_of(&mut random, &[[1_000, 500_000], [0, 4_000_000]]),
        measured: true,
        ..LinkSettings::default()
    };
    // Short timeouts let an outage outlast them without a long run.
    let short = Times { grace_ms: Some(10_000), stream_age_ms: Some(30_000), ..Times::default() };
    let times = if random.random_bool(0.3) { short } else { Times::default() };
    let uplinks = leaf_plans.iter().flat_map(|leaf| leaf.uplinks.iter().map(|it| [leaf.name.clone(), it.clone()]));
    let long_outage = LongOutage::draw(&topology, &leaf_plans, &mut features, &mut random);
    let brokers: Vec<String> = topology.names.iter().chain(leaf_plans.iter().map(|leaf| &leaf.name)).cloned().collect();
    let clients: Vec<_> = brokers.iter().flat_map(|broker| [0, 1].map(|number| client(broker, number))).collect();
    let uploads = Uploads::draw(seed, &topology.names, &leaf_plans, &clients, &mut features);
    let has_small_logs = uploads.is_some();
    let has_final_outage = long_outage.as_ref().is_some_and(|it| it.is_final);
    let draft = Draft {
        // A full log is reviewed every second, which would make an outage of days too expensive.
        long_outage: long_outage.filter(|it| !has_small_logs || !it.lasts_days()),
        uploads,
        random,
        features,
        brokers,
        core_brokers: topology.names.len(),
        links: topology.links.iter().map(|link| link.ends.clone()).chain(uplinks).collect(),
        readers: Vec::new(),
        steps: Vec::new(),
    };
    let additions = Additions {
        random: seeded(seed, "additions to ordinary faults"),
        core: topology.names.clone(),
        brokers: draft.brokers.clone(),
        publishers: draft.brokers.iter().filter(|it| draft.may_publish(it)).cloned().collect(),
        has_small_logs,
        has_standby,
    };
    let new_filters = NewFilters {
        random: seeded(seed, "filters from an outage"),
        core: &topology.names,
        brokers: &draft.brokers,
        links: &draft.links,
        features: &draft.features,
    };
    let is_suited = !has_small_logs && !has_final_outage;
    let last_outage = if is_suited { new_filters.steps() } else { Vec::new() };
    let name = format!("ordinary faults with seed {seed}");
    // Only a signature lets a broker be accepted whose clock is more than a day ahead of another's.
    let (signed, mut steps) = (draft.has(Feature::WrongClocks), draft.steps());
    if !has_small_logs {
        widen_a_feed(&mut steps, &leaf_plans, &mut seeded(seed, "wide feeds"));
    }
    additions.apply(&mut steps, has_final_outage, last_outage);
    let mut scenario =
        Scenario { name, seed, topology, leaf_plans, links, times, clients, signed, steps, ..Scenario::default() };
    if !has_small_logs {
        sites.apply(&mut scenario, has_final_outage);
    }
    for core in &scenario.topology.names {
        sites::name_broker(&mut scenario.steps, core);
    }
    scenario
}

/// Sometimes gives a leaf more filters than a feed request can carry. They have no attribute in common and match no
/// event, so the leaf requests all events, and its core broker prunes them.
fn widen_a_feed(steps: &mut Vec<Step>, leaves: &[LeafPlan], random: &mut Random) {
    let Some(leaf) = pick(random, leaves).filter(|_| random.random_bool(WIDE_FEED_SHARE)) else { return };
    let edits = ["x", "y"].map(|name| {
        let tests: Vec<String> = (0..130).map(|number| format!("{name}{number} = 1")).collect();
        Step::EditSet { broker: leaf.name.clone(), name: name.into(), filter: Some(tests.join(" OR ")) }
    });
    let start = steps.iter().position(|step| matches!(step, Step::Wait { .. })).unwrap_or_default();
    steps.splice(start..start, edits);
}

/// A small core, and leaves whose uplinks are core brokers or earlier leaves.
fn network(brokers: usize, is_triangle: bool, random: &mut Random) -> (Topology, Vec<LeafPlan>) {
    let size = random.random_range(1..=brokers.div_ceil(2).min(MAX_CORE_BROKERS));
    let size = if is_triangle { MAX_CORE_BROKERS } else { size };
    let mut names: Vec<String> = (0..size).map(|number| format!("b{number}")).collect();
    let mut links: Vec<LinkPlan> = names.windows(2).map(|it| [it[0].clone(), it[1].clone()].into()).collect();
    if is_triangle || size > 2 && random.random_bool(0.5) {
        links.push([names[0].clone(), names[size - 1].clone()].into());
    }
    for link in links.iter_mut().filter(|_| random.random_bool(0.6)) {
        (link.delay_us, link.bandwidth) = (Some(2_000), Some(125_000_000));
    }
    let topology = Topology { names: names.clone(), links, ..Topology::new(Shape::Links, size) };
    let mut leaves = Vec::new();
    for name in (0..brokers - size).map(|number| format!("l{number}")) {
        let mut uplinks: Vec<String> = (0..random.random_range(1..=2)).filter_map(|_| pick(random, &names)).collect();
        uplinks.dedup();
        names.push(name.clone());
        leaves.push(LeafPlan { name, uplinks });
    }
    (topology, leaves)
}

fn client(broker: &str, number: usize) -> ClientPlan {
    let (subscribe, advertise) = Default::default();
    ClientPlan { name: format!("{broker}-{number}"), broker: broker.into(), subscribe, advertise }
}

pub(super) fn default_configuration(broker: String) -> Step {
    Step::Configure {
        broker,
        keep_unwanted_local: false,
        metered: false,
        tombstone_bytes: None,
        remote_filter_bytes: None,
        key_bytes: None,
        reader_bytes: None,
        peer_costs: BTreeMap::new(),
        no_log: false,
        named: false,
        publish_rule: None,
    }
}

/// The generator of the steps.
struct Draft {
    random: Random,
    features: Vec<Feature>,
    /// The core brokers, followed by the leaves.
    brokers: Vec<String>,
    core_brokers: usize,
    links: Vec<[String; 2]>,
    long_outage: Option<LongOutage>,
    uploads: Option<Uploads>,
    readers: Vec<(String, ReaderKind)>,
    steps: Vec<Step>,
}

impl Draft {
    fn steps(mut self) -> Vec<Step> {
        for index in 0..self.brokers.len() {
            self.configure(index);
        }
        self.begin_uploads();
        for _ in 0..self.random.random_range(0..=2) {
            let (broker, count) = (self.broker(), one_of(&mut self.random, &[5, 40, 150]));
            self.publish(&broker, count, 5);
        }
        let pauses = [(); ACTIONS].map(|()| one_of(&mut self.random, &[0, 10, 200, 1_000, 2_000, 4_000, 12_000]));
        self.publish_steadily(&pauses);
        for (number, ms) in pauses.into_iter().enumerate() {
            if self.begin_long_outage(number) {
                self.publish_steadily(&pauses[number..]);
            }
            self.steps.push(Step::Wait { ms, us: 0 });
            match self.random.random_range(0..10) {
                _ if number < 4 => self.start_reader(),
                0 => self.start_reader(),
                1 | 2 => self.interrupt_reader(),
                3..=5 => self.use_feature(),
                _ => self.fault(),
            }
            self.strain_upload();
        }
        self.repair();
        self.steps.extend([SETTLE, Step::CheckReaders {}]);
        self.steps.extend(self.has(Feature::Sets).then_some(Step::CheckSets {}));
        self.steps.extend(self.has_mqtt().then_some(Step::CheckMqtt {}));
        self.steps
    }

    /// Spreads events over the time of these pauses.
    fn publish_steadily(&mut self, pauses: &[u64]) {
        let count = (STEADY_EVENTS * pauses.len() as u64).div_ceil((ACTIONS * self.brokers.len()) as u64);
        for broker in self.brokers.clone() {
            // The other brokers become sources with their first burst.
            if self.random.random_bool(0.75) {
                self.publish(&broker, count as u32, (pauses.iter().sum::<u64>() / count) as u32 + 300);
            }
        }
    }

    fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    fn has_mqtt(&self) -> bool {
        self.has(Feature::Sessions) || self.has(Feature::Retained)
    }

    fn sometimes(&mut self, feature: Feature, share: f64) -> bool {
        self.has(feature) && self.random.random_bool(share)
    }

    fn broker(&mut self) -> String {
        pick(&mut self.random, &self.brokers).expect("a network has a broker")
    }

    fn push(&mut self, step: Step) {
        self.steps.push(step);
    }

    /// Draws the settings of a broker, and whether a leaf starts offline.
    fn configure(&mut self, index: usize) {
        let (broker, is_leaf) = (self.brokers[index].clone(), index >= self.core_brokers);
        let mut on_leaf = |share: f64| is_leaf && self.random.random_bool(share);
        let keep_unwanted_local = on_leaf(0.3);
        let metered = on_leaf(0.4);
        let wanted_retained = on_leaf(0.5);
        let site_client_ids = on_leaf(0.5);
        let is_offline = on_leaf(0.2);
        if keep_unwanted_local || metered {
            self.push(Step::Configure {
                broker: broker.clone(),
                keep_unwanted_local,
                metered,
                tombstone_bytes: None,
                remote_filter_bytes: None,
                key_bytes: None,
                reader_bytes: None,
                peer_costs: BTreeMap::new(),
                no_log: false,
                named: false,
                publish_rule: None,
            });
        }
        if !is_leaf && self.sometimes(Feature::Archives, 0.85) {
            self.push(Step::SetArchive { broker: broker.clone(), enabled: true });
        }
        if self.has_mqtt() {
            self.push(Step::StartGateway { broker: broker.clone(), wanted_retained, site_client_ids });
        }
        self.plan_retention(&broker);
        self.change_clock(&broker);
        if is_offline {
            let after_ms = one_of(&mut self.random, &[5_000, 20_000, 60_000]);
            for link in self.links.clone().into_iter().filter(|[leaf, _]| *leaf == broker) {
                self.cut(link, after_ms);
            }
        }
    }

    fn publish(&mut self, broker: &str, count: u32, interval_ms: u32) {
        if !self.may_publish(broker) {
            return;
        }
        let topic = one_of(&mut self.random, &TOPICS);
        let (topic, ttl_s) = match self.sometimes(Feature::TimeToLive, 0.5) {
            true => one_of(&mut self.random, &[(topic, Some(LONG_TTL_S)), (EXPIRING_TOPIC, Some(3))]),
            false => (topic, None),
        };
        let mode = if self.sometimes(Feature::Reliable, 0.3) { Mode::Reliable } else { Mode::Durable };
        let (client, padding) = (client(broker, 0).name, one_of(&mut self.random, &[0, 200, 1_000]));
        self.push(Step::KeepPublishing { client, topic: topic.into(), mode, count, interval_ms, padding, ttl_s });
    }

    /// Sometimes publishes faster for a while, so that events meet the hand-over that follows.
    fn burst(&mut self) {
        if self.random.random_bool(0.3) {
            let (broker, interval_ms) = (self.broker(), one_of(&mut self.random, &[10, 100, 400]));
            self.publish(&broker, 20, interval_ms);
        }
    }

    fn start_reader(&mut self) {
        let kinds =
            self.features.iter().filter_map(|it| if let Feature::Reader(kind) = it { Some(*kind) } else { None });
        let Some(kind) = pick(&mut self.random, &kinds.collect::<Vec<_>>()) else { return };
        let (reader, broker) = (format!("r{}", self.readers.len()), self.broker());
        let filter = if self.random.random_bool(0.5) { "topic LIKE 't/%'" } else { one_of(&mut self.random, &FILTERS) };
        let from_start = kind.has_position() && self.random.random_bool(0.6);
        self.readers.push((reader.clone(), kind));
        self.burst();
        self.push(Step::StartReader { reader, broker, kind, filter: filter.into(), from_start });
    }

    fn interrupt_reader(&mut self) {
        let Some((reader, kind)) = pick(&mut self.random, &self.readers).filter(|it| it.1 != ReaderKind::CleanSession)
        else {
            return;
        };
        self.burst();
        if kind.is_stored() && self.sometimes(Feature::Seeks, 0.5) {
            return self.push(Step::RewindReader { reader });
        }
        let broker = (kind == ReaderKind::Replay).then(|| self.broker());
        let after_ms = one_of(&mut self.random, &[0, 1_000, 15_000]);
        self.push(Step::ReconnectReader { reader, broker, after_ms });
    }

    /// Uses one of the features that have oracles of their own.
    fn use_feature(&mut self) {
        let (broker, index) = (self.broker(), self.random.random_range(0..2));
        let (client, topic) = (client(&broker, index).name, one_of(&mut self.random, &TOPICS).to_owned());
        if self.sometimes(Feature::Groups, 0.4) {
            let (name, filter) = (format!("group-{broker}"), Some(FILTERS[1].into()));
            self.push(Step::ConsumeByKey { client: client.clone(), name, filter, key: "topic".into() });
        }
        if self.sometimes(Feature::Sets, 0.4) {
            let filter = Some(one_of(&mut self.random, &FILTERS).into());
            self.push(Step::EditSet { broker: broker.clone(), name: format!("f{index}"), filter });
        }
        if self.sometimes(Feature::Retained, 0.5) {
            let delete = self.random.random_bool(0.2);
            self.push(Step::Retain { client, topic: RETAINED_TOPIC.into(), delete, expiry_s: None });
        }
        if self.sometimes(Feature::Sessions, 0.6) {
            // One device moves between the brokers, and the others have a client id that may belong to their site.
            let client_id = (index == 0).then(|| format!("local-{broker}"));
            let (device, subscribe) = (client_id.clone().unwrap_or_else(|| "p0".into()), vec![topic.clone()]);
            self.push(Step::ConnectDevice { device: device.clone(), broker, clean: false, client_id, subscribe });
            self.push(Step::PublishFromDevice { device, topic, event: Some("{}".into()) });
        }
    }

    fn fault(&mut self) {
        let (broker, after_ms) = (self.broker(), one_of(&mut self.random, &[50, 1_000, 3_000, 7_000, 20_000, 45_000]));
        let restart = Step::Later { after_ms, step: Box::new(Step::Restart { broker: broker.clone() }) };
        self.burst();
        match self.random.random_range(0..7) {
            0 if self.has(Feature::Stops) => {
                self.steps.extend([Step::Stop { broker: broker.clone() }, restart]);
            }
            1 if self.has(Feature::Crashes) => self.steps.extend([Step::Crash { broker: broker.clone() }, restart]),
            2 if self.has(Feature::Failovers) => {
                let mut draw_ms = || one_of(&mut self.random, &[0, 300, 1_500]);
                let election_ms = draw_ms();
                let frozen_ms = draw_ms();
                let runs_ms = draw_ms();
                self.push(Step::FailOver { broker: self.brokers[0].clone(), election_ms, frozen_ms, runs_ms });
            }
            3 if self.has(Feature::Suspends) => {
                let ms = one_of(&mut self.random, &[after_ms as u32, after_ms as u32, LONG_SUSPEND_MS]);
                self.suspend(&broker, ms);
            }
            4.. if self.has(Feature::Cuts) => {
                if let Some(link) = pick(&mut self.random, &self.links) {
                    self.cut(link, after_ms);
                }
            }
            _ => {}
        }
        self.change_clock(&broker);
    }

    /// Suspends, freezes or pauses a machine. The wall clock of a paused one is corrected late.
    fn suspend(&mut self, broker: &str, ms: u32) {
        let kind = one_of(&mut self.random, &[SuspendKind::Suspend, SuspendKind::Freeze, SuspendKind::Pause]);
        // An unsigned broker is refused if its clock lags by more than a day.
        let kind = if kind == SuspendKind::Pause && ms > MAX_PAUSE_MS { SuspendKind::Freeze } else { kind };
        self.push(Step::Suspend { broker: broker.into(), ms, kind });
        if kind == SuspendKind::Pause {
            let after_ms = u64::from(ms) + one_of(&mut self.random, &[500, 10_000, 90_000]);
            self.push(Step::Later { after_ms, step: Box::new(Step::SetClock { broker: broker.into(), offset_s: 0 }) });
        }
    }

    /// Sometimes sets a wall clock. A broker that is down starts with it, and one that runs sees a step.
    fn change_clock(&mut self, broker: &str) {
        if self.sometimes(Feature::WrongClocks, 0.5) {
            let offset_s = one_of(&mut self.random, &CLOCK_OFFSETS);
            self.push(Step::SetClock { broker: broker.into(), offset_s });
        }
    }

    fn cut(&mut self, link: [String; 2], after_ms: u64) {
        if !self.is_cut_for_good(&link) {
            self.push(Step::Cut { link: link.clone() });
            self.push(Step::Later { after_ms, step: Box::new(Step::Heal { link }) });
        }
    }
}
