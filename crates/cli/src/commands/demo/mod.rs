//! `enroute demo`: routes a real data set through a network in one process, and verifies the result.
//!
//! Six core brokers and two leaves are linked over loopback TCP. Six clients subscribe, and three airports publish a
//! month of flights and weather, one of them at a leaf. At the end, the deliveries are compared with a direct scan, and
//! the traffic on each link with what shortest paths require.

mod expected;
mod network;
mod replay;
mod report;
mod scenario;

use crate::failure::Failure;
use crate::output::tell;
use crate::runtime::{Interrupts, multi_thread};
use crate::values;
use clap::Args;
use network::Network;

#[derive(Args)]
pub(crate) struct Options {
    /// Replay at this multiple of real time, using the timestamps of the events [default: as fast as possible]
    #[arg(long, value_name = "TIMES", value_parser = values::positive)]
    speed: Option<f64>,
}

pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    multi_thread(async { Interrupts::new()?.interruptible(demonstrate(options)).await })
}

async fn demonstrate(options: &Options) -> Result<(), Failure> {
    let entries = scenario::stream()?;
    let filters = scenario::filters()?;
    let network = Network::start().await?;
    let (core, leaves) = (scenario::CORE, scenario::BROKERS.len() - scenario::CORE);
    let links = scenario::LINKS.len();
    tell(format_args!("started {core} core brokers and {leaves} leaves, with {links} links over loopback TCP"));

    let replayed = replay::replay(&network, &entries, &filters, options.speed).await?;

    let Some(routes) = network.routes().await? else {
        return Err(Failure::new("a link between the brokers went down during the demo"));
    };
    let traffic = network.traffic().await?;
    network.shut_down().await;
    if !expected::are_shortest(&routes) {
        return Err(Failure::new("the brokers' routes are not the shortest paths"));
    }
    let expected = expected::expect(&entries, &filters, &routes);
    report::print(&report::Outcome { replayed, traffic }, &expected)
}
