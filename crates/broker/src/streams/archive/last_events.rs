//! The age of each leaf's last event in the archive, for the operator. Only memory has it.

use super::Item;
use crate::context::Context;
use crate::journal::Journal;
use crate::{BrokerId, Time};
use std::collections::BTreeMap;
use std::time::Duration;

/// For each leaf, the running time at which its last event was stored, and the age that it had then.
#[derive(Debug, Default)]
pub(crate) struct LastEvents(BTreeMap<BrokerId, (Time, Duration)>);

impl LastEvents {
    /// After a restart, the last entry of a leaf is used instead of its last event.
    pub(super) fn open(journal: &Journal, cx: &Context) -> LastEvents {
        let ages = journal
            .archive()
            .heads
            .iter()
            .map(|(leaf, head)| (*leaf, (cx.uptime(), journal.age_with_downtime(head.last, head.stored, cx))));
        LastEvents(ages.collect())
    }

    pub(super) fn note(&mut self, item: &Item) {
        if item.event.is_some() {
            self.0.insert(item.entry.source, (item.stored, item.entry.age.total()));
        }
    }

    pub(crate) fn age_of(&self, leaf: BrokerId, cx: &Context) -> Option<Duration> {
        self.0.get(&leaf).map(|(stored, age)| age.saturating_add(cx.uptime().since(*stored)))
    }
}
