//! Persistent sessions, wills and keep-alive.

use super::client::{Client, ack, id, message, persistent, will, with_qos};
use crate::site::{Site, soon};
use enroute_client_core::{OpenSession, SessionChange, SessionEntry};
use enroute_node::{Node, NodeBuilder};
use enroute_testkit::TempDir;
use rmqtt_codec::types::{Publish, QoS};
use rmqtt_codec::v5::{Connect, DisconnectReasonCode, LastWill, Packet, PublishProperties, Unsubscribe};
use std::num::NonZeroU32;
use std::time::Duration;

fn connect(client: &str, clean_start: bool, session_expiry_interval_secs: u32) -> Connect {
    Connect { clean_start, session_expiry_interval_secs, ..Connect::default() }.client_id(client.to_owned())
}

/// Checks that messages published while a client is disconnected are delivered when it resumes.
pub(super) async fn comes_back(site: &Site) {
    let (mut away, ack) = Client::connect(site, connect("a", true, 100)).await;
    assert!(!ack.session_present);
    away.subscribe("a/+", with_qos(QoS::AtLeastOnce)).await;
    away.send(message("a/0", "0", QoS::AtLeastOnce)).await;
    // The PUBLISH and the PUBACK arrive in either order. The PUBLISH is left unacknowledged.
    let packets = [away.next().await, away.next().await];
    assert!(packets.iter().any(|packet| matches!(packet, Packet::Publish(_))), "{packets:?}");
    away.disconnect().await;
    let mut sender = Client::new(site, "b").await;
    for payload in ["1", "2"] {
        sender.publish(message("a/b", payload, QoS::AtLeastOnce)).await;
    }
    let (mut back, ack) = Client::connect(site, connect("a", false, 100)).await;
    assert!(ack.session_present);
    let again = back.message().await;
    assert!(again.dup && again.payload == "0");
    assert_eq!([back.message().await.payload, back.message().await.payload], ["1", "2"]);
    let (_, ack) = Client::connect(site, connect("a", true, 0)).await;
    assert!(!ack.session_present);
    let over = back.next().await;
    let is_taken =
        matches!(&over, Packet::Disconnect(over) if over.reason_code == DisconnectReasonCode::SessionTakenOver);
    assert!(is_taken && back.next_or_end().await.is_none(), "{over:?}");
}

#[tokio::test]
async fn a_session_waits_in_memory() {
    comes_back(&Site::mqtt("").await).await;
}

#[tokio::test]
async fn a_session_waits_on_disk() {
    let directory = TempDir::for_test("gateway-mqtt");
    let site = Site::of(Node::builder().data_dir(&directory), "mqtt = '127.0.0.1:0'").await;
    comes_back(&site).await;
    let mut sender = Client::new(&site, "b").await;
    sender.send(Publish { retain: true, ..message("state", "on", QoS::AtMostOnce) }).await;
    sender.publish(message("state", "", QoS::AtLeastOnce)).await;
    site.gateway.shutdown().await;
    site.node.shutdown().await;
    drop(site);

    let site = Site::of(Node::builder().data_dir(&directory), "mqtt = '127.0.0.1:0'").await;
    let mut client = Client::new(&site, "c").await;
    client.subscribe("state", with_qos(QoS::AtMostOnce)).await;
    assert_eq!(client.message().await.payload, "on", "it has outlived the broker");
    site.node.shutdown().await;
}

#[tokio::test]
async fn will_is_published_only_without_disconnect() {
    let site = Site::mqtt("").await;
    let mut heir = Client::new(&site, "heir").await;
    heir.subscribe("wills/+", with_qos(QoS::AtMostOnce)).await;
    for (name, says_goodbye) in [("polite", true), ("lost", false)] {
        let will = LastWill { qos: QoS::AtMostOnce, retain: false, ..will(&format!("wills/{name}"), 0) };
        let connect = Connect { last_will: Some(will), ..connect(name, true, 0) };
        let (client, _) = Client::connect(&site, connect).await;
        if says_goodbye {
            client.disconnect().await;
        }
    }
    assert_eq!(heir.message().await, message("wills/lost", "offline", QoS::AtMostOnce));
}

