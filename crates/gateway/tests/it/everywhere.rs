//! An MQTT device, a browser and a Rust program, each connected to a different broker.

use crate::mqtt::client::{Client, message};
use crate::site::{Site, Stream, soon};
use enroute_node::{Node, NodeBuilder};
use enroute_testkit::TempDir;
use rmqtt_codec::types::QoS;
use serde_json::Value;

#[tokio::test]
async fn mqtt_message_reaches_a_stream_and_a_durable_subscription() {
    let data = TempDir::for_test("everywhere");
    let broker = |name: &str| Node::builder().name(name).data_dir(data.join(name)).listen("/memory/0".parse().unwrap());
    let beside = |node: NodeBuilder, other: &Node| node.peer(other.addresses()[0].clone());
    let archive = broker("archive").start().await.unwrap();
    let desk = Site::of(beside(broker("desk"), &archive), "").await;
    let plant = Site::of(beside(broker("plant"), &desk.node), "mqtt = '127.0.0.1:0'").await;
    soon(plant.node.joined(2)).await.unwrap();

    let filter = "topic.l1 = 'site7' AND value > 30";
    let program = archive.client().await.unwrap();
    drop(program.consumer(filter.parse().unwrap()).durable("hot").await.unwrap());
    drop(program);
    let path = "/v1/events?topic=site7/%23&filter=value%20%3E%2030";
    let mut browser = Stream::open(&desk, path, "accept: text/event-stream").await;

    let mut device = Client::new(&plant, "boiler").await;
    for value in ["21.5", "31.5"] {
        device.publish(message("site7/boiler/temp", value, QoS::AtLeastOnce)).await;
    }

    browser.first_id().await;
    let id = browser.line().await.unwrap();
    let data = browser.line().await.unwrap();
    let shown: Value = serde_json::from_str(data.strip_prefix("data: ").unwrap()).unwrap();
    assert_eq!(shown["attributes"]["value"], 31.5, "{shown}");
    let program = archive.client().await.unwrap();
    let mut hot = program.consumer(filter.parse().unwrap()).durable("hot").await.unwrap();
    let delivery = soon(hot.next()).await.unwrap().unwrap();
    assert_eq!(delivery.event.payload().as_ref(), b"31.5");
    assert!(id.contains(&delivery.id.to_string()), "{id}");
}
