//! BE-tree: M. Sadoghi, H.-A. Jacobsen, *BE-Tree: An Index Structure to Efficiently Match Boolean Expressions over
//! High-Dimensional Discrete Space*, SIGMOD 2011.
//!
//! A c-node has a leaf (a short list of conjunctions) and p-nodes, one per attribute. A p-node halves its attribute's
//! domain recursively, and each interval has a c-node. An insertion picks, among the conjunction's attributes, the
//! p-node with the most conjunctions. It descends to the smallest interval that encloses the predicate and continues
//! from that interval's c-node. If no p-node applies, the conjunction stays in the leaf.
//!
//! When a leaf overflows, its interval is halved and the conjunctions that fit into a half move there. If it still
//! overflows, it gets a new p-node on its most common attribute. Matching tests the leaf, then descends into each
//! p-node whose attribute the event has, along the intervals that contain the value. Empty nodes are removed.
//!
//! Our choices where the paper is silent:
//!
//! - A leaf that cannot be split doubles its capacity. Ties go to the attribute that was seen first.
//! - Sets of points are indexed by their hull. `<>` and absence are tested only in the leaf.
//! - The paper assumes a known domain, but ours is unbounded. An open-ended interval is split in the middle of its
//!   leaf's bounds, or at twice the width of the previous split if that is farther out. If all conjunctions of a leaf
//!   have the same bounds, the interval is split directly at those bounds.
//! - Leaves test everything that codes can express, so only the rest needs verification.

use crate::index::code::{self, ABSENT, GREATEST, LEAST};
use crate::index::coded::{CodedEvent, Kind, Predicate, is_numeric};
use crate::index::slab::{Slab, grow_to};
use crate::index::{Conjunctions, Index, Precision};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Number of conjunctions that a new leaf can hold.
const INITIAL_LEAF_CAPACITY: usize = 5;

/// The nodes of the tree. The root is c-node 0.
#[derive(Debug)]
pub(crate) struct BeTree {
    c_nodes: Slab<CNode>,
    p_nodes: Slab<PNode>,
    intervals: Slab<Interval>,
    /// For each conjunction, the c-node whose leaf contains it.
    c_node_of: Vec<u32>,
}

#[derive(Debug, Default)]
struct CNode {
    leaf: Vec<u32>,
    capacity: usize,
    p_nodes: Vec<u32>,
    /// The interval that owns this c-node, or `None` for the root.
    interval: Option<u32>,
}

#[derive(Debug, Default)]
struct PNode {
    slot: u32,
    /// The interval of the whole domain.
    top: u32,
    c_node: u32,
    /// Number of conjunctions below this node.
    size: usize,
}

#[derive(Debug, Default)]
struct Interval {
    low: u64,
    high: u64,
    /// Upper end of the lower half, once the interval is split.
    middle: Option<u64>,
    c_node: u32,
    halves: [Option<u32>; 2],
    parent: Option<u32>,
    p_node: u32,
}

impl Default for BeTree {
    fn default() -> Self {
        let mut c_nodes = Slab::default();
        c_nodes.insert(CNode { capacity: INITIAL_LEAF_CAPACITY, ..CNode::default() });
        BeTree { c_nodes, p_nodes: Slab::default(), intervals: Slab::default(), c_node_of: Vec::new() }
    }
}

/// Maps a code to a linear scale for halving. Numbers map to their value, because their codes are logarithmic.
fn position(slot: u32, code: u64) -> f64 {
    if is_numeric(slot) { code::to_float(code) } else { code as f64 }
}

/// Approximate inverse of [`position`].
fn code_at(slot: u32, position: f64) -> u64 {
    let number = enroute_filter::Number::from_f64(position).filter(|_| is_numeric(slot));
    number.map_or(position as u64, code::of_number)
}

/// The interval that a conjunction allows on a slot, if its predicate can be indexed.
fn bounds(number: u32, slot: u32, conjunctions: &Conjunctions) -> Option<(u64, u64)> {
    let coded = conjunctions.coded(number);
    let predicate = coded.predicates.iter().find(|predicate| predicate.slot == slot)?;
    is_indexed(predicate).then(|| predicate.hull(&coded.points).map(|hull| (hull.low, hull.high)))?
}

