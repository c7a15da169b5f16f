//! `enroute advertise`: hold an advertisement.

use crate::connection::{BrokerOption, advertise_all, report_notices};
use crate::failure::Failure;
use crate::filter_text::Parameters;
use crate::runtime::{Interrupts, current_thread};
use clap::Args;
use enroute_filter::Filter;

#[derive(Args)]
pub(crate) struct Options {
    /// A filter that matches the events to be published. With several, an event must match one
    #[arg(value_name = "FILTER", required = true)]
    filters: Vec<String>,
    #[command(flatten)]
    parameters: Parameters,
    #[command(flatten)]
    broker: BrokerOption,
}

/// Holds the advertisements until interrupted, because they end with the session. Meanwhile the broker knows the
/// matching subscriptions, so a new publisher need not wait for them.
pub(crate) fn run(options: Options) -> Result<(), Failure> {
    let filters = options.parameters.parse_all(&options.filters)?;
    current_thread(async {
        match Interrupts::new()?.interruptible(hold(&options.broker, filters)).await {
            // The broker withdraws the advertisements when the connection closes.
            Err(Failure::Interrupted) => Ok(()),
            other => other,
        }
    })
}

/// Advertises the filters. Returns only on an error.
async fn hold(broker: &BrokerOption, filters: Vec<Filter>) -> Result<(), Failure> {
    let client = broker.connect_persistent().await?;
    advertise_all(&client, filters).await?;
    report_notices(&client).await;
    Err(Failure::new("the session with the broker has ended"))
}
