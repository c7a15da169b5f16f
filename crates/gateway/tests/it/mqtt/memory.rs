//! The broker's account of memory, and its behaviour at `memory_limit`.

use super::client::{Client, id, message, persistent, will, with_qos};
use crate::site::{FrozenClock, Site, Stream, soon};
use enroute_client_core::MemoryUsage;
use enroute_client_core::live::TableOptions;
use enroute_client_core::memory::{Charge, Inlet};
use enroute_filter::Event;
use enroute_node::{MemoryLimit, Mode, Node, NodeBuilder, Settings};
use enroute_testkit::TempDir;
use rmqtt_codec::types::{Publish, QoS};
use rmqtt_codec::v5::{Connect, Packet};

const MQTT: &str = "mqtt = '127.0.0.1:0'";
const MIN_LIMIT: u64 = 64 << 20;

fn limited(limit: Option<u64>, directory: &TempDir) -> NodeBuilder {
    let mut settings = Settings::default();
    settings.memory_limit = limit.map(MemoryLimit::Bytes);
    Node::builder().settings(settings).data_dir(directory.path("data"))
}

/// Starts a broker whose stored state exceeds its share and the reserve of sessions, because an earlier run without a
/// limit has stored it.
async fn overfull(directory: &TempDir) -> Site {
    let site = Site::of(limited(None, directory), MQTT).await;
    let (mut client, payload) = (Client::new(&site, "maps").await, "x".repeat(1 << 20));
    for number in 0..16 {
        client.publish(retained(&format!("maps/{number}"), &payload)).await;
    }
    let mut known = Client::connect(&site, persistent("known")).await.0;
    for number in 0.. {
        assert_eq!(known.subscribe(&format!("{number}{}", &payload[..10_000]), with_qos(QoS::AtMostOnce)).await, [0]);
        if usage(&site).await.session_bytes > MIN_LIMIT / 40 {
            break;
        }
    }
    known.disconnect().await;
    drop(client);
    site.gateway.shutdown().await;
    site.node.shutdown().await;
    drop(site);
    Site::of(limited(Some(MIN_LIMIT), directory), MQTT).await
}

fn retained(topic: &str, payload: &str) -> Publish {
    Publish { retain: true, ..message(topic, payload, QoS::AtLeastOnce) }
}

