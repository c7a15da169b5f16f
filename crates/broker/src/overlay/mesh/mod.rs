//! The rules by which a core broker opens and closes links, as a function of its view and of random numbers. The node
//! and the simulator both apply them.
//!
//! 1. Below the minimum number of links, the broker dials random members that have room. One chosen link is a far link:
//!    it is purely random and exempt from rule 3, so that nearby brokers do not form an island.
//! 2. A known member that is unreachable is dialled, which heals partitions and reconnects brokers that were down.
//!    About three brokers of a network do so at a time, so that the returning member is not flooded.
//! 3. Occasionally, if there is room for another link, the broker measures the round-trip time to a member. If that
//!    member is nearer than the farthest chosen neighbour, it replaces that neighbour.
//! 4. Above the maximum number of links, the broker closes the costliest links that are not configured. Each
//!    neighbour must remain reachable, and must keep its own minimum of links or be able to find another one. All links
//!    whose neighbours keep their minimum are closed together, because each decision floods a link state.
//! 5. The link of a dialler that cannot choose another is never closed, and does not count against the maximum.
//! 6. A leaving broker counts as gone, so that its links are replaced while it still forwards.
//!
//! A broker with a region applies rules 1 and 4 within it, has no far link, and measures nothing. `regions.rs` has its
//! further rules.

#![allow(missing_docs)]

mod demands;
mod regions;
#[cfg(test)]
mod tests;
mod view;

pub use demands::Demands;
pub use view::{Member, Reason, View};

use crate::BrokerId;
use enroute_collections::Order;
use std::cmp::Reverse;

/// The expected number of brokers in a partition that dial unreachable members at the same time.
const CONCURRENT_HEALERS: u64 = 3;

/// The driver's source of uniformly distributed numbers.
pub type Random<'a> = &'a mut dyn FnMut() -> u64;

/// The range for a broker's number of links.
#[derive(Clone, Copy, Debug)]
pub struct LinkLimits {
    pub min: usize,
    pub max: usize,
}

/// The purpose of a dial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Rule 1: reach the minimum number of links.
    Grow {
        /// See [`Reason::Chosen`].
        far: bool,
    },
    /// Rule 2: reconnect an unreachable member.
    Heal,
    /// Rule 3: measure the round-trip time.
    Measure,
    /// Join two regions, or two parts of one. The member must accept the link even if it is full.
    Bridge,
}

/// The output of a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Dial(BrokerId, Purpose),
    Drop(BrokerId),
}

/// The outcome of measuring the round-trip time to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SwapDecision {
    /// Open no link.
    Ignore,
    /// Open a link as the far link, because there is none yet.
    KeepAsFar,
    /// Open a link that replaces the one to this neighbour.
    Replace(BrokerId),
}

/// Applies the rules. This takes O(members), or O(links of all members) for each link that may be closed.
pub fn decide(view: &View, random: Random) -> Vec<Action> {
    let mut actions = grow(view, random);
    if view.region(view.me).is_some() {
        if actions.is_empty() {
            actions.extend(regions::rejoin(view, random));
        }
        actions.extend(regions::bridge(view, random));
    }
    actions.extend(heal(view, random));
    if view.measure && view.region(view.me).is_none() && actions.is_empty() && view.counted_links() < view.limits.max {
        let choices = view.choices().map(|(to, _)| to).collect();
        actions.extend(sample(choices, 1, random).into_iter().map(|to| Action::Dial(to, Purpose::Measure)));
    }
    actions.extend(choose_links_to_close(view).into_iter().map(Action::Drop));
    actions
}

/// The reason of the link that a dial has become.
pub fn reason_after(purpose: Purpose, view: &View) -> Reason {
    let far = match purpose {
        Purpose::Grow { far } => far,
        Purpose::Heal | Purpose::Measure | Purpose::Bridge => view.region(view.me).is_none() && !view.has_far(),
    };
    Reason::Chosen { far }
}

/// Draws at most `count` different brokers.
fn sample(mut all: Vec<BrokerId>, count: usize, random: Random) -> Vec<BrokerId> {
    (0..count.min(all.len())).map(|_| all.swap_remove((random() % all.len() as u64) as usize)).collect()
}

/// Whether this broker is one of the few that act now, of this many that see the same need.
fn is_healer(together: usize, random: Random) -> bool {
    random() % (together.max(1) as u64) < CONCURRENT_HEALERS
}

