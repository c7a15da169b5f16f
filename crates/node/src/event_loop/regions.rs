//! Counts the bytes on the links to other regions.

use super::EventLoop;
use crate::endpoints::activity::LinkBytes;
use crate::endpoints::link::Link;
use enroute_types::RegionStatus;
use enroute_wire::placement_of;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most regions that are counted. Their names come from other brokers.
const MAX_REGIONS: usize = 1_024;

/// The sent and received bytes for each region.
#[derive(Clone, Default)]
pub(super) struct RegionBytes(BTreeMap<Arc<str>, LinkBytes>);

impl RegionBytes {
    fn add(&mut self, region: Arc<str>, link: &Link) {
        if self.0.len() < MAX_REGIONS || self.0.contains_key(&region) {
            let total = self.0.entry(region).or_default();
            *total = *total + link.own_bytes();
        }
    }
}

impl EventLoop {
    /// The neighbour's region, unless it has none or the same as this broker.
    fn region_beyond(&self, link: &Link) -> Option<Arc<str>> {
        let region = placement_of(self.broker.link_state(link.neighbour.broker)?)?.region?;
        (self.context.local.placement.region.as_ref() != Some(&region)).then_some(region)
    }

    /// Keeps the bytes of a link that has ended.
    pub(super) fn count_region_bytes(&mut self, link: &Link) {
        if let Some(region) = self.region_beyond(link) {
            self.region_bytes.add(region, link);
        }
    }

    /// Completes the core's status.
    pub(super) fn add_region_bytes(&self, regions: &mut [RegionStatus]) {
        let mut all = self.region_bytes.clone();
        for link in self.links.values().chain(self.closing.values()) {
            self.region_beyond(link).into_iter().for_each(|region| all.add(region, link));
        }
        for region in regions {
            let bytes = all.0.get(&*region.name).copied().unwrap_or_default();
            region.sent_bytes = bytes.sent;
            region.received_bytes = bytes.received;
        }
    }
}
