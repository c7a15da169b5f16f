//! The true network: reachability over time, and shortest paths.

use enroute_types::Time;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::ops::Range;

/// The history of which brokers could reach each other.
///
/// A link counts from some time after both brokers have it, which lets them synchronise and flood it, until it breaks.
#[derive(Debug, Default)]
pub(crate) struct Paths {
    /// The time of each record, and the number of those that are forgotten.
    times: Vec<Time>,
    forgotten: usize,
    /// The connected components of each broker, each with the number of the record from which it has that one.
    moves: Vec<Vec<(usize, usize)>>,
}

impl Paths {
    /// Records the links that count from now on.
    pub(crate) fn record(&mut self, now: Time, brokers: usize, links: impl Iterator<Item = [usize; 2]>) {
        self.moves.resize(brokers, Vec::new());
        let record = self.times.len();
        for (moves, part) in self.moves.iter_mut().zip(parts(brokers, links)) {
            if moves.last().is_none_or(|(_, last)| *last != part) {
                moves.push((record, part));
                self.times.resize(record + 1, now);
            }
        }
    }

    /// Records that one broker is in another component from now on. It needs an earlier record.
    pub(crate) fn record_move(&mut self, now: Time, broker: usize, part: usize) {
        self.moves[broker].push((self.times.len(), part));
        self.times.push(now);
    }

    pub(crate) fn has_record(&self) -> bool {
        !self.times.is_empty()
    }

    /// A broker's component in the last record.
    pub(crate) fn part(&self, broker: usize) -> usize {
        self.part_in(broker, self.times.len())
    }

    fn part_in(&self, broker: usize, record: usize) -> usize {
        let moves = &self.moves[broker];
        moves[moves.partition_point(|(since, _)| *since <= record) - 1].1
    }

    fn is_joined_in(&self, [a, b]: [usize; 2], record: usize) -> bool {
        self.part_in(a, record) == self.part_in(b, record)
    }

    /// The first of some records, and the others in which one of two brokers has moved, in no order.
    fn turns(&self, brokers: [usize; 2], records: Range<usize>) -> impl Iterator<Item = usize> {
        let Range { start, end } = records;
        let moves = brokers.into_iter().filter_map(|broker| self.moves.get(broker));
        let later = moves.flat_map(move |moves| &moves[moves.partition_point(|(since, _)| *since <= start)..]);
        std::iter::once(start).chain(later.map(|(since, _)| *since)).filter(move |record| *record < end)
    }

    /// The number of the first remembered record after a time.
    fn record_after(&self, time: Time) -> usize {
        self.times.partition_point(|recorded| *recorded <= time).max(self.forgotten)
    }

    /// Whether two brokers were connected throughout a period. There are no links before the first record.
    pub(crate) fn joined(&self, a: usize, b: usize, from: Time, to: Time) -> bool {
        let next = self.record_after(from);
        next > self.forgotten
            && self.turns([a, b], next - 1..self.record_after(to)).all(|record| self.is_joined_in([a, b], record))
    }

    /// The start of the connection that two brokers had at a time, or else of their next one.
    pub(crate) fn connected_since(&self, a: usize, b: usize, at: Time) -> Option<Time> {
        let turns = || self.turns([a, b], self.forgotten..self.times.len());
        let is_joined = |record: &usize| self.is_joined_in([a, b], *record);
        let next = self.record_after(at);
        let last_apart = turns().filter(|record| *record < next && !is_joined(record)).max();
        let first = turns().filter(|record| Some(*record) > last_apart && is_joined(record)).min();
        first.map(|record| self.times[record])
    }

    /// Forgets the states that had ended at a time.
    pub(crate) fn forget_before(&mut self, horizon: Time) {
        self.forgotten = self.record_after(horizon).saturating_sub(1).max(self.forgotten);
    }
}

/// The connected component of each broker, as its lowest index.
pub(crate) fn parts(brokers: usize, links: impl Iterator<Item = [usize; 2]>) -> Vec<usize> {
    let mut parts: Vec<usize> = (0..brokers).collect();
    for [a, b] in links {
        let (a, b) = (root(&parts, a), root(&parts, b));
        parts[a.max(b)] = a.min(b);
    }
    (0..brokers).map(|broker| root(&parts, broker)).collect()
}

fn root(parts: &[usize], mut broker: usize) -> usize {
    while parts[broker] != broker {
        broker = parts[broker];
    }
    broker
}

/// The links that are up, as each broker's neighbours and link costs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Graph {
    pub(crate) neighbours: Vec<BTreeMap<usize, u64>>,
}

impl Graph {
    pub(crate) fn new(brokers: usize, links: impl Iterator<Item = ([usize; 2], u64)>) -> Graph {
        let mut neighbours = vec![BTreeMap::new(); brokers];
        for ([a, b], cost) in links {
            neighbours[a].insert(b, cost);
            neighbours[b].insert(a, cost);
        }
        Graph { neighbours }
    }

    /// The connected component of each broker.
    pub(crate) fn parts(&self) -> Vec<usize> {
        let links = self.neighbours.iter().enumerate().flat_map(|(a, others)| others.keys().map(move |&b| [a, b]));
        parts(self.neighbours.len(), links)
    }

    /// The cost of the shortest path to each broker, or `None` if it is unreachable.
    pub(crate) fn distances(&self, from: usize) -> Vec<Option<u64>> {
        let mut distances = vec![None; self.neighbours.len()];
        let mut queue = BinaryHeap::from([Reverse((0, from))]);
        while let Some(Reverse((distance, broker))) = queue.pop() {
            if distances[broker].is_some() {
                continue;
            }
            distances[broker] = Some(distance);
            queue.extend(self.neighbours[broker].iter().map(|(&next, &cost)| Reverse((distance + cost, next))));
        }
        distances
    }

