//! `POST /v1/logs`. `examples/pipelines` tests it with OpenTelemetry's own exporters.

use crate::batches::{GZIP, counters, gzip};
use crate::publish::{everything, next};
use crate::site::{Site, soon, user};
use enroute_filter::Filter;
use serde_json::{Value, json};

const LOGS: &str = "POST /v1/logs";
const JSON: &str = "content-type: application/json";
const PROTOBUF: &str = "content-type: application/x-protobuf";

fn pair(key: &str, kind: &str, value: impl Into<Value>) -> Value {
    json!({"key": key, "value": {format!("{kind}Value"): value.into()}})
}

fn request(records: Value) -> String {
    let resource = json!({"attributes": [pair("service.name", "string", "shop")]});
    json!({"resourceLogs": [{"resource": resource, "scopeLogs": [{"logRecords": records}]}]}).to_string()
}

/// A field of Protobuf that is a string or a message.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let mut bytes = vec![number << 3 | 2];
    prost::encode_length_delimiter(content.len(), &mut bytes).unwrap();
    [&bytes, content].concat()
}

#[tokio::test]
async fn a_record_becomes_typed_attributes_and_no_name_displaces_another() {
    let site = Site::start().await;
    let client = everything(&site).await;
    let record = json!({
        "observedTimeUnixNano": "1700000000000000001", "severityNumber": 17, "severityText": null, "unknown": [1],
        "traceId": "5B8EFFF798038103D269B633813FC60C", "spanId": "0000000000000000",
        "body": {"kvlistValue": {"values": [pair("ok", "bool", false)]}},
        "attributes": [
            pair("id", "int", "9007199254740993"), pair("n", "int", 0), pair("huge", "int", 1e300),
            pair("ratio", "double", "0.5"), pair("nan", "double", "NaN"), pair("raw", "bytes", "-_8"),
            pair("tags", "array", json!({"values": [{"intValue": "1"}, {}]})), pair("later", "unknown", 1),
            pair("service.name", "string", "cart"), pair("time", "int", 3), pair("enroute.ttl", "int", 0),
        ],
    });
    let trace = "traceparent: 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let headers = format!("{JSON}; charset=utf-8\n{GZIP}\n{trace}");
    let answer = site.call(LOGS, &headers, gzip(request(json!([record])))).await;
    assert_eq!((answer.status, answer.body.as_str()), (200, "{}"));
    let (event, time) = (soon(client.next()).await.unwrap().event, "2023-11-14T22:13:20.000000001Z");
    let expected = json!({
        "time": time, "observed_time": time, "severity_number": 17, "trace_id": "5b8efff798038103d269b633813fc60c",
        "body.ok": false, "id": 9_007_199_254_740_993i64, "n": 0, "huge": 1e300, "ratio": 0.5, "nan": "NaN",
        "raw": "+/8=", "tags": [1, null], "service.name": "cart", "resource.service.name": "shop",
        "attributes.time": 3, "attributes.enroute.ttl": 0,
    });
    assert_eq!(event.to_json().parse::<Value>().unwrap(), expected);
    assert!(Filter::parse("time > TIMESTAMP '2023-11-14T00:00:00Z' AND 1 IN tags").unwrap().matches(&event));
}

#[tokio::test]
async fn only_invalid_records_are_rejected_and_long_ones_stay_whole() {
    let site = Site::start().await;
    let client = everything(&site).await;
    let text = |text: String| json!({"body": {"stringValue": text}});
    let records = json!([
        {"body": {"intValue": "many"}}, 7, text("x".repeat(1 << 20)),
        text("x".repeat(900_000) + "end"), text("cut SURROGATE".into()),
    ]);
    let answer = site.call(LOGS, JSON, request(records).replace("SURROGATE", r"\ud83d")).await.json();
    assert_eq!(answer["partialSuccess"]["rejectedLogRecords"], "3", "{answer}");
    assert!(answer["partialSuccess"]["errorMessage"].as_str().unwrap().starts_with("record 1: skipped"), "{answer}");
    let long = soon(client.next()).await.unwrap().event;
    assert!(Filter::parse("service.name = 'shop' AND body LIKE '%end'").unwrap().matches(&long));
    assert!(next(&client).await.contains("cut \u{fffd}"));
    assert_eq!(counters(&site).await, [0, 3]);
}

#[tokio::test]
async fn a_forbidden_record_costs_no_other() {
    let site = Site::start().await;
    let client = everything(&site).await;
    let forbidden = json!({"attributes": [pair("topic", "string", "$SYS/load")]});
    let answer = site.call(LOGS, JSON, request(json!([forbidden, {"body": {"stringValue": "kept"}}]))).await;
    assert!(answer.status == 200 && answer.json()["partialSuccess"]["rejectedLogRecords"] == "1", "{answer:?}");
    assert!(next(&client).await.contains("kept"));
    assert_eq!(site.call(LOGS, JSON, request(json!([forbidden]))).await.status, 403);
}

#[tokio::test]
async fn a_small_resource_cannot_expand_without_limit() {
    let site = Site::start().await;
    let map = pair(&"x".repeat(200), "kvlist", json!({"values": vec![pair("n", "int", 1); 5_000]}));
    let wide = pair("map", "kvlist", json!({"values": vec![pair("n", "int", 1); 20_000]}));
    for (attribute, cause) in [(map, "dotted names"), (wide, "decoded resource")] {
        let logs = json!({"resource": {"attributes": [attribute]}, "scopeLogs": [{"logRecords": [{}]}]});
        let answer = site.call(LOGS, JSON, json!({"resourceLogs": [logs]}).to_string()).await;
        assert!(answer.status == 200 && answer.body.contains(cause), "{answer:?}");
    }
}

