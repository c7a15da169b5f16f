//! Measures how long one client takes to create many subscriptions, and to restore them after the broker is killed and
//! restarted.
//!
//! The broker is an `enroute` process. Times are wall-clock times, and the filters are parsed in advance.

use crate::Failure;
use crate::forward::enroute::{MAX_IN_FLIGHT, subscribe_all};
use crate::forward::input::foreign;
use crate::forward::network::free_port;
use crate::siege::start_broker;
use crate::table::rounded;
use enroute_client::{Builder, connect};
use enroute_filter::Filter;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Timeout for restoring all subscriptions.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(180);

/// Parameters of the benchmark.
#[derive(clap::Args)]
pub struct Options {
    /// Path of the `enroute` program
    #[arg(long, value_name = "FILE", default_value = "target/release/enroute")]
    enroute: PathBuf,
    /// Number of subscriptions
    #[arg(long, default_value_t = 1_000_000)]
    subscriptions: usize,
    /// Maximum subscribe requests in flight before the restart
    #[arg(long, default_value_t = MAX_IN_FLIGHT, value_parser = crate::driver::count(1..))]
    window: usize,
}

/// Runs the benchmark and prints the table.
///
/// # Errors
/// If the broker does not start, rejects a subscription, or does not get all subscriptions back.
pub fn run(options: &Options) -> Result<(), String> {
    crate::allocation::stop_counting();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| error.to_string())?.block_on(measure(options)).map_err(|error| error.to_string())
}

async fn measure(options: &Options) -> Result<(), Failure> {
    let (port, count) = (free_port()?, options.subscriptions);
    let filters: Vec<Filter> = foreign(count).collect();
    let broker = start_broker(&options.enroute, port)?;
    let client = Builder::new(broker.address.parse()?).reconnect(true).connect().await?;
    let begun = Instant::now();
    subscribe_all(&client, filters.into_iter(), options.window).await?;
    let (placing, megabytes) = (begun.elapsed(), broker.resident_bytes() / 1_000_000);

    drop(broker);
    let begun = Instant::now();
    let broker = start_broker(&options.enroute, port)?;
    let other = connect(broker.address.parse()?).await?;
    let serves = begun.elapsed();
    let mut looks = tokio::time::interval(Duration::from_millis(200));
    while other.status().await?.broker.subscriptions < count as u64 {
        if begun.elapsed() > RESTORE_TIMEOUT {
            return Err("the subscriptions have not all come back".into());
        }
        looks.tick().await;
    }
    println!("| subscriptions | time to add them | broker's memory | restart: serving after | all restored after |");
    println!("| ---: | ---: | ---: | ---: | ---: |");
    let [adding, serving, restored] = [placing, serves, begun.elapsed()].map(|time| time.as_secs_f64());
    println!("| {} | {adding:.1} s | {megabytes} MB | {serving:.2} s | {restored:.1} s |", rounded(count as f64));
    Ok(())
}
