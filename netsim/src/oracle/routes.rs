//! The invariants of routes and tables in a converged network.

use crate::World;
use crate::oracle::EventPath;
use crate::oracle::paths::{Graph, links_in_tree};
use crate::world::Host;
use crate::world::network::link::Connection;
use enroute_broker::LONG_WAY;
use enroute_types::{BrokerId, LinkId, LinkStatus, NO_PUBLISHERS, Status};
use std::collections::{BTreeMap, BTreeSet};

/// The most paths to check. In a larger network, only the paths from an evenly spaced sample of brokers are checked.
const MAX_CHECKED_PATHS: usize = 250_000;

/// A broker without publishers receives no announcements, so its view does not matter.
fn is_unsynchronised(status: &Status) -> bool {
    !status.complete && status.scope != NO_PUBLISHERS
}

impl World {
    /// Whether a broker in the core, or with a path to it, has yet to announce its scope or to get the answers.
    pub(crate) fn has_unsynchronised_broker(&mut self) -> bool {
        self.hosts.iter_mut().enumerate().any(|(index, host)| {
            host.core.as_mut().is_some_and(|core| is_unsynchronised(&core.brief_status()))
                && self.net.reaches_core(index)
        })
    }

    /// Checks that nothing is pending, that subscriptions are synchronised, and that every broker's routes match the
    /// true network in reachability and cost and are symmetric.
    pub(crate) fn check_settled(&mut self) {
        self.oracle.indices = self.places();
        for host in 0..self.hosts.len() {
            let Some(status) = self.hosts[host].core.as_mut().map(|core| core.brief_status()) else { continue };
            self.note_costs(&status.links);
            // A leaf without a path to the core cannot know the remote subscriptions, and must report that.
            let (reaches_core, name) = (self.net.reaches_core(host), self.hosts[host].name.clone());
            let incomplete = is_unsynchronised(&status) && reaches_core;
            if status.complete && status.scope != NO_PUBLISHERS && !reaches_core {
                self.complain(format!("{name} reports synchronised subscriptions, but has no path to the core"));
            }
            if status.reliable.behind + status.reliable.asking > 0 {
                self.complain(format!(
                    "the network converged, but reliable events from or for {name} are outstanding: {:?}",
                    status.reliable
                ));
            }
            if status.starting || incomplete || status.waiting_publications > 0 || status.parked_events > 0 {
                self.complain(format!(
                    "the network converged, but {name} is busy (starting: {}, unsynchronised: {}, \
                     held publications: {}, held events: {})",
                    status.starting, incomplete, status.waiting_publications, status.parked_events
                ));
            }
        }
        self.note_fixed_costs();
        self.note_listed_costs();
        let graph = self.net.graph();
        let every = (self.hosts.len() * self.hosts.len()).div_ceil(MAX_CHECKED_PATHS).max(1);
        for host in (0..self.hosts.len()).step_by(every) {
            for complaint in self.check_routes(&graph, host) {
                self.complain(complaint);
            }
        }
    }

    /// Adopts a broker's costs for measured links, because its estimate follows a change of the round trip only slowly.
    fn note_costs(&mut self, links: &[LinkStatus]) {
        let links = if self.settings.link.measured && self.net.mesh.is_none() { links } else { &[] };
        for link in links {
            let (number, side) = Connection::of_link(LinkId(link.link));
            let Some(connection) = self.net.connections.get(&number) else { continue };
            let edge = &mut self.net.edges[connection.edge];
            if !edge.uplink && std::mem::replace(&mut edge.costs[side], link.cost) != link.cost {
                self.invalidate_links();
            }
        }
    }

    /// Raises the cost of each link to the `peer_costs` of its ends.
    fn note_fixed_costs(&mut self) {
        for edge in self.net.edges.iter_mut().filter(|edge| !edge.uplink) {
            let [a, b] = edge.hosts;
            let fixed = |(own, other): (usize, usize)| self.hosts[own].profile.peer_costs.get(&other).copied();
            edge.listed_cost = [(a, b), (b, a)].into_iter().filter_map(fixed).max().unwrap_or(0);
        }
    }

    /// Adopts the costs that brokers which choose their links list. [`super::regions`] checks their effect.
    fn note_listed_costs(&mut self) {
        for edge in self.net.edges.iter_mut().filter(|_| self.net.mesh.is_some()) {
            let [a, b] = edge.hosts.map(|host| &self.hosts[host]);
            let listed =
                |(own, other): (&Host, &Host)| Some(own.core.as_ref()?.link_state(own.id)?.link_to(other.id)?.cost);
            edge.listed_cost =
                [(a, b), (b, a)].into_iter().filter_map(listed).map(|cost| cost % LONG_WAY).max().unwrap_or(0);
        }
    }

