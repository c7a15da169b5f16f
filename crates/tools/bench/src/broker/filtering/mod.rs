//! Measures filtered replay and live filtering of stored events, in Enroute and in a RabbitMQ stream.
//!
//! Both brokers get the same events and the same filter texts, and take turns in each round. A run fails unless every
//! consumer receives exactly the events that [`Filter::matches`] accepts, in order. RabbitMQ's client is in the program
//! in `crates/tools/bench/peers`.

mod job;

use crate::Failure;
use crate::clock::process_seconds;
use crate::driver::count;
use crate::forward::broker::{BrokerCommand, enroute_program};
use crate::forward::network::free_port;
use crate::forward::process::Process;
use crate::forward::servers::{PEERS, data_directory, start_epmd, start_rabbitmq};
use crate::table::{Rates, Sample, rounded};
use crate::workload::flights::json_lines;
use enroute_client::{Client, Mode, connect};
use enroute_filter::{Event, Filter};
use futures::future::{try_join, try_join_all};
use job::{Digest, Flight, Job, Outcome, Ports, Query};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// The time after which the missing events of a job count as lost.
const JOB_TIMEOUT: Duration = Duration::from_secs(120);
const REPLAY_AGE: Duration = Duration::from_secs(86_400);

const RARE: &str = "dest = 'BZN' AND dep_delay < 60";
const RANGES: &str = "dep_delay > 120 AND distance > 1000";
const COMMON: &str = "origin = 'JFK' AND carrier IN ('AA', 'DL')";
/// The destinations of the concurrent live consumers, from frequent to rare.
const DESTINATIONS: [&str; 10] = ["ATL", "LAX", "DEN", "SEA", "SAN", "AUS", "PDX", "HNL", "OAK", "BZN"];

/// Parameters of the benchmark.
#[derive(clap::Args)]
pub struct Options {
    /// Number of stored events that a replay covers
    #[arg(long, default_value_t = 500_000, value_parser = count(30_000..=5_000_000))]
    stored: usize,
    /// Number of events in a live run
    #[arg(long, default_value_t = 100_000, value_parser = count(30_000..=5_000_000))]
    live: usize,
    /// Minimum seconds of a run; a faster job is repeated, because CPU time is counted in steps of 10 ms
    #[arg(long, default_value = "0.4", value_parser = crate::driver::seconds)]
    seconds: Duration,
    /// Number of runs per broker and row
    #[arg(long, default_value_t = 3, value_parser = count(1..=100))]
    rounds: usize,
    /// The program with RabbitMQ's client
    #[arg(long, value_name = "FILE", env = "ENROUTE_BENCH_PEERS", default_value = PEERS)]
    peers: PathBuf,
}

/// The clients of one broker.
enum Clients {
    Enroute { runtime: Runtime, address: String },
    RabbitMq(Process),
}

/// A job and its correct result.
struct Case {
    name: String,
    job: Job,
    digests: Vec<Digest>,
    /// The events that the broker must consider. A replay ends at its last match.
    covered: usize,
}

/// Runs the benchmark and prints the table.
///
/// # Errors
/// If a program is not installed, or a consumer does not receive exactly its events.
pub fn run(options: &Options) -> Result<(), String> {
    crate::allocation::stop_counting();
    measure(options).map_err(|error| error.to_string())
}

fn measure(options: &Options) -> Result<(), Failure> {
    let (flights, events) = read_flights()?;
    let directory = data_directory("filtering")?;
    let (port, ports) = (free_port()?, Ports { amqp: free_port()?, stream: free_port()? });
    let mut command = BrokerCommand::new(&enroute_program(None)?, port).command;
    command.arg("--data-dir").arg(directory.join("enroute"));
    let epmd = start_epmd(&directory)?;
    let brokers = [
        Process::start_listener("Enroute", &mut command, &[port], &directory)?,
        start_rabbitmq(ports.amqp, ports.stream, &epmd, &directory)?,
    ];
    let mut peer = Process::start("RabbitMQ's client", Command::new(&options.peers).arg("rabbitmq"), &ports)?;
    peer.ask::<()>(&flights)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut clients =
        [Clients::Enroute { runtime, address: format!("/ip4/127.0.0.1/tcp/{port}") }, Clients::RabbitMq(peer)];
    for clients in &mut clients {
        clients.run(&Job { queries: Vec::new(), is_replay: false, events: options.stored }, &events)?;
    }
    let mut table = Rates::new("consumers", "events/s", &brokers);
    for case in cases(options, &events)? {
        let mut samples = vec![Vec::new(); brokers.len()];
        for _ in 0..options.rounds {
            for ((broker, clients), samples) in brokers.iter().zip(&mut clients).zip(&mut samples) {
                let sample = measure_case(broker, clients, &case, &events, options.seconds);
                samples.push(sample.map_err(|error| format!("{}, {}: {error}", broker.name, case.name))?);
            }
        }
        table.add_row(&case.name, &samples);
    }
    print!("{table}");
    Ok(())
}

