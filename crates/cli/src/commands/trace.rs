//! `enroute trace`: shows which subscriptions and brokers would receive an event, and why the others would not.

use super::status::Names;
use crate::connection::BrokerOption;
use crate::event_text::{EventOptions, read_message, warn_of_timestamp_arithmetic};
use crate::failure::Failure;
use crate::input::json_argument;
use crate::output::Output;
use crate::table::{Table, count, counted, printable, span};
use clap::Args;
use enroute_client::conversion::topics::{NO_LEVELS, lacks_levels};
use enroute_client::{BrokerTrace, Client, NodeStatus, Refusal, StatusReport, SubscriptionTrace, Trace, Verdict};
use enroute_filter::{Event, Filter, Hint};
use enroute_types::diagnostics::{is_internal_client, is_internal_filter};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// A trace can list thousands of filters, and those with the same mistake would bury the tables under hints.
const MAX_HINTS: usize = 20;
/// The most absent sites that the summary names.
const MAX_ABSENT: usize = 10;
/// The most filters that are checked for hints.
const MAX_CHECKED_FILTERS: usize = 1_000;

#[derive(Args)]
pub(crate) struct Options {
    /// The event as a JSON object, such as '{"dest":"SFO","dep_delay":75}', a file, or - for standard input
    #[arg(value_name = "EVENT", allow_negative_numbers = true)]
    event: String,
    #[command(flatten)]
    reading: EventOptions,
    /// Trace a message to this MQTT topic. EVENT is then its payload, which may be any text, such as 21.5
    #[arg(long, value_name = "TOPIC", conflicts_with_all = ["times", "strict", "document"])]
    topic: Option<String>,
    /// Read the event as a whole document, as `pub --document` does
    #[arg(long)]
    document: bool,
    #[command(flatten)]
    broker: BrokerOption,
    /// Also show internal subscriptions and filters
    #[arg(long, conflicts_with = "json")]
    details: bool,
    /// Print the full result as one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Answer<'a> {
    #[serde(flatten)]
    trace: &'a Trace,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    hints: Vec<Hint>,
    /// The missing right to publish the event, which leaves the trace incomplete.
    #[serde(skip_serializing_if = "Option::is_none")]
    denial: Option<String>,
}

pub(crate) fn run(options: Options) -> Result<(), Failure> {
    let event = match &options.topic {
        Some(topic) => read_message(topic, &options.event)?,
        None => options.reading.read_as(&json_argument(&options.event, "event")?, options.document)?,
    };
    if lacks_levels(&event) {
        crate::output::tell(format_args!("warning: {NO_LEVELS}; use --topic, which sets both"));
    }
    options.broker.with_client(async |client| print(client, event, options.json, options.details).await)
}

async fn print(client: &Client, event: Event, json: bool, details: bool) -> Result<(), Failure> {
    let failed = |error| Failure::new("cannot trace the event").because(&error);
    let (mut trace, denial) = client.trace_with_denial(event.clone()).await.map_err(failed)?;
    for text in conditions(&trace) {
        if Filter::parse(text).is_ok_and(|filter| warn_of_timestamp_arithmetic(&filter, &event)) {
            break;
        }
    }
    let hints = hints(&trace, &event);
    let mut output = Output::new();
    if json {
        if denial.is_some() {
            crate::output::tell(format_args!("warning: {}", incompleteness(denial.as_ref())));
        }
        output.json(&Answer { trace: &trace, hints, denial: denial.map(|denial| denial.to_string()) })?;
    } else {
        let report = client.status_report().await.map_err(failed)?;
        if !details {
            hide_internals(&mut trace, &report.status);
        }
        output.line(render(&trace, denial.as_ref(), &report))?;
        for (index, hint) in hints.iter().enumerate() {
            output.line(format_args!(
                "{}hint: {}",
                if index == 0 { "\n" } else { "" },
                printable(&hint.to_string())
            ))?;
        }
    }
    output.flush()
}

/// Removes Enroute's own subscriptions and filters. Every broker keeps its verdict.
fn hide_internals(trace: &mut Trace, status: &NodeStatus) {
    let has_internal_filter = |verdict: &Verdict| verdict.filter.as_deref().is_some_and(is_internal_filter);
    let clients: BTreeMap<_, _> = status.clients.iter().map(|client| (client.client, client)).collect();
    trace.subscriptions.retain(|subscription| match clients.get(&subscription.client) {
        Some(client) => !is_internal_client(&client.peer_id, &client.software),
        // A leaf subscribes to retained messages without a client.
        None => !has_internal_filter(&subscription.verdict),
    });
    for BrokerTrace { verdict, .. } in trace.brokers.iter_mut().chain(&mut trace.leaves).chain(&mut trace.parent) {
        if has_internal_filter(verdict) {
            verdict.filter = verdict.wants.then(|| "(internal)".to_owned());
            verdict.fails.clear();
        }
    }
}

