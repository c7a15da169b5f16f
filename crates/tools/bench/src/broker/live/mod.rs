//! Measures live queries: a table's intake and memory, and the traffic on a leaf's uplink.
//!
//! For the intake, one broker process forwards the same events first to a subscriber that only counts them, and then to
//! an `enroute table` process. The broker applies backpressure, so both get every event. Each key has two events.
//!
//! With `--store`, a broker keeps the table in its log. It gets three durable events for each key, and is then killed.
//!
//! For the uplink, two sites run side by side in this process, each with a leaf, a hub and a proxy between them. One
//! hub subscribes to all readings, and the other queries a table at its leaf. Compression is off. The figures are the
//! TCP payload of both directions, including encryption and heartbeats, during one interval of the query.

mod readers;

use crate::Failure;
use crate::forward::broker::{BrokerCommand, enroute_program};
use crate::forward::network::free_port;
use crate::forward::process::Process;
use enroute_client::live::{Change, LiveQuery, Query, Source, TableOptions};
use enroute_client::{Client, Event, Filter, Mode, Multiaddr, connect};
use enroute_node::{Compression, Node, Settings};
use enroute_real::{Proxy, Wire};
use enroute_testkit::TempDir;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

const SCOPE: &str = "kind = 'reading' AND site = 'north'";
const SENSORS: usize = 1_000;
/// The longest time for one step.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Parameters of the benchmark.
#[derive(clap::Args)]
pub struct Options {
    /// Path of the `enroute` program [default: the one beside this program]
    #[arg(long, value_name = "FILE")]
    enroute: Option<PathBuf>,
    /// Number of keys in the table
    #[arg(long, default_value_t = 1_000_000, value_parser = crate::driver::count(1..=100_000_000))]
    keys: usize,
    /// Instead, measure the uplink of 1,000 sensors for a query with this interval, such as 60
    #[arg(long, value_name = "SECONDS", value_parser = crate::driver::count(3..=3_600))]
    uplink: Option<usize>,
    /// Instead, measure a stored table before and after `kill -9`
    #[arg(long, conflicts_with = "uplink")]
    store: bool,
    /// Instead, measure a page of five rows among all keys, and a row beside this many readers of other rows
    #[arg(long, conflicts_with_all = ["uplink", "store"], value_parser = crate::driver::count(1..=10_000))]
    readers: Option<usize>,
}

/// Runs the benchmark and prints the table.
///
/// # Errors
/// If a process does not start, or a result is wrong.
pub fn run(options: &Options) -> Result<(), String> {
    crate::allocation::stop_counting();
    let result = match (options.uplink, options.readers) {
        (Some(seconds), _) => block_on(measure_uplink(seconds)),
        (None, Some(count)) => block_on(readers::measure(options, count)),
        (None, None) if options.store => block_on(measure_stored(options)),
        (None, None) => block_on(measure_intake(options)),
    };
    result.map_err(|error| error.to_string())
}

fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}

fn reading(device: usize, round: usize) -> Result<Event, Failure> {
    let event = Event::builder().attribute("kind", "reading").attribute("site", "north");
    let event = event.attribute("device", format!("sensor-{device:06}")).attribute("round", round as i64);
    let celsius = 20.0 + ((device * 7 + round) % 1_000) as f64 / 100.0;
    Ok(event.attribute("celsius", celsius).attribute("humidity", 40).attribute("volts", 3.3).build()?)
}

async fn publish(client: &Client, events: &[Event]) -> Result<(), Failure> {
    let mut last = None;
    for event in events {
        last = Some(client.publish_nowait(event.clone()).await?);
    }
    last.ok_or("no events")?.await?;
    Ok(())
}

/// Returns the next change, and fails on any that reports a problem.
async fn next_change(live: &mut LiveQuery) -> Result<Change, Failure> {
    match tokio::time::timeout(TIMEOUT, live.next()).await?.ok_or("the query has ended")? {
        change @ (Change::Enter(_) | Change::Update(_) | Change::Ready) => Ok(change),
        change => Err(format!("the query reports {}", change.to_json()).into()),
    }
}

async fn count_until_ready(live: &mut LiveQuery) -> Result<usize, Failure> {
    let mut rows = 0;
    while next_change(live).await? != Change::Ready {
        rows += 1;
    }
    Ok(rows)
}