#[tokio::test]
async fn the_recipe_of_0_1_4_publishes_each_record_as_plain_json() {
    let site = Site::start().await;
    let client = everything(&site).await;
    let records = [16, 17].map(|n| json!({"severityText": "ERROR", "attributes": [pair("order", "int", n)]}));
    let route = "POST /v1/events?invalid=skip&each=resourceLogs.scopeLogs.logRecords";
    let answer = site.call(route, &format!("{JSON}\n{GZIP}"), gzip(request(json!(records)))).await;
    assert_eq!(answer.json()["published"], 2);
    let filter = "severityText = 'ERROR' AND ANY(a IN attributes WHERE a.key = 'order' AND a.value.intValue = 17)";
    for is_match in [false, true] {
        let event = soon(client.next()).await.unwrap().event;
        assert_eq!(Filter::parse(filter).unwrap().matches(&event), is_match);
    }
}

#[tokio::test]
async fn protobuf_is_published_only_if_its_envelope_is_whole() {
    let site = Site::start().await;
    let client = everything(&site).await;
    let body = |value: &[u8]| {
        let resource = field(1, &[field(1, b"n"), field(2, b"\x18\x07")].concat());
        field(1, &[field(2, &field(2, &field(5, value))), field(1, &resource), field(15, b"unknown")].concat())
    };
    let lost = body(&field(1, b"lost"));
    for length in 1..lost.len() {
        let answer = site.ask(site.request(LOGS, PROTOBUF, [&lost, &lost[..length]].concat())).await;
        assert_eq!(answer.status(), 400);
        assert_eq!(answer.headers()["content-type"], "application/x-protobuf");
    }
    let deep = (0..1_000).fold(Vec::new(), |inner, _| field(5, &field(1, &inner)));
    assert_eq!(site.ask(site.request(LOGS, PROTOBUF, body(&deep))).await.status(), 200);
    let answer = site.call(LOGS, PROTOBUF, body(&field(1, b"Z\xfcrich"))).await;
    assert_eq!((answer.status, answer.body.as_str()), (200, ""));
    assert_eq!(next(&client).await, "{\"body\":\"Z\u{fffd}rich\",\"n\":7}");
}

#[tokio::test]
async fn statuses_and_errors_follow_the_specification() {
    let rights = format!("{}publish = \"service.name = 'cart'\"\nsubscribe = '*'", user("ann", "secret"));
    let site = Site::with(&format!("anonymous = true\nhttp_limits.max_unpacked_size = '500 kB'\n{rights}")).await;
    for (headers, empty) in [(PROTOBUF, ""), (JSON, ""), (JSON, "{}"), (JSON, r#"{"resourceLogs":[{}]}"#)] {
        assert_eq!(site.call(LOGS, headers, empty).await.status, 200);
    }
    let other = site.call(LOGS, JSON, r#"{"message":"not OTLP"}"#).await;
    assert!(other.status == 200 && other.body.contains("nothing was published"), "{other:?}");
    let records = |count| request(vec![json!({}); count].into());
    for (header, body, status) in [
        ("", "[]".into(), 400),
        (GZIP, records(1), 400),
        ("authorization: Bearer wrong", records(1), 401),
        ("authorization: Bearer secret", records(1), 403),
        ("", " ".repeat(600_000), 413),
        ("", records(10_000), 413),
        ("", records(1_000).replace("shop", &"x".repeat(100_000)), 413),
        ("", records(1_000).replace("shop", &"x".repeat(3_000)), 413),
        ("content-encoding: zstd", records(1), 415),
    ] {
        let answer = site.call(LOGS, &format!("{JSON}\n{header}"), body).await;
        assert!(answer.status == status && answer.json()["message"].is_string(), "{status}: {answer:?}");
        assert_eq!(answer.headers["content-type"], "application/json");
    }
    assert_eq!(site.call(LOGS, "", "{}").await.status, 415);
    let permitted = records(1).replace("shop", "cart");
    assert_eq!(site.call(LOGS, &format!("{JSON}\nauthorization: Bearer secret"), permitted).await.status, 200);
    site.node.shutdown().await;
    let answer = site.call(LOGS, JSON, records(1)).await;
    assert!(answer.status == 503 && answer.headers.contains_key("retry-after"), "{answer:?}");
}

#[tokio::test]
async fn json_may_have_invalid_text_and_draws_a_warning_without_records() {
    let site = Site::start().await;
    let client = everything(&site).await;
    let body = request(json!([{"body": {"stringValue": "caf?"}}]));
    let body = Vec::from_iter(body.bytes().map(|byte| if byte == b'?' { 0xe9 } else { byte }));
    assert_eq!(site.call(LOGS, JSON, body).await.body, "{}");
    assert!(soon(client.next()).await.unwrap().event.to_json().contains("caf\u{fffd}"));

    let misspelt = request(json!([{}])).replace("scopeLogs", "scope_logs");
    assert!(site.call(LOGS, JSON, misspelt).await.body.contains("nothing was published"));
    assert_eq!(site.call(LOGS, JSON, "{}").await.body, "{}");
}
