//! Measures one broker under normal and abusive load. The normal load is ten thousand idle clients and a month of
//! flights, published at a steady rate. The second run adds abusive clients and a malicious broker.
//!
//! The broker is an `enroute` process. The abusive peers run in a process at the lowest priority, because real ones
//! would have their own machines. Their CPU use alone delays events, so a third run replaces them with a process that
//! uses as much CPU time without any traffic. Everything else runs in this process, over loopback.

mod abusive_clients;
mod normal_load;
mod raw_peers;

use crate::Failure;
use crate::forward::broker::BrokerCommand;
use crate::forward::network::free_port;
use crate::forward::process::Process;
use crate::machine::Circumstances;
use crate::workload::Workload;
use enroute_client::{Client, connect};
use enroute_filter::Event;
use futures::future::try_join_all;
use normal_load::{Counts, measure_delivery};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// The broker's configuration.
const CONFIG: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/broker/siege/broker.toml");

/// Number of clients that connect concurrently.
const CONCURRENT_CONNECTS: usize = 50;

/// Limit for the broker's resident memory in any run.
const MAX_MEMORY: u64 = 1_000_000_000;

/// Limit for the factor by which abusive load may increase the p99.9 latency.
const MAX_SLOWDOWN: u32 = 2;

/// Parameters of the benchmark.
#[derive(clap::Args, Debug)]
pub struct Options {
    /// Path of the `enroute` program
    #[arg(long, value_name = "FILE", default_value = "target/release/enroute")]
    enroute: PathBuf,
    /// Number of idle clients
    #[arg(long, default_value_t = 10_000)]
    idle: usize,
    /// Events per second
    #[arg(long, default_value_t = 1_000.0)]
    rate: f64,
    /// Number of events
    #[arg(long, default_value_t = 29_230)]
    events: usize,
    /// Run the abusive peers against this address
    #[arg(long, hide = true)]
    strangers: Option<String>,
    /// Keep one CPU busy for this fraction of the time
    #[arg(long, hide = true)]
    work: Option<f64>,
}

/// The additional load of a run.
enum ExtraLoad {
    None,
    AbusiveClients,
    /// A process that uses this fraction of one CPU.
    Work(f64),
}

/// The results of one run.
struct Outcome {
    counts: Counts,
    /// Resident memory after the idle clients connected, and its later peak.
    memory: (u64, u64),
    processor: f64,
    /// The fraction of one CPU that the additional load used.
    extra_load: f64,
}

/// Performs the three runs and prints the table.
///
/// # Errors
/// If a process cannot be started, an event was lost or duplicated, or a limit was exceeded.
pub fn run(options: &Options) -> Result<(), String> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(|error| error.to_string())?;
    if let Some(address) = &options.strangers {
        return runtime.block_on(run_abusive_clients(address)).map_err(|error| error.to_string());
    }
    if let Some(share) = options.work {
        work(share);
    }
    println!("{}", Circumstances::now());
    println!("| | expected | received | twice | p50 | p99 | p99.9 | memory with idle clients | at most | processor |");
    println!("| --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: |");
    let mut outcomes: Vec<Outcome> = Vec::new();
    for name in ["calm", "under abusive load", "beside other work"] {
        let extra_load = match outcomes.as_slice() {
            [] => ExtraLoad::None,
            [_] => ExtraLoad::AbusiveClients,
            [.., abusive] => ExtraLoad::Work(abusive.extra_load),
        };
        let outcome = runtime.block_on(run_once(options, extra_load)).map_err(|error| format!("{name}: {error}"))?;
        let Outcome { counts, memory, processor, .. } = &outcome;
        let [p50, p99, p999] = [0.5, 0.99, 0.999].map(|share| counts.delay(share));
        println!(
            "| {name} | {} | {} | {} | {p50:.1?} | {p99:.1?} | {p999:.1?} | {} MB | {} MB | {processor:.1} s |",
            counts.expected,
            counts.received,
            counts.duplicates,
            memory.0 / 1_000_000,
            memory.1 / 1_000_000
        );
        outcomes.push(outcome);
    }
    check_limits(&outcomes)
}

