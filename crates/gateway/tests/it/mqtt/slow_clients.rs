//! Clean sessions whose queues at the broker overflow.

use super::client::{Client, message, with_qos};
use crate::site::Site;
use enroute_node::{Node, NodeBuilder, NodeConfig};
use enroute_testkit::TempDir;
use rmqtt_codec::types::QoS;
use rmqtt_codec::v5::{Connect, Packet};
use std::num::NonZeroU16;

const MQTT: &str = "mqtt = '127.0.0.1:0'";
/// More than the queue and the window of the gateway's session hold.
const MESSAGES: usize = 400;

fn with_short_queues() -> NodeBuilder {
    Node::builder().config(NodeConfig { client_queue_events: 10, ..NodeConfig::default() })
}

/// Connects a client that takes one message at a time, and leaves the first one unacknowledged.
async fn slow_client(site: &Site) -> Client {
    let connect = Connect { clean_start: true, receive_max: NonZeroU16::new(1), ..Connect::default() };
    let mut slow = Client::connect(site, connect.client_id("slow")).await.0;
    slow.subscribe("sure/#", with_qos(QoS::AtLeastOnce)).await;
    slow.subscribe("fresh/#", with_qos(QoS::AtMostOnce)).await;
    slow
}

async fn publish(site: &Site, topics: impl Iterator<Item = String>) {
    let mut publisher = Client::new(site, "publisher").await;
    for topic in topics {
        publisher.publish(message(&topic, &"x".repeat(1_000), QoS::AtLeastOnce)).await;
    }
}

fn topics(prefix: &str) -> impl Iterator<Item = String> {
    (0..MESSAGES).map(move |number| format!("{prefix}/{number}"))
}

#[tokio::test]
async fn a_slow_clean_session_gets_all_stored_messages_in_order() {
    let directory = TempDir::new("slow-mqtt");
    let site = Site::of(with_short_queues().data_dir(directory.path("data")), MQTT).await;
    let mut slow = slow_client(&site).await;
    publish(&site, topics("sure")).await;
    for topic in topics("sure") {
        assert_eq!(slow.take().await.topic, topic);
    }
    slow.ping().await;
}

#[tokio::test]
async fn the_loss_of_a_message_with_qos_1_closes_the_connection_after_the_queued_ones() {
    let site = Site::of(with_short_queues(), MQTT).await;
    let mut slow = slow_client(&site).await;
    publish(&site, topics("sure")).await;
    let mut received = 0;
    let reason = loop {
        match slow.next().await {
            Packet::Publish(publish) => {
                received += 1;
                slow.send(Packet::PublishAck(super::client::ack(publish.packet_id.unwrap()))).await;
            }
            Packet::Disconnect(disconnect) => break disconnect.reason_code as u8,
            other => panic!("{other:?}"),
        }
    };
    assert!(reason == 0x97 && (60..MESSAGES).contains(&received), "{reason:#x} after {received} messages");
}

#[tokio::test]
async fn a_loss_for_a_subscription_with_qos_0_closes_nothing() {
    let site = Site::of(with_short_queues(), MQTT).await;
    let mut slow = slow_client(&site).await;
    publish(&site, ["sure/first".to_owned()].into_iter().chain(topics("fresh")).chain(["sure/last".to_owned()])).await;
    let mut received = 0;
    while slow.take().await.topic != "sure/last" {
        received += 1;
    }
    assert!(received < MESSAGES, "{received}");
    slow.ping().await;
}
