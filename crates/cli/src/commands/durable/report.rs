//! The output of `durable list` and `durable show`.

use crate::failure::{Context, Failure};
use crate::output::{Output, tell};
use crate::table::{Table, count, counted, printable, span};
use enroute_client::{Client, DurableInfo, DurableListing};
use serde::Serialize;
use std::time::Duration;

/// A subscription in JSON.
#[derive(Serialize)]
struct Entry<'a> {
    #[serde(flatten)]
    info: &'a DurableInfo,
    broker_name: Option<&'a str>,
}

/// The JSON of `durable list`.
#[derive(Serialize)]
struct List<'a> {
    subscriptions: &'a [Entry<'a>],
    /// The brokers whose subscriptions may be missing from the list.
    errors: &'a [BrokerError],
}

#[derive(Serialize)]
struct BrokerError {
    broker: String,
    error: String,
}

impl Entry<'_> {
    fn home(&self) -> String {
        match self.broker_name {
            Some(name) => format!("{} ({})", printable(name), self.info.broker),
            None => self.info.broker.clone(),
        }
    }
}

pub(super) async fn list(client: &Client, local: bool, json: bool) -> Result<(), Failure> {
    let listings = match local {
        true => vec![client.list_durable().await],
        false => client.list_durable_in_network().await.context("cannot list durable subscriptions")?,
    };
    let mut entries: Vec<_> = listings.iter().flat_map(entries).collect();
    entries.sort_by_key(|entry| (&entry.info.name, &entry.info.broker));
    let error = |listing: &DurableListing| {
        Some(BrokerError { broker: listing.broker.to_string(), error: listing.error.as_ref()?.to_string() })
    };
    let errors: Vec<_> = listings.iter().filter_map(error).collect();

    let mut output = Output::new();
    match json {
        true => output.json(&List { subscriptions: &entries, errors: &errors })?,
        false => output.line(table(&entries, &client.broker().to_string()))?,
    }
    output.flush()?;
    for homes in entries.chunk_by(|one, next| one.info.name == next.info.name).filter(|homes| homes.len() > 1) {
        let (name, brokers) = (printable(&homes[0].info.name), homes.iter().map(Entry::home).collect::<Vec<_>>());
        tell(format_args!(
            "warning: '{name}' has {} homes, and each stores its events: {}. Drain one, and remove it there with \
             `enroute durable delete --here`",
            brokers.len(),
            brokers.join(", ")
        ));
    }
    if !local && listings.len() == 1 && client.status().await.is_ok_and(|status| status.broker.uplink.is_some()) {
        tell("this is a leaf broker, which manages only its own subscriptions; ask a core broker for the network's");
    }
    if errors.is_empty() {
        return Ok(());
    }
    let lines: Vec<_> = errors.iter().map(|it| format!("  broker {}: {}", it.broker, it.error)).collect();
    let brokers = counted(errors.len() as u64, "broker", "brokers");
    let failure = Failure::new(format!("the list is incomplete for {brokers}")).showing(lines.join("\n"));
    Err(if local { failure } else { failure.hint("--local lists only the connected broker") })
}

fn entries(listing: &DurableListing) -> impl Iterator<Item = Entry<'_>> {
    listing.subscriptions.iter().map(|info| Entry { info, broker_name: listing.broker_name.as_deref() })
}

/// The column of homes appears only if some subscription is stored at another broker than `own`.
fn table(entries: &[Entry<'_>], own: &str) -> Table {
    let shows_homes = entries.iter().any(|entry| entry.info.broker != own);
    let mut columns =
        vec!["name", "waiting", "oldest", "consumers", "in flight", "retrying", "acked/min", "dead letters"];
    columns.extend(shows_homes.then_some("home"));
    columns.push("filter");
    let mut table = Table::new(&columns);
    for entry in entries {
        let info = entry.info;
        let mut row =
            vec![printable(&info.name), count(info.waiting), info.oldest_seconds.map_or("-".to_owned(), span)];
        row.extend(
            [info.consumers, info.in_flight, info.retrying, info.acked_per_minute, info.dead_letters].map(count),
        );
        row.extend(shows_homes.then(|| entry.home()));
        row.push(describe_filter(info));
        table.row(row);
    }
    table
}

pub(super) fn show(info: &DurableInfo, broker_name: Option<&str>, json: bool) -> Result<(), Failure> {
    let (entry, mut output) = (Entry { info, broker_name }, Output::new());
    if json {
        output.json(&entry)?;
        return output.flush();
    }
    let (backoff, max_backoff) = (Duration::from_millis(info.backoff_ms), Duration::from_millis(info.max_backoff_ms));
    let unless_zero = |number: u64| (number > 0).then(|| count(number));
    let rows = [
        ("name", Some(printable(&info.name))),
        ("home", Some(entry.home())),
        ("filter", Some(describe_filter(info))),
        ("key", info.key.as_deref().map(printable)),
        ("max attempts", Some(info.max_attempts.to_string())),
        ("backoff", Some(format!("{backoff:?}, doubling up to {max_backoff:?}"))),
        ("waiting", Some(count(info.waiting))),
        ("backfilling", info.is_backfilling.then(|| "older events are still being fetched".to_owned())),
        ("oldest", info.oldest_seconds.map(span)),
        ("consumers", Some(count(info.consumers))),
        ("in flight", unless_zero(info.in_flight)),
        ("stalled for", info.stalled_seconds.map(span)),
        ("retrying", unless_zero(info.retrying)),
        ("acked/min", unless_zero(info.acked_per_minute)),
        ("dead letters", unless_zero(info.dead_letters)),
        ("evicted", unless_zero(info.evicted)),
        ("gaps", unless_zero(info.gaps)),
    ];
    for (label, value) in rows {
        if let Some(value) = value {
            output.line(format_args!("{label:<14}{value}"))?;
        }
    }
    output.flush()
}

fn describe_filter(info: &DurableInfo) -> String {
    let set = info.filters.map(|filters| format!("a set of {} within ", counted(filters, "filter", "filters")));
    set.unwrap_or_default() + &printable(&info.filter)
}
