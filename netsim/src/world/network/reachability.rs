//! Follows which brokers the oracle expects to reach each other, and which hub each leaf is below.
//!
//! A record looks only at the links that have changed since the last one, so that a site costs the same in any fleet.

use super::Network;
use super::link::{Connection, End, EndState};
use enroute_types::Time;
use std::collections::{BTreeMap, BTreeSet};

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct Reachability {
    /// The links whose connections have changed since the last record.
    changed: BTreeSet<usize>,
    /// The links with a connection that is too young to be trusted, by the time at which it came up.
    young: BTreeSet<(Time, usize)>,
    /// The hub of each leaf at the last record, and the time of that record.
    hubs: BTreeMap<usize, usize>,
    recorded_at: Time,
    /// The last time at which each leaf was seen below each hub that it has left.
    last_below: BTreeMap<[usize; 2], Time>,
}

impl Connection {
    fn up_at(&self) -> Time {
        self.ends[0].up_at.max(self.ends[1].up_at)
    }

    fn is_whole(&self) -> bool {
        let is_held = |end: &End| matches!(end.state, EndState::Up | EndState::Closed) && !end.has_dismissed_leaf;
        self.broken.is_none() && self.ends.iter().all(is_held)
    }
}

impl Network {
    /// Notes that a connection over a link has come up, broken or closed, for the next record.
    pub(crate) fn note_change(&mut self, edge: usize) {
        self.reachability.changed.insert(edge);
    }

    /// Records which brokers the oracle expects to reach each other. A reliable link stays so when a second connection
    /// replaces the first.
    pub(crate) fn record_reachability(&mut self, now: Time) {
        let mut changed = std::mem::take(&mut self.reachability.changed);
        self.record_hubs(&changed, now);
        while let Some(&(up_at, edge)) = self.reachability.young.first()
            && self.is_old(up_at, now)
        {
            self.reachability.young.pop_first();
            changed.insert(edge);
        }
        let mut is_current = self.paths.has_record();
        for edge in changed {
            let is_trusted = self.review(edge, now);
            if std::mem::replace(&mut self.edges[edge].is_trusted, is_trusted) != is_trusted {
                is_current = is_current && self.move_leaf(edge, now);
            }
        }
        if !is_current {
            let links = self.edges.iter().filter(|edge| edge.is_trusted).map(|edge| edge.hosts);
            self.paths.record(now, self.brokers, links);
        }
    }

    fn is_old(&self, up_at: Time, now: Time) -> bool {
        now.since(up_at.max(self.stalled_until)) >= self.propagation_time()
    }

    /// Whether a link can be trusted now. If only its age is lacking, a later record reviews it again.
    fn review(&mut self, edge: usize, now: Time) -> bool {
        let whole = self.connections_over(edge).filter(|(_, connection)| connection.is_whole());
        let Some(up_at) = whole.map(|(_, connection)| connection.up_at()).min() else { return false };
        let is_trusted = self.edges[edge].is_trusted || self.is_old(up_at, now);
        if !is_trusted {
            self.reachability.young.insert((up_at, edge));
        }
        is_trusted
    }

    /// Records the change of an uplink that is the only trusted link of its leaf, and returns whether it is one.
    fn move_leaf(&mut self, edge: usize, now: Time) -> bool {
        let [leaf, parent] = self.edges[edge].hosts;
        let is_alone = || self.edges_at[leaf].iter().all(|other| *other == edge || !self.edges[*other].is_trusted);
        // A component has the number of its first broker, which the move must not change.
        let part = self.paths.part(parent);
        let can_move = self.edges[edge].uplink && part < leaf && is_alone();
        if can_move {
            self.paths.record_move(now, leaf, if self.edges[edge].is_trusted { part } else { leaf });
        }
        can_move
    }

    fn record_hubs(&mut self, changed: &BTreeSet<usize>, now: Time) {
        let uplinks = changed.iter().map(|edge| &self.edges[*edge]).filter(|edge| edge.uplink);
        for leaf in BTreeSet::from_iter(uplinks.flat_map(|edge| self.leaves_below(edge.hosts[0]))) {
            let hub = self.chain(leaf).pop().filter(|it| !self.is_leaf(*it));
            let Reachability { hubs, recorded_at, last_below, .. } = &mut self.reachability;
            last_below.extend(hubs.remove(&leaf).map(|earlier| ([leaf, earlier], *recorded_at)));
            hubs.extend(hub.map(|hub| (leaf, hub)));
        }
        self.reachability.recorded_at = now;
    }

    /// Whether a leaf is below a core broker, and has been below no other since a time.
    pub(crate) fn is_only_below(&self, leaf: usize, hub: usize, since: Time) -> bool {
        let Reachability { hubs, recorded_at, last_below, .. } = &self.reachability;
        let earlier = last_below.range([leaf, 0]..=[leaf, usize::MAX]).map(|([_, other], at)| (other, at));
        let mut seen = earlier.chain(hubs.get(&leaf).map(|last| (last, recorded_at)));
        self.chain(leaf).last() == Some(&hub) && !self.is_leaf(hub) && seen.all(|(it, at)| *it == hub || *at < since)
    }
}
