//! The ordinary schedules with [small logs](crate::experiment::explore::small_logs).
//!
//! No oracle has an excuse here either, so they have only the readers that a leaf must wait for: stored subscriptions
//! at core brokers, which all core brokers know before the first event.

use super::{Draft, FILTERS, Feature, SETTLE};
use crate::experiment::explore::slow_links::one_of;
use crate::experiment::explore::small_logs::{Site, SmallLogs, Strain};
use crate::scenario::Step;
use crate::{ClientPlan, LeafPlan, ReaderKind, pick, seeded};
use enroute_broker::RetentionPolicy::{Evict, Refuse};
use rand::RngExt;

/// The share of the schedules with small logs, among those with leaves.
const SHARE: f64 = 0.25;
/// All filters but the first match it.
const EVENT: &str = r#"{"topic":"t/1"}"#;
/// No filter matches it.
const UNWANTED_EVENT: &str = r#"{"topic":"unwanted"}"#;
/// The share of the actions in which a site publishes that event while a core broker is down.
const UNWANTED_SHARE: f64 = 0.04;
/// A reader stops at the refusal of a failed disk, and a reset is no ordinary fault.
const STRAINS: [Strain; 3] = [Strain::StalledDisk, Strain::Absence, Strain::BriefConnections];
/// The share of the actions that are strains.
const STRAIN_SHARE: f64 = 0.08;

/// The small logs of a schedule.
pub(super) struct Uploads {
    logs: SmallLogs,
    sites: Vec<Site>,
    /// The core brokers whose logs are small too.
    small_hubs: Vec<String>,
    /// The generator of the absences with unwanted events, and the sites as they publish those.
    absences: SmallLogs,
    unwanted_sites: Vec<Site>,
}

impl Uploads {
    /// Draws the small logs of a schedule, and removes the features that do not suit them.
    pub(super) fn draw(
        seed: u64,
        core: &[String],
        leaves: &[LeafPlan],
        clients: &[ClientPlan],
        features: &mut Vec<Feature>,
    ) -> Option<Uploads> {
        let mut logs = SmallLogs::draw(seed, "explored ordinary small logs", SHARE)?;
        let first = pick(&mut logs.random, leaves)?;
        let small = leaves.iter().filter(|leaf| leaf.name == first.name || logs.random.random_bool(0.6));
        let sites: Vec<Site> = small.filter_map(|leaf| Site::of(leaf, clients, EVENT)).collect();
        let unwanted_sites = sites.iter().filter_map(|site| Site::of(&site.leaf, clients, UNWANTED_EVENT)).collect();
        let absences = SmallLogs { random: seeded(seed, "explored ordinary absent homes") };
        let small_hubs = core.iter().filter(|_| logs.random.random_bool(0.4)).cloned().collect();
        features.retain(|it| it.suits_small_logs());
        Some(Uploads { logs, sites, small_hubs, absences, unwanted_sites })
    }
}

impl Feature {
    fn suits_small_logs(self) -> bool {
        match self {
            // These read the past, or read at leaves, and so may find that events are gone.
            Feature::Reader(_) | Feature::Groups | Feature::Sets | Feature::Sessions | Feature::Seeks => false,
            // A reliable event does not wait for a full hub.
            Feature::Reliable => false,
            Feature::Retained
            | Feature::TimeToLive
            | Feature::Archives
            | Feature::Stops
            | Feature::Crashes
            | Feature::Cuts
            | Feature::Failovers
            | Feature::Suspends
            | Feature::WrongClocks => true,
        }
    }
}

impl Draft {
    /// Sets the limits, and starts the readers.
    pub(super) fn begin_uploads(&mut self) {
        let has_archives = self.has(Feature::Archives);
        let Some(Uploads { logs, sites, small_hubs, .. }) = &mut self.uploads else { return };
        let core = &self.brokers[..self.core_brokers];
        // Under `evict`, a leaf does not wait for an absent home.
        let policies: &[_] = if core.len() == 1 { &[Refuse, Evict] } else { &[Refuse] };
        for site in sites.iter() {
            let limit = if logs.random.random_bool(0.5) { logs.size_limit() } else { logs.disk_limit(policies) };
            self.steps.push(limit.at(&site.leaf.name));
        }
        self.steps.extend(small_hubs.iter().map(|hub| logs.size_limit().at(hub)));
        let mut homes: Vec<String> = (0..2).filter_map(|_| pick(&mut logs.random, core)).collect();
        // A leaf does not wait for an absent archive as it does for a home, and that hub would count a loss.
        if has_archives {
            homes = core.to_vec();
        }
        // A leaf keeps its own events for its own subscriptions, but those of other brokers are not kept for them.
        if let ([site], []) = (&sites[..], &small_hubs[..]) {
            homes.push(site.leaf.name.clone());
        }
        for broker in homes {
            let reader = format!("r{}", self.readers.len());
            let kind = one_of(&mut logs.random, &[ReaderKind::Durable, ReaderKind::Durable, ReaderKind::Table]);
            let filter = one_of(&mut logs.random, &["topic LIKE 't/%'", FILTERS[1], FILTERS[2]]).into();
            self.readers.push((reader.clone(), kind));
            self.steps.push(Step::StartReader { reader, broker, kind, filter, from_start: false });
        }
        self.steps.push(SETTLE);
    }

    /// Whether a broker may publish. A core broker deletes what another has received but not yet committed, so one with
    /// a small log publishes only if it is alone.
    pub(super) fn may_publish(&self, broker: &str) -> bool {
        self.core_brokers == 1 || self.uploads.as_ref().is_none_or(|it| it.small_hubs.iter().all(|hub| hub != broker))
    }

    /// Sometimes lets a site publish while a core broker cannot store. A small hub fills whenever its reader is away.
    pub(super) fn strain_upload(&mut self) {
        let Some(Uploads { logs, sites, absences, unwanted_sites, .. }) = &mut self.uploads else { return };
        let core = &self.brokers[..self.core_brokers];
        let draw = |logs: &mut SmallLogs, sites: &[Site], share, strains: &[Strain]| {
            let site = pick(&mut logs.random, sites).filter(|_| logs.random.random_bool(share))?;
            Some((logs.strain(strains, &site, core), site))
        };
        let strain = draw(logs, sites, STRAIN_SHARE, &STRAINS);
        let absence = draw(absences, unwanted_sites, UNWANTED_SHARE, &[Strain::Absence]);
        for (steps, site) in strain.into_iter().chain(absence) {
            if !site.uplinks().any(|link| self.is_cut_for_good(&link)) {
                self.steps.extend(steps);
            }
        }
    }
}
