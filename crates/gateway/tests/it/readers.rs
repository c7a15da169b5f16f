//! Streams and consumers that are behind, under a `memory_limit`.

use crate::site::{Site, Stream, soon};
use enroute_filter::Event;
use enroute_node::{MemoryLimit, Mode, Node, Settings};
use enroute_testkit::TempDir;
use serde_json::{Value, json};

/// An eighth of the limit is the share of readers.
const LIMIT: u64 = 32 << 20;
const EVENTS: usize = 2_000;
const EVENT_BYTES: usize = 4_000;
const JSON: &str = "content-type: application/json";

/// Starts a broker whose subscription `jobs` has a backlog of twice the share.
async fn with_backlog(directory: &TempDir) -> Site {
    let site = Site::of(Node::builder().data_dir(directory.path("data")), "").await;
    assert_eq!(site.call("PUT /v1/durable/jobs", JSON, r#"{"filter":"n >= 0"}"#).await.status, 201);
    let publisher = site.node.client().await.unwrap();
    let note = "x".repeat(EVENT_BYTES);
    let event = |n: usize| Event::builder().attribute("n", n as i64).attribute("note", note.as_str()).build().unwrap();
    let mut receipts = Vec::new();
    for n in 0..EVENTS {
        receipts.push(publisher.publish_as_nowait(Mode::Durable, event(n)).await.unwrap());
    }
    futures::future::try_join_all(receipts).await.unwrap();
    site.gateway.shutdown().await;
    site.node.shutdown().await;
    drop(site);
    let mut settings = Settings::default();
    settings.memory_limit = Some(MemoryLimit::Bytes(LIMIT));
    Site::of(Node::builder().settings(settings).data_dir(directory.path("data")), "").await
}

async fn reader_bytes(site: &Site) -> u64 {
    site.node.status_report().await.unwrap().resources.unwrap().memory.unwrap().reader_bytes
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_holds_a_portion_ahead_and_can_fetch_its_whole_window_without_an_acknowledgement() {
    let directory = TempDir::new("readers");
    let site = with_backlog(&directory).await;
    let created = site.call("POST /v1/consumers", JSON, r#"{"durable":"jobs"}"#).await.json();
    let line = format!("POST /v1/consumers/{}", created["id"].as_str().unwrap());
    soon(async { while reader_bytes(&site).await == 0 {} }).await;
    let mut numbers: Vec<Value> = Vec::new();
    while numbers.len() < EVENTS {
        assert!(reader_bytes(&site).await < LIMIT / 16);
        let call = json!({ "after": numbers.len(), "max": 1_000, "wait": "25s" });
        let fetched = site.call(&line, JSON, call.to_string()).await.json();
        let events = fetched["events"].as_array().filter(|events| !events.is_empty()).unwrap();
        numbers.extend(events.iter().map(|event| event["attributes"]["n"].clone()));
    }
    assert_eq!(numbers, Vec::from_iter((0..EVENTS).map(Value::from)));
    soon(async { while reader_bytes(&site).await > 0 {} }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_gets_its_history_in_portions_and_one_that_ends_early_frees_its_events() {
    let directory = TempDir::new("readers");
    let site = with_backlog(&directory).await;
    let open = || Stream::open(&site, "/v1/events?filter=n%3E%3D0&since=1h", "accept: text/event-stream");
    let stalled = open().await;
    let mut page = open().await;
    for n in 0..EVENTS {
        let mut line = String::new();
        while !line.contains("\"attributes\"") {
            line = page.line().await.unwrap();
        }
        let event: Value = serde_json::from_str(line.strip_prefix("data: ").unwrap()).unwrap();
        assert_eq!(event["attributes"]["n"], n);
        if n.is_multiple_of(200) {
            assert!(reader_bytes(&site).await < LIMIT / 16);
        }
    }
    drop(stalled);
    soon(async { while reader_bytes(&site).await > 0 {} }).await;
}
