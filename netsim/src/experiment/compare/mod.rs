//! Compares three routing schemes on one workload: flooding, a shared tree with hop-by-hop covering, and Enroute.
//!
//! The network starts without clients, and the scenario then runs normally. Its clients' requests are replayed under the
//! other schemes, with the same links, faults and detection times. All schemes are counted from the first client on.

mod centre;
mod meter;
mod replay;
mod siena;
mod wide_area;
pub(crate) mod workload;

pub use wide_area::{Point, WideArea, WideAreaReport};

use crate::experiment::compare::workload::Workload;
use crate::experiment::study::Figures;
use crate::report::print::table;
use crate::scenario::Step;
use crate::{Report, Run, Scenario, ScenarioError, Settle, Stream, World};
use enroute_types::Mode;
use meter::Meter;
use replay::Replay;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;

/// The results of the three schemes.
#[derive(Clone, Debug, Serialize)]
pub struct Comparison {
    /// The scenario's name.
    pub name: String,
    /// The random seed.
    pub seed: u64,
    /// The number of brokers.
    pub brokers: usize,
    /// The number of links that were up when the first client arrived.
    pub links: usize,
    /// The number of published events.
    pub events: usize,
    /// Flooding, the shared tree and Enroute, in that order.
    pub schemes: [Scheme; 3],
    /// The violations in the Enroute run.
    pub complaints: Vec<String>,
}

/// The results of one scheme.
#[derive(Clone, Debug, Serialize)]
pub struct Scheme {
    /// The scheme's name.
    pub name: &'static str,
    /// The number of deliveries to clients.
    pub deliveries: u64,
    /// The number of link crossings, without the copies that were lost with a link.
    pub crossings: u64,
    /// The frame bytes of those crossings.
    pub event_bytes: u64,
    /// The event bytes that led to no successful delivery.
    pub useless_bytes: u64,
    /// The mean cost of an event's path to a receiving broker, divided by that of the shortest path in the intact
    /// network.
    pub stretch: f64,
    /// The frame bytes of control messages, from the first client on.
    pub control_bytes: u64,
    /// The number of events on the busiest link.
    pub busiest: u64,
    /// The losses up to each convergence.
    pub losses: Vec<Loss>,
}

/// The losses between two `settle` steps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Loss {
    /// The index of the later step, from 0.
    pub step: usize,
    /// The required deliveries. Under Enroute, a subscription counts only once it is active.
    pub expected: u64,
    /// The required deliveries that a fault prevented.
    pub lost: u64,
}

/// The subscription filters that brokers hold for other brokers.
#[derive(Clone, Copy, Debug, Default, Serialize)]
struct TableSize {
    /// The sum over all brokers.
    filters: u64,
    /// The most at one broker.
    largest: u64,
}

impl TableSize {
    fn of(brokers: impl Iterator<Item = u64>) -> TableSize {
        let add = |sum: TableSize, size| TableSize { filters: sum.filters + size, largest: sum.largest.max(size) };
        brokers.fold(TableSize::default(), add)
    }

    fn peak(self, other: TableSize) -> TableSize {
        TableSize { filters: self.filters.max(other.filters), largest: self.largest.max(other.largest) }
    }
}

/// A [`Comparison`] with the figures that it has no field for.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Compared {
    #[serde(flatten)]
    pub(super) comparison: Comparison,
    /// The largest tables of each scheme at any convergence.
    tables: [TableSize; 3],
    /// The broker at the root of the shared tree.
    root: String,
    /// The control bytes with which Enroute has built its topology, before the compared period.
    start_bytes: u64,
    /// The reasons why the figures may not be comparable.
    pub(super) warnings: Vec<String>,
}

/// The steps whose traffic the other schemes have no model for.
const ENROUTE_ONLY_STEPS: [&str; 10] = [
    "subscribe-durably",
    "create-from-start",
    "consume-by-key",
    "subscribe-since",
    "start-reader",
    "join",
    "request",
    "start-gateway",
    "connect-device",
    "edit-set",
];

fn has_guarantee(step: &Step) -> bool {
    match step {
        Step::Publish { mode, .. } | Step::Replay { mode, .. } | Step::Traffic(Stream { mode, .. }) => {
            *mode != Mode::BestEffort
        }
        _ => false,
    }
}

/// Runs a scenario, and replays its workload under the other schemes.
///
/// # Errors
/// If the scenario is invalid.
pub fn compare(scenario: Scenario, seed: u64) -> Result<Comparison, ScenarioError> {
    Compared::run(scenario, seed).map(|(_, compared)| compared.comparison)
}

