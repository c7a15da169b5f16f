//! Malformed requests cause no panic and no 5xx response, and do not affect other clients.

use crate::site::{Site, Stream, soon};
use enroute_gateway::Gateway;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use std::sync::Once;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

/// Counts panics in all tasks, because a connection's task would otherwise die silently.
static PANICS: AtomicUsize = AtomicUsize::new(0);

/// Counts panics from now on.
pub(crate) fn count_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            PANICS.fetch_add(1, Relaxed);
            hook(panic);
        }));
    });
}

pub(crate) fn has_panicked() -> bool {
    PANICS.load(Relaxed) > 0
}

/// Valid and invalid fragments from which requests are assembled.
const TARGETS: &[&str] = &[
    "/v1/events",
    "/v1/events?filter=TRUE&count=1&since=1d",
    "/v1/events?topic=%23&:a:=1e999",
    "/v1/topics/a/%00",
    "/v1/topics/a//",
    "/v1/explain?filter=a%20LIKE%20'%25%25%25_'&event={}",
    "/v1/explain?filter=((((((((((((",
    "/status",
    "/metrics",
    "/%%%",
    "*",
    "http://[::1",
    "//",
    "/v1/events?%ff=%ff&&==",
    "/v1/explain?event=%7B%22a%22:1e999%7D&filter=NOT%20a%20=%201",
];
const HEADERS: &[&str] = &[
    "content-type: application/cloudevents+json",
    "content-type: application/cloudevents-batch+json; charset=utf-16",
    "content-type: \u{e9};;==",
    "ce-specversion: 1.0",
    "ce-id: %",
    "ce-source: %zz",
    "ce-type: \u{ff}",
    "ce-time: 9999999999-99-99",
    "authorization: Basic :",
    "origin: ://",
    "host: [",
    "host: :::",
    "host: 127.0.0.1:99999999",
    "accept: text/event-stream",
    "last-event-id: 0-0-0@0",
    "content-encoding: br",
    "expect: 100-continue",
    "transfer-encoding: chunked",
    "content-length: 3",
    "connection: upgrade",
    "range: bytes=0-0",
];
const BODIES: &[&[u8]] = &[
    b"{}",
    b"{\"a\":1e400}",
    b"[[[[[[[[",
    b"]}]}",
    b"{\"a\":\"\\ud800\"}",
    b"\xff\xfe{\x00}\x00",
    b"\xef\xbb",
    b"{\"\":0}",
    b"5\r\n{}\n{}\r\n0\r\n\r\n",
    b"ffffffffffffffff\r\n",
    b"{\"specversion\":\"1.0\",\"id\":0,\"source\":null,\"type\":{},\"data\":[",
    b"\x1f\x8b",
    b"\0\0\0\0",
    b"{\"a\":{\"a\":{\"a\":[]}}}",
    b"\"",
    b"\\",
];

fn request(random: &mut SmallRng) -> Vec<u8> {
    let method = ["GET", "POST", "OPTIONS", "HEAD", "PUT", "get", "\u{0}"].choose(random).unwrap();
    let mut text = format!("{method} {} HTTP/1.1\r\n", TARGETS.choose(random).unwrap());
    for _ in 0..random.random_range(0..4) {
        text += &format!("{}\r\n", HEADERS.choose(random).unwrap());
    }
    let mut request = text.into_bytes();
    request.extend_from_slice(b"connection: close\r\n");
    let bodies: Vec<u8> =
        (0..random.random_range(0..4)).flat_map(|_| *BODIES.choose(random).unwrap()).copied().collect();
    if random.random_bool(0.7) {
        request.extend_from_slice(format!("content-length: {}\r\n", bodies.len()).as_bytes());
    }
    request.extend_from_slice(b"\r\n");
    request.extend_from_slice(&bodies);
    if random.random_bool(0.2) {
        let at = random.random_range(0..request.len());
        request[at] = random.random();
    }
    request
}

/// Returns the status line, or an empty string if the connection closes without one, as after a truncated request.
async fn answer(gateway: &Gateway, request: &[u8]) -> String {
    let mut stream = TcpStream::connect(gateway.address()).await.unwrap();
    // The write may fail if the request is rejected early.
    let _ = stream.write_all(request).await;
    let _ = stream.shutdown().await;
    let mut answer = Vec::new();
    // Read only the first line, because a stream never ends.
    let _ = soon(BufReader::new(stream).read_until(b'\n', &mut answer)).await;
    String::from_utf8_lossy(&answer).trim_end().to_owned()
}

#[tokio::test]
async fn malformed_requests_do_not_affect_others() {
    count_panics();
    let site = Site::start().await;
    let mut stream = Stream::open(&site, "/v1/events?filter=calm%20IS%20NOT%20NULL", "").await;
    for seed in 0..2_000 {
        let request = request(&mut SmallRng::seed_from_u64(seed));
        let answer = answer(&site.gateway, &request).await;
        let is_fault = answer.starts_with("HTTP/1.1 5") || has_panicked();
        assert!(!is_fault, "seed {seed}: {answer:?} to {}", String::from_utf8_lossy(&request));
        if seed % 100 == 0 {
            site.call("POST /v1/events", "", format!("{{\"calm\":{seed}}}")).await;
            assert_eq!(stream.json().await["attributes"], json!({ "calm": seed }));
        }
    }
}
