//! Filter sets with real processes.

use crate::support::{Broker, TempDir, lines, run};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The pairs of an event's number and a name in a worker's line.
fn matches_in(line: &str) -> Vec<(u64, String)> {
    let line: Value = serde_json::from_str(line).unwrap();
    let pair = |name: &Value| (line["attributes"]["n"].as_u64().unwrap(), name.as_str().unwrap().to_owned());
    line["matched"].as_array().unwrap().iter().map(pair).collect()
}

/// A small version of `enroute-bench alerts`. Each alert is a range of three numbers.
#[cfg(unix)]
#[test]
fn matches_are_exact_through_edits_a_killed_worker_and_a_killed_broker() {
    let scratch = TempDir::new("sets");
    let [home_data, source_data] = ["home", "source"].map(|name| scratch.path(name));
    let source = Broker::start(&["--data-dir", &source_data]);
    let settings = ["--data-dir", &home_data, "--peer", &source.address];
    let mut home = Broker::start(&settings);
    home.run(&["durable", "create", "barrier", "n = 0"], "").succeeds();
    let (mut alerts, mut expected) = (BTreeMap::new(), BTreeSet::new());
    for round in 1..=3_u32 {
        let edits = (0..300).step_by(round as usize).map(|it| (format!("a{it}"), 1 + it * (6 + round) % 90));
        let line = |(name, low)| json!({ "name": name, "filter": format!("n BETWEEN {low} AND {}", low + 2) });
        let input: Vec<String> = edits.clone().map(line).map(|it| it.to_string()).collect();
        home.run(&["set", "put", "alerts", "--file", "-"], input.join("\n")).succeeds();
        alerts.extend(edits);
        home.run(&["set", "remove", "alerts", &alerts.pop_first().unwrap().0], "").succeeds();
        let numbers = 30 * round - 29..=30 * round;
        for (name, &low) in &alerts {
            expected.extend((low..=low + 2).filter(|n| numbers.contains(n)).map(|n| (n.into(), name.clone())));
        }
        source.run(&["pub", "--durable"], lines(numbers.chain([0]))).succeeds();
        if round == 2 {
            home.running.kill();
            home = Broker::start(&settings);
        }
        home.run(&["sub", "--durable", "barrier", "--count", "1"], "").succeeds();
    }
    // The program's parent is the worker, which dies with its messages in flight.
    home.run(&["sub", "--durable", "alerts", "--shared", "--exec", "kill -9 $PPID"], "");
    let events = expected.iter().map(|(n, _)| n).collect::<BTreeSet<_>>().len().to_string();
    let worker = home.run(&["sub", "--durable", "alerts", "--shared", "--count", &events], "").succeeds();
    assert_eq!(worker.stdout.lines().flat_map(matches_in).collect::<BTreeSet<_>>(), expected);
    let info = home.run(&["durable", "show", "alerts", "--json"], "").json();
    assert_eq!((&info["waiting"], &info["filters"]), (&json!(0), &json!(alerts.len())));
}

