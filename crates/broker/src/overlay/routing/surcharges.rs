//! The costs that regions and configured peers add to a link. They change only a link state, so all releases compute
//! the same routes from them.
//!
//! 1. A link that leaves a region costs [`CROSSING`] more. Routes therefore stay within a region, and take the direct
//!    link to another one instead of passing through a third.
//! 2. Of the links between two regions, the cheapest is **active**. Every other one is a **standby**, and costs
//!    [`STANDBY`] more, which exceeds any detour to the active link. Each end compares its own link with the costs that
//!    the others are listed at. The cheapest link finds none that is lower, and all others find that one.
//! 3. A configured peer can have a **fixed cost**, which replaces a lower measured one.
//! 4. Only one end lists these costs. Routes use the higher cost of the two ends, and timeouts the lower one, which
//!    is the measured round trip. If both ends have a reason, the one with the lower cost or else the higher id yields.
//! 5. A [leaving](super::departure) broker lists these costs itself, so the other end yields. Its active link stays
//!    active until it has gone, because a cheaper standby would change the routes of its own events.
//!
//! All of them are far below [`LONG_WAY`], so they never draw traffic through a restricted broker.

use super::departure::LEAVING;
use super::links::{LONG_WAY, Link};
use super::{AbsentBroker, Router};
use crate::context::Context;
use crate::{BrokerId, LinkId, Placement, RegionStatus};
use enroute_collections::Order;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) const CROSSING: u32 = 256;
const STANDBY: u32 = 1_024;

/// The highest fixed cost.
pub const MAX_FIXED_COST: u32 = 10_000;

const UNPLACED: &Placement = &Placement { region: None, has_fixed_links: false };

/// The part of a link's cost that is not measured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Surcharge {
    fixed: u32,
    added: u32,
}

impl Surcharge {
    pub(super) fn on(self, measured: u32) -> u32 {
        measured.max(self.fixed).saturating_add(self.added)
    }
}

/// The order of the links between two regions: the cost, and then the ends in ascending order.
type Rank = (u64, [BrokerId; 2]);

fn rank(cost: u64, a: BrokerId, b: BrokerId) -> Rank {
    (cost, [a.min(b), a.max(b)])
}

/// The facts from which the surcharges follow.
#[derive(Debug, Default)]
pub(super) struct Surcharges {
    /// The placements of other brokers, unless they are the default.
    placements: BTreeMap<BrokerId, Placement>,
    /// The brokers with a region whose link states have expired. They affect no cost.
    pub(super) purged: BTreeMap<BrokerId, AbsentBroker>,
    /// The other brokers of this broker's region.
    own_region: BTreeSet<BrokerId>,
    /// The other regions to which this broker has a link.
    adjacent: BTreeSet<Arc<str>>,
    fixed_costs: BTreeMap<BrokerId, u32>,
    /// Whether any of those, or a link that they concern, has changed.
    is_stale: bool,
}

impl Surcharges {
    #[inline]
    pub(super) fn is_stale(&self) -> bool {
        self.is_stale
    }

    pub(super) fn mark_stale(&mut self) {
        self.is_stale = true;
    }

    pub(super) fn forget(&mut self, broker: BrokerId) {
        self.placements.remove(&broker);
        self.own_region.remove(&broker);
    }
}

impl Router {
    /// The placement of any core broker, including this one.
    pub(crate) fn placement<'a>(&'a self, broker: BrokerId, cx: &'a Context) -> &'a Placement {
        match broker == cx.identity.id {
            true => &cx.config.placement,
            false => self.surcharges.placements.get(&broker).unwrap_or(UNPLACED),
        }
    }

    /// Records the placement that has come with another broker's new link state.
    pub(crate) fn place(&mut self, broker: BrokerId, placement: Placement, cx: &Context) {
        self.forget_region(broker);
        let own = &cx.config.placement.region;
        let known = &mut self.surcharges;
        let was_near = known.own_region.contains(&broker);
        known.forget(broker);
        let is_near = own.is_some() && placement.region == *own;
        let is_adjacent = placement.region.as_ref().is_some_and(|region| known.adjacent.contains(region));
        let is_neighbour = (own.is_some() || !known.fixed_costs.is_empty()) && self.links.to(broker).is_some();
        known.is_stale |= was_near || is_near || is_adjacent || is_neighbour;
        known.own_region.extend(is_near.then_some(broker));
        if placement != *UNPLACED {
            known.placements.insert(broker, placement);
        }
    }

    pub(crate) fn set_fixed_costs(&mut self, costs: BTreeMap<BrokerId, u32>) {
        self.surcharges.fixed_costs = costs;
        self.links_changed();
    }

    /// Notes brokers that have become reachable or unreachable. The link states of the latter still list their links.
    pub(super) fn note_reachability(&mut self, mut brokers: impl Iterator<Item = BrokerId>) {
        self.surcharges.is_stale |= brokers.any(|broker| self.surcharges.own_region.contains(&broker));
    }

