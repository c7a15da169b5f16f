//! The results of a run, and the measurements and formats behind them.

pub(crate) mod coverage;
pub(crate) mod cycles;
pub(crate) mod diff;
pub mod export;
pub mod html;
pub(crate) mod incidents;
pub(crate) mod latency;
pub(crate) mod load;
pub(crate) mod logs;
pub(crate) mod metrics;
pub(crate) mod period;
pub(crate) mod print;
pub(crate) mod usage;
mod usage_table;
pub(crate) mod verdict;

use crate::world::network::link::Edge;
use crate::{Count, Coverage, Delays, Incident, LinkTally, LogLine, Scenario, Unjudged, Verdict, World};
use serde::{Serialize, Serializer};
use std::collections::BTreeMap;
use std::time::Duration;
use usage::{Basis, LinkUsage, Overload};

/// All figures of a run.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Report {
    /// Whether real brokers ran in real time. Figures that only the simulator can measure are then zero.
    pub real: bool,
    /// The scenario's name.
    pub name: String,
    /// The random seed.
    pub seed: u64,
    /// The number of brokers.
    pub brokers: usize,
    /// The time at the end, virtual unless `real`, in microseconds.
    pub virtual_time_us: u64,
    /// The number of requested publications.
    pub publications: usize,
    /// The publications that were refused, for example because they matched no advertisement of the client.
    pub refused: u64,
    /// The publications that had no reply because the broker crashed.
    pub unanswered: u64,
    /// The publications that were still in flight at the end. No other figure counts them.
    pub unjudged: usize,
    /// The subscriptions that were confirmed at their timeout, before they had reached all brokers.
    pub partial: u64,
    /// The delivery counts of all clients.
    pub total: Verdict,
    /// The delivery latency.
    pub delays: Delays,
    /// The latency histogram in microseconds, with buckets less than 1 % wide.
    pub delay_counts: BTreeMap<u64, u64>,
    /// The faults and repairs, with their losses.
    pub incidents: Vec<Incident>,
    /// The start time of each step.
    pub steps: Vec<Moment>,
    /// The latitude and longitude of brokers in millidegrees, if the scenario has them.
    pub places: BTreeMap<String, [i32; 2]>,
    /// The figures of each client, and then of each reader.
    pub clients: Vec<ClientLine>,
    /// The length of an interval in [`LinkLine::load`], in microseconds.
    pub load_span_us: u64,
    /// The copies of published events that crossed links, with the bytes of their frames. Real brokers count all frames
    /// of their streams here.
    pub events: Count,
    /// The publications during whose whole lifetime the network was converged.
    pub calm_publications: u64,
    /// The link crossings of those publications.
    pub calm_crossings: u64,
    /// The links in the unions of their shortest paths to their subscribers.
    pub calm_shortest: u64,
    /// The links that they would have crossed in one shared spanning tree, pruned to their subscribers.
    pub calm_shared_tree: u64,
    /// The number of their paths to interested brokers, by cost in percent of the shortest path.
    pub stretch: BTreeMap<u64, u64>,
    /// The links that flooding would have crossed, for all publications.
    pub flooding: u64,
    /// The control and event bytes in each second of virtual time. For a long run, only the beginning is kept.
    pub seconds: Vec<[u64; 2]>,
    /// Control messages by kind.
    pub control: BTreeMap<&'static str, Count>,
    /// The figures of each broker.
    pub tables: Vec<TableLine>,
    /// The result of each `settle` step.
    pub settles: Vec<Settle>,
    /// The number of closed connections, by reason.
    pub closes: BTreeMap<String, u64>,
    /// The violations.
    pub complaints: Vec<String>,
    /// The time to which the usage of the links refers. Real brokers have no rates.
    #[serde(rename = "workload_us", serialize_with = "write_length")]
    pub basis: Option<Basis>,
    /// Describes the links and CPUs that could not keep up with their load. The events that wait for a link in a log count
    /// only if its usage was measured.
    pub overloaded: Vec<String>,
    /// The figures of each link.
    pub links: Vec<LinkLine>,
    /// The figures of each broker's log, if the scenario has leaves and publishes.
    pub logs: Vec<LogLine>,
    /// The oracle's checks and excused losses.
    #[serde(flatten)]
    pub coverage: Coverage,
    /// The deliveries that were lost before the first `settle` and the first fault. The verdicts count them too.
    #[serde(skip)]
    pub early_losses: u64,
    /// The deliveries that no verdict counts.
    #[serde(skip)]
    pub uncounted: Unjudged,
}