fn is_indexed(predicate: &Predicate) -> bool {
    match predicate.kind {
        Kind::In | Kind::Points => true,
        Kind::NotIn | Kind::NotPoints | Kind::Absent => false,
    }
}

impl BeTree {
    /// Inserts a conjunction into the subtree of a c-node.
    fn insert_below(&mut self, mut c_node: u32, number: u32, conjunctions: &Conjunctions) {
        loop {
            let usable = self.c_nodes[c_node].p_nodes.iter().copied().filter_map(|p_node| {
                let slot = self.p_nodes[p_node].slot;
                Some((self.p_nodes[p_node].size, Reverse(slot), p_node, bounds(number, slot, conjunctions)?))
            });
            let Some((_, _, p_node, bounds)) = usable.max() else { break };
            self.p_nodes[p_node].size += 1;
            let mut interval = self.p_nodes[p_node].top;
            while let Some(half) = self.enclosing_half(interval, bounds) {
                interval = half;
            }
            c_node = self.intervals[interval].c_node;
        }
        let node = &mut self.c_nodes[c_node];
        node.leaf.push(number);
        *grow_to(&mut self.c_node_of, number) = c_node;
        if node.leaf.len() > node.capacity {
            self.split_leaf(c_node, conjunctions);
        }
    }

    /// The existing half of an interval that encloses `bounds`, if any.
    fn enclosing_half(&self, interval: u32, bounds: (u64, u64)) -> Option<u32> {
        let halves = self.intervals[interval].halves;
        halves.into_iter().flatten().find(|&half| {
            let Interval { low, high, .. } = self.intervals[half];
            encloses((low, high), bounds)
        })
    }

    /// Moves conjunctions out of an overflowing leaf, or else raises its capacity.
    fn split_leaf(&mut self, c_node: u32, conjunctions: &Conjunctions) {
        if let Some(interval) = self.c_nodes[c_node].interval {
            self.halve(interval, conjunctions);
        }
        while self.c_nodes[c_node].leaf.len() > self.c_nodes[c_node].capacity {
            let Some(slot) = self.most_common_unused_slot(c_node, conjunctions) else {
                self.c_nodes[c_node].capacity *= 2;
                return;
            };
            self.add_p_node(c_node, slot, conjunctions);
        }
    }

    /// Creates the missing halves of an interval and moves the conjunctions that fit into them.
    fn halve(&mut self, interval: u32, conjunctions: &Conjunctions) {
        let Interval { low, high, c_node, p_node, .. } = self.intervals[interval];
        let slot = self.p_nodes[p_node].slot;
        let Some(middle) = self.intervals[interval].middle.or_else(|| self.middle(interval, slot, conjunctions)) else {
            return;
        };
        self.intervals[interval].middle = Some(middle);
        for (side, half) in [(low, middle), (middle + 1, high)].into_iter().enumerate() {
            if self.intervals[interval].halves[side].is_some() {
                continue;
            }
            let leaf = std::mem::take(&mut self.c_nodes[c_node].leaf);
            let fits = |&number: &u32| bounds(number, slot, conjunctions).is_some_and(|bounds| encloses(half, bounds));
            let (moved, kept): (Vec<u32>, Vec<u32>) = leaf.into_iter().partition(fits);
            self.c_nodes[c_node].leaf = kept;
            if !moved.is_empty() {
                let child = self.add_interval(half, Some(interval), p_node);
                self.intervals[interval].halves[side] = Some(child);
                let below = self.intervals[child].c_node;
                for number in moved {
                    self.insert_below(below, number, conjunctions);
                }
            }
        }
    }

