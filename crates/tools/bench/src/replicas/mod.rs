//! Measures a replica set beside a JetStream stream with three replicas, all on loopback and on one disk.
//!
//! One publisher is connected to the leader, and there are no subscribers. The systems take turns. A failover lasts
//! from the signal to the leader until the first acknowledgement of an event that was published after it.

mod enroute;
mod jetstream;

use crate::Failure;
use crate::driver::{count, seconds};
use crate::forward::process::Process;
use crate::forward::servers::{broker_directory, data_directory, find};
use crate::machine::Circumstances;
use crate::platform::{self, Signal};
use crate::report::median;
use crate::table::rounded;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const EVENT_BYTES: usize = 300;
/// The unacknowledged events of the two loads: a full window, and one at a time.
const WINDOWS: [usize; 2] = [4_096, 1];
/// The time limit for an election or an acknowledgement.
const DEADLINE: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The options of `enroute-bench replicas`.
#[derive(clap::Args, Debug)]
pub struct Options {
    /// The NATS server. Only version 2.10 and later can sync each write [default: nats-server on PATH]
    #[arg(long, value_name = "FILE", env = "ENROUTE_BENCH_NATS")]
    nats_server: Option<PathBuf>,
    /// Seconds of publishing in each run
    #[arg(long, default_value = "1", value_parser = seconds)]
    seconds: Duration,
    /// Number of runs per system and load
    #[arg(long, default_value_t = 5, value_parser = count(1..=100))]
    rounds: usize,
    /// Number of failovers per system and kind of failure
    #[arg(long, default_value_t = 3, value_parser = count(0..=100))]
    failovers: usize,
}

/// A replicated system with three servers, which are numbered from 0.
trait System {
    /// The first two cells of its row.
    fn labels(&self) -> [String; 2];

    fn start_server(&self, index: usize) -> Result<Process, Failure>;

    /// The leader, if all servers have caught up with it.
    fn leader(&self) -> Result<usize, Failure>;

    /// Publishes for this long, waits for the remaining acknowledgements, and returns the events per second.
    fn publish(&self, leader: usize, window: usize, duration: Duration) -> Result<f64, Failure>;

    /// Calls `fail` while a publisher is connected, and returns the time until it can publish again.
    fn fail_over(&self, leader: usize, fail: &dyn Fn() -> Result<(), Failure>) -> Result<Duration, Failure>;
}

/// A running system and its results.
struct Contender {
    system: Box<dyn System>,
    servers: Vec<Process>,
    /// Events per second for each of [`WINDOWS`].
    rates: [Vec<f64>; 2],
    /// The seconds of the failovers after SIGKILL and after SIGSTOP.
    failovers: [Vec<f64>; 2],
}

/// Runs the benchmark and prints the table.
///
/// # Errors
/// If a program is missing, or a system refuses an event or does not recover.
pub fn run(options: &Options) -> Result<(), String> {
    crate::allocation::stop_counting();
    println!("{}\n", Circumstances::now());
    measure(options).map_err(|error| error.to_string())
}

fn measure(options: &Options) -> Result<(), Failure> {
    let nats = options.nats_server.clone().or_else(|| find("nats-server")).ok_or("nats-server is not on PATH")?;
    let directory = data_directory("replicas")?;
    let mut systems: Vec<Box<dyn System>> =
        vec![Box::new(enroute::ReplicaSet::create(broker_directory(&directory, 0)?)?)];
    let version = jetstream::version(&nats)?;
    if jetstream::can_sync(&version) {
        systems.push(Box::new(jetstream::Cluster::create(&nats, &version, true, broker_directory(&directory, 1)?)?));
    }
    systems.push(Box::new(jetstream::Cluster::create(&nats, &version, false, broker_directory(&directory, 2)?)?));
    let mut contenders = systems.into_iter().map(Contender::start).collect::<Result<Vec<_>, _>>()?;

    for _ in 0..options.rounds {
        for (load, window) in WINDOWS.into_iter().enumerate() {
            for contender in &mut contenders {
                let rate = contender.system.publish(contender.leader()?, window, options.seconds)?;
                contender.rates[load].push(rate);
            }
        }
    }
    // Syncing does not affect an election, so one JetStream cluster is enough.
    for contender in &mut contenders[..2] {
        for (kind, signal) in [Signal::Kill, Signal::Stop].into_iter().enumerate() {
            for _ in 0..options.failovers {
                let time = contender.fail_over(signal)?;
                contender.failovers[kind].push(time.as_secs_f64());
            }
        }
    }

    println!("| system | acknowledged after | events/s | one at a time, ms | leader killed, s | leader frozen, s |");
    println!("| --- | --- | ---: | ---: | ---: | ---: |");
    for Contender { system, rates, failovers, .. } in &contenders {
        let [windowed, single] = rates.each_ref().map(|rates| median(rates.iter().copied()));
        let [killed, frozen] = failovers.each_ref().map(|times| match times.iter().copied().reduce(f64::max) {
            Some(longest) => format!("{:.1}; {longest:.1}", median(times.iter().copied())),
            None => String::new(),
        });
        let (labels, windowed, single) = (system.labels().join(" | "), rounded(windowed), rounded(1e3 / single));
        println!("| {labels} | {windowed} | {single} | {killed} | {frozen} |");
    }
    Ok(())
}

/// Starts an Enroute replica set, and returns its processes with the leader first.
pub(crate) fn start_set(directory: PathBuf) -> Result<Vec<Process>, Failure> {
    let mut set = Contender::start(Box::new(enroute::ReplicaSet::create(directory)?))?;
    let leader = set.leader()?;
    set.servers.swap(0, leader);
    Ok(set.servers)
}

impl Contender {
    fn start(system: Box<dyn System>) -> Result<Contender, Failure> {
        let servers = (0..3).map(|index| system.start_server(index)).collect::<Result<_, _>>()?;
        let contender = Contender { system, servers, rates: Default::default(), failovers: Default::default() };
        contender.leader().map(|_| contender)
    }

    fn leader(&self) -> Result<usize, Failure> {
        retry(|| self.system.leader()).map_err(|error| format!("{}: {error}", self.system.labels()[0]).into())
    }

    fn fail_over(&mut self, signal: Signal) -> Result<Duration, Failure> {
        let leader = self.leader()?;
        let process = self.servers[leader].id();
        let time = self.system.fail_over(leader, &|| Ok(platform::send(process, signal)?))?;
        // The old process must release its ports and its directory first.
        drop(self.servers.remove(leader));
        self.servers.insert(leader, self.system.start_server(leader)?);
        Ok(time)
    }
}

/// Repeats an attempt until it succeeds, or until the deadline.
fn retry<T>(mut attempt: impl FnMut() -> Result<T, Failure>) -> Result<T, Failure> {
    let deadline = Instant::now() + DEADLINE;
    loop {
        match attempt() {
            Err(_) if Instant::now() < deadline => std::thread::sleep(RETRY_INTERVAL), // sleep: between attempts
            result => return result,
        }
    }
}

/// Reserves one port for each server.
fn ports() -> std::io::Result<[u16; 3]> {
    Ok([enroute_testkit::reserve_port()?, enroute_testkit::reserve_port()?, enroute_testkit::reserve_port()?])
}
