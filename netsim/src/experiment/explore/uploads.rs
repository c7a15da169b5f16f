//! [Small logs](super::small_logs) in the general schedules and in those with archives.
//!
//! Their consumers rarely acknowledge, so a log that is full under `refuse` would keep the network from converging. A
//! site therefore has a small disk throughout, and a size limit only during a strain.

use super::schedule::ScheduleBuilder;
use super::small_logs::{Limit, Site, SmallLogs, Strain};
use crate::scenario::Step;
use crate::{ClientPlan, LeafPlan, pick};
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

/// The small logs of a schedule.
pub(super) struct Uploads {
    logs: SmallLogs,
    /// Each site with its limit between the strains.
    sites: Vec<(Site, Limit)>,
    /// The clients at core brokers that subscribe to the sites' events.
    consumers: Vec<String>,
    strains: Vec<Strain>,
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
        (!sites.is_empty()).then_some(Uploads { logs, sites, consumers, strains })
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
    }

    /// Occasionally lets a site publish while a core broker cannot store.
    pub(super) fn strain_upload(&mut self) {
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
}
