//! Measures filtered replays of a year of flights, with the commands that a user would run.
//!
//! Each round publishes the flights to a new broker with `enroute pub --durable`. It then times `enroute sub --since`
//! from the start of that process to its exit, before and after the broker is killed and restarted. With a second
//! program, the rounds alternate between the two. The table has the medians.

use crate::Failure;
use crate::driver::count;
use crate::forward::broker::BrokerCommand;
use crate::forward::network::free_port;
use crate::forward::process::Process;
use crate::workload::flights;
use enroute_filter::{Filter, JsonReader};
use enroute_testkit::TempDir;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Parameters of the benchmark.
#[derive(clap::Args)]
pub struct Options {
    /// Path of the `enroute` program [default: beside this program]
    #[arg(long, value_name = "FILE")]
    enroute: Option<PathBuf>,
    /// Another `enroute` program to compare with
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// The flights of the package nycflights13 as JSON lines, instead of the built-in January
    #[arg(long, value_name = "FILE")]
    input: Option<PathBuf>,
    /// Repeat the built-in January as this many months
    #[arg(long, default_value_t = 12, value_parser = count(1..), conflicts_with = "input")]
    months: usize,
    /// Number of rounds for each program
    #[arg(long, default_value_t = 3, value_parser = count(1..))]
    rounds: usize,
}

/// A replay, and the number of events that it must deliver.
struct Query {
    label: &'static str,
    filter: String,
    matches: usize,
}

/// One measurement of one round.
struct Sample {
    label: String,
    events: usize,
    wall: Duration,
    broker_cpu: Duration,
}

/// Runs the benchmark and prints the table.
///
/// # Errors
/// If a program fails, or a replay lacks events.
pub fn run(options: &Options) -> Result<(), String> {
    crate::allocation::stop_counting();
    measure(options).map_err(|error| error.to_string())
}

