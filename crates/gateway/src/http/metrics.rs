//! `GET /metrics`: the broker's metrics in the Prometheus or OpenMetrics text format.

use crate::access::Caller;
use crate::app::App;
use crate::http::{header_text, privacy};
use crate::mqtt::Mqtt;
use crate::policy::SharedPolicy;
use crate::problem::Problem;
use crate::refusals::HttpRefusals;
use axum::Extension;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use enroute_client_core::{
    Health, MemoryUsage, NodeStatus, ReplicaRole, ReplicaSetStatus, ReplicaStatus, Resources, StatusReport,
};
use enroute_types::{DurableInfo, FleetStatus, GroupStatus, MqttStatus, RegionStatus};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write;

/// Maximum number of groups with labelled series. The broker applies the same limit to durable subscriptions.
const MAX_LABELLED: usize = 1_000;
/// Maximum number of MQTT clients with a labelled series.
const MAX_LABELLED_DEVICES: usize = 100;

/// The help text of each of [`StatusReport::metrics`].
const HELP: &[(&str, &str)] = &[
    ("arrived", "Events received from other brokers for this broker's subscribers."),
    ("brokers", "Reachable brokers, including this one."),
    ("clients", "Connected clients."),
    ("delayed_sources", "Unreachable brokers whose events some subscriber still waits for."),
    ("delivered", "Events queued for this broker's clients, counted once per client."),
    ("discarded", "Events that an operator discarded by a purge or a forced filter change."),
    ("dropped", "Events dropped for slow clients and links that are still connected."),
    ("dropped_for_clients", "Events dropped for slow clients, including clients that have disconnected."),
    ("dropped_for_links", "Events dropped for slow links, including links that have closed."),
    ("durable_failed", "1 if the log has failed and the broker refuses durable events."),
    ("durable_subscriptions", "Durable subscriptions stored at this broker."),
    ("durable_unstored_bytes", "Bytes of durable events waiting to be written to disk."),
    ("durable_waiting", "Total backlog of all durable subscriptions and persistent MQTT sessions."),
    ("evicted", "Unacknowledged events deleted by retention, counted once per durable subscription."),
    ("expired", "Events whose TTL ended before a durable subscription or an offline leaf sent them."),
    ("forwarded", "Events forwarded to neighbouring brokers."),
    ("forwarded_untested", "Events forwarded because the tests of other brokers exceeded the work for one event."),
    ("gaps", "Ranges of reliable or durable events that their source could no longer supply."),
    ("given_up", "Events that became dead letters."),
    ("healthy", "1 if the broker is healthy, 0 if it is degraded."),
    ("idempotency_keys_evicted", "Idempotency keys that were forgotten early for lack of room."),
    ("kept_local", "Events that this leaf did not send upstream because its invitation does not permit them."),
    ("links", "Links to other core brokers."),
    ("log_gaps", "Ranges of this broker's log lost through damage or a restore."),
    ("lost_hop_limit", "Events lost at the hop limit, counted once per destination."),
    ("lost_kept", "Events lost because the offline buffer of this leaf was full."),
    ("lost_no_path", "Events lost because there was no route, counted once per destination."),
    ("lost_overflow", "Events lost because an internal buffer was full, counted once per destination."),
    ("lost_shares", "Events lost because no member of a queue group had capacity."),
    ("lost_with_leaf", "Events that were queued for a leaf when its link failed."),
    ("lost_with_member", "Events that were in flight when a member of a queue group disconnected."),
    ("not_permitted", "Events rejected because their broker's invitation does not allow them."),
    ("parked_events", "Events waiting for a route."),
    ("published", "Events published by this broker's clients."),
    ("published_incomplete", "Events published before subscriptions were synchronized."),
    ("quenched", "Events that this leaf did not send upstream because no subscription matched."),
    ("refused_log_full", "Durable events refused because the log was full of unacknowledged events."),
    ("refused_others", "Status and admin requests denied by access rules."),
    ("refused_publications", "Events denied by access rules."),
    ("refused_records", "Routing records and control messages rejected as unsigned, forged or unauthorized."),
    ("refused_subscriptions", "Subscriptions denied or ended by access rules."),
    ("remote_filter_bytes", "Estimated memory of the filters that other brokers have announced to this one."),
    ("resent", "Control messages retransmitted."),
    ("resyncs", "Full resynchronizations of this broker's filters."),
    ("scanned_filters", "Conjunctions of subscriptions that have an expression or a pattern, but no index key."),
    ("seen_again", "Duplicate events discarded."),
    ("session_dropped", "Messages that stored sessions lost to a limit, to retention or to a conflict."),
    ("session_expired", "Messages that were waiting in stored sessions when those expired."),
    ("source_outages", "Gaps that reported an unreachable source, whose events arrive if it returns."),
    ("stored_rows_evicted", "Rows that stored tables evicted because they were full."),
    ("strays", "Stale events discarded because their leaf had moved to another parent."),
    ("subscriptions", "Subscriptions of connected clients."),
    ("summarised_brokers", "Brokers whose filters exceed memory_limit, and that are sent some unwanted events."),
    ("unmerged_filters", "Announced filters beyond merge_filters that cannot be merged."),
    ("unrouted_messages", "Messages of streams, sessions and lookups that had no route, and are repeated."),
    ("unsigned_brokers", "Reachable brokers that do not sign their routing records."),
    ("unwanted", "Events received from other brokers that matched no subscription."),
    ("waiting_events", "Events queued for clients and links."),
    ("waiting_publications", "Events held until subscriptions are synchronized."),
    ("widened_filters", "Conjunctions that are announced, requested or matched in a wider form, because of a limit."),
    ("with_hidden_values", "Events from clients whose JSON payload has a value that filters cannot see."),
];

