//! Measures what many subscribers of the gateway cost `enroute run`, beside NATS, Mosquitto and Nchan.
//!
//! Every subscriber gets every message in plaintext, and a run fails unless the number of deliveries is exact. The
//! servers run one after the other, so that the open-file limit need only cover the subscribers of one.

mod clients;

use crate::Failure;
use crate::driver::{count, seconds};
use crate::forward::network::{self, free_port};
use crate::forward::process::Process;
use crate::forward::servers::{Chain, data_directory, start_gateway, start_mosquitto, start_nchan};
use crate::table::{rounded, with_spread};
use clients::{Clients, Protocol};
use std::path::Path;
use std::time::{Duration, Instant};

/// The messages in one write of a saturating publisher, and the most that are on their way.
const BATCH_SIZE: usize = 50;
const WINDOW: usize = 500;

/// Parameters of the benchmark.
#[derive(clap::Args)]
pub struct Options {
    /// The number of HTTP streams, and of idle subscribers
    #[arg(long, default_value_t = 10_000, value_parser = count(1..))]
    subscribers: usize,
    /// Seconds of each round
    #[arg(long, default_value = "3", value_parser = seconds)]
    seconds: Duration,
    /// Number of rounds per server and load
    #[arg(long, default_value_t = 3, value_parser = count(1..=100))]
    rounds: usize,
}

#[derive(Clone, Copy)]
enum System {
    EnrouteMqtt,
    EnrouteHttp,
    Nats,
    Mosquitto,
    Nchan,
}

impl System {
    fn start(self, subscribers: usize, directory: &Path) -> Result<(Process, Protocol), String> {
        let port = free_port()?;
        Ok(match self {
            System::EnrouteMqtt => (start_gateway("--mqtt", port, directory)?, Protocol::Mqtt),
            System::EnrouteHttp => (start_gateway("--http", port, directory)?, Protocol::ServerSentEvents),
            System::Nats => (Chain::new(1).start("NATS", network::System::Nats, port, directory)?, Protocol::Nats),
            System::Mosquitto => (start_mosquitto("Mosquitto", port, directory)?, Protocol::Mqtt),
            System::Nchan => (start_nchan(port, subscribers, directory)?, Protocol::ServerSentEvents),
        })
    }
}

#[derive(Clone, Copy)]
enum Pace {
    Saturating,
    /// This many single messages a second.
    Rate(u32),
    Idle,
}

/// Runs the benchmark and prints the table.
///
/// # Errors
/// If a server is not installed, refuses a subscriber, or loses or repeats a message.
pub fn run(options: &Options) -> Result<(), String> {
    crate::allocation::stop_counting();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| error.to_string())?.block_on(measure(options)).map_err(|error| error.to_string())
}

async fn measure(options: &Options) -> Result<(), Failure> {
    enroute_node::replication::raise_open_file_limit();
    let mqtt = &[System::EnrouteMqtt, System::Nats, System::Mosquitto][..];
    let loads = [
        ("MQTT, batched", 100, Pace::Saturating, mqtt),
        ("MQTT, 100 single messages a second", 100, Pace::Rate(100), mqtt),
        ("MQTT, 500 single messages a second", 1, Pace::Rate(500), mqtt),
        ("server-sent events, 2 a second", options.subscribers, Pace::Rate(2), &[System::EnrouteHttp, System::Nchan]),
        ("MQTT, idle", options.subscribers, Pace::Idle, mqtt),
    ];
    println!("| load | subscribers | server | CPU µs per delivery | % of a core | memory, MB |");
    println!("| --- | ---: | --- | ---: | ---: | ---: |");
    for (load, subscribers, pace, systems) in loads {
        let mut label = format!("{load} | {subscribers}");
        for system in systems {
            let directory = data_directory("fan-out")?;
            let (server, protocol) = system.start(subscribers, &directory)?;
            let cells = measure_load(&server, protocol, subscribers, pace, options).await;
            let cells = cells.map_err(|error| format!("{}, {load}: {error}", server.name))?;
            println!("| {} | {} | {cells} |", std::mem::replace(&mut label, "|".into()), server.name);
            // The aborted readers close their sockets before the next server's clients need the descriptors.
            while tokio::runtime::Handle::current().metrics().num_alive_tasks() > 0 {
                tokio::task::yield_now().await;
            }
        }
    }
    Ok(())
}

/// Returns the cells of one row.
async fn measure_load(
    server: &Process,
    protocol: Protocol,
    subscribers: usize,
    pace: Pace,
    options: &Options,
) -> Result<String, Failure> {
    let mut clients = Clients::connect(protocol, &server.address, subscribers)?;
    // The warm-up of an idle server outlasts the work that follows a connection, such as the first ping of NATS.
    let warm_up = if matches!(pace, Pace::Idle) { options.seconds } else { options.seconds / 6 };
    publish(&mut clients, pace, warm_up).await?;
    let (mut costs, mut shares) = (Vec::new(), Vec::new());
    for _ in 0..options.rounds {
        let (start, before) = (Instant::now(), server.cpu_time());
        let deliveries = publish(&mut clients, pace, options.seconds).await?;
        let used = server.cpu_time().saturating_sub(before).as_secs_f64();
        costs.extend((deliveries > 0).then(|| used * 1e6 / deliveries as f64));
        shares.push(used * 100.0 / start.elapsed().as_secs_f64());
    }
    let memory = rounded(server.resident_bytes() as f64 / 1e6);
    // This shows that idle subscribers were still connected.
    clients.publish(1).await?;
    clients.wait(0).await?;
    let cost = if costs.is_empty() { String::new() } else { with_spread(costs.into_iter()) };
    Ok(format!("{cost} | {} | {memory}", rounded(crate::report::median(shares.into_iter()))))
}

/// Publishes for some time, and returns the number of deliveries.
async fn publish(clients: &mut Clients, pace: Pace, time: Duration) -> Result<usize, Failure> {
    let (before, end) = (clients.wait(0).await?, Instant::now() + time);
    match pace {
        Pace::Saturating => {
            while Instant::now() < end {
                clients.publish(BATCH_SIZE).await?;
                clients.wait(WINDOW).await?;
            }
        }
        Pace::Rate(rate) => {
            let mut ticks = tokio::time::interval(Duration::from_secs(1) / rate);
            while ticks.tick().await < end.into() {
                clients.publish(1).await?;
                clients.wait(0).await?;
            }
        }
        Pace::Idle => tokio::time::sleep(time).await, // sleep: the measured time
    }
    Ok(clients.wait(0).await? - before)
}
