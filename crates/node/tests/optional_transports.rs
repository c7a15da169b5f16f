//! Tests of the features `quic` and `mdns`. They have their own binary, because with `mdns` every node sends multicast
//! packets and links to any other that it finds. For the same reason, each test runs in a network namespace.

#[path = "it/support.rs"]
#[expect(dead_code, reason = "the other tests use the rest")]
mod support;

use enroute_node::{Node, Settings, parse_address};
use enroute_testkit::{in_network_namespace, ip};
use support::{address, assert_delivers, client, event_with_payload, filter, linked, start, take, until, within};

#[tokio::test]
async fn brokers_and_clients_connect_over_quic() {
    if !in_network_namespace("brokers_and_clients_connect_over_quic") {
        return;
    }
    let hub = start(Node::builder().listen(parse_address("/ip4/127.0.0.1/udp/0/quic-v1").unwrap())).await;
    let core = start(Node::builder().peer(address(&hub))).await;
    linked(&core, &[&hub]).await;
    let leaf = start(Node::builder().leaf([address(&hub)])).await;
    until(&leaf, "the uplink", |status| status.peers[0].linked).await;
    let remote = within("connect", enroute_client::connect(address(&hub))).await.unwrap();
    assert_delivers(&client(&leaf).await, &remote, -1).await;

    // This is more than the window of a stream.
    let (publisher, subscriber) = (client(&core).await, remote);
    within("subscribe", subscriber.subscribe("all", filter("n >= 0"))).await.unwrap();
    for n in 0..40 {
        within("publish", publisher.publish(event_with_payload(n, 60_000))).await.unwrap();
    }
    assert_eq!(take(&subscriber, 40).await, (0..40).collect::<Vec<_>>());
}

#[tokio::test]
async fn brokers_find_each_other_with_mdns() {
    if !in_network_namespace("brokers_find_each_other_with_mdns") {
        return;
    }
    // mDNS ignores loopback.
    ip("link add near type veth peer name far");
    ip("address add 192.0.2.1/24 dev near");
    ip("link set near up");
    ip("link set far up");
    let mut open = Settings::default();
    open.open_network = true;
    let builder = Node::builder().settings(open).listen(parse_address("192.0.2.1:0").unwrap()).mesh(false);
    let without_peers = || start(builder.clone());
    let (first, second) = (without_peers().await, without_peers().await);
    linked(&first, &[&second]).await;
    assert_delivers(&client(&first).await, &client(&second).await, 1).await;
}
