//! The operator's commands, options, probes and reloads.

use crate::set::{Addresses, Set, eventually, request};
use crate::support::{DEADLINE, Finished, Running, enroute, run};
use enroute_testkit::mqtt::{Client, Connect, Kind};
use serde_json::Value;
use std::fs;

fn set_status(set: &Set) -> Value {
    run(&["replicas", "status", "--json", "--replicas", &set.file()], "").json()
}

/// Waits until a response has this status code and contains `part`.
fn expect_response(address: &str, line: &str, headers: &str, code: u16, part: &str) {
    eventually(&format!("{line} with {code} and '{part}'"), || match request(address, line, headers, "") {
        Ok((actual, body)) if actual == code && body.contains(part) => Ok(()),
        other => Err(other),
    });
}

#[test]
fn a_bad_configuration_is_refused_before_any_election() {
    let set = Set::prepare("replicas-refusals");
    set.create(&[]);
    let (file, dir, Addresses { replica, broker, .. }) = (set.file(), set.data_dir(0), &set.addresses[0]);
    let config = set.scratch.write("bad.toml", "[gateway]\nhttp = '7480'\npassword_file = 'missing'");
    let network = set.scratch.path("network");
    run(&["network", "init", "--network-key", &network], "").succeeds();
    let other = run(&["invite", "--network-key", &network, "--data-dir", &set.scratch.path("other")], "").succeeds();
    for (options, message) in [
        (&["--leaf", broker][..], "cannot be a leaf"),
        (&["--listen", "127.0.0.1:0"], "`listen` has port 0"),
        (&["--mqtt", "127.0.0.1:0"], "`mqtt` has port 0"),
        (&["--listen", replica], "both use port"),
        (&["--http", "0.0.0.0:7480"], "has no users"),
        (&["--config", &config], "missing"),
        (&["--require-client-invitation"], "needs a closed network"),
        (&["--invitation", other.stdout.trim()], "the invitation is for"),
    ] {
        let common = ["run", "--replicas", &file, "--data-dir", &dir, "--replica-listen", replica];
        run(&[&common, options].concat(), "").fails(message);
    }
    run(&["run", "--replicas", &file], "").fails("needs a data directory");
    run(&["run", "--replicas", &config, "--data-dir", &dir], "").fails("is not a valid set file");
    run(&["run", "--replica-http"], "").fails("applies only to a replica");
    run(&["config", "check", &set.scratch.write("a.toml", "replicas = 'orders.set'")], "").fails("a data directory");
    let valid = format!("replicas = 'orders.set'\ndata_dir = '{dir}'\nreplica_http = '0.0.0.0:7442'");
    run(&["config", "check", &set.scratch.write("b.toml", &valid)], "").succeeds();
    for (limit, is_too_small) in [(64, true), (128, false)] {
        let file = set.scratch.write("c.toml", &format!("{valid}\nmemory_limit = '{limit} MiB'"));
        let check = run(&["config", "check", &file], "").succeeds();
        assert_eq!(check.stderr.contains("a replica needs at least 128 MiB"), is_too_small, "{}", check.stderr);
    }
    assert_eq!(run(&["replicas", "new", "a", "b"], "").code, Some(2));
    assert!(!fs::exists(dir).unwrap());
}

#[test]
fn the_status_the_metrics_and_the_probes_follow_the_loss_of_replicas() {
    let mut set = Set::start("replicas-status");
    let text = || set.run_until_success(&["replicas", "status"], "").stdout;
    eventually("three ready replicas", || Some(text()).filter(|it| it.starts_with("3 of 3 replicas")).ok_or(()));
    for Addresses { probes, .. } in &set.addresses {
        expect_response(probes, "GET /readyz", "", 200, "ok");
        expect_response(probes, "GET /metrics", "", 200, "\nenroute_replica_ready 1\n");
    }

    let stopped = set.wait_until_healthy();
    let leader = set.take(stopped);
    leader.signal("TERM");
    leader.end().succeeds();
    // A new producer id need not be looked for at the replica that is down.
    let all = set.addresses.each_ref().map(|addresses| addresses.broker.as_str()).join(",");
    eventually("a publication", || {
        let published = run(&["pub", "--durable", "--producer-id", "new", "--broker", &all], "{}");
        if published.code == Some(0) { Ok(()) } else { Err(published) }
    });
    let Addresses { http, mqtt, probes, .. } = set.addresses[set.follower()].clone();
    let down = format!("\nenroute_replica_set_ready{{replica=\"{}\"}} 0\n", set.addresses[stopped].replica);
    expect_response(&http, "GET /metrics", "", 200, &down);
    eventually("a degraded broker", || {
        let status = set.run_until_success(&["status"], "").stdout;
        if status.contains("replica_unreachable: ") && status.contains("\nreplicas\n") { Ok(()) } else { Err(status) }
    });

    let other = (0..3).find(|&index| index != stopped && set.addresses[index].http != http).unwrap();
    set.take(other).kill();
    expect_response(&probes, "GET /readyz", "", 503, "replica_not_ready");
    expect_response(&probes, "GET /healthz", "", 200, "ok");
    eventually("no leader", || Some(set_status(&set)).filter(|status| status["leader"].is_null()).ok_or(()));
    let status = run(&["replicas", "status", "--replicas", &set.file()], "").fails("has no leader");
    assert!(status.stdout.contains("replica_no_leader: "), "{status:?}");
    let mut device = Client::open(mqtt, DEADLINE).unwrap();
    device.send_connect(&Connect::new("d")).unwrap();
    assert_eq!(device.expect(Kind::ConnAck).unwrap().body, [0, 3], "server unavailable");
}

