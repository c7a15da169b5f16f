//! The tables of `enroute status`.

use super::names::Names;
use super::summary::scope;
use crate::table::{Table, count, span};
use enroute_client::{ClientStatus, LinkReason, MemberStatus, NodeStatus, PeerStatus, RefusedStatus, StatusReport};
use enroute_types::diagnostics::{is_internal_client, is_internal_group};
use enroute_types::{BrokerStatus, GroupStatus, PredicateStatus};
use std::cmp::Reverse;

/// The characters of a filter that a table shows.
const FILTER_WIDTH: usize = 60;

/// Returns the tables with their titles. Some may be empty.
pub(super) fn all(report: &StatusReport, names: &Names<'_>, details: bool) -> Vec<(&'static str, Table)> {
    let (status, broker) = (&report.status, &report.status.broker);
    let mut tables = vec![
        ("links", links(status, names, details)),
        ("regions", regions(report, names)),
        ("leaves", leaves(status, names, details)),
        ("compression", compression(report, names, details)),
        ("link traffic", link_traffic(report, names)),
        ("clients", clients(report, details)),
        ("durable subscriptions", durable_table(report)),
        ("groups", groups(&broker.groups, details)),
        ("refused connections", refused(&status.refused)),
    ];
    if details {
        tables.push((if broker.uplink.is_some() { "uplinks" } else { "peers" }, peers(&status.peers)));
        if broker.uplink.is_none() {
            tables.push(("routes", routes(&broker.brokers, names)));
        }
        tables.push(("known brokers", members(&status.members)));
        tables.push(("filter attributes", predicates(&broker.predicates)));
    }
    tables
}

fn links(status: &NodeStatus, names: &Names<'_>, details: bool) -> Table {
    let mut heading = vec!["neighbour", "state", "round trip", "events out", "events in", "queued", "dropped"];
    if details {
        heading.extend(["origin", "cost", "control out", "control in"]);
    }
    let mut table = Table::new(&heading);
    for link in &status.broker.links {
        let queue = status.link_queues.iter().find(|queue| queue.link == link.link);
        let origin = match queue.map_or(LinkReason::default(), |queue| queue.reason) {
            LinkReason::Accepted => "inbound",
            LinkReason::Configured => "configured",
            LinkReason::Chosen => "chosen (near)",
            LinkReason::ChosenFar => "chosen (random)",
        };
        let cells = [
            names.label(&link.neighbour),
            if link.in_sync { "up" } else { "syncing" }.to_owned(),
            milliseconds(link.round_trip_us),
            count(link.events_sent),
            count(link.events_received),
            count(queue.map_or(0, |queue| queue.events_waiting)),
            count(queue.map_or(0, |queue| queue.events_dropped)),
            origin.to_owned(),
            count(link.cost.into()),
            count(link.control_sent),
            count(link.control_received),
        ];
        table.row(cells.into_iter().take(heading.len()));
    }
    table
}

/// The bytes are those of this broker's own links.
fn regions(report: &StatusReport, names: &Names<'_>) -> Table {
    let mut table = Table::new(&["region", "brokers", "active link", "standbys", "bytes out", "bytes in"]);
    for region in report.extension.iter().flat_map(|extension| &extension.regions) {
        let link = match &region.active_link {
            Some([inside, outside]) => format!("{} to {}", names.label(inside), names.label(outside)),
            None => if region.is_own { "(own region)" } else { "none" }.to_owned(),
        };
        table.row([
            region.name.clone(),
            count(region.brokers.len() as u64),
            link,
            count(region.standby_links),
            count(region.sent_bytes),
            count(region.received_bytes),
        ]);
    }
    table
}

