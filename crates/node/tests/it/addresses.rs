//! Wildcard listeners, each in a network namespace with interfaces of its own.

use crate::support::{start, until, within};
use enroute_node::{Multiaddr, Node, NodeBuilder, NodeError, NodeStatus, Settings, parse_address};
use enroute_testkit::{in_network_namespace, ip};

fn address(text: &str) -> Multiaddr {
    parse_address(text).unwrap()
}

fn hosts(status: &NodeStatus) -> Vec<&str> {
    let mut hosts: Vec<&str> = status.addresses.iter().map(|address| address.split('/').nth(2).unwrap()).collect();
    hosts.sort_unstable();
    hosts
}

/// A builder for a node that anybody in the test's network namespace may connect to.
fn open() -> NodeBuilder {
    let mut settings = Settings::default();
    settings.open_network = true;
    Node::builder().settings(settings)
}

#[tokio::test]
async fn both_families_share_a_port() {
    if !in_network_namespace("addresses::both_families_share_a_port") {
        return;
    }
    for (port, [first, second]) in [(7440, ["0.0.0.0", "[::]"]), (7441, ["[::]", "0.0.0.0"])] {
        let at = |host: &str| address(&format!("{host}:{port}"));
        let node = start(open().listen(at(first)).listen(at(second))).await;
        for host in ["127.0.0.1", "[::1]"] {
            assert_eq!(within("connect", enroute_client::connect(at(host))).await.unwrap().broker(), node.id());
        }
        for host in [first, second] {
            let rival = open().listen(at(host)).start().await;
            assert!(matches!(rival, Err(NodeError::Listen { .. })), "{host} is taken");
        }
    }
}

#[tokio::test]
async fn the_local_end_of_a_modem_is_announced() {
    if !in_network_namespace("addresses::the_local_end_of_a_modem_is_announced") {
        return;
    }
    ip("address add 10.9.0.1 peer 10.9.0.2 dev lo");
    let node = start(open().listen(address("0.0.0.0:7440"))).await;
    until(&node, "the first address", |status| hosts(status) == ["10.9.0.1", "127.0.0.1"]).await;
    ip("address del 10.9.0.1 peer 10.9.0.2 dev lo");
    ip("address add 10.9.0.7 peer 10.9.0.2 dev lo");
    until(&node, "the address after a redial", |status| hosts(status) == ["10.9.0.7", "127.0.0.1"]).await;
}

#[tokio::test]
async fn a_broker_starts_before_its_interface_has_an_address() {
    if !in_network_namespace("addresses::a_broker_starts_before_its_interface_has_an_address") {
        return;
    }
    ip("address del ::1 dev lo");
    let node = start(open().listen(address("0.0.0.0:7440")).listen(address("[::]:7440"))).await;
    ip("address add fd00::1 peer fd00::2 dev lo");
    until(&node, "the new address", |status| hosts(status) == ["127.0.0.1", "fd00::1"]).await;
}
