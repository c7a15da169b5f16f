//! The experiment from SIENA's evaluation, with Enroute as a fourth scheme. Objects of interest publish, a growing
//! number of interested parties subscribe, and the link traffic is counted (Carzaniga, Rosenblum, Wolf: Design and
//! evaluation of a wide-area event notification service, 2001).
//!
//! All schemes have the same sites and links. SIENA's schemes use the shortest-path tree of the central site:
//!
//! - **centralised**: one server at the root receives all events and sends each party its own copy;
//! - **hierarchical**: all events travel up to the root, and down to their subscribers;
//! - **peer-to-peer**: events follow the tree only towards their subscribers.
//!
//! Enroute runs the real broker code, and all its control messages count.

use super::meter::Meter;
use super::replay::{Subscriptions, plain_frame};
use super::siena::{Siena, message_bytes};
use super::{Scheme, centre, record};
use crate::experiment::compare::workload::{EventTrace, Links, Workload, WorkloadEntry};
use crate::experiment::in_parallel;
use crate::oracle::paths::Graph;
use crate::report::print::table;
use crate::scenario::Step;
use crate::scenario::error::ensure;
use crate::{ClientPlan, Scenario, ScenarioError, Shape, Topology, seeded};
use enroute_covering::RootChange;
use enroute_filter::{Event, Filter};
use enroute_types::Mode;
use rand::RngExt;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The parameters of the experiment.
#[derive(Clone, Debug)]
pub struct WideArea {
    /// The number of sites. Each has one broker and three links on average.
    pub sites: usize,
    /// The number of publishers, each at a random site.
    pub objects: usize,
    /// The number of events per publisher.
    pub events: u64,
    /// The numbers of subscribers, with one run for each. A subscriber is interested in one publisher.
    pub parties: Vec<usize>,
    /// The random seed.
    pub seed: u64,
}

/// The results of the experiment.
#[derive(Clone, Debug, Serialize)]
pub struct WideAreaReport {
    /// The numbers of sites, publishers and events per publisher.
    pub network: [u64; 3],
    /// The result of each run.
    pub points: Vec<Point>,
}

/// The result for one number of subscribers.
#[derive(Clone, Debug, Serialize)]
pub struct Point {
    /// The number of subscribers.
    pub parties: usize,
    /// The centralised, hierarchical and peer-to-peer schemes and Enroute, in that order.
    pub schemes: [Scheme; 4],
    /// The violations in the Enroute run.
    pub complaints: Vec<String>,
}

/// The limit for publishers, subscribers and events, which protects the machine's memory.
const MAX_COUNT: usize = 1_000_000;

impl WideArea {
    /// Runs the experiment on all CPU cores.
    ///
    /// # Errors
    /// If a count is zero or too large.
    pub fn run(&self, progress: impl Fn(usize, usize) + Sync) -> Result<WideAreaReport, ScenarioError> {
        let most = self.parties.iter().copied().max().unwrap_or(0);
        let events = self.events.saturating_mul(self.objects as u64);
        let is_valid = (1..=MAX_COUNT).contains(&self.objects) && most <= MAX_COUNT && events <= MAX_COUNT as u64;
        ensure(is_valid, format!("the numbers of objects, parties and events must be between 1 and {MAX_COUNT}"))?;
        Topology::new(Shape::Random, self.sites).names()?;
        let points = in_parallel(self.parties.len(), |number| self.point(self.parties[number]), progress);
        let points = points.into_iter().collect::<Result<Vec<Point>, ScenarioError>>()?;
        Ok(WideAreaReport { network: [self.sites as u64, self.objects as u64, self.events], points })
    }

    fn scenario(&self, parties: usize) -> Result<Scenario, ScenarioError> {
        let topology = Topology::new(Shape::Random, self.sites);
        let names = topology.names()?;
        let mut random = seeded(self.seed, "wide area");
        let mut client = |name: String| {
            let broker = names[random.random_range(0..names.len())].clone();
            ClientPlan { name, broker, subscribe: BTreeMap::new(), advertise: BTreeMap::new() }
        };
        let objects = (0..self.objects).map(|object| client(format!("object-{object}"))).collect::<Vec<_>>();
        let people = (0..parties).map(|party| client(format!("party-{party}"))).collect::<Vec<_>>();
        let settle = Step::Settle { within_ms: None };
        let mut steps = vec![settle.clone()];
        steps.extend(people.iter().enumerate().map(|(number, party)| Step::Subscribe {
            client: party.name.clone(),
            name: "interest".into(),
            filter: Some(format!("object = {}", number % self.objects)),
            wait: false,
        }));
        steps.push(settle.clone());
        steps.extend(objects.iter().enumerate().map(|(number, object)| Step::Publish {
            client: Some(object.name.clone()),
            event: Some(format!("{{\"object\":{number}}}")),
            mode: Mode::BestEffort,
            count: self.events,
            gap_us: 1_000,
        }));
        steps.push(settle);
        let clients = [objects, people].concat();
        Ok(Scenario { seed: self.seed, topology, settled: true, clients, steps, ..Scenario::default() })
    }

    fn point(&self, parties: usize) -> Result<Point, ScenarioError> {
        let (report, world, Workload { asked, trips, graph, start_bytes, .. }) =
            record(self.scenario(parties)?, self.seed)?;
        let (tree, homes) = (graph.ranked_tree(&centre::ranks(&graph, &world.settings.brokers)), world.clients.homes());
        let own = Meter::of(&graph, trips.values()).scheme("enroute", report.control_bytes() - start_bytes);
        let [centralised, hierarchical, peers] = SienaSchemes::new(&graph, tree, &homes).take(asked);
        Ok(Point { parties, schemes: [centralised, hierarchical, peers, own], complaints: report.complaints })
    }
}

