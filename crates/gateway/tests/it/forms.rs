//! Input formats other than plain JSON: topic bodies and CloudEvents.

use crate::site::{Site, Stream, soon};
use serde_json::json;

#[tokio::test]
async fn any_body_goes_to_a_topic() {
    let site = Site::start().await;
    let mut stream =
        Stream::open(&site, "/v1/events?topic=site7/%2B/temp&topic=b/%23&filter=value%20%3E%2020", "").await;
    for (topic, body) in
        [("site7/a/temp", "19"), ("site7/a/hum", "50"), ("site7/a/temp", "21.5"), ("b/c%20d", "{\"value\":30}")]
    {
        assert_eq!(site.call(&format!("POST /v1/topics/{topic}"), "", body).await.status, 200, "{topic}");
    }
    let first = stream.json().await;
    let levels =
        json!({"topic": "site7/a/temp", "topic.l1": "site7", "topic.l2": "a", "topic.l3": "temp", "value": 21.5});
    assert_eq!((&first["attributes"], &first["payload"]), (&levels, &json!("21.5")));
    assert_eq!(stream.json().await["attributes"]["topic"], "b/c d");
    for (line, body, status, kind) in [
        ("POST /v1/topics/a/%23", vec![], 400, "topic"),
        ("POST /v1/topics/%ff", vec![], 400, "topic"),
        ("GET /v1/events?topic=a/%23/b", vec![], 400, "topic"),
        ("POST /v1/topics/a", vec![0; (1 << 20) + 1], 413, "limit_payload"),
        ("POST /v1/topics/a?payload", vec![], 400, "unknown_parameter"),
    ] {
        let answer = site.call(line, "", body).await;
        assert_eq!((answer.status, answer.problem().as_str()), (status, kind), "{line}");
    }
    assert_eq!(site.call("POST /v1/topics/a", "", vec![0; 1 << 20]).await.status, 200);
}

#[tokio::test]
async fn a_cloud_event_is_the_same_in_all_its_forms() {
    let site = Site::start().await;
    let client = site.node.client().await.unwrap();
    client.subscribe("all", "time < TIMESTAMP '2019-01-01T00:00:00Z'".parse().unwrap()).await.unwrap();
    let headers = "ce-specversion: 1.0\nce-id: 17\nce-source: /caf%C3%A9\nce-type: reading\nce-time: 2018-04-05T17:31:00Z\nce-site: 7\n\
                   content-type: application/json";
    let event = r#"{"specversion":"1.0","id":"17","source":"/café","type":"reading","time":"2018-04-05T17:31:00Z","site":7,
        "datacontenttype":"application/json","data":{"celsius":21.5,"id":3}}"#;
    let data = r#"{"celsius":21.5,"id":3}"#;
    for (headers, body, many) in [
        (headers, data.to_owned(), 1),
        (&headers.replace("%C3%A9", "é"), data.to_owned(), 1),
        ("content-type: application/cloudevents+json; charset=utf-8", event.to_owned(), 1),
        ("content-type: application/cloudevents-batch+json", format!("[{event},\n{event}]"), 2),
    ] {
        let answer = site.call("POST /v1/events", headers, body).await;
        assert_eq!((answer.status, &answer.json()["published"]), (200, &json!(many)), "{answer:?}");
        for _ in 0..many {
            let event = soon(client.next()).await.unwrap().event;
            let attributes: serde_json::Value = serde_json::from_str(&event.to_json()).unwrap();
            assert_eq!(event.payload(), data);
            assert_eq!(
                attributes,
                json!({"specversion": "1.0", "id": "17", "source": "/café", "type": "reading", "time": "2018-04-05T17:31:00Z",
                    "site": 7, "datacontenttype": "application/json", "celsius": 21.5, "payload.id": 3})
            );
        }
    }
}

#[tokio::test]
async fn invalid_cloud_events_are_rejected() {
    let site = Site::start().await;
    let json = "content-type: application/cloudevents+json";
    for (headers, body) in [
        ("ce-specversion: 1.0\nce-id: 1\nce-source: /a", "x"),
        ("ce-specversion: 1.0\nce-id: 1\nce-source: /%ff\nce-type: a", "x"),
        (json, r#"{"specversion":"1.0","id":"1","source":"/a"}"#),
        (json, r#"{"specversion":"1.0","id":"1","source":"/a","type":"b","x":[]}"#),
        (json, r#"{"specversion":"1.0","id":"1","source":"/a","type":"b","data_base64":"?"}"#),
    ] {
        let answer = site.call("POST /v1/events", headers, body).await;
        assert_eq!((answer.status, answer.problem().as_str()), (400, "cloud_event"), "{body}");
    }
}

#[tokio::test]
async fn a_filter_is_explained_and_tried() {
    let site = Site::start().await;
    let answer = site
        .call("GET /v1/explain?filter=n%20%3E%20:least%20AND%20n%20%3C%2010&:least:=2&event=%7B%22n%22:3%7D", "", "")
        .await;
    assert_eq!((&answer.json()["match"], &answer.json()["required"]), (&json!(true), &json!(["n"])));
    assert_eq!(answer.json()["all_of"], json!(["n > 2 AND n < 10"]));
    assert_eq!(site.call("GET /v1/explain?filter=TRUE", "", "").await.json()["match"], json!(null));
    let either =
        site.call("GET /v1/explain?filter=a%20=%201%20AND%20b%20%3E%20c%20OR%20d%20=%202", "", "").await.json();
    assert_eq!(either["any_of"].as_array().map(Vec::len), Some(2), "{either}");
    for (query, kind) in
        [("filter=n%20%3E", "unexpected_end"), ("filter=TRUE&event=3", "event_syntax"), ("", "no_filter")]
    {
        assert_eq!(site.call(&format!("GET /v1/explain?{query}"), "", "").await.problem(), kind, "{query}");
    }
}

#[tokio::test]
async fn every_route_reads_an_event_as_publishing_does() {
    let site = Site::start().await;
    let filter = "made%3DTIMESTAMP%20'2020-09-13T12:26:40Z'";
    let _stream = crate::site::Stream::open(&site, &format!("/v1/events?filter={filter}"), "").await;
    let event = "time=made&event=%7B%22made%22:1600000000,%22x%22:NaN%7D";
    let explained = site.call(&format!("GET /v1/explain?filter={filter}&{event}"), "", "").await;
    assert_eq!(explained.json()["match"], true, "{explained:?}");
    let traced = site.call(&format!("GET /v1/trace?{event}"), "", "").await;
    assert_eq!(traced.json()["subscriptions"][0]["fails"], serde_json::json!([]), "{traced:?}");
}
