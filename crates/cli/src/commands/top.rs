//! `enroute top`: a live view of a broker's problems and its slowest and busiest clients and links.

use super::status::{
    Names, client_address, devices_summary, durable_table, health, is_hidden, no_status, replicas_table, resource_usage,
};
use crate::connection::BrokerOption;
use crate::failure::Failure;
use crate::output::{Output, reader_gone};
use crate::runtime::{Interrupts, current_thread};
use crate::table::{Table, count};
use clap::Args;
use enroute_client::{Client, ClientStatus, LinkQueueStatus, NodeStatus, Resources, StatusReport};
use enroute_types::GroupStatus;
use enroute_types::diagnostics::is_internal_group;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, interval};

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The rows per table on a terminal, chosen so that all tables fit a small window.
const MAX_ROWS: usize = 7;

#[derive(Args)]
pub(crate) struct Options {
    #[command(flatten)]
    broker: BrokerOption,
    /// Measure for one second, print every row and exit. This is the default if the output is not a terminal
    #[arg(long)]
    once: bool,
    /// Also show internal clients and groups
    #[arg(long)]
    details: bool,
}

pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    current_thread(async {
        let mut interrupts = Interrupts::new()?;
        let client = interrupts.interruptible(options.broker.connect()).await?;
        tokio::select! {
            result = watch(&client, options) => result,
            () = interrupts.next() => Ok(()),
            () = reader_gone() => Err(Failure::BrokenPipe),
        }
    })
}

async fn watch(client: &Client, options: &Options) -> Result<(), Failure> {
    let mut output = Output::new();
    let once = options.once || !output.is_terminal();
    let mut pause = interval(REFRESH_INTERVAL);
    pause.tick().await;
    let (mut before, mut then) = (client.status_report().await.map_err(no_status)?, Instant::now());
    loop {
        pause.tick().await;
        let (report, now) = (client.status_report().await.map_err(no_status)?, Instant::now());
        let seconds = now.duration_since(then).as_secs_f64();
        let rates =
            Rates { before: &before.status, resources_before: before.resources, seconds, details: options.details };
        if once {
            output.line(rates.render(&report, usize::MAX))?;
            return output.flush();
        }
        output.redraw(&rates.render(&report, MAX_ROWS))?;
        (before, then) = (report, now);
    }
}

/// Computes rates from two status samples.
struct Rates<'a> {
    before: &'a NodeStatus,
    resources_before: Option<Resources>,
    /// The time since `before` was sampled.
    seconds: f64,
    /// Whether internal clients and groups are listed.
    details: bool,
}

/// A row's sort key (drop rate, queue length, throughput; largest first) and its cells.
type Ranked = ([f64; 3], Vec<String>);