    /// The code at which to split an interval, or `None` if splitting would not help.
    fn middle(&self, interval: u32, slot: u32, conjunctions: &Conjunctions) -> Option<u64> {
        let Interval { low, high, c_node, parent, .. } = self.intervals[interval];
        let all = self.c_nodes[c_node].leaf.iter().filter_map(|&number| bounds(number, slot, conjunctions));
        let first = all.clone().next()?;
        if all.clone().all(|bounds| bounds == first) {
            return if first.1 < high { Some(first.1) } else { (low < first.0).then(|| first.0 - 1) };
        }
        let ends = all.flat_map(|(low, high)| [low, high]).filter(|&end| LEAST < end && end < GREATEST);
        let (least, greatest) = ends.clone().min().zip(ends.max())?;
        let at = |code| position(slot, code);
        let mean = at(least) / 2.0 + at(greatest) / 2.0;
        let parent = parent.map(|parent| &self.intervals[parent]);
        let middle = match (low == LEAST, high == GREATEST) {
            (true, true) => mean,
            (false, false) => at(low) / 2.0 + at(high) / 2.0,
            (false, true) => match parent {
                Some(parent) if parent.low > LEAST => mean.max(at(low) + 2.0 * (at(low) - at(parent.low))),
                _ => mean,
            },
            (true, false) => match parent {
                Some(parent) if parent.high < GREATEST => mean.min(at(high) - 2.0 * (at(parent.high) - at(high))),
                _ => mean,
            },
        };
        let middle = code_at(slot, middle);
        Some(if (low..high).contains(&middle) { middle } else { low + (high - low) / 2 })
    }

    fn add_interval(&mut self, (low, high): (u64, u64), parent: Option<u32>, p_node: u32) -> u32 {
        let c_node = self.c_nodes.insert(CNode { capacity: INITIAL_LEAF_CAPACITY, ..CNode::default() });
        let halves = [None; 2];
        let interval = self.intervals.insert(Interval { low, high, middle: None, c_node, halves, parent, p_node });
        self.c_nodes[c_node].interval = Some(interval);
        interval
    }

    /// The most common indexable slot in a leaf, among those not yet used on the path to this c-node. Returns `None`
    /// unless at least two conjunctions share it.
    fn most_common_unused_slot(&self, c_node: u32, conjunctions: &Conjunctions) -> Option<u32> {
        let mut used = Vec::new();
        let mut current = c_node;
        while let Some(interval) = self.c_nodes[current].interval {
            let p_node = &self.p_nodes[self.intervals[interval].p_node];
            used.push(p_node.slot);
            current = p_node.c_node;
        }
        let mut counts: BTreeMap<u32, usize> = BTreeMap::new();
        for &number in &self.c_nodes[c_node].leaf {
            for predicate in conjunctions.coded(number).predicates.iter().filter(|predicate| is_indexed(predicate)) {
                *counts.entry(predicate.slot).or_default() += 1;
            }
        }
        counts.retain(|slot, count| *count >= 2 && !used.contains(slot));
        counts.into_iter().max_by_key(|&(slot, count)| (count, Reverse(slot))).map(|(slot, _)| slot)
    }

    /// Moves the leaf's conjunctions that have bounds on `slot` to a new p-node.
    fn add_p_node(&mut self, c_node: u32, slot: u32, conjunctions: &Conjunctions) {
        let leaf = std::mem::take(&mut self.c_nodes[c_node].leaf);
        let (moved, kept): (Vec<u32>, Vec<u32>) =
            leaf.into_iter().partition(|&number| bounds(number, slot, conjunctions).is_some());
        self.c_nodes[c_node].leaf = kept;
        let p_node = self.p_nodes.insert(PNode { slot, c_node, ..PNode::default() });
        self.p_nodes[p_node].top = self.add_interval((LEAST, GREATEST), None, p_node);
        self.c_nodes[c_node].p_nodes.push(p_node);
        for number in moved {
            self.insert_below(c_node, number, conjunctions);
        }
    }

    /// After a removal, walks up from a c-node, decrements the sizes and removes empty nodes.
    fn prune(&mut self, mut c_node: u32) {
        while let Some(mut interval) = self.c_nodes[c_node].interval {
            let p_node = self.intervals[interval].p_node;
            self.p_nodes[p_node].size -= 1;
            let above = self.p_nodes[p_node].c_node;
            loop {
                let Interval { c_node, halves, parent, .. } = self.intervals[interval];
                let node = &self.c_nodes[c_node];
                if !node.leaf.is_empty() || !node.p_nodes.is_empty() || halves != [None; 2] {
                    break;
                }
                self.c_nodes.remove(c_node);
                self.intervals.remove(interval);
                let Some(parent) = parent else {
                    self.p_nodes.remove(p_node);
                    self.c_nodes[above].p_nodes.retain(|&other| other != p_node);
                    break;
                };
                for half in &mut self.intervals[parent].halves {
                    half.take_if(|half| *half == interval);
                }
                interval = parent;
            }
            c_node = above;
        }
    }

