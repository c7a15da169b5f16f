//! Sending and serving requests.

use super::{Api, Consumer, TRACEPARENT};
use crate::site::Site;
use serde_json::{Value, json};

/// Answers the next request, and returns it.
async fn answer(responder: &mut Consumer<'_>, reply: Value) -> Value {
    let request = responder.take(1).await.remove(0);
    // A request stays open although the client has moved past it.
    responder.call(json!({ "after": responder.after })).await;
    responder.call(json!({ "replies": [{ "number": request["number"], "event": reply }] })).await;
    request
}

#[tokio::test]
async fn a_request_and_its_reply_keep_their_documents_and_trace_contexts() {
    let site = Site::start().await;
    let own = TRACEPARENT.replace("-01", "-00");
    let (asking, serving) = (format!("traceparent: {TRACEPARENT}"), format!("traceparent: {own}"));
    for group in [Value::Null, json!("quotes")] {
        let options = json!({ "filter": "kind = 'quote'", "group": group, "document": true });
        let mut responder = Api { site: &site, headers: &serving }.consumer(options).await;
        let ask = Api { site: &site, headers: &asking }
            .ok("POST /v1/requests?document&timeout=60s", json!({ "kind": "quote" }));
        let (response, request) = tokio::join!(ask, answer(&mut responder, json!({ "price": { "bid": null } })));
        assert_eq!((&request["request"], &request["traceparent"]), (&json!(true), &json!(TRACEPARENT)));
        let reply = json!({ "document": { "price": { "bid": null }, "traceparent": own }, "traceparent": own });
        assert_eq!(response, json!({ "replies": [reply], "complete": true }));
        responder.leave().await;
    }
}

#[tokio::test]
async fn every_outcome_of_a_request_has_its_status() {
    let site = Site::start().await;
    let api = Api::new(&site);
    assert_eq!(api.error("POST /v1/requests?timeout=60s", json!({ "n": 1 })).await, "404 no_responders");
    assert_eq!(api.error("POST /v1/requests", json!([{}, {}])).await, "400 event_syntax");
    for (body, line) in [("\n7", 2), ("\n\n{\"n\":", 3), ("{}\n7", 2)] {
        assert_eq!(site.call("POST /v1/requests", "", body.to_owned()).await.json()["line"], line, "{body}");
    }
    assert_eq!(api.error("POST /v1/requests?timeout=2m", json!({})).await, "400 out_of_range");

    let options = json!({ "filter": "n > 0" });
    let (mut first, mut second) = (api.consumer(options.clone()).await, api.consumer(options).await);
    let ask = api.ok("POST /v1/requests?all&timeout=60s", json!({ "n": 1 }));
    let (all, ..) = tokio::join!(ask, answer(&mut first, json!({ "n": 2 })), answer(&mut second, json!({ "n": 2 })));
    assert_eq!(
        all,
        json!({ "replies": [{ "attributes": { "n": 2 } }, { "attributes": { "n": 2 } }], "complete": true })
    );

    api.ok("POST /v1/events", json!({ "n": 1 })).await;
    first.take(1).await;
    assert_eq!(first.error(json!({ "replies": [{ "number": 2, "event": {} }] })).await, "409 not_a_request");
    assert_eq!(api.error("POST /v1/requests?timeout=10ms", json!({ "n": 1 })).await, "504 timeout");
}
