//! The regions that have no reachable broker. A broker's region is remembered after its link state has expired.

use super::Router;
use crate::BrokerId;
use crate::context::Context;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// An unreachable core broker that has a region.
#[derive(Clone, Debug)]
pub(crate) struct AbsentBroker {
    pub(crate) id: BrokerId,
    region: Arc<str>,
    /// Whether it had begun an orderly stop. If a whole region stops at once, its goodbye may find no route.
    pub(crate) has_left: bool,
}

impl Router {
    /// The known brokers of each region that has no reachable one.
    pub(crate) fn absent_regions(&self, cx: &Context) -> BTreeMap<Arc<str>, Vec<AbsentBroker>> {
        let reachable = self.topology.reachable().chain([cx.identity.id]);
        let present: BTreeSet<_> = reachable.filter_map(|id| self.placement(id, cx).region.as_ref()).collect();
        let unreachable = self.topology.brokers().filter(|id| self.topology.route(*id).is_none());
        let absent =
            unreachable.filter_map(|id| self.as_absent(id, cx)).chain(self.surcharges.purged.values().cloned());
        let mut regions: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for broker in absent.filter(|broker| !present.contains(&broker.region)) {
            regions.entry(broker.region.clone()).or_default().push(broker);
        }
        regions
    }

    fn as_absent(&self, id: BrokerId, cx: &Context) -> Option<AbsentBroker> {
        Some(AbsentBroker { id, region: self.placement(id, cx).region.clone()?, has_left: self.has_left(id) })
    }

    /// Keeps the region of a broker whose link state is about to be purged.
    pub(super) fn remember_region(&mut self, id: BrokerId, cx: &Context) {
        let Some(broker) = self.as_absent(id, cx) else { return };
        if self.surcharges.purged.len() >= cx.config.brokers {
            self.surcharges.purged.pop_first();
        }
        self.surcharges.purged.insert(id, broker);
    }

    pub(crate) fn forget_region(&mut self, id: BrokerId) {
        self.surcharges.purged.remove(&id);
    }
}
