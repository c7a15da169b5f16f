//! The rules for a broker that has a region. The [core](crate::overlay::routing) decides which link between two regions is active.
//!
//! 1. A region stays connected by itself. If it falls into parts, a few brokers of each dial another part.
//! 2. Two regions need two links without a common end, so that one is a standby for any failure of the other.
//! 3. The two brokers of a region with the lowest ids are its **gateways**. While a link is missing, they dial the other
//!    region. Both regions do so, and they try all members, because only some may be reachable from outside.
//! 4. A broker closes a link that it has chosen to another region once the cheaper links suffice.
//!
//! Restricted and leaving brokers take no part in rules 2 to 4, and a broker with fixed links is no gateway.

use super::{Action, Member, Purpose, Random, Reason, View, is_healer, sample};
use crate::BrokerId;
use enroute_collections::Order;
use std::collections::BTreeMap;

const GATEWAYS: usize = 2;
/// The most dials to one region at a time. A firewall makes each last until its timeout.
const MAX_DIALS: usize = 8;

/// A link from this broker's region to another one.
#[derive(Clone, Copy, Debug)]
struct Crossing {
    inside: BrokerId,
    outside: BrokerId,
    /// The higher cost of its ends, or the maximum while it is not synchronized.
    cost: u32,
}

impl Crossing {
    /// An order on which both regions agree.
    fn rank(&self) -> (u32, BrokerId, BrokerId) {
        (self.cost, self.inside.min(self.outside), self.inside.max(self.outside))
    }
}

/// The number of links that have no common end, up to two.
fn independent(links: &[Crossing]) -> usize {
    let Some(first) = links.first() else { return 0 };
    let is_star =
        links.iter().all(|it| it.inside == first.inside) || links.iter().all(|it| it.outside == first.outside);
    if is_star { 1 } else { 2 }
}

/// Another region, with its members in the order of their ids and its links to this broker's region.
#[derive(Default)]
struct Region<'a> {
    members: Vec<(BrokerId, &'a Member)>,
    links: Vec<Crossing>,
}

impl Region<'_> {
    /// Whether two links are independent, or there are as many as the sizes of the regions allow.
    fn is_served_by(&self, links: &[Crossing], own_size: usize) -> bool {
        let wanted = GATEWAYS.min(own_size.max(self.members.len()));
        if own_size.min(self.members.len()) > 1 { independent(links) >= wanted } else { links.len() >= wanted }
    }
}

/// Rule 1.
pub(super) fn rejoin(view: &View, random: Random) -> Option<Action> {
    let is_inside = |broker| view.region(broker) == view.region(view.me);
    let is_joining = |to: &BrokerId| is_inside(*to) && view.cost(*to).is_none();
    if view.links.keys().chain(view.dials.keys()).any(is_joining) {
        return None;
    }
    let part = view.reached_through(view.links.keys().copied(), is_inside);
    let rest = view.candidates().filter(|(to, member)| member.reachable && is_inside(*to) && !part.contains(to));
    // A member without links in the region finds its own.
    let rest =
        rest.filter(|(_, it)| it.placement.has_fixed_links || it.links().iter().any(|it| is_inside(it.neighbour)));
    let rest: Vec<BrokerId> = rest.map(|(to, _)| to).collect();
    let count = usize::from(!rest.is_empty() && is_healer(part.len(), random));
    sample(rest, count, random).pop().map(|to| Action::Dial(to, Purpose::Bridge))
}

