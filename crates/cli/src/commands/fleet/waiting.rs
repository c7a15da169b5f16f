//! `enroute fleet waiting`, and the report of the commands that waited for a retired site.
//!
//! Only the site knows its subscriptions and its position. The report therefore replays the durable events that its
//! invitation lets it receive, from the start of its absence.

use crate::clock::unix_seconds;
use crate::connection::BrokerOption;
use crate::failure::{Context, Failure};
use crate::output::{Output, tell};
use crate::table::{Table, count, counted, printable, span};
use clap::Args;
use enroute_client::consumer::{ConsumerError, Message};
use enroute_client::{Client, Filter, FleetBroker, KEEP_ALIVE_RANGE, Presence, ValueRef};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;

/// The longest wait for the next event of a replay.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_TOPICS: usize = 20;
/// A hub cuts the text of a filter after 512 bytes, at the boundary of a character.
const MAX_WHOLE_FILTER_BYTES: usize = 508;
const CONSEQUENCE: &str = "a replacement gets none of the commands that waited for this site";

/// The most events in the table of `fleet waiting`.
const MAX_ROWS: u64 = 1_000;

#[derive(Args)]
pub(crate) struct Options {
    /// The name, broker id or peer id of the absent site
    #[arg(value_name = "SITE")]
    site: String,
    /// Print one JSON object per event, and all of them
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    broker: BrokerOption,
}

/// The numbers of events for the first topics, and for all others.
#[derive(Default)]
struct Counts {
    by_topic: BTreeMap<String, u64>,
    others: u64,
    /// The reason why the numbers may be too low.
    error: Option<String>,
}

pub(super) fn run(options: &Options) -> Result<(), Failure> {
    options.broker.with_client(async |client| {
        let brokers = client.fleet().await.context("cannot list the brokers")?;
        list(client, find(&brokers, &options.site)?, options.json).await
    })
}

/// The site with this name or id. A retired one counts only if it has no replacement.
fn find<'a>(brokers: &'a [FleetBroker], text: &str) -> Result<&'a FleetBroker, Failure> {
    let is_named = |it: &&FleetBroker| [Some(&*it.name), Some(&*it.id), it.peer_id.as_deref()].contains(&Some(text));
    let (retired, current): (Vec<_>, Vec<_>) =
        brokers.iter().filter(|it| it.hub.is_some()).filter(is_named).partition(|it| it.state == Presence::Retired);
    match (&current[..], &retired[..]) {
        ([site], _) | ([], [site]) => Ok(site),
        ([], []) => Err(Failure::new(format!("the fleet has no site with the name or id '{text}'"))
            .hint("a hub lists a site only after its first connection")),
        _ => {
            Err(Failure::new(format!("several sites are named '{text}'")).hint("give the id from `enroute fleet list`"))
        }
    }
}

async fn list(client: &Client, site: &FleetBroker, json: bool) -> Result<(), Failure> {
    let name = printable(if site.name.is_empty() { &site.id } else { &site.name });
    let Some(absent) = site.absent_seconds else {
        tell(format_args!("{name} is online and fetches its events; `enroute status --at {name}` shows its backlogs"));
        return Ok(());
    };
    let unknown =
        || Failure::new(format!("cannot list the events for {name}, because the hub does not know its topics"));
    let filter = readable(site).ok_or_else(unknown)?;
    let mut output = Output::new();
    let mut table = Table::new(&["id", "topic", "age"]);
    let mut total = 0;
    let mut printed = Ok(());
    let add = |message: &Message| {
        let (id, topic) = (message.id().to_string(), topic_of(message));
        let age = message.age().map(|it| it.as_secs());
        total += 1;
        if json && printed.is_ok() {
            printed = output.json(&json!({ "id": id, "topic": topic, "age_seconds": age }));
        } else if total <= MAX_ROWS {
            table.row([Some(id), topic.map(str::to_owned), age.map(span)].map(|it| it.unwrap_or_else(|| "-".into())));
        }
    };
    // The absence is rounded down.
    let seconds = absent.saturating_add(1);
    let replayed = replay(client, &filter, seconds, &site.id, add).await;
    printed?;
    if !json && !table.is_empty() {
        output.line(table)?;
    }
    output.flush()?;
    let events = counted(total, "durable event was", "durable events were");
    let cut = if total > MAX_ROWS && !json { " (--json lists all)" } else { "" };
    tell(format_args!("{events} published for {name} during its absence of {}{cut}", span(absent)));
    let (notes, error) = earlier_events(client, site, &filter, seconds, total).await;
    notes.into_iter().for_each(tell);
    replayed.err().or(error).map_or(Ok(()), |reason| Err(Failure::new(format!("there may be more: {reason}"))))
}

/// The events that a site's invitation lets it receive, if the hub has the whole filter.
fn readable(site: &FleetBroker) -> Option<Filter> {
    let right = site.invitation.as_ref()?.subscribe.as_deref()?;
    Filter::parse(right).ok().filter(|_| right.len() <= MAX_WHOLE_FILTER_BYTES)
}

fn topic_of(message: &Message) -> Option<&str> {
    message.event().get("topic").and_then(ValueRef::as_str)
}