impl Compared {
    /// Like [`compare()`], and also returns the report of the Enroute run.
    pub(super) fn run(scenario: Scenario, seed: u64) -> Result<(Report, Compared), ScenarioError> {
        let steps: Vec<String> = scenario.steps.iter().map(Step::name).collect();
        let unmatched = ENROUTE_ONLY_STEPS.into_iter().filter(|name| steps.iter().any(|step| step == name));
        let mut warnings =
            Vec::from_iter(unmatched.map(|name| format!("only Enroute carries the traffic of `{name}` steps")));
        if scenario.steps.iter().any(has_guarantee) {
            warnings.push("the other schemes send reliable and durable events as best-effort ones".into());
        }
        let (report, world, Workload { asked, trips, graph, start_bytes, tables, .. }) = record(scenario, seed)?;
        let (names, homes) = (&world.settings.brokers, world.clients.homes());
        let ranks = centre::ranks(&graph, names);
        let own = Meter::of(&graph, trips.values()).scheme("enroute", report.control_bytes() - start_bytes);
        let mut replay = Replay::new(&homes, &graph, &ranks);
        for asked in asked {
            replay.take(asked);
        }
        let tree_bytes = replay.control_bytes();

        let losses = report.settles.iter().map(|&Settle { step, expected, lost, .. }| Loss { step, expected, lost });
        let comparison = Comparison {
            name: report.name.clone(),
            seed,
            brokers: report.brokers,
            links: graph.neighbours.iter().map(BTreeMap::len).sum::<usize>() / 2,
            events: replay.events,
            schemes: [
                replay.flooding.scheme("flooding", 0),
                replay.tree.scheme("one shared tree, covering", tree_bytes),
                Scheme { losses: losses.collect(), ..own },
            ],
            complaints: report.complaints.clone(),
        };
        let root = names[ranks.iter().position(|&rank| rank == 0).unwrap_or(0)].clone();
        let tables = [TableSize::default(), replay.tables, tables];
        Ok((report, Compared { comparison, tables, root, start_bytes, warnings }))
    }

    /// The name and the figures of each scheme.
    pub(super) fn figures(&self) -> Vec<(&'static str, Figures)> {
        let figures = |(scheme, tables): (&Scheme, &TableSize)| {
            let figures = vec![
                ("deliveries", scheme.deliveries as f64),
                ("lost", scheme.losses.iter().map(|loss| loss.lost).sum::<u64>() as f64),
                ("links_per_event", scheme.crossings as f64 / self.comparison.events.max(1) as f64),
                ("event_bytes", scheme.event_bytes as f64),
                ("wasted_bytes", scheme.useless_bytes as f64),
                ("control_bytes", scheme.control_bytes as f64),
                ("stretch", scheme.stretch),
                ("busiest_link_events", scheme.busiest as f64),
                ("table_filters", tables.filters as f64),
                ("largest_table", tables.largest as f64),
            ];
            (scheme.name, figures)
        };
        self.comparison.schemes.iter().zip(&self.tables).map(figures).collect()
    }
}

impl fmt::Display for Compared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.comparison)?;
        let cells = |(scheme, size): (&Scheme, &TableSize)| {
            vec![scheme.name.to_owned(), size.filters.to_string(), size.largest.to_string()]
        };
        let lines: Vec<_> = self.comparison.schemes.iter().zip(&self.tables).map(cells).collect();
        table(f, &["routing tables", "table filters", "largest table"], &lines)?;
        writeln!(f, "\nThe root of the tree is {}. All schemes are counted from the first client on.", self.root)?;
        if self.start_bytes > 0 {
            writeln!(f, "Before that, Enroute sent {} bytes to build its topology.", self.start_bytes)?;
        }
        self.warnings.iter().try_for_each(|warning| writeln!(f, "warning: {warning}"))
    }
}

/// Runs a scenario and records its workload.
fn record(scenario: Scenario, seed: u64) -> Result<(Report, World, Workload), ScenarioError> {
    let mut run = Run::new(scenario, seed)?;
    run.world.workload = Some(Workload::default());
    let (report, mut world) = run.run_and_keep()?;
    let workload = world.workload.take().unwrap_or_default();
    Ok((report, world, workload))
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Comparison { name, seed, brokers, links, events, .. } = self;
        writeln!(f, "{name}: {brokers} brokers, {links} links, seed {seed}; {events} events\n")?;
        let head = [
            "scheme",
            "deliveries",
            "crossings",
            "links per event",
            "event bytes",
            "wasted bytes",
            "stretch",
            "control bytes",
            "busiest link",
        ];
        let cells = |scheme: &Scheme| {
            vec![
                scheme.name.to_owned(),
                scheme.deliveries.to_string(),
                scheme.crossings.to_string(),
                format!("{:.2}", scheme.crossings as f64 / (*events).max(1) as f64),
                scheme.event_bytes.to_string(),
                scheme.useless_bytes.to_string(),
                format!("{:.2}", scheme.stretch),
                scheme.control_bytes.to_string(),
                scheme.busiest.to_string(),
            ]
        };
        let lines: Vec<Vec<String>> = self.schemes.iter().map(cells).collect();
        table(f, &head, &lines)?;
        self.write_losses(f)?;
        self.complaints.iter().try_for_each(|complaint| writeln!(f, "  violation: {complaint}"))
    }
}

