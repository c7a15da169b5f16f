//! Shortest paths on which all brokers agree.
//!
//! Paths are compared by the sum of their link costs, and then by the sum of 48-bit hashes of each link's unordered
//! ends. The second sum removes all ties, barring a hash collision. The best path from a to b is therefore the best
//! path from b to a, and each of its subpaths is a best path, so every broker forwards as the others expect.

use super::link_states::{LinkStateDb, length};
use super::links::LONG_WAY;
use crate::context::MAX_ROUND_TRIP;
use crate::{BrokerId, LinkState};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

/// The length of a path, in the order of preference.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Distance {
    /// The sum of the link costs.
    pub(crate) cost: u64,
    /// The sum of the link hashes. It does not overflow for up to 2^16 links.
    tie: u64,
}

impl Distance {
    /// The length of a link between two brokers.
    pub(super) fn of_link(cost: u32, a: BrokerId, b: BrokerId) -> Distance {
        Distance { cost: u64::from(cost), tie: pair_hash(a, b) }
    }

    fn plus(self, link: Distance) -> Distance {
        Distance { cost: self.cost.saturating_add(link.cost), tie: self.tie.saturating_add(link.tie) }
    }
}

/// The route to a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    /// The first broker on the path.
    pub(crate) next_hop: BrokerId,
    /// The length of the path.
    pub(crate) distance: Distance,
    /// The number of the last broker before the destination.
    parent: u32,
    /// The number of links on the path.
    pub(super) hops: NonZeroU16,
    /// The sum of their round trips in milliseconds.
    delay_ms: u16,
}

impl Route {
    /// The round trip along the path, if the link costs are measured. It is accurate to a factor of about two.
    pub(super) fn delay(&self) -> Duration {
        Duration::from_millis(self.delay_ms.into()).min(MAX_ROUND_TRIP)
    }
}

/// The measured cost of a link. It is the lower one of its ends, because the other may list a
/// [surcharge](super::surcharges).
fn delay_ms(a: &LinkState, b: &LinkState) -> u16 {
    let costs = [a.link_to(b.origin), b.link_to(a.origin)].into_iter().flatten().map(|end| end.cost % LONG_WAY);
    u16::try_from(costs.min().unwrap_or(0)).unwrap_or(u16::MAX)
}

/// A 48-bit hash of the unordered pair.
fn pair_hash(a: BrokerId, b: BrokerId) -> u64 {
    let (low, high) = (a.min(b).0, a.max(b).0);
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&low.to_le_bytes());
    bytes[8..].copy_from_slice(&high.to_le_bytes());
    xxhash_rust::xxh3::xxh3_64(&bytes) >> 16
}

/// The routes to all reachable brokers, which are updated incrementally.
#[derive(Debug)]
pub(super) struct Routes {
    /// This broker's number.
    me: u32,
    /// Indexed by the destination's number. This broker has no route.
    routes: Vec<Option<Route>>,
}

/// A candidate path: its length, and the numbers of its destination and of the broker before that.
type Candidate = Reverse<(Distance, u32, u32)>;

/// The values before a change, keyed by broker number.
pub(super) type Before<T> = BTreeMap<u32, Option<T>>;

impl Routes {
    pub(super) fn new(me: u32) -> Routes {
        Routes { me, routes: Vec::new() }
    }

    /// Computes all routes. The result equals that of [`Routes::update`] with all records as new.
    pub(super) fn from_scratch(me: u32, records: &LinkStateDb) -> Routes {
        let mut routes = Routes::new(me);
        let mut candidates = BinaryHeap::new();
        for &(neighbour, link) in records.links_of(me) {
            routes.relax(me, neighbour, link, &mut candidates);
        }
        routes.run_dijkstra(candidates, records, |_, _| {});
        routes
    }

    pub(super) fn get(&self, broker: u32) -> Option<&Route> {
        self.routes.get(broker as usize)?.as_ref()
    }

