//! `GET /v1/events`.

use crate::site::{Site, Stream, soon};
use enroute_node::{Event, Interested, Node, NodeConfig};
use enroute_testkit::TempDir;
use serde_json::json;

fn event(n: i64) -> Event {
    Event::builder().attribute("n", n).build().unwrap()
}

#[tokio::test]
async fn a_stream_has_what_its_filters_match() {
    let site = Site::start().await;
    let client = site.node.client().await.unwrap();
    let mut stream = Stream::open(&site, "/v1/events?filter=n%20%3E%201&filter=n%20=%20:n&:n:=3&count=3", "").await;
    assert_eq!(stream.head.headers["content-type"], "application/x-ndjson");
    // Once the response has started, no later event is missed.
    for n in 1..=3 {
        client.publish(event(n)).await.unwrap();
    }
    let binary = Event::builder().attribute("n", 4).payload(vec![0xff]).build().unwrap();
    let receipt = client.publish(binary).await.unwrap();
    let second = stream.json().await;
    assert_eq!((&second["attributes"], &second["subscriptions"]), (&json!({"n": 2}), &json!(["1"])));
    assert_eq!(stream.json().await["subscriptions"], json!(["1", "2"]));
    let fourth =
        json!({"id": receipt.id.to_string(), "subscriptions": ["1"], "attributes": {"n": 4}, "payload_base64": "/w=="});
    assert_eq!(stream.json().await, fourth);
    assert_eq!(stream.line().await, None, "three were asked for");
}

