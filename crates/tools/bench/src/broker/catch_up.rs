//! Measures durable consumers that return together and drain one backlog, while a bystander publishes.
//!
//! Each event belongs to one consumer, so the deliveries are the same for any number of consumers. A run fails unless
//! each consumer receives its events in order.

use crate::Failure;
use crate::driver::count;
use crate::forward::network::free_port;
use crate::forward::servers::{data_directory, start_enroute};
use crate::report::median;
use crate::table::with_spread;
use enroute_client::consumer::Consumer;
use enroute_client::{Client, Mode, connect};
use enroute_filter::{Event, ValueRef};
use futures::FutureExt;
use futures::future::try_join_all;
use std::time::{Duration, Instant};

/// The time after which an event counts as lost.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The interval between the bystander's events.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);

/// Parameters of the benchmark.
#[derive(clap::Args)]
pub struct Options {
    /// Numbers of consumers
    #[arg(long, value_delimiter = ',', default_value = "1,10,100,1000", value_parser = count(1..))]
    consumers: Vec<usize>,
    /// The number of events in the backlog
    #[arg(long, default_value_t = 200_000, value_parser = count(1..))]
    events: usize,
    /// Number of runs for each number of consumers
    #[arg(long, default_value_t = 3, value_parser = count(1..=100))]
    rounds: usize,
}

/// Runs the benchmark and prints the table.
///
/// # Errors
/// If the broker does not start, or a consumer does not receive its events.
pub fn run(options: &Options) -> Result<(), String> {
    crate::allocation::stop_counting();
    let runtime = tokio::runtime::Runtime::new().map_err(|error| error.to_string())?;
    println!(
        "| consumers | time, s | CPU µs per delivery | read, MB | bystander's median wait, ms | longest wait, ms |"
    );
    println!("| ---: | ---: | ---: | ---: | ---: | ---: |");
    for &consumers in &options.consumers {
        let runs = (0..options.rounds).map(|_| runtime.block_on(measure(consumers, options.events)));
        let runs = runs.collect::<Result<Vec<_>, _>>().map_err(|error| error.to_string())?;
        let cells = [0, 1, 2, 3, 4].map(|cell| with_spread(runs.iter().map(|run| run[cell])));
        println!("| {consumers} | {} |", cells.join(" | "));
    }
    Ok(())
}

/// Returns the figures of one row.
async fn measure(consumers: usize, events: usize) -> Result<[f64; 5], Failure> {
    let directory = data_directory("catch-up")?;
    let broker = start_enroute("Enroute", free_port()?, None, true, &directory)?;
    let creator = connect(broker.address.parse()?).await?;
    try_join_all((0..consumers).map(|tenant| attach(&creator, tenant))).await?;
    creator.close().await;
    let publisher = connect(broker.address.parse()?).await?;
    for number in 0..events {
        publisher.publish_as_nowait(Mode::Durable, order(number % consumers, number)?).await?;
    }
    publisher.pending_publications().answered().await;
    let mut clients = Vec::new();
    for _ in 0..consumers {
        clients.push(connect(broker.address.parse()?).await?);
    }

    let (start, cpu_before, read_before) = (Instant::now(), broker.cpu_time(), broker.read_bytes());
    let drains = clients
        .into_iter()
        .enumerate()
        .map(|(tenant, client)| drain(client, tenant, (tenant..events).step_by(consumers)));
    let mut drains = tokio::spawn(tokio::time::timeout(TIMEOUT, try_join_all(drains)));
    let (mut probes, mut latencies) = (tokio::time::interval(PROBE_INTERVAL), Vec::new());
    probes.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let _clients = loop {
        probes.tick().await;
        let sent = Instant::now();
        publisher.publish_as(Mode::Durable, order(consumers, 0)?).await?;
        latencies.push(sent.elapsed().as_secs_f64() * 1e3);
        if let Some(result) = (&mut drains).now_or_never() {
            break result???;
        }
    };
    Ok([
        start.elapsed().as_secs_f64(),
        broker.cpu_time().saturating_sub(cpu_before).as_secs_f64() * 1e6 / events as f64,
        (broker.read_bytes() - read_before) as f64 / 1e6,
        median(latencies.iter().copied()),
        latencies.into_iter().fold(0.0, f64::max),
    ])
}

fn order(tenant: usize, number: usize) -> Result<Event, Failure> {
    Ok(Event::from_document(&format!(r#"{{"tenant":{tenant},"number":{number},"note":"{:x<260}"}}"#, ""))?)
}

async fn attach(client: &Client, tenant: usize) -> Result<Consumer, Failure> {
    Ok(client.consumer(format!("tenant = {tenant}").parse()?).durable(&format!("tenant-{tenant}")).await?)
}

/// Returns the client, so that its disconnection is not measured.
async fn drain(client: Client, tenant: usize, numbers: impl Iterator<Item = usize>) -> Result<Client, Failure> {
    let mut consumer = attach(&client, tenant).await?;
    for number in numbers {
        let message = consumer.next().await.ok_or("the connection has ended")??;
        if message.event().get("number") != Some(ValueRef::Int(number as i64)) {
            return Err(format!("consumer {tenant} did not receive event {number}").into());
        }
        message.ack_nowait()?;
    }
    Ok(client)
}
