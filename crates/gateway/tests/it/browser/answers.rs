//! The dashboard must not give a wrong answer, or end without a reason.

use super::Browser;
use crate::site::{Site, soon, user};
use enroute_node::{AccessRules, Node};
use enroute_testkit::{TempDir, reserve_port};
use serde_json::json;

/// The table of links.
const LINKS: &str = "#tables > :nth-child(3)";

#[tokio::test]
async fn a_tested_event_is_shown_and_traced_as_it_was_published() {
    let site = Site::start().await;
    let client = site.node.client().await.unwrap();
    let subscriptions = [
        ("exact", "id = 9007199254740993"),
        ("rounded", "id = 9007199254740992"),
        ("recent", "at > TIMESTAMP '2026-01-01T00:00:00Z'"),
    ];
    for (name, filter) in subscriptions {
        client.subscribe(name, filter.parse().unwrap()).await.unwrap();
    }
    let Some(mut browser) = Browser::open(&site, "verbatim").await else { return };
    browser.shows("#comb", "all of these").await;
    let event = r#"{"id":9007199254740993,"at":"2026-02-01T00:00:00Z","n":"7  5,}","w":1.0,"\u202eab":[{}]}"#;
    browser.test_filter(subscriptions[0].1, async || _ = site.call("POST /v1/events?time=at", "", event).await).await;
    for value in ["id 9007199254740993", r#"n "7  5,}""#, "w 1.0", r"\u202eab [{}]"] {
        browser.shows("#example", value).await;
    }

    // The subscriptions of this test, and of one in another page, are not the user's.
    let other_page = site.node.client().await.unwrap();
    other_page.subscribe("1", "enroute.dashboard IS NULL".parse().unwrap()).await.unwrap();
    browser.click("#trace-example").await;
    browser.shows("#goes", "2 local subscriptions would match.").await;
    let wanting = browser.text("#wanting").await;
    assert!(wanting.contains("subscription exact") && wanting.contains("subscription recent"), "{wanting}");
    assert_eq!(browser.get("document.querySelector('#event-times').value").await, "at");
    browser.close().await;
}

#[tokio::test]
async fn long_lists_are_whole_or_say_where_they_end() {
    let site = Site::start().await;
    let client = site.node.client().await.unwrap();
    for number in 0..60 {
        client.subscribe(&format!("s{number}"), "topic.l1 = 'van'".parse().unwrap()).await.unwrap();
    }
    let Some(mut browser) = Browser::open(&site, "lists").await else { return };
    browser.shows("#comb", "all of these").await;
    let names = || ('a'..='o').map(|letter| format!("x{letter}"));
    let filter = Vec::from_iter(names().map(|name| format!("{name} = 1"))).join(" AND ");
    let event = serde_json::Value::from_iter(names().take(14).map(|name| (name, 1))).to_string();
    browser.test_filter(&filter, async || _ = site.call("POST /v1/events", "", event.clone()).await).await;
    browser.shows("#example", "The closest one fails: xo = 1").await;

    browser.write("#event-topic", "van/fuel").await;
    browser.click("#ask").await;
    browser.shows("#goes", "60 local subscriptions").await;
    browser.shows("#wanting", "and 10 more").await;
    browser.write("#event", &"x".repeat(70_000)).await;
    browser.click("#ask").await;
    browser.shows("#goes", "too long for the dashboard").await;
    browser.close().await;
}

#[tokio::test]
async fn a_hung_or_absent_broker_is_not_shown_as_live() {
    let site = Site::start().await;
    let Some(mut browser) = Browser::open(&site, "hung").await else { return };
    browser.shows("#fresh", "Live").await;
    // The browser holds each request from now on.
    browser.call("Fetch.enable", json!({})).await;
    browser.shows("#problem", "has not responded for 10 s. The figures below are from").await;
    browser.shows("#about", "Health: unknown").await;
    assert!(browser.text("title").await.starts_with("No response"));
    browser.call("Fetch.disable", json!({})).await;
    browser.shows("#fresh", "Live").await;

    browser.call("Network.enable", json!({})).await;
    browser.call("Network.setBlockedURLs", json!({ "urls": ["*"] })).await;
    browser.write("#filter", "typed = 1").await;
    browser.shows("#filter-says", "cannot be reached").await;
    browser.call("Network.setBlockedURLs", json!({ "urls": [] })).await;
    browser.shows("#comb", "typed = 1").await;
    browser.shows("#try:enabled", "Test").await;
    browser.close().await;
}

#[tokio::test]
async fn of_two_problems_of_one_kind_the_right_one_is_resolved() {
    let [first, second] = [(); 2].map(|()| format!("/ip4/127.0.0.1/tcp/{}", reserve_port().unwrap()));
    let site = Site::of(Node::builder().peer(first.parse().unwrap()).peer(second.parse().unwrap()), "").await;
    let Some(mut browser) = Browser::open(&site, "problems").await else { return };
    browser.shows("#troubles", &second).await;
    let _peer = Node::builder().listen(first.parse().unwrap()).start().await.unwrap();
    browser.shows("#troubles", "resolved").await;
    let lines = "[...document.querySelectorAll('#troubles li')].filter((it) => it.textContent.includes('no link to'))";
    let lines =
        browser.get(&format!("{lines}.map((it) => [it.textContent.match(/\\/ip4[^:]+/)[0], it.className])")).await;
    assert_eq!(lines, json!([[first, "over"], [second, ""]]));
    browser.close().await;
}

