//! Measures the cost for a broker's core to add many subscriptions of one client and to remove them again.
//!
//! The metrics are thread CPU time and allocated bytes.

use crate::allocation::live_bytes;
use crate::forward::input::of_others;
use crate::steps::{Core, Steps, link_brokers};
use crate::workload::Workload;
use enroute_broker::Broker;
use enroute_filter::{DecodeError, Filter};

/// Parameters of the benchmark.
#[derive(clap::Args)]
pub struct Options {
    /// Take the subscriptions from this workload, instead of the background subscriptions of `forward`
    #[arg(long, value_enum)]
    workload: Option<Workload>,
    /// Number of subscriptions
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1..))]
    subscriptions: u32,
}

/// Runs the benchmark and prints the table.
///
/// # Errors
/// If a filter cannot be decoded from its own encoding, or the broker never removes the subscriptions.
pub fn run(options: &Options) -> Result<(), String> {
    let count = options.subscriptions as usize;
    let input = options.workload.map(|workload| workload.open(1));
    let filters = of_others(input.as_ref(), count);
    let (mut core, mut placed) = (Core::new(), Steps::default());
    let before = live_bytes();
    // Decode the filters in batches, as a broker does for a client.
    let read = |(number, filter): (usize, Filter)| Ok((number, Filter::from_bytes(&filter.to_bytes())?));
    let mut filters = filters.enumerate().map(read).peekable();
    while filters.peek().is_some() {
        let some: Result<Vec<_>, DecodeError> = filters.by_ref().take(Broker::PREFETCH_BATCH).collect();
        let some = some.map_err(|error| error.to_string())?;
        placed.time(|| core.subscribe_all(some));
    }
    let bytes = live_bytes().saturating_sub(before + placed.bytes());
    let [told, heard] = link_brokers(&mut core, &mut Core::named("publisher"));
    let (placing, forgotten) = (placed.total(), core.disconnect()?);
    println!(
        "| subscriptions | bytes of each | to place all | a batch | longest | to forget all | a piece | longest |"
    );
    println!("| ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: |");
    let (bytes, forgetting) = (bytes / count, forgotten.total());
    println!(
        "| {count} | {bytes} | {placing:.1?} | {} | {forgetting:.1?} | {} |",
        placed.summary(),
        forgotten.summary()
    );
    println!("\n| a broker that publishes comes: told | median | longest | taken in | median | longest |");
    println!("| ---: | ---: | ---: | ---: | ---: | ---: |");
    println!("| {:.1?} | {} | {:.1?} | {} |", told.total(), told.summary(), heard.total(), heard.summary());
    Ok(())
}
