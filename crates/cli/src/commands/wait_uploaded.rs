//! `enroute wait-uploaded`: waits until the hubs have stored a leaf's durable events.

use crate::connection::BrokerOption;
use crate::failure::Failure;
use crate::values;
use clap::Args;
use std::time::Duration;

const FAILURE: &str = "the upload is not confirmed";

#[derive(Args)]
pub(crate) struct Options {
    #[command(flatten)]
    broker: BrokerOption,
    #[cfg(feature = "gateway")]
    #[command(flatten)]
    site: super::site::SiteOptions,
    /// Exit with 1 after this time, and name what the leaf was waiting for
    #[arg(long, value_name = "DURATION", value_parser = values::duration, default_value = "30s")]
    timeout: Duration,
}

pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    #[cfg(feature = "gateway")]
    if let Some(site) = options.site.site(&options.broker)? {
        return wait_at_site(&site, options.timeout);
    }
    options.broker.with_client(async |client| {
        client.wait_uploaded(options.timeout).await.map_err(|error| Failure::new(FAILURE).because(&error))
    })
}

#[cfg(feature = "gateway")]
fn wait_at_site(site: &super::site::Site<'_>, timeout: Duration) -> Result<(), Failure> {
    /// The gateway's limit for one request.
    const MAX_WAIT: Duration = Duration::from_secs(60);
    let mut remaining = timeout;
    loop {
        let wait = remaining.min(MAX_WAIT);
        remaining -= wait;
        match site.ask(&format!("POST /v1/wait-uploaded?timeout={}ms", wait.as_millis()), wait)? {
            Ok(_) => return Ok(()),
            Err(problem) if problem.kind == "not_uploaded" && !remaining.is_zero() => {}
            Err(problem) => return Err(Failure::new(FAILURE).because(&std::io::Error::other(problem.detail))),
        }
    }
}