/// A metric family: one metric with all its labelled series.
struct Family {
    /// The name without the `_total` suffix of counters.
    name: String,
    help: &'static str,
    is_counter: bool,
    /// Values by their formatted labels.
    samples: BTreeMap<String, f64>,
}

impl Family {
    fn new(name: &str, help: &'static str, is_counter: bool, samples: impl Into<BTreeMap<String, f64>>) -> Family {
        Family { name: name.into(), help, is_counter, samples: samples.into() }
    }
}

pub(crate) async fn metrics(
    State(app): State<App>,
    Extension(mqtt): Extension<Option<Mqtt>>,
    Extension(policy): Extension<SharedPolicy>,
    caller: Caller,
    headers: HeaderMap,
) -> Result<impl IntoResponse, Problem> {
    caller.authorize_monitoring()?;
    let mut families = families(app.observer_of(&caller).await?.report().await?, &caller);
    families.extend(mqtt.map(|mqtt| refused_messages(&mqtt)));
    families.extend(refused_input(app.refusals()));
    families.push(refused_tokens(&policy));
    Ok(respond(&families, &headers))
}

/// The metrics of one replica. It serves them in any role, whereas only the leader has the broker's.
pub(crate) fn replica_metrics(replica: &ReplicaStatus, headers: &HeaderMap) -> Response {
    let gauge = |name, help, value: Option<u64>| {
        Family::new(name, help, false, BTreeMap::from_iter(value.map(|value| (String::new(), value as f64))))
    };
    let seconds = |name, help, value: Option<std::time::Duration>| {
        Family::new(name, help, false, BTreeMap::from_iter(value.map(|value| (String::new(), value.as_secs_f64()))))
    };
    let sync = replica.sync_us.map(std::time::Duration::from_micros);
    let election_timeout = replica.election_timeout_ms.map(std::time::Duration::from_millis);
    let is_leader = replica.role == ReplicaRole::Leader;
    let labels = [("role", &replica.role.to_string()), ("version", &replica.version.clone().unwrap_or_default())];
    let labels = labels.map(|(name, value)| label(name, value)).join(",");
    let families = [
        gauge("replica_ready", "1 if this replica is a voter that has caught up.", Some(replica.ready.into())),
        gauge("replica_leader", "1 if this replica is the leader.", Some(is_leader.into())),
        gauge("replica_term", "The Raft term, which grows with each election.", Some(replica.term)),
        gauge("replica_applied_index", "The last Raft entry that this replica has applied.", Some(replica.applied)),
        gauge("replica_lag_entries", "Raft entries that the leader has and this replica lacks.", replica.lag),
        seconds("replica_sync_seconds", "The median duration of this replica's last five syncs.", sync),
        seconds("replica_election_timeout_seconds", "This replica's current election timeout.", election_timeout),
        Family::new("replica_info", "This replica's role and version.", false, [(labels, 1.0)]),
    ];
    respond(&families, headers)
}

