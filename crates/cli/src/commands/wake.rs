//! `enroute wait-uploaded` and `enroute sync`, which wait until a leaf can be switched off.

use crate::connection::BrokerOption;
use crate::failure::Failure;
use crate::output::print;
use crate::table::counted;
use crate::values;
use clap::Args;
use enroute_client::Synced;
use std::time::Duration;

const NOT_UPLOADED: &str = "the upload is not confirmed";
const NOT_SYNCED: &str = "the leaf is not in sync with its hubs";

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

pub(crate) fn wait_uploaded(options: &Options) -> Result<(), Failure> {
    #[cfg(feature = "gateway")]
    if let Some(site) = options.site.site(&options.broker)? {
        return call_site(&site, "wait-uploaded", options.timeout, NOT_UPLOADED).map(drop);
    }
    options.broker.with_client(async |client| {
        client.wait_uploaded(options.timeout).await.map_err(|error| Failure::new(NOT_UPLOADED).because(&error))
    })
}

pub(crate) fn sync(options: &Options) -> Result<(), Failure> {
    #[cfg(feature = "gateway")]
    if let Some(site) = options.site.site(&options.broker)? {
        let body = call_site(&site, "sync", options.timeout, NOT_SYNCED)?;
        return print_synced(serde_json::from_str(&body).map_err(|error| Failure::new(NOT_SYNCED).because(&error))?);
    }
    options.broker.with_client(async |client| {
        print_synced(client.sync(options.timeout).await.map_err(|error| Failure::new(NOT_SYNCED).because(&error))?)
    })
}

fn print_synced(Synced { waiting, delayed_sources }: Synced) -> Result<(), Failure> {
    let waiting = counted(waiting, "event waits", "events wait");
    match delayed_sources {
        0 => print(format_args!("in sync: {waiting} for a consumer")),
        absent => {
            let absent = counted(absent, "absent broker", "absent brokers");
            print(format_args!("in sync: {waiting} for a consumer, and {absent} may have more"))
        }
    }
}

/// Repeats a request of the site's gateway until the timeout, and returns the body of its success.
#[cfg(feature = "gateway")]
fn call_site(site: &super::site::Site<'_>, path: &str, timeout: Duration, failure: &str) -> Result<String, Failure> {
    /// The gateway's limit for one request.
    const MAX_WAIT: Duration = Duration::from_secs(60);
    let mut remaining = timeout;
    loop {
        let wait = remaining.min(MAX_WAIT);
        remaining -= wait;
        match site.ask(&format!("POST /v1/{path}?timeout={}ms", wait.as_millis()), wait)? {
            Ok(body) => return Ok(body),
            Err(problem) if matches!(&*problem.kind, "not_uploaded" | "not_synced") && !remaining.is_zero() => {}
            Err(problem) => return Err(Failure::new(failure).because(&std::io::Error::other(problem.detail))),
        }
    }
}
