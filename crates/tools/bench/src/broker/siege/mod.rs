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
use crate::forward::network::free_port;
use crate::forward::process::Process;
use crate::machine::Circumstances;
use crate::workload::Workload;
use enroute_client::{Client, connect};
use enroute_filter::Event;
use futures::future::try_join_all;
use normal_load::{Counts, watch_month};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// The broker's configuration.
const CONFIG: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/broker/siege/broker.toml");

/// Number of clients that connect concurrently.
const AT_A_TIME: usize = 50;

/// Limit for the broker's resident memory in any run.
const MOST_MEMORY: u64 = 1_000_000_000;

/// Limit for the factor by which abusive load may increase the p99.9 latency.
const MOST_SLOWER: u32 = 2;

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
enum Company {
    Nobody,
    Strangers,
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
    company: f64,
}

/// Performs the three runs and prints the table.
///
/// # Errors
/// If a process cannot be started, an event was lost or duplicated, or a limit was exceeded.
pub fn run(options: &Options) -> Result<(), String> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(|error| error.to_string())?;
    if let Some(address) = &options.strangers {
        return runtime.block_on(besiege(address)).map_err(|error| error.to_string());
    }
    if let Some(share) = options.work {
        work(share);
    }
    println!("{}", Circumstances::now());
    println!("| | expected | received | twice | p50 | p99 | p99.9 | memory with idle clients | at most | processor |");
    println!("| --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: |");
    let mut outcomes: Vec<Outcome> = Vec::new();
    for name in ["calm", "under abusive load", "beside other work"] {
        let company = match outcomes.as_slice() {
            [] => Company::Nobody,
            [_] => Company::Strangers,
            [.., besieged] => Company::Work(besieged.company),
        };
        let outcome = runtime.block_on(once(options, company)).map_err(|error| format!("{name}: {error}"))?;
        let Outcome { counts, memory, processor, .. } = &outcome;
        let [p50, p99, p999] = [0.5, 0.99, 0.999].map(|share| counts.delay(share));
        println!(
            "| {name} | {} | {} | {} | {p50:.1?} | {p99:.1?} | {p999:.1?} | {} MB | {} MB | {processor:.1} s |",
            counts.expected,
            counts.received,
            counts.twice,
            memory.0 / 1_000_000,
            memory.1 / 1_000_000
        );
        outcomes.push(outcome);
    }
    judge(&outcomes)
}

fn judge(outcomes: &[Outcome]) -> Result<(), String> {
    if outcomes.iter().any(|Outcome { counts, .. }| counts.received != counts.expected || counts.twice > 0) {
        return Err("not every event came exactly once".to_owned());
    }
    if outcomes.iter().any(|outcome| outcome.memory.1 > MOST_MEMORY) {
        return Err(format!("the broker took more than {} MB", MOST_MEMORY / 1_000_000));
    }
    let late: Vec<Duration> = outcomes.iter().map(|outcome| outcome.counts.delay(0.999)).collect();
    if let [calm, besieged, _] = late[..]
        && besieged > MOST_SLOWER * calm
    {
        return Err(format!("abusive clients made the slowest events more than {MOST_SLOWER} times as late"));
    }
    Ok(())
}

async fn once(options: &Options, company: Company) -> Result<Outcome, Failure> {
    let broker = start_broker(&options.enroute, free_port()?)?;
    let publisher = connect(broker.address.parse()?).await?;
    let idle = idle_clients(&broker.address, options.idle).await?;
    let memory = broker.resident_bytes();
    let events: Vec<Event> = Workload::Flights.open(1).events().take(options.events).collect();
    // Warm up the broker before the additional load starts.
    try_join_all(events.iter().take(AT_A_TIME).map(|event| publisher.publish(event.clone()))).await?;
    let company = match company {
        Company::Nobody => None,
        Company::Strangers => Some(start_company(&["--strangers", &broker.address])?),
        Company::Work(share) => Some(start_company(&["--work", &share.to_string()])?),
    };
    let (mut most, begun) = (memory, Instant::now());
    let counts =
        watch_month(&broker.address, events, options.rate, || most = most.max(broker.resident_bytes())).await?;
    let company = company.map_or(0.0, |company| company.processor_seconds() / begun.elapsed().as_secs_f64());
    drop(idle);
    Ok(Outcome { counts, memory: (memory, most), processor: broker.processor_seconds(), company })
}

/// The line that the load process prints when it is running.
const ARRIVED: &str = "the others have arrived";

fn start_company(arguments: &[&str]) -> Result<Process, Failure> {
    let mut command = Command::new("nice");
    command.args(["-n", "19"]).arg(std::env::current_exe()?).arg("siege").args(arguments);
    // The first access to a huge page blocks a CPU for milliseconds, regardless of priority.
    command.env("MIMALLOC_ALLOW_THP", "0");
    Ok(Process::start_server("the company", &mut command, 0, ARRIVED)?)
}

/// Spins forever for this fraction of the time.
fn work(share: f64) -> ! {
    const PIECE: Duration = Duration::from_millis(20);
    eprintln!("{ARRIVED}");
    loop {
        let begun = Instant::now();
        while begun.elapsed() < PIECE.mul_f64(share.clamp(0.0, 1.0)) {}
        std::thread::sleep(PIECE.saturating_sub(begun.elapsed())); // sleep: for the rest of the time
    }
}

async fn besiege(address: &str) -> Result<(), Failure> {
    let _strangers = abusive_clients::arrive(address).await?;
    eprintln!("{ARRIVED}");
    std::future::pending().await
}

pub(crate) fn start_broker(program: &Path, port: u16) -> Result<Process, Failure> {
    let address = format!("/ip4/127.0.0.1/tcp/{port}");
    let mut command = Command::new(program);
    command.args(["run", "--config", CONFIG, "--listen", &address]);
    let mut broker = Process::start_server(&program.display().to_string(), &mut command, port, "node started")?;
    broker.address = address;
    Ok(broker)
}

/// Connects clients that neither subscribe nor publish.
async fn idle_clients(address: &str, count: usize) -> Result<Vec<Client>, Failure> {
    let mut clients = Vec::with_capacity(count);
    while clients.len() < count {
        let some = (0..AT_A_TIME.min(count - clients.len()))
            .map(|_| async { connect(address.parse()?).await.map_err(Failure::from) });
        clients.extend(try_join_all(some).await?);
    }
    Ok(clients)
}
