//! Measures a leaf broker beside Mosquitto's bridge, each over a throttled link with the same properties.
//!
//! A site has an edge broker with a publisher, a hub with a subscriber, and a TCP proxy between the two
//! brokers. Both systems encrypt the link with TLS and carry the same JSON records. Each scenario starts
//! its own sites. The scenarios mostly wait, so several run at a time.

mod enroute;
mod fleet;
mod mosquitto;
mod records;
mod scenarios;
mod site;

use crate::Failure;
use crate::forward::servers;
use crate::machine::Circumstances;
use clap::{Args, ValueEnum};
use enroute_node::Compression;
use futures::future::join_all;
use scenarios::{Outcome, Scenario};
use site::{Setup, System};

/// The options of `enroute-bench uplink`.
#[derive(Args, Debug)]
pub struct Options {
    /// The scenarios, separated by commas [default: all]
    #[arg(long, value_enum, value_delimiter = ',')]
    scenarios: Vec<Scenario>,
    /// The setting `compression` of Enroute's brokers
    #[arg(long, value_enum, default_value = "auto")]
    compression: CompressionOption,
    /// Use few events and short times, which checks only that everything arrives
    #[arg(long)]
    quick: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum CompressionOption {
    Auto,
    On,
    Off,
}

/// Runs the scenarios and prints their table.
///
/// # Errors
/// If a program is missing, a system cannot be set up, or Enroute loses an event or a link.
pub fn run(options: &Options) -> Result<(), String> {
    for program in ["mosquitto", "mosquitto_pub", "mosquitto_sub", "openssl"] {
        servers::find(program).ok_or_else(|| {
            format!("{program} is not on PATH: on Debian, install mosquitto, mosquitto-clients and openssl")
        })?;
    }
    println!("{}", Circumstances::now());
    println!("{}", mosquitto::version().unwrap_or_else(|| "unknown version of Mosquitto".into()));
    let rows = measure(options).map_err(|error| error.to_string())?;
    println!("\n| | {} |\n| --- | --- | --- | --- |", System::ALL.map(System::name).join(" | "));
    let mut failures = Vec::new();
    for (scenario, outcomes) in rows {
        let title = scenario.title(options.quick);
        let mut cells = Vec::new();
        for (system, outcome) in System::ALL.into_iter().zip(outcomes) {
            let (text, is_failure) = match outcome {
                Ok(Outcome { text, is_complete }) => (text, !is_complete && system == System::Enroute),
                Err(error) => (format!("failed: {error}"), true),
            };
            if is_failure {
                failures.push(format!("{title}: {}: {text}", system.name()));
            }
            cells.push(text);
        }
        println!("| {title} | {} |", cells.join(" | "));
    }
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
}

/// A scenario, and its outcome for each of [`System::ALL`].
type Row = (Scenario, Vec<Result<Outcome, Failure>>);

fn measure(options: &Options) -> Result<Vec<Row>, Failure> {
    let directory = servers::data_directory("uplink")?;
    servers::generate_certificate(&directory)?;
    let compression = match options.compression {
        CompressionOption::Auto => Compression::Auto,
        CompressionOption::On => Compression::On,
        CompressionOption::Off => Compression::Off,
    };
    let (setup, is_quick) = (&Setup { directory: directory.to_path_buf(), compression }, options.quick);
    let row = async |scenario: Scenario| -> Row {
        let runs = System::ALL.map(|system| tokio::spawn(scenario.run(system, setup.clone(), is_quick)));
        (scenario, join_all(runs).await.into_iter().map(|outcome| outcome?).collect())
    };
    let all = Scenario::value_variants().iter().copied();
    let chosen = all.filter(|scenario| options.scenarios.is_empty() || options.scenarios.contains(scenario));
    let (concurrent, timed): (Vec<Scenario>, Vec<Scenario>) =
        chosen.partition(|scenario| is_quick || !scenario.is_timed());
    // The timed scenarios take turns, so that they do not compete for the CPU.
    let in_turn = async {
        let mut rows = Vec::new();
        for scenario in timed {
            rows.push(row(scenario).await);
        }
        rows
    };
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let (mut rows, more) = runtime.block_on(futures::future::join(in_turn, join_all(concurrent.into_iter().map(row))));
    rows.extend(more);
    Ok(rows)
}
