//! The sites' health as the driver reports it, and the changed entries that it has not read yet. Neither is stored.

use crate::context::Context;
use crate::envelope::RosterEntry;
use crate::journal::Journal;
use crate::{BrokerId, FleetBroker};
use enroute_types::SiteReport;
use std::collections::{BTreeMap, BTreeSet};

/// See [`Membership::Reported`](crate::Membership::Reported).
#[derive(Debug)]
pub(super) struct Reported {
    pub(super) hub: Option<BrokerId>,
    pub(super) report: SiteReport,
    pub(super) has_pending_hubs: bool,
}

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct Reports {
    by_leaf: BTreeMap<BrokerId, Reported>,
    /// `None` stands for all brokers.
    changed: Option<BTreeSet<BrokerId>>,
}

impl Reports {
    pub(super) fn put(&mut self, leaf: BrokerId, reported: Reported) {
        self.by_leaf.insert(leaf, reported);
    }

    /// Adds a leaf's report to its description, unless the leaf has since moved to a hub that passes on none.
    pub(super) fn add_to(&self, entry: &RosterEntry, broker: &mut FleetBroker) {
        let Some(reported) = self.by_leaf.get(&entry.id) else { return };
        broker.has_pending_hubs = reported.has_pending_hubs;
        if reported.hub == Some(entry.hub) {
            broker.report = reported.report.clone();
        }
    }

    pub(super) fn has_problems(&self, leaf: BrokerId) -> bool {
        self.by_leaf.get(&leaf).is_some_and(|it| !it.report.problems.is_empty())
    }

    pub(super) fn note_changed(&mut self, broker: BrokerId, cx: &Context) {
        self.changed.take_if(|changed| changed.insert(broker) && changed.len() > cx.config.brokers);
    }

    /// Notes that a hub has come or gone, which changes the state of its sites without an entry.
    pub(crate) fn note_all_changed(&mut self) {
        self.changed = None;
    }

    pub(crate) fn take_changed(&mut self, journal: &Journal) -> BTreeSet<BrokerId> {
        self.changed.replace(BTreeSet::new()).unwrap_or_else(|| journal.ledger().roster.keys().copied().collect())
    }
}
