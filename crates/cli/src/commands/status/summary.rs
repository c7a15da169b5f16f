//! The labelled lines below the health.

use super::names::Names;
use super::tables::is_hidden;
use crate::table::{count, counted, printable};
use enroute_client::NO_PUBLISHERS;
use enroute_client::{NodeStatus, StatusReport};
use enroute_types::software::Software;
use enroute_types::{Counters, ImperfectStatus, ReliableStatus, Status, UplinkStatus};

/// Lines with a label and a value.
#[derive(Default)]
struct Lines(Vec<String>);

impl Lines {
    fn add(&mut self, label: &str, value: impl AsRef<str>) {
        self.0.push(format!("  {label:<14} {}", printable(value.as_ref())));
    }

    /// Adds a counter unless it is zero.
    fn counter(&mut self, label: &str, value: u64, note: &str) {
        if value > 0 {
            self.add(label, format!("{} {note}", count(value)).trim_end());
        }
    }

    /// Adds an indented line for each part that is not zero.
    fn parts(&mut self, parts: &[(&str, u64)]) {
        let parts = parts.iter().filter(|(_, value)| *value > 0);
        let width = parts.clone().map(|(label, _)| label.len()).max().unwrap_or(0);
        self.0.extend(parts.map(|(label, value)| format!("    {label:<width$}  {}", count(*value))));
    }
}

pub(super) fn summary(report: &StatusReport, names: &Names<'_>, details: bool) -> String {
    let (status, broker) = (&report.status, &report.status.broker);
    let mut lines = Lines::default();
    lines.add("role", if broker.uplink.is_some() { "leaf" } else { "core" });
    lines.add("software", Software::parse_broker(&status.software).product);
    for address in &status.addresses {
        lines.add("listening", address);
    }
    match &broker.uplink {
        Some(uplink) => add_uplink(&mut lines, broker, uplink, names, details),
        None => {
            let reachable = broker.brokers.iter().filter(|other| other.reachable).count() as u64;
            let links = counted(broker.links.len() as u64, "link", "links");
            lines.add("network", format!("{}, {links} from here", counted(reachable, "core broker", "core brokers")));
        }
    }
    if let Some(warning) = &report.dial_warning {
        lines.add("warning", warning);
    }
    if let Some(own) = report.extension.iter().flat_map(|extension| &extension.regions).find(|region| region.is_own) {
        lines.add("region", &own.name);
    }
    let hidden = status.clients.iter().filter(|client| !details && is_hidden(client)).count() as u64;
    let note =
        if hidden > 0 { format!(" (and {} internal, which --details shows)", count(hidden)) } else { String::new() };
    lines.add("clients", count(broker.clients.saturating_sub(hidden)) + &note);
    let announced = counted(broker.announced, "filter", "filters");
    lines.add("subscriptions", format!("{} ({announced} announced to other brokers)", count(broker.subscriptions)));
    if let Some(extension) = &report.extension {
        lines.parts(&[
            ("scanned filters (no index key)", extension.scanned_filters),
            ("widened filters (more events cross links)", extension.widened_filters),
            ("filters beyond merge_filters (cannot be merged)", extension.unmerged_filters),
        ]);
        let note = "(brokers whose filters exceed memory_limit, so that more events cross links)";
        lines.counter("summarised", extension.summarised_brokers, note);
        if let Some(it) = &extension.most_expensive {
            let text = format!("{}, {} steps so far: {}", it.name, count(it.steps), it.filter);
            lines.add("most expensive", text.replace(char::is_control, " "));
        }
    }
    if let Some(extension) = report.extension.as_ref().filter(|extension| extension.durable_subscriptions > 0) {
        let subscriptions = counted(extension.durable_subscriptions, "subscription", "subscriptions");
        lines.add("durable", format!("{subscriptions}, backlog {}", count(extension.durable_waiting)));
    }
    if let Some(mqtt) = &report.mqtt {
        lines.add("MQTT", super::devices_summary(mqtt));
    }
    for (label, value) in report.resources.iter().flat_map(|resources| super::resource_usage(resources, None)) {
        lines.add(label, value);
    }
    add_counters(&mut lines, report);
    if details {
        add_details(&mut lines, status);
        add_diagnostic_counters(&mut lines, report);
    }
    lines.counter("left out", status.left_out, "(table rows that exceed the size limit of a status)");
    lines.0.join("\n")
}

