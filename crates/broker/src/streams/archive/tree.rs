//! The tree along which hubs pass on their entries.
//!
//! Each reachable hub is joined to the lowest id of its region, and that one to the lowest of all. An entry therefore
//! reaches each hub once, and enters each region once. The hubs need not agree on the tree, because all pairs also
//! [compare](super::serve) their positions.

use super::Archive;
use crate::BrokerId;
use crate::overlay::interest::Network;
use std::collections::{BTreeMap, BTreeSet};

/// A hub and its region.
type Member<'a> = (BrokerId, Option<&'a str>);

/// The hubs to which one of the members is joined.
fn neighbours_of(own: BrokerId, members: &[Member]) -> BTreeSet<BrokerId> {
    let mut heads: BTreeMap<Option<&str>, BrokerId> = BTreeMap::new();
    for &(id, region) in members {
        let head = heads.entry(region).or_insert(id);
        *head = id.min(*head);
    }
    let root = heads.values().copied().min().unwrap_or(own);
    let mut neighbours = BTreeSet::new();
    for &(id, region) in members {
        let parent = if heads[&region] == id { root } else { heads[&region] };
        if id == own && parent != own {
            neighbours.insert(parent);
        } else if id != own && parent == own {
            neighbours.insert(id);
        }
    }
    neighbours
}

impl Archive {
    /// Updates the tree, after the hubs, their reachability or their regions may have changed.
    pub(crate) fn update_tree(&mut self, net: &mut Network) {
        let own = net.cx.identity.id;
        let mut reachable = BTreeSet::new();
        reachable.extend(self.hubs.keys().filter(|id| net.router.topology().route(**id).is_some()));
        let member = |id| (id, net.router.placement(id, &net.cx).region.as_deref());
        let neighbours = neighbours_of(own, &Vec::from_iter(reachable.iter().copied().chain([own]).map(member)));

        let has_other_members = reachable != self.reachable;
        if has_other_members {
            // The hub at which an entry was first stored may be gone.
            self.to_compare = self.last();
        }
        for (&id, hub) in self.hubs.iter_mut().filter(|(id, _)| reachable.contains(id)) {
            if neighbours.contains(&id) && !self.neighbours.contains(&id) {
                hub.follower.prompt_now(id, &mut net.cx);
            } else if has_other_members && !neighbours.contains(&id) {
                hub.follower.compare_later(id, self.to_compare, &mut net.cx);
            }
        }
        self.reachable = reachable;
        self.neighbours = neighbours;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_region_is_entered_through_its_lowest_id() {
        let members = [(1, Some("eu")), (2, Some("us")), (3, Some("eu")), (4, Some("us")), (5, None), (6, None)];
        let members = members.map(|(id, region)| (BrokerId(id), region));
        let neighbours = members.map(|(id, _)| Vec::from_iter(neighbours_of(id, &members).iter().map(|it| it.0)));
        assert_eq!(neighbours, [vec![2, 3, 5], vec![1, 4], vec![1], vec![2], vec![1, 6], vec![5]]);
    }
}
