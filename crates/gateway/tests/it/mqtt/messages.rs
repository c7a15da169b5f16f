//! Message conversion, QoS and retained messages.

use super::client::{Client, message, with_qos};
use crate::site::{Site, Stream, soon};
use rmqtt_codec::types::{Publish, QoS};
use rmqtt_codec::v5::{Connect, Packet, PublishProperties};
use serde_json::json;
use std::num::NonZeroU32;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

#[tokio::test]
async fn a_message_is_an_event_and_an_event_a_message() {
    let site = Site::mqtt("").await;
    let mut stream = Stream::open(&site, "/v1/events?filter=value%20%3E%2020", "").await;
    let mut client = Client::new(&site, "a").await;
    assert_eq!(client.subscribe("site7/+/temp", with_qos(QoS::ExactlyOnce)).await, [2]);
    client.send(message("site7/a/temp", "21.5", QoS::AtMostOnce)).await;
    let attributes =
        json!({ "topic": "site7/a/temp", "topic.l1": "site7", "topic.l2": "a", "topic.l3": "temp", "value": 21.5 });
    assert_eq!(stream.json().await["attributes"], attributes);
    assert_eq!(client.message().await, message("site7/a/temp", "21.5", QoS::AtMostOnce));
    site.call("POST /v1/topics/site7/b/temp", "", "22").await;
    assert_eq!(client.message().await, message("site7/b/temp", "22", QoS::AtMostOnce));
}

#[tokio::test]
async fn properties_arrive_as_they_were_sent() {
    let site = Site::mqtt("").await;
    let mut client = Client::new(&site, "a").await;
    client.subscribe("#", with_qos(QoS::AtLeastOnce)).await;
    let properties = PublishProperties {
        correlation_data: Some(b"\xff\0"[..].into()),
        content_type: Some("text/plain".into()),
        user_properties: vec![("b".into(), "2".into()), ("a".into(), "1".into()), ("b".into(), "3".into())],
        is_utf8_payload: true,
        response_topic: Some("answers".into()),
        ..PublishProperties::default()
    };
    let sent = Publish { properties: Some(properties), ..message("a", "", QoS::AtMostOnce) };
    client.send(sent.clone()).await;
    assert_eq!(client.message().await, sent);
    let expires = PublishProperties { message_expiry_interval: NonZeroU32::new(100), ..PublishProperties::default() };
    client.send(Publish { properties: Some(expires), ..message("a", "x", QoS::AtMostOnce) }).await;
    let expiry = client.message().await.properties.unwrap().message_expiry_interval.unwrap();
    assert!((40..=100).contains(&expiry.get()), "{expiry}");
}

#[tokio::test]
async fn a_trace_context_travels_in_user_properties() {
    let context = [("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"), ("tracestate", "a=1")];
    let site = Site::mqtt("").await;
    let (mut client, native) = (Client::new(&site, "a").await, site.node.client().await.unwrap());
    client.subscribe("t", with_qos(QoS::AtMostOnce)).await;
    native.subscribe("all", "topic = 't'".parse().unwrap()).await.unwrap();
    let user_properties = context.map(|(name, value)| (name.into(), value.into())).to_vec();
    let properties = Some(PublishProperties { user_properties, ..PublishProperties::default() });
    let traced = Publish { properties, ..message("t", "", QoS::AtMostOnce) };
    client.send(traced.clone()).await;
    assert_eq!(client.message().await, traced);
    let received = soon(native.next()).await.unwrap().event;
    let mut event = enroute_filter::Event::builder().attribute("topic", "t").attribute("topic.l1", "t");
    for (name, value) in context {
        assert_eq!(received.get(name).and_then(|it| it.as_str()), Some(value));
        event = event.attribute(name, value);
    }
    native.publish(event.build().unwrap()).await.unwrap();
    assert_eq!(client.message().await, traced);
}