fn respond(families: &[Family], headers: &HeaderMap) -> Response {
    let is_open = header_text(headers, ACCEPT).contains("application/openmetrics-text");
    let content_type = match is_open {
        true => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        false => "text/plain; version=0.0.4; charset=utf-8",
    };
    ([(CONTENT_TYPE, content_type)], write(families, is_open)).into_response()
}

fn families(mut report: StatusReport, caller: &Caller) -> Vec<Family> {
    // Some totals are sums over all clients.
    let totals = report.metrics();
    if !caller.may_see_others() {
        privacy::redact_status(&mut report, caller);
    }
    let status = &report.status;
    // The fields of these structs are monotonic counters.
    let counters = [
        serde_json::to_value(status.broker.counters),
        serde_json::to_value(report.extension.as_ref().map(|extension| extension.counters)),
    ]
    .map(Result::unwrap_or_default);
    let plain = totals.into_iter().map(|(name, value)| Family {
        help: HELP.iter().find(|(known, _)| *known == name).map_or("", |(_, help)| help),
        is_counter: name.starts_with("dropped_for_") || counters.iter().any(|counters| counters[&name].is_number()),
        samples: BTreeMap::from([(String::new(), value as f64)]),
        name,
    });
    let mut families: Vec<Family> = plain.collect();
    families.push(of_problems(&report.health));
    families.extend(report.extension.iter().flat_map(|extension| of_durable(&extension.durable)));
    families.extend(report.extension.iter().flat_map(|extension| of_fleet(&extension.fleet)));
    families.extend(report.extension.iter().flat_map(|extension| of_regions(&extension.regions)));
    families.extend(report.mqtt.iter().flat_map(of_mqtt));
    families.extend(report.resources.iter().flat_map(of_resources));
    families.extend(report.resources.iter().flat_map(|resources| &resources.memory).flat_map(of_memory));
    families.extend(report.replicas.iter().flat_map(of_replica_set));
    families.extend(of_links(status));
    families.extend(of_groups(status));
    let software = [(label("software", &status.software), 1.0)];
    families.push(Family::new("build_info", "The broker's software version and name.", false, software));
    families
}

/// The roster. A leaf broker has none, and therefore no series.
fn of_fleet(fleet: &FleetStatus) -> [Family; 5] {
    let counts =
        [("online", fleet.online), ("asleep", fleet.asleep), ("overdue", fleet.overdue), ("retired", fleet.retired)];
    let counts = counts.into_iter().filter(|_| fleet.online > 0).map(|(state, n)| (label("state", state), n as f64));
    let absences = fleet.brokers.iter().filter_map(|it| {
        let labels = [label("broker", &it.id), label("name", &it.name), label("state", &it.state.to_string())];
        Some((labels.join(","), it.absent_seconds? as f64))
    });
    let (counts, absences) = (BTreeMap::from_iter(counts), BTreeMap::from_iter(absences));
    let standings = [
        ("expiring", fleet.expiring),
        ("expired", fleet.expired),
        ("revoked", fleet.revoked),
        ("refused", fleet.refused),
    ];
    let standings = standings.into_iter().filter(|_| fleet.online > 0);
    let standings = standings.map(|(standing, n)| (label("standing", standing), n as f64)).collect::<BTreeMap<_, _>>();
    let gauge = |name, help, value: Option<u64>| {
        Family::new(name, help, false, BTreeMap::from_iter(value.map(|value| (String::new(), value as f64))))
    };
    [
        Family::new("fleet_brokers", "Brokers in the roster, by state.", false, counts),
        Family::new("fleet_absent_seconds", "The time since the last contact with an absent broker.", false, absences),
        Family::new("fleet_sites", "Sites that are not admitted, or soon will not be, by standing.", false, standings),
        gauge(
            "fleet_next_expiry_time_seconds",
            "Unix time at which the first invitation of a site expires.",
            fleet.next_expiry,
        ),
        gauge(
            "fleet_backlog",
            "The sum of the last known backlogs of all sites.",
            (fleet.online > 0).then_some(fleet.backlog),
        ),
    ]
}

