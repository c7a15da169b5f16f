//! Subscribers that stop reading.

use crate::support::{
    client, configured, directory, end_of, event, filter, message, number, stalled, take, until, within,
};
use enroute_node::{Client, Mode, Node, NodeConfig, Notice, Options, SlowSubscriber};
use std::time::Duration;

/// The limit of a client's queue at the broker.
const QUEUE_EVENTS: usize = 10;
const EVENTS: i64 = 200;

async fn node() -> Node {
    let config = NodeConfig { client_queue_events: QUEUE_EVENTS, ..NodeConfig::default() };
    configured(config).await
}

#[tokio::test]
async fn a_stalled_subscriber_does_not_affect_others() {
    for policy in [SlowSubscriber::DropOldest, SlowSubscriber::DropNewest, SlowSubscriber::Disconnect] {
        let node = node().await;
        let stalled = stalled(&node, policy).await;
        let (busy, publisher) = (client(&node).await, client(&node).await);
        within("subscribe", busy.subscribe("all", filter("TRUE"))).await.unwrap();
        for n in 0..EVENTS {
            within("publish", publisher.publish(event(n))).await.unwrap();
            assert_eq!(take(&busy, 1).await, [n]);
        }
        match policy {
            SlowSubscriber::DropOldest | SlowSubscriber::DropNewest => {
                let of = |status: &enroute_node::NodeStatus| {
                    let name = if policy == SlowSubscriber::DropOldest { "drop_oldest" } else { "drop_newest" };
                    let client = status.clients.iter().find(|c| c.slow_subscriber == name && c.dropped > 0);
                    client.map(|c| (c.delivered, c.dropped, c.waiting))
                };
                let status = until(&node, "drops", |status| of(status).is_some()).await;
                let (delivered, dropped, waiting) = of(&status).unwrap();
                assert_eq!((delivered + dropped + waiting, waiting), (EVENTS as u64, QUEUE_EVENTS as u64));
                // The client still gets replies, and then the queued events.
                within("unsubscribe", stalled.unsubscribe("all")).await.unwrap();
                let numbers = take(&stalled, (delivered + waiting) as usize).await;
                assert!(numbers.is_sorted(), "{numbers:?}");
                let newest_kept = numbers.contains(&(EVENTS - 1));
                assert_eq!(newest_kept, policy == SlowSubscriber::DropOldest, "{numbers:?}");
            }
            SlowSubscriber::Disconnect => {
                let notice = within("the end", stalled.next_notice()).await.unwrap();
                assert!(
                    matches!(&notice, Notice::Disconnected { reason } if reason.contains("too much")),
                    "{notice:?}"
                );
                until(&node, "its end", |status| status.clients.len() == 2).await;
            }
            SlowSubscriber::PushBack => unreachable!("it does cost others something"),
        }
    }
}

#[tokio::test]
async fn backpressure_blocks_the_publisher_and_loses_nothing() {
    let node = node().await;
    let slow = stalled(&node, SlowSubscriber::PushBack).await;
    let publisher = client(&node).await;
    let publishing = tokio::spawn(async move {
        for n in 0..EVENTS {
            within("publish", publisher.publish(event(n))).await.unwrap();
        }
        publisher
    });
    // The subscriber reads nothing until its queue is full.
    until(&node, "a full queue", |status| status.clients.iter().any(|client| client.waiting >= QUEUE_EVENTS as u64))
        .await;
    assert_eq!(take(&slow, EVENTS as usize).await, (0..EVENTS).collect::<Vec<_>>());
    drop(within("the publisher", publishing).await.unwrap());
    let status = node.status().await.unwrap();
    assert!(status.clients.iter().all(|client| client.dropped == 0), "{:?}", status.clients);
}

