//! Finds the brokers that one failure isolates.
//!
//! Only the links of the core form parts. A leaf uses one uplink at a time and never relays between two of them, so it
//! belongs to the part of that uplink.

use crate::World;
use crate::oracle::paths::parts;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// A single failure.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    Cut([usize; 2]),
    Crash(usize),
}

impl Fault {
    /// The ends of the link, or the broker.
    pub(super) fn brokers(&self) -> &[usize] {
        match self {
            Fault::Cut(ends) => ends,
            Fault::Crash(broker) => std::slice::from_ref(broker),
        }
    }

    fn breaks(self, link: [usize; 2]) -> bool {
        self.brokers().iter().all(|broker| link.contains(broker))
    }
}

/// The part of the core that each broker reaches, if it reaches any.
type Parts = Vec<Option<usize>>;

/// The brokers and the configured links of a network.
pub(super) struct Layout {
    names: Vec<String>,
    leaves: BTreeSet<usize>,
    core_links: Vec<[usize; 2]>,
    /// Each has its leaf first. Those of one leaf are in dialling order.
    uplinks: Vec<[usize; 2]>,
}

impl Layout {
    pub(super) fn of(world: &World) -> Layout {
        let links = |uplink: bool| {
            let edges = world.net.edges.iter().filter(|edge| !edge.is_loop() && edge.uplink == uplink);
            edges.map(|edge| edge.hosts).collect()
        };
        Layout {
            names: world.hosts.iter().map(|host| host.name.to_string()).collect(),
            leaves: world.net.leaves.clone(),
            core_links: links(false),
            uplinks: links(true),
        }
    }

    pub(super) fn names(&self, brokers: &[usize]) -> Vec<String> {
        brokers.iter().map(|broker| self.names[*broker].clone()).collect()
    }

    /// The cut of each link.
    pub(super) fn cuts(&self) -> Vec<Fault> {
        let mut seen = BTreeSet::new();
        let links = self.core_links.iter().chain(&self.uplinks).copied();
        links.filter(|&[a, b]| seen.insert([a.min(b), a.max(b)])).map(Fault::Cut).collect()
    }

    /// The crash of each core broker.
    pub(super) fn crashes(&self) -> Vec<Fault> {
        (0..self.names.len()).filter(|broker| !self.leaves.contains(broker)).map(Fault::Crash).collect()
    }

    /// The parts after a failure, given the uplink that each leaf has used in the end.
    pub(super) fn parts(&self, fault: Option<Fault>, parents: &BTreeMap<usize, usize>) -> Parts {
        let works = |link: &[usize; 2]| fault.is_none_or(|fault| !fault.breaks(*link));
        let core = parts(self.names.len(), self.core_links.iter().copied().filter(works));
        let mut parts = Parts::from_iter(core.into_iter().map(Some));
        for leaf in &self.leaves {
            parts[*leaf] = None;
        }
        if let Some(Fault::Crash(broker)) = fault {
            parts[broker] = None;
        }
        let used = Vec::from_iter(parents.iter().map(|(leaf, parent)| [*leaf, *parent]).filter(works));
        attach(&mut parts, &used);
        // The scenario's own steps may have taken a leaf offline, or have repaired the failure.
        attach(&mut parts, &Vec::from_iter(self.uplinks.iter().copied().filter(works)));
        parts
    }

    /// The brokers that a failure separates from the largest remainder of their part. The network may have had several
    /// parts `before`.
    pub(super) fn cut_off(&self, fault: Fault, before: &Parts, parents: &BTreeMap<usize, usize>) -> Vec<usize> {
        let after = self.parts(Some(fault), parents);
        let mut sizes: BTreeMap<(usize, usize), usize> = BTreeMap::new();
        for parts in before.iter().zip(&after).filter_map(|(before, after)| before.zip(*after)) {
            *sizes.entry(parts).or_default() += 1;
        }
        let mut largest: BTreeMap<usize, (usize, Reverse<usize>)> = BTreeMap::new();
        for ((before, after), size) in sizes {
            let best = largest.entry(before).or_insert((size, Reverse(after)));
            *best = (*best).max((size, Reverse(after)));
        }
        let is_cut_off = |broker: &usize| match (before[*broker], after[*broker]) {
            (None, _) => false,
            (Some(_), None) => !matches!(fault, Fault::Crash(crashed) if crashed == *broker),
            (Some(before), Some(after)) => largest[&before].1 != Reverse(after),
        };
        (0..before.len()).filter(is_cut_off).collect()
    }
}

/// Gives each leaf without a part that of its first uplink which has one, level by level.
fn attach(parts: &mut Parts, uplinks: &[[usize; 2]]) {
    let mut has_changed = true;
    while std::mem::take(&mut has_changed) {
        for &[leaf, parent] in uplinks {
            if parts[leaf].is_none() && parts[parent].is_some() {
                parts[leaf] = parts[parent];
                has_changed = true;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bridges_split_a_component() {
        let layout = Layout {
            names: vec![String::new(); 5],
            leaves: BTreeSet::new(),
            core_links: vec![[0, 1], [1, 2], [2, 0], [3, 4]],
            uplinks: Vec::new(),
        };
        let whole = layout.parts(None, &BTreeMap::new());
        let cut_off = layout.cuts().into_iter().map(|cut| layout.cut_off(cut, &whole, &BTreeMap::new()));
        assert_eq!(Vec::from_iter(cut_off), [vec![], vec![], vec![], vec![4]]);
    }
}
