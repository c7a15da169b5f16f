//! A gateway whose broker stores no sessions for it. The lack of the admin right has the same effect as an old release.

use super::client::{Client, id, message, persistent, will, with_qos};
use super::sessions::comes_back;
use crate::site::Site;
use enroute_node::{AccessRules, Node, NodeBuilder};
use enroute_testkit::TempDir;
use rmqtt_codec::types::{Publish, QoS};
use rmqtt_codec::v5::{Connect, Packet};
use std::sync::Arc;

const SETTINGS: &str = "mqtt = '127.0.0.1:0'";
const RULES: &str = "
[[access.rule]]
name = 'gateway'
who = ['user:gateway']
publish = 'TRUE'
subscribe = 'TRUE'
[[access.rule]]
name = 'devices'
who = ['*']
publish = 'TRUE'
subscribe = \"topic.l1 != 'secret'\"
narrow = true
owns = ['workers/*']
";

async fn site(node: NodeBuilder) -> Site {
    let node = node.access(|| AccessRules::from_toml(RULES).map_err(|error| error.to_string()));
    Site::in_front_of(Arc::new(node.start().await.unwrap()), SETTINGS, Some("gateway")).await
}

#[tokio::test]
async fn a_session_waits_for_its_client() {
    for node in [Node::builder(), Node::builder().data_dir(TempDir::for_test("local-session"))] {
        let site = site(node).await;
        comes_back(&site).await;
        let own = site.node.client().await.unwrap();
        assert_eq!(own.list_durable().await.subscriptions, [], "the clean start has deleted the backlog");
        assert_eq!(own.list_sessions(None).await.unwrap().sessions, []);
    }
}

#[tokio::test]
async fn a_client_returns_from_another_gateway() {
    let first = site(Node::builder().data_dir(TempDir::for_test("local-return"))).await;
    let second = Site::in_front_of(Arc::clone(&first.node), SETTINGS, Some("gateway")).await;
    let (mut stale, _) = Client::connect(&first, persistent("reader")).await;
    stale.subscribe("a", with_qos(QoS::AtLeastOnce)).await;
    let (mut visitor, _) = Client::connect(&second, persistent("reader")).await;
    visitor.subscribe("a", with_qos(QoS::AtLeastOnce)).await;
    stale.disconnection().await;
    visitor.disconnect().await;

    let (mut reader, ack) = Client::connect(&first, persistent("reader")).await;
    assert!(ack.session_present);
    let mut sender = Client::new(&first, "sender").await;
    sender.publish(message("a", "queued", QoS::AtLeastOnce)).await;
    assert_eq!(reader.take().await.payload, "queued");
    sender.send(message("a", "live", QoS::AtMostOnce)).await;
    assert_eq!(reader.message().await.payload, "live");
}

#[tokio::test]
async fn a_backlog_outlives_the_gateway_and_is_converted_in_the_end() {
    let mut site = site(Node::builder().data_dir(TempDir::for_test("local-restart"))).await;
    let (mut reader, _) = Client::connect(&site, persistent("reader")).await;
    reader.subscribe("a", with_qos(QoS::AtLeastOnce)).await;
    reader.disconnect().await;
    let mut sender = Client::new(&site, "sender").await;
    sender.publish(message("a", "1", QoS::AtLeastOnce)).await;
    sender.publish(Publish { retain: true, ..message("state", "on", QoS::AtLeastOnce) }).await;
    drop(sender);
    for own in [Some("gateway"), None] {
        site.gateway.shutdown().await;
        site = Site::in_front_of(Arc::clone(&site.node), SETTINGS, own).await;
        let (mut reader, ack) = Client::connect(&site, persistent("reader")).await;
        assert!(!ack.session_present, "the subscriptions with QoS 0 are gone, also in a converted session");
        let mut packets = Vec::new();
        if own.is_some() {
            reader.send(super::client::subscription("a", with_qos(QoS::AtLeastOnce), &[])).await;
            packets.push(reader.next().await);
        }
        packets.push(reader.next().await);
        assert!(packets.iter().any(|it| matches!(it, Packet::Publish(it) if it.payload == "1")), "{packets:?}");
        let mut watcher = Client::new(&site, "watcher").await;
        watcher.subscribe("state", with_qos(QoS::AtMostOnce)).await;
        assert_eq!(watcher.message().await.payload, "on");
    }
}

#[tokio::test]
async fn wills_groups_and_retained_messages_work_within_the_rules() {
    let site = site(Node::builder()).await;
    let (mut sender, mut reader) = (Client::new(&site, "sender").await, Client::new(&site, "reader").await);
    for (topic, payload) in [("secret", "1"), ("deleted", "1"), ("deleted", ""), ("state", "on")] {
        sender.publish(Publish { retain: true, ..message(topic, payload, QoS::AtLeastOnce) }).await;
    }
    reader.subscribe("+", with_qos(QoS::AtMostOnce)).await;
    assert_eq!(reader.message().await, Publish { retain: true, ..message("state", "on", QoS::AtMostOnce) });
    for (topic, delay) in [("immediate", 0), ("delayed", 1)] {
        drop(Client::connect(&site, Connect { last_will: Some(will(topic, delay)), ..persistent(topic) }).await);
        assert_eq!(reader.message().await.topic, topic);
    }
    reader.subscribe("$share/workers/jobs/+", with_qos(QoS::AtLeastOnce)).await;
    let (mut sender, _) = Client::connect(&site, persistent("sender")).await;
    for payload in ["1", "repeated"] {
        sender.send(message("jobs/a", payload, QoS::ExactlyOnce)).await;
        assert!(matches!(sender.next().await, Packet::PublishReceived(ack) if ack.packet_id == id(1)));
    }
    sender.publish(message("jobs/a", "2", QoS::AtLeastOnce)).await;
    assert_eq!([reader.take().await.payload, reader.take().await.payload], ["1", "2"]);
}
