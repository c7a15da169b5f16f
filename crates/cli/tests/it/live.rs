//! `enroute live`, `enroute table`, and the tables of a broker's configuration.

use crate::support::{Broker, Running, TempDir, run, until};
use enroute_real::{Proxy, Wire};
use enroute_testkit::Random;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;

/// A running `enroute live`, and the rows that its output adds up to.
struct Board {
    running: Running,
    rows: BTreeMap<u64, Value>,
}

impl Board {
    fn start(broker: &Broker, arguments: &[&str]) -> Board {
        let running = Running::start(&[&["live", "--broker", &broker.address], arguments].concat());
        Board { running, rows: BTreeMap::new() }
    }

    fn next(&mut self) -> Value {
        let line: Value = serde_json::from_str(&self.running.line()).unwrap();
        if let Some(key) = line["key"].as_u64() {
            let old = match line["change"] == "leave" {
                true => self.rows.remove(&key),
                false => self.rows.insert(key, line["attributes"].clone()),
            };
            assert_eq!(old.is_none(), line["change"] == "enter", "{line}");
        }
        line
    }

    fn wait_for(&mut self, field: &str) {
        while self.next().get(field).is_none() {}
    }

    /// Reads until the rows are the open ones among the latest orders.
    fn wait_until_equal(&mut self, latest: &BTreeMap<u64, Value>) {
        while !self.rows.iter().eq(latest.iter().filter(|(_, order)| order["open"] == true)) {
            self.next();
        }
    }
}

fn tcp_port(address: &str) -> u16 {
    address.split('/').nth(4).unwrap().parse().unwrap()
}

#[test]
fn a_reader_converges_after_a_cut_link_and_a_restart_of_the_table() {
    let (scratch, runtime) = (TempDir::new("live-faults"), tokio::runtime::Runtime::new().unwrap());
    let hub = Broker::start(&[]);
    let link = runtime.block_on(Proxy::start(Ipv4Addr::LOCALHOST.into(), Wire::default())).unwrap();
    link.lead_to((Ipv4Addr::LOCALHOST, tcp_port(&hub.address)).into());
    let leaf = Broker::start(&["--leaf", &link.address().to_string(), "--data-dir", &scratch.path("leaf")]);
    until("the attachment", || leaf.status(), |status| status["broker"]["uplink"]["path"][0] == *hub.id);
    let serve = |more: &[&str]| {
        let arguments = ["table", "orders", "order >= 0", "--key", "order", "--order", "version"];
        Running::start(&[&arguments, more, &["--broker", &leaf.address]].concat())
    };
    let (mut random, mut latest, mut version) = (Random(1), BTreeMap::new(), 0);
    let mut publish = |latest: &mut BTreeMap<u64, Value>| {
        let mut lines = Vec::new();
        for _ in 0..300 {
            version += 1;
            let (key, is_open) = (random.below(400), random.below(3) > 0);
            let order = json!({"order": key, "version": version, "open": is_open, "items": [{"n": version}], "to": {"zip": key}});
            lines.push(format!("{order}\n"));
            latest.insert(key, order);
        }
        // The newest versions arrive first.
        lines.reverse();
        leaf.run(&["pub", "--durable", "--document"], lines.concat()).succeeds();
    };

    publish(&mut latest);
    let table = serve(&["--since", "1h"]);
    let mut board = Board::start(&hub, &["--table", "orders", "--where", "open = TRUE", "--stale-after", "1s"]);
    board.wait_until_equal(&latest);
    board.wait_for("ready");

    link.cut();
    board.wait_for("stale");
    publish(&mut latest);
    link.heal();
    board.wait_until_equal(&latest);

    table.kill();
    publish(&mut latest);
    let table = serve(&["--since", "1h"]);
    board.wait_until_equal(&latest);

    // Without its history, a table forgets all rows.
    table.kill();
    let _table = serve(&[]);
    board.wait_until_equal(&BTreeMap::new());
}