    /// The shortest-path tree of the first broker, as each broker's parent. Each connected component has its own tree.
    pub(crate) fn shared_tree(&self) -> Vec<Option<usize>> {
        self.ranked_tree(&Vec::from_iter(0..self.neighbours.len()))
    }

    /// Like [`Graph::shared_tree`], but the lowest rank selects the roots, and the parent among equally near ones.
    pub(crate) fn ranked_tree(&self, ranks: &[usize]) -> Vec<Option<usize>> {
        let mut roots = Vec::from_iter(0..ranks.len());
        roots.sort_by_key(|&broker| ranks[broker]);
        let mut tree = vec![None; self.neighbours.len()];
        let mut placed = vec![false; self.neighbours.len()];
        for root in roots {
            if placed[root] {
                continue;
            }
            let distances = self.distances(root);
            for (broker, distance) in distances.iter().enumerate() {
                let Some(distance) = distance else { continue };
                placed[broker] = true;
                let nearer = |&(&next, &cost): &(&usize, &u64)| distances[next].map(|d| d + cost) == Some(*distance);
                tree[broker] = self.neighbours[broker]
                    .iter()
                    .filter(nearer)
                    .map(|(&next, _)| next)
                    .min_by_key(|&next| ranks[next]);
            }
        }
        tree
    }

    /// The number of link crossings if each broker forwards its first copy to all neighbours except the sender.
    pub(crate) fn flooding(&self, from: usize) -> u64 {
        let reached: Vec<usize> = self.distances(from).iter().enumerate().filter_map(|(to, d)| d.map(|_| to)).collect();
        let ends: usize = reached.iter().map(|&broker| self.neighbours[broker].len()).sum();
        (ends + 1 - reached.len()) as u64
    }
}

/// The number of links in the union of the tree paths from one broker to others.
pub(crate) fn links_in_tree(tree: &[Option<usize>], from: usize, to: impl Iterator<Item = usize>) -> u64 {
    let up = |broker: usize| std::iter::successors(Some(broker), |&at| tree[at]);
    let own: Vec<usize> = up(from).collect();
    let mut links: BTreeSet<usize> = BTreeSet::new();
    for to in to {
        // Climb from both ends to their common ancestor. A link is identified by its lower end.
        let theirs: Vec<usize> = up(to).collect();
        let common = own.iter().rev().zip(theirs.iter().rev()).take_while(|(a, b)| a == b).count();
        links.extend(&own[..own.len() - common]);
        links.extend(&theirs[..theirs.len() - common]);
    }
    links.len() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_the_network_are_known_for_every_time() {
        let mut paths = Paths::default();
        assert!(!paths.joined(0, 2, Time(0), Time(99)));
        paths.record(Time(5), 3, [[0, 1], [1, 2]].into_iter());
        assert!(!paths.joined(0, 2, Time(4), Time(4)) && !paths.joined(0, 2, Time(4), Time(9)));
        paths.record(Time(100), 3, [[0, 1]].into_iter());
        paths.record(Time(200), 3, [[0, 1], [0, 2]].into_iter());
        assert!(paths.joined(0, 2, Time(10), Time(99)));
        assert!(!paths.joined(0, 2, Time(10), Time(100)));
        assert!(!paths.joined(0, 2, Time(150), Time(250)));
        assert!(paths.joined(0, 2, Time(200), Time(900)));
        assert!(paths.joined(0, 1, Time(5), Time(900)));
    }

    #[test]
    fn a_ring_of_four_floods_five_copies() {
        let ring = [[0, 1], [1, 2], [2, 3], [3, 0]];
        let graph = Graph::new(4, ring.into_iter().map(|link| (link, 1)));
        assert_eq!(graph.flooding(0), 5);
        assert_eq!(graph.distances(0), [Some(0), Some(1), Some(2), Some(1)]);
    }

    #[test]
    fn a_shared_tree_takes_detours_on_a_ring() {
        let ring = [[0, 1], [1, 2], [2, 3], [3, 4], [4, 0]];
        let tree = Graph::new(5, ring.into_iter().map(|link| (link, 1))).shared_tree();
        assert_eq!(tree, [None, Some(0), Some(1), Some(4), Some(0)]);
        assert_eq!(links_in_tree(&tree, 2, [3].into_iter()), 4);
        assert_eq!(links_in_tree(&tree, 2, [1, 0, 3].into_iter()), 4);
        assert_eq!(links_in_tree(&tree, 2, [2].into_iter()), 0);
    }

    #[test]
    fn each_part_of_a_network_has_a_tree_of_its_own() {
        let parts = [[0, 1], [2, 3], [3, 4], [4, 2]];
        let tree = Graph::new(6, parts.into_iter().map(|link| (link, 1))).shared_tree();
        assert_eq!(tree, [None, Some(0), None, Some(2), Some(2), None]);
        assert_eq!(links_in_tree(&tree, 3, [4].into_iter()), 2);
        assert_eq!(links_in_tree(&tree, 1, [0].into_iter()), 1);
    }

    #[test]
    fn costs_decide_and_the_unreachable_have_no_distance() {
        let graph = Graph::new(4, [([0, 1], 5), ([0, 2], 1), ([2, 1], 2)].into_iter());
        assert_eq!(graph.distances(0), [Some(0), Some(3), Some(1), None]);
        assert_eq!(graph.parts(), [0, 0, 0, 3]);
        assert_eq!(graph.flooding(3), 0);
    }
}