#[tokio::test]
async fn a_new_sign_in_starts_with_an_empty_page() {
    let rules = "[[access.rule]]\nname = 'admins'\nwho = ['user:ann', 'user:bob']\npublish = 'TRUE'\n\
                 subscribe = 'TRUE'\nadmin = true\n[[access.rule]]\nname = 'guest'\nwho = ['user:guest']\n";
    let node = Node::builder().access(move || AccessRules::from_toml(rules).map_err(|error| error.to_string()));
    let others = user("bob", "b") + &user("guest", "g");
    let site = Site::of(node, &(user("ann", "a") + &others)).await;
    let Some(mut browser) = Browser::open(&site, "sign-in").await else { return };
    browser.login("“a”").await;
    browser.shows("#login-problem", "curly quotes").await;
    browser.login("g").await;
    browser.shows("#login-problem", "admin").await;
    browser.login("a").await;
    browser.shows("#comb", "all of these").await;
    let publish = async || _ = site.call("POST /v1/events", "authorization: Bearer a", r#"{"salary":1}"#).await;
    browser.test_filter("salary = 1", publish).await;
    browser.click("#trace-example").await;
    browser.shows("#goes", "would").await;

    browser.await_load(|| site.gateway.reload(&toml::from_str(&others).unwrap()).map(drop).unwrap()).await;
    browser.shows("#login-problem", "Invalid token").await;
    browser.login("b").await;
    browser.shows("#comb", "all of these").await;
    let fields = browser.get("[...document.querySelectorAll('textarea')].map((it) => it.value).join()").await;
    let page = format!("{}{fields}", browser.text("#main").await);
    assert!(!page.contains("salary"), "{page}");
    browser.close().await;
}

#[tokio::test]
async fn a_dead_letter_is_counted_among_more_subscriptions_than_are_listed() {
    let site = Site::of(Node::builder().data_dir(TempDir::for_test("dashboard-many")), "").await;
    let create = async |name: String, settings: &'static str| {
        assert_eq!(site.call(&format!("PUT /v1/durable/{name}"), "", settings).await.status, 201);
    };
    create("..".into(), r#"{"filter":"n = 1"}"#).await;
    create("failing".into(), r#"{"filter":"n = 2","max_attempts":1}"#).await;
    for batch in 0..22 {
        futures::future::join_all((0..50).map(|it| create(format!("s{batch}-{it}"), r#"{"filter":"n = 1"}"#))).await;
    }
    site.call("POST /v1/events?durable", "", r#"{"n":1} {"n":2}"#).await;
    let consumer = site.call("POST /v1/consumers", "", r#"{"durable":"failing","shared":true}"#).await.json();
    let consume = format!("POST /v1/consumers/{}", consumer["id"].as_str().unwrap());
    soon(async { while site.call(&consume, "", r#"{"wait":"20s"}"#).await.json()["events"] == json!([]) {} }).await;
    site.call(&consume, "", r#"{"nack":[{"number":1}],"max":0}"#).await;
    let Some(mut browser) = Browser::open(&site, "many").await else { return };
    browser.shows("#dead-letters", "most in failing1 event").await;
    browser.shows("#durable-cut", "Of 1,102,").await;

    browser.shows("#durable-table td button", "..").await;
    browser.click("#durable-table td button").await;
    browser.shows("#durable-error", "A URL cannot have this name").await;
    browser.close().await;
}

#[tokio::test]
async fn rows_with_the_same_name_lead_to_their_own_brokers() {
    let twin = || Node::builder().name("twin").mesh(false).listen("/memory/0".parse().unwrap()).start();
    let twins = [twin().await.unwrap(), twin().await.unwrap()];
    let node = twins.iter().fold(Node::builder().mesh(false), |node, twin| node.peer(twin.addresses()[0].clone()));
    let site = Site::of(node, "").await;
    soon(site.node.joined(2)).await.unwrap();
    // Only one of the links carries these events, so the links differ in their rates.
    let client = twins[1].client().await.unwrap();
    client.subscribe("all", "n = 1".parse().unwrap()).await.unwrap();
    let Some(mut browser) = Browser::open(&site, "twins").await else { return };
    browser.shows(LINKS, "Links (2)").await;

    let sort_and_choose = format!(
        "[0, 1].map(() => {{
            document.querySelector('{LINKS} th:nth-child(2) button').click();
            document.querySelector('{LINKS} td button').click();
            return [...document.querySelectorAll('#chosen dl div')].find((it) => it.textContent.startsWith('Id')).textContent;
        }})"
    );
    soon(async {
        loop {
            site.call("POST /v1/events", "", r#"{"n":1}"#).await;
            let ids = browser.get(&sort_and_choose).await;
            if ids[0] != ids[1] {
                break;
            }
        }
    })
    .await;
    browser.close().await;
}
