//! Measures many filters of one shape, such as address blocks or keywords, optionally beside the crate `quamina`.
//!
//! Filters and events start as text, so the times include parsing. They are the CPU time of one thread.

mod cases;
mod job;

use crate::Failure;
use crate::forward::servers::PEERS;
use crate::measure::Plan;
use crate::table::rounded;
use cases::{SHAPES, Shape};
use enroute_filter::{Filter, JsonEvents, JsonReader};
use enroute_matcher::{Enindex, Owner, Scratch, SubscriptionId};
use job::{Engine, Job, Outcome};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Parameters of the benchmark, in addition to those of [`Plan`].
#[derive(clap::Args)]
pub struct Options {
    /// Instead of a workload, measure filters of these shapes, separated by commas; without a value, of all
    #[arg(long, num_args = 0.., value_delimiter = ',', value_parser = SHAPES.map(|(name, _)| name))]
    #[arg(conflicts_with_all = ["workload", "engines", "threads", "json"])]
    pub shapes: Option<Vec<String>>,
    /// Compare the shapes with quamina
    #[arg(long, conflicts_with = "workload")]
    quamina: bool,
    /// The program that runs quamina
    #[arg(long, value_name = "FILE", env = "ENROUTE_BENCH_PEERS", default_value = PEERS)]
    peers: PathBuf,
}

struct Enroute {
    index: Enindex,
    reader: JsonEvents,
    scratch: Scratch,
    found: Vec<SubscriptionId>,
}

impl Engine for Enroute {
    fn add(&mut self, number: usize, filter: &str) -> Result<(), Failure> {
        self.index.insert(SubscriptionId(number as u64), Owner(0), &Filter::parse(filter)?);
        Ok(())
    }

    fn matches_only(&mut self, json: &str, expected: Option<usize>) -> Result<bool, Failure> {
        self.index.matches(&self.reader.read(json)?.event, &mut self.scratch, &mut self.found);
        Ok(self.found.iter().map(|id| id.0 as usize).eq(expected))
    }
}

fn run_enroute(job: &Job) -> Result<Outcome, Failure> {
    let reader = JsonEvents::new(JsonReader::default());
    job.run(&mut Enroute { index: Enindex::new(), reader, scratch: Scratch::default(), found: Vec::new() })
}

fn run_quamina(job: &Job, peers: &Path) -> Result<Outcome, Failure> {
    let child = Command::new(peers).arg("quamina").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut child = child.map_err(|error| format!("cannot start {}: {error}", peers.display()))?;
    child.stdin.take().ok_or("no standard input")?.write_all(&serde_json::to_vec(job)?)?;
    serde_json::from_slice(&child.wait_with_output()?.stdout).map_err(|_| "quamina has failed".into())
}

/// Runs the benchmark and prints the table.
///
/// # Errors
/// If an engine fails or gives a wrong result.
pub fn run(options: &Options, plan: &Plan) -> Result<(), String> {
    crate::allocation::stop_counting();
    let compared = if options.quamina { " filters compared | Enroute, µs | quamina, µs | ratio |" } else { "" };
    println!("| shape | insert, µs | event, µs |{compared}");
    println!("| --- |{}", " ---: |".repeat(2 + compared.matches('|').count()));
    let names = options.shapes.as_deref().unwrap_or_default();
    for shape in SHAPES.iter().filter(|(name, _)| names.is_empty() || names.iter().any(|it| it == name)) {
        let cells = measure(shape, plan, options.quamina.then_some(&options.peers));
        println!("| {} | {} |", shape.0, cells.map_err(|error| format!("{}: {error}", shape.0))?.join(" | "));
    }
    Ok(())
}

fn filters_and_events((_, case): &Shape, filters: usize) -> (Vec<String>, Vec<String>) {
    let cases = (0..=(filters + filters / 9) as u64).map(case);
    let (mut all, events): (Vec<_>, _) = cases.map(|case| (case.filter, case.event.to_string())).unzip();
    all.truncate(filters);
    (all, events)
}

fn measure(shape: &Shape, plan: &Plan, peers: Option<&Path>) -> Result<Vec<String>, Failure> {
    let (filters, events) = filters_and_events(shape, plan.subscriptions);
    let mut job =
        Job { filters, events, events_per_round: plan.events, rounds: plan.rounds, build_time: plan.build_time };
    let mut ours = run_enroute(&job)?;
    if ours.filters < plan.subscriptions {
        return Err("inserting took longer than --build-seconds".into());
    }
    let mut cells = vec![rounded(ours.insert_microseconds), rounded(ours.event_microseconds)];
    let Some(peers) = peers else { return Ok(cells) };
    let patterns = (0..plan.subscriptions as u64).map(|number| Some(shape.1(number).pattern?.to_string()));
    let Some(patterns) = patterns.collect() else { return Ok([cells, vec![String::new(); 4]].concat()) };
    let filters = std::mem::replace(&mut job.filters, patterns);
    let theirs = run_quamina(&job, peers)?;
    if theirs.filters < ours.filters {
        job.filters = filters[..theirs.filters].to_vec();
        ours = run_enroute(&job)?;
    }
    let times = [ours.event_microseconds, theirs.event_microseconds];
    cells.extend([theirs.filters as f64, times[0], times[1]].map(rounded));
    cells.push(format!("{:.1}", times[1] / times[0]));
    Ok(cells)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn each_event_matches_only_its_own_filter() {
        for shape in &SHAPES {
            let (filters, events) = filters_and_events(shape, 200);
            let mut job = Job { filters, events, events_per_round: 100, rounds: 2, build_time: Duration::MAX };
            assert_eq!(run_enroute(&job).expect(shape.0).filters, 200);
            job.filters.reverse();
            assert!(run_enroute(&job).is_err());
        }
    }
}
