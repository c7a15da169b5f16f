//! The command line of `enroute-bench`.
//!
//! The exit code is 0 on success, 1 if a result was wrong or a file could not be written, and 2 for a usage error.

use clap::builder::ArgPredicate;
use clap::{Args, Parser};
use enroute_bench::allocation::CountingAllocator;
use enroute_bench::driver::{Driver, cannot_write, count};
use enroute_bench::machine::Circumstances;
use enroute_bench::paper::{self, Part};
use enroute_bench::{
    arrays, churn, covering, formulas, forward, leaves, measure, merging, placing, replay, restart, rules, siege,
    steps, threads, uplink,
};
use enroute_bench::{catch_up, cliffs, fan_out, filtering, mqtt, shapes};
use enroute_covering::{Budget, MergingConfig};
use std::path::PathBuf;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// Benchmarks Enroute's matching, covering and forwarding on reproducible workloads.
#[derive(Parser)]
#[command(name = "enroute-bench", version)]
enum Command {
    /// Measure engines on one workload, or on filters of common shapes
    #[command(mut_arg("workload", |workload| {
        workload.required(false).required_unless_present("shapes").default_value_if("shapes", ArgPredicate::IsPresent, "w1")
    }))]
    Match(Benchmark<MatchOptions>),
    /// Replace an engine's subscriptions repeatedly, and check that its speed and size stay the same
    Churn(Benchmark<churn::Plan>),
    /// Measure the cost of expressions after an indexed test
    Formulas(formulas::Options),
    /// Measure filters that look for an element of an array, compared with equality filters
    Arrays(arrays::Options),
    /// Measure sets of regular expressions, keyword searches and URL rules
    Rules(rules::Options),
    /// Search for shapes of filters whose cost grows with their number
    Cliffs(cliffs::Options),
    /// Measure the covering forest on one workload
    Covering(Benchmark<covering::Plan>),
    /// Measure how far merging reduces the announced filters
    Merging(Benchmark<MergingOptions>),
    /// Measure the uplink traffic of leaf brokers for each announcement strategy
    #[command(mut_arg("workload", |workload| workload.required(false).default_value("flights")))]
    Leaves(Benchmark<LeavesOptions>),
    /// Repeat the papers' experiments, and write tables and plots
    Paper(PaperOptions),
    /// Measure forwarding between processes over loopback, compared with other systems
    Forward(forward::Options),
    /// Measure MQTT throughput beside rumqttd and Mosquitto
    Mqtt(mqtt::Options),
    /// Measure the cost of many MQTT and HTTP subscribers beside NATS, Mosquitto and Nchan
    FanOut(fan_out::Options),
    /// Measure the peak memory of a broker with a memory_limit beside Mosquitto, under loads that would exceed it
    Memory(enroute_bench::memory::Options),
    /// Measure durable consumers that drain their backlogs together
    CatchUp(catch_up::Options),
    /// Compare a broker that matches on one thread with one that uses all CPUs
    Parallel(enroute_bench::parallel::Options),
    /// Measure filter sets
    #[command(subcommand)]
    Alerts(enroute_bench::alerts::Command),
    /// Measure filtered replay and live filtering beside a RabbitMQ stream
    Filtering(filtering::Options),
    /// Measure the throughput and the failover of three replicas beside JetStream
    Replicas(enroute_bench::replicas::Options),
    /// Measure a leaf broker beside Mosquitto's bridge over throttled links, in about five minutes
    Uplink(uplink::Options),
    /// Measure one broker with ten thousand idle clients, with and without abusive load
    Siege(siege::Options),
    /// Measure the time and memory that a broker's core needs to add many subscriptions
    Place(placing::Options),
    /// Measure adding many subscriptions through a client, and restoring them after a broker restart
    Restart(restart::Options),
    /// Measure filtered replays of a year of flights, before and after a broker restart
    Replay(replay::Options),
    /// Measure the CPU time of publishing and receiving JSON, optionally beside another build
    Json(enroute_bench::json::Options),
    /// Measure the intake and memory of a live query's table, or the traffic on a leaf's uplink
    Live(enroute_bench::live::Options),
    /// Measure the longest steps of a broker's core, with the largest filters and events
    Steps,
    /// Run one child process of `forward`
    #[command(hide = true)]
    ForwardRole(forward::RoleOptions),
}

/// The shared options of a benchmark on one workload, and its own.
#[derive(Args)]
struct Benchmark<P: Args> {
    #[command(flatten)]
    driver: Driver,
    #[command(flatten)]
    plan: P,
}

#[derive(Args)]
struct MatchOptions {
    #[command(flatten)]
    plan: measure::Plan,
    /// Instead, measure the speed-up of `enroute` with this many threads
    #[arg(long, value_parser = count(2..=256))]
    threads: Option<usize>,
    #[command(flatten)]
    shapes: shapes::Options,
}

#[derive(Args)]
struct MergingOptions {
    /// Number of subscriptions
    #[arg(long, default_value_t = 100_000, value_parser = count(1..))]
    subscriptions: usize,
    /// Number of events to compare after all subscriptions are inserted
    #[arg(long, default_value_t = 1_000)]
    events: usize,
    /// Also merge imperfectly, announcing at most this many filters
    #[arg(long)]
    filters: Option<usize>,
    /// Maximum false positives of imperfect merging, as a fraction of the events
    #[arg(long, default_value_t = 0.01)]
    false_interest: f64,
}