/// Rules 2 to 4.
pub(super) fn bridge(view: &View, random: Random) -> Vec<Action> {
    let is_usable = |member: &Member| member.reachable && !member.is_restricted && !member.is_leaving();
    let mut regions: BTreeMap<&str, Region> = BTreeMap::new();
    for (&id, member) in view.members.iter().filter(|(_, member)| is_usable(member)) {
        if let Some(name) = member.placement.region.as_deref() {
            regions.entry(name).or_default().members.push((id, member));
        }
    }
    let own = view.region(view.me).and_then(|name| regions.remove(name)).unwrap_or_default().members;
    for &(inside, member) in &own {
        let listed = member.links().iter().map(|link| link.neighbour).filter(|_| inside != view.me);
        for outside in listed.chain(view.links.keys().copied().filter(|_| inside == view.me)) {
            let Some(other) = view.members.get(&outside).filter(|other| is_usable(other)) else { continue };
            let ends = member.link_to(outside).zip(other.link_to(inside));
            let cost = ends.map_or(u32::MAX, |(there, back)| there.cost.max(back.cost));
            if let Some(region) = other.placement.region.as_deref().and_then(|name| regions.get_mut(name)) {
                region.links.push(Crossing { inside, outside, cost });
            }
        }
    }
    let place = gateways(&own).position(|gateway| gateway == view.me);
    let mut actions = Vec::new();
    for region in regions.values_mut() {
        region.links.order_by_key(Crossing::rank);
        if region.is_served_by(&region.links, own.len()) {
            actions.extend(surplus(view, region, own.len()).map(Action::Drop));
        } else if let Some(place) = place {
            let dials = targets(view, region, place, own.len(), random);
            actions.extend(dials.into_iter().map(|to| Action::Dial(to, Purpose::Bridge)));
        }
    }
    actions
}

fn gateways<'a>(members: &'a [(BrokerId, &Member)]) -> impl Iterator<Item = BrokerId> + 'a {
    members.iter().filter(|(_, member)| !member.placement.has_fixed_links).map(|(id, _)| *id).take(GATEWAYS)
}

/// Rule 3: the members of a region that the gateway at this place dials.
fn targets(view: &View, region: &Region, place: usize, own_size: usize, random: Random) -> Vec<BrokerId> {
    let is_enough = |outside: BrokerId| {
        let more = [&region.links[..], &[Crossing { inside: view.me, outside, cost: 0 }]].concat();
        region.is_served_by(&more, own_size)
    };
    // A second link to the only reachable member is still a standby for the other gateway.
    let takes_any = region.links.len() < GATEWAYS && region.links.iter().all(|link| link.inside != view.me);
    let is_free = |(to, member): &&(BrokerId, &Member)| {
        member.dialable && !view.links.contains_key(to) && !view.dials.contains_key(to) && (takes_any || is_enough(*to))
    };
    // The gateways of both regions dial each other first, so that their dials merge into the same two links.
    let counterpart = gateways(&region.members).nth(place);
    let rank = |(to, member): &(BrokerId, &Member)| {
        (member.failures, !is_enough(*to), Some(*to) != counterpart, random(), *to)
    };
    let mut free: Vec<_> = region.members.iter().filter(is_free).map(rank).collect();
    free.order();
    let failed = region.members.iter().filter(|(_, member)| member.failures > 0).count();
    let dialling = region.members.iter().filter(|(to, _)| view.dials.contains_key(to)).count();
    free.into_iter().map(|(.., to)| to).take((1 + failed).min(MAX_DIALS).saturating_sub(dialling)).collect()
}

/// Rule 4: the neighbours in a region to which this broker closes its links.
fn surplus(view: &View, region: &Region, own_size: usize) -> impl Iterator<Item = BrokerId> {
    let synchronized = region.links.iter().take_while(|link| link.cost < u32::MAX);
    let mut needed = Vec::new();
    let mut is_surplus = move |link: &Crossing| {
        let is_surplus = region.is_served_by(&needed, own_size);
        needed.extend((!is_surplus).then_some(*link));
        is_surplus
    };
    let is_chosen = |link: &&Crossing| {
        link.inside == view.me && matches!(view.links.get(&link.outside), Some(Reason::Chosen { .. }))
    };
    synchronized.filter(move |link| is_surplus(link)).filter(is_chosen).map(|link| link.outside)
}
