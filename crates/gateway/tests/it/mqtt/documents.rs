//! Arrays and documents over MQTT.

use super::client::{Client, message, with_qos};
use crate::documents::with_long_array;
use crate::site::Site;
use enroute_filter::Event;
use enroute_node::Node;
use enroute_testkit::TempDir;
use rmqtt_codec::types::{Publish, QoS};
use rmqtt_codec::v5::Packet;

#[tokio::test]
async fn filters_select_live_and_retained_messages_by_their_arrays() {
    let site = Site::mqtt("").await;
    let (mut sender, mut reader) = (Client::new(&site, "sender").await, Client::new(&site, "reader").await);
    let (wanted, pack) = ("{ \"tags\": [\"\\u0061\"],\r\n \"x\": null }", r#"[{"n":"temp","v":31}]"#);
    for (topic, payload) in [("t/1", r#"{"tags":["b"]}"#), ("t/2", wanted)] {
        sender.publish(Publish { retain: true, ..message(topic, payload, QoS::AtLeastOnce) }).await;
    }
    let filter = "'a' IN tags OR ANY(r IN value WHERE r.n ILIKE 'TEMP' AND r.v > 30)";
    assert_eq!(reader.subscribe_where("t/#", with_qos(QoS::AtMostOnce), &[filter]).await.0, [0]);
    assert_eq!(reader.message().await.payload, wanted);
    for payload in [&pack.replace("31", "29"), pack] {
        sender.publish(message("t/3", payload, QoS::AtLeastOnce)).await;
    }
    assert_eq!(reader.message().await.payload, pack);
}

#[tokio::test]
async fn filters_select_large_live_and_retained_messages() {
    for node in [Node::builder(), Node::builder().data_dir(TempDir::for_test("mqtt-large-documents"))] {
        let site = Site::of(node, "mqtt = '127.0.0.1:0'").await;
        let (mut sender, mut reader) = (Client::new(&site, "sender").await, Client::new(&site, "reader").await);
        // The unwanted messages fill more than one page of the lookup.
        for name in ["a", "b", "c", "d", "e", "f"] {
            sender.publish(Publish { retain: true, ..message(name, &with_long_array(name), QoS::AtLeastOnce) }).await;
        }
        reader.subscribe_where("#", with_qos(QoS::AtMostOnce), &["'f' IN long"]).await;
        assert!(reader.message().await.payload == with_long_array("f"));
        for name in ["a", "f"] {
            sender.publish(message("live", &with_long_array(name), QoS::AtLeastOnce)).await;
        }
        assert!(reader.message().await.payload == with_long_array("f"));
        site.node.shutdown().await;
    }
}

#[tokio::test]
async fn hidden_values_are_accepted_with_a_reason_string() {
    let site = Site::mqtt("").await;
    let (mut sender, mut reader) = (Client::new(&site, "sender").await, Client::new(&site, "reader").await);
    reader.subscribe_where("a", with_qos(QoS::AtMostOnce), &["n = 1 AND 1 IN short"]).await;
    let deep = format!(r#"{{"n":1,"short":[1],"deep":{}{}}}"#, "[".repeat(100), "]".repeat(100));
    for (payload, words) in
        [(with_long_array("a").replace("null", "1e999"), r#": "none""#), (deep, "nested too deeply")]
    {
        sender.send(message("a", &payload, QoS::AtLeastOnce)).await;
        let Packet::PublishAck(ack) = sender.next().await else { panic!("no PUBACK") };
        assert!(ack.reason_code as u8 == 0 && ack.reason_string.as_ref().unwrap().contains(words), "{ack:?}");
        assert!(reader.message().await.payload == payload);
    }
}

#[tokio::test]
async fn an_event_without_a_payload_arrives_as_its_document_or_as_flat_json() {
    let site = Site::mqtt("[[views]]\ntopic = 'orders'\nfilter = \"'rush' IN tags\"").await;
    let mut reader = Client::new(&site, "reader").await;
    reader.subscribe("orders", with_qos(QoS::AtMostOnce)).await;
    let document = r#"{"tags":["rush"],"customer":{"tier":"gold","phone":null}}"#;
    site.call("POST /v1/events?document", "", document).await;
    assert_eq!(reader.message().await.payload, document);
    site.call("POST /v1/events", "", document).await;
    assert_eq!(reader.message().await.payload, r#"{"customer.tier":"gold","tags":["rush"]}"#);
    let with_payload = Event::from_document(document).unwrap().to_builder().payload("bytes").build().unwrap();
    site.node.client().await.unwrap().publish(with_payload).await.unwrap();
    assert_eq!(reader.message().await.payload, "bytes");
}