/// The series of each region. This broker's own has neither links nor bytes.
fn of_regions(regions: &[RegionStatus]) -> [Family; 3] {
    let family = |name, help, is_counter| Family::new(name, help, is_counter, []);
    let mut brokers = family("region_brokers", "Reachable brokers of a region.", false);
    let mut links = family("region_links", "Links between this broker's region and another one.", false);
    let mut bytes = family("region_bytes", "Bytes sent and received over this broker's links to another region.", true);
    for region in regions {
        let name = label("region", &region.name);
        brokers
            .samples
            .insert(format!("{},{name}", label("own", &region.is_own.to_string())), region.brokers.len() as f64);
        if !region.is_own {
            links.samples.insert(name.clone(), (u64::from(region.active_link.is_some()) + region.standby_links) as f64);
            for (direction, size) in [("in", region.received_bytes), ("out", region.sent_bytes)] {
                bytes.samples.insert(format!("{},{name}", label("direction", direction)), size as f64);
            }
        }
    }
    [brokers, links, bytes]
}

/// The CPU time, memory and disk space. A resource that the broker has not measured has no series.
fn of_resources(resources: &Resources) -> [Family; 7] {
    let Resources { start_time_seconds, cpu_time_us, memory_bytes, disk, .. } = *resources;
    let gauge = |name, help, value: Option<u64>| {
        Family::new(name, help, false, BTreeMap::from_iter(value.map(|value| (String::new(), value as f64))))
    };
    let cpu_time = BTreeMap::from_iter(cpu_time_us.map(|time| (String::new(), time as f64 / 1e6)));
    [
        Family::new("process_cpu_seconds", "User and system CPU time of the broker's process.", true, cpu_time),
        gauge("process_resident_memory_bytes", "Resident memory of the broker's process.", memory_bytes),
        gauge("process_start_time_seconds", "Unix time at which the broker started.", Some(start_time_seconds)),
        gauge("log_size_bytes", "Size of the log's files, including reserved space.", disk.map(|it| it.log_bytes)),
        gauge("disk_available_bytes", "Free space in the log's file system.", disk.map(|it| it.available_bytes)),
        gauge("disk_size_bytes", "Size of the log's file system.", disk.map(|it| it.size_bytes)),
        Family::new(
            "connections_turned_away",
            "Connections that were refused or had to wait because of the limit of open files.",
            true,
            BTreeMap::from([(String::new(), resources.connections_turned_away as f64)]),
        ),
    ]
}

/// The use of memory by owner. A limit that the broker does not have has no series.
fn of_memory(memory: &MemoryUsage) -> [Family; 4] {
    let limit = |name, help, value: Option<u64>| {
        Family::new(name, help, false, BTreeMap::from_iter(value.map(|value| (String::new(), value as f64))))
    };
    let owners = BTreeMap::from_iter(memory.owners().map(|(owner, bytes)| (label("owner", owner), bytes as f64)));
    [
        Family::new("memory_used_bytes", "Estimated memory that each owner holds.", false, owners),
        limit("memory_limit_bytes", "The setting memory_limit.", memory.limit_bytes),
        limit("memory_stored_limit_bytes", "The share of memory_limit for stored state.", memory.stored_limit_bytes),
        limit("memory_container_limit_bytes", "The limit of the control group.", memory.container_limit_bytes),
    ]
}

