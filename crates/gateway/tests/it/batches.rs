//! The batches of log shippers: compressed, wrapped, or with invalid records.

use crate::publish::{everything, next};
use crate::site::{Site, soon, user};
use enroute_node::Node;
use enroute_testkit::TempDir;
use serde_json::json;
use std::io::Read;

pub(crate) const GZIP: &str = "content-encoding: gzip";
const SKIP: &str = "POST /v1/events?invalid=skip";

pub(crate) fn gzip(text: impl AsRef<[u8]>) -> Vec<u8> {
    let mut packed = Vec::new();
    flate2::read::GzEncoder::new(text.as_ref(), Default::default()).read_to_end(&mut packed).unwrap();
    packed
}

/// Returns the numbers of refused requests and refused records.
pub(crate) async fn counters(site: &Site) -> [usize; 2] {
    let metrics = site.call("GET /metrics", "", "").await.body;
    ["refused_requests", "refused_records"].map(|name| {
        let prefix = format!("enroute_http_{name}_total ");
        metrics.lines().find_map(|line| line.strip_prefix(&prefix)).unwrap().parse().unwrap()
    })
}

#[tokio::test]
async fn an_invalid_record_is_skipped_or_ends_the_request_and_is_counted() {
    let site = Site::start().await;
    let client = everything(&site).await;
    let long = json!({"a": "x".repeat(1 << 20)}).to_string();
    let contradictory = r#"{"topic":"a","topic.l1":"b"}"#;
    let texts = [r#"{"a":1,"a":2}"#, "null", "Traceback", r#"{"a":"#, r#"{"a":"x"#, contradictory, &long];
    for (round, invalid) in (1..).zip(texts.map(str::as_bytes).into_iter().chain([&b"{\"a\":\"\xfc\"}"[..]])) {
        let body = [b"{\"n\":1}\n", invalid, b"\n{\"n\":3}\n"].concat();
        let failed = site.call("POST /v1/events", "", body.clone()).await.json();
        assert_eq!([&failed["published"], &failed["line"]], [1, 2], "{failed}");
        let answer = site.call(SKIP, "", body).await.json();
        assert_eq!([&answer["published"], &answer["skipped"]], [2, 1], "{answer}");
        assert!(answer["warnings"][0].as_str().unwrap().starts_with("line 2: skipped: "), "{answer}");
        for n in [1, 1, 3] {
            assert_eq!(next(&client).await, json!({"n": n}).to_string());
        }
        assert_eq!(counters(&site).await, [round, 2 * round]);
    }
}

#[tokio::test]
async fn a_truncated_body_is_named_as_the_cause() {
    let site = Site::start().await;
    for body in ["{}\n{\"a\":{}", "[{},"] {
        let answer = site.call("POST /v1/events", "", body).await.body;
        assert!(answer.contains("is not closed") && answer.contains("whether the body is truncated"), "{answer}");
    }
}

#[tokio::test]
async fn a_batch_is_not_skipped_for_a_wrong_name_or_encoding() {
    let (site, each) = (Site::start().await, format!("{SKIP}&each=logs"));
    for (body, status) in [(r#"{"log":[{}]}"#, 400), (r#"{}{"logs":[{}]}{}"#, 200), (r#"{"logs":[]}"#, 200)] {
        assert_eq!(site.call(&each, "", body).await.status, status, "{body}");
    }
    let protobuf = "content-type: application/x-protobuf";
    assert_eq!(site.call(SKIP, protobuf, "\n\x02\x12\0").await.status, 415);
    assert_eq!(site.call("POST /v1/events", protobuf, "{}").await.status, 200);
}

#[tokio::test]
async fn a_valid_record_is_never_skipped() {
    let site =
        Site::with(&format!("anonymous = true\n{}publish = 'n = 1'\nsubscribe = '*'", user("ann", "secret"))).await;
    assert_eq!(site.call(SKIP, "authorization: Bearer secret", "{}").await.status, 403);
    assert_eq!(site.call(&format!("{SKIP}&durable"), "", "{}").await.problem(), "nothing_stored");
    assert_eq!(site.call(SKIP, "", gzip("{}")).await.status, 415);
    assert_eq!(site.call(&format!("{SKIP}&each=a"), "", r#"{"a":[{} {}]}"#).await.status, 400);
    assert_eq!(site.call("POST /v1/events?invalid=ignore", "", "{}").await.problem(), "parameter_value");
    assert_eq!(counters(&site).await, [5, 2]);
    site.node.shutdown().await;
    assert_eq!(site.call(SKIP, "", "{}").await.status, 503);
}

#[tokio::test]
async fn a_wrapped_batch_is_unwrapped_or_kept_whole() {
    let site = Site::start().await;
    let group = json!({"records": vec![json!({"text": "x".repeat(10_000)}); 60]});
    let wrapped = json!({"groups": [group, group]}).to_string();
    let answer = site.call("POST /v1/events?each=groups.records", GZIP, gzip(wrapped)).await;
    assert_eq!((answer.json()["published"].as_u64(), counters(&site).await), (Some(120), [0, 0]));
    let client = everything(&site).await;
    assert_eq!(site.call("POST /v1/events", "", group.to_string()).await.json().get("warnings"), None);
    assert!(serde_json::from_str::<serde_json::Value>(&next(&client).await).unwrap() == group);
    assert!(site.call("POST /v1/events?each=record", "", group.to_string()).await.body.contains("no array"));
    assert_eq!(counters(&site).await, [1, 1]);
}

#[tokio::test]
async fn only_a_compressed_body_has_a_size_limit() {
    let site = Site::with("http_limits.max_unpacked_size = '100 kB'").await;
    let body = format!("{{}}{}{{}}", " ".repeat(200_000));
    let answer = site.call(SKIP, GZIP, gzip(&body)).await;
    assert_eq!((answer.status, answer.problem().as_str()), (413, "limit_unpacked"));
    assert_eq!(answer.json()["published"], 1);
    assert_eq!(site.call(SKIP, "", body).await.json()["published"], 2);
    assert_eq!(site.call(SKIP, "content-encoding: zstd", "{}").await.status, 415);
}

#[tokio::test]
async fn a_truncated_batch_can_be_repeated_under_its_idempotency_key() {
    let directory = TempDir::new("batches");
    let site = Site::of(Node::builder().data_dir(directory.join("data")), "").await;
    let (client, headers) = (everything(&site).await, format!("{GZIP}\nidempotency-key: k"));
    let body = gzip("{\"n\":1}\nbad\n{\"n\":2}\nbad\n");
    assert!(site.call(SKIP, &headers, body[..body.len() - 4].to_vec()).await.body.contains("truncated"));
    assert_eq!(site.call(SKIP, &headers, body).await.status, 200);
    assert_eq!([next(&client).await, next(&client).await], [r#"{"n":1}"#, r#"{"n":2}"#]);
}

#[tokio::test]
async fn the_payload_of_a_topic_is_unpacked_only_on_request() {
    let site = Site::start().await;
    let (client, text) = (everything(&site).await, r#"{"n":1}"#);
    assert!(site.call("POST /v1/topics/a", GZIP, gzip(text)).await.body.contains("stays compressed"));
    assert_eq!(soon(client.next()).await.unwrap().event.payload(), gzip(text));
    assert!(site.call("POST /v1/topics/a?unpack", GZIP, gzip(text)).await.json()["warnings"].is_null());
    let event = soon(client.next()).await.unwrap().event;
    assert!(event.payload() == text && event.get("n").is_some());
    assert_eq!(site.call("POST /v1/topics/a?unpack", GZIP, gzip(vec![0; 2 << 20])).await.problem(), "limit_payload");
}

#[tokio::test]
async fn a_short_response_stays_under_4_kb() {
    let site = Site::start().await;
    let call = async |query: &str, headers: &str, body: String| {
        let answer = site.call(&format!("POST /v1/events?response=short{query}"), headers, body).await;
        assert!(format!("{:?}{}", answer.headers, answer.body).len() < 3_000, "{answer:?}");
        answer
    };
    let answer = call("", "", "{}".repeat(1_000)).await.json();
    assert_eq!(answer, json!({"published": 1_000, "incomplete": 0, "receipts": []}));
    for name in ["x", r"\u0001", r#"\""#, "ü"].map(|it| it.repeat(120)) {
        let dropped: String = (0..20).map(|n| format!("{{\"{n}{name}\":NaN}}\n")).collect();
        let invalid = format!("{{\"{name}\":1,\"{name}\":2}}\n").repeat(100);
        let answer = call("&invalid=skip", "", dropped + &invalid).await.json();
        assert_eq!([&answer["published"], &answer["skipped"]], [20, 100]);
        assert!(answer["warnings"][4].as_str().unwrap().starts_with("line 21: skipped"), "{answer}");
        assert_eq!(call("&invalid=skip", "", invalid).await.status, 200);
    }
    let long = "x".repeat(10_000);
    assert_eq!(call(&format!("&{long}"), "", String::new()).await.problem(), "unknown_parameter");
    for (header, kind) in [("host", "host"), ("content-encoding", "content_encoding")] {
        assert_eq!(call("", &format!("{header}: {long}"), String::new()).await.problem(), kind);
    }
    assert_eq!(site.call("POST /v1/events?response=brief", "", "{}").await.problem(), "parameter_value");
}