    /// The violations in one broker's routes.
    fn check_routes(&self, graph: &Graph, host: usize) -> Vec<String> {
        let Some(core) = &self.hosts[host].core else { return Vec::new() };
        let (distances, name) = (graph.distances(host), &self.hosts[host].name);
        let mut complaints = Vec::new();
        for (&id, &to) in self.oracle.indices.iter().filter(|&(_, &to)| to != host) {
            let reported = core.route_to(id).map(|(_, cost)| cost);
            if distances[to] != reported {
                let (truth, other) = (distances[to], &self.hosts[to].name);
                complaints.push(format!("{name} has a route to {other} with cost {reported:?} instead of {truth:?}"));
            }
        }
        let others = self.oracle.indices.values().copied().filter(|&to| to != host);
        let reached = others.filter(|&to| self.next_hop(host, to).is_some());
        complaints.extend(asymmetries(graph, host, reached, |at, to| self.next_hop(at, to)));
        complaints
    }

    /// The next hop from `at` towards `to`, according to the routing table of `at`.
    fn next_hop(&self, at: usize, to: usize) -> Option<usize> {
        let (next, _) = self.hosts[at].core.as_ref()?.route_to(self.hosts[to].id)?;
        self.oracle.indices.get(&next).copied()
    }

    fn places(&self) -> BTreeMap<BrokerId, usize> {
        // If two brokers share an identity, prefer one that is up.
        let (mut down, up): (Vec<_>, Vec<_>) = self.hosts.iter().enumerate().partition(|(_, host)| host.core.is_none());
        down.extend(up);
        down.into_iter().map(|(place, host)| (host.id, place)).collect()
    }

    /// Checks that each event of a converged period crossed exactly the union of the shortest paths to its subscribers.
    pub(crate) fn check_crossings(&mut self, crossed: &[EventPath]) {
        let graph = self.net.graph_with_leaves();
        let tree = graph.shared_tree();
        for event in crossed {
            for percent in stretches(&graph, event) {
                *self.metrics.stretch.entry(percent).or_default() += 1;
            }
            self.metrics.calm_tree += links_in_tree(&tree, event.host, event.interested.iter().copied());
            let mut expected = BTreeSet::new();
            for &to in &event.interested {
                expected.extend(self.route(event.host, to));
            }
            self.metrics.calm_publications += 1;
            self.metrics.calm_crossings += event.crossings.len() as u64;
            self.metrics.calm_union += expected.len() as u64;
            let once: BTreeSet<[usize; 2]> = event.crossings.iter().copied().collect();
            for &[from, to] in once.difference(&expected) {
                if let Some(link) = self.link_between(from, to) {
                    self.metrics.links[link].useless += 1;
                }
            }
            // A broker that has summarised filters sends more, and one that merges them inexactly receives more.
            let may_summarise = |host: &usize| self.hosts[*host].profile.remote_filter_bytes.is_some();
            let is_exact =
                self.settings.config.merging.imperfect.is_none() && !once.iter().flatten().any(may_summarise);
            if !once.is_superset(&expected) || is_exact && once != expected || once.len() != event.crossings.len() {
                let missing: Vec<_> = expected.difference(&once).collect();
                let useless: Vec<_> = once.difference(&expected).collect();
                let number = event.number;
                let from = event.host;
                let count = event.crossings.len();
                self.complain(format!(
                    "publication {number} of broker {from} crossed {count} links ({} distinct); \
                     missing {missing:?}, unnecessary {useless:?}",
                    once.len()
                ));
            }
        }
    }

    /// The links that an event must take between two brokers: up through the leaves' parents, across the core and down
    /// again. It turns at the lowest common ancestor.
    pub(super) fn route(&self, from: usize, to: usize) -> Vec<[usize; 2]> {
        let (up, mut down) = (self.net.chain(from), self.net.chain(to));
        let meet = up.iter().position(|broker| down.contains(broker));
        let up = &up[..meet.map_or(up.len(), |place| place + 1)];
        let (Some(&top), Some(&core)) = (up.last(), down.last()) else { return Vec::new() };
        let turn = if meet.is_some() { top } else { core };
        let place = down.iter().position(|&broker| broker == turn).unwrap_or(0);
        down.truncate(place + 1);
        down.reverse();
        if meet.is_none() && (self.net.is_leaf(top) || self.net.is_leaf(core)) {
            return Vec::new();
        }
        let steps = |brokers: &[usize]| brokers.windows(2).map(|pair| [pair[0], pair[1]]).collect::<Vec<_>>();
        [steps(up), path(self.hosts.len(), top, turn, |at, to| self.next_hop(at, to)), steps(&down)].concat()
    }

    /// Checks the number of brokers that have stopped because their identity is in use.
    pub(crate) fn expect_in_use(&mut self, brokers: u64) {
        let found = std::mem::take(&mut self.oracle.in_use);
        if found != brokers {
            self.complain(format!("{found} brokers stopped because their identity is in use, instead of {brokers}"));
        }
    }