/// Without the table's announcements, the readers would repeat their asks only after the test's deadline.
#[test]
fn readers_resume_promptly_when_the_broker_of_a_table_restarts() {
    let scratch = TempDir::new("live-restart");
    let file = scratch.write("enroute.toml", "[[table]]\nname = 't'\nscope = 'k > 0'\nkey = 'k'\nsince = 'start'");
    let listen = format!("/ip4/127.0.0.1/tcp/{}", enroute_testkit::reserve_port().unwrap());
    let start = || Broker::start_at(&listen, &["--config", &file, "--data-dir", &scratch.path("data")]);
    let hub = start();
    let leaf = Broker::start(&["--leaf", &hub.address]);
    until("the attachment", || leaf.status(), |status| status["broker"]["uplink"]["path"][0] == *hub.id);
    let mut boards = [&hub, &leaf].map(|broker| Board::start(broker, &["--table", "t", "--stale-after", "5m"]));
    for board in &mut boards {
        board.wait_for("ready");
    }
    hub.running.kill();
    let hub = start();
    hub.run(&["pub", "--durable"], r#"{"k":1}"#).succeeds();
    for board in &mut boards {
        board.wait_for("key");
    }
}

#[test]
fn a_private_table_prints_changes_and_silence() {
    let broker = Broker::start(&[]);
    let arguments = ["k >= 0", "--key", "k", "--where", "n < :most", "--set", "most:=9", "--select", "n, m"];
    let mut board = Board::start(&broker, &[&arguments[..], &["--silent", "50ms"]].concat());
    board.wait_for("ready");
    broker.run(&["pub"], r#"{"k":1,"n":1,"other":1}"#).succeeds();
    while board.next()["silent"] != true {}
    assert_eq!(board.rows[&1], json!({"k": 1, "n": 1}));
    // Events of one broker are in order, whatever their delivery guarantee.
    broker.run(&["pub", "--reliable"], r#"{"k":1,"n":9}"#).succeeds();
    assert_eq!(board.next(), json!({"change": "leave", "key": 1, "why": "unmatched"}));
    broker.run(&["pub"], r#"{"k":1,"n":2}"#).succeeds();
    assert_eq!(board.next()["attributes"]["n"], 2);
}

#[test]
fn incomplete_results_and_invalid_options_fail() {
    let scratch = TempDir::new("live-limits");
    let broker = Broker::start(&["--data-dir", &scratch.path("data")]);
    broker.run(&["pub", "--durable"], "{\"k\":1}\n{\"k\":2}\n").succeeds();
    let snapshot = ["live", "k > 0", "--key", "k", "--since", "start", "--exit-when-ready", "--stale-after", "1h"];
    assert_eq!(broker.run(&snapshot, "").succeeds().stdout.lines().count(), 3);
    let full = broker.run(&[&snapshot[..], &["--max-rows", "1"]].concat(), "").fails("the result is incomplete");
    assert!(full.stderr.contains("the table is full") && full.stdout.starts_with(r#"{"change":"enter","key":2"#));
    let mut table = Running::start(&[
        "table",
        "t",
        "k > 0",
        "--key",
        "k",
        "--since",
        "1h",
        "--max-size",
        "1",
        "--broker",
        &broker.address,
    ]);
    table.wait_for_message("the table is full");
    broker.run(&["live", "--table", "none", "--exit-when-ready", "--stale-after", "1s"], "").fails("does not answer");
    for options in [
        "k>0",
        "--key k",
        "--table t --since 1h",
        "k>0 --key k --table t",
        "--table t --silent 0",
        "k>0 --key k --max-rows 0",
    ] {
        let arguments: Vec<&str> = ["live"].into_iter().chain(options.split(' ')).collect();
        assert_eq!(run(&arguments, "").code, Some(2), "{options}");
    }
    let section = "[[table]]\nname = 't'\nscope = 'k > 0'\nkey = 'k'\n";
    for (text, cause) in [(section.repeat(2), "two tables"), (format!("{section}max_rows = 0"), "row limit")] {
        run(&["config", "check", &scratch.write("enroute.toml", &text)], "").fails(cause);
    }
}

/// A broker serves a table from its configuration, and its gateway's clients have a rule that only excludes events.
#[cfg(feature = "gateway")]
#[test]
fn http_and_mqtt_clients_get_no_pages_under_a_rule_that_names_no_table() {
    use enroute_testkit::mqtt::{Client, Connect, Message};
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpStream;

    let scratch = TempDir::new("live-gateway");
    let config = "listen = ['127.0.0.1:0']
        [[table]]
        name = 'north'
        scope = 'k > 0'
        key = 'k'
        [[access.rule]]
        name = 'web'
        who = ['gateway']
        publish = 'secret IS NULL'
        subscribe = 'secret IS NULL'
        [[access.rule]]
        name = 'others'
        who = ['*']
        publish = \"k > 0 OR enroute.ask = 'north'\"
        subscribe = \"enroute.table = 'north'\"
        [gateway]
        http = '127.0.0.1:0'
        mqtt = '127.0.0.1:0'
        views = [{ topic = 'all', filter = 'secret IS NULL' }]";
    let mut broker = Broker::of(Running::start(&["run", "--config", &scratch.write("enroute.toml", config)]));
    let [http, mqtt] = [(); 2].map(|()| broker.running.line().split_once("://").unwrap().1.to_owned());
    let request = |line: &str, body: &str| {
        let text = format!("{line} HTTP/1.1\r\nhost: {http}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let mut stream = TcpStream::connect(&http).unwrap();
        stream.set_read_timeout(Some(crate::support::DEADLINE)).unwrap();
        stream.write_all(text.as_bytes()).unwrap();
        BufReader::new(stream).lines().map(Result::unwrap)
    };
    for forged in [r#"{"enroute.ask":"north"}"#, r#"{"enroute.table":"north","enroute.reader":0}"#] {
        assert_eq!(request("POST /v1/events", forged).next().unwrap(), "HTTP/1.1 403 Forbidden");
    }
    let mut stream = request("GET /v1/events?filter=secret%20IS%20NULL", "");
    assert_eq!(stream.next().unwrap(), "HTTP/1.1 200 OK");
    let mut device = Client::open(&mqtt, crate::support::DEADLINE).unwrap();
    device.connect(&Connect::new("a")).unwrap();
    device.subscribe("all", 0).unwrap();

    let mut board = Board::start(&broker, &["--table", "north"]);
    board.wait_for("ready");
    broker.run(&["pub"], r#"{"k":1,"secret":true}"#).succeeds();
    board.wait_for("key");
    broker.run(&["pub"], r#"{"k":2}"#).succeeds();
    let first = stream.find(|line| line.contains("attributes")).unwrap();
    assert!(first.contains(r#""attributes":{"k":2}"#), "{first}");
    assert_eq!(device.receive().unwrap().message().unwrap(), Message::new("all", r#"{"k":2}"#));
}

#[test]
fn an_offline_leaf_reports_its_gap_once() {
    let hub = Broker::start(&[]);
    let leaf = Broker::start(&["--leaf", &hub.address]);
    let snapshot = || leaf.run(&["live", "k > 0", "--key", "k", "--since", "1h", "--exit-when-ready"], "").stdout;
    until("the uplink", snapshot, |output| !output.contains("lost"));
    hub.running.kill();
    assert_eq!(until("the gap", snapshot, |output| output.contains("lost")), "{\"lost\":1}\n{\"ready\":true}\n");
}