/// Rule 1. Brokers without a region make up for a region that is too small.
fn grow(view: &View, random: Random) -> Vec<Action> {
    let growing = view.dials.iter().filter(|(_, purpose)| matches!(purpose, Purpose::Grow { .. })).map(|(to, _)| to);
    let local: Vec<_> = view.links.keys().filter(|to| view.is_local(view.me, **to)).chain(growing).copied().collect();
    let region = view.region(view.me);
    let is_near = |to: &BrokerId| region.is_none() || view.region(*to) == region;
    let wanted = view.limits.min.saturating_sub(local.iter().filter(|to| is_near(to)).count());
    if wanted == 0 {
        return Vec::new();
    }
    let (near, others) = view.choices().map(|(to, _)| to).partition(is_near);
    let mut chosen = sample(near, wanted, random);
    chosen.extend(sample(others, view.limits.min.saturating_sub(local.len() + chosen.len()), random));
    let mut far = region.is_none() && !view.has_far();
    chosen.into_iter().map(|to| Action::Dial(to, Purpose::Grow { far: std::mem::take(&mut far) })).collect()
}

/// Rule 2.
fn heal(view: &View, random: Random) -> Vec<Action> {
    let healing = view.dials.values().filter(|purpose| **purpose == Purpose::Heal).count();
    // A broker without any link dials several members at once, instead of waiting to be found.
    let max_dials = if view.links.is_empty() { view.limits.min.max(1) } else { 1 };
    if !is_healer(view.members.values().filter(|member| member.reachable).count(), random) {
        return Vec::new();
    }
    let lost = view.candidates().filter(|(_, member)| !member.reachable).map(|(to, _)| to);
    let chosen = sample(lost.collect(), max_dials.saturating_sub(healing), random);
    chosen.into_iter().map(|to| Action::Dial(to, Purpose::Heal)).collect()
}

/// Rule 4, and the end of rule 3.
fn choose_links_to_close(view: &View) -> Vec<BrokerId> {
    let keeps_enough = |neighbour| view.local_links_of(neighbour) > view.limits.min;
    if let Some((new, old)) = view.swap
        && view.links.contains_key(&new)
        && view.cost(new).is_some()
        && keeps_enough(old)
        && can_close(view, old, &[])
    {
        return vec![old];
    }
    let mut costliest: Vec<BrokerId> = view.links.keys().copied().filter(|to| view.is_counted(*to)).collect();
    let surplus = costliest.len().saturating_sub(view.limits.max);
    if surplus == 0 {
        return Vec::new();
    }
    costliest.order_by_key(|&to| Reverse((view.cost(to), view.members.get(&to).map(|it| it.links().len()), to)));
    let mut closed = Vec::new();
    for &neighbour in &costliest {
        if closed.len() < surplus && keeps_enough(neighbour) && can_close(view, neighbour, &closed) {
            closed.push(neighbour);
        }
    }
    if closed.is_empty() {
        let finds_another = |neighbour: BrokerId| {
            let is_new = |other| ![view.me, neighbour].contains(&other) && view.is_local(neighbour, other);
            let mut others =
                view.members.iter().filter(|(other, it)| is_new(**other) && it.link_to(neighbour).is_none());
            others.any(|(other, member)| view.has_room(*other, member))
        };
        closed.extend(costliest.iter().find(|&&to| finds_another(to) && can_close(view, to, &[])));
    }
    closed
}

/// Rule 3: decides on a link to a member, given the measured cost.
pub fn decide_swap(view: &View, candidate: BrokerId, cost: u32) -> SwapDecision {
    if view.links.contains_key(&candidate) || view.counted_links() >= view.limits.max {
        return SwapDecision::Ignore;
    }
    if !view.has_far() {
        return SwapDecision::KeepAsFar;
    }
    let chosen = view.links.iter().filter(|(_, reason)| **reason == Reason::Chosen { far: false });
    match chosen.map(|(&to, _)| (view.cost(to), to)).max() {
        Some((Some(farthest), old))
            if cost < farthest && view.local_links_of(old) > view.limits.min && can_close(view, old, &[]) =>
        {
            SwapDecision::Replace(old)
        }
        Some(_) | None => SwapDecision::Ignore,
    }
}

/// Whether a link may be closed in addition to others: it is synchronized and not configured, and another path exists.
/// That path must stay within the region if the link does.
fn can_close(view: &View, neighbour: BrokerId, closed: &[BrokerId]) -> bool {
    let is_usable = |to: &BrokerId| *to != neighbour && !closed.contains(to) && view.cost(*to).is_some();
    let region = view.region(view.me).filter(|region| view.region(neighbour) == Some(region));
    let may_pass = |broker| region.is_none() || view.region(broker) == region;
    view.links.get(&neighbour).is_some_and(|reason| *reason != Reason::Configured)
        && view.cost(neighbour).is_some()
        && view.reached_through(view.links.keys().copied().filter(is_usable), may_pass).contains(&neighbour)
}