#[tokio::test]
async fn a_stalled_subscriber_blocks_the_publisher_for_a_limited_time() {
    let node = node().await;
    let options = Options { delivery_window: 4, slow_subscriber: Some(SlowSubscriber::PushBack), ..Options::default() };
    let stalled = within("connect", node.client_with(options)).await.unwrap();
    within("subscribe", stalled.subscribe("all", filter("TRUE"))).await.unwrap();
    // Both clients are in this process, so the clock can skip each wait of the blocked publisher.
    tokio::time::pause();
    let publisher = client(&node).await;
    for n in 0..3 * QUEUE_EVENTS as i64 {
        within("publish", publisher.publish(event(n))).await.unwrap();
    }
    let status = until(&node, "drops", |status| status.clients.iter().any(|client| client.dropped > 0)).await;
    assert!(status.clients.iter().all(|client| client.waiting <= 2 * QUEUE_EVENTS as u64), "{:?}", status.clients);
}

/// A broker with a log and short queues, and a client whose window is full after four events.
async fn with_log(name: &str, slow_subscriber: Option<SlowSubscriber>) -> (Node, Client) {
    let config = NodeConfig { client_queue_events: QUEUE_EVENTS, ..NodeConfig::default() };
    let node = Node::builder().config(config).data_dir(directory(name)).start().await.unwrap();
    let options = Options { delivery_window: 4, slow_subscriber, ..Options::default() };
    let slow = within("connect", node.client_with(options)).await.unwrap();
    (node, slow)
}

async fn publish_all(node: &Node, mode_of: fn(i64) -> Mode) {
    let publisher = client(node).await;
    for n in 0..EVENTS {
        within("publish", publisher.publish_as(mode_of(n), event(n))).await.unwrap();
    }
}

#[tokio::test]
async fn a_full_queue_postpones_durable_events_and_drops_only_the_others() {
    let (node, slow) = with_log("postponing", None).await;
    // An event that matches both lists them by handle, and the first such event is postponed with their definitions.
    within("subscribe", slow.subscribe("all", filter("TRUE"))).await.unwrap();
    within("subscribe", slow.subscribe("late", filter("n >= 6"))).await.unwrap();
    publish_all(&node, |n| if n % 2 == 0 { Mode::Durable } else { Mode::BestEffort }).await;
    let (mut durable, mut others) = (Vec::new(), Vec::new());
    while durable.last() != Some(&(EVENTS - 2)) || others.last() != Some(&(EVENTS - 1)) {
        let delivery = within("an event", slow.next()).await.unwrap();
        let n = number(&delivery.event);
        assert_eq!(delivery.subscriptions.join(" "), if n < 6 { "all" } else { "all late" });
        if n % 2 == 0 { &mut durable } else { &mut others }.push(n);
    }
    assert_eq!(durable, Vec::from_iter((0..EVENTS).step_by(2)));
    assert!(others.is_sorted() && others.len() <= QUEUE_EVENTS + 4, "{others:?}");
    assert_eq!(slow.connection().borrow().lost(), EVENTS as u64 / 2 - others.len() as u64);
}

#[tokio::test]
async fn a_client_that_names_its_policy_or_has_qos_0_gets_the_newest_durable_events() {
    for policy in [Some(SlowSubscriber::DropOldest), None] {
        let (node, slow) = with_log("no-postponing", policy).await;
        if policy.is_none() {
            within("follow", slow.execute(enroute_types::Command::FollowRetained)).await.unwrap();
        }
        within("subscribe", slow.subscribe("all", filter("TRUE"))).await.unwrap();
        publish_all(&node, |_| Mode::Durable).await;
        let newest = EVENTS - QUEUE_EVENTS as i64..EVENTS;
        assert_eq!(take(&slow, 4 + QUEUE_EVENTS).await, Vec::from_iter((0..4).chain(newest)));
        node.shutdown().await;
    }
}

