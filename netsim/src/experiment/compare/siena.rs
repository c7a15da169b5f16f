//! SIENA's scheme. All brokers share one spanning tree, and match events at every hop. Advertisements spread along the
//! tree, and subscriptions travel towards the advertisements that they overlap, both until they are covered (Carzaniga,
//! Rosenblum, Wolf: Design and evaluation of a wide-area event notification service, 2001; advertisement forwarding).
//!
//! SIENA does not repair its tree after a failure. This model has the new tree as soon as the failure is detected, and
//! pays only for the table entries that change, which is SIENA's best case.

use crate::experiment::compare::workload::{EventTrace, Links};
use enroute_covering::{Forest, RootChange, RootDifference, overlaps};
use enroute_filter::{Conjunction, Event, Filter};
use enroute_types::{AnnouncedFilter, Digest, Interest, InterestPart, LeafMessage, Message};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The source number for a broker's local clients. Other numbers are neighbours.
const CLIENTS: u64 = u64::MAX;

/// The two kinds of filters, as indices of a broker's tables.
const ADVERTISED: usize = 0;
const WANTED: usize = 1;

type Filters = BTreeMap<AnnouncedFilter, Arc<Conjunction>>;

/// A broker's tables for one neighbour in the tree.
#[derive(Default)]
struct Neighbour {
    /// The filters of all other sources. Only their roots are announced to the neighbour.
    offered: [Forest; 2],
    /// The filters that the neighbour has announced.
    learnt: [Filters; 2],
}

/// The tables of one broker in the tree.
#[derive(Default)]
struct Node {
    neighbours: BTreeMap<usize, Neighbour>,
    /// The conjunctions of its clients, each with the number of its uses.
    own: [BTreeMap<AnnouncedFilter, (Arc<Conjunction>, u64)>; 2],
    /// The parent in a hierarchy, which receives all events and subscriptions.
    server: Option<usize>,
}

impl Node {
    /// Whether a subscription has to be forwarded to a neighbour.
    fn attracts(&self, neighbour: usize, wanted: &Conjunction) -> bool {
        self.server == Some(neighbour)
            || self.neighbours[&neighbour].learnt[ADVERTISED].values().any(|advertised| overlaps(advertised, wanted))
    }
}

/// A network of SIENA brokers.
pub(super) struct Siena {
    nodes: Vec<Node>,
    /// The filters that each publishing client has advertised.
    advertisements: BTreeMap<usize, Vec<Filter>>,
    control_bytes: u64,
}

impl Siena {
    /// The peer-to-peer scheme. `tree` has the parent of each broker.
    pub(super) fn new(tree: &[Option<usize>]) -> Siena {
        let mut nodes: Vec<Node> = tree.iter().map(|_| Node::default()).collect();
        for (broker, parent) in tree.iter().enumerate().filter_map(|(broker, parent)| Some((broker, (*parent)?))) {
            nodes[broker].neighbours.insert(parent, Neighbour::default());
            nodes[parent].neighbours.insert(broker, Neighbour::default());
        }
        Siena { nodes, advertisements: BTreeMap::new(), control_bytes: 0 }
    }

    /// The hierarchical client/server scheme, which has no advertisements. Subscriptions travel up the tree until they
    /// are covered. All events travel up to the root, and down to their subscribers.
    pub(super) fn hierarchical(tree: &[Option<usize>]) -> Siena {
        let mut siena = Siena::new(tree);
        for (node, server) in siena.nodes.iter_mut().zip(tree) {
            node.server = *server;
        }
        siena
    }

    /// Moves to another tree. Each table that changes costs one message with the difference.
    pub(super) fn repair(&mut self, tree: &[Option<usize>]) {
        let mut rebuilt = Siena::new(tree);
        for kind in [ADVERTISED, WANTED] {
            for (broker, node) in self.nodes.iter_mut().enumerate() {
                let added = node.own[kind].values().map(|(conjunction, _)| conjunction.clone()).collect();
                rebuilt.nodes[broker].own[kind] = std::mem::take(&mut node.own[kind]);
                rebuilt.spread(kind, broker, CLIENTS, RootChange { added, ..RootChange::default() });
            }
        }
        for (old, new) in self.nodes.iter_mut().zip(&rebuilt.nodes) {
            for (neighbour, tables) in &new.neighbours {
                let before = old.neighbours.remove(neighbour).unwrap_or_default().learnt;
                let changes = before.iter().zip(&tables.learnt).map(|(before, now)| difference(before, now));
                self.control_bytes += changes.map(|change| message_bytes(&change)).sum::<u64>();
            }
        }
        self.nodes = rebuilt.nodes;
    }

    /// The bytes of all control messages.
    pub(super) fn control_bytes(&self) -> u64 {
        self.control_bytes
    }

    /// The number of subscription filters that each broker holds for its neighbours.
    pub(super) fn table_sizes(&self) -> impl Iterator<Item = u64> {
        self.nodes.iter().map(|node| node.neighbours.values().map(|it| it.learnt[WANTED].len() as u64).sum())
    }

    /// Adds, removes or replaces a local subscription.
    pub(super) fn replace(&mut self, broker: usize, new: Option<&Filter>, old: Option<&Filter>) {
        self.change(WANTED, broker, new, old);
    }

