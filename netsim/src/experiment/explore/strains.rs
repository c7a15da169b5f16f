//! Schedules in which a fleet's hubs and sites are strained, one strain at a time and in a random order.
//!
//! Each strain has a demand of its own, which the checks of a converged network would not make.

use super::slow_links::one_of;
use crate::scenario::Step;
use crate::{
    BoundPlan, ClientPlan, LeafPlan, LinkPlan, LinkSettings, Random, ReaderKind, Scenario, Shape, Topology, seeded,
};
use enroute_types::Mode;
use rand::RngExt;
use rand::seq::SliceRandom;

/// A site whose invitation excludes everything that the readers want.
const IDLE: &str = "idle";
/// The client that publishes commands, and receives the last reliable events of a site.
const BACKEND: &str = "backend";
const PAGES: [&str; 2] = ["page0", "page1"];
const HANGS_MS: [u32; 3] = [90_000, 180_000, 600_000];
/// The time after which the other brokers have adapted to a hung disk.
const NOTICE_MS: u32 = 45_000;
const CALL_MS: u32 = 10_000;
const RECONNECTS: usize = 20;
/// The bytes that the idle site's uplink may carry meanwhile, which is less than one question for each reconnect.
const IDLE_BYTES: u64 = 1_000;
/// One-way delays for round trips from 0.8 to 3 s.
const DELAYS_US: [u64; 4] = [400_000, 600_000, 1_000_000, 1_500_000];
const LAST_EVENTS: u64 = 10;
const SETTLE: Step = Step::Settle { within_ms: Some(3_600_000) };

/// Site `sN` has the uplink `hN`, and a client of its own name.
struct Generator {
    random: Random,
    hubs: usize,
}

/// Generates the schedule of a seed, with two to four hubs.
pub(super) fn strain_schedule(seed: u64) -> Scenario {
    let mut random = seeded(seed, "explored strains");
    let hubs = random.random_range(2..=4);
    let mut generator = Generator { random, hubs };
    let pairs = (0..hubs).flat_map(|second| (0..second).map(move |first| LinkPlan::from([hub(first), hub(second)])));
    let leaf = |name: String, uplink: usize| LeafPlan { name, uplinks: vec![hub(uplink)] };
    let client = |name: String, broker: String| ClientPlan {
        name,
        broker,
        subscribe: Default::default(),
        advertise: Default::default(),
    };
    let others = [client(IDLE.into(), IDLE.into()), client(BACKEND.into(), hub(generator.any_hub()))];
    Scenario {
        name: format!("strains with seed {seed}"),
        seed,
        topology: Topology {
            names: (0..hubs).map(hub).collect(),
            links: pairs.collect(),
            ..Topology::new(Shape::Links, hubs)
        },
        leaf_plans: (0..hubs).map(|it| leaf(site(it), it)).chain([leaf(IDLE.into(), 0)]).collect(),
        bounds: vec![BoundPlan { broker: IDLE.into(), publish: "topic = 'other'".into(), subscribe: "TRUE".into() }],
        links: LinkSettings { delay_us: [200, 40_000], ..LinkSettings::default() },
        clients: (0..hubs).map(|it| client(site(it), site(it))).chain(others).collect(),
        steps: generator.steps(),
        ..Scenario::default()
    }
}

impl Generator {
    fn any_hub(&mut self) -> usize {
        self.random.random_range(0..self.hubs)
    }

    fn steps(&mut self) -> Vec<Step> {
        let mut steps = Vec::from_iter((0..self.hubs).map(|it| Step::SetArchive { broker: hub(it), enabled: true }));
        let filter = Some("topic = 'last'".into());
        steps.push(SETTLE);
        steps.push(Step::Subscribe { client: BACKEND.into(), name: "last".into(), filter, wait: true });
        for number in 0..self.hubs {
            steps.push(reader(&format!("commands{number}"), site(number), ReaderKind::Durable, "command"));
        }
        steps.push(reader("store", hub(self.any_hub()), ReaderKind::Durable, "reading"));
        steps.extend(PAGES.map(|page| reader(page, hub(self.any_hub()), ReaderKind::Browser, "reading")));
        steps.extend([SETTLE, publish(IDLE.into(), "other", 1, 0), SETTLE]);
        let mut strains = [Self::hang_disk, Self::reconnect_page, Self::read_absent_site, Self::stop_behind_slow_link];
        strains.shuffle(&mut self.random);
        for strain in strains {
            steps.extend(strain(self));
            steps.push(SETTLE);
        }
        steps.push(Step::CheckReaders {});
        steps
    }

