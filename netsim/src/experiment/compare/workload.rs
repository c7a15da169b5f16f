//! Records a run's requests, link changes and event paths for [`crate::compare()`].

use super::TableSize;
use crate::oracle::paths::Graph;
use crate::scenario::script::DEFAULT_SETTLE_TIMEOUT;
use crate::world::clients::Client;
use crate::world::convergence::QUIET_PERIOD;
use crate::world::network::link::EndState;
use crate::{Count, World};
use enroute_filter::{Event, Filter};
use enroute_types::{EventFrame, EventId};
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
    /// All advertisements of a client from now on.
    Advertise {
        client: usize,
        filters: Vec<Filter>,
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
    /// The links of the started network, and the control bytes that its start has taken.
    pub(super) graph: Graph,
    pub(super) start_bytes: u64,
    /// The largest tables at any convergence.
    pub(super) tables: TableSize,
    /// The last recorded links. Recording starts once the network has started.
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

    /// Records the end of a client's subscriptions and advertisements with its connection.
    pub(crate) fn disconnected(&mut self, client: usize, gone: &Client) {
        let names = gone.subscriptions.keys().cloned();
        self.asked.extend(names.map(|name| WorkloadEntry::Unsubscribe { client, name }));
        self.asked.push(WorkloadEntry::Advertise { client, filters: Vec::new() });
    }
}

impl World {
    /// Lets a recorded network converge before its first client arrives. The compared period begins there, with the
    /// links in place and all tables empty, so a warm start hides no subscription and a cold start adds no link state.
    pub(crate) fn begin_recording(&mut self) {
        if self.workload.is_some() {
            self.end_warm_start();
            self.settle_if_recorded();
            let (graph, start_bytes) = (self.net.graph_with_leaves(), Count::sum(self.metrics.control.values()).bytes);
            let links = Some(Links::whole(graph.clone()));
            self.workload = Some(Workload { graph, start_bytes, links, ..Workload::default() });
        }
    }

    /// Lets a recorded network converge outside the scenario's steps.
    pub(crate) fn settle_if_recorded(&mut self) {
        // A first `settle` step may allow a slow network much more than the default.
        let (quiet, limit) = (self.net.propagation_time().max(QUIET_PERIOD), 60 * DEFAULT_SETTLE_TIMEOUT);
        if self.workload.is_some() {
            if let Err(unsettled) = self.settle(quiet, limit) {
                self.complain(format!("before the first step: {unsettled}"));
            }
            // The run still needs a `settle` of its own.
            self.oracle.settled = false;
        }
    }

    /// Records the advertisements of a connected client.
    pub(crate) fn note_advertisements(&mut self, client: usize) {
        if let Some(workload) = self.workload.as_mut().filter(|_| self.clients[client].session.is_some()) {
            let filters = self.clients[client].advertisements.values().cloned().collect();
            workload.asked.push(WorkloadEntry::Advertise { client, filters });
        }
    }

    /// Records a convergence.
    pub(crate) fn note_settled(&mut self, step: usize) {
        self.note_links();
        let tables = self.workload.is_some().then(|| self.table_size());
        if let Some((workload, tables)) = self.workload.as_mut().zip(tables) {
            workload.tables = workload.tables.peak(tables);
            workload.asked.push(WorkloadEntry::Settled { step });
        }
    }

    /// Counts the filters that the brokers hold for core brokers, for their leaves and for their parents.
    fn table_size(&mut self) -> TableSize {
        // The status grows with the network, so only the brokers at an uplink are asked for it.
        let at_uplinks = BTreeSet::from_iter(self.net.edges.iter().filter(|it| it.uplink).flat_map(|it| it.hosts));
        TableSize::of(self.hosts.iter_mut().enumerate().filter_map(|(number, host)| {
            let core = host.core.as_mut()?;
            let status = if at_uplinks.contains(&number) { core.status() } else { Default::default() };
            let of_leaves: u64 = status.leaves.iter().map(|leaf| leaf.interest).sum();
            Some(core.interest_held_and_told()[0] + of_leaves + status.uplink.map_or(0, |uplink| uplink.interest))
        }))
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
