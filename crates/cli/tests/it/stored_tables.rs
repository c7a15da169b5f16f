//! Tables with `store = true`, through crashes, retention and a restore.

use crate::support::{Broker, TempDir, run, until};
use enroute_testkit::Random;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const SNAPSHOT: [&str; 4] = ["live", "--table", "t", "--exit-when-ready"];
const CUSTOMERS: &str = r#"
    [[table]]
    name = "t"
    scope = "source.table = 'customers'"
    key_by = "COALESCE(after.id, before.id)"
    order = "source.lsn"
    delete_when = "op = 'd'"
    since = "start"
    store = true
"#;

fn start(scratch: &TempDir, data: &str, config: &str) -> Broker {
    Broker::start(&["--config", &scratch.write("enroute.toml", config), "--data-dir", &scratch.path(data)])
}

fn rows(output: &str) -> BTreeMap<u64, Value> {
    let lines = output.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    lines.filter_map(|line| Some((line["key"].as_u64()?, line["attributes"]["after"].clone()))).collect()
}

fn wait_until_saved(broker: &Broker) {
    let show = || broker.run(&["durable", "show", "enroute.table.t", "--json"], "").succeeds().json();
    until("the table's acknowledgements", show, |info| info["waiting"] == 0);
}

/// A database table that reports its changes as Debezium does.
struct Database {
    rows: BTreeMap<u64, Value>,
    random: Random,
    lsn: u64,
}

impl Database {
    fn change(&mut self) -> String {
        self.lsn += 1;
        let id = self.random.below(200);
        let before = self.rows.remove(&id);
        let stays = before.is_none() || self.random.below(3) > 0;
        let after = stays.then(|| json!({"id": id, "name": format!("n{}", self.lsn), "email": null, "tags": [id]}));
        self.rows.extend(after.clone().map(|row| (id, row)));
        let op = if before.is_none() {
            "c"
        } else if stays {
            "u"
        } else {
            "d"
        };
        let source = json!({"table": "customers", "lsn": self.lsn});
        format!("{}\n", json!({"before": before, "after": after, "source": source, "op": op}))
    }

    fn changes(&mut self) -> String {
        (0..300).map(|_| self.change()).collect()
    }
}

#[test]
fn a_debezium_stream_gives_its_source_table_on_the_second_day() {
    let scratch = TempDir::new("stored-debezium");
    let mut source = Database { rows: BTreeMap::new(), random: Random(1), lsn: 0 };
    let publish = |broker: &Broker, lines: &str| broker.run(&["pub", "--durable", "--document"], lines).succeeds();
    let snapshot = |broker: &Broker| rows(&broker.run(&SNAPSHOT, "").succeeds().stdout);
    let (broker, first) = (start(&scratch, "data", ""), source.changes());
    publish(&broker, &first);
    broker.running.kill();

    let broker = start(&scratch, "data", CUSTOMERS);
    assert_eq!(snapshot(&broker), source.rows);
    publish(&broker, &source.changes());
    wait_until_saved(&broker);
    broker.running.kill();

    let broker = start(&scratch, "data", &format!("retention_age = '1s'{CUSTOMERS}"));
    until("retention", || std::fs::exists(scratch.path("data/log/00000001.log")).unwrap(), |exists| !exists);
    broker.running.kill();

    let broker = start(&scratch, "data", CUSTOMERS);
    publish(&broker, &source.changes());
    broker.running.kill();

    let broker = start(&scratch, "data", CUSTOMERS);
    assert_eq!(snapshot(&broker), source.rows);
    // A connector that restarts repeats old changes, also of rows that were deleted since.
    publish(&broker, &first);
    wait_until_saved(&broker);
    assert_eq!(snapshot(&broker), source.rows);
    for name in ["backup", "second"] {
        run(&["backup", "--data-dir", &scratch.path("data"), &scratch.path(name)], "").succeeds();
    }
    broker.running.kill();

    for _ in 0..2 {
        let broker = start(&scratch, "backup", CUSTOMERS);
        assert_eq!(rows(&broker.run(&SNAPSHOT, "").fails("the result is incomplete").stdout), source.rows);
        publish(&broker, &source.change());
        wait_until_saved(&broker);
        broker.running.kill();
    }
    let accepting = format!("{CUSTOMERS}accept_losses_until = {}", enroute_filter::Timestamp::now());
    assert_eq!(snapshot(&start(&scratch, "backup", &accepting)), source.rows);
    let broker = start(&scratch, "second", &accepting);
    let stored = rows(&broker.run(&SNAPSHOT, "").fails("enroute accept-losses t").stdout);
    broker.run(&["accept-losses", "other"], "").fails("no broker stores a table named 'other'");
    broker.run(&["accept-losses", "t"], "").succeeds();
    assert_eq!(snapshot(&broker), stored);
    broker.running.kill();
    assert_eq!(snapshot(&start(&scratch, "second", CUSTOMERS)), stored);
}