#[tokio::test]
async fn the_full_buffer_of_a_consumer_keeps_durable_events() {
    let (node, slow) = with_log("full-buffer", None).await;
    let mut consumer = within("subscribe", slow.consumer(filter("TRUE")).capacity(3)).await.unwrap();
    publish_all(&node, |_| Mode::Durable).await;
    for n in 0..EVENTS {
        assert_eq!(number(message(&mut consumer).await.event()), n);
    }
}

#[tokio::test]
async fn an_unread_consumer_with_few_durable_events_holds_up_no_other() {
    let (_node, slow) = with_log("unread-consumer", None).await;
    let mut unread = within("subscribe", slow.consumer(filter("TRUE")).capacity(3).ignore_losses()).await.unwrap();
    let mut busy = within("subscribe", slow.consumer(filter("TRUE"))).await.unwrap();
    for n in 0..EVENTS {
        let mode = if n < 2 { Mode::Durable } else { Mode::BestEffort };
        within("publish", slow.publish_as(mode, event(n))).await.unwrap();
        assert_eq!(number(message(&mut busy).await.event()), n);
    }
    for n in (0..2).chain(EVENTS - 3..EVENTS) {
        assert_eq!(number(message(&mut unread).await.event()), n);
    }
}

/// The events that are not durable and that a replay receives without an acknowledgement.
const REPLAY_WINDOW: i64 = 4_096;

#[tokio::test]
async fn a_stalled_replay_follows_the_policy_and_keeps_its_durable_events_in_order() {
    use SlowSubscriber::{Disconnect, DropNewest, DropOldest, PushBack};
    let (end, queue) = (REPLAY_WINDOW + EVENTS, QUEUE_EVENTS as i64);
    let durable = REPLAY_WINDOW + 5;
    for policy in [DropOldest, DropNewest, Disconnect, PushBack] {
        let config = NodeConfig { client_queue_events: QUEUE_EVENTS, ..NodeConfig::default() };
        let directory = directory("stalled-replay");
        let node = Node::builder().config(config).data_dir(directory).start().await.unwrap();
        let options = Options { slow_subscriber: Some(policy), reconnect: false, ..Options::default() };
        let (slow, publisher) = (within("connect", node.client_with(options)).await.unwrap(), client(&node).await);
        within("a source", publisher.publish_as(Mode::Durable, event(-1))).await.unwrap();
        let mut replay =
            within("replay", slow.consumer(filter("n >= 0")).name("all").since(Duration::ZERO).ignore_losses())
                .await
                .unwrap();
        assert!(within("the history", replay.next_past()).await.is_none());
        let publishing = tokio::spawn(async move {
            for n in 0..end {
                let mode = if n == durable { Mode::Durable } else { Mode::BestEffort };
                within("publish", publisher.publish_as(mode, event(n))).await.unwrap();
            }
        });
        let expected: Vec<i64> = match policy {
            DropOldest => (0..REPLAY_WINDOW).chain([durable]).chain(end - queue..end).collect(),
            DropNewest => (0..=REPLAY_WINDOW + queue).collect(),
            Disconnect => (0..REPLAY_WINDOW).collect(),
            PushBack => (0..end).collect(),
        };
        if policy == PushBack {
            until(&node, "a full queue", |status| status.clients.iter().any(|it| it.waiting >= queue as u64)).await;
        } else {
            within("the publisher", publishing).await.unwrap();
        }
        for n in &expected {
            assert_eq!(message(&mut replay).await.event, event(*n), "{policy:?}");
        }
        if policy == Disconnect {
            end_of(&mut replay).await;
        } else {
            let (status, lost) = (node.status().await.unwrap(), end as u64 - expected.len() as u64);
            let dropped: u64 = status.clients.iter().map(|client| client.dropped).sum();
            assert_eq!((dropped, status.broker.counters.lost_overflow), (lost, 0), "{policy:?}");
            within("the report", slow.lost().wait_for(|reported| *reported == lost)).await.unwrap();
        }
        node.shutdown().await;
    }
}
