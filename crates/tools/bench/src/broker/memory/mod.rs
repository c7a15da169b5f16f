//! Measures the peak resident memory of Enroute and Mosquitto under loads that would exceed a `memory_limit`.
//!
//! Each row starts a new broker. A healthy subscriber receives QoS 1 messages meanwhile, and the benchmark fails if
//! Enroute loses one of them or exceeds its limit.

mod loads;
mod readers;
mod server;

use crate::Failure;
use crate::driver::count;
use crate::forward::broker::enroute_program;
use crate::forward::servers::data_directory;
use crate::support::platform::raise_file_limit;
use loads::Load;
use server::{Server, System};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

/// Parameters of the benchmark.
#[derive(clap::Args)]
pub struct Options {
    /// The brokers, separated by commas; `leader` needs an enroute with the feature `replicas`
    #[arg(long, value_delimiter = ',', value_enum, default_value = "enroute,leader,mosquitto")]
    systems: Vec<System>,
    /// The rows, separated by commas
    #[arg(
        long,
        value_delimiter = ',',
        value_enum,
        default_value = "subscribers,browsers,publishers,churn,retained,all,readers"
    )]
    rows: Vec<Row>,
    /// Enroute's memory_limit in MiB, or 0 for none [default: 512, and 256 for `readers`]
    #[arg(long, value_parser = count(0..=1 << 20))]
    limit: Option<usize>,
    /// Seconds after the clients have left at which the memory is measured again
    #[arg(long, default_value_t = 20, value_parser = count(0..=600))]
    settle: usize,
    /// The number of topics that are set and cleared
    #[arg(long, default_value_t = 1_000_000, value_parser = count(1..))]
    topics: usize,
    /// The number of events that each reader is behind
    #[arg(long, default_value_t = 500, value_parser = count(1..))]
    backlog: usize,
    /// Another enroute program to measure
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Row {
    Subscribers,
    Browsers,
    Publishers,
    Churn,
    Retained,
    All,
    Readers,
}

impl Row {
    fn plan(self) -> (&'static str, &'static [Load]) {
        use Load::{Churn, LargePublishers, ReadersBehind, Retained, StalledBrowsers, StalledSubscribers};
        match self {
            Row::Subscribers => ("1,000 stalled MQTT subscribers", &[StalledSubscribers]),
            Row::Browsers => ("100 stalled browsers", &[StalledBrowsers]),
            Row::Publishers => ("300 publishers of 1 MB messages", &[LargePublishers]),
            Row::Churn => ("topics set and cleared", &[Churn]),
            Row::Retained => ("247 MiB retained, with no limit set", &[Retained]),
            Row::Readers => ("1,700 readers that are behind", &[ReadersBehind]),
            Row::All => {
                ("all loads together", &[StalledSubscribers, StalledBrowsers, LargePublishers, Churn, Retained])
            }
        }
    }
}

/// Runs the benchmark and prints the table.
///
/// # Errors
/// If a broker is not installed, or if Enroute loses a message of the healthy subscriber or exceeds its limit.
pub fn run(options: &Options) -> Result<(), String> {
    crate::allocation::stop_counting();
    raise_file_limit().map_err(|error| error.to_string())?;
    println!("| load | broker | peak, MiB | {} s later, MiB | refused messages |", options.settle);
    println!("| --- | --- | ---: | ---: | ---: |");
    for (row, system) in options.rows.iter().flat_map(|row| options.systems.iter().map(move |system| (*row, *system))) {
        if !matches!(row, Row::Browsers | Row::Readers) || system != System::Mosquitto {
            measure(row, system, options).map_err(|error| format!("{system}, {}: {error}", row.plan().0))?;
        }
    }
    Ok(())
}

fn measure(row: Row, system: System, options: &Options) -> Result<(), Failure> {
    let (directory, (name, loads)) = (data_directory("memory")?, row.plan());
    let program = enroute_program(options.program.as_deref())?;
    let limit = options.limit.unwrap_or(if row == Row::Readers { 256 } else { 512 });
    let limit = Some(limit as u64).filter(|limit| *limit > 0 && row != Row::Retained);
    let mut server = Server::start(system, &program, limit, &directory)?;
    let report = |name: &str, server: &Server| -> Result<(), Failure> {
        thread::sleep(Duration::from_secs(options.settle as u64)); // sleep: freed memory returns after a delay
        let (peak, later) = (server.process().peak_bytes() >> 20, server.process().resident_bytes() >> 20);
        println!("| {name} | {system} | {peak} | {later} | {} |", server.refused_messages()?);
        match limit.filter(|limit| peak > *limit && system != System::Mosquitto) {
            Some(limit) => Err(format!("the broker has exceeded its limit of {limit} MiB").into()),
            None => Ok(()),
        }
    };
    if loads.contains(&Load::ReadersBehind) {
        readers::store_backlogs(&server, options.backlog)?;
        server.restart()?;
    }
    apply(loads, &server, options)?;
    report(name, &server)?;
    if loads.contains(&Load::Churn) {
        server.restart()?;
        report("a restart after that", &server)?;
    }
    Ok(())
}

/// Runs loads at the same time, beside the healthy subscriber. Stalled clients stay until all loads have ended.
fn apply(loads: &[Load], server: &Server, options: &Options) -> Result<(), Failure> {
    let (addresses, is_over) = (&server.addresses(), AtomicBool::new(false));
    let _stalled = loads.iter().map(|load| load.prepare(addresses)).collect::<Result<Vec<_>, _>>()?;
    thread::scope(|scope| {
        let healthy = scope.spawn(|| loads::stay_healthy(addresses, &is_over));
        let runs: Vec<_> = loads.iter().map(|load| scope.spawn(move || load.run(addresses, options))).collect();
        let results: Vec<_> = runs.into_iter().map(|run| run.join().expect("a load does not panic")).collect();
        is_over.store(true, Ordering::Relaxed);
        healthy
            .join()
            .expect("the subscriber does not panic")
            .map_err(|error| format!("the healthy client: {error}"))?;
        results.into_iter().collect()
    })
}