/// Returns the distinct filters of a trace, those that do not match first. The broker truncates long filters, so these
/// are represented by their failed conditions.
fn conditions(trace: &Trace) -> impl Iterator<Item = &String> {
    let brokers = trace.brokers.iter().chain(&trace.leaves).chain(&trace.parent).map(|broker| &broker.verdict);
    let verdicts = trace.subscriptions.iter().map(|subscription| &subscription.verdict).chain(brokers);
    let (wanting, others): (Vec<_>, Vec<_>) = verdicts.partition(|verdict| verdict.wants);
    let texts = others.into_iter().chain(wanting).flat_map(|verdict| match &verdict.filter {
        Some(filter) if !filter.ends_with('…') => std::slice::from_ref(filter),
        _ => &verdict.fails[..],
    });
    let mut seen = BTreeSet::new();
    texts.filter(move |text| seen.insert(*text)).take(MAX_CHECKED_FILTERS)
}

/// Checks the filters that match too, because `after IS NULL` is true for an object.
fn hints(trace: &Trace, event: &Event) -> Vec<Hint> {
    let mut seen = BTreeSet::new();
    let hints = conditions(trace).flat_map(|text| Hint::find(text, [], event));
    hints.filter(|hint| seen.insert(hint.condition.clone())).take(MAX_HINTS).collect()
}

/// A recipient, the route to it, and whether it matches.
type Line<'a> = (String, String, &'a Verdict);

fn render(trace: &Trace, denial: Option<&Refusal>, report: &StatusReport) -> String {
    let names = Names::of(report);
    let brokers = [&trace.brokers, &trace.leaves].into_iter().flatten().chain(&trace.parent);
    let brokers = brokers.map(|broker| broker_line(broker, &names));
    let subscriptions = trace.subscriptions.iter().map(|subscription| subscription_line(subscription, &report.status));
    let lines: Vec<Line<'_>> = subscriptions.chain(brokers).collect();
    let (wanting, others): (Vec<_>, Vec<_>) = lines.into_iter().partition(|(_, _, verdict)| verdict.wants);
    let mut sections = vec![summary(trace, denial)];
    if !wanting.is_empty() {
        let mut table = Table::new(&["matches", "route", "filter"]);
        for (recipient, route, verdict) in wanting {
            table.row([recipient, route, filter(verdict)]);
        }
        sections.push(table.to_string());
    }
    if !others.is_empty() {
        let mut table = Table::new(&["does not match", "route", "failed condition", "filter"]);
        for (recipient, route, verdict) in others {
            table.row([recipient, route, fails(verdict), filter(verdict)]);
        }
        sections.push(table.to_string());
    }
    sections.join("\n\n")
}

fn summary(trace: &Trace, denial: Option<&Refusal>) -> String {
    let brokers = [&trace.brokers, &trace.leaves].into_iter().flatten().chain(&trace.parent);
    let (reached, unreached): (Vec<_>, Vec<_>) =
        brokers.filter(|broker| broker.verdict.wants).partition(|broker| !broker.path.is_empty());
    let plain = trace.subscriptions.iter().filter(|subscription| subscription.verdict.wants).count();
    let subscriptions = (plain + trace.durable.len()) as u64;
    let mut text = format!(
        "{} and {} here would get the event",
        counted(reached.len() as u64, "other broker", "other brokers"),
        counted(subscriptions, "subscription", "subscriptions")
    );
    if !unreached.is_empty() {
        text +=
            &format!("\n{} unreachable", counted(unreached.len() as u64, "matching broker is", "matching brokers are"));
    }
    for (what, names) in [("durable subscription", &trace.durable), ("group", &trace.groups)] {
        text.extend(names.iter().map(|name| format!("\nthe {what} {} would get it", printable(name))));
    }
    for site in trace.absent.iter().take(MAX_ABSENT) {
        text += &format!(
            "\n{} is absent for {}; a durable event waits for it if it has a stored subscription",
            printable(if site.name.is_empty() { &site.id } else { &site.name }),
            span(site.absent_seconds)
        );
    }
    if let more @ 1.. = trace.absent.len().saturating_sub(MAX_ABSENT) {
        text += &format!("\nthe same holds for {} (--json lists all)", counted(more as u64, "more site", "more sites"));
    }
    if !trace.complete {
        text += &format!("\n{}", incompleteness(denial));
    }
    text
}