fn check_limits(outcomes: &[Outcome]) -> Result<(), String> {
    if outcomes.iter().any(|Outcome { counts, .. }| counts.received != counts.expected || counts.duplicates > 0) {
        return Err("not every event came exactly once".to_owned());
    }
    if outcomes.iter().any(|outcome| outcome.memory.1 > MAX_MEMORY) {
        return Err(format!("the broker took more than {} MB", MAX_MEMORY / 1_000_000));
    }
    let late: Vec<Duration> = outcomes.iter().map(|outcome| outcome.counts.delay(0.999)).collect();
    if let [calm, abusive, _] = late[..]
        && abusive > MAX_SLOWDOWN * calm
    {
        return Err(format!("abusive clients made the slowest events more than {MAX_SLOWDOWN} times as late"));
    }
    Ok(())
}

async fn run_once(options: &Options, extra_load: ExtraLoad) -> Result<Outcome, Failure> {
    let broker = start_broker(&options.enroute, free_port()?)?;
    let publisher = connect(broker.address.parse()?).await?;
    let idle = idle_clients(&broker.address, options.idle).await?;
    let memory = broker.resident_bytes();
    let events: Vec<Event> = Workload::Flights.open(1).events().take(options.events).collect();
    // Warm up the broker before the additional load starts.
    try_join_all(events.iter().take(CONCURRENT_CONNECTS).map(|event| publisher.publish(event.clone()))).await?;
    let extra_load = match extra_load {
        ExtraLoad::None => None,
        ExtraLoad::AbusiveClients => Some(start_extra_load(&["--strangers", &broker.address])?),
        ExtraLoad::Work(share) => Some(start_extra_load(&["--work", &share.to_string()])?),
    };
    let (mut most, begun) = (memory, Instant::now());
    let counts =
        measure_delivery(&broker.address, events, options.rate, || most = most.max(broker.resident_bytes())).await?;
    let extra_load =
        extra_load.map_or(0.0, |extra_load| extra_load.processor_seconds() / begun.elapsed().as_secs_f64());
    drop(idle);
    Ok(Outcome { counts, memory: (memory, most), processor: broker.processor_seconds(), extra_load })
}

/// The line that the load process prints when it is running.
const READY_LINE: &str = "the others have arrived";

fn start_extra_load(arguments: &[&str]) -> Result<Process, Failure> {
    let mut command = Command::new("nice");
    command.args(["-n", "19"]).arg(std::env::current_exe()?).arg("siege").args(arguments);
    // The first access to a huge page blocks a CPU for milliseconds, regardless of priority.
    command.env("MIMALLOC_ALLOW_THP", "0");
    Ok(Process::start_server("the company", &mut command, 0, READY_LINE)?)
}

/// Spins forever for this fraction of the time.
fn work(share: f64) -> ! {
    const PIECE: Duration = Duration::from_millis(20);
    eprintln!("{READY_LINE}");
    loop {
        let begun = Instant::now();
        while begun.elapsed() < PIECE.mul_f64(share.clamp(0.0, 1.0)) {}
        std::thread::sleep(PIECE.saturating_sub(begun.elapsed())); // sleep: for the rest of the time
    }
}

async fn run_abusive_clients(address: &str) -> Result<(), Failure> {
    let _strangers = abusive_clients::start(address).await?;
    eprintln!("{READY_LINE}");
    std::future::pending().await
}

pub(crate) fn start_broker(program: &Path, port: u16) -> Result<Process, Failure> {
    let mut broker = BrokerCommand::new(program, port);
    broker.command.args(["--config", CONFIG]);
    Ok(broker.start(&program.display().to_string())?)
}

/// Connects clients that neither subscribe nor publish.
async fn idle_clients(address: &str, count: usize) -> Result<Vec<Client>, Failure> {
    let mut clients = Vec::with_capacity(count);
    while clients.len() < count {
        let some = (0..CONCURRENT_CONNECTS.min(count - clients.len()))
            .map(|_| async { connect(address.parse()?).await.map_err(Failure::from) });
        clients.extend(try_join_all(some).await?);
    }
    Ok(clients)
}
