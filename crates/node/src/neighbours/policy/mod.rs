//! The rules by which a core broker opens and closes links, as a function of its view and a random generator.
//!
//! 1. Below the minimum number of links, the broker dials random members that have room. One chosen link is a far link:
//!    it is purely random and exempt from rule 3, so that nearby brokers do not form an island.
//! 2. A known member that is unreachable is dialled, which heals partitions and reconnects brokers that were down.
//!    About [`CONCURRENT_HEALERS`] brokers of a network do so at a time, so that the returning member is not flooded.
//! 3. Occasionally, if there is room for another link, the broker measures the round-trip time to a member. If that
//!    member is nearer than the farthest chosen neighbour, it replaces that neighbour.
//! 4. Above the maximum number of links, the broker closes the costliest links that are not configured. Each
//!    neighbour must remain reachable, and must keep its own minimum of links or be able to find another one. All links
//!    whose neighbours keep their minimum are closed together, because each decision floods a link state.

use enroute_broker::BrokerId;
use rand::seq::IteratorRandom;
use rand::{Rng, RngExt};
use std::collections::{BTreeMap, BTreeSet};

/// The expected number of brokers in a partition that dial unreachable members at the same time.
const CONCURRENT_HEALERS: f64 = 3.0;

/// The range for a broker's number of links.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LinkLimits {
    pub(crate) min: usize,
    pub(crate) max: usize,
}

/// Another broker, as the rules see it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Member {
    /// Whether there is a path to it.
    pub(crate) reachable: bool,
    /// Whether it can be dialled now: it has an address, and no backoff is pending.
    pub(crate) dialable: bool,
    /// The neighbours that it lists.
    pub(crate) neighbours: BTreeSet<BrokerId>,
}

/// The origin of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    /// The neighbour is a configured peer.
    Configured,
    /// This broker has chosen it.
    Chosen {
        /// Whether this is the far link of rule 1.
        far: bool,
    },
    /// The other end has dialled.
    Accepted,
}

/// A link of this broker.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OwnLink {
    /// `None` until the link is synchronized.
    pub(crate) cost: Option<u32>,
    pub(crate) reason: Reason,
}

/// The purpose of a dial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Rule 1: reach the minimum number of links.
    Grow {
        /// See [`Reason::Chosen`].
        far: bool,
    },
    /// Rule 2: reconnect an unreachable member.
    Heal,
    /// Rule 3: measure the round-trip time.
    Measure,
}

/// The input of a decision.
#[derive(Clone, Debug)]
pub(crate) struct View {
    pub(crate) me: BrokerId,
    /// All known brokers except this one.
    pub(crate) members: BTreeMap<BrokerId, Member>,
    pub(crate) links: BTreeMap<BrokerId, OwnLink>,
    /// The dials in progress.
    pub(crate) dials: BTreeMap<BrokerId, Purpose>,
    /// A new neighbour, and the one that it replaces.
    pub(crate) swap: Option<(BrokerId, BrokerId)>,
    /// Whether a measurement is due.
    pub(crate) measure: bool,
}

/// The output of a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Dial(BrokerId, Purpose),
    Drop(BrokerId),
}

/// The outcome of measuring the round-trip time to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SwapDecision {
    /// Open no link.
    Ignore,
    /// Open a link as the far link, because there is none yet.
    KeepAsFar,
    /// Open a link that replaces the one to this neighbour.
    Replace(BrokerId),
}

/// Applies the rules. This takes O(members), or O(links of all members) for each link that may be closed.
pub(crate) fn decide(limits: LinkLimits, view: &View, random: &mut impl Rng) -> Vec<Action> {
    let mut actions = grow(limits, view, random);
    actions.extend(heal(limits, view, random));
    if view.measure && actions.is_empty() && view.links.len() < limits.max {
        actions.extend(view.choices(limits).choose(random).map(|to| Action::Dial(to, Purpose::Measure)));
    }
    actions.extend(choose_links_to_close(limits, view).into_iter().map(Action::Drop));
    actions
}

/// Rule 1.
fn grow(limits: LinkLimits, view: &View, random: &mut impl Rng) -> Vec<Action> {
    let growing = view.dials.values().filter(|purpose| matches!(purpose, Purpose::Grow { .. })).count();
    let wanted = limits.min.saturating_sub(view.links.len() + growing);
    let mut far = !view.has_far();
    let chosen = view.choices(limits).sample(random, wanted);
    chosen.into_iter().map(|to| Action::Dial(to, Purpose::Grow { far: std::mem::take(&mut far) })).collect()
}

/// Rule 2.
fn heal(limits: LinkLimits, view: &View, random: &mut impl Rng) -> Vec<Action> {
    let healing = view.dials.values().filter(|purpose| **purpose == Purpose::Heal).count();
    // A broker without any link dials several members at once, instead of waiting to be found.
    let max_dials = if view.links.is_empty() { limits.min.max(1) } else { 1 };
    let together = view.members.values().filter(|member| member.reachable).count() + 1;
    if !random.random_bool((CONCURRENT_HEALERS / together as f64).min(1.0)) {
        return Vec::new();
    }
    let lost = view.candidates().filter(|(_, member)| !member.reachable).map(|(to, _)| to);
    let chosen = lost.sample(random, max_dials.saturating_sub(healing));
    chosen.into_iter().map(|to| Action::Dial(to, Purpose::Heal)).collect()
}