    /// Checks that no broker holds any filter, as required when there are no subscriptions.
    pub fn check_empty(&mut self) {
        for host in 0..self.hosts.len() {
            let Some(status) = self.status(host) else { continue };
            let name = self.hosts[host].name.clone();
            let own = status.subscriptions + status.forest_nodes + status.forest_roots + status.announced;
            if own > 0 {
                self.complain(format!("no subscriptions remain, but the filter index of {name} is not empty"));
            }
            for broker in status.brokers.iter().filter(|broker| broker.interest + broker.announced > 0) {
                let other = &broker.peer_id;
                let interest = broker.interest;
                let announced = broker.announced;
                self.complain(format!(
                    "no subscriptions remain, but {name} holds {interest} filters of {other} and announces {announced}"
                ));
            }
            let of_leaves: u64 = status.leaves.iter().map(|leaf| leaf.interest + leaf.told).sum();
            let of_uplink = status.uplink.map_or(0, |uplink| uplink.announced + uplink.interest);
            if of_leaves + of_uplink > 0 {
                self.complain(format!(
                    "no subscriptions remain, but {name} holds {of_leaves} leaf filters and {of_uplink} upstream filters"
                ));
            }
        }
    }
}

/// The path between two brokers according to their routing tables. It is incomplete if the tables lead nowhere.
fn path(brokers: usize, from: usize, to: usize, next_hop: impl Fn(usize, usize) -> Option<usize>) -> Vec<[usize; 2]> {
    let mut path = Vec::new();
    let mut at = from;
    while at != to && path.len() <= brokers {
        let Some(next) = next_hop(at, to) else { break };
        path.push([at, next]);
        at = next;
    }
    path
}

/// The cost of an event's path to each interested broker, in percent of the shortest path.
fn stretches(graph: &Graph, event: &EventPath) -> Vec<u64> {
    let mut costs = BTreeMap::from([(event.host, 0)]);
    for [from, to] in &event.crossings {
        if let (Some(&cost), Some(&link)) = (costs.get(from), graph.neighbours[*from].get(to)) {
            costs.entry(*to).or_insert(cost + link);
        }
    }
    let distances = graph.distances(event.host);
    let percent = |to: &usize| Some(costs.get(to)? * 100 / distances[*to].filter(|&least| least > 0)?);
    event.interested.iter().filter_map(percent).collect()
}

/// Describes the paths from one broker that do not arrive, are not the shortest, or differ from their return path.
fn asymmetries(
    graph: &Graph,
    from: usize,
    reached: impl Iterator<Item = usize>,
    next_hop: impl Fn(usize, usize) -> Option<usize>,
) -> Vec<String> {
    let mut complaints = Vec::new();
    let (brokers, distances) = (graph.neighbours.len(), graph.distances(from));
    for to in reached {
        let there = path(brokers, from, to, &next_hop);
        let cost: Option<u64> = there.iter().map(|[a, b]| graph.neighbours[*a].get(b)).sum();
        if there.last().map(|link| link[1]) != Some(to) || cost != distances[to] {
            complaints.push(format!(
                "the path from {from} to {to} is {there:?} with cost {cost:?}, which is not the shortest"
            ));
        }
        let back: Vec<_> = path(brokers, to, from, &next_hop).into_iter().rev().map(|[a, b]| [b, a]).collect();
        if there != back {
            complaints.push(format!("the path from {from} to {to} is {there:?}, but the return path is {back:?}"));
        }
    }
    complaints
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts the violations in routing tables that are given as (at, to, next).
    fn found(graph: &Graph, list: &[(usize, usize, usize)]) -> usize {
        let hops: BTreeMap<(usize, usize), usize> = list.iter().map(|&(at, to, next)| ((at, to), next)).collect();
        let of_one = |from: usize| {
            let reached = hops.keys().filter(|&&(at, _)| at == from).map(|&(_, to)| to);
            asymmetries(graph, from, reached, |at, to| hops.get(&(at, to)).copied()).len()
        };
        (0..graph.neighbours.len()).map(of_one).sum()
    }

    #[test]
    fn loops_detours_and_one_way_paths_are_found() {
        let square = [[0, 1], [1, 2], [2, 3], [3, 0]];
        let graph = Graph::new(4, square.into_iter().map(|link| (link, 1)));
        let good = [(0, 2, 1), (1, 2, 2), (2, 0, 1), (1, 0, 0), (0, 1, 1), (2, 1, 1)];
        assert_eq!(found(&graph, &[(0, 1, 1), (1, 0, 0)]), 0);
        assert_eq!(found(&graph, &good), 0);
        let return_by_3 = [(2, 0, 3), (3, 0, 0), (3, 2, 2), (0, 3, 3), (2, 3, 3)];
        // A later entry replaces an earlier one.
        let one_way = [&good[..], &return_by_3].concat();
        assert_eq!(found(&graph, &one_way), 2);
        assert!(found(&graph, &[(0, 2, 1), (1, 2, 0)]) > 0);
        let detour = [(0, 1, 3), (3, 1, 2), (2, 1, 1), (1, 0, 2), (2, 0, 3), (3, 0, 0)];
        assert!(found(&graph, &detour) > 0);
    }
}
