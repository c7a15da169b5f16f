//! A node that starts, publishes and stops.

use crate::support::{
    address, client, event, event_with_payload, filter, loopback, message, number, start, take, unresponsive, until,
    within,
};
use enroute_node::{ClientError, Mode, Node, NodeBuilder, NodeStatus, RejectionKind, Settings};
use enroute_testkit::TempDir;
use futures::{FutureExt, StreamExt};
use libp2p::swarm::SwarmEvent;
use libp2p::{Multiaddr, SwarmBuilder, noise, tcp, yamux};
use std::time::Duration;

/// An address that refuses connections.
fn closed() -> Multiaddr {
    "/memory/404".parse().unwrap()
}

async fn publish_and_stop(builder: NodeBuilder, mode: Mode, n: i64) {
    let node = start(builder).await;
    within("the receipt", client(&node).await.publish_as(mode, event(n))).await.unwrap();
    within("the stop", node.shutdown()).await;
    assert_eq!(node.lost_at_shutdown(), 0);
}

#[tokio::test]
async fn a_node_that_stops_at_once_delivers_its_events() {
    for mode in [Mode::Reliable, Mode::Durable] {
        for is_leaf in [true, false] {
            let scratch = TempDir::new("wakes");
            let hub = start(Node::builder().listen(loopback())).await;
            let subscriber = client(&hub).await;
            within("the subscription", subscriber.subscribe("all", filter("n >= 0"))).await.unwrap();
            for n in 0..3 {
                let builder = Node::builder().data_dir(scratch.join("sensor"));
                let builder =
                    if is_leaf { builder.leaf([closed(), address(&hub)]) } else { builder.peer(address(&hub)) };
                publish_and_stop(builder, mode, n).await;
                assert_eq!(take(&subscriber, 1).await, [n], "{mode:?}, {is_leaf}");
            }
        }
    }
}

#[tokio::test]
async fn a_wait_for_the_upload_covers_pipelined_events_and_outlives_the_leafs_directory() {
    let scratch = TempDir::new("wakes");
    let hub = start(Node::builder().listen(loopback()).data_dir(scratch.join("hub"))).await;
    let backend = client(&hub).await;
    let _consumer = backend.consumer(filter("n >= 0")).durable("readings").await.unwrap();
    let leaf = start(Node::builder().leaf([address(&hub)]).data_dir(scratch.join("leaf"))).await;
    let device = client(&leaf).await;
    for n in 0..500 {
        drop(device.publish_as_nowait(Mode::Durable, event(n)).await.unwrap());
    }
    within("the upload", device.wait_uploaded(Duration::MAX)).await.unwrap();
    assert_eq!(hub.status_ext().await.unwrap().durable_waiting, 500);
    let Err(ClientError::Refused(refusal)) = backend.wait_uploaded(Duration::MAX).await else {
        panic!("a core broker")
    };
    assert_eq!(refusal.rejection().unwrap().kind, RejectionKind::InvalidArgument);
}

#[tokio::test]
async fn a_first_wake_gets_an_earlier_command_once() {
    let scratch = TempDir::new("wakes");
    let hub = start(Node::builder().listen(loopback()).data_dir(scratch.join("hub"))).await;
    client(&hub).await.publish_as(Mode::Durable, event(1)).await.unwrap();
    for expected in [1, 0] {
        let leaf = start(Node::builder().leaf([address(&hub)]).data_dir(scratch.join("leaf"))).await;
        let device = client(&leaf).await;
        let commands = device.consumer(filter("n = 1")).durable("commands").since(Duration::from_hours(24));
        let mut commands = within("the consumer", commands).await.unwrap();
        assert_eq!(within("the call", device.sync(Duration::MAX)).await.unwrap().waiting, expected);
        for _ in 0..expected {
            let command = message(&mut commands).await;
            assert_eq!(number(command.event()), 1);
            command.ack().await.unwrap();
        }
        leaf.shutdown().await;
    }
}

#[tokio::test]
async fn a_leaf_moves_away_from_a_hub_that_cannot_store() {
    let scratch = TempDir::new("wakes");
    let hub = |name: &str| {
        let text = "archive = true\nretention_policy = 'refuse'\nretention_size = '4 MiB'";
        let (config, settings) = Settings::from_toml(text).unwrap();
        Node::builder().config(config).settings(settings).listen(loopback()).data_dir(scratch.join(name))
    };
    let full = start(hub("full")).await;
    let other = start(hub("other")).await;
    let leaf = start(Node::builder().leaf([address(&full), address(&other)]).data_dir(scratch.join("leaf"))).await;
    let is_at = |hub: &Node, status: &NodeStatus| {
        status.broker.uplink.as_ref().is_some_and(|it| it.path.last() == Some(&hub.id().to_string()))
    };
    until(&leaf, "the first hub", |status| is_at(&full, status)).await;
    let backend = client(&full).await;
    let unread = backend.durable_handle("unread").await.unwrap();
    unread.create(filter("n >= 0"), Default::default(), Default::default()).await.unwrap();
    let filling = async { while backend.publish_as(Mode::Durable, event_with_payload(0, 64 << 10)).await.is_ok() {} };
    within("a full log", filling).await;
    until(&leaf, "the other hub", |status| is_at(&other, status)).await;
    let device = client(&leaf).await;
    device.publish_as(Mode::Durable, event(1)).await.unwrap();
    within("the call", device.sync(Duration::MAX)).await.unwrap();
}

#[tokio::test]
async fn a_close_does_not_wait_for_a_call_that_waits_for_the_upload() {
    let scratch = TempDir::new("wakes");
    let (_listener, silent) = unresponsive();
    let leaf = start(Node::builder().leaf([silent]).data_dir(scratch.join("leaf"))).await;
    let device = client(&leaf).await;
    device.publish_as(Mode::Durable, event(1)).await.unwrap();
    assert!(device.wait_uploaded(Duration::MAX).now_or_never().is_none());
    tokio::time::pause();
    let began = tokio::time::Instant::now();
    device.close().await;
    assert!(began.elapsed() < Duration::from_secs(1), "{:?} of virtual time", began.elapsed());
}

#[tokio::test]
async fn a_peer_without_the_protocol_is_reported_as_no_broker() {
    let mut stranger = SwarmBuilder::with_new_identity()
        .with_tokio()
        .with_tcp(tcp::Config::new(), noise::Config::new, yamux::Config::default)
        .unwrap()
        .with_behaviour(|_| libp2p_stream::Behaviour::new())
        .unwrap()
        .build();
    stranger.listen_on(loopback()).unwrap();
    let SwarmEvent::NewListenAddr { address, .. } = stranger.select_next_some().await else { panic!("no address") };
    tokio::spawn(stranger.for_each(async |_| ()));
    let leaf = start(Node::builder().leaf([address])).await;
    let status = until(&leaf, "the failure", |status| status.peers[0].last_error.is_some()).await;
    assert!(status.peers[0].last_error.as_ref().unwrap().contains("not an Enroute broker"), "{:?}", status.peers);
}
