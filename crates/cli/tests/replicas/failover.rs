//! Clients and leaves of a set whose leader fails.

use crate::set::{Set, eventually, request};
use crate::support::{Broker, Running, lines, run};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Reads the lines of an at-least-once consumer until it has printed these events, and no others.
fn expect_events(consumer: &mut Running, events: &str) {
    let (expected, mut seen) = (events.lines().map(str::to_owned).collect::<BTreeSet<_>>(), BTreeSet::new());
    while seen != expected {
        let line = consumer.line();
        assert!(expected.contains(&line), "unexpected event {line}");
        seen.insert(line);
    }
}

#[test]
fn a_producer_and_a_durable_subscription_continue_after_a_failover() {
    let mut set = Set::start("durable");
    let publish = ["pub", "--durable", "--producer-id", "import"];
    set.run_until_success(&["durable", "create", "orders", "n > 0"], "");
    set.run_until_success(&publish, &lines(1..=20));
    set.kill_leader();
    set.run_until_success(&publish, &lines(1..=40));
    let waiting = set.run_until_success(&["durable", "peek", "orders", "--count", "100"], "");
    assert_eq!(waiting.stdout, lines(1..=40));
}

#[test]
fn a_filter_set_and_its_backlog_survive_a_failover() {
    let mut set = Set::start("filter-set");
    let publish = ["pub", "--durable", "--producer-id", "import"];
    set.run_until_success(&["set", "put", "alerts", "ann", "n > 1"], "");
    set.run_until_success(&["set", "put", "alerts", "bob", "n = 3"], "");
    set.run_until_success(&publish, &lines(1..=3));
    set.run_until_success(&["set", "put", "alerts", "bob", "n = 5"], "");
    let filters = set.run_until_success(&["set", "list", "alerts"], "").stdout;

    set.kill_leader();
    assert_eq!(set.run_until_success(&["set", "list", "alerts"], "").stdout, filters);
    set.run_until_success(&publish, &lines(1..=5));
    let waiting = set.run_until_success(&["durable", "peek", "alerts", "--count", "100"], "").stdout;
    let messages = waiting.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let matches: Value = messages.map(|it| json!([it["attributes"]["n"], it["matched"]])).collect();
    assert_eq!(matches, json!([[2, ["ann"]], [3, ["ann", "bob"]], [4, ["ann"]], [5, ["ann", "bob"]]]));
}

#[test]
fn a_leaf_of_a_follower_exchanges_durable_events_across_a_failover() {
    let mut set = Set::start("leaf");
    set.run_until_success(&["durable", "create", "core", "n > 0"], "");
    let first = set.follower();
    let parents = [0, 1, 2].map(|step| set.addresses[(first + step) % 3].broker.clone());
    let directory = set.scratch.path("leaf");
    let leaf = Broker::start(&["--data-dir", &directory, "--leaf", &parents[0], &parents[1], &parents[2]]);
    leaf.run(&["durable", "create", "edge", "n > 100", "--from", "start"], "").succeeds();
    let mut at_leaf = leaf.subscriber(&["--durable", "edge"]);
    leaf.run(&["pub", "--durable"], lines(1..=5)).succeeds();
    set.run_until_success(&["pub", "--durable", "--producer-id", "core"], &lines(101..=105));

    set.kill_leader();
    leaf.run(&["pub", "--durable"], lines(6..=10)).succeeds();
    set.run_until_success(&["pub", "--durable", "--producer-id", "core"], &lines(101..=110));
    expect_events(&mut at_leaf, &lines(101..=110));
    let waiting = eventually("the leaf's events", || {
        let waiting = set.run_until_success(&["durable", "peek", "core", "--count", "100"], "").stdout;
        if waiting.contains(&lines([10])) { Ok(waiting) } else { Err(waiting) }
    });
    let from_leaf = waiting.split_inclusive('\n').filter(|line| lines(1..=10).contains(line));
    assert_eq!(from_leaf.collect::<String>(), lines(1..=10));
}

#[test]
fn a_revoked_client_is_still_refused_after_a_failover() {
    let mut set = Set::prepare("revocation");
    let [key, client, first] = [set.scratch.path("network"), set.scratch.path("client"), set.data_dir(0)];
    run(&["network", "init", "--network-key", &key], "").succeeds();
    let invitation = run(&["invite", "--network-key", &key, "--data-dir", &first], "").succeeds().stdout;
    set.options = vec!["--invitation".into(), invitation.trim().into()];
    set.create(&["--from", &first]);
    set.start_all();

    let peer = run(&["key", "--data-dir", &client, "--json"], "").json()["peer"].as_str().unwrap().to_owned();
    let publish_as_client = ["pub", "--identity", &client];
    set.run_until_success(&publish_as_client, &lines([1]));
    let revocation = run(&["network", "revoke", "--network-key", &key, "--peer", &peer], "").succeeds().stdout;
    set.run_until_success(&["pub"], &revocation);

    set.kill_leader();
    assert!(set.run_until_success(&["network", "revocations", "--json"], "").stdout.contains(&peer));
    let address = &set.addresses[set.follower()].broker;
    Running::start(&["sub", "--broker", address, "n = 1", "--identity", &client]).wait_for_message("is revoked");
}

#[test]
fn without_a_majority_publishers_are_refused_and_never_acknowledged() {
    let mut set = Set::start("minority");
    set.run_until_success(&["durable", "create", "orders", "n > 0"], "");
    set.run_until_success(&["pub", "--durable", "--producer-id", "import"], &lines([1]));
    let leader = set.wait_until_healthy();
    for step in 1..=2 {
        set.take((leader + step) % 3).kill();
    }
    // The leader may not have noticed yet.
    let post = || request(&set.addresses[leader].http, "POST /v1/events?durable", "", r#"{"refused":1}"#);
    eventually("a refusal over HTTP", || {
        let response = post();
        assert!(!matches!(response, Ok((200..300, _))), "acknowledged without a majority: {response:?}");
        if matches!(&response, Ok((503, body)) if body.contains("majority")) { Ok(()) } else { Err(response) }
    });
    let refused = set.run(leader, &["pub", "--durable"], r#"{"refused":2}"#);
    assert!(refused.code != Some(0) && refused.stderr.contains("majority"), "{refused:?}");

    set.start_replica((leader + 1) % 3);
    set.run_until_success(&["pub", "--durable", "--producer-id", "import"], &lines(1..=2));
    assert_eq!(set.run_until_success(&["durable", "peek", "orders", "--count", "9"], "").stdout, lines(1..=2));
}

#[test]
fn a_stored_table_keeps_its_rows_through_a_failover() {
    let mut set = Set::prepare("replicas-table");
    set.create(&[]);
    let config = set.scratch.write("broker.toml", "[[table]]\nname = 't'\nscope = 'k > 0'\nkey = 'k'\nstore = true");
    set.options = vec!["--config".into(), config];
    set.start_all();
    let snapshot = ["live", "--table", "t", "--exit-when-ready", "--stale-after", "3s"];
    set.run_until_success(&snapshot, "");
    set.run_until_success(&["pub", "--durable"], r#"{"k":1}"#);
    crate::set::eventually("the acknowledgement", || {
        let info = set.run_until_success(&["durable", "show", "enroute.table.t", "--json"], "").json();
        if info["waiting"] == 0 { Ok(()) } else { Err(info) }
    });
    set.run_until_success(&["pub", "--durable"], r#"{"k":2}"#);
    set.kill_leader();
    let rows = set.run_until_success(&snapshot, "").stdout;
    assert!(rows.contains(r#""key":1"#) && rows.contains(r#""key":2"#), "{rows}");
}
