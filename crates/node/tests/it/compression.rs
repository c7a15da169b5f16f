//! Compression and the order of events on a slow link.

use crate::support::{address, client, event, event_with_payload, filter, linked, plain, start, take, within};
use crate::throttled::throttled;
use enroute_node::{Client, Compression, LinkCompression, Mode, Node, Settings};

async fn node(compression: Compression, peer: Option<enroute_node::Multiaddr>) -> Node {
    let mut settings = Settings::default();
    settings.compression = Some(compression);
    start(peer.into_iter().fold(plain().settings(settings), |builder, peer| builder.peer(peer))).await
}

async fn compression_of(node: &Node) -> LinkCompression {
    node.status_report().await.unwrap().link_compression.into_values().next().expect("a link")
}

/// Connects a publisher and a subscriber at opposite ends of a link.
async fn clients(near: &Node, far: &Node) -> (Client, Client) {
    linked(near, &[far]).await;
    let (publisher, subscriber) = (client(near).await, client(far).await);
    within("subscribe", subscriber.subscribe("all", filter("TRUE"))).await.unwrap();
    (publisher, subscriber)
}

async fn publish_all(publisher: &Client, mode: Mode, count: i64, payload_bytes: usize) {
    let mut receipts = Vec::new();
    for n in 0..count {
        receipts.push(publisher.publish_as_nowait(mode, event_with_payload(n, payload_bytes)).await.unwrap());
    }
    within("receipts", futures::future::try_join_all(receipts)).await.unwrap();
}

#[tokio::test]
async fn either_end_turns_compression_on_or_off_for_both_directions() {
    use Compression::{Auto, Off, On};
    for (own, other, mode) in [(Auto, On, "on"), (On, Auto, "on"), (On, Off, "off"), (Off, On, "off")] {
        let near = node(own, None).await;
        let far = node(other, Some(address(&near))).await;
        let (publisher, subscriber) = clients(&near, &far).await;
        // Each event spans several blocks.
        publish_all(&publisher, Mode::BestEffort, 5, 200_000).await;
        assert_eq!(take(&subscriber, 5).await, [0, 1, 2, 3, 4]);
        let (sender, receiver) = (compression_of(&near).await, compression_of(&far).await);
        assert_eq!((&*sender.mode, &*receiver.mode), (mode, mode));
        assert_eq!(sender.sent_bytes > 1_000_000, mode == "on", "{sender:?}");
        assert_eq!(receiver.received_bytes > 1_000_000, mode == "on", "{receiver:?}");
        assert!(sender.sent_compressed_bytes < 10_000, "{sender:?}");
    }
}

#[tokio::test]
async fn a_burst_on_a_slow_link_is_compressed_by_default() {
    let near = node(Compression::Auto, None).await;
    let far = node(Compression::Auto, Some(throttled(&near).await)).await;
    let (publisher, subscriber) = clients(&near, &far).await;
    publish_all(&publisher, Mode::BestEffort, 600, 500).await;
    assert_eq!(take(&subscriber, 600).await, Vec::from_iter(0..600));
    let sender = compression_of(&near).await;
    assert!(sender.sent_bytes > 5 * sender.sent_compressed_bytes, "{sender:?}");
}

#[tokio::test]
async fn a_fresh_event_overtakes_a_backlog_without_compression() {
    const BACKLOG: usize = 400;
    let near = node(Compression::Off, None).await;
    let far = node(Compression::Off, Some(throttled(&near).await)).await;
    let (publisher, subscriber) = clients(&near, &far).await;
    within("publish", publisher.publish_as(Mode::Reliable, event(-2))).await.unwrap();
    assert_eq!(take(&subscriber, 1).await, [-2]);
    publish_all(&publisher, Mode::Reliable, BACKLOG as i64, 1_000).await;
    within("publish", publisher.publish(event(-1))).await.unwrap();
    let mut numbers = take(&subscriber, BACKLOG + 1).await;
    assert_ne!(numbers.last(), Some(&-1));
    numbers.retain(|n| *n >= 0);
    assert_eq!(numbers, Vec::from_iter(0..BACKLOG as i64));
}
