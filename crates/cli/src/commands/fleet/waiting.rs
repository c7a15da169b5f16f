//! Reports the commands that waited for a retired site.
//!
//! Only the site knows its subscriptions and its position. The report therefore replays the durable events that its
//! invitation lets it receive, from the start of its absence.

use crate::clock::unix_seconds;
use crate::table::{Table, count, counted, printable};
use enroute_client::consumer::ConsumerError;
use enroute_client::{Client, Filter, FleetBroker, KEEP_ALIVE_RANGE, ValueRef};
use std::collections::BTreeMap;
use std::time::Duration;

const REPLAY_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_TOPICS: usize = 20;
/// A hub cuts the text of a filter after 512 bytes, at the boundary of a character.
const MAX_WHOLE_FILTER_BYTES: usize = 508;
const CONSEQUENCE: &str = "a replacement gets none of the commands that waited for this site";

/// The numbers of events for the first topics, and for all others.
#[derive(Default)]
struct Counts {
    by_topic: BTreeMap<String, u64>,
    others: u64,
    /// The reason why the numbers may be too low.
    error: Option<String>,
}

pub(super) async fn report(client: &Client, site: &FleetBroker) -> String {
    let right = site.invitation.as_ref().and_then(|invitation| invitation.subscribe.as_deref());
    let filter = right.filter(|text| text.len() <= MAX_WHOLE_FILTER_BYTES).and_then(|text| Filter::parse(text).ok());
    let Some((filter, absent)) = filter.zip(site.absent_seconds) else {
        return format!("{CONSEQUENCE}; the hub cannot count them, because it does not know the site's topics");
    };
    // The absence is rounded down.
    let (seconds, shown) = (absent.saturating_add(1), printable(&filter.to_string()));
    let counts = Counts::of(client, &filter, seconds, &site.id).await;
    let (total, mut error) = (counts.total(), counts.error.clone());
    let events = counted(total, "durable event was", "durable events were");
    let mut lines = vec![format!("{CONSEQUENCE}; {events} published for it during its recorded absence")];
    if total > 0 {
        lines.push(counts.table().to_string());
        lines
            .push(format!("`enroute sub --since` can replay them: they match {shown}, and are at most {seconds}s old"));
    }
    let uptime = client.status_report().await.ok().and_then(|it| it.resources).map_or(0, |it| it.uptime_seconds);
    let (longest, reason) = longest_absence(site, seconds, uptime, unix_seconds());
    if longest > seconds {
        let wider = Counts::of(client, &filter, longest, &site.id).await;
        if wider.total() > total {
            let more = counted(wider.total() - total, "earlier event", "earlier events");
            lines.push(format!("it may also have missed {more}, at most {longest}s old, because {reason}"));
        }
        error = error.or(wider.error);
    }
    lines.extend(error.map(|reason| format!("warning: there may be more: {reason}")));
    lines.join("\n")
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
        let replay = counts.replay(client, filter.clone(), Duration::from_secs(seconds), site);
        let result = tokio::time::timeout(REPLAY_TIMEOUT, replay).await;
        Counts { error: result.map_or_else(|_| Some("the replay timed out".to_owned()), Result::err), ..counts }
    }

    fn total(&self) -> u64 {
        self.by_topic.values().sum::<u64>() + self.others
    }

    async fn replay(&mut self, client: &Client, filter: Filter, age: Duration, site: &str) -> Result<(), String> {
        let mut replay = client.consumer(filter).since(age).await.map_err(|error| error.to_string())?;
        let mut result = Ok(());
        while let Some(next) = replay.next_past().await {
            match next {
                Ok(message) if message.id().origin.to_string() == site => {}
                Ok(message) => self.add(message.event().get("topic").and_then(ValueRef::as_str)),
                Err(ConsumerError::Gap(gap)) if gap.until.origin.to_string() == site => {}
                Err(error) => result = Err(error.to_string()),
            }
        }
        result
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
