//! The health that a running node reports.

use crate::support::{address, can_reach, client, configured, event, filter, listening, start, until, within};
use enroute_client::Builder;
use enroute_node::{Keypair, Node, NodeConfig, StatusReport};

fn has_problem(report: &StatusReport, kind: &str) -> bool {
    report.health.problems.iter().any(|problem| problem.kind == kind)
}

#[tokio::test]
async fn drops_outlive_the_slow_client() {
    let config = NodeConfig { client_queue_events: 10, ..NodeConfig::default() };
    let node = configured(config).await;
    let slow = Builder::new(address(&node)).software("enroute-test 1 as billing").delivery_window(4).connect();
    let slow = within("connect", slow).await.unwrap();
    within("subscribe", slow.subscribe("all", filter("TRUE"))).await.unwrap();
    let publisher = client(&node).await;
    within("publish", publisher.publish(event(0))).await.unwrap();
    let report = within("status", publisher.status_report()).await.unwrap();
    assert!(report.health.is_healthy(), "{:?}", report.health);
    let [(number, address)] = Vec::from_iter(&report.client_addresses)[..] else { panic!("{report:?}") };
    assert!(address.starts_with("127.0.0.1:") && report.client_names[number] == "billing", "{report:?}");

    for n in 1..100 {
        within("publish", publisher.publish(event(n))).await.unwrap();
    }
    slow.close().await;
    until(&node, "the client's end", |status| status.clients.len() == 1).await;
    let report = within("status", publisher.status_report()).await.unwrap();
    assert!(has_problem(&report, "slow_client") && report.health.problems[0].cause.contains("(billing)"), "{report:?}");
    assert!((86..=90).contains(&report.dropped.clients), "{:?}", report.dropped);
    assert_eq!(node.metrics().await.unwrap()["dropped_for_clients"], report.dropped.clients);
}

#[tokio::test]
async fn a_neighbour_that_keeps_restarting_is_a_flapping_link() {
    let (hub, keypair) = (listening().await, Keypair::generate_ed25519());
    for _ in 0..4 {
        assert!(!has_problem(&hub.status_report().await.unwrap(), "link_flapping"));
        let other = start(Node::builder().keypair(keypair.clone()).mesh(false).peer(address(&hub))).await;
        can_reach(&hub, &[&other]).await;
        other.shutdown().await;
        until(&hub, "the link's end", |status| status.link_queues.is_empty()).await;
    }
    assert!(has_problem(&hub.status_report().await.unwrap(), "link_flapping"));
}
