//! Live queries over HTTP.

use crate::site::{Site, Stream, user};
use enroute_client::Filter;
use enroute_client::live::{ServedTable, TableOptions};
use enroute_node::{AccessRules, Node};
use enroute_testkit::TempDir;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};

/// Returns the next object, skipping keepalives.
async fn object(stream: &mut Stream) -> Value {
    loop {
        let line = stream.line().await.expect("the stream has ended");
        if !line.is_empty() {
            return serde_json::from_str(&line).unwrap();
        }
    }
}

/// Opens a query and returns it with the objects between `reset` and `ready`.
async fn open(site: &Site, query: &str) -> (Stream, Vec<Value>) {
    let (mut stream, mut objects) = (Stream::open(site, &format!("/v1/live?{query}"), "").await, Vec::new());
    assert_eq!(object(&mut stream).await, json!({ "reset": true }));
    loop {
        match object(&mut stream).await {
            ready if ready == json!({ "ready": true }) => return (stream, objects),
            other => objects.push(other),
        }
    }
}

/// Posts to a path below `/v1/`.
async fn post(site: &Site, path: &str, body: Value) {
    let response = site.call(&format!("POST /v1/{path}"), "", body.to_string()).await;
    assert_eq!(response.status, 200, "{response:?}");
}

async fn error(site: &Site, query: &str) -> String {
    let response = site.call(&format!("GET /v1/live?{query}"), "", "").await;
    format!("{} {}", response.status, response.problem())
}

/// Serves the table `north`, of the events with `n`.
async fn north(site: &Site) -> ServedTable {
    let options = TableOptions::new(Filter::parse("n IS NOT NULL").unwrap(), "id");
    site.node.client().await.unwrap().serve_table("north", options).await.unwrap()
}

fn enter(key: impl Into<Value>, attributes: Value) -> Value {
    json!({ "change": "enter", "key": key.into(), "attributes": attributes })
}

#[tokio::test]
async fn rows_enter_change_and_leave() {
    let site = Site::of(Node::builder().data_dir(TempDir::for_test("live-rows")), "").await;
    let stored = json!([{ "id": 1, "v": 2, "n": 7, "a": { "b": [1] } }, { "id": 1, "v": 1, "n": 0 }]);
    post(&site, "events?durable", stored).await;
    let query = "filter=v%3E0&key=id&order=v&since=start&where=n%3E:least&:least:=5&select=a,n";
    let (mut stream, mut rows) = open(&site, query).await;
    assert!(rows.pop().unwrap()["warning"].to_string().contains("outranks"));
    assert_eq!(rows, [enter(1, json!({ "id": 1, "n": 7, "a": { "b": [1] } }))]);
    post(&site, "events", json!({ "id": 1, "v": 3, "n": 8 })).await;
    assert_eq!(object(&mut stream).await, json!({ "change": "update", "key": 1, "attributes": { "id": 1, "n": 8 } }));
    post(&site, "events", json!({ "id": 1, "v": 4, "n": 5 })).await;
    assert_eq!(object(&mut stream).await, json!({ "change": "leave", "key": 1, "why": "unmatched" }));
}

#[tokio::test]
async fn server_sent_events_are_named_and_a_key_cannot_add_one() {
    let site = Site::start().await;
    let _table = north(&site).await;
    let key = "a\r\n\nevent: leave";
    let (mut stream, _) = open(&site, "table=north").await;
    post(&site, "events", json!({ "id": key, "n": 1 })).await;
    object(&mut stream).await;

    let response = site.call("GET /v1/live?table=north&once", "accept: text/event-stream", "").await;
    assert_eq!(response.headers["content-type"], "text/event-stream");
    let mut events = Vec::new();
    for event in response.body.split_terminator("\n\n") {
        let (name, data) = event.strip_prefix("event: ").unwrap().split_once("\ndata: ").unwrap();
        events.push(json!([name, serde_json::from_str::<Value>(data).unwrap()]));
    }
    let row = enter(key, json!({ "id": key, "n": 1 }));
    assert_eq!(json!(events), json!([["reset", { "reset": true }], ["enter", row], ["ready", { "ready": true }]]));
}

#[tokio::test]
async fn invalid_queries_are_refused() {
    let site = Site::start().await;
    for (query, expected) in [
        ("", "400 invalid_argument"),
        ("key=id", "400 no_filter"),
        ("filter=TRUE&key=", "400 invalid_argument"),
        ("table=", "400 invalid_argument"),
        ("table=north&since=1h", "400 invalid_argument"),
        ("table=north&where=TRUE&where=FALSE", "400 parameter_value"),
        ("table=south&once&stale_after=1s", "504 no_snapshot"),
        ("filter=TRUE&key=id&since=2200-01-01", "400 position"),
        ("table=north&every=5", "400 duration"),
        ("table=north&silent=0s", "400 invalid_argument"),
        ("table=north&stale_after=2h", "400 invalid_argument"),
    ] {
        assert_eq!(error(&site, query).await, expected, "{query}");
    }
}