    fn find_below(&self, c_node: u32, event: &CodedEvent, conjunctions: &Conjunctions, found: &mut Vec<u32>) {
        let node = &self.c_nodes[c_node];
        found.extend(node.leaf.iter().filter(|&&number| conjunctions.coded(number).holds(event)));
        for &p_node in &node.p_nodes {
            let PNode { slot, top, .. } = self.p_nodes[p_node];
            let value = event.value(slot);
            if value == ABSENT {
                continue;
            }
            let mut interval = Some(top);
            while let Some(current) = interval {
                self.find_below(self.intervals[current].c_node, event, conjunctions, found);
                interval = self.enclosing_half(current, (value, value));
            }
        }
    }
}

fn encloses((low, high): (u64, u64), inner: (u64, u64)) -> bool {
    low <= inner.0 && inner.1 <= high
}

impl Index for BeTree {
    const NAME: &'static str = "be-tree";

    fn precision(_: &Predicate) -> Precision {
        Precision::Exact
    }

    fn insert(&mut self, number: u32, conjunctions: &Conjunctions) {
        self.insert_below(0, number, conjunctions);
    }

    fn remove(&mut self, number: u32, _: &Conjunctions) {
        let c_node = self.c_node_of[number as usize];
        self.c_nodes[c_node].leaf.retain(|&other| other != number);
        self.prune(c_node);
    }

    fn find(&mut self, event: &CodedEvent, conjunctions: &Conjunctions, found: &mut Vec<u32>) {
        self.find_below(0, event, conjunctions, found);
    }

    fn memory_usage(&self) -> usize {
        let lists: usize = self.c_nodes.values().map(|node| node.leaf.capacity() + node.p_nodes.capacity()).sum();
        self.c_nodes.memory_usage()
            + self.p_nodes.memory_usage()
            + self.intervals.memory_usage()
            + (lists + self.c_node_of.capacity()) * size_of::<u32>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Engine;
    use crate::index::Indexed;
    use crate::samples::{PAPER, engine, event, found};
    use enroute_filter::{Event, Filter};
    use enroute_matcher::SubscriptionId;

    #[test]
    fn a_sixth_conjunction_splits_the_leaf() {
        let mut engine = engine::<BeTree>(&PAPER);
        let tree = &engine.index;
        // B is the most common attribute (s1, s3, s4 and s6), so these move to its leaf. The others stay.
        assert_eq!((tree.p_nodes.len(), tree.intervals.len(), tree.c_nodes.len()), (1, 1, 2));
        assert_eq!((&tree.c_nodes[0].leaf[..], &tree.c_nodes[1].leaf[..]), (&[1, 4][..], &[0, 2, 3, 5][..]));
        assert_eq!(found(&mut engine, &event(&[("B", 1), ("C", 6), ("E", 5)])), [3]);
    }

    #[test]
    fn intervals_are_split_and_empty_nodes_removed() {
        let mut engine = Indexed::<BeTree>::default();
        let filter = |id: u64| Filter::parse(&format!("a between {id} and {} and b = {}", id + 3, id % 5)).unwrap();
        assert!((0..1_000).all(|id| engine.insert(SubscriptionId(id), &filter(id))));
        let tree = &engine.index;
        let longest = tree.c_nodes.values().map(|node| node.leaf.len()).max();
        assert!(longest <= Some(2 * INITIAL_LEAF_CAPACITY) && tree.intervals.len() > 100, "{longest:?}");
        for value in 0..1_003_u64 {
            let event = Event::builder().attribute("a", value as i64).attribute("b", 2).build().unwrap();
            let expected: Vec<u64> =
                (value.saturating_sub(3)..=value).filter(|id| *id < 1_000 && id % 5 == 2).collect();
            assert_eq!(found(&mut engine, &event), expected);
        }
        // Keep one subscription, because an empty engine resets itself.
        assert!((1..1_000).all(|id| engine.remove(SubscriptionId(id))));
        let tree = &engine.index;
        let (p_nodes, c_nodes) = (tree.p_nodes.len(), tree.c_nodes.len());
        assert!(p_nodes <= 2 && c_nodes < 30, "{p_nodes} {c_nodes}");
        assert_eq!(tree.c_nodes.values().map(|node| node.leaf.len()).sum::<usize>(), 1);
    }
}
