//! A publisher that is faster than a subscriber at another broker.

use crate::support::{
    address, client, event_with_payload, filter, linked, loopback, number, stalled, start, until, within,
};
use enroute_node::{
    Client, Compression, FullLink, Node, NodeBuilder, NodeConfig, Settings, SlowSubscriber, Subscribed,
};

/// The limit of client and link queues, which is more than one batch.
const QUEUE_EVENTS: usize = 300;
/// More events than these queues and the connections' buffers hold.
const EVENTS: i64 = 2_000;
const PAYLOAD_BYTES: usize = 16 << 10;

async fn broker(full_link: FullLink, peer: Option<&Node>) -> Node {
    let config = NodeConfig {
        client_queue_events: QUEUE_EVENTS,
        link_queue_events: QUEUE_EVENTS,
        full_link,
        mesh: false,
        ..NodeConfig::default()
    };
    // On a busy machine the link counts as slow, and all events would fit into its buffers once they are compressed.
    let mut settings = Settings::default();
    settings.compression = Some(Compression::Off);
    let builder = Node::builder().config(config).settings(settings).listen(loopback());
    let builder = peer.map(address).into_iter().fold(builder, NodeBuilder::peer);
    start(builder).await
}

/// Publishes all events, each after the receipt for the previous one.
async fn publish_all(publisher: Client) -> Client {
    for n in 0..EVENTS {
        within("publish", publisher.publish(event_with_payload(n, PAYLOAD_BYTES))).await.unwrap();
    }
    publisher
}

#[tokio::test]
async fn a_blocking_link_loses_nothing_and_lets_control_pass() {
    let near = broker(FullLink::PushBack, None).await;
    let far = broker(FullLink::PushBack, Some(&near)).await;
    linked(&near, &[&far]).await;
    let slow = stalled(&far, SlowSubscriber::PushBack).await;
    let publishing = tokio::spawn(publish_all(client(&near).await));
    until(&near, "a full link", |status| status.link_queues[0].events_waiting >= QUEUE_EVENTS as u64).await;
    // Control messages overtake the queued events.
    let other = client(&far).await;
    let answer = within("subscribe", other.subscribe("none", filter("n < 0"))).await.unwrap();
    assert_eq!(answer, Subscribed::InForce { brokers: 1 });
    for n in 0..EVENTS {
        let delivery = within("a delivery", slow.next()).await.unwrap();
        assert_eq!(number(&delivery.event), n);
    }
    drop(within("the publisher", publishing).await.unwrap());
    for node in [&near, &far] {
        let status = node.status().await.unwrap();
        assert!(status.link_queues.iter().all(|link| link.events_dropped == 0), "{status:?}");
        assert!(status.clients.iter().all(|client| client.dropped == 0), "{status:?}");
    }
}

#[tokio::test]
async fn a_dropping_link_counts_drops_and_does_not_block() {
    let near = broker(FullLink::Drop, None).await;
    let far = broker(FullLink::Drop, Some(&near)).await;
    linked(&near, &[&far]).await;
    let slow = stalled(&far, SlowSubscriber::PushBack).await;
    let publisher = publish_all(client(&near).await).await;
    let status = near.status().await.unwrap();
    let link = &status.link_queues[0];
    assert!(link.events_dropped > 0 && link.events_waiting <= QUEUE_EVENTS as u64, "{link:?}");
    // The events that were not dropped arrive in order, and then the link works as before.
    let mut numbers = Vec::new();
    let all = async {
        while numbers.len() as u64 + dropped(&near).await + dropped(&far).await < EVENTS as u64 {
            match slow.try_next() {
                Some(delivery) => numbers.push(number(&delivery.event)),
                None => tokio::task::yield_now().await,
            }
        }
    };
    within("what was not dropped", all).await;
    assert!(numbers.is_sorted_by(|a, b| a < b), "{numbers:?}");
    within("publish", publisher.publish(event_with_payload(EVENTS, PAYLOAD_BYTES))).await.unwrap();
    assert_eq!(number(&within("a delivery", slow.next()).await.unwrap().event), EVENTS);
}

async fn dropped(node: &Node) -> u64 {
    let status = node.status().await.unwrap();
    let links = status.link_queues.iter().map(|link| link.events_dropped);
    links.chain(status.clients.iter().map(|client| client.dropped)).sum()
}