/// The series of each replica, as the leader sees it.
fn of_replica_set(set: &ReplicaSetStatus) -> [Family; 3] {
    let family = |name: &str, help, value: fn(&ReplicaStatus) -> Option<u64>| {
        let samples = set.replicas.iter().filter_map(|it| Some((label("replica", &it.address), value(it)? as f64)));
        Family { name: format!("replica_set_{name}"), help, is_counter: false, samples: samples.collect() }
    };
    [
        family("leader", "1 for the replica that is the leader.", |it| Some((it.role == ReplicaRole::Leader).into())),
        family("ready", "1 if the replica is a voter that has caught up.", |it| Some(it.ready.into())),
        family("lag_entries", "Raft entries that the leader has and the replica lacks.", |it| it.lag),
    ]
}

/// Returns the series of each neighbour. A neighbour can briefly have two links, which are added up.
fn of_links(status: &NodeStatus) -> [Family; 4] {
    let family = |name, help, is_counter| Family::new(name, help, is_counter, []);
    let mut events = family("link_events", "Events sent and received over a link.", true);
    let mut bytes = family("link_event_bytes", "Bytes of events sent and received over a link.", true);
    let mut waiting = family("link_events_waiting", "Events queued for a link.", false);
    let mut round_trip = family("link_round_trip_seconds", "The shortest round trip of the last minute.", false);
    for link in &status.link_queues {
        let neighbour = label("neighbour", &link.neighbour);
        for (direction, count, size) in
            [("in", link.events_received, link.event_bytes_received), ("out", link.events_sent, link.event_bytes_sent)]
        {
            let labels = format!("{},{neighbour}", label("direction", direction));
            *events.samples.entry(labels.clone()).or_default() += count as f64;
            *bytes.samples.entry(labels).or_default() += size as f64;
        }
        *waiting.samples.entry(neighbour).or_default() += link.events_waiting as f64;
    }
    for link in &status.broker.links {
        if let Some(microseconds) = link.round_trip_us {
            round_trip.samples.insert(label("neighbour", &link.neighbour), microseconds as f64 / 1e6);
        }
    }
    [events, bytes, waiting, round_trip]
}

/// One series for each kind of problem. Kinds without a problem are 0, so that an alert can resolve.
fn of_problems(health: &Health) -> Family {
    let mut samples: BTreeMap<String, f64> = Health::KINDS.iter().map(|kind| (label("kind", kind), 0.0)).collect();
    samples.extend(health.problems.iter().map(|problem| (label("kind", &problem.kind), 1.0)));
    Family { name: "problem".into(), help: "1 if the broker has a problem of this kind.", is_counter: false, samples }
}

/// The series of each durable subscription.
fn of_durable(subscriptions: &[DurableInfo]) -> [Family; 8] {
    let family = |name: &str, help, is_counter, value: fn(&DurableInfo) -> u64| {
        let samples = subscriptions.iter().map(|it| (label("subscription", &it.name), value(it) as f64)).collect();
        Family { name: format!("durable_{name}"), help, is_counter, samples }
    };
    [
        family("backlog", "Consumer lag: events that no consumer has acknowledged.", false, |it| it.waiting),
        family("oldest_age_seconds", "Time in the backlog of the oldest unacknowledged event, or 0.", false, |it| {
            it.oldest_seconds.unwrap_or(0)
        }),
        family("in_flight", "Events delivered and not yet acknowledged.", false, |it| it.in_flight),
        family("retrying", "Events waiting for redelivery.", false, |it| it.retrying),
        family("consumers", "Attached consumers.", false, |it| it.consumers),
        family("dead_letters", "Dead letters that have not been redelivered.", false, |it| it.dead_letters),
        family("evicted", "Unacknowledged events deleted by retention.", true, |it| it.evicted),
        family("gaps", "Ranges of lost events that may have matched.", true, |it| it.gaps),
    ]
}

