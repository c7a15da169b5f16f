//! [Small logs](super::small_logs) in the general schedules and in those with archives.
//!
//! Their consumers rarely acknowledge, so a log that is full under `refuse` would keep the network from converging. A
//! site therefore has a small disk throughout, and a size limit only during a strain.

use super::schedule::{ScheduleBuilder, broker_of};
use super::slow_links::one_of;
use super::small_logs::{Limit, Site, SmallLogs, Strain};
use crate::scenario::Step;
use crate::{ClientPlan, LeafPlan, Random, pick, seeded};
use enroute_broker::RetentionPolicy::{Evict, Refuse};
use rand::RngExt;

/// The share of the schedules with small logs, among those with leaves and durable events.
const SHARE: f64 = 0.4;
/// About one action in this many is a strain.
const STRAIN_RATIO: u32 = 100;
/// The durable subscription that some core brokers have for the events of strains.
const NAME: &str = "u";
const FILTER: &str = "upload = 1";
const EVENT: &str = r#"{"a":1,"upload":1}"#;
/// The share of those schedules that begin with the absence of a home. Amid other faults, its filters are often unknown.
const FIRST_ABSENCE_SHARE: f64 = 0.75;
/// About one action in this many is a further absence.
const ABSENCE_RATIO: u32 = 250;
/// The event that a site publishes then, and the filters of that home which do and do not match it.
const ABSENCE_EVENT: &str = r#"{"upload":2}"#;
const MATCHING_FILTER: &str = "upload >= 2";
const UNRELATED_FILTER: &str = "upload = 3";
/// A subscription is confirmed within this time, even at a broker that is cut off.
const CONFIRMATION_MS: u64 = 6_000;

/// The small logs of a schedule.
pub(super) struct Uploads {
    logs: SmallLogs,
    /// Each site with its limit between the strains.
    sites: Vec<(Site, Limit)>,
    /// The clients at core brokers that subscribe to the sites' events.
    consumers: Vec<String>,
    strains: Vec<Strain>,
    /// The generator of the absences of homes, and the sites as they publish during those.
    absences: Random,
    absence_sites: Vec<Site>,
}

impl Uploads {
    pub(super) fn draw(seed: u64, leaves: &[LeafPlan], clients: &[ClientPlan], has_resets: bool) -> Option<Uploads> {
        let mut logs = SmallLogs::draw(seed, "explored small logs", SHARE)?;
        let sites = leaves.iter().filter_map(|leaf| Site::of(leaf, clients, EVENT));
        let sites: Vec<_> = sites.map(|site| (site, logs.disk_limit(&[Refuse, Refuse, Evict]))).collect();
        let at_core = clients.iter().filter(|client| leaves.iter().all(|leaf| leaf.name != client.broker));
        let at_core: Vec<String> = at_core.map(|client| client.name.clone()).collect();
        let consumers = (0..2).filter_map(|_| pick(&mut logs.random, &at_core)).collect();
        let mut strains =
            vec![Strain::FullLog, Strain::StalledDisk, Strain::FailedDisk, Strain::Absence, Strain::BriefConnections];
        strains.extend(has_resets.then_some(Strain::Reset));
        let absences = seeded(seed, "explored absent homes");
        let absence_sites = leaves.iter().filter_map(|leaf| Site::of(leaf, clients, ABSENCE_EVENT)).collect();
        (!sites.is_empty()).then_some(Uploads { logs, sites, consumers, strains, absences, absence_sites })
    }
}

impl ScheduleBuilder {
    /// Gives the sites their limits, and creates the subscriptions to their events.
    pub(super) fn begin_uploads(&mut self) {
        self.uploads.take_if(|_| self.durable == 0);
        let Some(Uploads { sites, consumers, .. }) = &self.uploads else { return };
        self.steps.extend(sites.iter().map(|(site, limit)| limit.at(&site.leaf.name)));
        for client in consumers.iter().cloned() {
            self.steps.push(Step::SubscribeDurably {
                client,
                name: NAME.into(),
                filter: Some(FILTER.into()),
                shared: false,
            });
        }
        self.remove_home(|random| random.random_bool(FIRST_ABSENCE_SHARE));
    }

