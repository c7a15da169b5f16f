//! Users, access rules and other origins.

use super::{Api, listed, site, values};
use crate::site::{Site, soon, user};
use enroute_node::{AccessRules, Node};
use enroute_testkit::TempDir;
use enroute_types::{guard_arrays, guard_dead_letters, guard_tables};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};

const RULES: &str = "
[[access.rule]]
name = 'ann'
who = ['user:ann']
publish = 'n < 10'
subscribe = 'n > 0'
owns = ['ann-*']

[[access.rule]]
name = 'bob'
who = ['user:bob']
subscribe = 'n > 0'
owns = ['bob-1']
";

const WITHOUT_CARDS: &str = "subscribe = 'card IS NULL'\npublish = '*'";

/// Every operation on the subscription NAME.
fn operations(name: &str) -> Vec<(String, Value)> {
    let lines = [
        ("GET /v1/durable/NAME", Value::Null),
        ("GET /v1/durable/NAME/events", Value::Null),
        ("PATCH /v1/durable/NAME", json!({ "max_attempts": 16 })),
        ("POST /v1/durable/NAME/seek", json!({ "to": "end" })),
        ("POST /v1/durable/NAME/purge", Value::Null),
        ("POST /v1/durable/NAME/redeliver", Value::Null),
        ("POST /v1/consumers", json!({ "durable": name })),
        ("POST /v1/consumers", json!({ "durable": name, "filter": "n > 5", "force": true })),
        ("PUT /v1/durable/NAME", json!({ "filter": "n > 5" })),
        ("DELETE /v1/durable/NAME", Value::Null),
    ];
    lines.into_iter().map(|(line, body)| (line.replace("NAME", name), body)).collect()
}

fn ann_and_bob(site: &Site) -> [Api<'_>; 2] {
    ["authorization: Bearer ann's", "authorization: Bearer bob's"].map(|headers| Api { site, headers })
}