async fn measure_intake(options: &Options) -> Result<(), Failure> {
    let program = enroute_program(options.enroute.as_deref())?;
    let (port, keys) = (free_port()?, options.keys);
    let mut run = BrokerCommand::new(&program, port);
    run.command.env("ENROUTE_RUN_SLOW_SUBSCRIBER", "block");
    let broker = run.start("broker")?;
    let address = broker.address.clone();
    // The second round visits the keys in a scattered order, as devices do.
    let updates = (0..keys).map(|index| reading((index as u64 * 2_654_435_761 % keys as u64) as usize, 1));
    let mut events = (0..keys).map(|device| reading(device, 0)).chain(updates).collect::<Result<Vec<_>, _>>()?;
    events.push(reading(0, 2)?);
    let client = connect(address.parse()?).await?;
    client.advertise("readings", SCOPE.parse()?).await?;
    let forwarding = forward(&client, address.parse()?, &events).await?;

    let mut command = Command::new(&program);
    command.args(["table", "north", SCOPE, "--key", "device", "--order", "round", "--broker", &address]);
    let table = Process::start_server("table", command.args(["--max-rows", &keys.to_string()]), port, "serving")?;
    let mut last = client.live(Source::named("north"), Query::new("round = 2".parse()?)).await?;
    count_until_ready(&mut last).await?;
    let started = Instant::now();
    publish(&client, &events).await?;
    next_change(&mut last).await?;
    let (intake, alone) = (started.elapsed(), table.resident_bytes());

    let started = Instant::now();
    let mut all = client.live(Source::named("north"), Query::new("round > 0".parse()?)).await?;
    let rows = count_until_ready(&mut all).await?;
    let snapshot = started.elapsed();
    if rows != keys {
        return Err(format!("the snapshot has {rows} current rows instead of {keys}").into());
    }
    let [forwarded, taken] = [forwarding, intake].map(|time| events.len() as f64 / time.as_secs_f64());
    println!(
        "| keys | event, bytes | forwarded, events/s | table intake, events/s | ratio | table, MB | with a reader of all \
         rows, MB | its snapshot, s |\n|{}",
        " ---: |".repeat(8)
    );
    println!(
        "| {keys} | {} | {forwarded:.0} | {taken:.0} | {:.2} | {} | {} | {:.2} |",
        events[0].as_bytes().len(),
        taken / forwarded,
        alone / 1_000_000,
        table.resident_bytes() / 1_000_000,
        snapshot.as_secs_f64()
    );
    Ok(())
}

async fn measure_stored(options: &Options) -> Result<(), Failure> {
    let program = enroute_program(options.enroute.as_deref())?;
    let (port, keys, directory) = (free_port()?, options.keys, TempDir::new_in(std::env::temp_dir(), "table")?);
    let table =
        format!("[[table]]\nname = 'north'\nscope = {SCOPE:?}\nkey = 'device'\nmax_rows = {keys}\nstore = true");
    let mut run = BrokerCommand::new(&program, port);
    run.command.args(["--data-dir", &directory.path("data"), "--config", &directory.write("enroute.toml", &table)]);
    println!("| step | s | peak, MB | with a reader of all rows, MB |\n| --- | ---: | ---: | ---: |");
    for (step, rounds) in [("intake", 3), ("restart after kill -9", 0)] {
        let started = Instant::now();
        let broker = run.start("broker")?;
        let client = connect(broker.address.parse()?).await?;
        let query = |filter: Filter| client.live(Source::named("north"), Query::new(filter).timeout(TIMEOUT));
        let mut last = query("round = 3".parse()?).await?;
        count_until_ready(&mut last).await?;
        if rounds > 0 {
            for index in 0..rounds * keys {
                let device = (index as u64 * 2_654_435_761 % keys as u64) as usize;
                let receipt = client.publish_as_nowait(Mode::Durable, reading(device, index / keys)?).await?;
                if index % 10_000 == 0 {
                    receipt.await?;
                }
            }
            client.publish_as(Mode::Durable, reading(0, 3)?).await?;
            next_change(&mut last).await?;
        }
        let (seconds, alone) = (started.elapsed().as_secs_f64(), broker.peak_bytes());
        let rows = count_until_ready(&mut query("round >= 2".parse()?).await?).await?;
        if rows != keys {
            return Err(format!("the snapshot has {rows} current rows instead of {keys}").into());
        }
        println!("| {step} | {seconds:.1} | {} | {} |", alone / 1_000_000, broker.peak_bytes() / 1_000_000);
    }
    Ok(())
}

