//! Schedules on slow and distant links. `explore` runs one for each seed, beside the seed's general schedule.

use super::schedule::schedule;
use super::small_logs::{BRIEF_CONNECTION_MS, Site, SmallLogs, Strain};
use crate::scenario::Step;
use crate::{ClientPlan, LeafPlan, LinkPlan, LinkSettings, Random, Scenario, ScenarioError, Shape, Topology, seeded};
use enroute_broker::RetentionPolicy;
use enroute_types::Mode;
use rand::RngExt;

/// Bytes per second: 16, 64 and 256 kbit/s, and 1 Mbit/s.
const BANDWIDTHS: [u64; 4] = [2_000, 8_000, 32_000, 125_000];
/// One-way delays in microseconds, for round trips of up to 3 s.
const DELAYS_US: [u64; 5] = [10_000, 50_000, 300_000, 800_000, 1_500_000];
/// The sizes of the events' text.
const EVENT_BYTES: [u64; 3] = [300, 1_200, 6_000];
/// A backlog fits into the window of a consumer that does not acknowledge.
const MAX_BACKLOG_EVENTS: u64 = 400;
/// The most bytes that a core broker caches of a leaf's stream.
const PROXY_CACHE_BYTES: u64 = 1 << 20;
const LONG_OUTAGE_MS: u64 = 400_000;
/// The largest network that runs a general schedule on slow links.
const MAX_FAULTY_BROKERS: usize = 4;
/// The share of the catch-ups in which a leaf that uploads has a small log.
const SMALL_LOG_SHARE: f64 = 0.4;
const STRAINS: [Strain; 5] =
    [Strain::FullLog, Strain::StalledDisk, Strain::FailedDisk, Strain::Absence, Strain::BriefConnections];
const SETTLE: Step = Step::Settle { within_ms: Some(3_600_000) };

/// Generates the schedule of a seed on links from 16 kbit/s, with round trips of up to 3 s. Three seeds in four catch
/// up with a backlog, and the others run a general schedule of faults on up to four brokers.
///
/// # Errors
/// If `brokers` is zero.
pub fn slow_link_schedule(seed: u64, brokers: usize) -> Result<Scenario, ScenarioError> {
    let mut random = seeded(seed, "explored slow links");
    let (bandwidth, delay_us) = (one_of(&mut random, &BANDWIDTHS), one_of(&mut random, &DELAYS_US));
    if random.random_ratio(3, 4) {
        return Ok(CatchUp { random, bandwidth, delay_us }.scenario(seed));
    }
    let mut scenario = schedule(seed, brokers.min(MAX_FAULTY_BROKERS))?;
    scenario.name = format!("faults on slow links with seed {seed}");
    scenario.links.measured = true;
    (scenario.links.bandwidth, scenario.links.delay_us) = (Some(bandwidth), [1_000, delay_us]);
    for step in scenario.steps.iter_mut().filter(|step| matches!(step, Step::Settle { .. })) {
        *step = SETTLE;
    }
    Ok(scenario)
}

pub(super) fn one_of<T: Copy>(random: &mut Random, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())]
}

/// The generator of a catch-up. A slow link joins a line of hubs to a site, which may have a device behind it. Events
/// accumulate while that link is cut.
struct CatchUp {
    random: Random,
    bandwidth: u64,
    delay_us: u64,
}

