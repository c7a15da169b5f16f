//! Measures what it takes a broker's core to place many subscriptions of one client, and to forget them again.
//!
//! What counts is the processor time of the thread, and the bytes in use.

use crate::allocation::live_bytes;
use crate::forward::input::of_others;
use crate::steps::{Core, Steps, meet};
use crate::workload::Workload;
use enroute_broker::{Broker, ClientId, Input};
use enroute_filter::{DecodeError, Filter};

/// What to measure.
#[derive(clap::Args)]
pub struct Options {
    /// The subscriptions: those of a workload, or else those of others that `forward` places
    #[arg(long, value_enum)]
    workload: Option<Workload>,
    /// How many subscriptions
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1..))]
    subscriptions: u32,
}

/// Measures, and prints the table.
///
/// # Errors
/// If a filter cannot be read from its own bytes, or the broker forgets none.
pub fn run(options: &Options) -> Result<(), String> {
    let count = options.subscriptions as usize;
    let input = options.workload.map(|workload| workload.open(1));
    let filters = of_others(input.as_ref(), count);
    let (mut core, mut placed) = (Core::new(), Steps::default());
    let before = live_bytes();
    // Read from bytes, and some at a time, as they come from clients.
    let read = |(number, filter): (usize, Filter)| Ok((number, Filter::from_bytes(&filter.to_bytes())?));
    let mut filters = filters.enumerate().map(read).peekable();
    while filters.peek().is_some() {
        let some: Result<Vec<_>, DecodeError> = filters.by_ref().take(Broker::EXPECTED).collect();
        let some = some.map_err(|error| error.to_string())?;
        placed.time(|| core.subscribe_all(some));
    }
    let bytes = live_bytes().saturating_sub(before + placed.bytes());
    let [told, heard] = meet(&mut core, &mut Core::named("publisher"));
    let (placing, mut forgotten) = (placed.total(), Steps::default());
    forgotten.time(|| core.handle(Input::ClientDisconnected { client: ClientId(1) }));
    while core.has_subscriptions() {
        core.sleep()?;
        forgotten.time(|| core.handle(Input::Timer));
    }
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
