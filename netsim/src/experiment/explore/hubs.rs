//! Schedules with four to eight hubs in regions. They have the faults of those with archives. Before and after these,
//! a calm period counts the copies on the links.

use crate::scenario::Step;
use crate::{ClientPlan, LinkPlan, Random, Scenario, seeded};
use enroute_types::Mode;
use rand::RngExt;
use std::collections::BTreeMap;

/// The client whose events are counted. No other step uses it.
const CLIENT: &str = "counted";
const COUNTED_EVENTS: u64 = 20;
/// This outlasts two comparisons of the hubs' positions.
const COMPARISONS_MS: u64 = 25_000;

/// The size of a network.
pub(super) struct Regions {
    hubs: usize,
    regions: usize,
    pub(super) leaves: usize,
}

impl Regions {
    pub(super) fn draw(seed: u64) -> Regions {
        let mut random = seeded(seed, "explored regions");
        let hubs = random.random_range(4..=8);
        let regions = random.random_range(2..=hubs.min(4));
        Regions { hubs, regions, leaves: random.random_range(2..=4) }
    }

    pub(super) fn brokers(&self) -> usize {
        self.hubs + self.leaves
    }

    fn members<'a>(&self, hubs: &'a [String]) -> Vec<Vec<&'a String>> {
        (0..self.regions).map(|region| hubs.iter().skip(region).step_by(self.regions).collect()).collect()
    }

    /// Links all hubs of a region, and gives two regions one or two links.
    pub(super) fn links(&self, hubs: &[String], random: &mut Random) -> Vec<LinkPlan> {
        let regions = self.members(hubs);
        let mut links = Vec::new();
        for (number, members) in regions.iter().enumerate() {
            for (place, hub) in members.iter().enumerate() {
                links.extend(members[..place].iter().map(|other| [*other, *hub]));
            }
            for others in &regions[..number] {
                for _ in 0..2 {
                    let link = [others, members].map(|hubs| hubs[random.random_range(0..hubs.len())]);
                    links.extend((!links.contains(&link)).then_some(link));
                }
            }
        }
        links.into_iter().map(|ends| ends.map(String::clone).into()).collect()
    }

    /// Adds the regions and the calm periods to a schedule.
    pub(super) fn place(&self, mut scenario: Scenario) -> Scenario {
        let hubs = scenario.topology.names.clone();
        let named =
            |(number, members): (usize, Vec<&String>)| (format!("r{number}"), members.into_iter().cloned().collect());
        let regions = BTreeMap::from_iter(self.members(&hubs).into_iter().enumerate().map(named));
        scenario.name = format!("hubs with seed {}", scenario.seed);
        scenario.links.self_dials = false;
        let broker = scenario.leaf_plans[0].name.clone();
        let [subscribe, advertise] = Default::default();
        scenario.clients.push(ClientPlan { name: CLIENT.into(), broker, subscribe, advertise });
        let choose_links = Step::ChooseLinks {
            regions,
            split: 0,
            between_us: 20_000,
            firewalled: Vec::new(),
            fixed: hubs,
            min_links: 3,
            max_links: 8,
        };
        let start = scenario.steps.iter().take_while(|step| matches!(step, Step::SetArchive { .. })).count();
        scenario.steps.splice(start..start, calm_period());
        scenario.steps.insert(0, choose_links);
        // The queue groups have ended by then. Each would get a copy of its own.
        scenario.steps.extend(calm_period());
        scenario
    }
}

fn calm_period() -> Vec<Step> {
    let settle = Step::Settle { within_ms: Some(150_000) };
    let wait = Step::Wait { ms: COMPARISONS_MS, us: 0 };
    let publish = |count| Step::Publish {
        client: Some(CLIENT.into()),
        event: Some(r#"{"counted":1}"#.into()),
        mode: Mode::Durable,
        count,
        gap_us: 50_000,
    };
    // The first event begins the stream, which each reader fetches by itself.
    let mut steps = vec![settle.clone(), publish(1), wait.clone(), settle.clone()];
    steps.extend([publish(COUNTED_EVENTS), wait, settle, Step::CheckRegions { idle_ms: 0 }]);
    steps
}