fn add_uplink(lines: &mut Lines, broker: &Status, uplink: &UplinkStatus, names: &Names<'_>, details: bool) {
    let path: Vec<String> = uplink.path.iter().map(|id| names.label(id)).collect();
    lines.add("path to core", if path.is_empty() { "none".to_owned() } else { path.join(", ") });
    lines.counter("offline buffer", uplink.kept_events, "");
    if details {
        lines.add("parent", uplink.peer_id.as_deref().unwrap_or("none"));
        let lease = match (&*broker.scope, broker.complete) {
            (NO_PUBLISHERS, _) => "not needed (no publishers)",
            (_, true) => "held (only matching events are sent upstream)",
            (_, false) => "none (all events are sent upstream)",
        };
        lines.add("lease", lease);
        let sent_and_received = |sent, received| format!("{} sent, {} received", count(sent), count(received));
        lines.add("uplink filters", sent_and_received(uplink.announced, uplink.interest));
        lines.add("uplink events", sent_and_received(uplink.events_sent, uplink.events_received));
    }
}

/// Adds the counts of events since the broker started.
fn add_counters(lines: &mut Lines, report: &StatusReport) {
    let (counters, access) = (&report.status.broker.counters, &report.status.access);
    let extension = report.extension.as_ref().map(|extension| extension.counters).unwrap_or_default();
    lines.counter("published", counters.published, "");
    lines.counter("received", counters.arrived, "");
    lines.counter("delivered", counters.delivered, "");
    lines.counter("forwarded", counters.forwarded, "");
    let topics = report.extension.iter().flat_map(|it| &it.local_topics).map(|topic| printable(topic));
    let topics = Some(topics.collect::<Vec<_>>().join(", ")).filter(|it| !it.is_empty());
    let topics = topics.map(|it| format!("; last topics: {it}")).unwrap_or_default();
    lines.counter("kept local", extension.kept_local, &format!("(the invitation does not let them leave{topics})"));
    lines.counter("dead letters", counters.given_up, "");
    lines.counter("hidden values", extension.with_hidden_values, "(events with a field that filters cannot see)");
    lines.counter("keys evicted", extension.idempotency_keys_evicted, "(idempotency keys that were forgotten early)");
    lines.counter("rows evicted", extension.stored_rows_evicted, "(by stored tables that were full)");
    lines.counter("expired", extension.expired, "");
    lines.counter("discarded", extension.discarded, "(by a purge or a forced filter change)");
    let refused = [
        ("log full", extension.refused_log_full),
        ("refused by invitation", counters.not_permitted),
        ("events denied by access rules", access.refused_publications),
        ("subscriptions denied by access rules", access.refused_subscriptions),
        ("requests denied by access rules", access.refused_others),
    ];
    lines.counter("refused", refused.iter().map(|(_, value)| value).sum(), "");
    lines.parts(&refused);
    lines.counter(
        "untested",
        extension.forwarded_untested,
        "(forwarded because other brokers' filters were too expensive)",
    );
    lines.counter("gaps", counters.gaps, "");
    lines.counter("unrouted messages", extension.unrouted_messages, "(they are repeated)");
    lines.counter("source outages", extension.source_outages, "(gaps for an unreachable source)");
    let delayed = report.extension.as_ref().map_or(0, |extension| extension.delayed_sources);
    lines.counter("delayed sources", delayed, "(subscribers still wait for their events)");
    lines.counter("log gaps", extension.log_gaps, "");
    let dropped = [
        ("evicted by retention", extension.evicted),
        ("slow clients", report.dropped.clients),
        ("slow links", report.dropped.links),
        ("no route", counters.lost_no_path),
        ("hop limit", counters.lost_hop_limit),
        ("internal buffer full", counters.lost_overflow),
        ("offline buffer full", counters.lost_kept),
        ("leaf link failed", counters.lost_with_leaf),
        ("group had no capacity", counters.lost_shares),
        ("group member disconnected", counters.lost_with_member),
    ];
    lines.add("dropped", count(dropped.iter().map(|(_, value)| value).sum()));
    lines.parts(&dropped);
}