async fn usage(site: &Site) -> MemoryUsage {
    site.node.status_report().await.unwrap().resources.unwrap().memory.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lower_limit_keeps_what_is_stored_and_refuses_more_except_for_wills() {
    let directory = TempDir::new("memory");
    let site = overfull(&directory).await;
    let mut client = Client::new(&site, "client").await;
    let large = retained("new", &"x".repeat(3_000));
    let Some(Packet::PublishAck(ack)) = client.ask(large.into()).await else { panic!("no PUBACK") };
    assert!(ack.reason_code as u8 == 0x97 && ack.reason_string.unwrap().contains("memory_limit"));
    assert_eq!(Client::connect(&site, persistent("unknown")).await.1.reason_code as u8, 0x97);
    let metrics = site.call("GET /metrics", "", "").await.body;
    for line in ["enroute_problem{kind=\"memory_full\"} 1", "enroute_memory_limit_bytes 67108864"] {
        assert!(metrics.contains(line), "{metrics}");
    }
    assert!(usage(&site).await.retained_bytes > 16 << 20);

    // The gateway publishes the first will when its connection ends, and the second when its delay has passed.
    client.subscribe("wills/#", with_qos(QoS::AtMostOnce)).await;
    let clean = Connect { clean_start: true, ..Connect::default() }.client_id("clean");
    for (connect, topic, delay) in [(clean, "wills/0", 0), (persistent("known"), "wills/1", 1)] {
        let (dying, ack) = Client::connect(&site, Connect { last_will: Some(will(topic, delay)), ..connect }).await;
        assert_eq!(ack.reason_code as u8, 0);
        drop(dying);
        assert_eq!(client.message().await.topic, topic);
    }
    client.publish(retained("maps/0", "")).await;
    let retained = site.node.status_ext().await.unwrap().retained;
    assert_eq!((retained.messages, retained.tombstones, retained.dropped), (15 + 2, 1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cache_of_durable_events_is_an_owner_and_keeps_to_its_share() {
    const BYTES: u64 = 100_000;
    const SHARE: u64 = 32 << 20;
    // The test process stays far below this limit, so no publisher is slowed.
    for (limit, expected) in [(Some(32 * SHARE), SHARE), (None, 400 * BYTES)] {
        let directory = TempDir::new("memory");
        let site = Site::of(limited(limit, &directory), MQTT).await;
        let publisher = site.node.client().await.unwrap();
        let event = Event::builder().payload(vec![0; BYTES as usize]).build().unwrap();
        let publications = (0..400).map(|_| publisher.publish_as(Mode::Durable, event.clone()));
        futures::future::try_join_all(publications).await.unwrap();
        let cached = usage(&site).await.durable_cache_bytes;
        assert!(cached.abs_diff(expected) <= BYTES, "{cached}");
        let metrics = site.call("GET /metrics", "", "").await.body;
        assert!(
            metrics.contains(&format!("enroute_memory_used_bytes{{owner=\"durable_cache\"}} {cached}")),
            "{metrics}"
        );
    }
}

#[tokio::test]
async fn only_large_publications_wait_for_the_share_of_input() {
    let directory = TempDir::new("memory");
    // The test process stays far below this limit, so only the share of input applies.
    let site = Site::of(limited(Some(1 << 34), &directory), MQTT).await;
    let (mut large, mut subscriber) = (Client::new(&site, "large").await, Client::new(&site, "subscriber").await);
    subscriber.subscribe("#", with_qos(QoS::AtLeastOnce)).await;
    let occupy = || {
        let mut inlet = Inlet::new(site.node.memory());
        inlet.admits(usize::MAX, 1 << 30);
        inlet
    };
    // Each waits for the one before it to expire, which takes them far beyond the test's deadline.
    let queue: Vec<Inlet> = (0..100).map(|_| occupy()).collect();
    large.send(message("large", &"x".repeat(40_000), QoS::AtLeastOnce)).await;

    let mut other = Client::new(&site, "other").await;
    other.ping().await;
    for (topic, payload) in [("short", "1"), ("short", "")] {
        other.publish(retained(topic, payload)).await;
        assert_eq!(subscriber.take().await.topic, topic);
    }
    assert_eq!(site.call("GET /metrics", "", "").await.status, 200);
    subscriber.ping().await;
    drop(queue);
    assert_eq!(subscriber.take().await.payload.len(), 40_000);
    assert!(matches!(large.next().await, Packet::PublishAck(_)));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_events_of_stalled_clients_stay_in_the_account_and_arrive_later() {
    const MESSAGES: u64 = 64;
    const BYTES: u64 = 100_000;
    let directory = TempDir::new("memory");
    let site = Site::of(Node::builder().data_dir(directory.path("data")), MQTT).await;
    // One unacknowledged message stalls this client, whatever the kernel buffers.
    let connect = Connect { clean_start: true, receive_max: 1.try_into().ok(), ..Connect::default() };
    let mut stalled = Client::connect(&site, connect.client_id("stalled")).await.0;
    stalled.subscribe("feed", with_qos(QoS::AtLeastOnce)).await;
    let mut browser = Stream::open(&site, "/v1/events?topic=feed", "accept: text/event-stream").await;
    let mut publisher = Client::new(&site, "publisher").await;
    let payload = |number: u64| format!("{}{number:02}", "x".repeat(BYTES as usize));
    for number in 0..MESSAGES {
        publisher.publish(message("feed", &payload(number), QoS::AtLeastOnce)).await;
    }
    soon(async { while usage(&site).await.client_queue_bytes < (MESSAGES - 3) * BYTES / 2 {} }).await;
    let clients = site.node.status().await.unwrap().clients;
    assert!(clients.iter().any(|client| client.software.contains("stalled") && client.waiting >= MESSAGES - 3));

    for number in 0..MESSAGES {
        assert!(stalled.take().await.payload == payload(number));
        let mut line = String::new();
        while !line.starts_with("data: ") {
            line = browser.line().await.unwrap();
        }
        assert!(line.contains(&payload(number)));
    }
}

#[tokio::test]
async fn a_backlog_stays_in_its_queue_only_while_unacknowledged_messages_make_memory_short() {
    check_window(75, 50_000, 3, 9).await;
    // Small messages fit into a shrunk window.
    check_window(75, 10, 100, 100).await;
    // The share is full, but memory is free.
    check_window(25, 50_000, 9, 9).await;
}

/// Checks that a session gets `window` messages of its backlog while a percentage of the limit is resident and other
/// connections are charged for all of it, and the rest afterwards.
async fn check_window(resident_percent: u64, payload_bytes: usize, window: usize, backlog: usize) {
    const LIMIT: u64 = 1 << 34;
    let payload = |number: usize| format!("{number:0payload_bytes$}");
    let directory = TempDir::new("memory");
    let site = Site::of(limited(Some(LIMIT), &directory), MQTT).await;
    let mut device = Client::connect(&site, persistent("device")).await.0;
    device.subscribe("jobs", with_qos(QoS::AtLeastOnce)).await;
    device.disconnect().await;
    let mut publisher = Client::new(&site, "publisher").await;
    for number in 0..backlog {
        publisher.publish(message("jobs", &payload(number), QoS::AtLeastOnce)).await;
    }
    // The node takes no further measurement, apart from one that is due during the round trip.
    let clock = FrozenClock::new();
    publisher.ping().await;
    let mut others = Charge::new(site.node.memory());
    others.set(LIMIT as usize);
    site.node.memory().set_resident(LIMIT / 100 * resident_percent);

    let mut device = Client::connect(&site, persistent("device")).await.0;
    for number in 0..window {
        assert_eq!(device.message().await.payload, payload(number));
    }
    device.ping().await;
    drop(others);
    drop(clock);
    for number in window..backlog {
        assert_eq!(device.message().await.payload, payload(number));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_clients_leave_a_healthy_one_its_whole_window() {
    const WINDOW: usize = 16;
    let directory = TempDir::new("memory");
    let site = Site::of(limited(Some(MIN_LIMIT), &directory), MQTT).await;
    let publisher = site.node.client().await.unwrap();
    let publish = async |topic: &str, bytes: usize| {
        let event = Event::builder().attribute("topic", topic).attribute("topic.l1", topic).attribute("mqtt.qos", 1);
        publisher.publish(event.payload(vec![0xff; bytes]).build().unwrap()).await.unwrap();
    };
    let mut stalled = Vec::new();
    for name in ["a", "b", "c"] {
        let connect = Connect { clean_start: true, receive_max: 1.try_into().ok(), ..Connect::default() };
        let mut client = Client::connect(&site, connect.client_id(name)).await.0;
        client.subscribe(name, with_qos(QoS::AtLeastOnce)).await;
        for _ in 0..10 {
            publish(name, 1 << 20).await;
        }
        stalled.push(client);
    }
    soon(async { while usage(&site).await.client_queue_bytes > MIN_LIMIT / 4 {} }).await;

    let mut healthy = Client::new(&site, "healthy").await;
    healthy.subscribe("alarms", with_qos(QoS::AtLeastOnce)).await;
    for _ in 0..WINDOW {
        publish("alarms", 100_000).await;
    }
    for _ in 0..WINDOW {
        assert_eq!(healthy.message().await.payload.len(), 100_000);
    }
}

#[tokio::test]
async fn publishers_proceed_while_others_fill_the_share_of_events_in_flight() {
    const COUNT: usize = 500;
    let directory = TempDir::new("memory");
    let site = Site::of(limited(Some(1 << 30), &directory), MQTT).await;
    let mut others = Charge::for_publisher(site.node.memory());
    others.set(1 << 30);
    let payload = "x".repeat(900);

    let mut client = Client::new(&site, "backlog").await;
    for _ in 0..COUNT {
        client.send(message("readings", &payload, QoS::AtMostOnce)).await;
    }
    client.ping().await;
    for number in 1..=COUNT as u16 {
        client.send(Publish { packet_id: Some(id(number)), ..message("readings", &payload, QoS::AtLeastOnce) }).await;
    }
    for _ in 0..COUNT {
        assert!(matches!(client.next().await, Packet::PublishAck(_)));
    }

    let body = format!("{{\"text\":\"{payload}\"}}\n").repeat(COUNT);
    for headers in ["", "idempotency-key: backlog"] {
        assert_eq!(site.call("POST /v1/events?durable", headers, body.clone()).await.json()["published"], COUNT);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_is_in_the_account_until_it_stops() {
    let site = Site::of(Node::builder(), MQTT).await;
    let (server, publisher) = (site.node.client().await.unwrap(), site.node.client().await.unwrap());
    let table = server.serve_table("notes", TableOptions::new("id >= 0".parse().unwrap(), "id")).await.unwrap();
    for id in 0..200 {
        let row = Event::builder().attribute("id", id).attribute("text", "x".repeat(1_000));
        publisher.publish(row.build().unwrap()).await.unwrap();
    }
    soon(async { while usage(&site).await.live_query_bytes < 200_000 {} }).await;
    drop(table);
    soon(async { while usage(&site).await.live_query_bytes > 0 {} }).await;
}

#[tokio::test]
async fn idempotency_keys_are_counted_and_each_import_owns_its_keys() {
    let directory = TempDir::new("memory");
    let site = Site::of(limited(None, &directory), MQTT).await;
    let publisher = site.node.client().await.unwrap();
    for key in ["order/1", "payment/1", "bridge-a/topic/0/1/0", "bridge-a/topic/0/2/0", "bridge-b/1"] {
        for is_duplicate in [false, true] {
            let receipt = publisher.publish_once(key, Event::builder().build().unwrap()).await.unwrap();
            assert_eq!(receipt.is_duplicate, is_duplicate);
        }
    }
    assert_eq!(usage(&site).await.idempotency_key_bytes, 5 * 160 + 3 * 320);
}