impl Comparison {
    /// Writes a line for each `settle` step with losses.
    fn write_losses(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let columns = self.schemes.each_ref().map(|scheme| &scheme.losses);
        let settled = (0..columns[0].len()).map(|place| columns.map(|losses| losses[place]));
        let share = |loss: &Loss| match loss.lost {
            0 => "0".to_owned(),
            lost => format!("{lost} of {} ({:.2} %)", loss.expected, 100.0 * lost as f64 / loss.expected as f64),
        };
        let cells = |losses: [Loss; 3]| {
            let step = losses[0].step.to_string();
            std::iter::once(step).chain(losses.iter().map(share)).collect::<Vec<String>>()
        };
        let lines: Vec<_> = settled.filter(|losses| losses.iter().any(|loss| loss.lost > 0)).map(cells).collect();
        if lines.is_empty() {
            return Ok(());
        }
        let head: Vec<&str> = std::iter::once("lost until step").chain(self.schemes.iter().map(|it| it.name)).collect();
        writeln!(f)?;
        table(f, &head, &lines)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_schemes_deliver_the_same_and_the_tree_takes_detours() {
        let text = "
            topology = { shape = 'ring', brokers = 7 }
            clients_per_broker = 1
            subscriptions_per_client = 2
            step = [
                { do = 'settle' }, { do = 'publish', count = 200 },
                { do = 'settle' }, { do = 'cut', link = ['b00', 'b01'] },
            ]";
        let compared = compare(Scenario::parse(text).expect("a scenario"), 3).expect("a good scenario");
        let [flooding, tree, own] = &compared.schemes;
        assert_eq!((compared.events, &compared.complaints[..]), (200, &[] as &[String]));
        assert_eq!([flooding.deliveries, tree.deliveries], [own.deliveries; 2], "{compared}");
        // On a ring of seven, the source sends two copies and each other broker one. The last two send to each other.
        assert_eq!(flooding.crossings, 200 * 8);
        assert!(own.crossings < tree.crossings && tree.crossings < flooding.crossings, "{compared}");
        assert_eq!((own.useless_bytes, tree.useless_bytes), (0, 0), "{compared}");
        assert!(flooding.useless_bytes > 0 && own.stretch == 1.0 && tree.stretch > 1.0, "{compared}");
    }

    /// In the ring b00 to b04, the tree from b00 lacks the link b02-b03. An event from b02 visits b01, b00, b04 and b03
    /// in this order over the tree. The shortest paths are b01, b00 and b03, b04. A fault is detected after 100 ms.
    #[test]
    fn losses_before_fault_detection_match_the_expected_counts() {
        let mut text = "
            topology = { shape = 'ring', brokers = 5 }
            links = { delay_us = [10_000, 10_000], detection_us = [100_000, 100_000] }
            client = [{ name = 'p', broker = 'b02' }"
            .to_owned();
        for broker in ["b00", "b01", "b03", "b04"] {
            text += &format!(", {{ name = '{broker}', broker = '{broker}', subscribe = {{ all = 'a = 1' }} }}");
        }
        let publish = r#"{ do = 'publish', client = 'p', event = '{"a":1}', count = 5, gap_us = 19_000 }"#;
        text += "]\nstep = [{ do = 'settle' }";
        let near = "{ do = 'cut', link = ['b00', 'b01'] }";
        let both = format!("{near}, {{ do = 'cut', link = ['b03', 'b04'] }}");
        for fault in [near, &both, "{ do = 'crash', broker = 'b00' }"] {
            text += &format!(", {fault}, {publish}, {{ do = 'settle' }}, {publish}, {{ do = 'settle' }}");
            text += ", { do = 'heal-all' }, { do = 'restart-all' }, { do = 'settle' }";
        }
        text += "]";
        let compared = compare(Scenario::parse(&text).expect("a scenario"), 3).expect("a good scenario");
        assert_eq!(compared.complaints, [""; 0], "{compared}");
        let [flooding, tree, own] = compared.schemes.each_ref().map(|scheme| {
            let counted = scheme.losses.iter().map(|loss| [loss.lost, loss.expected]);
            counted.filter(|&[_, expected]| expected > 0).collect::<Vec<_>>()
        });
        assert_eq!(flooding, [[0, 20], [0, 20], [10, 20], [10, 20], [0, 15], [0, 15]]);
        assert_eq!(tree, [[15, 20], [0, 20], [15, 20], [10, 20], [10, 15], [0, 15]]);
        // Events that the transport had not yet accepted are rerouted, if there is another path.
        assert!(own[0][0] <= 5 && own[0][1] == 20, "{compared}");
        assert_eq!(own[1..], [[0, 20], [10, 20], [10, 20], [0, 15], [0, 15]]);
    }
}
