//! Measures a set with the filters of [`restart`](crate::restart), and one durable subscription that receives the same
//! share of the events. Both run on a single broker, and then on the leader of three replicas.

use super::{END, SET, fill, name_of, pass_through};
use crate::Failure;
use crate::forward::input::{SYMBOLS, foreign};
use crate::forward::network::free_port;
use crate::forward::process::Process;
use crate::forward::servers::{broker_directory, data_directory, start_enroute};
use crate::random::Random;
use enroute_client::consumer::ConsumerBuilder;
use enroute_client::filter_set::FilterSet;
use enroute_client::{Client, Mode, connect, parse_address};
use enroute_filter::Event;
use futures::FutureExt;
use std::convert::Infallible;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// These events fill the log through at least two checkpoints.
const FILLER_EVENTS: usize = 1_000;
const FILLER_BYTES: usize = 256 << 10;
/// The interval at which a random alert changes meanwhile.
const EDIT_INTERVAL: Duration = Duration::from_millis(10);

pub(super) async fn run(alerts: usize, events: usize) -> Result<(), Failure> {
    let (directory, mut random) = (data_directory("alerts")?, Random::new(1, 2));
    let start = |number| -> Result<Process, Failure> {
        Ok(start_enroute("Enroute", free_port()?, None, true, &broker_directory(&directory, number)?)?)
    };
    let quotes: Vec<Event> = (0..events).map(|_| quote(&mut random)).collect::<Result<_, _>>()?;
    let broker = start(0)?;
    println!("{}", import(&broker, alerts).await?);

    drop(broker);
    let begun = Instant::now();
    let broker = start(0)?;
    let set = connect(broker.address.parse()?).await?.filter_set(SET).await?;
    if set.queue().show().await?.filters != Some(alerts as u64 + 1) {
        return Err("the alerts have not all come back".into());
    }
    let (seconds, cpu) = (begun.elapsed().as_secs_f64(), broker.processor_seconds());
    println!("A restart took {seconds:.1} s, with {cpu:.1} s of CPU time.\n");

    println!("| | messages | CPU µs per event | longest plain receipt | longest durable receipt | peak memory |");
    println!("| --- | ---: | ---: | ---: | ---: | ---: |");
    let share = print_row("filter set", &broker, set.consumer(), &quotes, edit(&set, alerts)).await?;
    drop(broker);
    let print_subscription = async |name, broker: &Process| {
        let filter = format!("price < {} OR {END}", 100.0 + 100.0 * share).parse()?;
        let worker = connect(broker.address.parse()?).await?.consumer(filter).durable("one").shared();
        print_row(name, broker, worker, &quotes, std::future::pending()).await.map(drop)
    };
    print_subscription("one durable subscription", &start(1)?).await?;

    let replicas = start_replicas(broker_directory(&directory, 2)?).await?;
    let imported = import(&replicas[0], alerts).await?;
    let set = connect(replicas[0].address.parse()?).await?.filter_set(SET).await?;
    print_row("filter set, replicas", &replicas[0], set.consumer(), &quotes, edit(&set, alerts)).await?;
    drop(replicas);
    let replicas = start_replicas(broker_directory(&directory, 3)?).await?;
    print_subscription("one durable subscription, replicas", &replicas[0]).await?;
    println!("\nOn replicas: {imported}");
    Ok(())
}

/// Adds the alerts beside a durable publisher, and describes the cost.
async fn import(broker: &Process, alerts: usize) -> Result<String, Failure> {
    let (importer, prober) = (connect(broker.address.parse()?).await?, connect(broker.address.parse()?).await?);
    // The first event also waits for the broker to start and to create its log.
    prober.publish_as(Mode::Durable, Event::builder().build()?).await?;
    let (filters, begun) = (foreign(alerts).collect::<Vec<_>>(), Instant::now());
    // Preparing the filters takes a while, which must not delay the publisher's thread.
    let runtime = tokio::runtime::Handle::current();
    let importing = tokio::task::spawn_blocking(move || runtime.block_on(fill(&importer, filters.into_iter())));
    let longest = probe(&prober, Mode::Durable, importing).await?.0.as_millis();
    let (seconds, megabytes) = (begun.elapsed().as_secs_f64(), broker.peak_bytes() / 1_000_000);
    Ok(format!(
        "Adding {alerts} alerts took {seconds:.1} s and {megabytes} MB, and a durable receipt up to {longest} ms."
    ))
}