fn add_details(lines: &mut Lines, status: &NodeStatus) {
    let broker = &status.broker;
    lines.add("peer id", &broker.peer_id);
    lines.add("incarnation", broker.incarnation.to_string());
    let state = match (broker.starting, broker.complete) {
        (true, _) => "starting",
        (false, _) if broker.scope == NO_PUBLISHERS => "idle (no publishers)",
        (false, true) => "subscriptions are synchronized",
        (false, false) => "synchronizing subscriptions",
    };
    lines.add("state", state);
    lines.add("publishes", scope(&broker.scope));
    lines.counter("advertisements", broker.advertisements, "");
    let clauses = counted(broker.forest_nodes, "distinct clause", "distinct clauses");
    let merged = broker.merging.as_ref().map(|_| format!(", merged into {}", count(broker.announced)));
    let top_level = count(broker.forest_roots);
    lines.add("filter index", format!("{clauses}, {top_level} top-level{}", merged.unwrap_or_default()));
    if let Some(imperfect) = broker.merging.as_ref().and_then(|merging| merging.imperfect.as_ref()) {
        lines.add("merging", merging(imperfect, &broker.counters));
    }
    let ReliableStatus { kept, behind, asking, .. } = broker.reliable;
    if kept + behind + asking > 0 {
        let (kept, behind) = (counted(kept, "event", "events"), counted(behind, "broker", "brokers"));
        lines.add("reliable", format!("{kept} retained, {behind} lagging, fetching from {asking}"));
    }
    if broker.unsigned + status.refused_records > 0 {
        let unsigned = counted(broker.unsigned, "unsigned broker", "unsigned brokers");
        let refused = counted(status.refused_records, "record", "records");
        lines.add("signatures", format!("{unsigned}, {refused} rejected"));
    }
}

fn add_diagnostic_counters(lines: &mut Lines, report: &StatusReport) {
    let (broker, counters) = (&report.status.broker, &report.status.broker.counters);
    lines.counter("held", broker.waiting_publications, "(events waiting for subscriptions to synchronize)");
    lines.counter("parked", broker.parked_events, "(events waiting for a route)");
    lines.counter("early", counters.published_incomplete, "(published before subscriptions were synchronized)");
    lines.counter("unmatched", counters.unwanted, "(received from other brokers, but matched no subscription)");
    lines.counter("suppressed", counters.quenched, "(not sent upstream because no subscription matched)");
    lines.counter("duplicates", counters.seen_again, "(discarded)");
    lines.counter("stale", counters.strays, "(discarded because their leaf had moved)");
    lines.counter("retransmitted", counters.resent, "(control messages)");
    lines.counter("resyncs", counters.resyncs, "(full resynchronizations of filters)");
}

/// Describes the limits of imperfect merging, and its effect so far.
fn merging(imperfect: &ImperfectStatus, counters: &Counters) -> String {
    let percent = |share: f64| format!("{:.1} %", 100.0 * share);
    let estimate = imperfect.estimate.map_or("no estimate yet".to_owned(), |share| percent(share) + " estimated");
    format!(
        "at most {} and {} false positives; {estimate}; {} of {} unmatched",
        counted(imperfect.filters, "filter", "filters"),
        percent(imperfect.false_interest),
        count(counters.unwanted),
        counted(counters.arrived, "event", "events")
    )
}

/// Describes the events that may be published at a broker.
pub(super) fn scope(scope: &str) -> &str {
    if scope == NO_PUBLISHERS { "no publishers" } else { scope }
}