fn leaves(status: &NodeStatus, names: &Names<'_>, details: bool) -> Table {
    let mut heading = vec!["leaf", "events out", "events in", "queued", "dropped"];
    if details {
        heading.extend(["filters in", "filters out", "publishes"]);
    }
    let mut table = Table::new(&heading);
    for leaf in &status.broker.leaves {
        let queue = status.link_queues.iter().find(|queue| queue.link == leaf.link);
        let cells = [
            names.label(&leaf.id),
            count(leaf.events_sent),
            count(leaf.events_received),
            count(queue.map_or(0, |queue| queue.events_waiting)),
            count(queue.map_or(0, |queue| queue.events_dropped)),
            count(leaf.interest),
            count(leaf.told),
            shorten(scope(&leaf.scope)),
        ];
        table.row(cells.into_iter().take(heading.len()));
    }
    table
}

/// Lists the links that have compressed anything, or all of them.
fn compression(report: &StatusReport, names: &Names<'_>, details: bool) -> Table {
    let mut table = Table::new(&["neighbour", "mode", "active", "bytes out", "compressed", "bytes in", "compressed"]);
    for queue in &report.status.link_queues {
        let Some(link) = report.link_compression.get(&queue.link) else { continue };
        if details || link.sent_bytes > 0 || link.received_bytes > 0 {
            table.row([
                names.label(&queue.neighbour),
                link.mode.clone(),
                if link.active { "yes" } else { "no" }.to_owned(),
                count(link.sent_bytes),
                count(link.sent_compressed_bytes),
                count(link.received_bytes),
                count(link.received_compressed_bytes),
            ]);
        }
    }
    table
}

/// Lists the links of all roles, including a leaf's uplink.
fn link_traffic(report: &StatusReport, names: &Names<'_>) -> Table {
    let heading =
        ["link to", "last round trip", "kbit/s out", "kbit/s in", "bytes out", "bytes in", "backlog", "keep-alive"];
    let mut table = Table::new(&heading);
    for queue in &report.status.link_queues {
        let Some(traffic) = report.link_traffic.get(&queue.link) else { continue };
        table.row([
            names.label(&queue.neighbour),
            milliseconds(traffic.round_trip_us),
            count(traffic.sent_bytes_per_second / 125),
            count(traffic.received_bytes_per_second / 125),
            count(traffic.sent_bytes),
            count(traffic.received_bytes),
            count(queue.events_waiting),
            format!("{} s", traffic.keep_alive_ms as f64 / 1e3),
        ]);
    }
    table
}

fn milliseconds(microseconds: Option<u64>) -> String {
    microseconds.map_or("-".to_owned(), |us| format!("{}.{:03} ms", count(us / 1_000), us % 1_000))
}

/// Lists the slowest and busiest clients first.
fn clients(report: &StatusReport, details: bool) -> Table {
    let mut heading = vec!["client", "name", "address", "delivered", "queued", "dropped"];
    if details {
        heading.extend(["when slow", "software", "peer id"]);
    }
    let mut table = Table::new(&heading);
    let mut clients: Vec<&ClientStatus> =
        report.status.clients.iter().filter(|client| details || !is_hidden(client)).collect();
    clients.sort_by_key(|client| Reverse((client.dropped, client.waiting, client.delivered)));
    for client in clients {
        let cells = [
            client.client.to_string(),
            client.name().to_owned(),
            client_address(report, client),
            count(client.delivered),
            count(client.waiting),
            count(client.dropped),
            client.slow_subscriber.replace("push_back", "block"),
            client.software.clone(),
            client.peer_id.clone(),
        ];
        table.row(cells.into_iter().take(heading.len()));
    }
    table
}

/// Whether only `--details` lists a client. An internal one that drops events is listed, because a problem names it.
pub(crate) fn is_hidden(client: &ClientStatus) -> bool {
    client.dropped == 0 && is_internal_client(&client.peer_id, &client.software)
}

/// Returns a client's address for a table. Gateway clients and embedded clients run inside the broker's process.
pub(crate) fn client_address(report: &StatusReport, client: &ClientStatus) -> String {
    let unknown = if client.peer_id.is_empty() { "in-process" } else { "-" };
    report.client_addresses.get(&client.client).map_or(unknown, String::as_str).to_owned()
}