#[test]
fn a_reload_holds_after_a_failover_even_if_the_file_is_then_invalid() {
    let mut set = Set::prepare("replicas-reload");
    set.create(&[]);
    let user = |token: &str| {
        let user = format!("name = 'ann'\ntoken = '{}'", enroute_gateway::TokenHash::of(token));
        let rule = format!("name = '{token}'\nwho = ['*']\nadmin = true\npublish = \"kind = '{token}'\"");
        format!("[[gateway.users]]\n{user}\n[[access.rule]]\n{rule}\n[[table]]\nname = 't'\nscope = 'TRUE'\nkey = 'k'")
    };
    let (config, result) = (set.scratch.write("broker.toml", &user("old")), set.scratch.path("result"));
    set.options = ["--config", &config, "--reload-result", &result].map(str::to_owned).into();
    set.start_all();

    set.scratch.write("broker.toml", &user("new"));
    for index in 0..3 {
        set.signal(index, "HUP");
        assert_eq!(eventually("the result of the reload", || fs::read_to_string(&result)), "ok\n");
        fs::remove_file(&result).unwrap();
    }
    set.scratch.write("broker.toml", "[gateway");
    set.kill_leader();

    let http = &set.addresses[set.follower()].http;
    expect_response(http, "GET /status", "authorization: Bearer old\r\n", 401, "");
    expect_response(http, "GET /status", "authorization: Bearer new\r\n", 200, "reload_failed");
    set.run_until_success(&["pub", "--durable"], r#"{"kind":"new"}"#);
    let status = set.run_until_success(&["status"], "").stdout;
    assert!(status.contains("table t"), "{status}");
}

#[test]
fn a_replica_moves_to_a_new_address() {
    let mut set = Set::start("replicas-move");
    set.run_until_success(&["durable", "create", "orders", "n > 0"], "");
    let (old, new, file) = (set.addresses[0].replica.clone(), Addresses::reserve(), set.file());
    set.take(0).kill();
    let options = ["--replica-listen", &new.replica, "--listen", &new.broker, "--http", &new.http, "--mqtt", &new.mqtt];
    let dir = set.scratch.path("moved");
    let _moved = Running::start(&[&["run", "--replicas", &file, "--data-dir", &dir], &options[..]].concat());
    eventually("the move", || {
        let moved = run(&["replicas", "move", "--replicas", &file, &old, &new.replica], "");
        if moved.code == Some(0) { Ok(()) } else { Err(moved) }
    });
    let text = fs::read_to_string(&file).unwrap();
    assert!(text.contains(&new.replica) && !text.contains(&old), "the file has the new address");

    // Without the new replica, the one that is left would have no majority.
    set.take(1).kill();
    eventually("the subscription", || {
        let shown = run(&["durable", "show", "orders", "--broker", &new.broker], "");
        if shown.code == Some(0) { Ok(()) } else { Err(shown) }
    });
}

#[test]
fn status_refuses_a_broker_option_beside_the_file_but_not_the_variable() {
    let status = |options: &[&str]| {
        let mut command = enroute(&["replicas", "status", "--replicas", "missing.toml"]);
        command.args(options).env("ENROUTE_BROKER", "127.0.0.1:1,127.0.0.1:2");
        Running::of(command).read_all().end()
    };
    status(&[]).fails("missing.toml");
    let refused = status(&["--broker", "127.0.0.1:3"]);
    assert!(refused.code == Some(2) && refused.stderr.contains("are alternatives"), "{refused:?}");
}

#[test]
fn a_follower_reads_the_stored_membership_to_know_who_may_connect() {
    let set = Set::prepare("replicas-exposed");
    set.create(&[]);
    let (file, network) = (set.file(), set.scratch.path("network"));
    run(&["network", "init", "--network-key", &network], "").succeeds();
    let invitation = run(&["invite", "--network-key", &network, "--replicas", &file], "").succeeds().stdout;
    let start = |index: usize, more: &[&str]| {
        let Addresses { replica, broker, .. } = &set.addresses[index];
        // WebSocket needs the decision on loopback too.
        let (dir, listen) = (set.data_dir(index), format!("ws://{broker}"));
        let own = ["run", "--replicas", &file, "--data-dir", &dir, "--replica-listen", replica, "--listen", &listen];
        Running::start(&[&own, more].concat())
    };
    start(0, &[]).end().fails("no setting says who may connect");

    let closed = ["--invitation", invitation.trim(), "--require-client-invitation=false"];
    let replicas = [0, 1, 2].map(|index| start(index, &closed));
    let broker = format!("ws://{}", set.addresses[0].broker);
    let succeeded = |done: Finished| if done.code == Some(0) { Ok(done) } else { Err(done) };
    eventually("a stored event", || succeeded(run(&["pub", "--durable", "--broker", &broker], "{}")));
    eventually("three equal logs", || {
        let status =
            succeeded(run(&["replicas", "status", "--json", "--replicas", &file], "")).map_err(|it| it.stderr)?;
        let replicas = status.json()["replicas"].as_array().cloned().unwrap_or_default();
        let is_complete = replicas.iter().filter(|it| it["ready"] == true && it["lag"] == 0).count() == 3;
        is_complete.then_some(()).ok_or(status.stdout)
    });
    replicas.into_iter().for_each(Running::kill);

    for index in 0..3 {
        let refused = start(index, &[]).end().fails("who may connect as a client");
        assert!(!refused.stderr.contains("open_network"), "{}", refused.stderr);
    }
    assert!(start(0, &["--require-client-invitation=false"]).line().starts_with("id "));
}
