//! The spanning forest of the links on which the changes about leaves travel.
//!
//! Each broker takes the links within regions first, and then the others, each in the order of their ends' ids. A link
//! that would close a cycle is **quiet**. Only **members** are in the forest: the unrestricted brokers that have written
//! their own entry, which shows that they pass changes on. A link to any other broker is never quiet.

use crate::BrokerId;
use crate::journal::Journal;
use crate::overlay::interest::Network;
use enroute_collections::Order;
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn is_member(id: BrokerId, journal: &Journal, net: &Network) -> bool {
    let has_own_entry = journal.roster_record(id).is_some_and(|it| it.entry.revision.author == id.0);
    has_own_entry && !net.interest.is_restricted(id)
}

/// The trees so far. Each broker leads to the root of its tree.
#[derive(Default)]
struct Trees(BTreeMap<BrokerId, BrokerId>);

impl Trees {
    fn root(&mut self, broker: BrokerId) -> BrokerId {
        let root = std::iter::successors(Some(broker), |at| self.0.get(at).copied()).last().unwrap_or(broker);
        if root != broker {
            self.0.insert(broker, root);
        }
        root
    }

    /// Joins the trees of a link's ends. Returns false if they are the same.
    fn join(&mut self, ends: [BrokerId; 2]) -> bool {
        let [one, other] = ends.map(|end| self.root(end));
        if one != other {
            self.0.insert(one.max(other), one.min(other));
        }
        one != other
    }
}

/// The neighbours to which this broker's links are quiet.
pub(super) fn quiet_neighbours(journal: &Journal, net: &Network) -> BTreeSet<BrokerId> {
    let own = net.cx.identity.id;
    let topology = net.router.topology();
    let mut members = BTreeSet::new();
    members.extend(topology.reachable().chain([own]).filter(|id| is_member(*id, journal, net)));
    let region = |id| &net.router.placement(id, &net.cx).region;
    let mut links = Vec::new();
    for &low in &members {
        let higher = topology.links_of(low).map(|(high, _)| high).filter(|high| low < *high && members.contains(high));
        links.extend(higher.map(|high| (region(low) != region(high), [low, high])));
    }
    links.order();
    let mut trees = Trees::default();
    let mut quiet = BTreeSet::new();
    for (_, ends) in links {
        if !trees.join(ends) && ends.contains(&own) {
            quiet.extend(ends.into_iter().filter(|end| *end != own));
        }
    }
    quiet
}
