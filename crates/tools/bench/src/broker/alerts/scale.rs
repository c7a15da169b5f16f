//! Measures a set with the filters of [`restart`](crate::restart), and one durable subscription that receives the same
//! share of the events.

use super::{END, SET, fill, pass_through};
use crate::Failure;
use crate::forward::input::{SYMBOLS, foreign};
use crate::forward::network::free_port;
use crate::forward::process::Process;
use crate::forward::servers::{broker_directory, data_directory, start_enroute};
use crate::random::Random;
use enroute_client::consumer::ConsumerBuilder;
use enroute_client::{Mode, connect};
use enroute_filter::Event;
use futures::FutureExt;
use std::time::{Duration, Instant};

/// These events fill the log through at least two checkpoints.
const FILLER_EVENTS: usize = 1_000;
const FILLER_BYTES: usize = 256 << 10;

pub(super) async fn run(alerts: usize, events: usize) -> Result<(), Failure> {
    let (directory, mut random) = (data_directory("alerts")?, Random::new(1, 2));
    let start = |number| -> Result<Process, Failure> {
        Ok(start_enroute("Enroute", free_port()?, None, true, &broker_directory(&directory, number)?)?)
    };
    let quotes: Vec<Event> = (0..events).map(|_| quote(&mut random)).collect::<Result<_, _>>()?;
    let (broker, filters) = (start(0)?, foreign(alerts).collect::<Vec<_>>());
    let begun = Instant::now();
    fill(&connect(broker.address.parse()?).await?, filters.into_iter()).await?;
    let (seconds, megabytes) = (begun.elapsed().as_secs_f64(), broker.peak_bytes() / 1_000_000);
    println!("Adding {alerts} alerts took {seconds:.1} s and {megabytes} MB.");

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
    let share = print_row("filter set", &broker, set.consumer(), &quotes).await?;
    drop(broker);
    let broker = start(1)?;
    let filter = format!("price < {} OR {END}", 100.0 + 100.0 * share).parse()?;
    let worker = connect(broker.address.parse()?).await?.consumer(filter).durable("one").shared();
    print_row("one durable subscription", &broker, worker, &quotes).await.map(drop)
}

fn quote(random: &mut Random) -> Result<Event, Failure> {
    let quote = Event::builder().attribute("sym", format!("S{}", random.below(SYMBOLS)));
    let quote = quote.attribute("price", 100.0 + 100.0 * random.unit());
    Ok(quote.attribute("vol", random.between(98_000, 100_000) as i64).payload(vec![0; 100]).build()?)
}

/// Returns the share of the events that the worker has received.
async fn print_row(name: &str, broker: &Process, worker: ConsumerBuilder, events: &[Event]) -> Result<f64, Failure> {
    let mut messages = 0;
    let cpu = pass_through(broker, worker, events, |_| messages += 1).await?.cpu_seconds * 1e6 / events.len() as f64;
    let [plain, durable] = longest_receipts(broker).await?.map(|time| time.as_millis());
    println!("| {name} | {messages} | {cpu:.2} | {plain} ms | {durable} ms | {} MB |", broker.peak_bytes() / 1_000_000);
    Ok(f64::from(messages) / events.len() as f64)
}

/// The longest waits of a plain and a durable publisher while the log passes its checkpoints.
async fn longest_receipts(broker: &Process) -> Result<[Duration; 2], Failure> {
    let (prober, filler) = (connect(broker.address.parse()?).await?, connect(broker.address.parse()?).await?);
    let mut filling = tokio::spawn(async move {
        let (event, mut longest) = (Event::builder().payload(vec![0; FILLER_BYTES]).build()?, Duration::ZERO);
        for _ in 0..FILLER_EVENTS {
            let sent = Instant::now();
            filler.publish_as(Mode::Durable, event.clone()).await?;
            longest = longest.max(sent.elapsed());
        }
        Ok::<_, Failure>(longest)
    });
    let (mut probes, mut longest) = (tokio::time::interval(Duration::from_millis(2)), Duration::ZERO);
    loop {
        probes.tick().await;
        let sent = Instant::now();
        prober.publish(Event::builder().build()?).await?;
        longest = longest.max(sent.elapsed());
        if let Some(durable) = (&mut filling).now_or_never() {
            return Ok([longest, durable??]);
        }
    }
}