#[tokio::test]
async fn access_rules_decide_who_uses_a_name() {
    let rules = Arc::new(Mutex::new(RULES.to_owned()));
    let shared = Arc::clone(&rules);
    let read = move || AccessRules::from_toml(&shared.lock().unwrap()).map_err(|error| error.to_string());
    let node = Node::builder().data_dir(TempDir::for_test("api-rules")).access(read);
    let site = Site::of(node, &(user("ann", "ann's") + &user("bob", "bob's"))).await;
    let [ann, bob] = ann_and_bob(&site);

    ann.ok("PUT /v1/durable/ann-1", json!({ "filter": "n > 0" })).await;
    for (line, body) in operations("ann-1") {
        assert_eq!(bob.error(&line, body.clone()).await, "403 not_owner", "{line}");
        ann.ok(&line, body).await;
    }
    let group = ("POST /v1/consumers".to_owned(), json!({ "group": "free", "filter": "n > 0" }));
    for (line, body) in operations("free").into_iter().chain([group]) {
        let refused = bob.send(&line, body).await;
        assert_eq!(refused.problem(), "not_owner", "{line}");
        assert!(refused.json()["detail"].as_str().unwrap().ends_with(r#""free""#), "{refused:?}");
    }
    bob.ok("PUT /v1/durable/bob-1", json!({ "filter": "n > 0" })).await;
    assert_eq!(bob.error("GET /v1/durable", Value::Null).await, "403 not_allowed");
    assert_eq!(bob.error("POST /v1/consumers", json!({ "filter": "TRUE" })).await, "403 not_allowed");
    assert_eq!(ann.error("POST /v1/requests", json!({ "n": 10 })).await, "403 not_allowed");
    let keyed = Api { headers: "authorization: Bearer ann's\nidempotency-key: 1", ..ann };
    assert_eq!(keyed.error("POST /v1/events", json!({ "n": 10 })).await, "403 not_allowed");
    keyed.ok("POST /v1/events", json!({ "n": 9 })).await;

    let mut consumer = bob.consumer(json!({ "durable": "bob-1", "filter": "n > 0" })).await;
    assert_eq!(ann.error(&format!("POST {}", consumer.path), Value::Null).await, "404 no_consumer");
    assert_eq!(values(&consumer.take(1).await), [9]);
    *rules.lock().unwrap() = RULES.replace("n > 0", "n > 3");
    site.node.reload_access().unwrap();
    assert_eq!(consumer.error(json!({ "after": 1, "wait": "25s" })).await, "403 not_allowed");
}

#[tokio::test]
async fn a_restricted_user_cannot_use_a_wider_subscription() {
    let users = user("ann", "ann's") + &user("bob", "bob's") + "subscribe = 'n > 5'\npublish = 'n > 5'";
    let site = site("restricted", &users).await;
    let [ann, bob] = ann_and_bob(&site);
    ann.ok("PUT /v1/durable/bob:wide", json!({ "filter": "n > 0" })).await;
    for (line, body) in operations("bob:wide") {
        assert_eq!(bob.error(&line, body).await, "403 not_owner", "{line}");
    }
    let mut consumer = bob.consumer(json!({ "durable": "bob:own", "filter": "TRUE" })).await;
    let page = bob.ok("GET /v1/durable", Value::Null).await;
    assert_eq!(
        (page["subscriptions"].as_array().unwrap().len(), &page["subscriptions"][0]["filter"]),
        (1, &json!("n > 5"))
    );
    ann.publish([1, 6]).await;
    assert_eq!(values(&consumer.take(1).await), [6]);
    assert_eq!(consumer.error(json!({ "replies": [{ "number": 1, "event": { "n": 1 } }] })).await, "403 not_allowed");

    ann.ok("PATCH /v1/durable/bob:own", json!({ "filter": "n > 0" })).await;
    ann.publish([2]).await;
    assert_eq!(consumer.error(json!({ "after": 1, "wait": "25s" })).await, "403 not_owner");
    assert!(listed(&ann.ok("GET /v1/durable/bob:own/events", Value::Null).await).ends_with(&[6, 2]));
}

#[tokio::test]
async fn a_restricted_user_changes_only_its_own_subscriptions() {
    let restrictions = ["publish = 'FALSE'\nsubscribe = '*'", "subscribe = 'n > 0'\npublish = '*'"];
    for (index, restriction) in restrictions.into_iter().enumerate() {
        let users = format!("anonymous = true\n{}{}{restriction}", user("ann", "ann's"), user("bob", "bob's"));
        let site = site(&format!("own-names-{index}"), &users).await;
        let [ann, bob] = ann_and_bob(&site);
        for (api, own) in [(bob, "bob:jobs"), (Api::new(&site), ":jobs")] {
            for name in ["jobs", "ann:jobs", "bob:by:jobs"] {
                ann.ok(&format!("PUT /v1/durable/{name}"), json!({ "filter": "n > 0" })).await;
                for (line, body) in operations(name) {
                    if line.starts_with("GET") {
                        api.ok(&line, body).await;
                    } else {
                        assert_eq!(api.error(&line, body).await, "403 not_owner", "{line}");
                    }
                }
            }
            api.ok(&format!("PUT /v1/durable/{own}"), json!({ "filter": "n > 0" })).await;
            for (line, body) in operations(own) {
                api.ok(&line, body).await;
            }
        }
    }
}

#[tokio::test]
async fn an_allowed_origin_can_use_every_method_and_header() {
    let site = Site::with(&format!("origins = ['https://app.example']\n{}", user("ann", "ann's"))).await;
    let origin = "origin: https://app.example";
    let headers = "idempotency-key,traceparent,tracestate";
    for (path, method) in
        [("/v1/durable/a", "PATCH"), ("/v1/consumers/1", "DELETE"), ("/v1/events", "POST"), ("/readyz", "GET")]
    {
        let asked =
            format!("{origin}\naccess-control-request-method: {method}\naccess-control-request-headers: {headers}");
        let response = site.call(&format!("OPTIONS {path}"), &asked, "").await;
        let allowed =
            |what: &str| response.headers[&format!("access-control-allow-{what}")].to_str().unwrap().to_owned();
        assert!(allowed("methods").contains(method), "{response:?}");
        assert!(headers.split(',').all(|name| allowed("headers").contains(name)), "{response:?}");
    }
    // A page must be able to read why its token was refused.
    let refused = site.call("GET /v1/durable", origin, "").await;
    assert_eq!(
        (refused.status, refused.headers["access-control-allow-origin"].as_bytes()),
        (401, &b"https://app.example"[..])
    );
}

#[tokio::test]
async fn an_acl_file_limits_consumers() {
    let file = TempDir::for_test("api-acl-file").join("acl");
    std::fs::write(&file, "user ann\ntopic #\nuser bob\ntopic read a/#\ntopic deny a/secret\n").unwrap();
    let site = site("acl", &format!("acl_file = {file:?}\n{}{}", user("ann", "ann's"), user("bob", "bob's"))).await;
    let [ann, bob] = ann_and_bob(&site);
    ann.ok("PUT /v1/durable/ann:all", json!({ "filter": "TRUE" })).await;
    assert_eq!(bob.error("GET /v1/durable/ann:all/events", Value::Null).await, "403 not_owner");
    for options in
        [json!({ "filter": "TRUE", "group": "g" }), json!({ "filter": "topic.l1 = 'b'", "durable": "bob:b" })]
    {
        assert_eq!(bob.error("POST /v1/consumers", options).await, "403 not_allowed");
    }
    let plain = bob.consumer(json!({ "filter": "TRUE" })).await;
    let durable = bob.consumer(json!({ "filter": "topic.l2 = 'open'", "durable": "bob:open" })).await;
    for (n, topic) in ["b/open", "a/secret", "a/open"].into_iter().enumerate() {
        ann.ok(&format!("POST /v1/topics/{topic}"), json!({ "n": n })).await;
    }
    for mut consumer in [plain, durable] {
        assert_eq!(values(&consumer.take(1).await), [2]);
    }
    bob.ok("DELETE /v1/durable/bob:open", Value::Null).await;
}

#[tokio::test]
async fn a_restricted_user_sees_only_its_own_entries_in_reports() {
    let users = user("ann", "ann's") + "subscribe = 'n > 0'\npublish = '*'\n";
    let users = users + &user("ann bob", "bob's") + "publish = 'FALSE'\nsubscribe = '*'";
    let site = site("privacy", &users).await;
    let [ann, bob] = ann_and_bob(&site);
    for (api, user, word) in [(ann, "ann", "garden"), (bob, "ann bob", "lawyer")] {
        let filter = format!("{word} = 1 OR n = 1");
        api.consumer(json!({ "filter": filter })).await;
        api.consumer(json!({ "filter": filter, "group": word })).await;
        api.consumer(json!({ "filter": filter, "durable": format!("{user}:{word}") })).await;
    }
    for line in ["GET /status", "GET /metrics", "GET /v1/trace?event=%7B%22n%22:1%7D", "GET /v1/trace?event=%7B%7D"] {
        let (restricted, whole) = (ann.send(line, Value::Null).await.body, bob.send(line, Value::Null).await.body);
        let words = ["garden", "lawyer", "bob"];
        assert_eq!(words.map(|word| restricted.contains(word)), [true, false, false], "{restricted}");
        assert_eq!(words.map(|word| whole.contains(word)), [true; 3], "{whole}");
    }
    assert!(ann.send("GET /v1/trace?event=%7B%7D", Value::Null).await.body.contains("ann:garden"));
    let status = ann.ok("GET /status", Value::Null).await;
    assert_eq!(status["extension"]["durable_subscriptions"], 2);
    assert_eq!(status["clients"].as_array().unwrap().len(), 3);
}

#[tokio::test]
async fn a_user_for_monitoring_reads_all_reports_and_changes_nothing() {
    let admins = "access.rule = [{ name = 'all', who = ['*'], publish = 'TRUE', subscribe = 'TRUE', admin = true }]";
    let users = user("ann", "ann's") + &user("bob", "bob's") + "monitor = true";
    for (index, rules) in ["", admins].into_iter().enumerate() {
        let node = Node::builder().data_dir(TempDir::for_test(&format!("api-monitor-{index}")));
        let site = Site::of(node.access(move || Ok(AccessRules::from_toml(rules).unwrap())), &users).await;
        let [ann, bob] = ann_and_bob(&site);
        let consumer = ann.consumer(json!({ "filter": "n > 0", "durable": "garden" })).await;
        ann.ok("PUT /v1/durable/bob:1", json!({ "filter": "FALSE" })).await;
        for path in ["/status", "/metrics", "/v1/trace?event=%7B%7D", "/v1/durable", "/v1/durable/garden"] {
            let report = bob.send(&format!("GET {path}"), Value::Null).await;
            assert!(report.status == 200 && report.body.contains("garden"), "{path}: {report:?}");
        }
        bob.ok("GET /v1/fleet", Value::Null).await;
        let others = [
            "POST /v1/events",
            "POST /v1/topics/a",
            "POST /v1/requests",
            "POST /v1/fleet/a/retire",
            "GET /v1/fleet/a/status",
            "PUT /v1/sets/bob:2",
            "GET /v1/events?filter=TRUE",
            "GET /v1/live?filter=TRUE&key=n",
            &format!("DELETE {}", consumer.path),
        ];
        let others = others.map(|line| (line.to_owned(), json!({})));
        for (line, body) in operations("bob:1").into_iter().skip(1).chain(others) {
            assert_eq!(bob.error(&line, body).await, "403 not_allowed", "{line}");
        }
    }
}

#[tokio::test]
async fn a_restricted_user_learns_neither_the_names_nor_the_interests_of_sites() {
    let users = user("ann", "ann's") + "subscribe = 'n > 0'\npublish = 'n = 1'\n" + &user("bob", "bob's");
    let node = |name: &str| Node::builder().name(name).listen("/memory/0".parse().unwrap());
    let hub = Site::of(node("hub"), &users).await;
    let clinic = node("clinic").leaf([hub.node.addresses()[0].clone()]).start().await.unwrap();
    let ward = Site::of(node("ward").leaf([clinic.addresses()[0].clone()]), &users).await;
    let reader = clinic.client().await.unwrap();
    soon(reader.subscribe("orders", "n = 1 OR n = 2".parse().unwrap())).await.unwrap();
    soon(ward.node.joined(1)).await.unwrap();
    for site in [&hub, &ward] {
        let [ann, bob] = ann_and_bob(site);
        assert!(bob.send("GET /status", Value::Null).await.body.contains("clinic"));
        for line in ["GET /status", "GET /metrics"] {
            let report = ann.send(line, Value::Null).await.body;
            assert!(!report.contains("clinic"), "{report}");
        }
        let is_wanted = async |api: Api<'_>, n: u8| {
            let trace = api.ok(&format!("GET /v1/trace?event=%7B%22n%22:{n}%7D"), Value::Null).await;
            trace.to_string().contains(r#""wants":true"#)
        };
        soon(async { while !is_wanted(bob, 2).await {} }).await;
        soon(async { while !is_wanted(ann, 1).await {} }).await;
        assert!(!is_wanted(ann, 2).await);
    }
}

#[tokio::test]
async fn only_an_admin_traces_and_one_that_may_not_publish_learns_nothing_of_others_if_restricted() {
    let rules = "access.rule = [
        { name = 'admins', who = ['user:ann', 'user:bob'], admin = true, publish = 'n = 1' },
        { name = 'others', who = ['user:eve'], publish = 'n = 1' }]";
    let users = user("ann", "ann's") + "subscribe = 'n > 0'\npublish = '*'\n";
    let users = users + &user("bob", "bob's") + &user("eve", "eve's");
    let node = Node::builder().listen("/memory/0".parse().unwrap());
    let hub = Site::of(node.access(move || Ok(AccessRules::from_toml(rules).unwrap())), &users).await;
    let _other = Node::builder().peer(hub.node.addresses()[0].clone()).start().await.unwrap();
    soon(hub.node.joined(1)).await.unwrap();
    let [ann, bob] = ann_and_bob(&hub);
    let line = |n: u8| format!("GET /v1/trace?event=%7B%22n%22:{n}%7D");
    soon(async { while ann.ok(&line(1), Value::Null).await["complete"] != true {} }).await;
    for (api, n, brokers) in [(ann, 1, 1), (ann, 2, 0), (bob, 2, 1)] {
        let trace = api.ok(&line(n), Value::Null).await;
        assert!(
            trace["brokers"].as_array().unwrap().len() == brokers && (n == 1 || trace["complete"] == false),
            "{trace}"
        );
        let names_rule = trace["denial"].as_str().map(|denial| denial.contains("the access rule 'admins'"));
        assert_eq!(names_rule, (n == 2).then_some(true), "{trace}");
    }
    for n in [1, 2] {
        let refused = hub.call(&line(n), "authorization: Bearer eve's", "").await;
        assert!(refused.body.contains("needs admin = true"), "{refused:?}");
    }
}

#[tokio::test]
async fn a_subscription_without_the_guard_against_objects_resumes() {
    let site = site("guards", &(user("ann", "ann's") + &user("bob", "bob's") + WITHOUT_CARDS)).await;
    let [ann, bob] = ann_and_bob(&site);
    // Release 0.1.2 stored this filter for Bob.
    let right = guard_dead_letters(&guard_tables(&guard_arrays(&"card IS NULL".parse().unwrap())));
    for name in ["bob:attached", "bob:created"] {
        ann.ok(&format!("PUT /v1/durable/{name}"), json!({ "filter": format!("n > 0 AND ({right})") })).await;
    }
    ann.ok("POST /v1/events?durable", json!([{ "n": 1, "card": { "number": 1 } }, { "n": 2 }])).await;
    bob.ok("PUT /v1/durable/bob:created", json!({ "filter": "n > 0" })).await;
    for options in [json!({ "durable": "bob:attached", "filter": "n > 0" }), json!({ "durable": "bob:created" })] {
        assert_eq!(values(&bob.consumer(options).await.take(1).await), [2]);
    }
}

#[tokio::test]
async fn guards_do_not_make_a_durable_filter_too_long() {
    let site = site("long-guards", &(user("bob", "bob's") + WITHOUT_CARDS)).await;
    let [_, bob] = ann_and_bob(&site);
    let terms: Vec<_> = (0..12).map(|n| format!("k{n} = 1")).collect();
    bob.ok("PUT /v1/durable/bob:long", json!({ "filter": terms.join(" OR ") })).await;
    bob.ok("GET /v1/durable/bob:long", Value::Null).await;
}

#[tokio::test]
async fn a_consumer_is_refused_if_its_filter_has_no_room_for_the_guards() {
    let site = site("no-guards", &(user("bob", "bob's") + WITHOUT_CARDS)).await;
    let [_, bob] = ann_and_bob(&site);
    let terms: Vec<_> = (0..120).map(|n| format!("k{n} = 1")).collect();
    let filter = terms.join(" OR ");
    assert_eq!(bob.error("PUT /v1/durable/bob:long", json!({ "filter": filter })).await, "403 not_allowed");
}
