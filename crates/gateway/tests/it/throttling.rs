//! `POST /v1/logs` under a rate.

use crate::batches::counters;
use crate::site::{HttpResponse, Site, soon, user};
use enroute_filter::Filter;
use enroute_node::{AccessRules, Node};
use serde_json::{Value, json};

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

async fn export(site: &Site, token: &str, numbers: impl Iterator<Item = i32>) -> HttpResponse {
    let record = |n: i32| json!({"attributes": [{"key": "n", "value": {"intValue": n}}]});
    let body = json!({"resourceLogs": [{"scopeLogs": [{"logRecords": Value::from_iter(numbers.map(record))}]}]});
    site.call("POST /v1/logs", &format!("content-type: application/json\n{token}"), body.to_string()).await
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
    assert_eq!(counters(&site).await, [7, 0, 0]);

    assert_eq!(export(&site, BOB, 1_000..1_001).await.status, 200);
    for n in 0..=1_000 {
        assert_eq!(soon(client.next()).await.unwrap().event.to_json(), json!({"n": n}).to_string());
    }
}

#[tokio::test]
async fn skipped_records_are_refunded() {
    let site = site().await;
    let answer = export(&site, "", -1_000..200).await;
    assert_eq!(answer.json()["partialSuccess"]["rejectedLogRecords"], "1000");
    assert!((100..200).contains(&retry_after(&export(&site, "", 0..1).await)));
}
