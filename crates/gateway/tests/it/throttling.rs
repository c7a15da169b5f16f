//! `POST /v1/logs` under a rate.

use crate::batches::counters;
use crate::site::{FrozenClock, HttpResponse, Site, soon, user};
use enroute_filter::Filter;
use enroute_node::{AccessRules, Node};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const ANN: &str = "authorization: Bearer ann";
const BOB: &str = "authorization: Bearer bob";

/// Starts a gateway whose users and anonymous callers may each publish one event per second.
async fn site() -> Site {
    let rules = "[[access.rule]]\nname = 'all'\nwho = ['*']\npublish = 'n >= 0'\nadmin = true\n\
                 limits = { events_per_second = 1 }";
    let read = || AccessRules::from_toml(rules).map_err(|error| error.to_string());
    let users = format!("anonymous = true\n{}{}", user("ann", "ann"), user("bob", "bob"));
    Site::of(Node::builder().access(read), &users).await
}

fn batch(numbers: impl Iterator<Item = i32>) -> String {
    let record = |n: i32| json!({"attributes": [{"key": "n", "value": {"intValue": n}}]});
    json!({"resourceLogs": [{"scopeLogs": [{"logRecords": Value::from_iter(numbers.map(record))}]}]}).to_string()
}

async fn export(site: &Site, token: &str, numbers: impl Iterator<Item = i32>) -> HttpResponse {
    site.call("POST /v1/logs", &format!("content-type: application/json\n{token}"), batch(numbers)).await
}

/// Sends a request as `ann`, and leaves without awaiting the response.
async fn export_and_leave(site: &Site, body: &str) -> TcpStream {
    let length = body.len();
    let head = format!("POST /v1/logs HTTP/1.1\r\n{ANN}\r\ncontent-type: application/json\r\ncontent-length: {length}");
    let mut stream = TcpStream::connect(site.gateway.address()).await.unwrap();
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
    stream
}

/// Waits until the gateway has dropped such a request.
async fn expect_no_response(mut stream: TcpStream) {
    let mut response = String::new();
    soon(stream.read_to_string(&mut response)).await.unwrap();
    assert_eq!(response, "");
}

fn retry_after(answer: &HttpResponse) -> u64 {
    assert_eq!(answer.status, 429, "{answer:?}");
    answer.headers["retry-after"].to_str().unwrap().parse().unwrap()
}

#[tokio::test]
async fn one_of_several_parallel_requests_is_admitted_and_the_others_publish_nothing() {
    let site = site().await;
    let client = site.node.client().await.unwrap();
    client.subscribe("all", Filter::parse("n >= 0").unwrap()).await.unwrap();
    // At the rate, each request would take far longer than the test waits.
    let answers = futures::future::join_all((0..8).map(|_| export(&site, ANN, 0..1_000))).await;
    let refused = Vec::from_iter(answers.iter().filter(|answer| answer.status != 200));
    assert_eq!(refused.len(), 7);
    assert!(refused.iter().all(|answer| (900..1_000).contains(&retry_after(answer))), "{refused:?}");
    assert_eq!(counters(&site).await, [7, 0]);

    assert_eq!(export(&site, BOB, 1_000..1_001).await.status, 200);
    for n in 0..=1_000 {
        assert_eq!(soon(client.next()).await.unwrap().event.to_json(), json!({"n": n}).to_string());
    }
}

#[tokio::test]
async fn a_request_waits_out_a_short_debt_and_publishes_nothing_if_its_sender_has_left() {
    let site = site().await;
    let client = site.node.client().await.unwrap();
    client.subscribe("all", Filter::parse("n >= 0").unwrap()).await.unwrap();
    // The debt lasts until both senders have left.
    let clock = FrozenClock::new();
    assert_eq!(export(&site, ANN, 0..2).await.status, 200);
    // The server reads a short body by itself, but a long one only when the request has waited.
    expect_no_response(export_and_leave(&site, &batch(2..3)).await).await;
    let long = export_and_leave(&site, &(batch(2..3) + &" ".repeat(300_000))).await;
    drop(clock);
    expect_no_response(long).await;
    assert_eq!(export(&site, ANN, 2..3).await.status, 200);
    assert_eq!(export(&site, ANN, 3..4).await.status, 200);
    for n in 0..4 {
        assert_eq!(soon(client.next()).await.unwrap().event.to_json(), json!({"n": n}).to_string());
    }
    assert_eq!(counters(&site).await, [0, 0]);
}

#[tokio::test]
async fn skipped_records_are_refunded() {
    let site = site().await;
    let answer = export(&site, "", -1_000..200).await;
    assert_eq!(answer.json()["partialSuccess"]["rejectedLogRecords"], "1000");
    assert!((100..200).contains(&retry_after(&export(&site, "", 0..1).await)));
}