#[tokio::test]
async fn each_quality_of_service_has_its_packets() {
    let site = Site::mqtt("").await;
    let (mut sender, mut reader) = (Client::new(&site, "a").await, Client::new(&site, "b").await);
    assert_eq!(reader.subscribe("a", with_qos(QoS::ExactlyOnce)).await, [2]);
    sender.publish(message("a", "1", QoS::AtLeastOnce)).await;
    let publish = reader.message().await;
    assert_eq!((publish.qos, &publish.payload[..]), (QoS::AtLeastOnce, &b"1"[..]));
    let twice = message("a", "2", QoS::ExactlyOnce);
    sender.send(twice.clone()).await;
    sender.send(Publish { dup: true, ..twice }).await;
    let Packet::PublishReceived(received) = sender.next().await else { panic!("no PUBREC") };
    assert!(matches!(sender.next().await, Packet::PublishReceived(_)));
    sender.send(Packet::PublishRelease(super::client::release(received.packet_id))).await;
    assert!(matches!(sender.next().await, Packet::PublishComplete(_)));
    sender.send(message("a", "3", QoS::AtMostOnce)).await;
    let payloads = [reader.message().await, reader.message().await].map(|publish| publish.payload);
    assert_eq!(payloads, ["2", "3"], "what comes again is not published again");
}

#[tokio::test]
async fn retained_messages_wait_for_subscribers() {
    let site = Site::mqtt("").await;
    let retained = |topic, payload| Publish { retain: true, ..message(topic, payload, QoS::AtLeastOnce) };
    let mut client = Client::new(&site, "a").await;
    for (topic, payload) in [("a/1", "old"), ("a/1", "new"), ("a/2", "2"), ("a/2", ""), ("b", "3")] {
        client.publish(retained(topic, payload)).await;
    }
    client.subscribe("a/#", with_qos(QoS::AtMostOnce)).await;
    let first = client.message().await;
    assert_eq!((first.retain, &first.payload[..]), (true, &b"new"[..]));
    client.send(retained("a/3", "live")).await;
    let packets = [client.next().await, client.next().await];
    let live =
        packets.into_iter().find_map(|packet| if let Packet::Publish(publish) = packet { Some(publish) } else { None });
    assert!(live.is_some_and(|live| !live.retain && live.payload == "live"), "the cleared one does not come");
}

#[tokio::test]
async fn a_packet_of_the_announced_size_is_delivered_and_a_larger_payload_disconnects() {
    let site = Site::mqtt("").await;
    let (mut client, ack) = Client::connect(&site, Connect::default()).await;
    client.subscribe("a", with_qos(QoS::AtMostOnce)).await;
    // The headers of this message take 8 bytes.
    let largest = "x".repeat(ack.max_packet_size.unwrap() as usize - 8);
    client.send(message("a", &largest, QoS::AtMostOnce)).await;
    assert!(client.message().await.payload == largest);
    client.send(message("a", &(largest + "x"), QoS::AtLeastOnce)).await;
    assert_eq!(client.disconnection().await, 0x95);
}

#[tokio::test]
async fn a_bridge_gets_the_retain_flag_and_none_of_its_own_messages() {
    let site = Site::mqtt("").await;
    let mut bridge = TcpStream::connect(site.gateway.mqtt_address().unwrap()).await.unwrap();
    let mut exchange = async |request: &[u8], expected: &[u8]| {
        bridge.write_all(request).await.unwrap();
        let mut answer = vec![0; expected.len()];
        soon(bridge.read_exact(&mut answer)).await.unwrap();
        assert_eq!(answer, expected);
    };
    exchange(b"\x10\x0d\0\x04MQTT\x84\x02\0\0\0\x01b", b"\x20\x02\0\0").await;
    exchange(b"\x82\x06\0\x01\0\x01a\0", b"\x90\x03\0\x01\0").await;
    exchange(b"\x32\x08\0\x01a\0\x02own", b"\x40\x02\0\x02").await;
    let mut other = Client::new(&site, "other").await;
    other.publish(Publish { retain: true, ..message("a", "1", QoS::AtLeastOnce) }).await;
    exchange(b"", b"\x31\x04\0\x01a1").await;
}

#[tokio::test]
async fn mqtt_3_gets_no_acknowledgement_for_a_dropped_message() {
    let site = Site::mqtt("").await;
    let mut device = TcpStream::connect(site.gateway.mqtt_address().unwrap()).await.unwrap();
    let too_deep = [&b"\x32\x2c\0\x28"[..], &[b'/'; 40], b"\0\x01"].concat();
    device.write_all(&[&b"\x10\x0d\0\x04MQTT\x04\x02\0\0\0\x01d"[..], &too_deep].concat()).await.unwrap();
    let mut answers = Vec::new();
    soon(device.read_to_end(&mut answers)).await.unwrap();
    assert_eq!(answers, b"\x20\x02\0\0");
}
