//! The administration of durable subscriptions.

use super::{Api, listed, site, values};
use crate::site::{Site, soon};
use enroute_node::Node;
use enroute_testkit::TempDir;
use serde_json::{Value, json};

#[tokio::test]
async fn a_subscription_is_created_inspected_changed_and_deleted() {
    let site = site("administration", "").await;
    let api = Api::new(&site);
    let call = async |method: &str, rest: &str, body| api.ok(&format!("{method} /v1/durable/a%2Fb{rest}"), body).await;
    let receipts = api.publish(1..=4).await["receipts"].take();
    let definition = json!({ "filter": "n > 1", "from": "start", "max_attempts": 3 });
    for status in [201, 200] {
        assert_eq!(api.send("PUT /v1/durable/a%2Fb", definition.clone()).await.status, status);
    }
    assert_eq!(api.error("PUT /v1/durable/a%2Fb", json!({ "filter": "n > 2" })).await, "409 already_exists");
    let page = api.ok("GET /v1/durable", Value::Null).await;
    assert_eq!((&page["subscriptions"][0]["name"], &page["next"]), (&json!("a/b"), &Value::Null));
    assert_eq!(listed(&call("GET", "/events?count=2", Value::Null).await), [2, 3]);

    assert_eq!(api.error("PATCH /v1/durable/a%2Fb", json!({ "filter": "n > 2" })).await, "409 filter_change");
    let info = call("PATCH", "", json!({ "filter": "n > 2", "force": true, "backoff": "2s" })).await;
    assert_eq!([&info["waiting"], &info["backoff_ms"], &info["max_attempts"]], [2, 2_000, 3]);
    assert_eq!(call("POST", "/purge", Value::Null).await, json!({ "purged": 2 }));

    let consumer = api.consumer(json!({ "durable": "a/b" })).await;
    for (to, expected) in [(&receipts[3]["id"], &[4][..]), (&json!("2h"), &[3, 4]), (&json!("2001-02-03"), &[3, 4])] {
        call("POST", "/seek", json!({ "to": to })).await;
        assert_eq!(listed(&call("GET", "/events", Value::Null).await), expected, "{to}");
    }
    assert_eq!(consumer.error(json!({ "wait": "25s" })).await, "409 taken_over");
    for to in ["soon", "2200-01-01T00:00:00Z", "5"] {
        assert_eq!(api.error("POST /v1/durable/a%2Fb/seek", json!({ "to": to })).await, "400 position");
    }
    call("DELETE", "", Value::Null).await;
    assert_eq!(api.error("GET /v1/durable/a%2Fb", Value::Null).await, "404 unknown_name");
}

#[tokio::test]
async fn a_purge_includes_the_events_that_the_gateway_holds() {
    let site = site("purge", "").await;
    let api = Api::new(&site);
    for (name, shared) in [("single", false), ("shared", true)] {
        let mut consumer = api.consumer(json!({ "durable": name, "filter": "TRUE", "shared": shared })).await;
        api.publish(1..=3).await;
        consumer.take(3).await;
        assert_eq!(api.ok(&format!("POST /v1/durable/{name}/purge"), Value::Null).await["purged"], 3);
        api.publish([4]).await;
        consumer.after = 0;
        assert_eq!(values(&consumer.take(1).await), [4]);
        consumer.call(json!({ "ack": [1, 4] })).await;
        assert_eq!(api.ok(&format!("GET /v1/durable/{name}"), Value::Null).await["waiting"], 0);
    }
}

#[tokio::test]
async fn a_load_balancer_cannot_create_a_second_home() {
    let data = TempDir::for_test("api-homes");
    let node = |name: &str| Node::builder().data_dir(data.join(name)).listen("/memory/0".parse().unwrap());
    let first = Site::of(node("first"), "").await;
    let second = Site::of(node("second").peer(first.node.addresses()[0].clone()), "").await;
    for site in [&first, &second] {
        soon(site.node.joined(1)).await.unwrap();
    }
    let (home, other) = (Api::new(&first), Api::new(&second));
    // Looking for a name does not reserve it.
    assert_eq!(other.error("GET /v1/durable/orders", Value::Null).await, "404 unknown_name");
    let broker = home.ok("PUT /v1/durable/orders", json!({ "filter": "n > 0" })).await["broker"].take();
    for (line, body) in [
        ("PUT /v1/durable/orders", json!({ "filter": "n > 0" })),
        ("POST /v1/consumers", json!({ "durable": "orders", "filter": "n > 0", "shared": true })),
        ("POST /v1/consumers", json!({ "durable": "orders" })),
        ("DELETE /v1/durable/orders", Value::Null),
    ] {
        let response = other.send(line, body).await;
        assert_eq!((response.status, response.problem().as_str()), (409, "other_home"), "{line}");
        assert_eq!(response.json()["home"]["id"], broker);
    }
    other.publish([1]).await;
    assert_eq!(values(&home.consumer(json!({ "durable": "orders" })).await.take(1).await), [1]);
    assert_eq!(other.ok("GET /v1/durable", Value::Null).await["subscriptions"], json!([]));
}

#[tokio::test]
async fn a_gap_is_repeated_until_the_client_has_seen_a_later_event() {
    let data = TempDir::for_test("api-gap");
    let node = |name: &str| Node::builder().data_dir(data.join(name)).listen("/memory/0".parse().unwrap());
    let home = Site::of(node("home"), "").await;
    let source = Site::of(node("source").peer(home.node.addresses()[0].clone()), "").await;
    for site in [&home, &source] {
        soon(site.node.joined(1)).await.unwrap();
    }
    let api = Api::new(&home);
    let mut consumer = api.consumer(json!({ "durable": "all", "filter": "n > 0" })).await;
    Api::new(&source).publish([1]).await;
    consumer.take(1).await;
    source.node.shutdown().await;

    api.ok("POST /v1/durable/all/seek", json!({ "to": "start" })).await;
    let mut consumer = api.consumer(json!({ "durable": "all" })).await;
    let has_gap = |fetched: Value| fetched["gaps"][0]["unreachable"] == true;
    soon(async { while !has_gap(consumer.call(json!({ "wait": "1s" })).await) {} }).await;
    api.publish([2]).await;
    assert_eq!(values(&consumer.take(1).await), [2]);
    assert!(has_gap(consumer.call(Value::Null).await));
    assert!(!has_gap(consumer.call(json!({ "after": 1 })).await));
}
