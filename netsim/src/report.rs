//! What came of a run.

use crate::book::Verdict;
use crate::delays::Delays;
use crate::incidents::Incident;
use crate::scenario::Scenario;
use crate::tally::{Count, LinkTally};
use crate::world::World;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// Everything counted in a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    /// Whether real brokers have run, in real time. What only the simulator can count is left at nothing then.
    pub real: bool,
    /// Of the scenario.
    pub name: String,
    /// Everything random came from this.
    pub seed: u64,
    /// How many there are.
    pub brokers: usize,
    /// The time at the end, virtual unless `real`, in microseconds.
    pub virtual_time_us: u64,
    /// Publications that were asked for.
    pub publications: usize,
    /// Of these, refused since they were outside the client's advertisements.
    pub refused: u64,
    /// Of these, never answered since the broker crashed.
    pub unanswered: u64,
    /// Of these, still under way at the end, so that nothing else counts them.
    pub unjudged: usize,
    /// Subscriptions whose wait ran out; they followed.
    pub partial: u64,
    /// What came and what did not, of all clients.
    pub total: Verdict,
    /// How long deliveries took.
    pub delays: Delays,
    /// How many of them took so many microseconds, to less than a percent.
    pub delay_counts: BTreeMap<u64, u64>,
    /// Faults and their ends, and what they cost.
    pub incidents: Vec<Incident>,
    /// When each step began.
    pub steps: Vec<Moment>,
    /// Where brokers are, in thousandths of a degree north and east, as far as the scenario says.
    pub places: BTreeMap<String, [i32; 2]>,
    /// Client by client.
    pub clients: Vec<ClientLine>,
    /// Link by link.
    pub links: Vec<LinkLine>,
    /// How long a span of [`LinkLine::load`] is, in microseconds.
    pub load_span_us: u64,
    /// Events that went over links, with their bytes.
    pub events: Count,
    /// Publications made while the network was settled, and kept so until they were over.
    pub calm_publications: u64,
    /// Links that these crossed.
    pub calm_crossings: u64,
    /// Links in the unions of the shortest paths from their publishers to who wanted them.
    pub calm_shortest: u64,
    /// Links that these would have crossed with one spanning tree shared by all, pruned to who wants them.
    pub calm_shared_tree: u64,
    /// Of these publications, each to each broker that wanted it: how many went so many percent of the least cost.
    pub stretch: BTreeMap<u64, u64>,
    /// Links that flooding would have crossed, for all publications.
    pub flooding: u64,
    /// Bytes of control and of events, in each second of virtual time; of a long run only of the beginning.
    pub seconds: Vec<[u64; 2]>,
    /// Control messages by kind.
    pub control: BTreeMap<&'static str, Count>,
    /// Broker by broker.
    pub tables: Vec<TableLine>,
    /// How long the network took to come to rest.
    pub settles: Vec<Settle>,
    /// Reasons for closing connections, and how often.
    pub closes: BTreeMap<String, u64>,
    /// What is wrong, in words.
    pub complaints: Vec<String>,
}

/// A client's line.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ClientLine {
    /// Its name.
    pub client: String,
    /// The broker's name.
    pub broker: String,
    /// Deliveries that its queue dropped while it read nothing; they count as received.
    pub dropped: u64,
    /// What came and what did not.
    #[serde(flatten)]
    pub verdict: Verdict,
    /// How long deliveries took.
    pub delays: Delays,
}

/// When a step began.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Moment {
    /// The place of the step, from 0; the end of the run comes after the last one.
    pub step: usize,
    /// The time, in microseconds from the beginning.
    pub at_us: u64,
    /// The step's name.
    pub what: String,
}

/// A link's line.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LinkLine {
    /// The names of its ends.
    pub ends: [String; 2],
    /// One way, in microseconds.
    pub delay_us: u64,
    /// Bytes a second, if that has a bound.
    pub bandwidth: Option<u64>,
    /// What went over it.
    #[serde(flatten)]
    pub tally: LinkTally,
    /// Bytes that left for it, from the first end and from the second, in each span of time ([`Report::load_span_us`]); what is
    /// left out at the end is nothing.
    pub load: Vec<[u64; 2]>,
}

/// A broker's line.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct TableLine {
    /// Its name.
    pub broker: String,
    /// Subscriptions of its clients.
    pub subscriptions: u64,
    /// Distinct conjunctions in its forest.
    pub forest_nodes: u64,
    /// Roots of the forest.
    pub forest_roots: u64,
    /// Filters of other brokers that it holds.
    pub interest: u64,
    /// Filters that it has told other brokers.
    pub announced: u64,
    /// How long its processor was busy with events, in microseconds, if the scenario says what they cost.
    pub busy_us: u64,
    /// The longest that an event waited for it.
    pub longest_wait_us: u64,
}

/// What one [`crate::Step::Settle`] found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Settle {
    /// The place of the step, from 0.
    pub step: usize,
    /// Until the last thing happened, in microseconds of virtual time.
    pub took_us: u64,
    /// Control messages since the settling before; nothing of real brokers.
    pub control: Count,
    /// Likewise, events that clients had to get.
    pub expected: u64,
    /// Of these, those that a fault explains the loss of.
    pub lost: u64,
}

