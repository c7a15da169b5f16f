//! The hubs that each leaf has had, and the streams that each core broker has heard of.

use super::reliable::ReliableEvent;
use enroute_broker::announced_run;
use enroute_types::{BrokerId, EventFrame, Time};
use std::collections::BTreeMap;

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct Hubs {
    /// The time at which a broker first heard of a stream, by that broker, the source, whether the stream is durable, and
    /// the source's incarnation.
    announced: BTreeMap<(BrokerId, BrokerId, bool, u64), Time>,
    /// The hubs of each leaf in order, each with the time at which the leaf lost it.
    leaves: BTreeMap<usize, Vec<(BrokerId, Option<Time>)>>,
    /// The start of each leaf's last path.
    attached_at: BTreeMap<usize, Time>,
}

impl Hubs {
    pub(super) fn note_announcement(&mut self, at: BrokerId, frame: &EventFrame, now: Time) {
        if let Some((source, incarnation, is_durable)) = announced_run(frame, at) {
            self.announced.entry((at, source, is_durable, incarnation)).or_insert(now);
        }
    }

    /// The time since which a core broker knows the stream and the run of an event. A durable stream includes the
    /// events of its earlier runs.
    pub(crate) fn known_since(&self, core: BrokerId, event: &ReliableEvent) -> Option<Time> {
        let id = event.id?;
        let key = |incarnation| (core, id.origin, event.is_durable, incarnation);
        let last = if event.is_durable { u64::MAX } else { id.incarnation };
        self.announced.range(key(id.incarnation)..=key(last)).map(|(_, time)| *time).min()
    }

    /// Records the core broker at the end of a leaf's new path, or the loss of its path.
    pub(crate) fn set(&mut self, leaf: usize, hub: Option<BrokerId>, now: Time) {
        let hubs = self.leaves.entry(leaf).or_default();
        if let Some((_, end)) = hubs.last_mut() {
            end.get_or_insert(now);
        }
        hubs.extend(hub.map(|hub| (hub, None)));
        self.attached_at.extend(hub.map(|_| (leaf, now)));
    }

    pub(super) fn attached_at(&self, leaf: usize) -> Option<Time> {
        self.attached_at.get(&leaf).copied()
    }

    /// The last hub that a leaf has had.
    pub(crate) fn last(&self, leaf: usize) -> Option<BrokerId> {
        self.leaves.get(&leaf)?.last().map(|(hub, _)| *hub)
    }

    /// The hubs that a leaf has had since a time.
    pub(super) fn since(&self, leaf: usize, time: Time) -> impl Iterator<Item = BrokerId> {
        let hubs = self.leaves.get(&leaf).into_iter().flatten();
        hubs.filter(move |(_, end)| end.is_none_or(|end| time <= end)).map(|(hub, _)| *hub)
    }
}
