//! Malformed packets cause no panic and do not affect other clients.

use super::client::{Client, message, with_qos};
use crate::site::Site;
use bytes::BytesMut;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rmqtt_codec::types::{Publish, QoS};
use rmqtt_codec::v5::{Codec, Connect, Disconnect, Packet, PublishProperties, Subscribe};
use std::num::NonZeroU32;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_util::codec::Encoder;

/// Returns a valid sequence of encoded packets.
fn packets() -> Vec<Vec<u8>> {
    let subscribe = Subscribe {
        packet_id: super::client::id(1),
        id: None,
        user_properties: vec![("$where".into(), "a > 1".into())],
        topic_filters: vec![("a/#".into(), with_qos(QoS::ExactlyOnce))],
    };
    let connect = Connect { clean_start: true, ..Connect::default() }.client_id("hostile");
    let packets: [Packet; 7] = [
        connect.into(),
        Packet::Subscribe(subscribe),
        message("a/b", "{\"a\":2}", QoS::ExactlyOnce).into(),
        Packet::PublishRelease(super::client::release(super::client::id(1))),
        message("a/b", "x", QoS::AtLeastOnce).into(),
        Packet::PingRequest,
        Packet::Disconnect(Disconnect::default()),
    ];
    let encode = |packet| {
        let mut bytes = BytesMut::new();
        Codec::default().encode(packet, &mut bytes).unwrap();
        bytes.to_vec()
    };
    packets.into_iter().map(encode).collect()
}

/// Concatenates random packets and corrupts some of their bytes.
fn nonsense(random: &mut SmallRng, packets: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = if random.random_bool(0.8) { packets[0].clone() } else { Vec::new() };
    for _ in 0..random.random_range(0..5) {
        bytes.extend(packets.choose(random).unwrap());
    }
    for _ in 0..random.random_range(0..4) {
        let at = random.random_range(0..=bytes.len());
        match random.random_range(0..3) {
            0 => bytes.truncate(at),
            1 => bytes.insert(at, random.random()),
            _ if at < bytes.len() => bytes[at] = random.random(),
            _ => {}
        }
    }
    bytes
}

#[tokio::test]
async fn malformed_packets_do_not_affect_others() {
    crate::hostile::count_panics();
    let site = Site::mqtt("").await;
    let mut calm = Client::new(&site, "calm").await;
    calm.subscribe("calm", with_qos(QoS::AtMostOnce)).await;
    let packets = packets();
    for seed in 0..1_000 {
        let bytes = nonsense(&mut SmallRng::seed_from_u64(seed), &packets);
        let mut stream = TcpStream::connect(site.gateway.mqtt_address().unwrap()).await.unwrap();
        // The write may fail if the client is disconnected early.
        let _ = stream.write_all(&bytes).await;
        let _ = stream.shutdown().await;
        let _ = crate::site::soon(stream.read_to_end(&mut Vec::new())).await;
        if seed % 100 == 0 {
            let own = message("calm", &seed.to_string(), QoS::AtMostOnce);
            calm.send(own.clone()).await;
            assert_eq!(calm.message().await, own);
        }
    }
    assert!(!crate::hostile::has_panicked());
}

#[tokio::test]
async fn oversized_packets_are_rejected_by_their_header() {
    let site = Site::mqtt("").await;
    let mut unknown = Client::open(&site).await;
    unknown.send_bytes(b"\x10\xff\xff\xff\x7f").await;
    assert!(unknown.next_or_end().await.is_none());
    let mut known = Client::new(&site, "a").await;
    known.send_bytes(b"\x30\xff\xff\xff\x7f").await;
    assert!(matches!(known.next().await, Packet::Disconnect(over) if over.reason_code as u8 == 0x95));
}

/// A protocol violation ends the connection with a reason code.
#[tokio::test]
async fn protocol_violations_disconnect() {
    let site = Site::mqtt("").await;
    let plain = || message("a", "x", QoS::AtMostOnce);
    let with = |properties| Publish { properties: Some(properties), ..plain() };
    let answer_to = PublishProperties { response_topic: Some("a/#".into()), ..PublishProperties::default() };
    let numbered = PublishProperties { subscription_ids: vec![NonZeroU32::MIN], ..PublishProperties::default() };
    let wrong = [
        (message("a/+", "x", QoS::AtMostOnce), 0x90),
        (message("a\0", "x", QoS::AtLeastOnce), 0x90),
        (Publish { dup: true, ..plain() }, 0x81),
        (with(answer_to), 0x82),
        (with(numbered), 0x82),
    ];
    for (publish, reason) in wrong {
        let mut client = Client::new(&site, "a").await;
        client.send(publish.clone()).await;
        let answer = client.next().await;
        let Packet::Disconnect(over) = answer else { panic!("{publish:?}: {answer:?}") };
        assert_eq!(over.reason_code as u8, reason, "{publish:?}");
    }
}

#[tokio::test]
async fn invalid_connect_gets_a_connack() {
    let site = Site::mqtt("").await;
    for (version, flags, reason) in [(9, 2, 0x84), (5, 0b1_0010, 0x81)] {
        let mut client = Client::open(&site).await;
        client.send_bytes(&[0x10, 13, 0, 4, b'M', b'Q', b'T', b'T', version, flags, 0, 60, 0, 0, 0]).await;
        let answer = client.next().await;
        let Packet::ConnectAck(ack) = answer else { panic!("{answer:?}") };
        assert_eq!(ack.reason_code as u8, reason);
        assert!(client.next_or_end().await.is_none());
    }
}