#[tokio::test]
async fn browsers_get_server_sent_events() {
    let site = Site::start().await;
    let mut stream =
        Stream::open(&site, "/v1/events?filter=text%20=%20:text&:text=a%0Ab'", "accept: text/event-stream").await;
    assert_eq!(stream.head.headers["content-type"], "text/event-stream");
    site.call("POST /v1/events?payload", "", r#"{"text":"a\nb'"}"#).await;
    stream.first_id().await;
    assert!(stream.line().await.unwrap().starts_with("id: "));
    let (data, end) = (stream.line().await.unwrap(), stream.line().await.unwrap());
    let event: serde_json::Value = serde_json::from_str(data.strip_prefix("data: ").unwrap()).unwrap();
    assert_eq!((&event["attributes"]["text"], &event["payload"]), (&json!("a\nb'"), &json!(r#"{"text":"a\nb'"}"#)));
    assert_eq!(end, "");
    site.gateway.shutdown().await;
    assert_eq!(stream.line().await.unwrap(), "event: ended");
}

#[tokio::test]
async fn a_filter_without_its_quotes_is_warned_of_first() {
    let site = Site::start().await;
    let mut stream = Stream::open(&site, "/v1/events?filter=dest%20=%20SFO", "").await;
    let warning = "dest is compared with the attribute SFO; if that is a string, write 'SFO'";
    assert_eq!(stream.json().await, json!({ "warning": warning }));
    site.call("POST /v1/events", "", r#"{"dest":1,"SFO":1}"#).await;
    assert_eq!(stream.json().await["attributes"], json!({"dest": 1, "SFO": 1}));
}

#[tokio::test]
async fn a_subscription_goes_with_its_reader() {
    let site = Site::start().await;
    let advertisement = site.node.advertise("n > 0".parse().unwrap()).await.unwrap();
    let mut interest = advertisement.interest();
    let stream = Stream::open(&site, "/v1/events?filter=n%20%3E%201", "").await;
    soon(interest.wait_for(|interest| *interest == Interested::Yes)).await.unwrap();
    drop(stream);
    soon(interest.wait_for(|interest| *interest == Interested::No)).await.unwrap();
}

#[tokio::test]
async fn slow_reader_is_notified_of_losses_and_blocks_nobody() {
    let config = NodeConfig { client_queue_events: 10, ..NodeConfig::default() };
    let site = Site::of(Node::builder().config(config), "").await;
    let mut stream = Stream::open(&site, "/v1/events?filter=TRUE", "").await;
    let client = site.node.client().await.unwrap();
    // More than all buffers along the way can hold.
    let (large, many) = (vec![b'x'; 500_000], 100);
    for n in 0..many {
        let event = Event::builder().attribute("n", n).payload(large.clone()).build().unwrap();
        soon(client.publish(event)).await.unwrap();
    }
    let (mut come, mut lost) = (0, 0);
    while come + lost < many {
        let next = stream.json().await;
        match next["lost"].as_i64() {
            Some(so_far) => lost = so_far,
            None => come += 1,
        }
    }
    assert!(come > 10 && lost > 0 && come + lost == many, "{come} and {lost}");
}

#[tokio::test]
async fn invalid_filters_are_reported() {
    let site = Site::start().await;
    for (query, kind) in [
        ("", "no_filter"),
        ("?filter=n%20%3E", "unexpected_end"),
        ("?filter=n%20%3E%20:n", "unexpected_token"),
        ("?filter=n%20%3E%20:n&:n:=many", "parameter_value"),
        ("?filtr=TRUE", "unknown_parameter"),
        ("?filter=TRUE&count=0", "parameter_value"),
        (&format!("?{}", "filter=TRUE&".repeat(101)), "limit_filters"),
    ] {
        let answer = site.call(&format!("GET /v1/events{query}"), "", "").await;
        assert_eq!((answer.status, answer.problem().as_str()), (400, kind), "{answer:?}");
    }
    let answer = site.call("GET /v1/events?filter=n%20%3E%20%3E", "", "").await.json();
    assert_eq!((&answer["span"], &answer["filter"]), (&json!([4, 5]), &json!("n > >")));
}

#[tokio::test]
async fn last_event_id_resumes_a_stream() {
    let data = TempDir::for_test("resume");
    let site = Site::of(Node::builder().data_dir(&data), "").await;
    let path = "/v1/events?filter=n%20%3E%201&filter=n%20%3E%203";
    let mut stream = Stream::open(&site, path, "accept: text/event-stream").await;
    let first = stream.first_id().await;
    assert_eq!(site.call("POST /v1/events?durable", "", "{\"n\":1}{\"n\":2}").await.status, 200);
    let last = stream.line().await.unwrap().strip_prefix("id: ").unwrap().to_owned();
    drop(stream);
    assert_eq!(site.call("POST /v1/events?durable", "", "{\"n\":3}{\"n\":4}").await.status, 200);
    let mut stream = Stream::open(&site, &format!("{path}&count=2"), &format!("last-event-id: {last}")).await;
    assert_eq!(stream.json().await["attributes"], json!({"n": 3}));
    assert_eq!(stream.json().await["subscriptions"], json!(["1", "2"]));
    let mut stream = Stream::open(&site, path, &format!("last-event-id: {first}")).await;
    assert_eq!(stream.json().await["attributes"], json!({"n": 2}), "an id from before any event misses nothing");
    let mut stream = Stream::open(&site, "/v1/events?filter=TRUE&since=1h&count=1", "").await;
    assert_eq!(stream.json().await["attributes"], json!({"n": 1}));
    let answer = site.call("GET /v1/events?filter=TRUE&since=yesterday", "", "").await;
    assert_eq!(answer.problem(), "parameter_value");
}

#[tokio::test]
async fn a_stream_resumes_although_its_filters_together_exceed_a_limit() {
    let site = Site::of(Node::builder().data_dir(TempDir::for_test("resume-many")), "").await;
    let filters: Vec<_> = (1..=100).map(|n| format!("filter=title%20MATCHES%20'.*word{n}y.*'")).collect();
    let path = format!("/v1/events?{}", filters.join("&"));
    let id = Stream::open(&site, &path, "accept: text/event-stream").await.first_id().await;
    let events = r#"{"title":"word17y"}{"title":"other"}{"title":"word100y"}"#;
    assert_eq!(site.call("POST /v1/events?durable", "", events).await.status, 200);
    for (query, header) in [(String::new(), format!("last-event-id: {id}")), (format!("&since={id}"), String::new())] {
        let mut stream = Stream::open(&site, &format!("{path}&count=2{query}"), &header).await;
        assert!(stream.json().await["warning"].as_str().unwrap().contains("exceed the limits"));
        for name in ["17", "100"] {
            assert_eq!(stream.json().await["subscriptions"], json!([name]));
        }
    }
}

#[tokio::test]
async fn an_id_holds_the_last_durable_event_of_every_broker() {
    let far = Node::builder().data_dir(TempDir::for_test("resume-far")).listen("/memory/0".parse().unwrap());
    let far = Site::of(far, "").await;
    let near =
        Site::of(Node::builder().data_dir(TempDir::for_test("resume-near")).peer(far.node.addresses()[0].clone()), "")
            .await;
    crate::site::soon(near.node.joined(1)).await.unwrap();
    let mut stream = Stream::open(&near, "/v1/events?filter=TRUE", "accept: text/event-stream").await;
    let (mut id, mut events) = (stream.first_id().await, Vec::new());
    for (site, options) in [(&far, "?durable"), (&near, "?durable"), (&far, "")] {
        let answer = site.call(&format!("POST /v1/events{options}"), "", "{}").await.json();
        events.push(answer["receipts"][0]["id"].as_str().unwrap().to_owned());
        id = stream.line().await.unwrap();
        assert!(
            stream.line().await.unwrap().contains(events.last().unwrap()) && stream.line().await.unwrap().is_empty()
        );
    }
    // An event that is not durable can overtake one that is, so it must not move the position.
    assert_eq!(events.iter().map(|event| id.contains(event)).collect::<Vec<_>>(), [true, true, false], "{id}");
}

#[tokio::test]
async fn without_storage_durable_fails_and_resume_continues_live() {
    let site = Site::start().await;
    assert_eq!(site.call("POST /v1/events?durable", "", "{}").await.problem(), "nothing_stored");
    let last = "last-event-id: eb24c97cd14991e5-1797912809028-1@1797912809028";
    let mut stream = Stream::open(&site, "/v1/events?filter=TRUE", last).await;
    assert!(stream.json().await["gap"].is_object(), "the broker of that event is unknown here");
    site.call("POST /v1/events", "", "{}").await;
    assert_eq!(stream.json().await["attributes"], json!({}));
}

#[tokio::test]
async fn a_replay_from_an_unreachable_broker_reports_the_gap() {
    let site = Site::of(Node::builder().data_dir(TempDir::for_test("gap")), "").await;
    let event = "eb24c97cd14991e5-1797912809028-1";
    let mut stream = Stream::open(&site, &format!("/v1/events?filter=TRUE&since={event}"), "").await;
    let notice = stream.json().await;
    assert_eq!((&notice["gap"]["after"], &notice["gap"]["unreachable"]), (&json!(event), &json!(true)), "{notice}");
}
