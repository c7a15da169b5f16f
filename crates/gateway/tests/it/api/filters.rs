//! Typed parameters, and filters in bodies.

use super::{Api, site};
use crate::site::Site;
use serde_json::{Value, json};

#[tokio::test]
async fn a_query_and_a_body_bind_lists_and_timestamps() {
    let site = Site::start().await;
    let (api, time) = (Api::new(&site), "2020-01-01T00:00:00Z");
    let expected = format!("a IN (1, 2) AND t = TIMESTAMP '{time}'");
    let params = json!({ "a": [1, 2], "t": { "timestamp": time } });
    let body = json!({ "filter": { "text": "a IN :a AND t = :t", "params": params } });
    assert_eq!(api.ok("POST /v1/explain", body).await["canonical"], expected);
    let line = format!("GET /v1/explain?filter=a+IN+:a+AND+t=:t&:a:=%5B1,2%5D&:t:=%7B%22timestamp%22:%22{time}%22%7D");
    assert_eq!(api.ok(&line, Value::Null).await["canonical"], expected);
}

#[tokio::test]
async fn invalid_filters_in_bodies_are_refused() {
    let site = Site::start().await;
    let with = |value: Value| json!({ "filters": [{ "text": "a IN :a", "params": { "a": value } }] });
    for (path, body, error) in [
        ("subscribe", with(json!([[1]])), "400 options"),
        ("subscribe", with(json!(null)), "400 options"),
        ("subscribe", with(json!([{ "timestamp": "today" }])), "400 timestamp"),
        ("subscribe", with("x".repeat(70_000).into()), "400 limit_filter_bytes"),
        ("subscribe", json!({ "filters": [{ "all_of": [] }] }), "400 options"),
        ("subscribe", json!({ "filters": [{ "text": "TRUE", "all_of": ["a"] }] }), "400 options"),
        ("subscribe", json!({}), "400 no_filter"),
        ("live?table=t", json!({ "filters": ["TRUE"] }), "400 invalid_argument"),
        ("live?table=t&where=a", json!({ "where": "b" }), "400 parameter_value"),
        ("consumers", json!({ "filter": { "text": "TRUE" } }), "400 options"),
        ("consumers", json!({ "filter": "TRUE", "narrowed_by": vec!["TRUE"; 16] }), "400 options"),
        ("consumers", json!({ "durable": "d", "narrowed_by": ["TRUE"] }), "400 no_filter"),
    ] {
        assert_eq!(Api::new(&site).error(&format!("POST /v1/{path}"), body.clone()).await, error, "{body}");
    }
}

#[tokio::test]
async fn the_longest_list_fits_a_set_and_a_durable_subscription() {
    let site = site("long-list", "").await;
    let api = Api::new(&site);
    let mut body = json!({ "filter": "n IN :n", "params": { "n": (1..=1_000).collect::<Vec<_>>() } });
    api.ok("PUT /v1/sets/alerts/filters?name=long", body.clone()).await;
    api.ok("PUT /v1/durable/long", body.clone()).await;
    body["durable"] = "long".into();
    api.ok("POST /v1/consumers", body).await;
}

#[tokio::test]
async fn further_parts_only_narrow_a_stored_filter() {
    let site = site("narrowed", "").await;
    let api = Api::new(&site);
    assert_eq!(
        api.send("GET /v1/sets/s/filters", Value::Null).await.json()["detail"],
        "there is no filter set named 's'"
    );
    let parts = json!(["b = 1 OR TRUE", { "text": "c = :x", "params": { "x": 2 } }]);
    let mut body = json!({ "filter": "a = :x", "params": { "x": 1 }, "narrowed_by": parts });
    for line in ["PUT /v1/durable/d", "PATCH /v1/durable/d", "PUT /v1/sets/s"] {
        assert_eq!(api.ok(line, body.clone()).await["filter"], "a = 1 AND c = 2", "{line}");
    }
    // The set would refuse a wider filter.
    api.ok("PUT /v1/sets/s/filters?name=one", body.clone()).await;
    body["name"] = "two".into();
    assert_eq!(api.ok("POST /v1/sets/s/filters", json!({ "filters": [body] })).await["stored"], 1);
    let borrowing = json!({ "filter": "a = :x", "params": { "x": 1 }, "narrowed_by": ["b = :x"] });
    assert_eq!(api.send("PUT /v1/durable/e", borrowing).await.json()["filter"], "b = :x");
}