/// Lists the durable subscriptions, largest backlog first.
pub(crate) fn durable_table(report: &StatusReport) -> Table {
    let mut subscriptions: Vec<_> = report.extension.iter().flat_map(|extension| &extension.durable).collect();
    subscriptions.sort_by_key(|it| Reverse(it.waiting));
    let mut table = Table::new(&["name", "backlog", "oldest", "consumers", "in flight", "dead letters"]);
    for it in subscriptions {
        let first = [it.name.clone(), count(it.waiting), it.oldest_seconds.map_or("-".to_owned(), span)];
        table.row(first.into_iter().chain([it.consumers, it.in_flight, it.dead_letters].map(count)));
    }
    table
}

/// Lists the groups that have members at this broker.
fn groups(groups: &[GroupStatus], details: bool) -> Table {
    let mut table = Table::new(&["group", "members", "in flight", "queued", "acked"]);
    let shown = groups.iter().filter(|group| details || !is_internal_group(&group.name));
    for GroupStatus { name, members, in_hand, waiting, done } in shown {
        table.row([name.clone(), count(*members), count(*in_hand), count(*waiting), count(*done)]);
    }
    table
}

/// Lists the most recent refusals first.
fn refused(refused: &[RefusedStatus]) -> Table {
    let mut table = Table::new(&["peer id", "reason"]);
    for RefusedStatus { peer_id, reason } in refused.iter().rev() {
        table.row([peer_id.clone(), reason.clone()]);
    }
    table
}

fn peers(peers: &[PeerStatus]) -> Table {
    let mut table = Table::new(&["address", "state", "last error"]);
    for peer in peers {
        let state = match (peer.linked, peer.oneself) {
            (_, true) => "this broker",
            (true, false) => "linked",
            (false, false) => "not linked",
        };
        let error = peer.last_error.as_deref().filter(|_| !peer.linked).unwrap_or("-");
        table.row([peer.address.clone(), state.to_owned(), error.to_owned()]);
    }
    table
}

fn routes(brokers: &[BrokerStatus], names: &Names<'_>) -> Table {
    let mut table = Table::new(&["broker", "path cost", "next hop", "links", "filters in", "filters out", "publishes"]);
    for broker in brokers {
        table.row([
            names.label(&broker.id),
            if broker.reachable { count(broker.distance) } else { "unreachable".to_owned() },
            broker.next_hop.as_deref().map_or("-".to_owned(), |hop| names.label(hop)),
            count(broker.neighbours.len() as u64),
            count(broker.interest),
            count(broker.announced),
            shorten(scope(&broker.scope)),
        ]);
    }
    table
}

/// Lists the brokers that this one dials to rejoin after a restart.
fn members(members: &[MemberStatus]) -> Table {
    let mut table = Table::new(&["peer id", "state", "last error", "address"]);
    for member in members {
        let others = match member.addresses.len() {
            0 | 1 => String::new(),
            more => format!(" and {} more", more - 1),
        };
        table.row([
            member.peer_id.clone(),
            if member.reachable { "reachable" } else { "unreachable" }.to_owned(),
            member.last_error.clone().unwrap_or_else(|| "-".to_owned()),
            member.addresses.first().map_or("-".to_owned(), |address| format!("{address}{others}")),
        ]);
    }
    table
}

/// Lists the attributes that the top-level filters test most often.
fn predicates(predicates: &[PredicateStatus]) -> Table {
    let mut table = Table::new(&["attribute", "filters", "predicates", "depth"]);
    for PredicateStatus { attribute, roots, predicates, depth } in predicates {
        let number = |number: &Option<u64>| number.map_or("-".to_owned(), count);
        table.row([shorten(attribute), count(*roots), number(predicates), number(depth)]);
    }
    table
}

fn shorten(text: &str) -> String {
    match text.char_indices().nth(FILTER_WIDTH) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
