use super::monitor::{FLAP_WINDOW, LOSS_WINDOW};
use super::*;
use crate::status::report::counters_by_name;
use crate::{NodeStatus, PeerStatus};
use enroute_types::{BrokerStatus, Counters, StatusExt, UplinkStatus};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn assess(monitor: &mut HealthMonitor, status: &NodeStatus, now: Duration) -> Health {
    let health = monitor.assess(status, &StatusExt::default(), &[], now);
    assert!(health.problems.iter().all(|problem| Health::KINDS.contains(&&*problem.kind)), "{health:?}");
    assert_eq!(health.is_healthy(), health.problems.is_empty());
    health
}

fn kinds(health: &Health) -> Vec<&str> {
    health.problems.iter().map(|problem| &*problem.kind).collect()
}

#[test]
fn each_condition_is_a_problem_while_it_holds() {
    type Change = fn(&mut NodeStatus);
    let cases: [(&str, Change); 7] = [
        ("starting", |status| status.broker.starting = true),
        ("disk_full", |status| status.broker.durable.is_disk_full = true),
        ("storage_failed", |status| status.broker.durable.failed = Some("I/O error".into())),
        ("no_uplink", |status| status.broker.uplink = Some(UplinkStatus::default())),
        ("peer_unreachable", |status| status.peers.push(PeerStatus::default())),
        ("broker_unreachable", |status| status.broker.brokers.push(BrokerStatus::default())),
        ("publications_waiting", |status| status.broker.waiting_publications = 1),
    ];
    for (kind, change) in cases {
        let (mut monitor, mut status) = (HealthMonitor::default(), NodeStatus::default());
        change(&mut status);
        assert_eq!(kinds(&assess(&mut monitor, &status, SECOND)), [kind]);
        assert!(assess(&mut monitor, &NodeStatus::default(), SECOND).is_healthy(), "{kind}");
    }
}

#[test]
fn every_loss_counter_degrades_the_broker() {
    let names = counters_by_name(&Counters::default()).into_keys();
    for name in names.filter(|name| name.starts_with("lost_") || name == "gaps") {
        let mut counters = serde_json::to_value(Counters::default()).unwrap();
        counters[&name] = 1.into();
        let mut status = NodeStatus::default();
        status.broker.counters = serde_json::from_value(counters).unwrap();
        assert_eq!(assess(&mut HealthMonitor::default(), &status, SECOND).problems.len(), 1, "{name}");
    }
}

#[test]
fn a_loss_clears_an_hour_after_it_was_last_seen() {
    let (mut monitor, mut status) = (HealthMonitor::default(), NodeStatus::default());
    status.broker.counters.lost_kept = 3;
    monitor.observe(&status.broker.counters, &Default::default(), SECOND);
    // A stale reading must not make the same loss count twice.
    monitor.observe(&Counters::default(), &Default::default(), SECOND);
    assert_eq!(
        assess(&mut monitor, &status, LOSS_WINDOW).problems[0].cause,
        "the broker lost 3 events because the offline buffer was full (last seen 59 minutes ago)"
    );
    assert!(assess(&mut monitor, &status, LOSS_WINDOW + SECOND).is_healthy());
    status.broker.counters.lost_kept = 4;
    assert!(assess(&mut monitor, &status, LOSS_WINDOW * 2).problems[0].cause.contains("lost 1 event because"));
}

#[test]
fn drops_of_many_clients_are_one_short_problem_and_a_total() {
    let (mut monitor, status) = (HealthMonitor::default(), NodeStatus::default());
    for client in 0..1_000 {
        monitor.record_drops(QueueKind::Client, &format!("client {client}"), 2, SECOND);
    }
    monitor.record_drops(QueueKind::Link, "hub", 0, SECOND);
    let health = assess(&mut monitor, &status, SECOND);
    assert_eq!(kinds(&health), ["slow_client"]);
    let cause = &health.problems[0].cause;
    assert!(cause.contains("dropped 2000 events") && cause.len() < 200, "{cause}");
    assert!(assess(&mut monitor, &status, LOSS_WINDOW + SECOND).is_healthy());
    assert_eq!(monitor.dropped().clients, 2_000);
}

#[test]
fn a_link_flaps_only_if_its_failures_are_close_together() {
    let (mut monitor, status) = (HealthMonitor::default(), NodeStatus::default());
    for round in 0..8 {
        monitor.record_link_failure("rare", "reset", FLAP_WINDOW / 2 * round);
        monitor.record_link_failure(&format!("once {round}"), "reset", FLAP_WINDOW / 2 * round);
        assert!(assess(&mut monitor, &status, FLAP_WINDOW / 2 * round).is_healthy());
    }
    let now = FLAP_WINDOW * 4;
    for _ in 0..4 {
        assert!(assess(&mut monitor, &status, now).is_healthy());
        monitor.record_link_failure("hub", "timed out", now);
    }
    let health = assess(&mut monitor, &status, now);
    assert_eq!(kinds(&health), ["link_flapping"]);
    assert!(health.problems[0].cause.contains("link to hub went") && health.problems[0].cause.ends_with("timed out"));
    assert!(assess(&mut monitor, &status, now + FLAP_WINDOW).is_healthy());
}

#[test]
fn a_full_peer_and_a_spare_uplink_are_not_problems() {
    let peers = vec![PeerStatus { address: "there".into(), ..PeerStatus::default() }];
    let (mut monitor, mut status) = (HealthMonitor::default(), NodeStatus { peers, ..NodeStatus::default() });
    assert!(monitor.assess(&status, &StatusExt::default(), &["there".into()], SECOND).is_healthy());
    status.broker.uplink =
        Some(UplinkStatus { link: Some(1), path: vec!["00000000000000aa".into()], ..UplinkStatus::default() });
    assert!(assess(&mut monitor, &status, SECOND).is_healthy());
}

#[test]
fn an_unreachable_broker_keeps_its_name() {
    let mut status = NodeStatus::default();
    status.broker.brokers = vec![BrokerStatus { id: "00000000000000aa".into(), ..BrokerStatus::default() }];
    status.past_neighbours.insert("00000000000000aa".into(), "enroute-node 0.1.0 on mill".into());
    let health = assess(&mut HealthMonitor::default(), &status, SECOND);
    assert_eq!(health.problems[0].cause, "there is no route to mill (00000000000000aa)");
}

#[test]
fn problems_and_log_gaps_of_the_extension_count() {
    let mut extension = StatusExt::default();
    extension.problems.push(Problem::new("two_homes", "a cause", "a remedy"));
    extension.counters.log_gaps = 1;
    let health = HealthMonitor::default().assess(&NodeStatus::default(), &extension, &[], SECOND);
    assert_eq!((health.state, kinds(&health)), (HealthState::Degraded, vec!["two_homes", "log_gap"]));
}

#[test]
fn a_leaf_without_a_roster_names_its_former_hub() {
    let (mut status, mut extension) = (NodeStatus::default(), StatusExt::default());
    status.past_neighbours.insert("00000000000000ab".into(), "enroute-node 0.1.4 on hub".into());
    extension.problems.push(Problem::new("gap", "broker 00000000000000ab, which is unreachable", ""));
    let health = HealthMonitor::default().assess(&status, &extension, &[], SECOND);
    assert_eq!(health.problems[0].cause, "broker hub (00000000000000ab), which is unreachable");
}
