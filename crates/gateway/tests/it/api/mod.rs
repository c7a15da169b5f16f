//! Consumers, requests, durable subscriptions, idempotency keys and the trace context.

mod consumers;
mod durable;
mod filters;
mod publishing;
mod requests;
mod rights;

use crate::site::{HttpResponse, Site};
use enroute_node::Node;
use enroute_testkit::TempDir;
use serde_json::{Value, json};

const TRACEPARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

/// Starts a broker with a data directory of this name.
async fn site(name: &str, settings: &str) -> Site {
    Site::of(Node::builder().data_dir(TempDir::for_test(&format!("api-{name}"))), settings).await
}

/// An HTTP client that sends the same headers with each request.
#[derive(Clone, Copy)]
struct Api<'a> {
    site: &'a Site,
    headers: &'a str,
}

/// An HTTP consumer that remembers the last number it has received.
struct Consumer<'a> {
    api: Api<'a>,
    path: String,
    after: u64,
}

impl<'a> Api<'a> {
    fn new(site: &'a Site) -> Api<'a> {
        Api { site, headers: "" }
    }

    async fn send(self, line: &str, body: Value) -> HttpResponse {
        self.site.call(line, self.headers, if body.is_null() { String::new() } else { body.to_string() }).await
    }

    /// Returns the body of a successful response.
    async fn ok(self, line: &str, body: Value) -> Value {
        let response = self.send(line, body).await;
        assert!((200..300).contains(&response.status), "{line}: {response:?}");
        if response.status == 204 { Value::Null } else { response.json() }
    }

    /// Returns the status and kind of an error, as in `404 no_consumer`.
    async fn error(self, line: &str, body: Value) -> String {
        let response = self.send(line, body).await;
        format!("{} {}", response.status, response.problem())
    }

    async fn publish(self, numbers: impl IntoIterator<Item = i64>) -> Value {
        self.ok("POST /v1/events?durable", numbers.into_iter().map(|n| json!({ "n": n })).collect()).await
    }

    async fn consumer(self, options: Value) -> Consumer<'a> {
        let id = self.ok("POST /v1/consumers", options).await["id"].take();
        Consumer { api: self, path: format!("/v1/consumers/{}", id.as_str().unwrap()), after: 0 }
    }
}

impl Consumer<'_> {
    async fn call(&self, body: Value) -> Value {
        self.api.ok(&format!("POST {}", self.path), body).await
    }

    async fn error(&self, body: Value) -> String {
        self.api.error(&format!("POST {}", self.path), body).await
    }

    /// Waits for this many further events.
    async fn take(&mut self, count: usize) -> Vec<Value> {
        let mut events = Vec::new();
        while events.len() < count {
            let fetched = self.call(json!({ "after": self.after, "max": count - events.len(), "wait": "25s" })).await;
            events.extend(fetched["events"].as_array().unwrap().iter().cloned());
            let last = events.last().and_then(|event| event["number"].as_u64()).filter(|last| *last > self.after);
            self.after = last.expect("no event arrived");
        }
        events
    }

    async fn leave(self) {
        self.api.ok(&format!("DELETE {}", self.path), Value::Null).await;
    }
}

/// Returns the attribute `n` of each event.
fn values<'v>(events: impl IntoIterator<Item = &'v Value>) -> Vec<i64> {
    events.into_iter().map(|event| event["attributes"]["n"].as_i64().unwrap()).collect()
}

/// Returns the attribute `n` of each event in a response.
fn listed(response: &Value) -> Vec<i64> {
    values(response["events"].as_array().unwrap())
}