#[tokio::test]
async fn a_full_private_table_evicts() {
    let site = Site::start().await;
    let (mut stream, _) = open(&site, "filter=TRUE&key=id&select=id").await;
    post(&site, "events", json!({ "id": "first" })).await;
    assert_eq!(object(&mut stream).await["key"], "first");
    for id in 0..300 {
        post(&site, "events?reliable", json!({ "id": id, "filler": "x".repeat(60_000) })).await;
    }
    while object(&mut stream).await != json!({ "change": "leave", "key": "first", "why": "evicted" }) {}
}

#[tokio::test]
async fn a_private_table_shows_nothing_beyond_its_readers_rights() {
    let acl = TempDir::for_test("live-acl").join("acl");
    let lines = "user root\ntopic #\nuser ann\ntopic read a/#\ntopic deny a/secret\nuser bob\ntopic read #\n";
    std::fs::write(&acl, lines).unwrap();
    let users = [user("root", "root"), user("ann", "ann"), user("bob", "bob")].concat();
    let settings = format!("acl_file = '{}'\n{users}subscribe = 'hidden IS NULL'\npublish = '*'", acl.display());
    let site = Site::of(Node::builder().data_dir(TempDir::for_test("live-rights")), &settings).await;
    let _table = north(&site).await;
    let publish = async |topic: &str, body| post(&site, &format!("topics/{topic}?durable&token=root"), body).await;
    publish("a/secret", json!({ "id": "stored", "hidden": true })).await;

    let mut streams = Vec::new();
    for name in ["ann", "bob"] {
        let (stream, objects) = open(&site, &format!("topic=%23&key=id&since=2020-01-01&select=n&token={name}")).await;
        assert!(matches!(&objects[..], [it] if it["warning"].to_string().contains("only part")), "{objects:?}");
        streams.push(stream);
        assert_eq!(error(&site, &format!("table=north&token={name}")).await, "403 not_allowed");
    }
    // A forbidden event must not add a key, nor reveal that it has replaced a visible row.
    for id in ["visible", "last"] {
        publish("a/secret", json!({ "id": "new", "hidden": true })).await;
        publish("a/secret", json!({ "id": "visible", "hidden": true, "n": 2 })).await;
        publish("b", json!({ "hidden": true })).await;
        publish("a/public", json!({ "id": id, "n": 1 })).await;
        for stream in &mut streams {
            assert_eq!(object(stream).await, enter(id, json!({ "id": id, "n": 1 })));
        }
    }
    let ask = json!({ "enroute.ask": "north" }).to_string();
    assert_eq!(site.call("POST /v1/events?token=root", "", ask).await.status, 403);

    site.gateway.reload(&toml::from_str(&user("root", "root")).unwrap()).unwrap();
    assert!(object(&mut streams[0]).await["ended"].is_string());
}

#[tokio::test]
async fn only_a_filter_that_names_a_table_grants_it() {
    let entry =
        |name, subscribe, publish| format!("{}subscribe = {subscribe:?}\npublish = {publish:?}\n", user(name, name));
    let (pages, asks, wide) = ("enroute.table = 'north'", "enroute.ask = 'north'", "secret IS NULL");
    let users = [entry("named", pages, asks), entry("wide", wide, asks), entry("mute", pages, wide)];
    let site = Site::with(&(user("root", "root") + &users.concat())).await;
    let _table = north(&site).await;
    for query in ["table=north&token=wide", "table=north&token=mute", "table=south&token=named"] {
        assert_eq!(error(&site, query).await, "403 not_allowed", "{query}");
    }
    assert_eq!(error(&site, "filter=secret=1&key=id&token=wide").await, "403 not_allowed");
    let ask = json!({ "enroute.ask": "north" }).to_string();
    assert_eq!(site.call("POST /v1/events?token=mute", "", ask).await.status, 403);

    let mut events = Stream::open(&site, "/v1/events?filter=TRUE&token=wide", "").await;
    let (mut stream, _) = open(&site, "table=north&token=named").await;
    post(&site, "events?token=root", json!({ "id": 1, "n": 1, "secret": 1 })).await;
    assert_eq!(object(&mut stream).await["attributes"]["secret"], 1);
    post(&site, "events?token=root", json!({ "last": true })).await;
    assert_eq!(object(&mut events).await["attributes"], json!({ "last": true }));
}