    /// Occasionally lets a site publish while a core broker cannot store.
    pub(super) fn strain_upload(&mut self) {
        self.remove_home(|random| random.random_ratio(1, ABSENCE_RATIO));
        let Some(Uploads { logs, sites, strains, .. }) = &mut self.uploads else { return };
        if self.fault_percent == 0 || !logs.random.random_ratio(1, STRAIN_RATIO) {
            return;
        }
        let Some((site, limit)) = pick(&mut logs.random, sites) else { return };
        let leaf = &site.leaf.name;
        let has_size_limit = logs.random.random_bool(0.5);
        if has_size_limit {
            self.steps.extend([logs.size_limit().at(leaf), Step::Wait { ms: 1_000, us: 0 }]);
        }
        self.steps.extend(logs.strain(strains, &site, &self.brokers[..self.core]));
        if has_size_limit {
            self.steps.push(limit.at(leaf));
        }
    }

    /// Occasionally lets a site publish while a home is away, whose subscription may or may not match the events. A home
    /// that is only cut off may widen that subscription meanwhile, or create another.
    fn remove_home(&mut self, is_drawn: impl FnOnce(&mut Random) -> bool) {
        let Some(Uploads { consumers, absences: random, absence_sites, .. }) = &mut self.uploads else { return };
        if self.fault_percent == 0 || !is_drawn(random) {
            return;
        }
        let Some(site) = pick(random, absence_sites) else { return };
        let mut homes = consumers.clone();
        // A site that loses its own hub mostly has to wait.
        homes.retain(|client| site.leaf.uplinks.first() != Some(&broker_of(client)));
        let Some(client) = pick(random, &homes).or_else(|| pick(random, consumers)) else { return };
        let broker = broker_of(&client);
        let subscribe = |name: &str, filter: &str| Step::SubscribeDurably {
            client: client.clone(),
            name: name.into(),
            filter: Some(filter.into()),
            shared: false,
        };
        let wait = |ms| Step::Wait { ms, us: 0 };
        let core = &self.brokers[..self.core];
        let is_core_link = |link: &&[String; 2]| link.contains(&broker) && link.iter().all(|end| core.contains(end));
        let links: Vec<_> = self.links.iter().filter(is_core_link).cloned().collect();
        let filter = one_of(random, &[UNRELATED_FILTER, UNRELATED_FILTER, MATCHING_FILTER]);
        self.steps.extend([wait(CONFIRMATION_MS), subscribe("v", filter)]);
        // The hub learns only the filters that overlap its scope.
        self.steps.extend(site.burst());
        self.steps.push(wait(CONFIRMATION_MS));
        match random.random_range(0..4) {
            0 => self.steps.push(Step::Crash { broker: broker.clone() }),
            1 => self.steps.push(Step::Stop { broker: broker.clone() }),
            _ => {
                self.steps.extend(links.iter().cloned().map(|link| Step::Cut { link }));
                let name = one_of(random, &[None, Some("v"), Some("v"), Some("n"), Some("n")]);
                self.steps.extend(name.map(|name| subscribe(name, MATCHING_FILTER)));
            }
        }
        self.steps.push(wait(one_of(random, &[1_000, CONFIRMATION_MS, CONFIRMATION_MS + self.grace_ms])));
        for _ in 0..2 {
            self.steps.extend(site.burst());
        }
        // The longer wait empties the hub's cache of the events.
        self.steps.push(wait(one_of(random, &[2_000, 25_000])));
        self.steps.extend(links.into_iter().map(|link| Step::Heal { link }));
        self.steps.push(Step::Restart { broker });
    }
}
