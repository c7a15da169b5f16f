//! `POST /v1/events`.

use crate::site::{Site, soon};
use enroute_node::Client;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub(crate) async fn everything(site: &Site) -> Client {
    let client = site.node.client().await.unwrap();
    client.subscribe("all", "TRUE".parse().unwrap()).await.unwrap();
    client
}

pub(crate) async fn next(client: &Client) -> String {
    soon(client.next()).await.unwrap().event.to_json()
}

#[tokio::test]
async fn an_event_is_published_and_has_a_receipt() {
    let site = Site::start().await;
    let client = everything(&site).await;
    // The content type that `curl -d` sends.
    let form = "content-type: application/x-www-form-urlencoded";
    let answer = site.call("POST /v1/events", form, r#"{"kind":"flight","wind":{"gust":41}}"#).await;
    let delivery = soon(client.next()).await.unwrap();
    let receipt = json!({"id": delivery.id.to_string(), "brokers": 0, "complete": true});
    assert_eq!((answer.status, answer.json()), (200, json!({"published": 1, "incomplete": 0, "receipts": [receipt]})));
    assert_eq!(delivery.event.to_json(), r#"{"kind":"flight","wind.gust":41}"#);
    assert!(delivery.event.payload().is_empty());
}

#[tokio::test]
async fn batches_are_accepted_in_common_formats() {
    let site = Site::start().await;
    let client = everything(&site).await;
    let utf16 = "\u{feff}{\"n\":1}\r\n{\"n\":2}\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    for (content_type, body) in [
        ("application/x-ndjson", b"{\"n\":1}\n{\"n\":2}\n".to_vec()),
        ("application/json; charset=utf-8", b"\xef\xbb\xbf{\"n\":1}\r\n\r\n{\"n\":2}".to_vec()),
        ("application/json", b"[\n  {\n    \"n\": 1\n  },\n  {\"n\": 2}\n]\n".to_vec()),
        ("text/plain", utf16),
    ] {
        let answer = site.call("POST /v1/events", &format!("content-type: {content_type}"), body).await;
        assert_eq!(answer.json()["published"], 2, "{content_type}: {answer:?}");
        assert_eq!((next(&client).await, next(&client).await), (r#"{"n":1}"#.into(), r#"{"n":2}"#.into()));
    }
    let many: String = (0..3_000).map(|n| format!("{{\"n\":{n}}}\n")).collect();
    let answer = site.call("POST /v1/events", "", many).await.json();
    assert_eq!((&answer["published"], answer["receipts"].as_array().unwrap().len()), (&json!(3_000), 1_000));
    for n in 0..3_000 {
        assert_eq!(next(&client).await, format!("{{\"n\":{n}}}"));
    }
}

#[tokio::test]
async fn parameters_are_those_of_the_command() {
    let site = Site::start().await;
    let client = everything(&site).await;
    let body = r#"{"at":"2013-01-01T06:00:00Z","x":NaN}"#;
    let answer = site.call("POST /v1/events?time=at&time=gone&payload&reliable=true", "", body).await;
    let warnings = answer.json()["warnings"].to_string();
    assert!(warnings.contains("line 1: \\\"x\\\" is NaN") && warnings.contains("gone"), "{warnings}");
    let delivery = soon(client.next()).await.unwrap();
    assert_eq!(delivery.event.payload(), body);
    assert!("at < TIMESTAMP '2013-01-01T06:00:01Z'".parse::<enroute_node::Filter>().unwrap().matches(&delivery.event));
    assert_eq!(site.call("POST /v1/events?strict", "", body).await.problem(), "event_syntax");
}

#[tokio::test]
async fn publishing_stops_at_the_first_invalid_event() {
    let site = Site::start().await;
    let client = everything(&site).await;
    for (body, status, kind, at) in [
        ("{\"n\":1}\n\n{\"n\":}\n{\"n\":3}".to_owned(), 400, "event_syntax", 3),
        ("{\"n\":1}\nkind=flight\n{\"n\":3}".to_owned(), 400, "event_syntax", 2),
        ("{\"n\":1}\n{\"n\":2\n{\"n\":3}".to_owned(), 400, "event_syntax", 2),
        ("{\"n\":1}\n{\"n\":2".to_owned(), 400, "event_syntax", 2),
        ("{\"n\":1}\n{\"a\":1,\"a\":2}".to_owned(), 400, "event_duplicate", 2),
        (format!("{{\"n\":1}}\n{{\"a\":\"{}", "x".repeat(3 << 20)), 413, "limit_object", 2),
        (format!("{{\"n\":1}}\n{}1{}", "{\"a\":".repeat(99), "}".repeat(99)), 413, "limit_nesting", 2),
    ] {
        let answer = site.call("POST /v1/events", "", body).await;
        assert_eq!((answer.status, answer.problem().as_str()), (status, kind), "{answer:?}");
        assert_eq!((&answer.json()["line"], &answer.json()["published"]), (&json!(at), &json!(1)), "{answer:?}");
        assert_eq!(next(&client).await, r#"{"n":1}"#, "what stood before it is published");
    }
    site.call("POST /v1/events", "", r#"{"n":9}"#).await;
    assert_eq!(next(&client).await, r#"{"n":9}"#, "and nothing that stood behind it");
}

#[tokio::test]
async fn invalid_requests_get_a_hint() {
    let site = Site::start().await;
    for (line, headers, status, kind) in [
        ("POST /v1/events?tme=at", "", 400, "unknown_parameter"),
        ("POST /v1/events?strict=perhaps", "", 400, "parameter_value"),
        ("POST /v1/events", "content-encoding: gzip", 415, "content_encoding"),
        ("POST /v1/events", "content-type: text/plain; charset=klingon", 415, "charset"),
        ("PATCH /v1/events", "", 405, "method"),
        ("GET /v2/events", "", 404, "no_such_page"),
    ] {
        let answer = site.call(line, headers, "{}").await;
        assert_eq!((answer.status, answer.problem().as_str()), (status, kind), "{line}");
        assert!(answer.json()["cure"].is_string() || kind == "parameter_value", "{answer:?}");
    }
}

#[tokio::test]
async fn a_compressed_file_is_told_from_broken_text() {
    let site = Site::start().await;
    let gzip = b"\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\x03\xab\xae\x05\x00".to_vec();
    assert_eq!(site.call("POST /v1/events", "", gzip).await.problem(), "content_encoding");
    assert_eq!(site.call("POST /v1/events", "", b"{\"a\":\"\xff".to_vec()).await.problem(), "not_text");
}

#[tokio::test]
async fn a_gateway_without_a_broker_says_so() {
    let site = Site::start().await;
    site.node.shutdown().await;
    let answer = site.call("POST /v1/events", "", "{}").await;
    assert_eq!((answer.status, answer.problem().as_str()), (503, "no_broker"));
    assert_eq!(answer.headers["retry-after"], "1");
    site.gateway.shutdown().await;
}

#[tokio::test]
async fn endless_body_is_streamed_until_shutdown() {
    let site = Site::start().await;
    let client = everything(&site).await;
    let mut stream = TcpStream::connect(site.gateway.address()).await.unwrap();
    stream
        .write_all(b"POST /v1/events HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n\r\n")
        .await
        .unwrap();
    for _ in 0..2 {
        stream.write_all(b"8\r\n{\"n\":1}\n\r\n").await.unwrap();
        assert_eq!(next(&client).await, r#"{"n":1}"#);
    }
    let mut answer = String::new();
    let (_, read) = tokio::join!(site.gateway.shutdown(), soon(stream.read_to_string(&mut answer)));
    assert!(read.is_ok() && answer.contains("HTTP/1.1 503") && answer.contains(r#""published":2"#), "{answer}");
}