fn write_length<S: Serializer>(basis: &Option<Basis>, serializer: S) -> Result<S::Ok, S::Error> {
    basis.map(|basis| basis.length().as_micros() as u64).serialize(serializer)
}

/// The figures of one client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ClientLine {
    /// Its name.
    pub client: String,
    /// The broker's name.
    pub broker: String,
    /// The deliveries that its queue dropped while it was stalled. They count as received.
    pub dropped: u64,
    /// Its delivery counts.
    #[serde(flatten)]
    pub verdict: Verdict,
    /// Its delivery latency.
    pub delays: Delays,
}

/// The start of a step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Moment {
    /// The index of the step, from 0. The end of the run follows the last one.
    pub step: usize,
    /// The time, in microseconds from the beginning.
    pub at_us: u64,
    /// The step's name.
    pub what: String,
}

/// The figures of one link.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct LinkLine {
    /// The names of its ends.
    pub ends: [String; 2],
    /// Whether the first end is a leaf of the second.
    pub uplink: bool,
    /// The one-way delay in microseconds.
    pub delay_us: u64,
    /// Bytes per second, if limited.
    pub bandwidth: Option<u64>,
    /// Its traffic.
    #[serde(flatten)]
    pub tally: LinkTally,
    /// The bytes that each end sent per interval ([`Report::load_span_us`]). Trailing empty intervals are omitted.
    pub load: Vec<[u64; 2]>,
    /// Its usage, if that was [measured](crate::Run::run_with_usage).
    #[serde(flatten)]
    pub usage: Option<LinkUsage>,
}

/// The figures of one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct TableLine {
    /// Its name.
    pub broker: String,
    /// Subscriptions of its clients.
    pub subscriptions: u64,
    /// Distinct conjunctions in its filter index.
    pub forest_nodes: u64,
    /// Conjunctions that no other one covers.
    pub forest_roots: u64,
    /// Filters of other brokers that it holds.
    pub interest: u64,
    /// Filters that it has announced to other brokers.
    pub announced: u64,
    /// Its CPU time for events in microseconds, if the scenario has a `capacity`.
    pub busy_us: u64,
    /// The longest time that an event waited for its CPU.
    pub longest_wait_us: u64,
}

/// The result of one [`crate::Step::Settle`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Settle {
    /// The index of the step, from 0.
    pub step: usize,
    /// The time until the last activity, in microseconds of virtual time.
    pub took_us: u64,
    /// The control messages since the previous `settle` step.
    pub control: Count,
    /// The required deliveries since then.
    pub expected: u64,
    /// The required deliveries whose loss a fault explains.
    pub lost: u64,
}

impl Settle {
    /// Computes a step's figures from the run's totals so far and the results of the earlier steps.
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

/// A longer wait for a link or a CPU counts as overload.
const OVERLOAD_THRESHOLD: Duration = Duration::from_secs(1);

impl LinkLine {
    fn describe_overload(&self) -> Option<String> {
        let LinkLine { ends: [from, to], tally: LinkTally { dropped, longest_wait_us, .. }, .. } = self;
        let mut wait = Duration::from_micros(*longest_wait_us);
        let mut backlog = String::new();
        if let Some(Overload { longest_wait, events, drain }) = self.usage.as_ref().and_then(|it| it.overload) {
            wait = wait.max(longest_wait);
            backlog = format!(", and a backlog of {events} took {:.1} s to drain", drain.as_secs_f64());
        }
        (*dropped > 0 || wait > OVERLOAD_THRESHOLD).then(|| {
            let wait = wait.as_secs_f64();
            format!("link {from} - {to}: events were queued for up to {wait:.3} s{backlog}; {dropped} were dropped")
        })
    }
}

impl Report {
    /// Whether there was no missed, duplicate or unexpected delivery and no other violation.
    pub fn is_good(&self) -> bool {
        self.total.missed + self.total.duplicates + self.total.wrong == 0 && self.complaints.is_empty()
    }

    /// Describes the links and CPUs that could not keep up with their load.
    pub fn find_overloads(&self) -> Vec<String> {
        let links = self.links.iter().filter_map(LinkLine::describe_overload);
        let brokers = self.tables.iter().filter_map(|line| {
            let wait = Duration::from_micros(line.longest_wait_us);
            (wait > OVERLOAD_THRESHOLD)
                .then(|| format!("broker {}: events waited up to {:.3} s for the CPU", line.broker, wait.as_secs_f64()))
        });
        links.chain(brokers).collect()
    }

