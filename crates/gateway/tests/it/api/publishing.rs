//! Idempotency keys, the trace context, and the MQTT options of topics.

use super::{Api, TRACEPARENT, listed, site};
use crate::mqtt::client::{Client, with_qos};
use crate::site::{Site, Stream, user};
use enroute_node::Node;
use enroute_testkit::TempDir;
use rmqtt_codec::types::QoS;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const KEY: &str = "idempotency-key: order-17";

#[tokio::test]
async fn a_key_covers_one_body_of_one_user_across_a_restart() {
    let (directory, users) = (TempDir::for_test("api-keys"), format!("anonymous = true\n{}", user("ann", "secret")));
    let site = Site::of(Node::builder().data_dir(&directory), &users).await;
    Api::new(&site).ok("PUT /v1/durable/:all", json!({ "filter": "n > 0" })).await;
    let interrupted = site.call("POST /v1/events", KEY, r#"{"n":1}{"n":2}{"n":"#).await;
    assert_eq!((interrupted.status, &interrupted.json()["published"]), (400, &json!(2)));
    let body = r#"{"n":1}{"n":2}{"n":3}"#;
    let first = site.call("POST /v1/events", KEY, body).await;
    site.gateway.shutdown().await;
    site.node.shutdown().await;
    drop(site);

    let site = Site::of(Node::builder().data_dir(&directory), &users).await;
    let again = site.call("POST /v1/events", &format!("{KEY}\ntraceparent: {TRACEPARENT}"), body).await;
    assert_eq!((again.status, &again.body), (200, &first.body));
    assert_eq!(again.headers["idempotent-replayed"], "true");
    for other in [r#"{"n":1}{"n":2}"#, r#"{"n":1}{"n":2}{"n":3}{"n":4}"#, r#"{"n":1}{"n":9}{"n":3}{"n":4}{"n":5}"#] {
        let refused = site.call("POST /v1/events", KEY, other).await;
        assert_eq!((refused.status, refused.problem().as_str()), (422, "key_reused"), "{other}");
    }
    let of_ann = site.call("POST /v1/events", &format!("{KEY}\nauthorization: Bearer secret"), r#"{"n":7}"#).await;
    assert_eq!((of_ann.status, of_ann.headers.get("idempotent-replayed")), (200, None));
    assert_eq!(listed(&Api::new(&site).ok("GET /v1/durable/:all/events", Value::Null).await), [1, 2, 3, 7]);
}

#[tokio::test]
async fn a_request_that_broke_after_its_last_event_can_be_repeated() {
    let site = site("broken-key", "").await;
    let api = Api::new(&site);
    api.ok("PUT /v1/durable/all", json!({ "filter": "n > 0" })).await;
    let body = "{\"n\":1}\n{\"n\":2}\n";
    let head = format!("POST /v1/events HTTP/1.1\r\nhost: localhost\r\n{KEY}\r\ncontent-length: 99\r\n\r\n");
    let mut socket = TcpStream::connect(site.gateway.address()).await.unwrap();
    socket.write_all(format!("{head}{body}").as_bytes()).await.unwrap();
    socket.shutdown().await.unwrap();
    // The connection ends when the gateway has dealt with the request.
    let _ = socket.read_to_end(&mut Vec::new()).await;

    assert_eq!(site.call("POST /v1/events", KEY, body).await.status, 200);
    assert_eq!(listed(&api.ok("GET /v1/durable/all/events", Value::Null).await), [1, 2]);
}

#[tokio::test]
async fn a_key_needs_a_log_and_a_valid_length() {
    let site = Site::start().await;
    assert_eq!(site.call("POST /v1/events", KEY, "{}").await.problem(), "nothing_stored");
    let long = format!("idempotency-key: {}", "k".repeat(256));
    assert_eq!(site.call("POST /v1/events", &long, "{}").await.problem(), "idempotency_key");
}

#[tokio::test]
async fn qos_and_retain_reach_mqtt_clients() {
    let stored = site("retain", "mqtt = '127.0.0.1:0'").await;
    let first = stored.call("POST /v1/topics/other?retain", KEY, "x").await;
    assert_eq!((first.status, &first.body), (200, &stored.call("POST /v1/topics/other?retain", KEY, "x").await.body));
    for site in [stored, Site::mqtt("").await] {
        for (path, body) in [("lamp/1?retain", "off"), ("lamp/1?retain", ""), ("lamp/2?retain&qos=2", "on")] {
            assert_eq!(site.call(&format!("POST /v1/topics/{path}"), "", body).await.status, 200);
        }
        let mut device = Client::new(&site, "a").await;
        device.subscribe("lamp/#", with_qos(QoS::AtLeastOnce)).await;
        let retained = device.message().await;
        assert_eq!((&*retained.topic, retained.retain, retained.qos), ("lamp/2", true, QoS::AtLeastOnce));
        site.call("POST /v1/topics/lamp/3?qos=0", "", "dim").await;
        let live = device.message().await;
        assert_eq!((&*live.topic, live.retain, live.qos), ("lamp/3", false, QoS::AtMostOnce));
        assert_eq!(site.call("POST /v1/topics/lamp?qos=3", "", "").await.problem(), "parameter_value");
    }
}

#[tokio::test]
async fn the_trace_context_passes_from_every_way_in_to_every_way_out() {
    let site = site("trace", "").await;
    let api = Api::new(&site);
    let mut lines = Stream::open(&site, "/v1/events?filter=TRUE&document", "").await;
    let mut browser = Stream::open(&site, "/v1/events?filter=TRUE", "accept: text/event-stream").await;
    browser.first_id().await;
    let mut consumer = api.consumer(json!({ "durable": "all", "filter": "TRUE", "document": true })).await;

    let traced = format!("traceparent: {TRACEPARENT}\ntracestate: a=1\ntracestate: b=2");
    let binary = "ce-specversion: 1.0\nce-id: 1\nce-source: s\nce-type: t";
    let own = TRACEPARENT.replace("-01", "-00");
    let cloud_event = r#"{"specversion":"1.0","id":"1","source":"s","type":"t","data":{"n":1}}"#;
    let (both, none) = ([json!(TRACEPARENT), json!("a=1,b=2")], [Value::Null, Value::Null]);
    for (path, headers, body, expected) in [
        ("events", traced.clone(), "{}", both.clone()),
        ("events?document&durable", traced.clone(), r#"{"a":{"b":null}}"#, both.clone()),
        ("events?payload&reliable", traced.clone(), r#"{"n":1}"#, both.clone()),
        ("topics/a", traced.clone(), "21.5", both.clone()),
        ("events", format!("{traced}\n{binary}"), "data", both.clone()),
        ("events", format!("{traced}\ncontent-type: application/cloudevents+json"), cloud_event, both),
        ("events", format!("{traced}\n{binary}\nce-traceparent: {own}"), "", [json!(own), Value::Null]),
        ("events", "traceparent: 00-1-2-3\ntracestate: a=1".to_owned(), "{}", none),
    ] {
        assert_eq!(site.call(&format!("POST /v1/{path}"), &headers, body).await.status, 200);
        let (_id, data, _end) = (browser.line().await, browser.line().await.unwrap(), browser.line().await);
        let sent: Value = serde_json::from_str(data.strip_prefix("data: ").unwrap()).unwrap();
        for event in [lines.json().await, sent, consumer.take(1).await.remove(0)] {
            assert_eq!([&event["traceparent"], &event["tracestate"]], expected.each_ref(), "{path} {headers}: {event}");
        }
    }
    assert_eq!(api.ok("GET /v1/durable/all/events", Value::Null).await["events"][0]["traceparent"], TRACEPARENT);
}
