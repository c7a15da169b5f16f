//! Tests the dashboard in a headless browser. Without a browser on `PATH` the tests are skipped, or fail if
//! `ENROUTE_REQUIRE_TOOLS` is set.

mod answers;

use crate::mqtt::client::Client;
use crate::site::{Site, soon, user};
use enroute_node::{AccessRules, Node};
use enroute_testkit::TempDir;
use futures::{SinkExt, StreamExt};
use serde_json::{Value, json};
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, connect_async};

/// A browser with one open page, controlled through the DevTools protocol.
struct Browser {
    process: Child,
    socket: WebSocketStream<MaybeTlsStream<TcpStream>>,
    /// The id of the last request.
    last: u64,
    session: Value,
    /// Whether the page has finished loading.
    is_loaded: bool,
}

impl Browser {
    /// Returns `None` if no browser is installed, or if it does not start.
    async fn open(site: &Site, name: &str) -> Option<Browser> {
        let program = enroute_testkit::find_program(&["chromium", "chromium-browser", "google-chrome"])?;
        let profile = TempDir::for_test(name);
        let mut command = Command::new(program);
        command.args(["--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--remote-debugging-port=0"]);
        command.args(["--disable-background-networking", "--disable-component-update", "--disable-sync"]);
        // Chromium refuses to run as root with its sandbox.
        #[cfg(target_os = "linux")]
        if std::fs::metadata("/proc/self").is_ok_and(|own| std::os::unix::fs::MetadataExt::uid(&own) == 0) {
            command.arg("--no-sandbox");
        }
        command.arg(format!("--user-data-dir={}", profile.display())).kill_on_drop(true);
        let mut process = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let mut said = BufReader::new(process.stderr.take().unwrap()).lines();
        let mut last_line = String::new();
        let address = loop {
            let Some(line) = soon(said.next_line()).await.unwrap() else {
                enroute_testkit::skip(&format!("the browser does not start: {last_line}"));
                return None;
            };
            if let Some(address) = line.strip_prefix("DevTools listening on ") {
                break address.to_owned();
            }
            last_line = line;
        };
        // Keep draining stderr, so that the browser does not block on it.
        tokio::spawn(async move { while let Ok(Some(_)) = said.next_line().await {} });
        let (socket, _) = soon(connect_async(address)).await.unwrap();
        let mut browser = Browser { process, socket, last: 0, session: Value::Null, is_loaded: false };
        let page = browser.call("Target.createTarget", json!({ "url": "about:blank" })).await;
        let page = json!({ "targetId": page["targetId"], "flatten": true });
        browser.session = browser.call("Target.attachToTarget", page).await["sessionId"].clone();
        browser.call("Page.enable", json!({})).await;
        browser.is_loaded = false;
        browser.call("Page.navigate", json!({ "url": format!("http://{}/", site.gateway.address()) })).await;
        while !browser.is_loaded {
            browser.read_message().await;
        }
        Some(browser)
    }

    async fn call(&mut self, method: &str, parameters: Value) -> Value {
        self.last += 1;
        let mut question = json!({ "id": self.last, "method": method, "params": parameters });
        if !self.session.is_null() {
            question["sessionId"] = self.session.clone();
        }
        self.socket.send(Message::text(question.to_string())).await.unwrap();
        loop {
            let mut answer = self.read_message().await;
            if answer["id"] == self.last {
                assert!(answer["error"].is_null(), "{method}: {answer}");
                return answer["result"].take();
            }
        }
    }

    /// Reads the next DevTools message.
    async fn read_message(&mut self) -> Value {
        let message = soon(self.socket.next()).await.unwrap().unwrap();
        let said: Value = serde_json::from_str(message.to_text().unwrap()).unwrap();
        self.is_loaded |= said["method"] == "Page.loadEventFired";
        said
    }

    /// Evaluates a JavaScript expression.
    async fn get(&mut self, expression: &str) -> Value {
        let question = json!({ "expression": expression, "awaitPromise": true, "returnByValue": true });
        let mut answer = self.call("Runtime.evaluate", question).await;
        assert!(answer["exceptionDetails"].is_null(), "{expression}: {answer}");
        answer["result"]["value"].take()
    }