    /// The first violation, or the delivery counts if only they show one.
    pub(crate) fn first_violation(&self) -> Option<String> {
        self.complaints.first().cloned().or_else(|| (!self.is_good()).then(|| format!("{:?}", self.total)))
    }

    /// The bytes of all control messages.
    pub(crate) fn control_bytes(&self) -> u64 {
        Count::sum(self.control.values()).bytes
    }

    pub(crate) fn of(world: &mut World, scenario: &Scenario, seed: u64, steps: Vec<Moment>) -> Report {
        let tables = table_lines(world);
        let mut load = std::mem::take(&mut world.metrics.load.links);
        let mut record = world.metrics.usage.take();
        let world = &*world;
        let mut usage = |link: usize, edge: &Edge| {
            let usage = record.as_mut()?.of(link, edge, world.now, world.metrics.load.span_us);
            Some(match world.net.transport.compression {
                Some(_) => usage,
                None => LinkUsage { wire_bytes: None, month_bytes_with_headers: None, ..usage },
            })
        };
        let broker = |host: usize| world.hosts[host].name.to_string();
        let clients = world.clients.iter().enumerate().map(|(number, client)| ClientLine {
            client: client.name.to_string(),
            broker: broker(client.host),
            dropped: client.queue.dropped,
            verdict: world.verdict(number),
            delays: world.metrics.latency.clients.get(&number).map(|histogram| histogram.delays()).unwrap_or_default(),
        });
        let links = listed_links(world).map(|(link, edge)| LinkLine {
            ends: edge.hosts.map(broker),
            uplink: edge.uplink,
            delay_us: edge.delay,
            bandwidth: edge.bandwidth,
            tally: world.metrics.links[link],
            load: std::mem::take(&mut load[link]),
            usage: usage(link, edge),
        });
        let links = links.collect();
        let logs = record.as_ref().and_then(|it| Some(world.log_lines(it.log_marks.as_ref()?, it.basis())));
        let millidegrees = |degrees: f64| (degrees * 1e3).round() as i32;
        let places = scenario.topology.places.iter();
        let report = Report {
            real: false,
            name: scenario.name.clone(),
            seed,
            brokers: world.hosts.len(),
            virtual_time_us: world.now().0,
            publications: world.oracle.publications(),
            refused: world.oracle.refused,
            unanswered: world.oracle.unanswered,
            unjudged: world.metrics.latency.in_flight(),
            partial: world.metrics.partial,
            total: world.total_with_readers(),
            delays: world.metrics.latency.all.delays(),
            delay_counts: world.metrics.latency.all.counts().clone(),
            incidents: world.metrics.incidents.list.clone(),
            steps,
            places: places.map(|(name, place)| (name.clone(), place.map(millidegrees))).collect(),
            clients: clients.chain(world.reader_lines()).collect(),
            load_span_us: world.metrics.load.span_us,
            events: world.metrics.events,
            calm_publications: world.metrics.calm_publications,
            calm_crossings: world.metrics.calm_crossings,
            calm_shortest: world.metrics.calm_union,
            calm_shared_tree: world.metrics.calm_tree,
            stretch: world.metrics.stretch.clone(),
            flooding: world.oracle.flooding,
            seconds: world.metrics.seconds.clone(),
            control: world.metrics.control.clone(),
            tables,
            settles: world.metrics.settles.clone(),
            closes: world.metrics.closes.clone(),
            complaints: world.complaints().to_vec(),
            basis: record.map(|record| record.basis()),
            overloaded: Vec::new(),
            links,
            logs: logs.unwrap_or_default(),
            coverage: Coverage::of(&world.oracle.history),
            early_losses: world.metrics.early_losses.unwrap_or(0),
            uncounted: world.unjudged(),
        };
        Report { overloaded: report.find_overloads(), ..report }
    }
}

/// The links of a report, with their indices. A dial that has failed is not a link.
fn listed_links(world: &World) -> impl Iterator<Item = (usize, &Edge)> {
    world.net.edges.iter().enumerate().filter(|(link, edge)| {
        !edge.is_loop() && (edge.dials != [false; 2] || world.metrics.links[*link].control.messages > 0)
    })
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
            busy_us: (world.hosts[host].cpu.busy / 1e3) as u64,
            longest_wait_us: (world.hosts[host].cpu.longest_wait / 1e3) as u64,
        })
    };
    (0..brokers).filter_map(line).collect()
}