/// Returns the time until a subscriber on another thread has received all events.
async fn forward(publisher: &Client, address: Multiaddr, events: &[Event]) -> Result<Duration, Failure> {
    let (count, (subscribed, is_subscribed)) = (events.len(), tokio::sync::oneshot::channel());
    let receive = async move {
        let client = connect(address).await?;
        client.subscribe("readings", SCOPE.parse()?).await?;
        let _ = subscribed.send(());
        for _ in 0..count {
            client.next().await.ok_or("the subscriber's session has ended")?;
        }
        let finished = Instant::now();
        client.close().await;
        Ok(finished)
    };
    let subscriber = tokio::task::spawn_blocking(|| block_on(async { tokio::time::timeout(TIMEOUT, receive).await? }));
    is_subscribed.await?;
    let started = Instant::now();
    publish(publisher, events).await?;
    Ok(subscriber.await?? - started)
}

/// A leaf and its hub, with a client at each.
struct Site {
    link: Proxy,
    at_leaf: Client,
    at_hub: Client,
    _nodes: [Node; 2],
}

impl Site {
    async fn start() -> Result<Site, Failure> {
        let mut settings = Settings::default();
        settings.compression = Some(Compression::Off);
        let (port, link) = (free_port()?, Proxy::start(Ipv4Addr::LOCALHOST.into(), Wire::default()).await?);
        let address = |port: u16| format!("/ip4/127.0.0.1/tcp/{port}").parse::<Multiaddr>();
        let hub = Node::builder().settings(settings.clone()).listen(address(port)?).start().await?;
        link.lead_to((Ipv4Addr::LOCALHOST, port).into());
        let leaf = Node::builder().settings(settings).leaf([address(link.address().port())?]).start().await?;
        leaf.joined(1).await?;
        Ok(Site { link, at_leaf: leaf.client().await?, at_hub: hub.client().await?, _nodes: [leaf, hub] })
    }
}

async fn measure_uplink(seconds: usize) -> Result<(), Failure> {
    let (plain, site, scope) = (Site::start().await?, Site::start().await?, SCOPE.parse::<Filter>()?);
    let _table = site.at_leaf.serve_table("north", TableOptions::new(scope.clone(), "device")).await?;
    let _readings = plain.at_hub.consumer(scope).name("readings").await?;
    let round = |round: usize| (0..SENSORS).map(|device| reading(device, round)).collect::<Result<Vec<_>, _>>();
    publish(&site.at_leaf, &round(0)?).await?;
    let query = Query::default().select(["celsius"]).every(Duration::from_secs(seconds as u64));
    let mut live = site.at_hub.live(Source::named("north"), query).await?;
    count_until_ready(&mut live).await?;

    // The interval starts after the snapshot and ends after the next round, so it has exactly one.
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    ticks.tick().await;
    ticks.tick().await;
    let (before, mut changes) = ([&plain, &site].map(|site| site.link.traffic().bytes), 0);
    for second in 1..=seconds {
        let events = round(second)?;
        publish(&plain.at_leaf, &events).await?;
        publish(&site.at_leaf, &events).await?;
        loop {
            tokio::select! {
                _ = ticks.tick() => break,
                change = next_change(&mut live) => changes += change.map(|_| 1)?,
            }
        }
    }
    if changes != SENSORS {
        return Err(format!("the interval had {changes} changes instead of {SENSORS}").into());
    }
    let kilobytes = |site: &Site, before: u64| (site.link.traffic().bytes - before) / 1_000;
    println!("| sensors at 1 Hz | interval, s | subscription, kB | live query, kB |\n| ---: | ---: | ---: | ---: |");
    println!("| {SENSORS} | {seconds} | {} | {} |", kilobytes(&plain, before[0]), kilobytes(&site, before[1]));
    Ok(())
}
