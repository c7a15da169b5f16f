//! Records a run's requests, link changes and event paths for [`crate::compare()`].

use crate::World;
use crate::oracle::paths::Graph;
use crate::world::clients::Client;
use crate::world::network::link::EndState;
use enroute_broker::{EventFrame, EventId};
use enroute_filter::{Event, Filter};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// One entry of a recorded workload.
#[derive(Clone, Debug)]
pub(crate) enum WorkloadEntry {
    Subscribe {
        client: usize,
        name: Arc<str>,
        filter: Filter,
    },
    Unsubscribe {
        client: usize,
        name: Arc<str>,
    },
    Publish {
        client: usize,
        event: Event,
    },
    /// The links from now on.
    Links(Links),
    /// The network has converged in this step.
    Settled {
        step: usize,
    },
}

/// The links as seen by a scheme that learns of a failure as soon as one end of the link does.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Links {
    /// The links that are believed to be alive.
    pub(crate) graph: Graph,
    /// The links in `graph` that are actually dead, with the lower end first.
    dead: BTreeSet<[usize; 2]>,
}

impl Links {
    /// A view in which all links are alive.
    pub(crate) fn whole(graph: Graph) -> Links {
        Links { graph, dead: BTreeSet::new() }
    }

    /// Whether a message over a link between neighbours arrives.
    pub(crate) fn carry(&self, a: usize, b: usize) -> bool {
        !self.dead.contains(&[a.min(b), a.max(b)])
    }
}

/// The path of one event.
#[derive(Clone, Debug, Default)]
pub(crate) struct EventTrace {
    /// The broker at which it was published.
    pub(crate) origin: usize,
    /// Its link crossings in order, with their bytes.
    pub(crate) crossings: Vec<([usize; 2], u64)>,
    /// The brokers that delivered it to a client.
    pub(crate) homes: BTreeSet<usize>,
    /// The number of deliveries.
    pub(crate) deliveries: u64,
}

/// The recording of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Workload {
    pub(crate) asked: Vec<WorkloadEntry>,
    pub(crate) trips: BTreeMap<EventId, EventTrace>,
    /// The last recorded links. Recording starts at the first convergence.
    links: Option<Links>,
    /// Whether `links` is known to be current.
    links_are_current: bool,
}

impl Workload {
    pub(crate) fn crossed(&mut self, frame: &EventFrame, hop: [usize; 2]) {
        let bytes = enroute_wire::event_frame_size(frame) as u64;
        self.trips.entry(frame.id).or_default().crossings.push((hop, bytes));
    }

    /// Records an event's source from its receipt.
    pub(crate) fn answered(&mut self, id: EventId, origin: usize) {
        self.trips.entry(id).or_default().origin = origin;
    }

    pub(crate) fn delivered(&mut self, id: EventId, home: usize) {
        let trip = self.trips.entry(id).or_default();
        trip.homes.insert(home);
        trip.deliveries += 1;
    }

    /// Records the end of a client's subscriptions with its connection.
    pub(crate) fn disconnected(&mut self, client: usize, gone: &Client) {
        let names = gone.subscriptions.keys().cloned();
        self.asked.extend(names.map(|name| WorkloadEntry::Unsubscribe { client, name }));
    }
}

impl World {
    /// Records a convergence.
    pub(crate) fn note_settled(&mut self, step: usize) {
        if let Some(workload) = &mut self.workload {
            workload.links.get_or_insert_default();
            self.note_links();
            self.note(|| WorkloadEntry::Settled { step });
        }
    }

    /// Records the links if they have changed.
    pub(crate) fn note_links(&mut self) {
        let Some(Workload { links: Some(noted), links_are_current, .. }) = &self.workload else { return };
        if *links_are_current {
            debug_assert!(*noted == self.known_links(), "a change that `links_change` was not told of");
            return;
        }
        let links = self.known_links();
        if let Some(workload) = &mut self.workload {
            workload.links_are_current = true;
            if workload.links.as_ref() != Some(&links) {
                workload.asked.push(WorkloadEntry::Links(links.clone()));
                workload.links = Some(links);
            }
        }
    }

    /// Notes that the links may have changed, so that they are compared before the next event.
    pub(crate) fn invalidate_links(&mut self) {
        if let Some(workload) = &mut self.workload {
            workload.links_are_current = false;
        }
    }

    /// The links as currently known. A dead link is known once a running broker at one of its ends has detected it.
    pub(crate) fn known_links(&self) -> Links {
        let mut links = Links::whole(self.net.graph_with_leaves());
        for connection in self.net.connections.values().filter(|connection| connection.broken.is_some()) {
            let edge = &self.net.edges[connection.edge];
            let [a, b] = edge.hosts;
            let holds = |side: usize| connection.ends[side].state == EndState::Up;
            let knows = |side: usize| !holds(side) && self.hosts[edge.hosts[side]].core.is_some();
            let is_found = [0, 1].into_iter().any(knows) || ![0, 1].into_iter().any(holds);
            if !is_found && !edge.is_loop() && !links.graph.neighbours[a].contains_key(&b) {
                links.graph.neighbours[a].insert(b, edge.cost());
                links.graph.neighbours[b].insert(a, edge.cost());
                links.dead.insert([a.min(b), a.max(b)]);
            }
        }
        links
    }
}
