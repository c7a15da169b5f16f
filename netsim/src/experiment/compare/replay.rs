//! Replays a recorded workload under flooding and under the shared tree.
//!
//! Events take no time, and are lost at a dead link. As soon as the first end of that link detected the failure in the
//! recorded run, all brokers use the remaining links.

use super::TableSize;
use super::meter::Meter;
use super::siena::Siena;
use crate::experiment::compare::workload::{EventTrace, Links, WorkloadEntry};
use crate::oracle::paths::Graph;
use enroute_filter::{Event, Filter};
use enroute_types::{BrokerId, EventFrame, EventId};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

/// The state of both baseline schemes during a replay.
pub(super) struct Replay<'a> {
    /// The broker of each client.
    homes: &'a [usize],
    /// The brokers' ranks in the intact network. The tree keeps its root for as long as that is reachable.
    ranks: &'a [usize],
    links: Links,
    subscriptions: Subscriptions,
    siena: Siena,
    pub(super) flooding: Meter,
    pub(super) tree: Meter,
    /// The tree's largest tables at any convergence.
    pub(super) tables: TableSize,
    /// The number of published events.
    pub(super) events: usize,
}

impl<'a> Replay<'a> {
    /// Starts a replay with all links intact.
    pub(super) fn new(homes: &'a [usize], graph: &Graph, ranks: &'a [usize]) -> Replay<'a> {
        Replay {
            homes,
            ranks,
            tables: TableSize::default(),
            links: Links::whole(graph.clone()),
            subscriptions: Subscriptions::default(),
            siena: Siena::new(&graph.ranked_tree(ranks)),
            flooding: Meter::new(graph),
            tree: Meter::new(graph),
            events: 0,
        }
    }

    /// The bytes of all control messages in the tree.
    pub(super) fn control_bytes(&self) -> u64 {
        self.siena.control_bytes()
    }

    pub(super) fn take(&mut self, asked: WorkloadEntry) {
        match asked {
            WorkloadEntry::Subscribe { client, name, filter } => {
                let home = self.homes[client];
                let before = self.subscriptions.0.insert((client, name), (home, filter.clone()));
                self.siena.replace(home, Some(&filter), before.as_ref().map(|(_, filter)| filter));
            }
            WorkloadEntry::Unsubscribe { client, name } => {
                if let Some((home, filter)) = self.subscriptions.0.remove(&(client, name)) {
                    self.siena.replace(home, None, Some(&filter));
                }
            }
            WorkloadEntry::Publish { client, event } => self.publish(client, &event),
            WorkloadEntry::Advertise { client, filters } => self.siena.advertise(client, self.homes[client], filters),
            WorkloadEntry::Links(links) if links == self.links => {}
            WorkloadEntry::Links(links) => {
                if links.graph != self.links.graph {
                    self.siena.repair(&links.graph.ranked_tree(self.ranks));
                }
                self.links = links;
            }
            WorkloadEntry::Settled { step } => {
                self.flooding.settled(step);
                self.tree.settled(step);
                self.tables = self.tables.peak(TableSize::of(self.siena.table_sizes()));
            }
        }
    }

    fn publish(&mut self, client: usize, event: &Event) {
        let home = self.homes[client];
        self.siena.admit_publisher(client, home);
        self.events += 1;
        let (wanted, bytes) = (self.subscriptions.wanted(event), plain_frame(event));
        let flooded = flood(&self.links, home, &wanted, bytes);
        let told = self.siena.publish(home, event, &wanted, bytes, &self.links);
        for (meter, trip) in [(&mut self.flooding, flooded), (&mut self.tree, told)] {
            meter.take(&trip);
            meter.expect(wanted.values().sum(), trip.deliveries);
        }
    }
}

/// All current subscriptions with their brokers, by client and name.
#[derive(Default)]
pub(super) struct Subscriptions(BTreeMap<(usize, Arc<str>), (usize, Filter)>);

impl Subscriptions {
    pub(super) fn add(&mut self, client: usize, name: Arc<str>, home: usize, filter: Filter) {
        self.0.insert((client, name), (home, filter));
    }

    /// The number of matching clients at each broker that has any.
    pub(super) fn wanted(&self, event: &Event) -> BTreeMap<usize, u64> {
        let mut wanted = BTreeMap::new();
        let mut last = None;
        for ((client, _), (home, filter)) in &self.0 {
            if last != Some(*client) && filter.matches(event) {
                last = Some(*client);
                *wanted.entry(*home).or_default() += 1;
            }
        }
        wanted
    }
}

/// The size of an event's frame without destinations, which only Enroute needs.
pub(super) fn plain_frame(event: &Event) -> u64 {
    let id = EventId { origin: BrokerId(u64::MAX), incarnation: 1 << 40, sequence: 1 << 20 };
    let frame = EventFrame {
        id,
        hop_limit: 16,
        destinations: std::iter::empty::<BrokerId>().collect(),
        event: event.as_bytes().clone(),
    };
    enroute_wire::event_frame_size(&frame) as u64
}

/// Floods an event. Each broker forwards its first copy to all neighbours except the sender, even over dead links.
/// That copy has come over the path with the lowest cost.
fn flood(links: &Links, origin: usize, wanted: &BTreeMap<usize, u64>, bytes: u64) -> EventTrace {
    let mut trip = EventTrace { origin, ..EventTrace::default() };
    let neighbours = &links.graph.neighbours;
    let mut reached = vec![false; neighbours.len()];
    let mut queue = BinaryHeap::from([Reverse((0, origin, origin))]);
    while let Some(Reverse((distance, broker, from))) = queue.pop() {
        trip.crossings.extend((broker != from).then_some(([from, broker], bytes)));
        if !std::mem::replace(&mut reached[broker], true) {
            trip.arrive(broker, wanted);
            let next = neighbours[broker].iter().filter(|&(&to, _)| to != from && links.carry(broker, to));
            queue.extend(next.map(|(&to, cost)| Reverse((distance + cost, to, broker))));
        }
    }
    trip
}

impl EventTrace {
    pub(super) fn arrive(&mut self, at: usize, wanted: &BTreeMap<usize, u64>) {
        if let Some(clients) = wanted.get(&at) {
            self.homes.insert(at);
            self.deliveries += clients;
        }
    }
}