/// Returns the series of each group with local members. Above the limit, the groups with the longest queues are kept.
fn of_groups(status: &NodeStatus) -> [Family; 4] {
    let mut groups: Vec<&GroupStatus> = status.broker.groups.iter().collect();
    groups.sort_by_key(|group| Reverse(group.waiting));
    groups.truncate(MAX_LABELLED);
    let family = |name: &str, help, is_counter, value: fn(&GroupStatus) -> u64| {
        let samples = groups.iter().map(|group| (label("group", &group.name), value(group) as f64)).collect();
        Family { name: name.into(), help, is_counter, samples }
    };
    [
        family("group_members", "Members of a queue group at this broker and its leaves.", false, |it| it.members),
        family("group_in_hand", "Events in flight: delivered to members and not acknowledged.", false, |it| it.in_hand),
        family("group_waiting", "Events waiting for a member with capacity.", false, |it| it.waiting),
        family("group_done", "Events acknowledged by members at this broker.", true, |it| it.done),
    ]
}

/// The totals of the MQTT server. Only the clients with the largest backlogs have a series of their own.
fn of_mqtt(mqtt: &MqttStatus) -> Vec<Family> {
    let gauges = [
        ("connected", "MQTT clients that are connected to this broker.", mqtt.connected),
        ("disconnected", "Sessions stored at this broker whose clients are not connected.", mqtt.disconnected),
        ("subscriptions", "Subscriptions of connected and disconnected MQTT clients.", mqtt.subscriptions),
        ("backlog", "Messages that wait in the sessions stored at this broker.", mqtt.backlog),
        ("retained", "Retained messages.", mqtt.retained),
    ];
    let counters = [
        ("connections_accepted", "Accepted MQTT connections.", mqtt.connections_accepted),
        ("connections_refused", "MQTT connections refused for credentials or a limit.", mqtt.connections_refused),
        ("messages_received", "Messages from MQTT clients.", mqtt.messages_received),
        ("messages_sent", "Messages to MQTT clients.", mqtt.messages_sent),
        ("messages_dropped", "Messages dropped instead of being sent to an MQTT client.", mqtt.messages_dropped),
        ("received_bytes", "Bytes of all packets from MQTT clients.", mqtt.bytes_received),
        ("sent_bytes", "Bytes of all packets to MQTT clients.", mqtt.bytes_sent),
    ];
    let family = |(name, help, value): (&str, &'static str, u64), is_counter| {
        Family::new(&format!("mqtt_{name}"), help, is_counter, [(String::new(), value as f64)])
    };
    let mut backlogs =
        Family::new("mqtt_device_backlog", "The backlogs of the 100 MQTT clients that lag most.", false, []);
    for device in mqtt.devices.iter().filter(|device| device.backlog > 0).take(MAX_LABELLED_DEVICES) {
        let user = label("user", device.user.as_deref().unwrap_or_default());
        backlogs.samples.insert(format!("{},{user}", label("client_id", &device.client_id)), device.backlog as f64);
    }
    let totals = gauges.map(|gauge| family(gauge, false)).into_iter().chain(counters.map(|it| family(it, true)));
    totals.chain([backlogs]).collect()
}

fn refused_tokens(policy: &SharedPolicy) -> Family {
    let totals = policy.get().access.issuers.refusals.totals();
    let samples = totals.map(|(reason, total)| (label("reason", reason), total as f64));
    Family::new("refused_tokens", "HTTP requests and MQTT connections whose token was refused.", true, samples)
}

fn refused_messages(mqtt: &Mqtt) -> Family {
    let help = "MQTT messages not published because they were denied, invalid or over a limit.";
    Family::new("refused_messages", help, true, [(String::new(), mqtt.refused_messages() as f64)])
}

fn refused_input(refusals: &HttpRefusals) -> [Family; 2] {
    [
        (
            "http_refused_requests",
            "HTTP requests to publish that were denied, invalid or throttled.",
            &refusals.requests,
        ),
        ("http_refused_records", "Records that were skipped, or that made an HTTP request fail.", &refusals.records),
    ]
    .map(|(name, help, tally)| Family::new(name, help, true, [(String::new(), tally.count() as f64)]))
}

fn label(name: &str, value: &str) -> String {
    let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    format!("{name}=\"{value}\"")
}

