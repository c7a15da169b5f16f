//! Fetching, acknowledging and rejecting events.

use super::{Api, listed, site, values};
use crate::site::{Site, soon};
use serde_json::{Value, json};

#[tokio::test]
async fn a_lost_response_loses_nothing_and_acknowledgements_are_cumulative() {
    let site = site("cumulative", "").await;
    let api = Api::new(&site);
    let mut orders =
        api.consumer(json!({ "durable": "orders", "filter": "n > :least", "params": { "least": 0 } })).await;
    api.publish(0..=5).await;
    assert_eq!(values(&orders.take(5).await), [1, 2, 3, 4, 5]);
    assert_eq!(listed(&orders.call(json!({ "after": 3 })).await), [4, 5]);
    for _ in 0..2 {
        assert_eq!(listed(&orders.call(json!({ "ack": [3] })).await), [4, 5]);
    }
    assert_eq!(orders.error(json!({ "ack": [5, 6] })).await, "409 unknown_number");
    assert_eq!(orders.error(json!({ "ack": [5], "nack": [{ "number": 4 }] })).await, "409 not_shared");

    let mut successor = api.consumer(json!({ "durable": "orders" })).await;
    assert_eq!(values(&successor.take(2).await), [4, 5]);
    for _ in 0..2 {
        assert_eq!(orders.error(json!({ "after": 5, "wait": "25s" })).await, "409 taken_over");
    }
    let path = successor.path.clone();
    successor.leave().await;
    assert_eq!(api.error(&format!("POST {path}"), Value::Null).await, "404 no_consumer");
}

#[tokio::test]
async fn a_rejected_event_is_redelivered_until_it_is_a_dead_letter() {
    let site = site("dead-letter", "").await;
    let api = Api::new(&site);
    api.ok("PUT /v1/durable/jobs", json!({ "filter": "n > 0", "max_attempts": 2, "backoff": "1ms" })).await;
    let mut failed = api.consumer(json!({ "durable": "failed", "filter": "enroute.failed = 'jobs'" })).await;
    let mut jobs = api.consumer(json!({ "durable": "jobs", "shared": true })).await;
    api.publish([1]).await;
    for attempt in 0..2 {
        let job = jobs.take(1).await.remove(0);
        assert_eq!((&job["number"], &job["redeliveries"]), (&json!(attempt + 1), &json!(attempt)));
        jobs.call(json!({ "nack": [{ "number": job["number"], "reason": "no stock" }], "max": 0 })).await;
    }
    assert_eq!(failed.take(1).await[0]["attributes"]["enroute.reason"], "no stock");
    assert_eq!(api.ok("POST /v1/durable/jobs/redeliver", Value::Null).await, json!({ "redelivered": 1 }));
    assert_eq!(values(&jobs.take(1).await), [1]);
    jobs.call(json!({ "ack": [3] })).await;
    let info = api.ok("GET /v1/durable/jobs", Value::Null).await;
    assert_eq!((&info["waiting"], &info["dead_letters"]), (&json!(0), &json!(0)));
}

#[tokio::test]
async fn a_nack_names_a_delay_or_gives_up() {
    let site = site("retries", "").await;
    let api = Api::new(&site);
    api.ok("PUT /v1/durable/jobs", json!({ "filter": "n > 0", "backoff": "1h" })).await;
    let mut failed = api.consumer(json!({ "durable": "failed", "filter": "enroute.failed = 'jobs'" })).await;
    let mut jobs = api.consumer(json!({ "durable": "jobs", "shared": true })).await;
    api.publish([1]).await;
    jobs.take(1).await;
    for (nack, error) in [
        (json!({ "number": 1, "delay": "25h" }), "400 out_of_range"),
        (json!({ "number": 1, "delay": "soon" }), "400 duration"),
        (json!({ "number": 1, "delay": "1s", "dead_letter": true }), "400 invalid_argument"),
    ] {
        assert_eq!(jobs.error(json!({ "nack": [nack] })).await, error);
    }
    let two_retries = json!({ "nack": [{ "number": 1, "delay": "1s" }, { "number": 1, "dead_letter": true }] });
    assert_eq!(jobs.error(two_retries).await, "400 invalid_argument");
    jobs.call(json!({ "nack": [{ "number": 1, "delay": "1ms" }], "max": 0 })).await;
    assert_eq!(jobs.take(1).await[0]["redeliveries"], 1);
    jobs.call(json!({ "nack": [{ "number": 2, "reason": "invalid", "dead_letter": true }], "max": 0 })).await;
    assert_eq!(failed.take(1).await[0]["attributes"]["enroute.reason"], "invalid");
}