#[test]
fn only_a_stored_table_keeps_its_rows_and_others_cannot_take_its_events() {
    let (scratch, plain) = (TempDir::new("stored-owner"), "[[table]]\nname = 't'\nscope = 'TRUE'\nkey = 'k'\n");
    let stored = format!("{plain}store = true");
    let broker = start(&scratch, "data", &stored);
    broker.run(&SNAPSHOT, "").succeeds();
    broker.run(&["pub"], r#"{"k":1}"#).succeeds();
    wait_until_saved(&broker);
    for command in [["sub", "--durable"], ["durable", "purge"], ["durable", "delete"]] {
        broker.run(&[&command[..], &["enroute.table.t"]].concat(), "").fails("belongs to a stored table");
    }
    broker.running.kill();
    for (config, count) in [(&*stored, 1), (plain, 0), (&stored, 0)] {
        let broker = start(&scratch, "data", config);
        let result = broker.run(&SNAPSHOT, "");
        // A restarted table without storage has always given the exit code 0.
        let result = if count == 1 || config == plain { result.succeeds() } else { result.fails("is incomplete") };
        assert_eq!((rows(&result.stdout).len(), result.stderr.contains("lacks the keys")), (count, count == 0));
        if config == plain {
            broker.run(&["durable", "delete", "enroute.table.t"], "").succeeds();
        }
        broker.running.kill();
    }
    let accepting = format!("{stored}\naccept_losses_until = '{}'", enroute_filter::Timestamp::now());
    start(&scratch, "data", &accepting).run(&SNAPSHOT, "").succeeds();
    run(&["run", "--listen", "127.0.0.1:0", "--config", &scratch.path("enroute.toml")], "")
        .fails("needs a data directory");
}

#[cfg(feature = "gateway")]
#[test]
fn a_cleared_topic_leaves_although_the_scope_tests_the_payload() {
    use crate::support::{DEADLINE, Running};
    use enroute_testkit::mqtt::{Client, Connect, Kind, Message};

    let scratch = TempDir::new("stored-retained");
    let config = "[gateway]\nmqtt = '127.0.0.1:0'\n[[table]]\nname = 't'\nscope = 'k > 0'\nkey = 'k'\nstore = true";
    let mut broker = start(&scratch, "data", config);
    let mut device = Client::open(broker.running.line().split_once("://").unwrap().1, DEADLINE).unwrap();
    device.connect(&Connect::new("a")).unwrap();
    broker.run(&SNAPSHOT, "").succeeds();
    for (topic, payload) in [("doors/1", r#"{"k":1}"#), ("doors/1", ""), ("doors/2", r#"{"k":2}"#)] {
        device.send_message(&Message { qos: 1, id: 1, retain: true, ..Message::new(topic, payload) }).unwrap();
        device.expect(Kind::PubAck).unwrap();
    }
    let mut private = Running::start(&["live", "k > 0", "--key", "k", "--since", "1h", "--broker", &broker.address]);
    assert!(private.line().contains(r#""key":2"#) && private.line().contains("ready"));
    until("the cleared row", || rows(&broker.run(&SNAPSHOT, "").stdout), |rows| rows.keys().eq(&[2]));
    device.send_message(&Message { qos: 1, id: 1, retain: true, ..Message::new("doors/2", "") }).unwrap();
    device.expect(Kind::PubAck).unwrap();
    assert_eq!(private.line(), r#"{"change":"leave","key":2,"why":"deleted"}"#);

    device.send_message(&Message { qos: 1, id: 1, retain: true, ..Message::new("doors/3", r#"{"k":3}"#) }).unwrap();
    device.expect(Kind::PubAck).unwrap();
    let table = "[[table]]\nname = 'far'\nscope = 'k > 0'\nkey = 'k'\nstore = true\nsince = 'start'";
    let far = start(&scratch, "far", &format!("peers = ['{}']\n{table}", broker.address));
    let snapshot = || rows(&far.run(&["live", "--table", "far", "--exit-when-ready"], "").stdout);
    until("the history of another broker", snapshot, |rows| rows.keys().eq(&[3]));
}

const KEYS: &str = "[[table]]\nname = 't'\nscope = 'k > 0'\nkey = 'k'\nstore = true\n";

#[test]
fn a_new_table_gets_the_history_of_a_broker_that_joins_later() {
    for (table_role, late_role) in [("peers", "peers"), ("peers", "leaf"), ("leaf", "peers")] {
        let scratch = TempDir::new("stored-late");
        let late = start(&scratch, "late", "");
        late.run(&["pub", "--durable"], r#"{"k":1}"#).succeeds();
        let hub = Broker::start(&[]);
        let home = start(&scratch, "home", &format!("{table_role} = ['{}']\n{KEYS}since = 2020-01-01", hub.address));
        assert!(rows(&home.run(&SNAPSHOT, "").succeeds().stdout).is_empty());
        late.run(&["pub", "--durable"], r#"{"k":2}"#).succeeds();
        late.running.kill();
        let _late = start(&scratch, "late", &format!("{late_role} = ['{}']", hub.address));
        let snapshot = || rows(&home.run(&SNAPSHOT, "").succeeds().stdout);
        let rows = until("the later event", snapshot, |rows| rows.contains_key(&2));
        assert!(rows.contains_key(&1), "{table_role}, {late_role}");
    }
}

/// The gateway's broker has no log, so no replay can bring its messages.
#[cfg(feature = "gateway")]
#[test]
fn a_new_table_has_the_retained_messages_and_no_clearing_is_too_early() {
    use crate::support::{DEADLINE, Running};
    use enroute_testkit::mqtt::{Client, Connect, Kind, Message};

    let scratch = TempDir::new("stored-early");
    let mut gateway = Broker::start(&["--mqtt", "127.0.0.1:0"]);
    let mut device = Client::open(gateway.running.line().split_once("://").unwrap().1, DEADLINE).unwrap();
    device.connect(&Connect::new("a")).unwrap();
    let mut retain = |messages: &[(&str, &str)]| {
        for (id, (topic, payload)) in (1..).zip(messages) {
            device.send_message(&Message { qos: 1, id, retain: true, ..Message::new(topic, *payload) }).unwrap();
        }
        for _ in messages {
            device.expect(Kind::PubAck).unwrap();
        }
    };
    retain(&[("old/1", r#"{"k":1}"#)]);
    let home = start(&scratch, "data", &format!("peers = ['{}']\n{KEYS}", gateway.address));
    let snapshot = |name| rows(&home.run(&["live", "--table", name, "--exit-when-ready"], "").succeeds().stdout);
    assert!(snapshot("t").keys().eq(&[1]));

    let _tables = [("plain", &[][..]), ("replayed", &["--since", "1h"])].map(|(name, more)| {
        let table =
            Running::start(&[&["table", name, "k > 0", "--key", "k", "--broker", &home.address], more].concat());
        assert!(snapshot(name).is_empty());
        table
    });
    retain(&[("old/1", ""), ("doors/2", r#"{"k":2}"#), ("doors/2", ""), ("doors/3", r#"{"k":3}"#)]);
    for name in ["t", "plain", "replayed"] {
        until(name, || snapshot(name), |rows| rows.keys().eq(&[3]));
    }
}

#[test]
fn evicted_rows_are_a_problem_only_in_a_stored_table() {
    let scratch = TempDir::new("stored-full");
    let cache = "[[table]]\nname = 'cache'\nscope = 'k > 0'\nkey = 'k'\nmax_rows = 1\n";
    let broker = start(&scratch, "data", &format!("{cache}{KEYS}max_rows = 2"));
    broker.run(&["pub", "--durable"], r#"{"k":1} {"k":2} {"k":3}"#.replace(' ', "\n")).succeeds();
    let cached = || rows(&broker.run(&["live", "--table", "cache", "--exit-when-ready"], "").stdout);
    until("the last row", cached, |rows| rows.contains_key(&3));
    wait_until_saved(&broker);
    let status = broker.status();
    assert_eq!(status["extension"]["counters"]["stored_rows_evicted"], 1);
    let problems = status["health"]["problems"].as_array().unwrap();
    assert_eq!(Vec::from_iter(problems.iter().map(|problem| &problem["kind"])), ["rows_evicted"]);
}

#[test]
fn a_mistyped_scope_deletes_no_row_until_it_is_confirmed() {
    let scratch = TempDir::new("stored-mistyped");
    let count = |broker: &Broker| rows(&broker.run(&SNAPSHOT, "").stdout).len();
    let publish = |broker: &Broker, key: usize| {
        count(broker);
        broker.run(&["pub", "--durable"], format!(r#"{{"k":{key}}}"#)).succeeds();
        until("the new row", || count(broker), |rows| *rows == key);
        wait_until_saved(broker);
    };
    let broker = start(&scratch, "data", KEYS);
    publish(&broker, 1);
    broker.running.kill();

    let mistyped = KEYS.replace("k > 0", "j > 0");
    let broker = start(&scratch, "data", &mistyped);
    publish(&broker, 2);
    let problem = until("the problem", || broker.status()["health"]["problems"][0].clone(), Value::is_object);
    assert_eq!(problem["kind"], "table_change_unconfirmed");
    let setting = problem["remedy"].as_str().unwrap().split('`').nth(1).unwrap();
    broker.running.kill();

    let broker = start(&scratch, "data", KEYS);
    assert_eq!(rows(&broker.run(&SNAPSHOT, "").succeeds().stdout).len(), 2);
    broker.running.kill();

    let broker = start(&scratch, "data", &format!("{mistyped}{setting}"));
    assert!(rows(&broker.run(&SNAPSHOT, "").fails("the result is incomplete").stdout).is_empty());
    assert_eq!(broker.status()["health"]["problems"], json!([]));
}