    /// Updates the routes for the `changed` link states, which are given with their old values. Returns the old route
    /// of each broker whose route has changed.
    ///
    /// The update first cuts off the subtrees of the shortest-path tree below links that have gone or changed their
    /// cost. Dijkstra's algorithm then reaches the brokers that were cut off or have a better path. The time is
    /// proportional to the changed routes and their links, times a logarithm, and not to the number of all brokers.
    pub(super) fn update(&mut self, changed: &Before<Arc<LinkState>>, records: &LinkStateDb) -> Before<Route> {
        let mut before = Before::new();
        for (&origin, old) in changed {
            self.cut_changed_links(origin, old.as_deref(), records, &mut before);
        }
        let mut candidates = BinaryHeap::new();
        for &broker in before.keys() {
            for &(neighbour, link) in records.links_of(broker) {
                self.relax(neighbour, broker, link, &mut candidates);
            }
        }
        for &origin in changed.keys() {
            for &(neighbour, link) in records.links_of(origin) {
                self.relax(neighbour, origin, link, &mut candidates);
                self.relax(origin, neighbour, link, &mut candidates);
            }
        }
        self.run_dijkstra(candidates, records, |broker, old| {
            before.entry(broker).or_insert(old);
        });
        before.retain(|&broker, old| self.get(broker) != old.as_ref());
        before
    }

    /// Cuts off the origin of a changed record and its children, where their link to their parent has changed.
    fn cut_changed_links(
        &mut self,
        origin: u32,
        old: Option<&LinkState>,
        records: &LinkStateDb,
        before: &mut Before<Route>,
    ) {
        let listed = old.into_iter().flat_map(|old| &old.links);
        let children = listed.filter_map(|link| records.numbers.get(link.neighbour));
        let on_it: Vec<u32> = children.filter(|&child| self.parent(child) == Some(origin)).chain([origin]).collect();
        for child in on_it {
            let Some(route) = self.get(child) else { continue };
            let present =
                records.at(child).zip(records.at(route.parent)).and_then(|(child, parent)| length(parent, child));
            if present.is_none_or(|link| self.distance(route.parent).map(|to| to.plus(link)) != Some(route.distance))
                || self.delay_through(route.parent, child, records) != route.delay_ms
            {
                self.cut(child, records, before);
            }
        }
    }

    /// Removes the routes of a broker and of its subtree.
    fn cut(&mut self, broker: u32, records: &LinkStateDb, before: &mut Before<Route>) {
        let mut cut = vec![broker];
        while let Some(broker) = cut.pop() {
            let Some(route) = self.routes.get_mut(broker as usize).and_then(Option::take) else { continue };
            before.entry(broker).or_insert(Some(route));
            let links = records.at(broker).into_iter().flat_map(|record| &record.links);
            let neighbours = links.filter_map(|link| records.numbers.get(link.neighbour));
            cut.extend(neighbours.filter(|&child| self.parent(child) == Some(broker)));
        }
    }

    /// Accepts the shortest candidates that improve a route, and relaxes their links. Calls `note` with each rerouted
    /// broker and its old route.
    fn run_dijkstra(
        &mut self,
        mut candidates: BinaryHeap<Candidate>,
        records: &LinkStateDb,
        mut note: impl FnMut(u32, Option<Route>),
    ) {
        while let Some(Reverse((distance, broker, parent))) = candidates.pop() {
            if self.distance(broker).is_some_and(|present| present <= distance) {
                continue;
            }
            let Some(record) = records.at(broker) else { continue };
            let (next_hop, hops) = match self.get(parent) {
                Some(onto) => (onto.next_hop, onto.hops.saturating_add(1)),
                None => (record.origin, NonZeroU16::MIN),
            };
            if self.routes.len() <= broker as usize {
                self.routes.resize(broker as usize + 1, None);
            }
            let delay_ms = self.delay_through(parent, broker, records);
            let old = self.routes[broker as usize].replace(Route { next_hop, distance, parent, hops, delay_ms });
            note(broker, old);
            for &(neighbour, link) in records.links_of(broker) {
                self.relax(broker, neighbour, link, &mut candidates);
            }
        }
    }

    /// The delay of the path through `from` to its neighbour `to`.
    fn delay_through(&self, from: u32, to: u32, records: &LinkStateDb) -> u16 {
        let link = records.at(from).zip(records.at(to)).map_or(0, |(from, to)| delay_ms(from, to));
        self.get(from).map_or(0, |route| route.delay_ms).saturating_add(link)
    }