    /// The hub reports its disk, and the site of another hub can still sync.
    fn hang_disk(&mut self) -> Vec<Step> {
        let (hung, ms) = (self.any_hub(), one_of(&mut self.random, &HANGS_MS));
        let caller = (hung + self.random.random_range(1..self.hubs)) % self.hubs;
        let mut steps = Vec::from_iter((0..self.hubs).map(|it| publish(site(it), "reading", 20, ms / 20)));
        steps.extend([publish(BACKEND.into(), "command", 10, ms / 10), wait(self.random.random_range(0..2_000))]);
        steps.extend([Step::FillDisk { broker: hub(hung), ms: ms.into() }, wait(ms / 20 + NOTICE_MS)]);
        steps.push(Step::CheckDisks {});
        if self.random.random_bool(0.5) {
            steps.push(Step::Stop { broker: site(caller) });
            steps.extend(start_site(caller));
        }
        steps.extend([Step::ExpectSync { client: site(caller), ms: CALL_MS }, wait(ms), SETTLE, Step::CheckDisks {}]);
        steps
    }

    /// The reconnects of a page that is up to date cost the idle site nothing.
    fn reconnect_page(&mut self) -> Vec<Step> {
        let mut steps = vec![publish(site(self.any_hub()), "reading", 1, 0), SETTLE, Step::MeasureLinks {}];
        for _ in 0..RECONNECTS {
            steps.extend([Step::ReconnectReader { reader: PAGES[0].into(), broker: None, after_ms: 0 }, wait(500)]);
        }
        steps.push(Step::ExpectBytes { link: [IDLE.into(), hub(0)], at_most: IDLE_BYTES });
        steps
    }

    /// The pages resume in the middle of a site's readings, and get the rest while that site is away.
    fn read_absent_site(&mut self) -> Vec<Step> {
        let source = site(self.any_hub());
        let mut steps = vec![publish(source.clone(), "reading", 60, 50), wait(self.random.random_range(100..1_000))];
        for page in PAGES {
            let broker = self.random.random_bool(0.5).then(|| hub(self.any_hub()));
            let after_ms = self.random.random_range(0..20_000);
            steps.push(Step::ReconnectReader { reader: page.into(), broker, after_ms });
        }
        steps.extend([wait(3_000), Step::ExpectSync { client: source.clone(), ms: CALL_MS }]);
        steps.push(match self.random.random_bool(0.5) {
            true => Step::Stop { broker: source },
            false => Step::Crash { broker: source },
        });
        if self.random.random_bool(0.5) {
            let broker = hub(self.any_hub());
            steps.extend([Step::Stop { broker: broker.clone() }, Step::Restart { broker }]);
        }
        steps.extend([Step::CheckArchived {}, Step::RestartAll]);
        steps
    }

    /// A site starts, accepts reliable events and stops at once. They all arrive.
    fn stop_behind_slow_link(&mut self) -> Vec<Step> {
        let (number, delay_us) = (self.any_hub(), one_of(&mut self.random, &DELAYS_US));
        let (client, event) = (Some(site(number)), Some(r#"{"topic":"last"}"#.into()));
        let link = [site(number), hub(number)];
        let mut steps = vec![
            Step::Stop { broker: site(number) },
            Step::Slow { link, control_us: delay_us, events_us: delay_us, bandwidth: None },
        ];
        steps.extend(start_site(number));
        steps.extend([
            Step::Publish { client, event, mode: Mode::Reliable, count: LAST_EVENTS, gap_us: 1_000 },
            wait(one_of(&mut self.random, &[20, 1_000, 4_000])),
            Step::Stop { broker: site(number) },
            wait(10_000),
            Step::HealAll,
            Step::RestartAll,
            SETTLE,
            Step::Expect { client: BACKEND.into(), received: LAST_EVENTS },
        ]);
        steps
    }
}

/// Starts a site, whose client connects at once as an embedded one does.
fn start_site(number: usize) -> [Step; 3] {
    [Step::Disconnect { client: site(number) }, Step::RestartAll, Step::Connect { client: site(number) }]
}

pub(super) fn hub(number: usize) -> String {
    format!("h{number}")
}

pub(super) fn site(number: usize) -> String {
    format!("s{number}")
}

pub(super) fn reader(name: &str, broker: String, kind: ReaderKind, topic: &str) -> Step {
    Step::StartReader { reader: name.into(), broker, kind, filter: format!("topic = '{topic}'"), from_start: false }
}

fn publish(client: String, topic: &str, count: u32, interval_ms: u32) -> Step {
    let topic = topic.into();
    Step::KeepPublishing { client, topic, mode: Mode::Durable, count, interval_ms, padding: 0, ttl_s: None }
}

pub(super) fn wait(ms: u32) -> Step {
    Step::Wait { ms: ms.into(), us: 0 }
}