#[test]
fn bad_filters_are_named_and_a_backup_has_the_good_ones() {
    let scratch = TempDir::new("set-backup");
    let [data, copy] = ["data", "copy"].map(|name| scratch.path(name));
    let broker = Broker::start(&["--data-dir", &data]);
    broker.run(&["set", "list", "alerts"], "").fails("no set has this name");
    broker.run(&["set", "create", "alerts", "--within", "n > 0"], "").succeeds();
    let input = [("typo", "n >"), ("wide", "n < 5"), ("", "n = 1"), ("good", "n = 1")]
        .map(|(name, filter)| format!("{{\"name\":\"{name}\",\"filter\":\"{filter}\"}}\n"));
    let put = broker.run(&["set", "put", "alerts", "--file", "-"], input.concat());
    put.fails("line 1: filter \"typo\"").fails("filter \"wide\"").fails("3 filters were not stored");
    broker.run(&["pub", "--durable"], lines(1..=2)).succeeds();
    run(&["backup", "--data-dir", &data, &copy], "").succeeds();
    broker.running.kill();

    let broker = Broker::start(&["--data-dir", &copy]);
    assert_eq!(broker.run(&["set", "list", "alerts"], "").stdout, input[3]);
    assert_eq!(broker.run(&["set", "match", "alerts", r#"{"n":1}"#], "").json(), json!(["good"]));
    assert_eq!(matches_in(&broker.run(&["durable", "peek", "alerts"], "").stdout), [(1, "good".into())]);
}

#[test]
fn an_import_warns_and_the_status_names_its_most_expensive_filter() {
    let scratch = TempDir::new("set-import");
    let broker = Broker::start(&["--data-dir", &scratch.path("data")]);
    let input = [("slow", "n = 1"), ("bare", "dest = SFO"), ("slow", "text MATCHES '[a-z]+'")]
        .map(|(name, filter)| json!({ "name": name, "filter": filter }).to_string());
    let put = broker.run(&["set", "put", "alerts", "--file", "-"], input.join("\n"));
    for part in ["warning: line 2: filter \"bare\"", "warning: line 3: filter \"slow\"", "stored 2 filters"] {
        assert!(put.stderr.contains(part), "{}", put.stderr);
    }
    put.succeeds();
    assert_eq!(broker.run(&["set", "match", "alerts", r#"{"text":"abc"}"#], "").json(), json!(["slow"]));
    let status = broker.run(&["status", "--json"], "").json();
    assert_eq!(status["extension"]["most_expensive"]["name"], "filter 'slow' of the set 'alerts'");
}

#[test]
fn a_prefix_is_replaced_only_by_a_complete_and_valid_list() {
    let scratch = TempDir::new("set-replace");
    let broker = Broker::start(&["--data-dir", &scratch.path("data")]);
    let replace = |prefix: &str, more: &[&str], input: &str| {
        broker.run(&[&["set", "replace", "alerts", prefix, "--file", "-"], more].concat(), input)
    };
    let array = |filters: &[(&str, &str)]| {
        Value::from_iter(filters.iter().map(|(name, filter)| json!({ "name": name, "filter": filter }))).to_string()
    };
    let list = || broker.run(&["set", "list", "alerts"], "").succeeds().stdout;
    let words: Vec<_> = (0..40).map(|n| format!("title CONTAINS WORD 'w{n}' OR text LIKE '%w{n}%'")).collect();
    let search = format!("n > 0 AND (city = 'a' OR zip = 1 OR area = 2) AND ({})", words.join(" OR "));
    broker.run(&["set", "create", "alerts", "--within", "n > 0"], "").succeeds();
    replace("", &[], &array(&[("a/1", &search), ("a/2", "n = 2"), ("a/3", "n = 3"), ("ab/1", "n = 1")])).succeeds();
    let listed = list();
    assert!(replace("", &["--count", "4"], &listed).succeeds().stderr.contains("left 4 unchanged"));

    let (next, first_line) = (array(&[("a/2", "n = 2"), ("a/3", "n = 9")]), listed.lines().next().unwrap());
    for truncated in ["", first_line, next.trim_end_matches(']')] {
        replace("a/", &[], truncated).fails("not a complete JSON array");
    }
    replace("a/", &["--count", "3"], first_line).fails("1 filter instead of 3");
    replace("a/", &["--count", "0"], "").fails("a failed export");
    replace("a/", &[], r#"[{"id":1}]"#).fails("an invalid entry");
    for (name, filter) in [("a/typo", "n >"), ("a/wide", "TRUE"), ("b/foreign", "n = 1")] {
        replace("a/", &[], &array(&[(name, filter)])).fails(name);
    }
    assert_eq!(list(), listed);

    let done = replace("a/", &[], &format!("\u{feff}{next}\r\n")).succeeds();
    assert!(done.stderr.contains("stored 1 filter in 'alerts', removed 1 and left 1 unchanged"), "{}", done.stderr);
    replace("a/", &[], "[]").succeeds();
    assert_eq!(list(), "{\"name\":\"ab/1\",\"filter\":\"n = 1\"}\n");
}

#[test]
fn put_and_replace_read_the_same_files() {
    let scratch = TempDir::new("set-formats");
    let broker = Broker::start(&["--data-dir", &scratch.path("data")]);
    let put = |input: &str| broker.run(&["set", "put", "alerts", "--file", "-"], input);
    let entry = r#"{"name":"a","filter":"n = 1"}"#;
    put(&format!("[7,{entry}]")).fails("entry 1: ").fails("stored 1 filter");
    put(&format!("[7]\n{entry}")).fails("line 1: ").fails("stored 1 filter");
    put(&format!("[{entry}")).fails("not one complete JSON array");
    put(&format!("[\n  {entry},\n]")).fails("trailing comma at line 3");
    put("name,filter\na,n = 1").fails("not CSV");
    for input in [entry, r#"["a","n = 1"]"#, format!("\u{feff}\n[{entry}{}]", "\n".repeat(5_000)).as_str()] {
        assert!(put(input).succeeds().stderr.contains("stored 1 filter"));
        broker.run(&["set", "replace", "alerts", "", "--file", "-", "--count", "1"], input).succeeds();
    }
}