    /// Adds the path through `from` to `to` as a candidate, if it is better than the current route.
    fn relax(&self, from: u32, to: u32, link: Distance, candidates: &mut BinaryHeap<Candidate>) {
        let Some(distance) = self.distance(from).map(|to_it| to_it.plus(link)) else { return };
        if self.distance(to).is_none_or(|present| distance < present) {
            candidates.push(Reverse((distance, to, from)));
        }
    }

    /// The distance to a broker, or `None` if it is unreachable.
    fn distance(&self, broker: u32) -> Option<Distance> {
        if broker == self.me { Some(Distance::default()) } else { Some(self.get(broker)?.distance) }
    }

    /// The last broker before this one on the path to it.
    pub(super) fn parent(&self, broker: u32) -> Option<u32> {
        self.get(broker).map(|route| route.parent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LinkEnd;
    use crate::overlay::routing::link_state_with;

    /// A plain implementation of Dijkstra's algorithm, as the reference for the incremental one.
    fn shortest_paths(me: BrokerId, records: &LinkStateDb) -> BTreeMap<BrokerId, Route> {
        let mut routes = BTreeMap::new();
        let number = |broker| records.numbers.get(broker).unwrap();
        let mut queue = BinaryHeap::from([Reverse((Distance::default(), me, me, me, 0u16))]);
        while let Some(Reverse((distance, broker, parent, next_hop, hops))) = queue.pop() {
            if (broker == me && hops > 0) || routes.contains_key(&broker) {
                continue;
            }
            if let Some(hops) = NonZeroU16::new(hops) {
                let to_parent = routes.get(&parent).map_or(0, |route: &Route| route.delay_ms);
                let delay_ms = to_parent + delay_ms(records.get(parent).unwrap(), records.get(broker).unwrap());
                routes.insert(broker, Route { next_hop, parent: number(parent), distance, hops, delay_ms });
            }
            for end in records.get(broker).into_iter().flat_map(|record| &record.links) {
                if let Some(link) = records.link(broker, end.neighbour) {
                    let first = if broker == me { end.neighbour } else { next_hop };
                    queue.push(Reverse((distance.plus(link), end.neighbour, broker, first, hops + 1)));
                }
            }
        }
        routes
    }

    fn network(edges: &[(u64, u64, u32)]) -> LinkStateDb {
        let mut links: BTreeMap<BrokerId, Vec<LinkEnd>> = BTreeMap::new();
        for &(a, b, cost) in edges {
            links.entry(BrokerId(a)).or_default().push(LinkEnd { neighbour: BrokerId(b), cost, nonce: a ^ b });
            links.entry(BrokerId(b)).or_default().push(LinkEnd { neighbour: BrokerId(a), cost: 1, nonce: a ^ b });
        }
        let record = |(origin, mut links): (BrokerId, Vec<LinkEnd>)| {
            links.sort_by_key(|link| link.neighbour);
            Arc::new(link_state_with(origin, links))
        };
        let mut records = LinkStateDb::default();
        for origin in links {
            records.insert(record(origin));
        }
        records
    }

    /// Finds the best path by enumerating all simple paths.
    fn best(records: &LinkStateDb, from: BrokerId, to: BrokerId) -> Option<(Distance, Vec<BrokerId>)> {
        let mut found: Option<(Distance, Vec<BrokerId>)> = None;
        let mut stack = vec![(Distance::default(), vec![from])];
        while let Some((distance, path)) = stack.pop() {
            let last = path[path.len() - 1];
            if last == to {
                if found.as_ref().is_none_or(|(best, _)| distance < *best) {
                    found = Some((distance, path));
                }
                continue;
            }
            let record = records.get(last).unwrap();
            for end in &record.links {
                let Some(link) = records.link(last, end.neighbour) else { continue };
                if !path.contains(&end.neighbour) {
                    let mut path = path.clone();
                    path.push(end.neighbour);
                    stack.push((distance.plus(link), path));
                }
            }
        }
        found
    }

    #[test]
    fn routes_are_the_best_of_all_paths_and_symmetric() {
        let grid = [(1, 2, 1), (2, 3, 1), (4, 5, 1), (5, 6, 2), (1, 4, 1), (2, 5, 3), (3, 6, 1), (6, 7, 1), (3, 7, 2)];
        let records = network(&grid);
        for from in (1..=7).map(BrokerId) {
            let routes = shortest_paths(from, &records);
            assert_eq!(routes.len(), records.len() - 1);
            for (&to, route) in &routes {
                let (distance, path) = best(&records, from, to).unwrap();
                assert_eq!((route.distance, route.next_hop), (distance, path[1]), "{from} to {to}");
                assert_eq!(usize::from(route.hops.get()), path.len() - 1);
                assert_eq!(shortest_paths(to, &records)[&from].next_hop, path[path.len() - 2]);
            }
        }
    }

    #[test]
    fn an_edge_needs_both_ends_and_one_nonce() {
        let mut records = network(&[(1, 2, 1), (2, 3, 1)]);
        let mut half = (**records.get(BrokerId(3)).unwrap()).clone();
        half.links[0].nonce += 1;
        records.insert(Arc::new(half));
        let routes = shortest_paths(BrokerId(1), &records);
        assert_eq!(routes.keys().copied().collect::<Vec<_>>(), [BrokerId(2)]);
    }

    /// Applies batches of random changes to random networks, and checks the routes and the reported changes.
    #[test]
    fn incremental_updates_equal_a_full_computation() {
        let mut random = enroute_testkit::Random(1);
        let mut below = move |bound: u64| random.below(bound);
        let (mut cut_off, mut moved) = (0, 0);
        for _ in 0..60 {
            let brokers = 3 + below(12);
            let me = BrokerId(1);
            let mut records = LinkStateDb::default();
            let mut routes = Routes::new(records.numbers.assign(me));
            for _ in 0..60 {
                let mut changed = BTreeMap::new();
                for _ in 0..=below(3) {
                    let origin = BrokerId(1 + below(brokers));
                    let old = records.get(origin).cloned();
                    let neighbours: Vec<BrokerId> = (1..=brokers).map(BrokerId).filter(|id| *id != origin).collect();
                    let keep = below(4) > 0;
                    let links = neighbours.into_iter().filter_map(|neighbour| {
                        let held =
                            old.as_ref().and_then(|old| old.links.iter().find(|link| link.neighbour == neighbour));
                        match held {
                            Some(link) if keep && below(6) > 0 => Some(*link),
                            _ if below(3) > 0 => None,
                            // Sometimes the two ends have different nonces.
                            _ => {
                                Some(LinkEnd { neighbour, cost: 1 + below(3) as u32, nonce: u64::from(below(9) == 0) })
                            }
                        }
                    });
                    let record = link_state_with(origin, links.collect());
                    let (number, old) = records.insert(Arc::new(record));
                    changed.entry(number).or_insert(old);
                }
                let old_routes = Routes { me: routes.me, routes: routes.routes.clone() };
                let before = routes.update(&changed, &records);
                let expected = shortest_paths(me, &records);
                let anew = Routes::from_scratch(routes.me, &records);
                for broker in (1..=brokers).map(BrokerId) {
                    let new = expected.get(&broker);
                    let Some(number) = records.numbers.get(broker) else {
                        assert_eq!(new, None);
                        continue;
                    };
                    assert_eq!((routes.get(number), anew.get(number)), (new, new));
                    let old = old_routes.get(number);
                    assert_eq!(before.get(&number), (old != new).then(|| old.copied()).as_ref());
                    cut_off += u32::from(old.is_some() && new.is_none());
                    moved += u32::from(old.is_some() && new.is_some() && old != new);
                }
            }
        }
        assert!(cut_off > 500 && moved > 2_000, "the changes are to matter: {cut_off} {moved}");
    }

    #[test]
    fn a_link_has_the_same_distance_in_both_directions() {
        let (a, b) = (BrokerId(1), BrokerId(2));
        assert_eq!(Distance::of_link(1, a, b), Distance::of_link(1, b, a));
    }
}