/// The reason why a trace is not complete. `denial` is set if the client may not publish the event.
fn incompleteness(denial: Option<&Refusal>) -> String {
    match denial {
        Some(denial) => format!(
            "other brokers may want the event too: fetching their filters needs the right to publish it, but {}",
            printable(&denial.to_string())
        ),
        None => "this list may be incomplete: subscriptions from some brokers are not synchronised yet".to_owned(),
    }
}

fn subscription_line<'a>(
    SubscriptionTrace { client, name, verdict }: &'a SubscriptionTrace,
    status: &NodeStatus,
) -> Line<'a> {
    let is_member = !verdict.wants && status.broker.groups.iter().any(|group| group.name == *name);
    let recipient = match *client {
        0 if verdict.wants => format!("stored session {name}"),
        0 => format!("durable subscription {name}"),
        number if is_member => format!("client {}, group {name}", count(number)),
        number => format!("client {}, subscription {name}", count(number)),
    };
    (recipient, "local".into(), verdict)
}

fn broker_line<'a>(BrokerTrace { id, path, verdict }: &'a BrokerTrace, names: &Names<'_>) -> Line<'a> {
    let route = match &path[..] {
        [] => "none".into(),
        [_] => "direct".into(),
        [by @ .., _] => format!("via {}", by.iter().map(|id| names.label(id)).collect::<Vec<_>>().join(", ")),
    };
    (names.label(id), route, verdict)
}

fn filter(verdict: &Verdict) -> String {
    verdict.filter.clone().unwrap_or_else(|| "-".into())
}

fn fails(verdict: &Verdict) -> String {
    // Other brokers announce only the filters that overlap this broker's scope, so there may be none to show.
    if verdict.fails.is_empty() { "no matching subscription".into() } else { verdict.fails.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_client::ClientStatus;

    #[test]
    fn matching_recipients_come_first() {
        let verdict = |wants, filter: &str, fails: &[&str]| Verdict {
            wants,
            filter: Some(filter.into()),
            fails: fails.iter().map(ToString::to_string).collect(),
        };
        let broker = |id: &str, path: &[&str], verdict| BrokerTrace {
            id: id.into(),
            path: path.iter().map(ToString::to_string).collect(),
            verdict,
        };
        let trace = Trace {
            complete: true,
            subscriptions: vec![SubscriptionTrace {
                client: 7,
                name: "late".into(),
                verdict: verdict(true, "n > 1", &[]),
            }],
            brokers: vec![
                broker("aa", &["aa"], verdict(false, "n > 9 AND x = 1", &["n > 9"])),
                broker("bb", &["aa", "bb"], verdict(true, "n < 9", &[])),
                broker("cc", &[], Verdict::default()),
                broker("dd", &[], verdict(true, "n < 8", &[])),
            ],
            ..Trace::default()
        };
        let expected = "\
1 other broker and 1 subscription here would get the event
1 matching broker is unreachable

  matches                      route   filter
  client 7, subscription late  local   n > 1
  bb                           via aa  n < 9
  dd                           none    n < 8

  does not match  route   failed condition          filter
  aa              direct  n > 9                     n > 9 AND x = 1
  cc              none    no matching subscription  -";
        assert_eq!(render(&trace, None, &NodeStatus::default().into()), expected);
    }

    #[test]
    fn durable_subscriptions_are_counted_and_named() {
        let missing = SubscriptionTrace { client: 0, name: "large".into(), verdict: Verdict::default() };
        let trace = Trace { subscriptions: vec![missing], durable: vec!["orders".into()], ..Trace::default() };
        let text = render(&trace, None, &NodeStatus::default().into());
        assert!(text.contains("1 subscription here") && text.contains("  durable subscription large"), "{text}");
    }

    #[test]
    fn internal_filters_are_hidden_unless_a_user_has_subscribed() {
        let filter = "enroute.revocation IS NOT NULL";
        let verdict = Verdict { wants: false, filter: Some(filter.into()), fails: vec![filter.into()] };
        let subscription = |client| SubscriptionTrace { client, name: "s".into(), verdict: verdict.clone() };
        let leaves = vec![BrokerTrace { id: "aa".into(), path: Vec::new(), verdict: verdict.clone() }];
        let mut trace = Trace { subscriptions: (1..=3).map(subscription).collect(), leaves, ..Trace::default() };
        let client = |client, name: &str| ClientStatus { client, software: name.into(), ..ClientStatus::default() };
        let clients = vec![client(1, "follows revocations"), client(2, "audit")];
        hide_internals(&mut trace, &NodeStatus { clients, ..NodeStatus::default() });
        assert_eq!(trace.subscriptions.iter().map(|it| it.client).collect::<Vec<_>>(), [2]);
        assert_eq!(trace.leaves[0].verdict, Verdict::default());
    }
}