#[tokio::test]
async fn an_acknowledgement_makes_room_for_a_waiting_fetch() {
    let site = site("window", "").await;
    let api = Api::new(&site);
    for (name, shared) in [("single", false), ("shared", true)] {
        let options = json!({ "durable": name, "filter": "TRUE", "shared": shared, "max_in_flight": 1 });
        let mut consumer = api.consumer(options).await;
        api.publish([1, 2]).await;
        consumer.take(1).await;
        assert_eq!(listed(&consumer.call(json!({ "after": 1 })).await), [0; 0]);
        let (fetch, ack) = (json!({ "after": 1, "wait": "25s" }), json!({ "ack": [1], "max": 0 }));
        let (fetched, _) = tokio::join!(consumer.call(fetch), consumer.call(ack));
        assert_eq!(listed(&fetched), [2]);
    }
}

#[tokio::test]
async fn the_events_of_a_silent_consumer_go_to_another() {
    let site = site("silent", "").await;
    let api = Api::new(&site);
    api.ok("PUT /v1/durable/jobs", json!({ "filter": "TRUE" })).await;
    api.publish([1, 2]).await;
    let silent = api.consumer(json!({ "durable": "jobs", "shared": true, "ack_wait": "1s" })).await;
    // On a slow machine the consumer may already have ended, which has the same result.
    api.send(&format!("POST {}", silent.path), json!({ "wait": "25s" })).await;
    let mut other = api.consumer(json!({ "durable": "jobs", "shared": true })).await;
    let mut received = values(&other.take(2).await);
    received.sort_unstable();
    assert_eq!(received, [1, 2]);
    assert_eq!(silent.error(Value::Null).await, "404 no_consumer");
}

#[tokio::test]
async fn members_of_a_group_get_different_events() {
    let site = Site::start().await;
    let api = Api::new(&site);
    let options = json!({ "group": "resize", "filter": "n > 0", "max_in_flight": 1 });
    let (mut first, second) = (api.consumer(options.clone()).await, api.consumer(options).await);
    api.ok("POST /v1/events", (1..=4).map(|n| json!({ "n": n })).collect()).await;
    let mut received = values(&first.take(1).await);
    // The second member leaves without having fetched, so its event goes to the first.
    second.leave().await;
    for number in 1..4 {
        first.call(json!({ "ack": [number], "max": 0 })).await;
        received.extend(values(&first.take(1).await));
    }
    received.sort_unstable();
    assert_eq!(received, [1, 2, 3, 4]);
}

#[tokio::test]
async fn a_plain_consumer_needs_no_acknowledgements_and_ends_with_the_gateway() {
    let site = Site::start().await;
    let api = Api::new(&site);
    let mut consumer = api.consumer(json!({ "filter": "n > 0", "max_in_flight": 2 })).await;
    api.ok("POST /v1/events", (1..=5).map(|n| json!({ "n": n })).collect()).await;
    assert_eq!(values(&consumer.take(5).await), [1, 2, 3, 4, 5]);

    // Of two fetches, the one that is replaced returns. The other one is then known to be waiting.
    let fetch =
        || Box::pin(async { api.send(&format!("POST {}", consumer.path), json!({ "after": 5, "wait": "25s" })).await });
    let (replaced, waiting) = futures::future::select(fetch(), fetch()).await.factor_first();
    assert_eq!(listed(&replaced.json()), [0; 0]);
    soon(site.gateway.shutdown()).await;
    assert_eq!(waiting.await.problem(), "broker_stops");
}

#[tokio::test]
async fn options_without_an_effect_are_refused() {
    let site = Site::start().await;
    let api = Api::new(&site);
    for (options, error) in [
        (json!({}), "400 no_filter"),
        (json!([]), "400 options"),
        (json!({ "filter": "TRUE", "durabel": "a" }), "400 options"),
        (json!({ "filter": "TRUE", "shared": true }), "400 options"),
        (json!({ "filter": "TRUE", "key": "n" }), "400 options"),
        (json!({ "filter": "TRUE", "durable": "a", "group": "a" }), "400 options"),
        (json!({ "filter": "n = :n", "params": { "n": [[1]] } }), "400 options"),
        (json!({ "filter": "TRUE", "group": "a\nb" }), "400 name"),
        (json!({ "filter": "TRUE", "group": "a".repeat(201) }), "400 name"),
        (json!({ "filter": "TRUE", "max_in_flight": 1.5 }), "400 options"),
        (json!({ "filter": "TRUE", "ack_wait": "30" }), "400 duration"),
        (json!({ "filter": "TRUE", "ack_wait": "2h" }), "400 out_of_range"),
        (json!({ "filter": "TRUE", "max_in_flight": 0 }), "400 out_of_range"),
        (json!({ "filter": "TRUE", "durable": "a" }), "409 nothing_stored"),
    ] {
        assert_eq!(api.error("POST /v1/consumers", options.clone()).await, error, "{options}");
    }
    let created = site.call("POST /v1/consumers", "", "\u{feff}{\"filter\":\r\n\"dest = SFO\"}\r\n").await;
    assert_eq!((created.status, created.json()["warnings"].as_array().unwrap().len()), (201, 1));
}