fn write(families: &[Family], is_open: bool) -> String {
    let mut text = String::new();
    for Family { name, help, is_counter, samples } in families.iter().filter(|family| !family.samples.is_empty()) {
        let sample = if *is_counter { format!("enroute_{name}_total") } else { format!("enroute_{name}") };
        // OpenMetrics names a counter family without the suffix.
        let family = if is_open { format!("enroute_{name}") } else { sample.clone() };
        let kind = if *is_counter { "counter" } else { "gauge" };
        let _ = writeln!(text, "# HELP {family} {help}\n# TYPE {family} {kind}");
        for (labels, value) in samples {
            let labels = if labels.is_empty() { String::new() } else { format!("{{{labels}}}") };
            let _ = writeln!(text, "{sample}{labels} {value}");
        }
    }
    if is_open {
        text.push_str("# EOF\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_types::StatusExt;

    fn report(extension: StatusExt) -> StatusReport {
        let mut report = StatusReport::default();
        report.health = Health::new(extension.problems.clone());
        report.extension = Some(extension);
        report
    }

    #[test]
    fn another_region_has_series_for_its_links_and_bytes() {
        let (mut extension, mut region) = (StatusExt::default(), RegionStatus::default());
        (region.name, region.active_link, region.standby_links, region.sent_bytes) =
            ("us".into(), Some(Default::default()), 1, 9);
        extension.regions.push(region);
        let text = write(&families(report(extension), &Caller::default()), false);
        for line in
            [r#"enroute_region_links{region="us"} 2"#, r#"enroute_region_bytes_total{direction="out",region="us"} 9"#]
        {
            assert!(text.lines().any(|other| other == line), "{line} is not in {text}");
        }
    }

    #[test]
    fn problems_and_subscriptions_have_labelled_series() {
        let (mut extension, mut subscription) = (StatusExt::default(), DurableInfo::default());
        (subscription.name, subscription.waiting, subscription.evicted) = ("bill\"ing\n".into(), 17, 2);
        (extension.durable, extension.durable_waiting, extension.counters.evicted) = (vec![subscription], 5_000, 2);
        extension.problems = ["events_evicted", "new"].map(|kind| enroute_types::Problem::new(kind, "", "")).into();
        let text = write(&families(report(extension), &Caller::default()), false);
        for line in [
            "enroute_healthy 0",
            r#"enroute_problem{kind="events_evicted"} 1"#,
            r#"enroute_problem{kind="new"} 1"#,
            r#"enroute_problem{kind="disk_full"} 0"#,
            r#"enroute_durable_backlog{subscription="bill\"ing\n"} 17"#,
            r#"enroute_durable_evicted_total{subscription="bill\"ing\n"} 2"#,
            "enroute_durable_waiting 5000",
            "enroute_evicted_total 2",
            "enroute_dropped_for_clients_total 0",
        ] {
            assert!(text.lines().any(|other| other == line), "{line} is not in {text}");
        }
    }

    #[test]
    fn labelled_groups_are_limited_to_the_longest_queues() {
        let mut status = NodeStatus::default();
        let group = |waiting: u64| GroupStatus { name: waiting.to_string(), waiting, ..GroupStatus::default() };
        status.broker.groups = (0..=MAX_LABELLED as u64).map(group).collect();
        let [members, ..] = of_groups(&status);
        assert!(members.samples.len() == MAX_LABELLED && !members.samples.contains_key(&label("group", "0")));
    }

    #[test]
    fn every_metric_has_help() {
        let metrics = report(StatusExt::default()).metrics();
        assert_eq!(HELP.iter().map(|(name, _)| *name).collect::<Vec<_>>(), metrics.keys().collect::<Vec<_>>());
    }

    #[test]
    fn two_links_to_one_neighbour_are_one_sample() {
        let mut status = NodeStatus { software: "a\"b\\\n".into(), ..NodeStatus::default() };
        status.link_queues.resize_with(2, Default::default);
        for link in &mut status.link_queues {
            (link.neighbour, link.events_sent) = ("ab".into(), 2);
        }
        let text = write(&families(status.into(), &Caller::default()), true);
        assert!(text.contains("\nenroute_link_events_total{direction=\"out\",neighbour=\"ab\"} 4\n"), "{text}");
        assert!(text.contains(r#"{software="a\"b\\\n"} 1"#) && text.ends_with("\n# EOF\n"), "{text}");
    }
}