fn measure(options: &Options) -> Result<(), Failure> {
    let dir = TempDir::new_in(std::env::temp_dir(), "replay")?;
    let records = match &options.input {
        Some(path) => fs::read_to_string(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?,
        None => repeat_january(options.months),
    };
    let (queries, input) = (queries(&records)?, dir.join("flights.jsonl"));
    fs::write(&input, &records)?;
    let own = options.enroute.clone().unwrap_or(std::env::current_exe()?.with_file_name("enroute"));
    let programs: Vec<&PathBuf> = std::iter::once(&own).chain(&options.baseline).collect();
    let mut results: Vec<Vec<Vec<Sample>>> = programs.iter().map(|_| Vec::new()).collect();
    for _ in 0..options.rounds {
        for (program, rounds) in programs.iter().zip(&mut results) {
            rounds.push(run_round(program, &dir.join("data"), &input, records.lines().count(), &queries)?);
        }
    }
    print_table(&results);
    Ok(())
}

fn repeat_january(months: usize) -> String {
    let text = flights::json_lines();
    let january: String = text.split_inclusive('\n').filter(|line| line.contains(r#""kind":"flight""#)).collect();
    (1..=months).map(|month| january.replace(r#""month":1,"#, &format!(r#""month":{month},"#))).collect()
}

/// The filters match events near the end of the input, so that each replay has to cross the whole log.
fn queries(records: &str) -> Result<Vec<Query>, Failure> {
    let reader = JsonReader::default();
    let last = records.lines().rfind(|line| line.contains(r#""tailnum""#)).ok_or("the input has no flights")?;
    let last: serde_json::Value = serde_json::from_str(last)?;
    let filters = [
        ("one day", format!("month = {} AND day = {}", last["month"], last["day"])),
        ("one aircraft", format!("tailnum = '{}'", last["tailnum"].as_str().unwrap_or_default())),
        ("an expression, for which nothing is skipped", "arr_delay - dep_delay > 80".to_owned()),
    ];
    let mut queries = Vec::new();
    for (label, filter) in filters {
        queries.push((Filter::parse(&filter)?, Query { label, filter, matches: 0 }));
    }
    for line in records.lines() {
        let event = reader.read(line)?;
        for (filter, query) in &mut queries {
            query.matches += usize::from(filter.matches(&event));
        }
    }
    Ok(queries.into_iter().map(|(_, query)| query).collect())
}

fn run_round(
    program: &Path,
    data_dir: &Path,
    input: &Path,
    events: usize,
    queries: &[Query],
) -> Result<Vec<Sample>, Failure> {
    let mut broker = start_broker(program, data_dir)?;
    let mut publish = Command::new(program);
    publish.args(["pub", "--durable"]).arg(input);
    let mut samples = vec![time(&mut publish, &broker, "durable publishing".to_owned(), events)?.0];
    for suffix in ["", ", after a restart"] {
        if !suffix.is_empty() {
            drop(broker);
            broker = start_broker(program, data_dir)?;
        }
        for Query { label, filter, matches } in queries {
            let mut replay = Command::new(program);
            replay.args(["sub", "--since", "24h", "--timeout", "60s", "--count", &matches.to_string(), filter]);
            let (sample, output) = time(&mut replay, &broker, format!("replay of {label}{suffix}"), *matches)?;
            if output.lines().count() != *matches {
                return Err(format!("the replay of {filter} did not print {matches} events").into());
            }
            samples.push(sample);
        }
    }
    drop(broker);
    fs::remove_dir_all(data_dir)?;
    Ok(samples)
}

fn start_broker(program: &Path, data_dir: &Path) -> Result<Process, Failure> {
    let mut broker = BrokerCommand::new(program, free_port()?);
    broker.command.arg("--data-dir").arg(data_dir);
    Ok(broker.start(&program.display().to_string())?)
}

/// Runs a client of the broker, and returns its standard output too.
fn time(client: &mut Command, broker: &Process, label: String, events: usize) -> Result<(Sample, String), Failure> {
    client.args(["--broker", &broker.address]).stdin(Stdio::null());
    let (cpu_before, begun) = (broker.cpu_time(), Instant::now());
    let output = client.output()?;
    let (wall, broker_cpu) = (begun.elapsed(), broker.cpu_time().saturating_sub(cpu_before));
    if !output.status.success() {
        return Err(format!("{label} failed: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok((Sample { label, events, wall, broker_cpu }, String::from_utf8(output.stdout)?))
}

/// `results` has the rounds of each program.
fn print_table(results: &[Vec<Vec<Sample>>]) {
    let mut columns = vec!["events", "time, ms", "broker CPU, ms"];
    if results.len() > 1 {
        columns.extend(["baseline: time, ms", "baseline: broker CPU, ms", "ratio of time", "ratio of CPU"]);
    }
    println!("| operation | {} |\n| --- |{}", columns.join(" | "), " ---: |".repeat(columns.len()));
    for (row, Sample { label, events, .. }) in results[0][0].iter().enumerate() {
        let median = |rounds: &[Vec<Sample>], of: fn(&Sample) -> Duration| {
            let mut values: Vec<Duration> = rounds.iter().map(|samples| of(&samples[row])).collect();
            values.sort();
            values[values.len() / 2].as_secs_f64() * 1e3
        };
        let medians = |rounds: &Vec<Vec<Sample>>| [median(rounds, |it| it.wall), median(rounds, |it| it.broker_cpu)];
        let mut cells: Vec<f64> = results.iter().flat_map(medians).collect();
        if let [wall, cpu, baseline_wall, baseline_cpu] = cells[..] {
            cells.extend([baseline_wall / wall, baseline_cpu / cpu]);
        }
        let decimals = |value: f64| usize::from(value < 100.0) + usize::from(value < 10.0);
        let cells: Vec<String> = cells.iter().map(|value| format!("{value:.*}", decimals(*value))).collect();
        println!("| {label} | {events} | {} |", cells.join(" | "));
    }
}