#[tokio::test]
async fn keep_alive_timeout_disconnects() {
    let site = Site::mqtt("").await;
    let (mut client, _) = Client::connect(&site, Connect { keep_alive: 1, ..connect("a", true, 0) }).await;
    let over = client.next().await;
    assert!(matches!(over, Packet::Disconnect(over) if over.reason_code == DisconnectReasonCode::KeepAliveTimeout));
}

#[tokio::test]
async fn a_will_that_cannot_be_published_is_refused() {
    let site = Site::mqtt("").await;
    for topic in ["state/#", "", &"/".repeat(40)] {
        let (_, ack) = Client::connect(&site, Connect { last_will: Some(will(topic, 0)), ..persistent("a") }).await;
        assert_eq!(ack.reason_code as u8, 0x90, "{topic}");
    }
}

#[tokio::test]
async fn a_delayed_will_is_cancelled_by_a_resume_and_due_when_the_session_ends() {
    let site = Site::mqtt("").await;
    let mut heir = Client::new(&site, "heir").await;
    heir.subscribe("wills/+", with_qos(QoS::AtMostOnce)).await;
    let with_will = |name| Connect { last_will: Some(will(&format!("wills/{name}"), 3_000)), ..persistent(name) };
    drop(Client::connect(&site, with_will("resumed")).await);
    Client::connect(&site, persistent("resumed")).await.0.disconnect().await;
    Client::new(&site, "resumed").await;
    drop(Client::connect(&site, with_will("cleaned")).await);
    Client::new(&site, "cleaned").await;
    assert_eq!(heir.message().await.topic, "wills/cleaned");
    drop(Client::connect(&site, Connect { session_expiry_interval_secs: 1, ..with_will("expired") }).await);
    assert_eq!(heir.message().await.topic, "wills/expired");
    assert!(!Client::connect(&site, persistent("expired")).await.1.session_present);
}

#[tokio::test]
async fn a_lower_expiry_limit_applies_to_stored_sessions() {
    let site = Site::mqtt("").await;
    Client::connect(&site, persistent("retired")).await.0.disconnect().await;
    site.gateway.reload(&toml::from_str("[limits]\nmax_session_expiry = '1s'").unwrap()).unwrap();
    let own = site.node.client().await.unwrap();
    soon(async { while !own.list_sessions(None).await.unwrap().sessions.is_empty() {} }).await;
}

