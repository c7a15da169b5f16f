//! Runs the measurements, alternating between the systems in each case and round.

use crate::driver::count;
use crate::forward::network::{Case, Network, Programs, System};
use crate::forward::report::{Load, Matching, Measured, Report, Use};
use crate::forward::servers::{PEERS, find};
use crate::workload::Workload;
use std::path::PathBuf;

/// Fractions of the maximum rate at which latency is measured.
pub const LOADS: [f64; 3] = [0.1, 0.5, 0.9];

/// Events per second at which no two events are in flight together.
const IDLE_RATE: f64 = 500.0;
const MAX_WARM_UP_SECONDS: f64 = 0.5;

/// Parameters of the benchmark. The first values of the lists form the base case, and each further value is measured
/// with all other parameters at the base.
#[derive(Clone, Debug, clap::Args)]
pub struct Plan {
    /// The systems, separated by commas; those that are not installed are skipped
    #[arg(long, value_delimiter = ',', value_enum, default_values_t = System::BEST_EFFORT)]
    pub systems: Vec<System>,
    /// Numbers of brokers in the chain
    #[arg(long, value_delimiter = ',', default_value = "1,2,3", value_parser = count(1..))]
    pub brokers: Vec<usize>,
    /// Event sizes in bytes, including attributes and payload
    #[arg(long, value_delimiter = ',', default_value = "300,100,1024,16384", value_parser = count(1..))]
    pub bodies: Vec<usize>,
    /// Numbers of background subscriptions
    #[arg(long, value_delimiter = ',', default_value = "0,100000,1000000")]
    pub foreign: Vec<usize>,
    /// Numbers of clients that the background subscriptions are spread over
    #[arg(long, value_delimiter = ',', default_value = "1", value_parser = count(1..))]
    pub foreign_clients: Vec<usize>,
    /// Numbers of further brokers that they are spread over, each with a link to the last broker
    #[arg(long, value_delimiter = ',', default_value = "0")]
    pub foreign_brokers: Vec<usize>,
    /// Numbers of subscribers, each of which gets every event
    #[arg(long, value_delimiter = ',', default_value = "1,10,100", value_parser = count(1..))]
    pub subscribers: Vec<usize>,
    /// Number of runs per system and case
    #[arg(long, default_value_t = 3, value_parser = count(1..=100))]
    pub rounds: usize,
    /// Seconds of publishing at the maximum rate, and at each fraction of it
    #[arg(long, default_value_t = 1.0)]
    pub seconds: f64,
    /// The program that runs the other systems
    #[arg(long, value_name = "FILE", env = "ENROUTE_BENCH_PEERS", default_value = PEERS)]
    pub peers: PathBuf,
    /// Take Enroute's events and the background subscriptions from this workload
    #[arg(long, value_enum)]
    pub workload: Option<Workload>,
}

/// The options that make a comparison with other systems fair.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(crate) struct Method {
    /// Measure `enroute run` instead of an embedded node that counts its allocations
    #[arg(long)]
    pub(super) standalone: bool,
    /// Let each `enroute run` match on this many threads, instead of on one for each CPU
    #[arg(long, value_name = "COUNT", requires = "standalone")]
    pub(super) match_threads: Option<std::num::NonZero<usize>>,
    /// Measure latency at this many deliveries a second in every system, instead of at fractions of its maximum; 0 measures none
    #[arg(long, value_name = "RATE")]
    latency_at: Option<u32>,
}

impl Plan {
    /// The base case, followed by each case that differs from it in one parameter.
    pub fn cases(&self) -> Vec<Case> {
        let first = |list: &[usize]| list.first().copied().unwrap_or(1);
        let base = Case {
            brokers: first(&self.brokers),
            body: first(&self.bodies),
            foreign: first(&self.foreign),
            foreign_clients: first(&self.foreign_clients),
            foreign_brokers: first(&self.foreign_brokers),
            subscribers: first(&self.subscribers),
        };
        let brokers = self.brokers.iter().skip(1).map(|&brokers| Case { brokers, ..base });
        let bodies = self.bodies.iter().skip(1).map(|&body| Case { body, ..base });
        let foreign = self.foreign.iter().skip(1).map(|&foreign| Case { foreign, ..base });
        let subscribers = self.subscribers.iter().skip(1).map(|&subscribers| Case { subscribers, ..base });
        let clients = self.foreign_clients.iter().skip(1).map(|&foreign_clients| Case { foreign_clients, ..base });
        let remote = self.foreign_brokers.iter().skip(1).map(|&foreign_brokers| Case { foreign_brokers, ..base });
        let foreign = foreign.chain(clients).chain(remote);
        std::iter::once(base).chain(brokers).chain(bodies).chain(foreign).chain(subscribers).collect()
    }