/// Returns the leader first, with a multiaddress as a single broker has it.
async fn start_replicas(directory: PathBuf) -> Result<Vec<Process>, Failure> {
    let mut replicas = tokio::task::spawn_blocking(|| crate::replicas::start_set(directory)).await??;
    replicas[0].address = parse_address(&replicas[0].address)?.to_string();
    Ok(replicas)
}

async fn edit(set: &FilterSet, alerts: usize) -> Result<Infallible, Failure> {
    let (mut edits, mut random) = (tokio::time::interval(EDIT_INTERVAL), Random::new(1, 3));
    loop {
        edits.tick().await;
        let filter = format!("sym = 'S{}' AND price > 199", random.below(SYMBOLS)).parse()?;
        set.put(&name_of(random.below(alerts)), filter).await?;
    }
}

fn quote(random: &mut Random) -> Result<Event, Failure> {
    let quote = Event::builder().attribute("sym", format!("S{}", random.below(SYMBOLS)));
    let quote = quote.attribute("price", 100.0 + 100.0 * random.unit());
    Ok(quote.attribute("vol", random.between(98_000, 100_000) as i64).payload(vec![0; 100]).build()?)
}

/// Returns the share of the events that the worker has received. `edits` runs while the receipts are measured.
async fn print_row(
    name: &str,
    broker: &Process,
    worker: ConsumerBuilder,
    events: &[Event],
    edits: impl Future<Output = Result<Infallible, Failure>>,
) -> Result<f64, Failure> {
    let mut messages = 0;
    let cpu = pass_through(broker, worker, events, |_| messages += 1).await?.cpu_seconds * 1e6 / events.len() as f64;
    let [plain, durable] = tokio::select! {
        receipts = longest_receipts(broker) => receipts?.map(|time| time.as_millis()),
        Err(error) = edits => return Err(error),
    };
    println!("| {name} | {messages} | {cpu:.2} | {plain} ms | {durable} ms | {} MB |", broker.peak_bytes() / 1_000_000);
    Ok(f64::from(messages) / events.len() as f64)
}

/// The longest waits of a plain and a durable publisher while the log passes its checkpoints.
async fn longest_receipts(broker: &Process) -> Result<[Duration; 2], Failure> {
    let (prober, filler) = (connect(broker.address.parse()?).await?, connect(broker.address.parse()?).await?);
    let filling = tokio::spawn(async move {
        let (event, mut longest) = (Event::builder().payload(vec![0; FILLER_BYTES]).build()?, Duration::ZERO);
        for _ in 0..FILLER_EVENTS {
            let sent = Instant::now();
            filler.publish_as(Mode::Durable, event.clone()).await?;
            longest = longest.max(sent.elapsed());
        }
        Ok::<_, Failure>(longest)
    });
    probe(&prober, Mode::BestEffort, filling).await.map(Into::into)
}

/// Publishes until a task ends. Returns the longest wait for a receipt, and the task's result.
async fn probe<T>(
    client: &Client,
    mode: Mode,
    mut task: JoinHandle<Result<T, Failure>>,
) -> Result<(Duration, T), Failure> {
    let (mut probes, mut longest) = (tokio::time::interval(Duration::from_millis(2)), Duration::ZERO);
    loop {
        probes.tick().await;
        let sent = Instant::now();
        client.publish_as(mode, Event::builder().build()?).await?;
        longest = longest.max(sent.elapsed());
        if let Some(result) = (&mut task).now_or_never() {
            return Ok((longest, result??));
        }
    }
}