/// Leaves a session of the client `a` with these further entries. It has no alarm, as shortly after a restart.
async fn store_session(site: &Site, expiry: u32, entries: Vec<(&str, SessionEntry)>) {
    let mut options = OpenSession::default();
    let client = ("client", SessionEntry::value(format!(r#"{{"id":"a","expiry":{expiry}}}"#)));
    options.change.put.extend(entries.into_iter().chain([client]).map(|(key, entry)| (key.into(), entry)));
    options.change.is_persistent = Some(true);
    let session = site.node.client().await.unwrap().open_session(r#"mqtt "" "a""#, options).await.unwrap();
    session.release(SessionChange::default()).await.unwrap();
}

#[tokio::test]
async fn an_expired_session_is_not_resumed_even_if_it_is_still_stored() {
    for (expiry, is_present) in [(0, false), (1_000, true)] {
        let site = Site::mqtt("").await;
        store_session(&site, expiry, Vec::new()).await;
        let (_, ack) = Client::connect(&site, persistent("a")).await;
        assert_eq!((ack.reason_code as u8, ack.session_present), (0, is_present));
    }
}

#[tokio::test]
async fn a_resumed_session_gets_only_the_retained_messages_from_before_its_subscription() {
    let site = Site::mqtt("").await;
    let mut sender = Client::new(&site, "sender").await;
    sender.publish(Publish { retain: true, ..message("t/before", "1", QoS::AtLeastOnce) }).await;
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_micros() as i64;
    let subscription = SessionEntry::subscription(r#"{"qos":1}"#, "topic.l1 = 't'".parse().unwrap(), true);
    let unfinished = SessionEntry::value(now.to_be_bytes().to_vec());
    store_session(&site, 1_000, vec![("sub/t/#", subscription), ("retained/t/#", unfinished)]).await;
    sender.publish(Publish { retain: true, ..message("t/after", "1", QoS::AtLeastOnce) }).await;
    let (mut reader, _) = Client::connect(&site, persistent("a")).await;
    for expected in [("t/before", true), ("t/after", false)] {
        let publish = reader.take().await;
        assert_eq!((&*publish.topic, publish.retain), expected);
    }
}

#[tokio::test]
async fn overlapping_subscriptions_share_one_ordered_queue() {
    let site = Site::mqtt("").await;
    let (mut reader, _) = Client::connect(&site, persistent("reader")).await;
    for pattern in ["home/#", "home/+/set", "garden"] {
        reader.subscribe(pattern, with_qos(QoS::AtLeastOnce)).await;
    }
    reader.disconnect().await;
    let mut sender = Client::new(&site, "sender").await;
    sender.send(message("garden", "missed", QoS::AtMostOnce)).await;
    let topics = ["home/lamp/set", "garden", "home/door", "garden"];
    for topic in topics {
        sender.publish(message(topic, "stored", QoS::AtLeastOnce)).await;
    }
    let (mut reader, _) = Client::connect(&site, persistent("reader")).await;
    for topic in topics {
        let publish = reader.take().await;
        assert_eq!((&*publish.topic, &publish.payload[..], publish.dup), (topic, &b"stored"[..], false));
    }
}

#[tokio::test]
async fn unacknowledged_messages_are_repeated_within_the_receive_maximum_even_after_unsubscribing() {
    let site = Site::mqtt("").await;
    let ((mut reader, _), mut sender) = (Client::connect(&site, persistent("a")).await, Client::new(&site, "b").await);
    reader.subscribe("a", with_qos(QoS::AtLeastOnce)).await;
    let mut sent = Vec::new();
    for payload in ["1", "2", "3"] {
        sender.publish(message("a", payload, QoS::AtLeastOnce)).await;
        sent.push(Publish { dup: true, ..reader.message().await });
    }
    let unsubscribe = Unsubscribe { packet_id: id(9), user_properties: Vec::new(), topic_filters: vec!["a".into()] };
    reader.send(Packet::Unsubscribe(unsubscribe)).await;
    assert!(matches!(reader.next().await, Packet::UnsubscribeAck(_)));
    let (mut reader, _) = Client::connect(&site, persistent("a").receive_max(1)).await;
    for expected in sent {
        assert_eq!(reader.message().await, expected);
        reader.ping().await;
        reader.send(Packet::PublishAck(ack(expected.packet_id.unwrap()))).await;
    }
}

#[tokio::test]
async fn a_resumed_session_repeats_its_messages_in_order_even_if_some_expire() {
    let site = Site::mqtt("").await;
    let ((mut reader, _), mut sender) = (Client::connect(&site, persistent("a")).await, Client::new(&site, "b").await);
    reader.subscribe("a", with_qos(QoS::ExactlyOnce)).await;
    for (number, expiry) in [(1, 0), (2, 1_000), (3, 0)] {
        let properties = PublishProperties { message_expiry_interval: NonZeroU32::new(expiry), ..Default::default() };
        let plain = message("a", &number.to_string(), QoS::ExactlyOnce);
        sender.send(Publish { packet_id: Some(id(number)), properties: Some(properties), ..plain }).await;
        reader.message().await;
    }
    let (mut reader, _) = Client::connect(&site, persistent("a")).await;
    for payload in ["1", "2", "3"] {
        assert_eq!(reader.message().await.payload, payload);
    }
}

#[tokio::test]
async fn the_clock_of_a_message_s_publisher_does_not_expire_it() {
    let site = Site::mqtt("").await;
    let mut readers = [Client::connect(&site, persistent("a")).await.0, Client::new(&site, "b").await];
    for reader in &mut readers {
        reader.subscribe("a", with_qos(QoS::AtLeastOnce)).await;
    }
    let event = enroute_filter::Event::builder().attribute("topic", "a").attribute("topic.l1", "a").payload("x");
    let in_1970 = event.attribute("mqtt.qos", 1).attribute("mqtt.at", 1).attribute("enroute.ttl", 3_600);
    site.node.client().await.unwrap().publish(in_1970.build().unwrap()).await.unwrap();
    for reader in &mut readers {
        let expiry = reader.message().await.properties.unwrap().message_expiry_interval.unwrap();
        assert!((3_000..=3_600).contains(&expiry.get()), "{expiry}");
    }
}

#[tokio::test]
async fn a_new_subscription_does_not_change_a_message_in_flight() {
    let site = Site::mqtt("").await;
    let ((mut reader, _), mut sender) = (Client::connect(&site, persistent("a")).await, Client::new(&site, "b").await);
    reader.subscribe("a", with_qos(QoS::AtLeastOnce)).await;
    sender.send(message("a", "1", QoS::ExactlyOnce)).await;
    let first = reader.message().await;
    reader.subscribe("#", with_qos(QoS::ExactlyOnce)).await;
    let (mut reader, _) = Client::connect(&site, persistent("a")).await;
    assert_eq!(reader.message().await, Publish { dup: true, ..first });
}

/// Starts two linked brokers without data directories.
async fn pair() -> (Site, Site) {
    let node = || -> NodeBuilder { Node::builder().listen("/memory/0".parse().unwrap()) };
    let first = Site::of(node(), "mqtt = '127.0.0.1:0'").await;
    let second = Site::of(node().peer(first.node.addresses()[0].clone()), "mqtt = '127.0.0.1:0'").await;
    for site in [&first, &second] {
        soon(site.node.joined(1)).await.unwrap();
    }
    (first, second)
}

#[tokio::test]
async fn a_client_takes_its_session_to_another_broker_after_the_will() {
    let (first, second) = pair().await;
    let mut watcher = Client::new(&first, "watcher").await;
    watcher.subscribe("state", with_qos(QoS::AtMostOnce)).await;
    let device = || Connect { last_will: Some(will("state", 0)), ..persistent("plug") };
    let (mut old, _) = Client::connect(&first, device()).await;
    old.subscribe("set", with_qos(QoS::AtLeastOnce)).await;
    watcher.publish(message("set", "on", QoS::AtLeastOnce)).await;
    let unacknowledged = old.message().await;

    let (mut new, ack) = Client::connect(&second, device()).await;
    assert!(ack.session_present);
    assert_eq!(old.disconnection().await, 0x8e);
    assert_eq!(new.take().await, Publish { dup: true, ..unacknowledged });
    new.publish(message("state", "online", QoS::AtLeastOnce)).await;
    assert_eq!([watcher.message().await.payload, watcher.message().await.payload], ["offline", "online"]);
}

#[tokio::test]
async fn a_setting_gives_a_fresh_session_while_the_home_is_unreachable() {
    let (home, other) = pair().await;
    for site in [&home, &other] {
        let (client, ack) = Client::connect(site, persistent("plug")).await;
        assert_eq!(ack.session_present, std::ptr::eq(site, &other));
        client.disconnect().await;
    }
    home.gateway.shutdown().await;
    home.node.shutdown().await;
    let (_, refusal) = Client::connect(&other, persistent("plug")).await;
    assert_eq!(refusal.reason_code as u8, 0x88, "server unavailable");
    other.gateway.reload(&toml::from_str("[limits]\nfresh_session_if_home_unreachable = true").unwrap()).unwrap();
    for is_present in [false, true] {
        let (_, ack) = Client::connect(&other, persistent("plug")).await;
        assert_eq!((ack.reason_code as u8, ack.session_present), (0, is_present));
    }
}

#[tokio::test]
async fn a_will_from_a_partition_does_not_replace_what_its_client_has_retained_on_the_other_side() {
    let node = || Node::builder().listen("/memory/0".parse().unwrap());
    let [old, new] = [Site::of(node(), "mqtt = '127.0.0.1:0'").await, Site::of(node(), "mqtt = '127.0.0.1:0'").await];
    let mut watcher = Client::new(&old, "watcher").await;
    watcher.subscribe("#", with_qos(QoS::AtMostOnce)).await;
    let device = |topic: &str| Connect { last_will: Some(will(topic, 0)), ..connect(topic, true, 0) };
    let (silent, _) = Client::connect(&old, device("plug")).await;
    // The keep-alive timeout of another client shows that some time has passed.
    let _clock = Client::connect(&old, Connect { keep_alive: 1, ..device("clock") }).await;
    assert_eq!(watcher.message().await.topic, "clock");
    let (mut moved, _) = Client::connect(&new, device("plug")).await;
    moved.publish(Publish { retain: true, ..message("plug", "online", QoS::AtLeastOnce) }).await;
    drop(silent);
    assert_eq!(watcher.message().await.payload, "offline");

    new.node.connect(old.node.addresses()[0].clone()).await.unwrap();
    soon(async {
        loop {
            watcher = Client::new(&old, "watcher").await;
            watcher.subscribe("plug", with_qos(QoS::AtMostOnce)).await;
            if watcher.message().await.payload == "online" {
                break;
            }
        }
    })
    .await;
}

#[tokio::test]
async fn a_group_across_brokers_stores_messages_and_passes_on_those_of_a_lost_member() {
    let (first, second) = pair().await;
    let (mut away, _) = Client::connect(&first, persistent("away")).await;
    away.subscribe("$share/workers/jobs", with_qos(QoS::AtLeastOnce)).await;
    away.disconnect().await;
    let mut sender = Client::new(&second, "sender").await;
    sender.publish(message("jobs", "1", QoS::AtLeastOnce)).await;
    let (mut back, _) = Client::connect(&first, persistent("away")).await;
    assert_eq!(back.message().await.payload, "1");

    let mut other = Client::new(&second, "other").await;
    other.subscribe("$share/workers/jobs", with_qos(QoS::AtLeastOnce)).await;
    drop(back);
    assert_eq!(other.take().await.payload, "1");
    sender.publish(message("jobs", "2", QoS::AtLeastOnce)).await;
    assert_eq!(other.take().await.payload, "2");
}

#[tokio::test]
async fn the_session_of_an_application_has_no_will() {
    let site = Site::mqtt("").await;
    let mut watcher = Client::new(&site, "watcher").await;
    watcher.subscribe("t", with_qos(QoS::AtMostOnce)).await;
    let application = site.node.client().await.unwrap();
    // Each will has no delay, the topic `t` and a payload of one byte. The second session is due after the first.
    for (name, payload, alarm) in [("application", b'a', 0), (r#"mqtt "" "pump""#, b'b', 1)] {
        let mut options = OpenSession::default();
        let stored_will = [&b"\0\0\0\0\x30\x05\0\x01t\0"[..], &[payload][..]].concat();
        options.change.put.push(("client".into(), SessionEntry::value(r#"{"id":"pump"}"#)));
        options.change.put.push(("will".into(), SessionEntry::value(stored_will)));
        options.change.is_persistent = Some(true);
        options.change.alarm = Some(Some(Duration::from_secs(alarm)));
        let session = application.open_session(name, options).await.unwrap();
        session.release(SessionChange::default()).await.unwrap();
    }
    assert_eq!(watcher.message().await.payload, "b");
}

#[tokio::test]
async fn a_trace_names_a_stored_session() {
    let site = Site::of(Node::builder().data_dir(TempDir::for_test("traced-session")), "mqtt = '127.0.0.1:0'").await;
    let (mut lock, _) = Client::connect(&site, connect("lock", true, 100)).await;
    lock.subscribe("open", with_qos(QoS::AtLeastOnce)).await;
    let event = enroute_filter::Event::builder().attribute("topic", "open").attribute("topic.l1", "open");
    let trace = site.node.client().await.unwrap().trace(event.attribute("mqtt.qos", 1).build().unwrap()).await.unwrap();
    let session = &trace.subscriptions[0];
    assert_eq!((session.client, session.name.as_str(), session.verdict.wants), (0, r#"mqtt "" "lock""#, true));
    assert!(trace.durable.is_empty());
}