#[derive(Args)]
struct LeavesOptions {
    /// Number of subscriptions of all leaves together
    #[arg(long, default_value_t = 100_000, value_parser = count(1..))]
    subscriptions: usize,
    /// Number of leaf brokers
    #[arg(long, default_value_t = 100, value_parser = count(1..=10_000))]
    leaves: usize,
    /// Number of measured events; the same number is used for training
    #[arg(long, default_value_t = 5_000, value_parser = count(1..))]
    events: usize,
    /// Maximum filters that a leaf announces with imperfect merging
    #[arg(long, default_value_t = 50, value_parser = count(1..))]
    filters: usize,
    /// Maximum false positives of imperfect merging, as a fraction of the received events
    #[arg(long, default_value_t = 0.02)]
    false_interest: f64,
}

#[derive(Args)]
struct PaperOptions {
    /// The experiments, separated by commas; each writes its own files
    #[arg(long = "part", value_enum, value_delimiter = ',', default_values_t = Part::ALL)]
    parts: Vec<Part>,
    /// Use smaller inputs and fewer runs, for a quick look
    #[arg(long)]
    quick: bool,
    /// Directory for the tables and plots
    #[arg(long, value_name = "DIRECTORY", default_value = "docs/bench")]
    output: PathBuf,
}

fn main() -> ExitCode {
    if !cfg!(unix) {
        eprintln!("enroute-bench: measuring CPU time needs Unix");
        return ExitCode::FAILURE;
    }
    match run(Command::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("enroute-bench: {message}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> Result<(), String> {
    if matches!(
        command,
        Command::Formulas(_)
            | Command::Arrays(_)
            | Command::Rules(_)
            | Command::Cliffs(_)
            | Command::Restart(_)
            | Command::Place(_)
            | Command::Steps
    ) {
        println!("{}", Circumstances::now());
    }
    match command {
        Command::Match(Benchmark { driver, plan }) => run_match(&driver, plan),
        Command::Churn(Benchmark { driver, plan }) => {
            let report = driver.run(|input| churn::churn(input, &churn::Plan { seed: driver.seed, ..plan }))?;
            ensure(report.differences == 0, &format!("results of {} events differ", report.differences))
        }
        Command::Covering(Benchmark { driver, plan }) => {
            let report = driver.run(|input| covering::measure(input, &covering::Plan { seed: driver.seed, ..plan }))?;
            ensure(report.differences.is_empty(), "the forest is not as it should be")
        }
        Command::Merging(Benchmark {
            driver,
            plan: MergingOptions { subscriptions, events, filters, false_interest },
        }) => {
            let imperfect = filters.map(|filters| Budget { filters, false_interest });
            let merging = MergingConfig { perfect: true, imperfect };
            let plan = merging::Plan { subscriptions, merging, events, seed: driver.seed };
            let report = driver.run(|input| merging::measure(input, &plan))?;
            ensure(report.differences.is_empty(), "what is announced is not what is wanted")
        }
        Command::Leaves(Benchmark { driver, plan }) => {
            let LeavesOptions { subscriptions, leaves, events, filters, false_interest } = plan;
            let plan = leaves::Plan { subscriptions, leaves, events, budget: Budget { filters, false_interest } };
            let report = driver.run(|input| leaves::measure(input, &plan))?;
            ensure(report.differences.is_empty(), "events do not go where they are wanted")
        }
        Command::Paper(PaperOptions { parts, quick, output }) => {
            let mut differences = Vec::new();
            for part in parts {
                differences.extend(paper::run(part, &output, quick).map_err(|error| cannot_write(&output, &error))?);
            }
            ensure(differences.is_empty(), &format!("results differ:\n{}", differences.join("\n")))
        }
        Command::Forward(options) => forward::run(options),
        Command::Memory(options) => enroute_bench::memory::run(&options),
        Command::Mqtt(options) => mqtt::run(&options),
        Command::FanOut(options) => fan_out::run(&options),
        Command::Alerts(command) => enroute_bench::alerts::run(&command),
        Command::Parallel(options) => enroute_bench::parallel::run(&options),
        Command::CatchUp(options) => catch_up::run(&options),
        Command::Filtering(options) => filtering::run(&options),
        Command::Replicas(options) => enroute_bench::replicas::run(&options),
        Command::Uplink(options) => uplink::run(&options),
        Command::Siege(options) => siege::run(&options),
        Command::Formulas(options) => formulas::run(&options),
        Command::Arrays(options) => arrays::run(&options),
        Command::Cliffs(options) => cliffs::run(&options),
        Command::Rules(options) => rules::run(&options),
        Command::Restart(options) => restart::run(&options),
        Command::Replay(options) => replay::run(&options),
        Command::Place(options) => placing::run(&options),
        Command::Json(options) => enroute_bench::json::run(&options),
        Command::Live(options) => enroute_bench::live::run(&options),
        Command::Steps => steps::run(),
        Command::ForwardRole(options) => forward::play(&options),
    }
}

fn run_match(driver: &Driver, options: MatchOptions) -> Result<(), String> {
    let mut plan = measure::Plan { seed: driver.seed, ..options.plan };
    if options.shapes.shapes.is_some() {
        println!("{}", Circumstances::now());
        return shapes::run(&options.shapes, &plan);
    }
    if let Some(threads) = options.threads {
        println!("{}", Circumstances::now());
        let measure::Plan { subscriptions, events, rounds, seed, .. } = plan;
        return threads::run(&driver.workload.open(seed), &threads::Plan { subscriptions, events, rounds, threads });
    }
    let mut seen = std::collections::HashSet::new();
    plan.engines.retain(|name| seen.insert(*name));
    ensure(driver.run(|input| measure::measure(input, &plan))?.is_right(), "an engine's results differ")
}

fn ensure(is_correct: bool, message: &str) -> Result<(), String> {
    if is_correct { Ok(()) } else { Err(message.to_owned()) }
}
