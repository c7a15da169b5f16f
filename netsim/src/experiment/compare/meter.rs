//! Measures the paths of events under any routing scheme.

use super::{Loss, Scheme};
use crate::experiment::compare::workload::EventTrace;
use crate::oracle::paths::Graph;
use std::collections::{BTreeMap, BTreeSet};

/// The running totals of one scheme.
#[derive(Default)]
pub(super) struct Meter {
    graph: Graph,
    /// A cache of the shortest distances from each source.
    distances: BTreeMap<usize, Vec<Option<u64>>>,
    deliveries: u64,
    crossings: u64,
    bytes: u64,
    useless_bytes: u64,
    /// The sum and the number of the stretch factors.
    stretch: (f64, u64),
    links: BTreeMap<[usize; 2], u64>,
    losses: Vec<Loss>,
    /// The counts since the last convergence.
    expected: u64,
    lost: u64,
}

impl Meter {
    pub(super) fn new(graph: &Graph) -> Meter {
        Meter { graph: graph.clone(), ..Meter::default() }
    }

    /// A meter that has counted these events.
    pub(super) fn of<'a>(graph: &Graph, trips: impl Iterator<Item = &'a EventTrace>) -> Meter {
        let mut meter = Meter::new(graph);
        for trip in trips {
            meter.take(trip);
        }
        meter
    }

    /// Counts one event's crossings. Only the first arrival at a broker can be useful, and all others are waste.
    pub(super) fn take(&mut self, trip: &EventTrace) {
        let mut from = BTreeMap::from([(trip.origin, trip.origin)]);
        let mut first = BTreeSet::new();
        for (number, &([a, b], _)) in trip.crossings.iter().enumerate() {
            if from.contains_key(&a) && !from.contains_key(&b) {
                from.insert(b, a);
                first.insert((number, [a, b]));
            }
        }
        let mut useful = BTreeSet::new();
        for &home in trip.homes.iter().filter(|&&home| home != trip.origin) {
            let way: Vec<[usize; 2]> = way(&from, trip.origin, home);
            // An event that was fetched from a log has no recorded way.
            if !way.is_empty() {
                self.stretch(trip.origin, home, &way);
            }
            useful.extend(way);
        }
        for (number, &(hop, bytes)) in trip.crossings.iter().enumerate() {
            self.crossings += 1;
            self.bytes += bytes;
            if !(first.contains(&(number, hop)) && useful.contains(&hop)) {
                self.useless_bytes += bytes;
            }
            let [a, b] = hop;
            *self.links.entry([a.min(b), a.max(b)]).or_default() += 1;
        }
        self.deliveries += trip.deliveries;
    }

    /// Counts the clients that subscribed to an event, and those that received it.
    pub(super) fn expect(&mut self, wanted: u64, had: u64) {
        self.expected += wanted;
        self.lost += wanted - had;
    }

    /// Records the losses since the last convergence.
    pub(super) fn settled(&mut self, step: usize) {
        let [expected, lost] = [&mut self.expected, &mut self.lost].map(std::mem::take);
        self.losses.push(Loss { step, expected, lost });
    }

    fn stretch(&mut self, origin: usize, home: usize, way: &[[usize; 2]]) {
        let distances = self.distances.entry(origin).or_insert_with(|| self.graph.distances(origin));
        let cost: Option<u64> = way.iter().map(|[a, b]| self.graph.neighbours[*a].get(b)).sum();
        if let (Some(shortest @ 1..), Some(cost)) = (distances[home], cost) {
            self.stretch.0 += cost as f64 / shortest as f64;
            self.stretch.1 += 1;
        }
    }

    pub(super) fn scheme(self, name: &'static str, control_bytes: u64) -> Scheme {
        Scheme {
            name,
            deliveries: self.deliveries,
            crossings: self.crossings,
            event_bytes: self.bytes,
            useless_bytes: self.useless_bytes,
            stretch: if self.stretch.1 == 0 { 1.0 } else { self.stretch.0 / self.stretch.1 as f64 },
            control_bytes,
            busiest: self.links.values().copied().max().unwrap_or(0),
            losses: self.losses,
        }
    }
}

/// The links over which an event reached a broker from its origin.
fn way(from: &BTreeMap<usize, usize>, origin: usize, home: usize) -> Vec<[usize; 2]> {
    let mut way = Vec::new();
    let mut at = home;
    while at != origin {
        let Some(&before) = from.get(&at) else { break };
        way.push([before, at]);
        at = before;
    }
    way
}
