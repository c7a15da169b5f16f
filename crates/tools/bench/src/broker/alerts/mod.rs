//! Measures filter sets against `enroute run`, with alerts that users have defined.

mod exact;
mod flights;
mod percolator;
mod scale;

use crate::Failure;
use crate::driver::count;
use crate::forward::process::Process;
use enroute_client::consumer::{ConsumerBuilder, Message};
use enroute_client::filter_set::FilterSet;
use enroute_client::{Client, Mode};
use enroute_filter::{Event, Filter};
use std::time::{Duration, Instant};

const SET: &str = "alerts";
/// The filter of the event that follows all others of a run.
const END: &str = "last = TRUE";
/// The time after which a benchmark fails.
const TIMEOUT: Duration = Duration::from_secs(1_800);

/// The benchmarks.
#[derive(clap::Subcommand)]
pub enum Command {
    /// Compare the matches of January's flights with an independent computation, through edits and crashes
    Exact {
        /// Number of alerts
        #[arg(long, default_value_t = 100_000, value_parser = count(1..))]
        alerts: usize,
    },
    /// Measure the memory, restart, checkpoints and cost per event of a large set, beside one durable subscription
    Scale {
        /// Number of alerts
        #[arg(long, default_value_t = 1_000_000, value_parser = count(1..))]
        alerts: usize,
        /// Number of events
        #[arg(long, default_value_t = 300_000, value_parser = count(1..))]
        events: usize,
    },
    /// Compare the rate and the matches with those of OpenSearch's percolator
    Percolator(percolator::Options),
}

/// Runs a benchmark and prints its table.
///
/// # Errors
/// If a server fails, or the matches are wrong.
pub fn run(command: &Command) -> Result<(), String> {
    crate::allocation::stop_counting();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|it| it.to_string())?;
    let measure = async {
        match command {
            Command::Exact { alerts } => exact::run(*alerts).await,
            Command::Scale { alerts, events } => scale::run(*alerts, *events).await,
            Command::Percolator(options) => percolator::run(options).await,
        }
    };
    runtime.block_on(async { tokio::time::timeout(TIMEOUT, measure).await? }).map_err(|error| error.to_string())
}

fn name_of(alert: usize) -> String {
    format!("user-{}/{alert}", alert % 50_021)
}

/// Creates the set, with a further filter for [`END`].
async fn fill(client: &Client, filters: impl Iterator<Item = Filter>) -> Result<FilterSet, Failure> {
    let set = client.filter_set(SET).await?;
    let named = filters.enumerate().map(|(number, filter)| (name_of(number), filter));
    let report = set.put_many(named.chain([("end".into(), END.parse()?)]).collect()).await?;
    report.refused.first().map_or(Ok(set), |refused| Err(refused.reason.clone().into()))
}

/// Publishes durable events, and then one for [`END`].
async fn publish(client: &Client, events: &[Event]) -> Result<(), Failure> {
    for event in events {
        client.publish_as_nowait(Mode::Durable, event.clone()).await?;
    }
    client.publish_as(Mode::Durable, Event::builder().attribute("last", true).build()?).await?;
    Ok(())
}

/// The duration of a run, and the server's CPU time.
struct Cost {
    seconds: f64,
    cpu_seconds: f64,
}

/// Publishes events while one worker passes its messages to `visit` and acknowledges them.
async fn pass_through(
    broker: &Process,
    worker: ConsumerBuilder,
    events: &[Event],
    mut visit: impl FnMut(&Message),
) -> Result<Cost, Failure> {
    let publisher = enroute_client::connect(broker.address.parse()?).await?;
    let mut worker = worker.max_in_flight(1_024).await?;
    let (start, cpu) = (Instant::now(), broker.cpu_time());
    let work = async {
        loop {
            let message = worker.next().await.ok_or("the worker has ended")??;
            if message.event().get("last").is_some() {
                return Ok(message.ack().await?);
            }
            visit(&message);
            message.ack_nowait()?;
        }
    };
    futures::future::try_join(publish(&publisher, events), work).await?;
    Ok(Cost {
        seconds: start.elapsed().as_secs_f64(),
        cpu_seconds: broker.cpu_time().saturating_sub(cpu).as_secs_f64(),
    })
}
