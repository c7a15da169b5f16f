//! Subscribers that receive one event in different forms. Each test has one thread, and so one cache of renderings.

use super::client::{Client, id, message};
use crate::site::{Site, Stream, soon};
use rmqtt_codec::types::{Publish, QoS};
use rmqtt_codec::v5::{Connect, Packet, PublishProperties, Subscribe, SubscriptionOptions};
use serde_json::json;
use std::num::NonZeroU32;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

#[tokio::test]
async fn each_client_gets_the_packet_for_its_options() {
    let (site, long) = (Site::mqtt("").await, "x".repeat(100));
    let mut subscribers = Vec::new();
    // The subscription identifier, Retain As Published, and the maximum packet size.
    for (number, retain, size) in [(0, false, 0), (0, false, 99), (0, true, 0), (1, false, 0), (2, false, 0)].repeat(2)
    {
        let connect = Connect { clean_start: true, max_packet_size: NonZeroU32::new(size), ..Connect::default() };
        let (mut client, _) = Client::connect(&site, connect).await;
        let topic_filters =
            vec![("a".into(), SubscriptionOptions { retain_as_published: retain, ..Default::default() })];
        let number = NonZeroU32::new(number);
        let subscribe = Subscribe { packet_id: id(1), id: number, user_properties: Vec::new(), topic_filters };
        client.ask(Packet::Subscribe(subscribe)).await.unwrap();
        let properties = Some(PublishProperties { subscription_ids: Vec::from_iter(number), ..Default::default() });
        subscribers.push((client, retain, size, properties));
    }
    let mut version_3 = TcpStream::connect(site.gateway.mqtt_address().unwrap()).await.unwrap();
    version_3.write_all(b"\x10\x0d\0\x04MQTT\x04\x02\0\0\0\x01b\x82\x06\0\x01\0\x01a\0").await.unwrap();
    soon(version_3.read_exact(&mut [0; 9])).await.unwrap();

    // The first message also shows that each subscription has finished its lookup of retained messages.
    let mut publisher = Client::new(&site, "publisher").await;
    for (payload, is_retained) in [("1", false), (&long, false), ("2", true)] {
        let sent = Publish { retain: is_retained, ..message("a", payload, QoS::AtMostOnce) };
        publisher.send(sent.clone()).await;
        for (client, retain, size, properties) in &mut subscribers {
            if *size == 0 || payload != long {
                let (retain, properties) = (is_retained && *retain, properties.clone());
                assert_eq!(client.message().await, Publish { retain, properties, ..sent.clone() });
            }
        }
        let expected = [&[0x30, 3 + payload.len() as u8, 0, 1, b'a'], payload.as_bytes()].concat();
        let mut packet = vec![0; expected.len()];
        soon(version_3.read_exact(&mut packet)).await.unwrap();
        assert_eq!(packet, expected);
    }
}

#[tokio::test]
async fn each_stream_gets_the_fields_for_its_options() {
    let (site, mut streams) = (Site::start().await, Vec::new());
    let kinds = [
        ("filter=TRUE", "attributes id subscriptions", "1"),
        ("filter=n=2&filter=TRUE", "attributes id subscriptions", "2"),
        ("filter=TRUE&document=true", "document id subscriptions", "1"),
        ("topic=a", "attributes id payload subscriptions", "1"),
    ];
    for (query, fields, name) in kinds.repeat(2) {
        streams.push((Stream::open(&site, &format!("/v1/events?{query}"), "").await, fields, name));
    }
    site.call("POST /v1/events?document", "", r#"{"topic":"a","topic.l1":"a","b":null,"c":[{"d":1}]}"#).await;
    for (mut stream, fields, name) in streams {
        let event = stream.json().await;
        assert_eq!(event.as_object().unwrap().keys().cloned().collect::<Vec<_>>().join(" "), fields);
        assert_eq!(event["subscriptions"], json!([name]));
    }
}
