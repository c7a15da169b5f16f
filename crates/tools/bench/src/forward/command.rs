//! The command line of this benchmark.

use crate::allocation;
use crate::forward::input::{Events, of_others};
use crate::forward::network::System;
use crate::forward::role::Role;
use crate::forward::run::{Plan, measure_all};
use crate::forward::{enroute, stream};
use crate::machine::Circumstances;
use crate::workload::Workload;
use enroute_client::Mode;
use std::path::PathBuf;

/// Options of `enroute-bench forward`.
#[derive(clap::Args, Debug)]
pub struct Options {
    /// The systems, separated by commas; those that are not installed are left out
    #[arg(long, value_delimiter = ',', value_enum, default_values_t = System::BEST_EFFORT)]
    systems: Vec<System>,
    /// Delivery guarantees of Enroute to measure in turn: best-effort, reliable, durable
    #[arg(long, value_delimiter = ',', default_value = "best-effort", value_parser = mode)]
    modes: Vec<System>,
    /// How many brokers in the chain
    #[arg(long, value_delimiter = ',', default_value = "1,2,3", value_parser = positive)]
    brokers: Vec<usize>,
    /// Bytes of an event, attributes and payload
    #[arg(long, value_delimiter = ',', default_value = "300,100,1024,16384", value_parser = positive)]
    bodies: Vec<usize>,
    /// How many subscriptions of others
    #[arg(long, value_delimiter = ',', default_value = "0,100000,1000000")]
    foreign: Vec<usize>,
    /// Enroute publishes the events of this workload, and others have its subscriptions
    #[arg(long, value_enum)]
    workload: Option<Workload>,
    /// How many subscribers, each of which gets every event
    #[arg(long, value_delimiter = ',', default_value = "1,10,100", value_parser = positive)]
    subscribers: Vec<usize>,
    /// How often each system gets its turn
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// How many seconds are published, at the top rate and at each share of it
    #[arg(long, default_value_t = 1.0)]
    seconds: f64,
    /// The program for the peers
    #[arg(long, value_name = "FILE", default_value = "crates/tools/bench/peers/target/release/enroute-bench-peers")]
    peers: PathBuf,
    /// Also write all runs as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

fn positive(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(0) | Err(_) => Err("a number from 1 is wanted".to_owned()),
        Ok(number) => Ok(number),
    }
}

/// Parses a delivery guarantee into the matching variant of Enroute.
fn mode(text: &str) -> Result<System, String> {
    match text {
        "best-effort" => Ok(System::Enroute),
        "reliable" => Ok(System::EnrouteReliable),
        "durable" => Ok(System::EnrouteDurable),
        _ => Err("best-effort, reliable or durable is wanted".to_owned()),
    }
}

/// Arguments of a child process of the benchmark.
#[derive(clap::Args, Debug)]
pub struct RoleOptions {
    /// The role, as JSON
    #[arg(value_parser = |text: &str| serde_json::from_str::<Role>(text))]
    role: Role,
    /// The workload that was given to `forward`
    #[arg(long, value_enum)]
    workload: Option<Workload>,
}

/// Runs the benchmark and prints the table.
///
/// # Errors
/// If nothing could be measured, or the file cannot be written.
pub fn run(options: Options) -> Result<(), String> {
    let in_modes = |system| if system == System::Enroute { options.modes.clone() } else { vec![system] };
    let plan = Plan {
        systems: options.systems.into_iter().flat_map(in_modes).collect(),
        brokers: options.brokers,
        bodies: options.bodies,
        foreign: options.foreign,
        subscribers: options.subscribers,
        rounds: options.rounds as usize,
        seconds: options.seconds.clamp(0.1, 60.0),
        peers: options.peers,
        workload: options.workload,
    };
    let circumstances = Circumstances::now();
    let report = measure_all(&plan)?;
    println!("{circumstances}");
    print!("{report}");
    if let Some(path) = &options.json {
        let document = serde_json::json!({ "circumstances": circumstances, "report": report });
        let written = std::fs::write(path, format!("{document:#}\n"));
        written.map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    }
    if report.runs.is_empty() { Err("nothing was measured".to_owned()) } else { Ok(()) }
}

/// Runs a role until standard input ends.
///
/// # Errors
/// If the role cannot start.
pub fn play(options: &RoleOptions) -> Result<(), String> {
    if !matches!(options.role, Role::Broker { .. }) {
        allocation::stop_counting();
    }
    let input = options.workload.map(|workload| workload.open(1));
    let result = match &options.role {
        Role::Broker { system, port, upstream, .. } if system == System::Stream.name() => {
            stream::serve_relay(*port, upstream.as_deref())
        }
        Role::Broker { port, upstream, data_dir, .. } => {
            enroute::serve_broker(*port, upstream.as_deref(), data_dir.clone())
        }
        Role::Publisher { system, address, body } if system == System::Stream.name() => stream::publish(address, *body),
        Role::Publisher { system, address, body } => {
            let mode = match system.as_str() {
                "enroute-reliable" => Mode::Reliable,
                "enroute-durable" => Mode::Durable,
                _ => Mode::BestEffort,
            };
            enroute::publish(address, mode, input.as_ref().map_or_else(|| Events::new(*body), Events::of))
        }
        Role::Subscriber { system, address, .. } if system == System::Stream.name() => stream::subscribe(address),
        Role::Subscriber { system, address, connections } => {
            enroute::subscribe(address, *connections, system == System::EnrouteInline.name())
        }
        Role::Foreign { address, subscriptions } => {
            enroute::subscribe_foreign(address, of_others(input.as_ref(), *subscriptions))
        }
    };
    result.map_err(|error| error.to_string())
}