    /// Waits until the element is visible and contains the text.
    async fn shows(&mut self, element: &str, words: &str) {
        let question = format!(
            "new Promise((done) => {{
                const look = () => {{
                    const found = document.querySelector({element:?});
                    found?.checkVisibility() && found.textContent.includes({words:?}) ? done() : requestAnimationFrame(look);
                }};
                look();
            }})"
        );
        self.get(&question).await;
    }

    async fn close(mut self) {
        self.session = Value::Null;
        self.call("Browser.close", json!({})).await;
        soon(self.process.wait()).await.unwrap();
    }

    async fn click(&mut self, element: &str) {
        self.get(&format!("document.querySelector({element:?}).click()")).await;
    }

    async fn reload(&mut self) {
        self.is_loaded = false;
        self.call("Page.reload", json!({})).await;
        while !self.is_loaded {
            self.read_message().await;
        }
    }

    async fn login(&mut self, token: &str) {
        self.shows("#login", "requires a token").await;
        self.write("#token", token).await;
        self.click("#login button").await;
    }

    /// Tests a filter, and publishes until an event has arrived.
    async fn test_filter(&mut self, filter: &str, publish: impl AsyncFn()) {
        self.write("#filter", filter).await;
        self.shows("#comb", filter.split(" AND ").last().unwrap()).await;
        self.click("#try").await;
        while self.text("#tried").await.starts_with("Waiting") {
            publish().await;
        }
    }

    async fn text(&mut self, element: &str) -> String {
        self.get(&format!("document.querySelector({element:?}).textContent")).await.as_str().unwrap().to_owned()
    }

    /// Runs an action that makes the page load again, and waits for that.
    async fn await_load(&mut self, action: impl FnOnce()) {
        self.is_loaded = false;
        action();
        while !self.is_loaded {
            self.read_message().await;
        }
    }

    /// Replaces the text of an input field.
    async fn write(&mut self, field: &str, text: &str) {
        self.get(&format!("document.querySelector({field:?}).select()")).await;
        self.call("Input.insertText", json!({ "text": text })).await;
    }
}