impl Settle {
    /// What has come and gone since the last of those before, by all control so far and all that clients had to get.
    pub fn since(before: &[Settle], step: usize, took: Duration, control: Count, total: Verdict) -> Settle {
        let took_us = took.as_micros() as u64;
        let all = Settle { step, took_us, control, expected: total.expected, lost: total.lost() };
        before.iter().fold(all, |rest, settle| Settle {
            control: rest.control.minus(settle.control),
            expected: rest.expected - settle.expected,
            lost: rest.lost - settle.lost,
            ..rest
        })
    }
}

/// What waits for longer waits for too long, in microseconds.
const LONG_US: u64 = 1_000_000;

impl Report {
    /// Whether nothing is wrong: nothing missed, nothing twice, nothing that must not be, no complaint.
    pub fn is_good(&self) -> bool {
        self.total.missed + self.total.duplicates + self.total.wrong == 0 && self.complaints.is_empty()
    }

    /// What could not keep up with its load, in words.
    pub fn overloaded(&self) -> Vec<String> {
        let seconds = |us: u64| us as f64 / 1e6;
        let links = self.links.iter().filter(|line| line.tally.dropped > 0 || line.tally.longest_wait_us > LONG_US);
        let links = links.map(|LinkLine { ends: [from, to], tally, .. }| {
            let (wait, dropped) = (seconds(tally.longest_wait_us), tally.dropped);
            format!("link {from} - {to}: events were queued for up to {wait:.3} s; {dropped} were dropped")
        });
        let brokers = self.tables.iter().filter(|line| line.longest_wait_us > LONG_US).map(|line| {
            format!("broker {}: events waited up to {:.3} s for the CPU", line.broker, seconds(line.longest_wait_us))
        });
        links.chain(brokers).collect()
    }

    pub(crate) fn of(world: &mut World, scenario: &Scenario, seed: u64, steps: Vec<Moment>) -> Report {
        let tables = table_lines(world);
        let mut load = std::mem::take(&mut world.load.links);
        let world = &*world;
        let broker = |host: usize| world.hosts[host].name.to_string();
        let clients = world.clients.iter().enumerate().map(|(number, client)| ClientLine {
            client: client.name.to_string(),
            broker: broker(client.host),
            dropped: client.dropped,
            verdict: world.verdict(number),
            delays: world.clock.clients.get(&number).map(|histogram| histogram.delays()).unwrap_or_default(),
        });
        let links = world.edges.iter().enumerate().filter(|(_, edge)| !edge.is_loop()).map(|(link, edge)| LinkLine {
            ends: edge.hosts.map(broker),
            delay_us: edge.delay,
            bandwidth: edge.bandwidth,
            tally: world.tally.links[link],
            load: std::mem::take(&mut load[link]),
        });
        let thousandths = |degrees: f64| (degrees * 1e3).round() as i32;
        let places = scenario.topology.places.iter();
        Report {
            real: false,
            name: scenario.name.clone(),
            seed,
            brokers: world.hosts.len(),
            virtual_time_us: world.now().0,
            publications: world.oracle.publications(),
            refused: world.oracle.refused,
            unanswered: world.oracle.unanswered,
            unjudged: world.clock.under_way(),
            partial: world.partial,
            total: world.total(),
            delays: world.clock.all.delays(),
            delay_counts: world.clock.all.counts().clone(),
            incidents: world.incidents.list.clone(),
            steps,
            places: places.map(|(name, place)| (name.clone(), place.map(thousandths))).collect(),
            clients: clients.collect(),
            links: links.collect(),
            load_span_us: world.load.span_us,
            events: world.tally.events,
            calm_publications: world.calm_publications,
            calm_crossings: world.calm_crossings,
            calm_shortest: world.calm_union,
            calm_shared_tree: world.calm_tree,
            stretch: world.stretch.clone(),
            flooding: world.oracle.flooding,
            seconds: world.tally.seconds.clone(),
            control: world.tally.control.clone(),
            tables,
            settles: world.settles.clone(),
            closes: world.tally.closes.clone(),
            complaints: world.complaints().to_vec(),
        }
    }
}

fn table_lines(world: &mut World) -> Vec<TableLine> {
    let brokers = world.broker_count();
    let line = |host: usize| {
        let core = world.hosts[host].core.as_mut()?;
        let (status, [interest, announced]) = (core.brief_status(), core.interest_held_and_told());
        Some(TableLine {
            broker: world.hosts[host].name.to_string(),
            subscriptions: status.subscriptions,
            forest_nodes: status.forest_nodes,
            forest_roots: status.forest_roots,
            interest,
            announced,
            busy_us: (world.hosts[host].processor.busy / 1e3) as u64,
            longest_wait_us: (world.hosts[host].processor.longest_wait / 1e3) as u64,
        })
    };
    (0..brokers).filter_map(line).collect()
}