fn read_flights() -> Result<(Vec<Flight>, Vec<Event>), Failure> {
    let (mut flights, mut events) = (Vec::new(), Vec::new());
    for line in json_lines().lines().filter(|line| line.contains(r#""kind":"flight""#)) {
        let flight = Flight { record: line.to_owned(), ..serde_json::from_str(line)? };
        let mut event = Event::builder().payload(flight.payload(flights.len())).attribute("distance", flight.distance);
        for (name, text) in [("carrier", &flight.carrier), ("origin", &flight.origin), ("dest", &flight.dest)] {
            event = event.attribute(name, text.as_str());
        }
        if let Some(delay) = flight.dep_delay {
            event = event.attribute("dep_delay", delay);
        }
        events.push(event.build()?);
        flights.push(flight);
    }
    Ok((flights, events))
}

/// Returns the rows of the table. The replays come first, because live runs add to the stored events.
fn cases(options: &Options, events: &[Event]) -> Result<Vec<Case>, Failure> {
    let replay = |sql: &str, dest| {
        Case::new(&format!("replay of `{sql}`"), &[(sql.to_owned(), dest)], true, options.stored, events)
    };
    let by_dest = DESTINATIONS.map(|dest| (format!("dest = '{dest}' AND dep_delay > -5"), Some(dest)));
    Ok(vec![
        replay(RARE, Some("BZN"))?,
        replay(RANGES, None)?,
        replay(COMMON, None)?,
        Case::new(&format!("live, `{COMMON}`"), &[(COMMON.to_owned(), None)], false, options.live, events)?,
        Case::new("live, ten like `dest = 'ATL' AND dep_delay > -5`", &by_dest, false, options.live, events)?,
    ])
}

impl Case {
    fn new(
        name: &str,
        filters: &[(String, Option<&str>)],
        is_replay: bool,
        count: usize,
        events: &[Event],
    ) -> Result<Case, Failure> {
        let (mut queries, mut digests, mut end) = (Vec::new(), Vec::new(), 0);
        for (sql, dest) in filters {
            let (filter, mut digest) = (Filter::parse(sql)?, Digest::default());
            let is_match: Vec<bool> = events.iter().map(|event| filter.matches(event)).collect();
            for position in (0..count).filter(|position| is_match[position % events.len()]) {
                digest.add(&events[position % events.len()].payload());
                end = position + 1;
            }
            queries.push(Query { sql: sql.clone(), dest: dest.map(str::to_owned), matches: digest.count });
            digests.push(digest);
        }
        let matches: u64 = queries.iter().map(|query| query.matches).sum();
        Ok(Case {
            name: format!("{name} ({} %)", rounded(matches as f64 / count as f64 * 100.0)),
            job: Job { queries, is_replay, events: if is_replay { 0 } else { count } },
            digests,
            covered: if is_replay { end } else { count },
        })
    }
}

fn measure_case(
    broker: &Process,
    clients: &mut Clients,
    case: &Case,
    events: &[Event],
    minimum: Duration,
) -> Result<Sample, Failure> {
    let (server, client) = (broker.processor_seconds(), clients.processor_seconds());
    let (mut sample, start) = (Sample::default(), Instant::now());
    while sample.events == 0.0 || start.elapsed() < minimum {
        let Outcome { seconds, digests } = clients.run(&case.job, events)?;
        if digests != case.digests {
            return Err(format!("the consumers received {digests:?} instead of {:?}", case.digests).into());
        }
        sample.events += case.covered as f64;
        sample.seconds += seconds;
    }
    sample.server_seconds = broker.processor_seconds() - server;
    sample.client_seconds = clients.processor_seconds() - client;
    Ok(sample)
}

impl Clients {
    fn run(&mut self, job: &Job, events: &[Event]) -> Result<Outcome, Failure> {
        match self {
            Clients::Enroute { runtime, address } => runtime.block_on(async {
                let outcome = tokio::time::timeout(JOB_TIMEOUT, run_job(address, job, events)).await;
                outcome.map_err(|_| "events are missing")?
            }),
            Clients::RabbitMq(peer) => Ok(peer.ask(job)?),
        }
    }

    fn processor_seconds(&self) -> f64 {
        match self {
            Clients::Enroute { .. } => process_seconds(),
            Clients::RabbitMq(peer) => peer.processor_seconds(),
        }
    }
}

/// Runs a job on Enroute. Live consumers are replays that start now, so that they can lag without losing events, as
/// the consumers of a RabbitMQ stream can.
async fn run_job(address: &str, job: &Job, events: &[Event]) -> Result<Outcome, Failure> {
    let mut clients: Vec<Client> = Vec::new();
    for _ in 0..=job.queries.len() {
        clients.push(connect(address.parse()?).await?);
    }
    let (mut start, mut replays) = (Instant::now(), Vec::new());
    for (client, query) in clients[1..].iter().zip(&job.queries) {
        let since = if job.is_replay { REPLAY_AGE } else { Duration::ZERO };
        replays.push(client.consumer(Filter::parse(&query.sql)?).name("flights").since(since).ignore_losses().await?);
    }
    if !job.is_replay {
        start = Instant::now();
    }
    let consumers = replays.iter_mut().zip(&job.queries).map(async |(replay, query)| {
        let mut digest = Digest::default();
        while digest.count < query.matches {
            digest.add(replay.next().await.ok_or("the replay has ended")??.event.as_bytes());
        }
        Ok::<Digest, Failure>(digest)
    });
    let (digests, ()) = try_join(try_join_all(consumers), publish(&clients[0], events, job.events)).await?;
    Ok(Outcome { seconds: start.elapsed().as_secs_f64(), digests })
}

async fn publish(client: &Client, events: &[Event], count: usize) -> Result<(), Failure> {
    let mut last = None;
    for event in events.iter().cycle().take(count) {
        last = Some(client.publish_as_nowait(Mode::Durable, event.clone()).await?);
    }
    // Receipts arrive in order.
    if let Some(last) = last {
        last.await?;
    }
    Ok(())
}