#[tokio::test]
async fn the_brokers_rules_refuse_and_end_queries() {
    let rule = "[[access.rule]]\nname = 'ann'\nwho = ['user:ann']\npublish = 'TRUE'\nsubscribe = 'n > 0'\n";
    let rules = Arc::new(Mutex::new(rule.to_owned()));
    let shared = Arc::clone(&rules);
    let read = move || AccessRules::from_toml(&shared.lock().unwrap()).map_err(|error| error.to_string());
    let site = Site::of(Node::builder().access(read), &user("ann", "ann")).await;
    for query in ["table=north&token=ann", "filter=TRUE&key=id&token=ann"] {
        assert_eq!(error(&site, query).await, "403 not_allowed", "{query}");
    }
    let (mut stream, _) = open(&site, "filter=n%3E1&key=id&token=ann").await;
    *rules.lock().unwrap() = rule.replace("n > 0", "n > 3");
    site.node.reload_access().unwrap();
    let ended = object(&mut stream).await;
    assert!(ended["ended"].as_str().is_some_and(|reason| reason.contains("n > 3")), "{ended}");
}

#[tokio::test]
async fn a_rule_that_forbids_asks_gets_a_hint() {
    let rule = "[[access.rule]]\nname = 'ann'\nwho = ['user:ann']\nsubscribe = \"enroute.rows = 'north' AND n = 1\"\n";
    let read = move || AccessRules::from_toml(rule).map_err(|error| error.to_string());
    let site = Site::of(Node::builder().access(read), &user("ann", "ann")).await;
    let problem = site.call("GET /v1/live?table=north&token=ann", "", "").await.json();
    assert!(problem["hint"].as_str().is_some_and(|hint| hint.contains("enroute.ask = 'north'")), "{problem}");
}

#[tokio::test]
async fn a_users_right_narrows_the_rows_of_a_named_table() {
    let rights = "subscribe = \"enroute.rows = 'north' AND n = 1 AND secret IS NULL\"\npublish = 'FALSE'\n";
    let site = Site::with(&(user("root", "root") + &user("ann", "ann") + rights)).await;
    let _table = north(&site).await;
    let (mut stream, _) = open(&site, "table=north&token=ann").await;
    let visible = json!({ "id": "c", "n": 1 });
    for row in [json!({ "id": "a", "n": 2 }), json!({ "id": "b", "n": 1, "secret": [1] }), visible.clone()] {
        post(&site, "events?token=root", row).await;
    }
    assert_eq!(object(&mut stream).await, enter("c", visible));
    assert_eq!(error(&site, "table=south&token=ann").await, "403 not_allowed");
}

#[tokio::test]
async fn a_private_table_has_compound_keys_and_deletes_rows() {
    let site = Site::with("").await;
    let (mut stream, _) = open(&site, "filter=a=1&key_by=a,b&delete_when=gone&expire_after=1h").await;
    post(&site, "events", json!({ "a": 1, "b": 2 })).await;
    assert_eq!(object(&mut stream).await, enter("[1,2]", json!({ "a": 1, "b": 2 })));
    post(&site, "events", json!({ "a": 1, "b": 2, "gone": true })).await;
    assert_eq!(object(&mut stream).await, json!({ "change": "leave", "key": "[1,2]", "why": "deleted" }));
    for options in ["key=a&key_by=a", "key_by=a,", "key=a&delete_when=a=2", "key=a&expire_after=0s"] {
        assert!(error(&site, &format!("filter=a=1&{options}")).await.starts_with("400"), "{options}");
    }
}

#[tokio::test]
async fn a_reader_beyond_the_limit_gets_an_error_and_degrades_the_broker() {
    let site = Site::start().await;
    let options = TableOptions::new(Filter::parse("n > 0").unwrap(), "n").max_readers(1);
    let table = site.node.client().await.unwrap().serve_table("north", options).await.unwrap();
    site.node.report_table_problems(table.problem_source());
    let _first = open(&site, "table=north").await;
    assert_eq!(error(&site, "table=north&once").await, "503 too_many_readers");
    let refused = site.call("GET /v1/live?table=north", "", "").await;
    assert!(refused.body.contains("limit of 1 readers (its setting `max_readers`)"), "{refused:?}");
    // An `EventSource` reconnects only after status 200.
    let ended = site.call("GET /v1/live?table=north", "accept: text/event-stream", "").await;
    assert!(
        ended.status == 200 && ended.body.contains("event: ended") && ended.body.contains("max_readers"),
        "{ended:?}"
    );
    assert!(site.call("GET /status", "", "").await.body.contains("readers of the table 'north' were refused"));
}