/// The state of SIENA's three schemes while they replay the workload.
struct SienaSchemes<'a> {
    homes: &'a [usize],
    links: Links,
    /// The parent of each site in the tree.
    tree: Vec<Option<usize>>,
    subscriptions: Subscriptions,
    hierarchy: Siena,
    peers: Siena,
    meters: [Meter; 3],
    /// The bytes of the subscriptions that were sent to the central server.
    central_bytes: u64,
}

impl<'a> SienaSchemes<'a> {
    fn new(graph: &Graph, tree: Vec<Option<usize>>, homes: &'a [usize]) -> SienaSchemes<'a> {
        SienaSchemes {
            homes,
            links: Links::whole(graph.clone()),
            subscriptions: Subscriptions::default(),
            hierarchy: Siena::hierarchical(&tree),
            peers: Siena::new(&tree),
            tree,
            meters: [0, 1, 2].map(|_| Meter::new(graph)),
            central_bytes: 0,
        }
    }

    fn take(mut self, asked: Vec<WorkloadEntry>) -> [Scheme; 3] {
        for asked in asked {
            match asked {
                WorkloadEntry::Subscribe { client, name, filter } => self.subscribe(client, name, filter),
                WorkloadEntry::Publish { client, event } => self.publish(client, &event),
                WorkloadEntry::Advertise { client, filters } => {
                    self.peers.advertise(client, self.homes[client], filters)
                }
                WorkloadEntry::Unsubscribe { .. } | WorkloadEntry::Links(_) | WorkloadEntry::Settled { .. } => {}
            }
        }
        let [centralised, hierarchical, peers] = self.meters;
        [
            centralised.scheme("centralised", self.central_bytes),
            hierarchical.scheme("hierarchical", self.hierarchy.control_bytes()),
            peers.scheme("peer-to-peer", self.peers.control_bytes()),
        ]
    }

    fn subscribe(&mut self, client: usize, name: Arc<str>, filter: Filter) {
        let home = self.homes[client];
        let added = filter.conjunctions().iter().cloned().map(Arc::new).collect();
        let change = RootChange { added, ..RootChange::default() };
        self.central_bytes += message_bytes(&change) * self.up(home).len() as u64;
        self.hierarchy.replace(home, Some(&filter), None);
        self.peers.replace(home, Some(&filter), None);
        self.subscriptions.add(client, name, home, filter);
    }

    fn publish(&mut self, client: usize, event: &Event) {
        let origin = self.homes[client];
        self.peers.admit_publisher(client, origin);
        let (wanted, bytes) = (self.subscriptions.wanted(event), plain_frame(event));
        let mut central = EventTrace { origin, ..EventTrace::default() };
        central.crossings.extend(self.up(origin).into_iter().map(|hop| (hop, bytes)));
        for (&home, &clients) in &wanted {
            let mut down = self.up(home);
            down.reverse();
            let down = down.into_iter().map(|[from, to]| ([to, from], bytes));
            central.crossings.extend((0..clients).flat_map(|_| down.clone()));
            central.arrive(home, &wanted);
        }
        let [centralised, hierarchical, peers] = &mut self.meters;
        centralised.take(&central);
        hierarchical.take(&self.hierarchy.publish(origin, event, &wanted, bytes, &self.links));
        peers.take(&self.peers.publish(origin, event, &wanted, bytes, &self.links));
    }

    /// The links from a site to the root.
    fn up(&self, site: usize) -> Vec<[usize; 2]> {
        let way = std::iter::successors(Some(site), |&at| self.tree[at]).collect::<Vec<usize>>();
        way.windows(2).map(|pair| [pair[0], pair[1]]).collect()
    }
}

impl WideAreaReport {
    /// Whether no run had a violation.
    pub fn is_good(&self) -> bool {
        self.points.iter().all(|point| point.complaints.is_empty())
    }
}

impl fmt::Display for WideAreaReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [sites, objects, events] = self.network;
        writeln!(f, "{sites} sites, {objects} objects of interest with {events} events each\n")?;
        let head =
            ["parties", "scheme", "links per event", "event bytes", "control bytes", "total bytes", "busiest link"];
        let published = (objects * events).max(1) as f64;
        let cells = |(point, scheme): (&Point, &Scheme)| {
            vec![
                point.parties.to_string(),
                scheme.name.to_owned(),
                format!("{:.2}", scheme.crossings as f64 / published),
                scheme.event_bytes.to_string(),
                scheme.control_bytes.to_string(),
                (scheme.event_bytes + scheme.control_bytes).to_string(),
                scheme.busiest.to_string(),
            ]
        };
        let lines = self.points.iter().flat_map(|point| point.schemes.iter().map(move |scheme| (point, scheme)));
        table(f, &head, &lines.map(cells).collect::<Vec<_>>())?;
        let complaints = self.points.iter().flat_map(|point| &point.complaints);
        complaints.take(40).try_for_each(|complaint| writeln!(f, "  violation: {complaint}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_schemes_deliver_the_same_and_a_centre_carries_most() {
        let wide = WideArea { sites: 20, objects: 3, events: 5, parties: vec![2, 60], seed: 1 };
        let report = wide.run(|_, _| {}).expect("a good size");
        assert!(report.is_good(), "{report}");
        for point in &report.points {
            let deliveries = point.schemes.each_ref().map(|scheme| scheme.deliveries);
            assert_eq!(deliveries, [5 * point.parties as u64; 4], "{report}");
        }
        let [centralised, hierarchical, peers, own] =
            report.points[1].schemes.each_ref().map(|scheme| scheme.crossings);
        assert!(centralised > hierarchical && hierarchical >= peers && own < centralised, "{report}");
        assert!(WideArea { sites: 0, ..wide }.run(|_, _| {}).is_err());
    }
}
