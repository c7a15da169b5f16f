//! The command line of this benchmark.

use crate::allocation;
use crate::driver::cannot_write;
use crate::forward::input::Events;
use crate::forward::network::System;
use crate::forward::role::Role;
use crate::forward::run::{Method, Plan, measure_with};
use crate::forward::{enroute, foreign, stream};
use crate::machine::Circumstances;
use crate::workload::Workload;
use enroute_client::Mode;
use std::path::PathBuf;

/// Options of `enroute-bench forward`.
#[derive(clap::Args, Debug)]
pub struct Options {
    #[command(flatten)]
    plan: Plan,
    #[command(flatten)]
    method: Method,
    /// Delivery guarantees of Enroute to measure in turn: best-effort, reliable, durable
    #[arg(long, value_delimiter = ',', default_value = "best-effort", value_parser = mode)]
    modes: Vec<System>,
    /// Also write all runs as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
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
    /// The number of events after which a publisher waits for its receipts
    #[arg(long)]
    window: Option<usize>,
}

/// Runs the benchmark and prints the table.
///
/// # Errors
/// If nothing could be measured, or the file cannot be written.
pub fn run(options: Options) -> Result<(), String> {
    let in_modes = |system| if system == System::Enroute { options.modes.clone() } else { vec![system] };
    let systems = options.plan.systems.iter().copied().flat_map(in_modes).collect();
    let plan = Plan { systems, seconds: options.plan.seconds.clamp(0.1, 60.0), ..options.plan };
    let circumstances = Circumstances::now();
    let report = measure_with(&plan, options.method)?;
    println!("{circumstances}");
    print!("{report}");
    if let Some(path) = &options.json {
        let document = serde_json::json!({ "circumstances": circumstances, "report": report });
        std::fs::write(path, format!("{document:#}\n")).map_err(|error| cannot_write(path, &error))?;
    }
    if report.runs.iter().flat_map(|run| &run.matching).any(|matching| matching.missing_matches != 0) {
        return Err("the background subscriptions did not receive exactly the events that they match".to_owned());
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
            enroute::publish(
                address,
                mode,
                input.as_ref().map_or_else(|| Events::new(*body), Events::of),
                options.window,
            )
        }
        Role::Subscriber { system, address, .. } if system == System::Stream.name() => stream::subscribe(address),
        Role::Subscriber { system, address, connections } => {
            enroute::subscribe(address, *connections, system == System::EnrouteInline.name())
        }
        Role::Foreign { address, subscriptions, clients, brokers } => {
            foreign::serve(address, *clients, *brokers, *subscriptions, input.as_ref())
        }
    };
    result.map_err(|error| error.to_string())
}
