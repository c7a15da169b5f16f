//! SIENA's basic scheme. All brokers share one spanning tree, forward subscriptions along it until they are covered,
//! and match events at every hop (Carzaniga, Rosenblum, Wolf: Design and evaluation of a wide-area event notification
//! service, 2001; subscription forwarding). The tree is the shortest-path tree of one broker. SIENA does not repair it
//! after a failure. This model repairs it immediately and at no cost once the failure is detected, which is SIENA's
//! best case.

use crate::experiment::compare::workload::{EventTrace, Links};
use crate::oracle::paths::Graph;
use enroute_broker::{AnnouncedFilter, Digest, Interest, InterestPart, LeafMessage, Message};
use enroute_covering::{Forest, RootChange, RootDifference};
use enroute_filter::{Conjunction, Event, Filter};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The source number for a broker's local clients. Other numbers are neighbours.
const CLIENTS: u64 = u64::MAX;

/// The tables of one broker in the tree.
#[derive(Default)]
struct Node {
    /// The filters that each tree neighbour has announced.
    wanted: BTreeMap<usize, BTreeMap<AnnouncedFilter, Conjunction>>,
    /// For each tree neighbour, the forest of all other sources' filters. Its roots are announced to that neighbour.
    told: BTreeMap<usize, Forest>,
    /// The number of local subscriptions with each conjunction.
    own: BTreeMap<AnnouncedFilter, u64>,
    /// The parent in a hierarchy, which receives all events.
    server: Option<usize>,
}

/// A network of SIENA brokers.
pub(super) struct Siena {
    nodes: Vec<Node>,
    control_bytes: u64,
}

impl Siena {
    pub(super) fn new(graph: &Graph) -> Siena {
        let mut nodes: Vec<Node> = graph.neighbours.iter().map(|_| Node::default()).collect();
        for (broker, towards_root) in graph.shared_tree().into_iter().enumerate() {
            if let Some(next) = towards_root {
                for (one, other) in [(broker, next), (next, broker)] {
                    nodes[one].told.insert(other, Forest::new());
                    nodes[one].wanted.insert(other, BTreeMap::new());
                }
            }
        }
        Siena { nodes, control_bytes: 0 }
    }

    /// The hierarchical client/server scheme. Subscriptions travel up the tree until they are covered. All events
    /// travel up to the root, and down to their subscribers.
    pub(super) fn hierarchical(graph: &Graph) -> Siena {
        let mut nodes: Vec<Node> = graph.neighbours.iter().map(|_| Node::default()).collect();
        for (broker, server) in graph.shared_tree().into_iter().enumerate() {
            if let Some(server) = server {
                nodes[broker].told.insert(server, Forest::new());
                nodes[broker].server = Some(server);
                nodes[server].wanted.insert(broker, BTreeMap::new());
            }
        }
        Siena { nodes, control_bytes: 0 }
    }

    /// Rebuilds the tree over other links with the current subscriptions, at no cost.
    pub(super) fn rebuilt<'a>(&self, graph: &Graph, wanted: impl Iterator<Item = (usize, &'a Filter)>) -> Siena {
        let mut rebuilt = Siena::new(graph);
        for (broker, filter) in wanted {
            rebuilt.replace(broker, Some(filter), None);
        }
        Siena { control_bytes: self.control_bytes, ..rebuilt }
    }

    /// The bytes of all control messages.
    pub(super) fn control_bytes(&self) -> u64 {
        self.control_bytes
    }

    /// Adds, removes or replaces a local subscription.
    pub(super) fn replace(&mut self, broker: usize, new: Option<&Filter>, old: Option<&Filter>) {
        let mut change = RootChange::default();
        for conjunction in new.into_iter().flat_map(Filter::conjunctions) {
            let count = self.nodes[broker].own.entry(AnnouncedFilter::of(conjunction)).or_default();
            *count += 1;
            if *count == 1 {
                change.added.push(Arc::new(conjunction.clone()));
            }
        }
        for conjunction in old.into_iter().flat_map(Filter::conjunctions) {
            let announced = AnnouncedFilter::of(conjunction);
            let Some(count) = self.nodes[broker].own.get_mut(&announced) else { continue };
            *count -= 1;
            if *count == 0 {
                self.nodes[broker].own.remove(&announced);
                change.removed.push(Arc::new(conjunction.clone()));
            }
        }
        self.spread(broker, CLIENTS, change);
    }

    /// Propagates a change of one source's filters, with one message for each affected link.
    fn spread(&mut self, broker: usize, source: u64, change: RootChange) {
        let mut queue = VecDeque::from([(broker, source, change)]);
        while let Some((broker, source, change)) = queue.pop_front() {
            let neighbours: Vec<usize> = self.nodes[broker].told.keys().copied().collect();
            for neighbour in neighbours.into_iter().filter(|&neighbour| neighbour as u64 != source) {
                let Some(told) = self.nodes[broker].told.get_mut(&neighbour) else { continue };
                let mut roots = RootDifference::default();
                for added in &change.added {
                    roots.apply(told.insert(source, added));
                }
                for removed in &change.removed {
                    roots.apply(told.remove(source, removed));
                }
                let roots = roots.into_change();
                if !roots.is_empty() {
                    self.control_bytes += message_bytes(&roots);
                    self.learn(neighbour, broker, &roots);
                    queue.push_back((neighbour, broker as u64, roots));
                }
            }
        }
    }

    fn learn(&mut self, broker: usize, from: usize, change: &RootChange) {
        let Some(wanted) = self.nodes[broker].wanted.get_mut(&from) else { return };
        for added in &change.added {
            wanted.insert(AnnouncedFilter::of(added), (**added).clone());
        }
        for removed in &change.removed {
            wanted.remove(&AnnouncedFilter::of(removed));
        }
    }

    /// Forwards an event to each interested neighbour except the sender, even over dead links.
    pub(super) fn publish(
        &self,
        origin: usize,
        event: &Event,
        clients: &BTreeMap<usize, u64>,
        bytes: u64,
        links: &Links,
    ) -> EventTrace {
        let mut trip = EventTrace { origin, ..EventTrace::default() };
        let mut queue = VecDeque::from([(origin, origin)]);
        while let Some((broker, from)) = queue.pop_front() {
            trip.arrive(broker, clients);
            if let Some(server) =
                self.nodes[broker].server.filter(|&server| server != from && links.carry(broker, server))
            {
                trip.crossings.push(([broker, server], bytes));
                queue.push_back((server, broker));
            }
            for (&to, wanted) in &self.nodes[broker].wanted {
                let is_wanted = || wanted.values().any(|conjunction| conjunction.matches(event));
                if to != from && links.carry(broker, to) && is_wanted() {
                    trip.crossings.push(([broker, to], bytes));
                    queue.push_back((to, broker));
                }
            }
        }
        trip
    }
}

/// The size of the control message for a change.
pub(super) fn message_bytes(change: &RootChange) -> u64 {
    let encode = |list: &[Arc<Conjunction>]| list.iter().map(|it| AnnouncedFilter::of(it)).collect();
    let part = InterestPart {
        version: 1,
        whole: false,
        added: encode(&change.added),
        removed: encode(&change.removed),
        last: true,
        digest: Digest::default(),
    };
    enroute_wire::message_size(&Message::Leaf(LeafMessage::Interest(Interest::new(1, part)))) as u64
}
