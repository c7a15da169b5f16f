//! Persistent sessions, wills and keep-alive.

use super::client::{Client, message, with_qos};
use crate::site::{Site, scratch};
use enroute_node::Node;
use rmqtt_codec::types::{Publish, QoS};
use rmqtt_codec::v5::{Connect, DisconnectReasonCode, LastWill, Packet};

fn connect(client: &str, clean_start: bool, session_expiry_interval_secs: u32) -> Connect {
    Connect { clean_start, session_expiry_interval_secs, ..Connect::default() }.client_id(client.to_owned())
}

/// Checks that messages published while a client is disconnected are delivered when it resumes.
async fn comes_back(site: &Site) {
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
    let directory = scratch("gateway-mqtt");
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
        let will = LastWill {
            qos: QoS::AtMostOnce,
            retain: false,
            topic: format!("wills/{name}").into(),
            message: "gone".into(),
            will_delay_interval_sec: None,
            correlation_data: None,
            message_expiry_interval: None,
            content_type: None,
            user_properties: Vec::new(),
            is_utf8_payload: None,
            response_topic: None,
        };
        let connect = Connect { last_will: Some(will), ..connect(name, true, 0) };
        let (client, _) = Client::connect(&site, connect).await;
        if says_goodbye {
            client.disconnect().await;
        }
    }
    assert_eq!(heir.message().await, message("wills/lost", "gone", QoS::AtMostOnce));
}

#[tokio::test]
async fn keep_alive_timeout_disconnects() {
    let site = Site::mqtt("").await;
    let (mut client, _) = Client::connect(&site, Connect { keep_alive: 1, ..connect("a", true, 0) }).await;
    let over = client.next().await;
    assert!(matches!(over, Packet::Disconnect(over) if over.reason_code == DisconnectReasonCode::KeepAliveTimeout));
}
