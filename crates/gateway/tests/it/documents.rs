//! Arrays and documents over HTTP.

use crate::site::{Site, Stream, user};
use enroute_node::{AccessRules, Node};
use enroute_testkit::TempDir;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;

const ORDER: &str = r#"{"order":17,"tags":["rush"],"customer":{"tier":"gold","phone":null},"items":[{"sku":"A"}]}"#;
const FLAT_ORDER: &str = r#"{"customer.tier":"gold","items":[{"sku":"A"}],"order":17,"tags":["rush"]}"#;

fn encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

async fn subscribe(site: &Site, filter: &str, options: &str, headers: &str) -> Stream {
    Stream::open(site, &format!("/v1/events?filter={}{options}", encoded(filter)), headers).await
}

/// Returns the text that follows the subscriptions in the next event, so that key order counts.
async fn content(stream: &mut Stream) -> String {
    loop {
        if let Some((_, rest)) = stream.line().await.unwrap().split_once(r#""subscriptions":["1"],"#) {
            return rest.strip_suffix('}').unwrap().to_owned();
        }
    }
}

/// Returns a JSON object whose array `long` exceeds the limit on attribute data.
pub(crate) fn with_long_array(first: &str) -> String {
    format!(r#"{{"n":1,"long":["{first}","{}"],"short":[1],"none":null}}"#, "x".repeat(70_000))
}

#[tokio::test]
async fn arrays_are_kept_in_every_body_format() {
    let site = Site::start().await;
    let mut stream = subscribe(&site, "'rush' IN tags AND ANY(i IN items WHERE i.sku = 'A')", "", "").await;
    let other = ORDER.replace("rush", "slow");
    for body in [format!("{other}\n{ORDER}"), format!("\u{feff}[{other},\r\n{}]", ORDER.replace(',', ",\r\n  "))] {
        for options in ["", "?strict", "?document"] {
            let answer = site.call(&format!("POST /v1/events{options}"), "", body.clone()).await.json();
            assert_eq!((&answer["published"], &answer["warnings"]), (&json!(2), &json!(null)), "{options}");
            assert_eq!(content(&mut stream).await, format!(r#""attributes":{FLAT_ORDER}"#), "{options}");
        }
    }
}

#[tokio::test]
async fn documents_are_restored_live_and_in_a_replay() {
    let site = Site::of(Node::builder().data_dir(TempDir::for_test("gateway-documents")), "").await;
    let live = subscribe(&site, "SIZE(tags) = 1", "&document", "").await;
    let browser = subscribe(&site, "SIZE(tags) = 1", "&document", "accept: text/event-stream").await;
    for options in ["durable&document", "durable"] {
        site.call(&format!("POST /v1/events?{options}"), "", ORDER.replace(',', ",\n")).await;
    }
    let replay = subscribe(&site, "SIZE(tags) = 1", "&document&since=1h&count=2", "").await;
    for mut stream in [live, browser, replay] {
        assert_eq!(content(&mut stream).await, format!(r#""document":{ORDER}"#));
        let nested = r#"{"customer":{"tier":"gold"},"items":[{"sku":"A"}],"order":17,"tags":["rush"]}"#;
        assert_eq!(content(&mut stream).await, format!(r#""document":{nested}"#));
    }
    site.node.shutdown().await;
}

#[tokio::test]
async fn filters_read_a_long_array_from_the_payload() {
    let site = Site::start().await;
    let mut stream = subscribe(&site, "n = 1 AND 1 IN short AND 'a' IN long", "&document", "").await;
    let data = with_long_array("a");
    let headers = "ce-specversion: 1.0\nce-id: 1\nce-source: /a\nce-type: t";
    let structured = format!(r#"{{"specversion":"1.0","id":"1","source":"/a","type":"t","data":{data}}}"#);
    for (line, headers, body) in [
        ("POST /v1/events", "", data.clone()),
        ("POST /v1/events?payload", "", data.clone()),
        ("POST /v1/events?document", "", data.clone()),
        ("POST /v1/events?document&payload", "", data.clone()),
        ("POST /v1/topics/a", "", data.clone()),
        ("POST /v1/events", headers, data.clone()),
        ("POST /v1/events", "content-type: application/cloudevents+json", structured.clone()),
        ("POST /v1/events", "content-type: application/cloudevents-batch+json", format!("[{structured}]")),
    ] {
        let answer = site.call(line, headers, body).await.json();
        assert_eq!(answer.get("warnings"), None, "{line}");
        let expected = format!(r#""document":{data},"payload":{}"#, json!(data));
        assert!(content(&mut stream).await == expected, "{line} {headers}");
    }
}

#[tokio::test]
async fn an_array_cannot_replace_an_attribute_of_a_cloud_event() {
    let site = Site::start().await;
    let mut stream = subscribe(&site, "'b' IN payload.type", "", "").await;
    site.call("POST /v1/events", "ce-specversion: 1.0\nce-id: 1\nce-source: /a\nce-type: a", r#"{"type":["b"]}"#).await;
    assert_eq!(stream.json().await["attributes"]["type"], "a");
}

#[tokio::test]
async fn a_topic_subscriber_receives_a_document_as_the_payload() {
    let site = Site::start().await;
    let mut stream = Stream::open(&site, "/v1/events?topic=a", "").await;
    let document = r#"{"topic":"a","topic.l1":"a","b":{"c":null}}"#;
    site.call("POST /v1/events?document", "", document).await;
    assert_eq!(stream.json().await["payload"], document);
    site.call("POST /v1/events", "", document).await;
    assert_eq!(content(&mut stream).await, r#""attributes":{"topic":"a","topic.l1":"a"}"#);
}

#[tokio::test]
async fn an_array_does_not_bypass_the_right_to_publish() {
    let (anything, long) = (r#"{"n":1}"#.to_owned(), with_long_array("secret"));
    for (right, allowed, refused) in [
        ("n = 1", anything.clone(), r#"{"n":[1]}"#),
        ("n <> 2", anything.clone(), r#"{"n":[2]}"#),
        ("ssn IS NULL", long.clone(), r#"{"ssn":["1"]}"#),
        ("role IS DISTINCT FROM 'admin'", anything.clone(), r#"{"role":["admin"]}"#),
        ("ALL(s IN short WHERE s = 1)", long.clone(), r#"{"short":[1,2]}"#),
        ("long[] IS NULL OR 'secret' NOT IN long", anything, &long),
        ("'secret' NOT IN tags", r#"{"tags":["a"]}"#.to_owned(), r#"{"tags":["secret"],"tags[]":"[\"a\"]"}"#),
    ] {
        let site = Site::with(&format!("{}publish = \"{right}\"\nsubscribe = '*'", user("ann", "secret"))).await;
        for line in ["POST /v1/events?payload", "POST /v1/events?document", "POST /v1/topics/a"] {
            let answer = site.call(line, "authorization: Bearer secret", allowed.clone()).await;
            assert_eq!(answer.status, 200, "{right}, {line}: {answer:?}");
            let answer = site.call(line, "authorization: Bearer secret", refused.to_owned()).await;
            assert_eq!(answer.status, 403, "{right}, {line}: {answer:?}");
        }
    }
}

#[tokio::test]
async fn an_array_does_not_bypass_the_right_to_subscribe() {
    let right = "subscribe = \"'ann' IN readers AND ssn IS NULL\"\npublish = '*'";
    let site = Site::with(&format!("anonymous = true\n{}{right}", user("ann", "secret"))).await;
    let mut stream = subscribe(&site, "TRUE", "", "authorization: Bearer secret").await;
    let events = r#"{"readers":["bob"]} {"readers":["ann"],"ssn":["1"]} {"readers":["bob","ann"]}"#;
    site.call("POST /v1/events", "", events).await;
    assert_eq!(content(&mut stream).await, r#""attributes":{"readers":["bob","ann"]}"#);
}

#[tokio::test]
async fn users_and_rules_fail_closed_on_every_way_in() {
    const RIGHTS: &str = "publish = 'site = 1 AND card IS NULL'\nsubscribe = 'card IS NULL'";
    let rules = format!(
        "[[access.rule]]\nname = 'ann'\nwho = ['user:ann']\nnarrow = true\n{RIGHTS}\n\
         [[access.rule]]\nname = 'others'\nwho = ['*']\npublish = 'TRUE'"
    );
    let node = Node::builder().access(move || Ok(AccessRules::from_toml(&rules).unwrap()));
    let (users, ann) = (format!("anonymous = true\n{}", user("ann", "secret")), "authorization: Bearer secret");
    let long = format!("{:?}", "x".repeat(70_000));
    for site in [Site::of(node, &users).await, Site::with(&format!("{users}{RIGHTS}")).await] {
        let mut stream = subscribe(&site, "site = 1", "", ann).await;
        for line in ["POST /v1/events?payload", "POST /v1/events?document", "POST /v1/topics/a"] {
            let repeated = line.contains("topics").then_some(r#"1,"card":2"#);
            for card in ["[1]", r#"{"n":1}"#, "1e999", &long].into_iter().chain(repeated) {
                for (headers, status) in [(ann, 403), ("", 200)] {
                    let answer = site.call(line, headers, format!(r#"{{"site":1,"card":{card}}}"#)).await;
                    assert_eq!(answer.status, status, "{line} {card:.20}");
                }
            }
            site.call(line, "", format!(r#"{{"site":1,"last":true,"notes":{long}}}"#)).await;
            assert_eq!(stream.json().await["attributes"]["last"], true, "{line}");
        }
        let headers = format!("{ann}\nce-specversion: 1.0\nce-id: 1\nce-source: /a\nce-type: t\nce-site: 1");
        for (body, status) in [(r#"{"site":1}"#, 200), (r#"{"site":2}"#, 403)] {
            assert_eq!(site.call("POST /v1/events", &headers, body).await.status, status, "{body}");
        }
    }
}

#[tokio::test]
async fn access_rules_of_the_broker_can_test_arrays() {
    let rules = "[[access.rule]]\nname = 'ann'\nwho = ['user:ann']\nnarrow = true\n\
                 publish = \"ALL(t IN tags WHERE t MATCHES '[a-z]+')\"\nsubscribe = \"'a' IN tags\"";
    let node = Node::builder().access(|| AccessRules::from_toml(rules).map_err(|error| error.to_string()));
    let (site, ann) = (Site::of(node, &user("ann", "secret")).await, "authorization: Bearer secret");
    let mut stream = subscribe(&site, "TRUE", "", ann).await;
    for (body, status) in [(r#"{"tags":["a","B"]}"#, 403), (r#"{"tags":["b"]}"#, 200), (r#"{"tags":["a"]}"#, 200)] {
        assert_eq!(site.call("POST /v1/events", ann, body).await.status, status, "{body}");
    }
    assert_eq!(content(&mut stream).await, r#""attributes":{"tags":["a"]}"#);
}

#[tokio::test]
async fn explain_and_trace_read_arrays_and_give_hints() {
    let site = Site::start().await;
    let event = encoded(ORDER);
    for (filter, matches) in [("'rush' IN tags", true), ("tags = 'rush'", false)] {
        let _stream = subscribe(&site, filter, "", "").await;
        let explained = site.call(&format!("GET /v1/explain?filter={}&event={event}", encoded(filter)), "", "").await;
        let traced = site.call(&format!("GET /v1/trace?document&event={event}"), "", "").await.json();
        assert_eq!(explained.json()["match"], matches, "{explained:?}");
        assert!(traced["subscriptions"].as_array().unwrap().iter().any(|it| it["wants"] == matches), "{traced}");
        let replacement = if matches { json!(null) } else { json!("'rush' IN tags") };
        assert_eq!(explained.json()["hints"][0]["replacement"], replacement, "{explained:?}");
        assert_eq!(traced["hints"][0]["replacement"], replacement, "{traced}");
    }
}

#[tokio::test]
async fn only_hidden_values_are_reported_and_counted() {
    let site = Site::start().await;
    for line in ["POST /v1/events?document", "POST /v1/topics/a"] {
        site.call(line, "", with_long_array("a")).await;
        let answer = site.call(line, "", with_long_array("a").replace("null", "1e999")).await.json();
        let warnings = answer["warnings"].to_string();
        assert!(warnings.contains("none") && !warnings.contains("long"), "{warnings}");
    }
    assert_eq!(site.call("GET /status", "", "").await.json()["extension"]["counters"]["with_hidden_values"], 2);
}