impl Rates<'_> {
    fn of(&self, now: u64, before: u64) -> f64 {
        now.saturating_sub(before) as f64 / self.seconds
    }

    /// Returns the line about CPU, memory and disk with a line break before it, or nothing if a report lacks them.
    fn resources(&self, report: &StatusReport) -> String {
        let Some((now, before)) = report.resources.zip(self.resources_before) else { return String::new() };
        let usage = resource_usage(&now, Some((&before, self.seconds)));
        let parts: Vec<String> = usage.iter().map(|(label, value)| format!("{label}: {value}")).collect();
        format!("\n{}", parts.join("; "))
    }

    fn render(&self, report: &StatusReport, rows: usize) -> String {
        let status = &report.status;
        let names = Names::of(report);
        let (now, before) = (&status.broker.counters, &self.before.broker.counters);
        let published = format_rate(self.of(now.published, before.published));
        let delivered = format_rate(self.of(now.delivered, before.delivered));
        let forwarded = format_rate(self.of(now.forwarded, before.forwarded));
        let heading = ["client", "delivered/s", "dropped/s", "queued", "name", "address"];
        let clients = ranked_section("clients", &heading, self.clients(report), rows);
        let heading = ["neighbour", "out/s", "in/s", "dropped/s", "queued"];
        let links = ranked_section("links", &heading, self.links(&status.link_queues, &names), rows);
        let mut shown = report.health.clone();
        let more = shown.problems.drain((rows / 2).min(shown.problems.len())..).len();
        let mut health = health(&shown, &names);
        if more > 0 {
            health += &format!("\n  and {more} more (`enroute status` shows all)");
        }
        let mqtt = report.mqtt.as_ref().map(|mqtt| format!("\nMQTT: {}", devices_summary(mqtt))).unwrap_or_default();
        let resources = self.resources(report);
        let mut text = format!(
            "{health}{resources}\nevents/s: {published} published, {delivered} delivered, {forwarded} forwarded{mqtt}\n\n\
             {clients}\n\n{links}"
        );
        if let Some(set) = &report.replicas {
            text += &format!("\n\n{}", section("replicas", replicas_table(set), rows));
        }
        let groups = self.groups(&status.broker.groups);
        if !groups.is_empty() {
            let heading = ["group", "acked/s", "members", "in flight", "queued"];
            text += &format!("\n\n{}", ranked_section("groups", &heading, groups, rows));
        }
        let durable = durable_table(report);
        if !durable.is_empty() {
            text += &format!("\n\n{}", section("durable subscriptions", durable, rows));
        }
        text
    }

    fn clients(&self, report: &StatusReport) -> Vec<Ranked> {
        let before: BTreeMap<u64, &ClientStatus> = self.before.clients.iter().map(|it| (it.client, it)).collect();
        let row = |client: &ClientStatus| {
            let (delivered, dropped) =
                before.get(&client.client).map_or((client.delivered, client.dropped), |it| (it.delivered, it.dropped));
            let (busy, slow) = (self.of(client.delivered, delivered), self.of(client.dropped, dropped));
            let (number, name) = (client.client.to_string(), client.name().to_owned());
            let rank = [slow, client.waiting as f64, busy];
            let address = client_address(report, client);
            (rank, vec![number, format_rate(busy), format_rate(slow), count(client.waiting), name, address])
        };
        report.status.clients.iter().filter(|client| self.details || !is_hidden(client)).map(row).collect()
    }

    /// Returns the rows of the groups that have members at this broker.
    fn groups(&self, groups: &[GroupStatus]) -> Vec<Ranked> {
        let before: BTreeMap<&str, u64> = self.before.broker.groups.iter().map(|it| (&*it.name, it.done)).collect();
        let row = |group: &GroupStatus| {
            let done = self.of(group.done, before.get(&*group.name).copied().unwrap_or(group.done));
            let numbers = [group.members, group.in_hand, group.waiting].map(count);
            let row = [group.name.clone(), format_rate(done)].into_iter().chain(numbers).collect();
            ([0.0, group.waiting as f64, done], row)
        };
        groups.iter().filter(|group| self.details || !is_internal_group(&group.name)).map(row).collect()
    }

    fn links(&self, links: &[LinkQueueStatus], names: &Names<'_>) -> Vec<Ranked> {
        let before: BTreeMap<u64, &LinkQueueStatus> = self.before.link_queues.iter().map(|it| (it.link, it)).collect();
        let row = |link: &LinkQueueStatus| {
            let then = before.get(&link.link).copied().unwrap_or(link);
            let out = self.of(link.events_sent, then.events_sent);
            let back = self.of(link.events_received, then.events_received);
            let slow = self.of(link.events_dropped, then.events_dropped);
            let name = names.label(&link.neighbour);
            let rank = [slow, link.events_waiting as f64, out + back];
            (rank, vec![name, format_rate(out), format_rate(back), format_rate(slow), count(link.events_waiting)])
        };
        links.iter().map(row).collect()
    }
}

/// Renders the highest-ranked rows.
fn ranked_section(name: &str, heading: &[&str], mut ranked: Vec<Ranked>, rows: usize) -> String {
    ranked.sort_by(|(rank, _), (other, _)| other.partial_cmp(rank).unwrap_or(Ordering::Equal));
    let mut table = Table::new(heading);
    for (_, row) in ranked {
        table.row(row);
    }
    section(name, table, rows)
}

/// Renders the first rows of a table.
fn section(name: &str, mut table: Table, rows: usize) -> String {
    match table.truncate(rows) {
        0 => format!("{name}\n{table}"),
        more => format!("{name}, {} more\n{table}", count(more as u64)),
    }
}

/// Formats a rate, with one decimal if it is below 10.
fn format_rate(rate: f64) -> String {
    if rate > 0.0 && rate < 9.95 { format!("{rate:.1}") } else { count(rate.round() as u64) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_ranked_by_drops_then_queue_then_rate() {
        let client = |client, delivered, dropped, waiting| ClientStatus {
            client,
            delivered,
            dropped,
            waiting,
            software: "it".into(),
            ..ClientStatus::default()
        };
        let status = |clients| NodeStatus { clients, ..NodeStatus::default() };
        let before = status(vec![client(1, 10, 5, 0), client(2, 10, 0, 0), client(3, 0, 0, 0), client(4, 0, 0, 0)]);
        let now = status(vec![client(1, 10, 5, 0), client(2, 2_010, 0, 0), client(3, 5, 50, 0), client(4, 0, 0, 64)]);
        let text =
            Rates { before: &before, resources_before: None, seconds: 2.0, details: false }.render(&now.into(), 3);
        let expected = "
clients, 1 more
  client  delivered/s  dropped/s  queued  name  address
       3          2.5         25       0  it    in-process
       4            0          0      64  it    in-process
       2        1,000          0       0  it    in-process
";
        assert!(text.contains(expected), "{text}");
    }
}