    /// Replaces all advertisements of a client.
    pub(super) fn advertise(&mut self, client: usize, broker: usize, filters: Vec<Filter>) {
        let before = self.advertisements.remove(&client).unwrap_or_default();
        self.change(ADVERTISED, broker, &filters, &before);
        self.advertisements.insert(client, filters);
    }

    /// Lets a client that is about to publish without an advertisement advertise everything, as it does in Enroute.
    pub(super) fn admit_publisher(&mut self, client: usize, broker: usize) {
        if self.advertisements.get(&client).is_none_or(Vec::is_empty) {
            self.advertise(client, broker, vec![Filter::always()]);
        }
    }

    fn change<'a, F: IntoIterator<Item = &'a Filter>>(&mut self, kind: usize, broker: usize, new: F, old: F) {
        let (own, mut change) = (&mut self.nodes[broker].own[kind], RootChange::default());
        for conjunction in new.into_iter().flat_map(Filter::conjunctions) {
            let entry = own.entry(AnnouncedFilter::of(conjunction));
            let (conjunction, count) = entry.or_insert_with(|| (Arc::new(conjunction.clone()), 0));
            *count += 1;
            if *count == 1 {
                change.added.push(conjunction.clone());
            }
        }
        for announced in old.into_iter().flat_map(Filter::conjunctions).map(AnnouncedFilter::of) {
            let Some((_, count)) = own.get_mut(&announced) else { continue };
            *count -= 1;
            if *count == 0 {
                change.removed.extend(own.remove(&announced).map(|(conjunction, _)| conjunction));
            }
        }
        self.spread(kind, broker, CLIENTS, change);
    }

    /// Propagates a change of one source's filters, with one message for each affected link.
    fn spread(&mut self, kind: usize, broker: usize, source: u64, change: RootChange) {
        let (mut queue, mut advertised) = (VecDeque::from([(broker, source, change)]), Vec::new());
        while let Some((broker, source, change)) = queue.pop_front() {
            let neighbours: Vec<usize> = self.nodes[broker].neighbours.keys().copied().collect();
            for neighbour in neighbours.into_iter().filter(|&neighbour| neighbour as u64 != source) {
                let mut roots = self.offer(kind, [broker, neighbour], source, &change);
                roots.added.retain(|added| kind == ADVERTISED || self.nodes[broker].attracts(neighbour, added));
                let sent = self.send(kind, [broker, neighbour], roots);
                if !sent.is_empty() {
                    advertised.extend((kind == ADVERTISED).then_some([neighbour, broker]));
                    queue.push_back((neighbour, broker as u64, sent));
                }
            }
        }
        for link in advertised {
            self.answer(link);
        }
    }

    /// Applies a source's change to the filters for a neighbour, and returns the change of their roots.
    fn offer(&mut self, kind: usize, [broker, neighbour]: [usize; 2], source: u64, change: &RootChange) -> RootChange {
        let offered = &mut self.nodes[broker].neighbours.entry(neighbour).or_default().offered[kind];
        let mut roots = RootDifference::default();
        for added in &change.added {
            roots.apply(offered.insert(source, added));
        }
        for removed in &change.removed {
            roots.apply(offered.remove(source, removed));
        }
        roots.into_change()
    }

    /// Sends a neighbour the subscriptions that its changed advertisements attract, and withdraws the others.
    fn answer(&mut self, [broker, neighbour]: [usize; 2]) {
        let node = &self.nodes[broker];
        let due = node.neighbours[&neighbour].offered[WANTED].roots().filter(|root| node.attracts(neighbour, root));
        let due = due.map(|root| (AnnouncedFilter::of(root), Arc::new(root.clone()))).collect();
        let change = difference(&self.nodes[neighbour].neighbours[&broker].learnt[WANTED], &due);
        let sent = self.send(WANTED, [broker, neighbour], change);
        self.spread(WANTED, neighbour, broker as u64, sent);
    }

    /// Sends the part of a change that is new to a neighbour, and returns it.
    fn send(&mut self, kind: usize, [from, to]: [usize; 2], mut change: RootChange) -> RootChange {
        let learnt = &mut self.nodes[to].neighbours.entry(from).or_default().learnt[kind];
        change.added.retain(|added| learnt.insert(AnnouncedFilter::of(added), added.clone()).is_none());
        change.removed.retain(|removed| learnt.remove(&AnnouncedFilter::of(removed)).is_some());
        self.control_bytes += message_bytes(&change);
        change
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
            for (&to, tables) in &self.nodes[broker].neighbours {
                let is_wanted = || tables.learnt[WANTED].values().any(|conjunction| conjunction.matches(event));
                if to != from && links.carry(broker, to) && is_wanted() {
                    trip.crossings.push(([broker, to], bytes));
                    queue.push_back((to, broker));
                }
            }
        }
        trip
    }
}

fn difference(before: &Filters, now: &Filters) -> RootChange {
    let only_in = |one: &Filters, other: &Filters| {
        one.iter().filter(|(key, _)| !other.contains_key(*key)).map(|(_, conjunction)| conjunction.clone()).collect()
    };
    RootChange { added: only_in(now, before), removed: only_in(before, now) }
}

/// The size of the control message for a change, if it needs one.
pub(super) fn message_bytes(change: &RootChange) -> u64 {
    if change.is_empty() {
        return 0;
    }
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
