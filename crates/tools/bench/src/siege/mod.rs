//! One broker in daily life and under siege: ten thousand idle clients, a month's flights published at a steady rate, and, the second
//! time, strangers who do all that they should not.
//!
//! The broker is the program `enroute`, a process of its own, and so are the strangers, who have machines of their own in real life: here
//! they get what time the others leave. That alone makes events late. So there is a third time, in which another process takes as much of
//! the processors as the strangers did, and speaks to nobody. Everything else is this process, over loopback.

mod crowd;
mod links;
mod strangers;

use crate::forward::network::free_port;
use crate::forward::process::Process;
use crate::machine::Circumstances;
use crate::workload::Workload;
use crowd::{Counts, watch_month};
use enroute_client::{Client, connect};
use enroute_filter::Event;
use futures::future::try_join_all;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

type Failure = Box<dyn Error + Send + Sync>;

/// The broker's configuration.
const CONFIG: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/siege/broker.toml");

/// Clients that connect at a time.
const AT_A_TIME: usize = 50;

/// What the broker may take, with everybody at its gates.
const MOST_MEMORY: u64 = 1_000_000_000;

/// By how much strangers may lengthen the delay that one event in a thousand exceeds.
const MOST_SLOWER: u32 = 2;

/// How it is done.
#[derive(clap::Args, Debug)]
pub struct Options {
    /// The broker's program
    #[arg(long, value_name = "FILE", default_value = "target/release/enroute")]
    enroute: PathBuf,
    /// Clients that only stay connected
    #[arg(long, default_value_t = 10_000)]
    idle: usize,
    /// Events a second
    #[arg(long, default_value_t = 1_000.0)]
    rate: f64,
    /// How many events
    #[arg(long, default_value_t = 29_230)]
    events: usize,
    /// Be the strangers at this address
    #[arg(long, hide = true)]
    strangers: Option<String>,
    /// Keep a processor busy for this share of the time
    #[arg(long, hide = true)]
    work: Option<f64>,
}

/// Who else is there.
enum Company {
    Nobody,
    Strangers,
    /// A process that takes this share of a processor.
    Work(f64),
}

/// What came of one time.
struct Outcome {
    counts: Counts,
    /// After the idle clients had connected, and the most later on.
    memory: (u64, u64),
    processor: f64,
    /// The share of a processor that others took.
    company: f64,
}

/// Measures all three times, and prints the table.
///
/// # Errors
/// If something cannot be started, an event was lost or came twice, or a bound did not hold.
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
    // Strangers come to a broker at work.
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

/// Said when the company is there.
const ARRIVED: &str = "the others have arrived";

fn start_company(arguments: &[&str]) -> Result<Process, Failure> {
    let mut command = Command::new("nice");
    command.args(["-n", "19"]).arg(std::env::current_exe()?).arg("siege").args(arguments);
    // The first touch of a huge page keeps a processor for milliseconds, however nice its process is.
    command.env("MIMALLOC_ALLOW_THP", "0");
    Ok(Process::start_server("the company", &mut command, 0, ARRIVED)?)
}

/// Computes without end, for this share of the time.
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
    let _strangers = strangers::arrive(address).await?;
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

/// Clients that want and publish nothing.
async fn idle_clients(address: &str, count: usize) -> Result<Vec<Client>, Failure> {
    let mut clients = Vec::with_capacity(count);
    while clients.len() < count {
        let some = (0..AT_A_TIME.min(count - clients.len()))
            .map(|_| async { connect(address.parse()?).await.map_err(Failure::from) });
        clients.extend(try_join_all(some).await?);
    }
    Ok(clients)
}