impl CatchUp {
    fn scenario(mut self, seed: u64) -> Scenario {
        let hubs: Vec<String> = (0..self.random.random_range(1..=3)).map(|number| format!("hub{number}")).collect();
        let (topology, leaf_plans) = self.network(&hubs);
        let edge = leaf_plans.last().map_or("site", |leaf| &leaf.name).to_owned();
        let hub = hubs[self.random.random_range(0..hubs.len())].clone();
        let clients = [&edge, &hub].map(|broker| ClientPlan {
            name: format!("{broker}-0"),
            broker: broker.clone(),
            subscribe: Default::default(),
            advertise: Default::default(),
        });
        let [edge, hub] = [&clients[0].name, &clients[1].name];
        let flows = match self.random.random_range(0..5) {
            0 | 1 => vec![[edge, hub]],
            2 | 3 => vec![[hub, edge]],
            _ => vec![[edge, hub], [hub, edge]],
        };
        let event = format!(r#"{{"sender":"{edge}"}}"#);
        let site = leaf_plans.last().filter(|_| flows[0][0] == edge).and_then(|leaf| Site::of(leaf, &clients, &event));
        let small_log = site.zip(SmallLogs::draw(seed, "explored small logs on slow links", SMALL_LOG_SHARE));
        let mut steps = self.steps(&flows, &leaf_plans, small_log.is_some());
        if let Some((site, logs)) = small_log {
            limit_log(&mut steps, &site, logs, &hubs, flows.len() == 1);
        }
        // Uplinks have no plans of their own, so the default link is the slow one.
        let links = LinkSettings {
            bandwidth: Some(self.bandwidth),
            delay_us: [self.delay_us; 2],
            measured: true,
            ..LinkSettings::default()
        };
        let name = format!("catch-up on slow links with seed {seed}");
        Scenario { name, seed, topology, leaf_plans, links, clients: clients.into(), steps, ..Scenario::default() }
    }

    fn network(&mut self, hubs: &[String]) -> (Topology, Vec<LeafPlan>) {
        let fast = |ends: &[String]| LinkPlan {
            delay_us: Some(2_000),
            bandwidth: Some(125_000_000),
            ..[ends[0].clone(), ends[1].clone()].into()
        };
        let (mut names, mut links): (_, Vec<_>) = (hubs.to_vec(), hubs.windows(2).map(fast).collect());
        let leaf = |name: &str, uplink: &str| LeafPlan { name: name.into(), uplinks: vec![uplink.into()] };
        let mut leaves = Vec::new();
        if self.random.random_bool(0.6) {
            leaves.push(leaf("site", "hub0"));
        } else {
            names.push("site".into());
            links.push(slow_link().into());
        }
        if self.random.random_bool(0.25) {
            leaves.push(leaf("device", "site"));
        }
        let size = names.len();
        (Topology { names, links, ..Topology::new(Shape::Links, size) }, leaves)
    }

    /// `flows` has a publisher and a consumer for each direction.
    fn steps(&mut self, flows: &[[&String; 2]], leaf_plans: &[LeafPlan], has_small_log: bool) -> Vec<Step> {
        let leaves = leaf_plans.len() as u64;
        let bytes = one_of(&mut self.random, &EVENT_BYTES);
        let count = (self.bandwidth * self.random.random_range(20..90) / bytes).min(MAX_BACKLOG_EVENTS);
        let filter = |publisher: &str| Some(format!("sender = '{publisher}'"));
        let publish = |client: &String, count: u64| {
            let event = format!(r#"{{"sender":"{client}","text":"{}"}}"#, "x".repeat(bytes as usize));
            Step::Publish {
                client: Some(client.clone()),
                event: Some(event),
                mode: Mode::Durable,
                count,
                gap_us: 1_000,
            }
        };
        let mut steps = vec![SETTLE];
        for [publisher, consumer] in flows {
            let (client, filter) = ((*consumer).clone(), filter(publisher));
            steps.extend([Step::SubscribeDurably { client, name: "backlog".into(), filter, shared: false }, SETTLE]);
        }
        steps.extend(flows.iter().map(|[publisher, _]| publish(publisher, 1)));
        steps.extend([SETTLE, Step::Cut { link: slow_link() }, Step::Wait { ms: 3_000, us: 0 }]);
        steps.extend(flows.iter().map(|[publisher, _]| publish(publisher, count)));
        // A device uploads to a site that is a core broker during the outage too. The catch-up needs those events again
        // if they exceed the site's cache, so that upload has to end before the measurement.
        let overflows = matches!(leaf_plans, [leaf] if leaf.name == "device") && count * bytes > PROXY_CACHE_BYTES;
        let outage_ms = one_of(&mut self.random, &[1_000, 60_000, LONG_OUTAGE_MS]);
        steps.push(Step::Wait { ms: if overflows { LONG_OUTAGE_MS } else { outage_ms }, us: 0 });
        steps.push(Step::MeasureLinks {});
        // A window lasts long enough for the handshakes and some events, unless it tests what a leaf may delete.
        let window_ms =
            if has_small_log { BRIEF_CONNECTION_MS } else { 10_000 + 30 * (1 + leaves) * self.delay_us / 1_000 };
        for _ in 0..one_of(&mut self.random, &[0, 0, 2, 6]) {
            steps.extend([Step::Heal { link: slow_link() }, Step::Wait { ms: window_ms, us: 0 }]);
            steps.extend([Step::Cut { link: slow_link() }, Step::Wait { ms: 5_000, us: 0 }]);
        }
        steps.extend([Step::Heal { link: slow_link() }, SETTLE, Step::CheckLinks {}]);
        if self.random.random_bool(0.5) {
            let ([publisher, consumer], since_ms) = (flows[0], 86_400_000);
            let replay = Step::SubscribeSince { client: consumer.clone(), filter: filter(publisher), since_ms };
            steps.extend([Step::MeasureLinks {}, replay, SETTLE, Step::CheckLinks {}]);
        }
        if leaves > 0 && self.random.random_bool(0.5) {
            steps.extend(self.reconnect_during_traffic(flows[flows.len() - 1][0]));
        }
        steps
    }

    /// The site reconnects while events are being published, and its control messages lag behind its requests.
    fn reconnect_during_traffic(&self, publisher: &str) -> [Step; 6] {
        let (client, event) = (Some(publisher.to_owned()), Some(format!(r#"{{"sender":"{publisher}"}}"#)));
        [
            Step::Cut { link: slow_link() },
            Step::Wait { ms: 5_000, us: 0 },
            Step::Heal { link: slow_link() },
            Step::Slow { link: slow_link(), control_us: 300_000, events_us: 0, bandwidth: None },
            Step::Publish { client, event, mode: Mode::Durable, count: 30, gap_us: 100_000 + self.delay_us / 4 },
            SETTLE,
        ]
    }
}

/// Gives the site a small log from the start, and strains its upload at the end. A site with a consumer gets no size
/// limit, because that consumer never acknowledges.
fn limit_log(steps: &mut Vec<Step>, site: &Site, mut logs: SmallLogs, hubs: &[String], only_uploads: bool) {
    let limit = match only_uploads && logs.random.random_ratio(1, 3) {
        true => logs.size_limit(),
        false => logs.disk_limit(&[RetentionPolicy::Refuse, RetentionPolicy::Evict]),
    };
    steps.insert(0, limit.at(&site.leaf.name));
    steps.extend(logs.strain(&STRAINS, site, hubs));
    steps.push(SETTLE);
}

fn slow_link() -> [String; 2] {
    ["site".into(), "hub0".into()]
}