    /// The links from this broker's region to each other one, with the active link first.
    fn crossings<'a>(&'a self, cx: &'a Context) -> BTreeMap<&'a str, Vec<Rank>> {
        let reachable = self.surcharges.own_region.iter().filter(|broker| self.topology.route(**broker).is_some());
        let mut crossings: BTreeMap<&str, Vec<Rank>> = BTreeMap::new();
        for &inside in reachable.chain([&cx.identity.id]) {
            for (outside, cost) in self.topology.links_of(inside) {
                let placement = self.placement(outside, cx);
                if let Some(region) =
                    placement.region.as_ref().filter(|_| placement.is_apart_from(&cx.config.placement))
                {
                    crossings.entry(region).or_default().push(rank(cost, inside, outside));
                }
            }
        }
        for links in crossings.values_mut() {
            links.order();
        }
        crossings
    }

    /// The status of the reachable regions, without the bytes, which only the driver knows.
    pub(crate) fn regions(&self, cx: &Context) -> Vec<RegionStatus> {
        let me = cx.identity.id;
        let crossings = self.crossings(cx);
        let reachable = self.surcharges.placements.keys().filter(|broker| self.topology.route(**broker).is_some());
        let mut regions: BTreeMap<&str, RegionStatus> = BTreeMap::new();
        for &broker in [&me].into_iter().chain(reachable) {
            if let Some(name) = &self.placement(broker, cx).region {
                let region = regions.entry(name).or_default();
                region.is_own |= broker == me;
                region.brokers.push(broker.to_string());
            }
        }
        for (name, region) in &mut regions {
            region.name = (*name).to_owned();
            if let Some([(_, [a, b]), standbys @ ..]) = crossings.get(name).map(Vec::as_slice) {
                let is_inside = self.placement(*a, cx).region == cx.config.placement.region;
                region.active_link = Some(if is_inside { [a, b] } else { [b, a] }.map(BrokerId::to_string));
                region.standby_links = standbys.len() as u64;
            }
        }
        regions.into_values().collect()
    }

    /// Updates the surcharges of the links if that may be necessary. Returns whether that of a listed link has changed.
    pub(super) fn update_surcharges(&mut self, cx: &Context) -> bool {
        if !std::mem::take(&mut self.surcharges.is_stale) {
            return false;
        }
        let me = cx.identity.id;
        let own = &cx.config.placement;
        let apart = self.links.neighbours().map(|it| self.placement(it, cx)).filter(|it| it.is_apart_from(own));
        self.surcharges.adjacent = apart.filter_map(|it| it.region.clone()).collect();
        let crossings = if self.surcharges.adjacent.is_empty() { BTreeMap::new() } else { self.crossings(cx) };
        let surcharge = |(id, link): (LinkId, &Link)| {
            let neighbour = link.neighbour.broker;
            let region = &self.placement(neighbour, cx).region;
            let to_region = region.as_deref().and_then(|region| crossings.get(region)).into_iter().flatten();
            let rivals = to_region.filter(|(_, ends)| *ends != rank(0, me, neighbour).1);
            let rival = rivals.map(|&(cost, ends)| (cost % u64::from(LEAVING), ends)).min();
            let surcharge = self.surcharge_of(link, rival, cx);
            (surcharge != link.surcharge).then_some((id, neighbour, surcharge))
        };
        let mut has_changed = false;
        for (id, neighbour, surcharge) in Vec::from_iter(self.links.iter().filter_map(surcharge)) {
            has_changed |= self.topology.link_state(me).is_some_and(|listed| listed.link_to(neighbour).is_some());
            self.links.get_mut(id).into_iter().for_each(|link| link.surcharge = surcharge);
        }
        has_changed
    }

    /// Applies the rules to one link. `rival` is the best other link to the neighbour's region.
    fn surcharge_of(&self, link: &Link, rival: Option<Rank>, cx: &Context) -> Surcharge {
        let me = cx.identity.id;
        let neighbour = link.neighbour.broker;
        let own = &cx.config.placement;
        let theirs = self.placement(neighbour, cx);
        let fixed = self.surcharges.fixed_costs.get(&neighbour).copied();
        // The lower id lists the crossing, which saves the other end a link state in which it yields.
        if fixed.is_none() && own.is_apart_from(theirs) && me > neighbour {
            return Surcharge::default();
        }
        let is_crossing = own.region.is_some() && own.region != theirs.region;
        let mut surcharge = Surcharge { fixed: fixed.unwrap_or(0), added: if is_crossing { CROSSING } else { 0 } };
        if rival.is_some_and(|rival| rival < rank(self.listed_cost(link, surcharge).into(), me, neighbour)) {
            surcharge.added += STANDBY;
        }
        let back = self.topology.link_state(neighbour).and_then(|record| record.link_to(me));
        let own_end = (surcharge.on(link.cost.get()), neighbour);
        let yields = back.is_some_and(|back| back.cost >= LEAVING || (back.cost % LONG_WAY, me) > own_end);
        if yields { Surcharge::default() } else { surcharge }
    }
}