/// Rule 4, and the end of rule 3.
fn choose_links_to_close(limits: LinkLimits, view: &View) -> Vec<BrokerId> {
    if let Some((new, old)) = view.swap
        && view.links.get(&new).is_some_and(|link| link.cost.is_some())
        && view.can_close(old, |member| member.neighbours.len() > limits.min)
    {
        return vec![old];
    }
    if view.links.len() <= limits.max {
        return Vec::new();
    }
    let mut costliest: Vec<BrokerId> = view.links.keys().copied().collect();
    costliest.sort_by_key(|neighbour| {
        let neighbours = view.members.get(neighbour).map_or(0, |member| member.neighbours.len());
        std::cmp::Reverse((view.links[neighbour].cost, neighbours, *neighbour))
    });
    let keeps_enough = |member: &Member| member.neighbours.len() > limits.min;
    let (mut rest, mut closed) = (view.clone(), Vec::new());
    for &neighbour in &costliest {
        if rest.links.len() > limits.max && rest.can_close(neighbour, keeps_enough) {
            rest.links.remove(&neighbour);
            closed.push(neighbour);
        }
    }
    if closed.is_empty() {
        let finds_another = |(neighbour, member): (BrokerId, &Member)| {
            let has_room = |(other, there): (&BrokerId, &Member)| {
                *other != neighbour
                    && there.reachable
                    && there.neighbours.len() < limits.max
                    && !member.neighbours.contains(other)
            };
            view.members.iter().any(has_room)
        };
        closed.extend(costliest.iter().find(|&&to| view.can_close(to, |member| finds_another((to, member)))));
    }
    closed
}

/// Rule 3: decides on a link to a member, given the measured cost.
pub(crate) fn decide_swap(limits: LinkLimits, view: &View, candidate: BrokerId, cost: u32) -> SwapDecision {
    if view.links.contains_key(&candidate) || view.links.len() >= limits.max {
        return SwapDecision::Ignore;
    }
    if !view.has_far() {
        return SwapDecision::KeepAsFar;
    }
    let chosen = view.links.iter().filter(|(_, link)| link.reason == Reason::Chosen { far: false });
    let farthest = chosen.max_by_key(|(neighbour, link)| (link.cost, **neighbour));
    match farthest {
        Some((&old, link))
            if link.cost.is_some_and(|old| cost < old)
                && view.can_close(old, |member| member.neighbours.len() > limits.min) =>
        {
            SwapDecision::Replace(old)
        }
        Some(_) | None => SwapDecision::Ignore,
    }
}

impl View {
    /// Members that can be dialled and are neither linked nor being dialled.
    fn candidates(&self) -> impl Iterator<Item = (BrokerId, &Member)> {
        let free = |to: &BrokerId| !self.links.contains_key(to) && !self.dials.contains_key(to);
        self.members.iter().map(|(&to, member)| (to, member)).filter(move |(to, member)| member.dialable && free(to))
    }

    /// The candidates that are reachable and, as far as is known, have room for another link.
    fn choices(&self, limits: LinkLimits) -> impl Iterator<Item = BrokerId> {
        let has_room = move |member: &Member| member.reachable && member.neighbours.len() < limits.max;
        self.candidates().filter(move |(_, member)| has_room(member)).map(|(to, _)| to)
    }

    /// Whether a far link exists or is being dialled.
    fn has_far(&self) -> bool {
        self.links.values().any(|link| link.reason == Reason::Chosen { far: true })
            || self.dials.values().any(|purpose| *purpose == Purpose::Grow { far: true })
    }

    /// Whether a link may be closed: it is synchronized and not configured, the neighbour keeps enough links, and
    /// another path exists.
    fn can_close(&self, neighbour: BrokerId, keeps_enough_links: impl Fn(&Member) -> bool) -> bool {
        let Some(link) = self.links.get(&neighbour) else { return false };
        let Some(member) = self.members.get(&neighbour) else { return false };
        link.reason != Reason::Configured
            && link.cost.is_some()
            && keeps_enough_links(member)
            && self.is_reachable_without(neighbour)
    }

    /// Whether a neighbour can be reached without the link to it.
    fn is_reachable_without(&self, neighbour: BrokerId) -> bool {
        let mine = self.links.iter().filter(|(other, link)| **other != neighbour && link.cost.is_some());
        let mut to_visit: Vec<BrokerId> = mine.map(|(&other, _)| other).collect();
        let mut seen = BTreeSet::from([self.me]);
        while let Some(broker) = to_visit.pop() {
            if broker == neighbour {
                return true;
            }
            let Some(member) = self.members.get(&broker).filter(|_| seen.insert(broker)) else { continue };
            let both_list =
                |other: &&BrokerId| self.members.get(*other).is_some_and(|member| member.neighbours.contains(&broker));
            to_visit.extend(member.neighbours.iter().filter(both_list));
        }
        false
    }
}

#[cfg(test)]
mod tests;