#[tokio::test]
async fn people_see_the_network_and_try_a_filter() {
    let hall = Node::builder().name("<b>hall</b>").listen("/memory/0".parse().unwrap()).start().await.unwrap();
    let site = Site::of(Node::builder().name("desk").peer(hall.addresses()[0].clone()), "").await;
    soon(site.node.joined(1)).await.unwrap();
    let client = hall.client().await.unwrap();
    client.subscribe("late", "dep_delay >= 60".parse().unwrap()).await.unwrap();
    // Brokers announce their subscriptions only to brokers that have publishers.
    site.call("POST /v1/events", "", "{}").await;
    let Some(mut browser) = Browser::open(&site, "network").await else { return };

    browser.shows("#name", "desk").await;
    browser.shows("#about", "Broker in a network of 2. Health: healthy.").await;
    // Broker names must be shown as text, not as HTML.
    browser.shows("#map", "<b>hall</b>").await;
    browser.click("#chosen-links button").await;
    browser.shows("#chosen-name", "<b>hall</b>").await;
    browser.shows("#chosen dl", "1 filter").await;

    browser.write("#filter", "dest > > 'Zürich'").await;
    browser.shows("#filter-says code", "dest > > 'Zürich'").await;
    assert_eq!(browser.get("document.querySelector('mark').innerText").await, ">");
    let event = r#"{"dest":"SFO","dep_delay":75,"legs":[{"to":"<b>"}]}"#;
    browser
        .test_filter("dest = 'SFO' AND dep_delay >= 60", async || _ = site.call("POST /v1/events", "", event).await)
        .await;
    browser.shows("#comb", "all of these").await;
    browser.shows("#example", "dep_delay 75").await;
    browser.shows("#example", r#"legs [{"to":"<b>"}]"#).await;

    browser.click("#example button").await;
    browser.shows("#goes", "1 other broker would receive it, over 1 link.").await;
    browser.write("#event", r#"{"dep_delay":[75]}"#).await;
    browser.click("#ask").await;
    browser.shows("#hints", "IN dep_delay").await;
    browser.close().await;
}

#[tokio::test]
async fn a_triangle_is_drawn_as_one_and_the_filters_add_up() {
    let node = || Node::builder().mesh(false).listen("/memory/0".parse().unwrap());
    let first = node().start().await.unwrap();
    let second = node().peer(first.addresses()[0].clone()).start().await.unwrap();
    let site = Site::of(node().peer(first.addresses()[0].clone()).peer(second.addresses()[0].clone()), "").await;
    soon(site.node.joined(2)).await.unwrap();
    let client = site.node.client().await.unwrap();
    client.subscribe("either", "a = 1 OR b = 2".parse().unwrap()).await.unwrap();
    let Some(mut browser) = Browser::open(&site, "triangle").await else { return };

    browser.shows("#covering-counts", "1subscription→2filters announced").await;
    assert_eq!(browser.get("document.querySelectorAll('#covering li').length").await, 2);
    browser.shows("#tables", "in-process").await;
    browser.shows("#tables", "Clients (1)").await;
    check_rules_for_internals(&mut browser).await;
    browser.click("#internals").await;
    browser.shows("#tables", "http gateway").await;
    let area = "(([a, b, c]) => Math.abs((b.x - a.x) * (c.y - a.y) - (c.x - a.x) * (b.y - a.y)) / 2)(
        [...document.querySelectorAll('#map circle.broker')].map((dot) => ({ x: dot.cx.baseVal.value, y: dot.cy.baseVal.value })))";
    assert!(browser.get(area).await.as_f64().unwrap() > 2_000.0);
    browser.close().await;
}

#[tokio::test]
async fn the_dashboard_shows_the_health_that_the_broker_reports() {
    let site = Site::of(Node::builder().peer("/memory/1".parse().unwrap()), "").await;
    let Some(mut browser) = Browser::open(&site, "health").await else { return };
    browser.shows("#about", "Health: degraded.").await;
    for part in ["There is no link to /memory/1", "peer_unreachable", "Remedy: check that the peer is running"] {
        browser.shows("#troubles", part).await;
    }
    browser.close().await;
}

#[tokio::test]
async fn login_requires_a_valid_token() {
    let site = Site::with(&user("ann", "ann's")).await;
    let Some(mut browser) = Browser::open(&site, "token").await else { return };
    browser.shows("#login", "requires a token").await;
    browser.write("#token", "bob's").await;
    browser.click("#login button").await;
    browser.shows("#login-problem", "Invalid token").await;
    browser.write("#token", "ann's").await;
    browser.click("#login button").await;
    browser.shows("#about", "Standalone broker").await;
    browser.close().await;
}

#[tokio::test]
async fn devices_are_shown_as_text_and_can_be_searched() {
    let site = Site::mqtt("").await;
    let _devices = (Client::new(&site, "<b>pump</b>").await, Client::new(&site, "valve").await);
    let Some(mut browser) = Browser::open(&site, "devices").await else { return };
    browser.shows("#device-totals", "2 connected").await;
    browser.shows("#tables tbody", "<b>pump</b>").await;
    browser.write("#find-device", "val").await;
    browser.shows("#tables h3", "MQTT clients (1)").await;
    browser.shows("#tables tbody", "valve").await;
    browser.close().await;
}

#[tokio::test]
async fn an_administrator_peeks_at_events_and_redelivers_dead_letters() {
    // The auditor sees the status, but may not read events.
    let rules = "[[access.rule]]\nname = 'ann'\nwho = ['user:ann']\npublish = 'TRUE'\nsubscribe = 'TRUE'\n\
                 admin = true\n[[access.rule]]\nname = 'auditor'\nwho = ['user:auditor']\nadmin = true\n";
    let rules = move || AccessRules::from_toml(rules).map_err(|error| error.to_string());
    let node = Node::builder().data_dir(TempDir::for_test("dashboard-durable")).access(rules);
    let site = Site::of(node, &(user("ann", "a") + &user("auditor", "b"))).await;
    let (ann, path) = ("authorization: Bearer a", "/v1/durable/%3Cb%3Eorders%2F%3F");
    let created = site.call(&format!("PUT {path}"), ann, r#"{"filter":"n > 0","max_attempts":1}"#).await;
    assert_eq!(created.status, 201, "{created:?}");
    let orders = r#"{"n":1,"note":"<img src=x>"} {"n":2,"serial":9007199254740993}"#;
    site.call("POST /v1/events?durable", ann, orders).await;
    let consumer = r#"{"durable":"<b>orders/?","shared":true,"max_in_flight":1,"ack_wait":"1h"}"#;
    let consumer = site.call("POST /v1/consumers", ann, consumer).await.json();
    let consume = format!("POST /v1/consumers/{}", consumer["id"].as_str().unwrap());
    soon(async { while site.call(&consume, ann, r#"{"wait":"20s"}"#).await.json()["events"] == json!([]) {} }).await;
    site.call(&consume, ann, r#"{"nack":[{"number":1}],"max":0}"#).await;
    let Some(mut browser) = Browser::open(&site, "durable").await else { return };

    let name = ".table:has(+ #durable) td button";
    browser.login("b").await;
    browser.shows(name, "<b>orders/?").await;
    browser.click(name).await;
    browser.shows("#durable-error", "auditor").await;

    browser.reload().await;
    browser.login("a").await;
    for (card, text) in [("#cpu", "%"), ("#memory", "iB"), ("#log-size", "iB"), ("#disk", "iB")] {
        browser.shows(&format!("{card} .figure"), text).await;
    }
    for card in ["#backlog", "#dead-letters"] {
        browser.shows(card, "most in <b>orders/?1 event").await;
    }
    assert_eq!(browser.get("document.querySelector('#backlog').offsetTop < innerHeight").await, true);
    assert_eq!(browser.get("document.querySelector('#map').checkVisibility()").await, false);
    let links = "[...document.querySelectorAll('nav a')].every((a) => document.querySelector(a.hash).checkVisibility() !== a.hidden)";
    assert_eq!(browser.get(links).await, true);
    let (backlog, age) = (".table:has(+ #durable) td:nth-child(3)", ".table:has(+ #durable) td:nth-child(4)");
    browser.shows(backlog, "1").await;
    browser.shows(age, "second").await;
    browser.click(name).await;
    browser.shows("#durable-name", "<b>orders/?").await;
    browser.shows("#durable-events", r#"{"n":2,"serial":9007199254740993}"#).await;

    browser.shows("#durable-redeliver", "Redeliver 1 dead letter").await;
    browser.click("#durable-redeliver").await;
    browser.shows("#durable-question", "again").await;
    assert_eq!(site.call(&format!("GET {path}"), ann, "").await.json()["dead_letters"], 1);
    browser.click("#durable-confirm").await;
    browser.shows("#durable-result", "Returned 1 dead letter to the backlog.").await;
    browser.shows("#durable-events", r#"{"n":1,"note":"<img src=x>"}"#).await;
    let after = site.call(&format!("GET {path}"), ann, "").await.json();
    assert_eq!((&after["waiting"], &after["dead_letters"]), (&json!(2), &json!(0)));
    browser.close().await;
}

#[tokio::test]
async fn the_fleet_is_sorted_and_an_absent_site_stays_on_the_map() {
    let node = |name: &str| Node::builder().name(name).data_dir(TempDir::for_test(&format!("dashboard-{name}")));
    let site = Site::of(node("hub").listen("/memory/0".parse().unwrap()), "").await;
    let mut vans = Vec::new();
    for name in ["van-3", "van-10", "van-2"] {
        vans.push(node(name).leaf([site.node.addresses()[0].clone()]).start().await.unwrap());
    }
    let Some(mut browser) = Browser::open(&site, "fleet").await else { return };
    browser.shows("#troubles + #fleet", "4 online").await;
    vans[0].shutdown().await;
    browser.shows("#fleet", "3 online").await;
    browser.reload().await;
    browser.shows("#map", "van-3").await;
    let names = "[...document.querySelectorAll('#fleet td:first-child')].map((cell) => cell.textContent)";
    assert_eq!(browser.get(names).await, json!(["van-3", "hub", "van-2", "van-10"]));
    browser.write("#find", "van-3").await;
    browser.shows("#chosen dl", "Absent for").await;
    browser.close().await;
}

/// The dashboard must hide the same entries as the command line.
async fn check_rules_for_internals(browser: &mut Browser) {
    use enroute_types::diagnostics::{is_internal_client, is_internal_filter, is_internal_group};
    let texts = "follows revocations|http gateway|http trace|http observer|http publisher ann|http observer ::1 curl|\
        http publisher 127.0.0.1|mqtt $SYS|mqtt shared|mqtt retained messages|mqtt5 shared|enroute.revocations|\
        enroute.revocation IS NOT NULL|enroute.revocations IS NOT NULL|enroute.revocations_for = 'a'|\
        enroute.revocations_for IS NULL|enroute.not_for_maps IS NULL AND mqtt.retain = TRUE|enroute.failed = 'a'";
    let rules = include_str!("../../../page/internal.js");
    for text in texts.split('|') {
        let question = format!(
            "((byId, it) => {{ {rules}
                return [isHiddenClient({{ software: it }}), isHiddenFilter(it), isHiddenGroup({{ name: it }})];
            }})((id) => document.getElementById(id), {text:?})"
        );
        let expected = [is_internal_client("", text), is_internal_filter(text), is_internal_group(text)];
        assert_eq!(browser.get(&question).await, json!(expected), "{text}");
    }
}