/// Passes on the events that brokers other than the site have published in the last seconds. The error is the reason why
/// some may be missing.
async fn replay(
    client: &Client,
    filter: &Filter,
    seconds: u64,
    site: &str,
    mut add: impl FnMut(&Message),
) -> Result<(), String> {
    let timed_out = |_| "the replay timed out".to_owned();
    let start = client.consumer(filter.clone()).since(Duration::from_secs(seconds));
    let mut replay = timeout(REPLAY_TIMEOUT, start).await.map_err(timed_out)?.map_err(|error| error.to_string())?;
    let mut result = Ok(());
    while let Some(next) = timeout(REPLAY_TIMEOUT, replay.next_past()).await.map_err(timed_out)? {
        match next {
            Ok(message) if message.id().origin.to_string() == site => {}
            Ok(message) => add(&message),
            Err(ConsumerError::Gap(gap)) if gap.until.origin.to_string() == site => {}
            Err(error) => result = Err(error.to_string()),
        }
    }
    result
}

pub(super) async fn report(client: &Client, site: &FleetBroker) -> String {
    let Some((filter, absent)) = readable(site).zip(site.absent_seconds) else {
        return format!("{CONSEQUENCE}; the hub cannot count them, because it does not know the site's topics");
    };
    // The absence is rounded down.
    let (seconds, shown) = (absent.saturating_add(1), printable(&filter.to_string()));
    let counts = Counts::of(client, &filter, seconds, &site.id).await;
    let (total, error) = (counts.total(), counts.error.clone());
    let events = counted(total, "durable event was", "durable events were");
    let mut lines = vec![format!("{CONSEQUENCE}; {events} published for it during its recorded absence")];
    if total > 0 {
        lines.push(counts.table().to_string());
        lines
            .push(format!("`enroute sub --since` can replay them: they match {shown}, and are at most {seconds}s old"));
    }
    let (note, later_error) = earlier_events(client, site, &filter, seconds, total).await;
    lines.extend(note);
    lines.extend(error.or(later_error).map(|reason| format!("warning: there may be more: {reason}")));
    lines.join("\n")
}

/// A note on the events from before the recorded absence that the site may also lack, and the error of their replay.
async fn earlier_events(
    client: &Client,
    site: &FleetBroker,
    filter: &Filter,
    seconds: u64,
    known: u64,
) -> (Option<String>, Option<String>) {
    let uptime = client.status_report().await.ok().and_then(|it| it.resources).map_or(0, |it| it.uptime_seconds);
    let (longest, reason) = longest_absence(site, seconds, uptime, unix_seconds());
    if longest <= seconds {
        return (None, None);
    }
    let wider = Counts::of(client, filter, longest, &site.id).await;
    let note = wider.total().checked_sub(known).filter(|more| *more > 0).map(|more| {
        let more = counted(more, "earlier event", "earlier events");
        format!("it may also have missed {more}, at most {longest}s old, because {reason}")
    });
    (note, wider.error)
}

/// The seconds for which a site may really have been absent, and the reason why that can exceed the recorded time.
fn longest_absence(site: &FleetBroker, recorded: u64, hub_uptime: u64, now: u64) -> (u64, &'static str) {
    // A hub notices a dead link only after three missed heartbeats.
    let unnoticed = if site.is_drained { 0 } else { 3 * KEEP_ALIVE_RANGE.end().as_secs() };
    let running = recorded.saturating_add(unnoticed);
    // An absence counts only running time, whereas the ages of events include a hub's downtime.
    let last_report = site.backlog_at.or_else(|| site.invitation.as_ref().map(|it| it.issued_at));
    match last_report.map(|at| now.saturating_sub(at).saturating_add(1)) {
        Some(since) if hub_uptime <= running && since > running => (since, "this hub was not running all the time"),
        _ => (running, "a hub notices a dead link late"),
    }
}

impl Counts {
    /// Counts the events that brokers other than the site have published in the last seconds.
    async fn of(client: &Client, filter: &Filter, seconds: u64, site: &str) -> Counts {
        let mut counts = Counts::default();
        let result = replay(client, filter, seconds, site, |message| counts.add(topic_of(message))).await;
        Counts { error: result.err(), ..counts }
    }

    fn total(&self) -> u64 {
        self.by_topic.values().sum::<u64>() + self.others
    }

    fn add(&mut self, topic: Option<&str>) {
        match topic.filter(|topic| self.by_topic.len() < MAX_TOPICS || self.by_topic.contains_key(*topic)) {
            Some(topic) => *self.by_topic.entry(topic.to_owned()).or_default() += 1,
            None => self.others += 1,
        }
    }

    fn table(self) -> Table {
        let mut table = Table::new(&["topic", "events"]);
        let others = (self.others > 0).then(|| ("(other)".to_owned(), self.others));
        for (topic, events) in self.by_topic.into_iter().chain(others) {
            table.row([topic, count(events)]);
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hub_that_started_during_the_absence_counts_from_the_last_report() {
        let mut site = FleetBroker::default();
        site.backlog_at = Some(1_000);
        for (is_drained, uptime, longest) in [(true, 500, 60), (false, 500, 240), (true, 9, 4_001), (false, 9, 4_001)] {
            site.is_drained = is_drained;
            assert_eq!(longest_absence(&site, 60, uptime, 5_000).0, longest, "{is_drained} {uptime}");
        }
    }
}
