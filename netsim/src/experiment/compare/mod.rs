//! Compares three routing schemes on one workload: flooding, a shared tree with hop-by-hop covering, and Enroute.
//!
//! The scenario runs normally. Its clients' requests are then replayed under the other schemes, with the same links,
//! faults and detection times. Requests from before the first convergence use the links as they were at that
//! convergence.

mod meter;
mod replay;
mod siena;
mod wide_area;
pub(crate) mod workload;

pub use wide_area::{Point, WideArea, WideAreaReport};

use crate::experiment::compare::workload::{Workload, WorkloadEntry};
use crate::report::print::table;
use crate::{Report, Run, Scenario, ScenarioError, Settle, World};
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
    /// The number of links that were up at the first convergence.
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
    /// The frame bytes of control messages. For Enroute these are all messages, and for the tree only those of
    /// covering.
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

/// Runs a scenario, and replays its workload under the other schemes.
///
/// # Errors
/// If the scenario is invalid.
pub fn compare(scenario: Scenario, seed: u64) -> Result<Comparison, ScenarioError> {
    let (report, world, Workload { asked, trips, .. }) = record(scenario, seed)?;
    let first = asked.iter().find_map(|asked| match asked {
        WorkloadEntry::Links(links) => Some(links.graph.clone()),
        WorkloadEntry::Subscribe { .. }
        | WorkloadEntry::Unsubscribe { .. }
        | WorkloadEntry::Publish { .. }
        | WorkloadEntry::Settled { .. } => None,
    });
    let (graph, homes) = (first.unwrap_or_else(|| world.net.graph_with_leaves()), world.clients.homes());
    let own = Meter::of(&graph, trips.values()).scheme("enroute", report.control_bytes());
    let mut replay = Replay::new(&homes, &graph);
    for asked in asked {
        replay.take(asked);
    }
    let tree_bytes = replay.control_bytes();

    let losses = report.settles.iter().map(|&Settle { step, expected, lost, .. }| Loss { step, expected, lost });
    Ok(Comparison {
        name: report.name,
        seed,
        brokers: report.brokers,
        links: graph.neighbours.iter().map(BTreeMap::len).sum::<usize>() / 2,
        events: replay.events,
        schemes: [
            replay.flooding.scheme("flooding", 0),
            replay.tree.scheme("one shared tree, covering", tree_bytes),
            Scheme { losses: losses.collect(), ..own },
        ],
        complaints: report.complaints,
    })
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