    fn is_installed(&self, system: System) -> bool {
        system.is_own() || self.peers.is_file() && system.server().is_none_or(|server| find(server).is_some())
    }
}

/// Runs all measurements.
///
/// # Errors
/// If a run fails, or the path of the current executable is unknown.
pub fn measure_all(plan: &Plan) -> Result<Report, String> {
    measure_with(plan, Method::default())
}

pub(crate) fn measure_with(plan: &Plan, method: Method) -> Result<Report, String> {
    let own = std::env::current_exe().map_err(|error| format!("where this program stands is not known: {error}"))?;
    let programs = Programs { own, peers: plan.peers.clone(), workload: plan.workload };
    let mut report = Report::default();
    for case in plan.cases() {
        // Networks stay up between runs, so that runs follow closely. Those with storage restart, or they would fill
        // the disk.
        let mut networks: Vec<Option<Network>> = plan.systems.iter().map(|_| None).collect();
        for _ in 0..plan.rounds {
            for (&system, kept) in plan.systems.iter().zip(&mut networks) {
                if !plan.is_installed(system) || !system.takes(&case) {
                    continue;
                }
                let started = kept.take().map_or_else(|| Network::start_as(&programs, system, &case, method), Ok);
                let measured = started.and_then(|mut network| {
                    let measured = measure(&mut network, system, &case, plan.seconds, method);
                    *kept = (measured.is_ok() && (case.foreign > 0 || !system.stores())).then_some(network);
                    measured
                });
                match measured {
                    Ok(measured) => {
                        eprintln!("{case:?} {}: {:.0} events/s", system.name(), measured.events_per_second);
                        report.runs.push(measured);
                    }
                    Err(message) => return Err(format!("{case:?} {}: {message}", system.name())),
                }
            }
        }
    }
    Ok(report)
}

/// Measures one run of one system.
fn measure(
    network: &mut Network,
    system: System,
    case: &Case,
    seconds: f64,
    method: Method,
) -> Result<Measured, String> {
    // Warm up, so that one-off costs such as page faults are not measured.
    network.publish(seconds.min(MAX_WARM_UP_SECONDS), None)?;
    let counts_allocations = system.is_enroute() && !method.standalone;
    let before: Vec<f64> = network.processes().map(|process| process.processor_seconds()).collect();
    let allocated = if counts_allocations { network.allocations()? } else { Vec::new() };
    let (sent, arrived) = network.publish(seconds, None)?;
    let allocations = if counts_allocations { network.allocations()? } else { Vec::new() };
    let events = sent.events.max(1) as f64;
    let processes = network.processes().zip(before).map(|(process, before)| Use {
        name: process.name.clone(),
        processor_seconds_per_million: (process.processor_seconds() - before) / events * 1e6,
        resident_bytes: process.resident_bytes(),
    });
    let processes: Vec<Use> = processes.collect();
    let matching = network.reference.as_ref().map(|reference| {
        // The publisher comes first, so this is the last broker of the chain.
        let broker_microseconds = processes[case.brokers].processor_seconds_per_million;
        let matcher_microseconds = reference.measure();
        Matching {
            matches_per_event: reference.matches_per_event(),
            missing_matches: network.missing_matches,
            broker_microseconds,
            matcher_microseconds,
            ratio: broker_microseconds / matcher_microseconds,
        }
    });
    let subscribers = case.subscribers as f64;
    // Use the longer of the receiving time and the sending time.
    let events_per_second = arrived.events as f64 / subscribers / arrived.seconds.max(sent.seconds);
    let mut loads = Vec::new();
    let shares = match method.latency_at {
        None => LOADS.to_vec(),
        Some(0) => Vec::new(),
        Some(rate) => vec![f64::from(rate) / subscribers / events_per_second],
    };
    for share in shares {
        let rate = events_per_second * share;
        let (sent, arrived) = network.publish(seconds, Some(rate))?;
        loads.push(Load {
            share,
            lost: (sent.events * case.subscribers as u64).saturating_sub(arrived.events),
            latency_microseconds: arrived.latency_microseconds,
        });
    }
    let alone_microseconds =
        if loads.is_empty() { f64::NAN } else { network.publish(seconds, Some(IDLE_RATE))?.1.latency_microseconds[0] };
    Ok(Measured {
        alone_microseconds,
        system,
        case: *case,
        events_per_second,
        megabytes_per_second: events_per_second * case.body as f64 / 1e6,
        lost: (sent.events * case.subscribers as u64).saturating_sub(arrived.events),
        allocations_per_event: allocations
            .iter()
            .zip(&allocated)
            .map(|(after, before)| (after - before) as f64 / events)
            .collect(),
        loads,
        processes,
        matching,
    })
}
