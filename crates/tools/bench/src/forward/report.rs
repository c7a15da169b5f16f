//! The results, as JSON and as tables.

use crate::forward::network::{Case, System};
use crate::report::median;
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt;

/// The results of the benchmark.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Report {
    /// All runs, in the order of measurement.
    pub runs: Vec<Measured>,
}

/// One run of one system.
#[derive(Clone, Debug, Serialize)]
pub struct Measured {
    /// The system under test.
    pub system: System,
    /// The parameters of the run.
    pub case: Case,
    /// Throughput per subscriber when the publisher sends as fast as possible.
    pub events_per_second: f64,
    /// The same throughput in 10^6 bytes per second.
    pub megabytes_per_second: f64,
    /// Number of missing deliveries.
    pub lost: u64,
    /// Allocations per event in each broker at the maximum rate. Empty for systems other than Enroute.
    pub allocations_per_event: Vec<f64>,
    /// Median latency of a single event on an idle network.
    pub alone_microseconds: f64,
    /// Latency at fractions of the maximum rate.
    pub loads: Vec<Load>,
    /// Resource use of each process at the maximum rate, from publisher to subscriber.
    pub processes: Vec<Use>,
    /// The comparison with the matcher, if the background subscriptions are a workload's.
    pub matching: Option<Matching>,
}

/// The last broker at the maximum rate, compared with a matcher that has the same subscriptions and events.
#[derive(Clone, Debug, Serialize)]
pub struct Matching {
    /// Mean number of background subscriptions that an event matches.
    pub matches_per_event: f64,
    /// The matcher's matches minus those that the clients received.
    pub missing_matches: i64,
    /// The broker's CPU time per event, on all threads and including the kernel's.
    pub broker_microseconds: f64,
    /// The matcher's CPU time per event.
    pub matcher_microseconds: f64,
    /// The broker's time divided by the matcher's.
    pub ratio: f64,
}

/// Latency at a fraction of the maximum rate.
#[derive(Clone, Debug, Serialize)]
pub struct Load {
    /// The fraction of the maximum rate.
    pub share: f64,
    /// Number of missing deliveries.
    pub lost: u64,
    /// p50, p99 and p99.9 of the delivery latency.
    pub latency_microseconds: [f64; 3],
}

/// Resource use of one process.
#[derive(Clone, Debug, Serialize)]
pub struct Use {
    /// The label of the process.
    pub name: String,
    /// CPU seconds per million events.
    pub processor_seconds_per_million: f64,
    /// Resident memory after the events.
    pub resident_bytes: u64,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut cases: Vec<Case> = Vec::new();
        for run in &self.runs {
            if !cases.contains(&run.case) {
                cases.push(run.case);
            }
        }
        cases.iter().try_for_each(|case| self.write_case(case, f))
    }
}

impl Report {
    fn runs(&self, case: &Case, system: System) -> Vec<&Measured> {
        self.runs.iter().filter(|run| run.case == *case && run.system == system).collect()
    }

    /// Writes a table with the medians of each system's runs.
    fn write_case(&self, case: &Case, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Case { brokers, body, foreign, foreign_clients, foreign_brokers, subscribers } = case;
        write!(f, "\nbrokers {brokers}, body {body} B, foreign subscriptions {foreign}")?;
        if *foreign_brokers > 0 {
            write!(f, " at {foreign_brokers} further brokers")?;
        }
        if foreign_clients > foreign_brokers.max(&1) {
            write!(f, " of {foreign_clients} clients")?;
        }
        writeln!(f, ", subscribers {subscribers}\n")?;
        let loads = self.runs.first().map_or(0, |run| run.loads.len());
        let latencies = match loads {
            0 => "",
            1 => " at the given rate (p50, p99, p99.9) |",
            _ => " at 10 % (p50, p99, p99.9) | at 50 % | at 90 % |",
        };
        writeln!(
            f,
            "| system | events/s | MB/s | lost | us alone |{latencies} s CPU per million events, MB | allocations |"
        )?;
        writeln!(f, "| --- |{} --- | --- |", " ---: |".repeat(4 + loads))?;
        let systems: BTreeSet<System> =
            self.runs.iter().filter(|run| run.case == *case).map(|run| run.system).collect();
        for &system in &systems {
            let runs = self.runs(case, system);
            write!(f, "| {} ", system.name())?;
            write!(f, "| {:.0} ", median(runs.iter().map(|run| run.events_per_second)))?;
            write!(f, "| {:.0} ", median(runs.iter().map(|run| run.megabytes_per_second)))?;
            write!(f, "| {} ", runs.iter().map(|run| run.lost).max().unwrap_or(0))?;
            write!(f, "| {:.0} ", median(runs.iter().map(|run| run.alone_microseconds)))?;
            for load in 0..runs[0].loads.len() {
                let percentile =
                    |index: usize| median(runs.iter().map(|run| run.loads[load].latency_microseconds[index]));
                write!(f, "| {:.0} {:.0} {:.0} ", percentile(0), percentile(1), percentile(2))?;
            }
            write!(f, "| ")?;
            for (index, process) in runs[0].processes.iter().enumerate() {
                let seconds = median(runs.iter().map(|run| run.processes[index].processor_seconds_per_million));
                let bytes = median(runs.iter().map(|run| run.processes[index].resident_bytes as f64));
                write!(f, "{} {seconds:.2} {:.0}; ", process.name, bytes / 1e6)?;
            }
            write!(f, "| ")?;
            for index in 0..runs[0].allocations_per_event.len() {
                write!(f, "{:.2} ", median(runs.iter().map(|run| run.allocations_per_event[index])))?;
            }
            writeln!(f, "|")?;
        }
        systems.into_iter().try_for_each(|system| self.write_matching(case, system, f))
    }

    /// Writes the medians of the comparison with the matcher, if there is one.
    fn write_matching(&self, case: &Case, system: System, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let runs: Vec<&Matching> = self.runs(case, system).into_iter().flat_map(|run| &run.matching).collect();
        let Some(first) = runs.first() else { return Ok(()) };
        writeln!(
            f,
            "\n{}: {:.0} matches per event; CPU time per event: broker {:.1} us, matcher {:.1} us, ratio {:.1}",
            system.name(),
            first.matches_per_event,
            median(runs.iter().map(|run| run.broker_microseconds)),
            median(runs.iter().map(|run| run.matcher_microseconds)),
            median(runs.iter().map(|run| run.ratio)),
        )
    }
}
