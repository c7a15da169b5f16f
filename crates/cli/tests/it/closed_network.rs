//! Closed networks, set up with the manual's commands.

use crate::manual::{blocks, page};
use crate::support::{Broker, Finished, Running, TempDir, enroute, run, until};
use serde_json::Value;
use std::process::Command;

/// A directory for a network's key and its brokers' data directories.
struct ClosedNetwork(TempDir);

impl ClosedNetwork {
    /// Returns a shell command that runs `line` in the test's directory.
    fn shell(&self, line: &str) -> Command {
        let program = enroute(&[]).get_program().to_str().unwrap().to_owned();
        let mut command = Command::new("sh");
        let line = line.replace("enroute ", &format!("{program} "));
        command.args(["-c", &format!("exec {line}")]).current_dir(self.0.path("."));
        command
    }

    fn run(&self, line: &str) -> Finished {
        Running::of(self.shell(line)).read_all().end()
    }

    fn broker(&self, line: &str) -> Broker {
        Broker::of(Running::of(self.shell(line)).read_all())
    }
}

#[cfg(unix)]
#[test]
fn four_commands_make_a_closed_network_of_three_brokers() {
    let (page, closed) = (page("operations/security.md"), ClosedNetwork(TempDir::new("closed")));
    let lines: Vec<&str> =
        blocks(&page, "sh").into_iter().find(|it| it.contains("network init")).unwrap().lines().collect();
    assert_eq!(lines.len(), 4);
    let made = closed.run(lines[0]);
    assert!(made.stdout.starts_with("network 12D3KooW") && made.stderr.contains("offline"), "{made:?}");
    // The manual's ports may be in use.
    let on_free_port =
        |line: &str| line.replace(":7441 --inv", ":0 --inv").replace(":7442", ":0").replace(":7443", ":0");
    let first = closed.broker(&on_free_port(lines[1]));
    let others = [lines[2], lines[3]].map(|line| {
        let address = first.plain_address().replace("/ip4/127.0.0.1/tcp/", "127.0.0.1:");
        closed.broker(&on_free_port(&line.replace("127.0.0.1:7441", &address)))
    });
    for broker in &others {
        let reached = |status: &Value| {
            let brokers = status["broker"]["brokers"].as_array();
            brokers.map_or(0, |brokers| brokers.iter().filter(|broker| broker["reachable"] == true).count())
        };
        until("three brokers", || broker.status(), |status| reached(status) == 3);
    }
    let mut subscriber = others[0].subscriber(&["n = 1", "--count", "1"]);

    let mut stranger = Broker::start(&["--peer", first.plain_address()]).running;
    let refused = stranger.wait_for_message("has no invitation");
    assert!(refused.contains("enroute invite --peer") && refused.contains("--invitation"), "{refused}");
    others[1].run(&["pub"], "{\"n\":1}").succeeds();
    assert_eq!(subscriber.line(), "{\"n\":1}");

    let peer = others[1].address.rsplit('/').next().unwrap();
    let revoked = closed.run(&format!("enroute network revoke --peer {peer}"));
    others[0].run(&["pub"], &revoked.stdout).succeeds();
    let [mut second, mut third] = others.map(|broker| broker.running);
    second.wait_for_message("has revoked");
    third.wait_for_message("is revoked");
}

#[test]
fn revoked_client_is_disconnected() {
    let closed = ClosedNetwork(TempDir::new("revoked"));
    closed.run("enroute network init");
    let broker =
        closed.broker("enroute run --data-dir a --listen 127.0.0.1:0 --invitation \"$(enroute invite --data-dir a)\"");
    let invitation = closed.run("enroute invite --role client --data-dir c").stdout;
    let peer = closed.run("enroute key --data-dir c --json").json();
    let directory = closed.0.path("c");
    let identity = ["--identity", &directory, "--invitation", invitation.trim()];
    let mut subscriber = broker.subscriber(&[&["n = 1"], &identity[..]].concat());
    let revoked = closed.run(&format!("enroute network revoke --peer {}", peer["peer"].as_str().unwrap()));
    broker.run(&["pub"], &revoked.stdout).succeeds();
    subscriber.wait_for_message("is revoked");
    let mut without = Running::start(&["sub", "--broker", &broker.address, "n = 1", "--identity", &directory]);
    without.wait_for_message("is revoked");
}

#[test]
fn an_invitation_is_for_one_broker_and_one_network() {
    let closed = ClosedNetwork(TempDir::new("invited"));
    assert!(closed.run("enroute invite --data-dir a").stderr.contains("enroute network init"));
    closed.run("enroute network init");
    let line = closed.run("enroute invite --data-dir a").stdout;
    run(&["run", "--listen", "127.0.0.1:0", "--invitation", line.trim()], "").fails("enroute invite --peer");
    run(&["run", "--listen", "127.0.0.1:0", "--invitation", &line[..100]], "").fails("incomplete");
}

#[test]
fn invitation_filters_restrict_a_broker() {
    let closed = ClosedNetwork(TempDir::new("bound"));
    closed.run("enroute network init");
    for (options, words) in [
        ("--publish 'site ='", "site ="),
        (&*format!("--publish \"site = '{}'\"", "x".repeat(3_000)), "more than 2048"),
    ] {
        let refused = closed.run(&format!("enroute invite --data-dir a --subscribe FALSE {options}"));
        assert!(refused.code != Some(0) && refused.stderr.contains(words), "{refused:?}");
    }
    let page = page("operations/security.md");
    let line = blocks(&page, "sh").into_iter().find(|it| it.contains("--publish")).expect("the manual shows it").trim();
    let broker =
        closed.broker(&format!("enroute run --data-dir north --listen 127.0.0.1:0 --invitation \"$({line})\""));
    let publish = |event: &str| broker.run(&["pub"], event);
    assert_eq!(publish("{\"site\":\"north\"}").code, Some(0));
    publish("{\"site\":\"south\"}").fails("only what matches: site = 'north'");
    let refused = broker.run(&["sub", "site = 'north'"], "");
    assert!(refused.stderr.contains("kind = 'command' AND site = 'north'"), "{refused:?}");
}

#[cfg(unix)]
#[test]
fn a_rotated_key_gets_a_new_invitation_and_the_old_one_is_revoked() {
    const START: &str = "enroute run --data-dir a --listen 127.0.0.1:0 --invitation \"$(enroute invite --data-dir a)\"";
    let closed = ClosedNetwork(TempDir::new("rotated"));
    let peer = |options: &str| {
        closed.run(&format!("enroute key --json --data-dir a {options}")).json()["peer"].as_str().unwrap().to_owned()
    };
    closed.run("enroute network init");
    assert_eq!(closed.run("enroute key --data-dir a --rotate").code, Some(1), "there is no key yet");
    let (old, new) = (peer(""), peer("--rotate"));
    assert!(old != new && new == peer(""));

    let broker = closed.broker(START);
    assert_eq!(closed.run("enroute key --data-dir a --rotate").code, Some(1), "the broker is running");
    let revocation = closed.run(&format!("enroute network revoke --peer {old}")).stdout;
    broker.run(&["pub"], &revocation).succeeds();
    let list = || {
        let listed = broker.run(&["network", "revocations", "--json"], "").stdout;
        serde_json::from_str::<Value>(&listed).unwrap_or_default()
    };
    until("the revocation", list, |listed| listed["peer"] == old.as_str());
}

#[test]
fn the_check_and_the_start_ask_who_may_connect_and_accept_the_lines_that_they_print() {
    let scratch = TempDir::new("exposed");
    let user = format!("[[gateway.users]]\nname = 'ann'\ntoken = 'sha256:{}'", "0".repeat(64));
    for (more, count) in [("", 1), (user.as_str(), 2)].into_iter().take(if cfg!(feature = "gateway") { 2 } else { 1 }) {
        // WebSocket needs the decision on loopback too.
        let text = format!("listen = 'ws://127.0.0.1:0'\n{more}");
        let file = scratch.write("enroute.toml", &text);
        let refusals = [&["config", "check", &file], &["run", "--config", &file]].map(|command| {
            let stderr = run(command, "").fails("no setting says who may connect").stderr;
            let lines = stderr.lines().skip_while(|line| !line.contains("open_network = "));
            lines.filter(|line| line.contains("  # ")).collect::<Vec<_>>().join("\n")
        });
        assert!(refusals[0] == refusals[1] && refusals[0].lines().count() == count, "{refusals:?}");
        scratch.write("enroute.toml", &format!("{}\n{text}", refusals[0]));
        run(&["config", "check", &file], "").succeeds();
        Broker::of(Running::start(&["run", "--config", &file])).status();
    }
}

#[test]
fn a_closed_directory_answers_for_brokers_and_is_never_told_to_open() {
    let scratch = TempDir::new("exposed-closed");
    let (key, dir) = (scratch.path("network"), scratch.path("data"));
    run(&["network", "init", "--network-key", &key], "").succeeds();
    let invitation = run(&["invite", "--network-key", &key, "--data-dir", &dir], "").succeeds().stdout;
    Broker::start(&["--data-dir", &dir, "--invitation", invitation.trim()]).running.kill();

    let file = scratch.write("enroute.toml", &format!("listen = 'ws://127.0.0.1:0'\ndata_dir = '{dir}'"));
    for command in [&["config", "check", &file], &["run", "--config", &file]] {
        let stderr = run(command, "").fails("require_client_invitation = true").stderr;
        assert!(!stderr.to_lowercase().replace('-', "_").contains("open_network"), "{stderr}");
    }
    // From another directory, the check cannot know that the broker is closed.
    let relative = scratch.write("relative.toml", "listen = 'ws://127.0.0.1:0'\ndata_dir = 'data'");
    let warnings = run(&["config", "check", &relative], "").succeeds().stderr;
    assert!(warnings.contains("who may connect") && !warnings.contains("open_network"), "{warnings}");

    Broker::of(Running::start(&["run", "--config", &file, "--require-client-invitation"])).running.kill();
    run(&["config", "check", &file], "").succeeds();
    Broker::of(Running::start(&["run", "--config", &file])).run(&["status"], "").fails("requires an invitation");
}

#[test]
fn renewing_keeps_the_latest_rights_and_skips_revoked_peers() {
    let closed = ClosedNetwork(TempDir::new("renewed"));
    closed.run("enroute network init");
    assert!(closed.run("enroute network renew").stderr.contains("lists no invitation"));
    closed.run("enroute invite --data-dir van --role leaf");
    let van =
        closed.run("enroute invite --data-dir van --days 30 --team sites --publish 'n > 0' --subscribe '*'").stdout;
    closed.run("enroute invite --data-dir van --role client");
    let decode = |line: &str| enroute_node::read_invitation(line.split(' ').next().unwrap()).unwrap().0;
    let (van, stolen) = (decode(&van), decode(&closed.run("enroute invite --data-dir stolen").stdout));
    closed.run(&format!("enroute network revoke --peer {}", stolen.peer));
    for (option, days) in [("", 30), ("--days 60", 60), ("", 60)] {
        let renewed = closed.run(&format!("enroute network renew {option}"));
        assert!(renewed.stderr.contains(&format!("skipping {}, which is revoked", stolen.peer)), "{renewed:?}");
        let mut renewals: Vec<_> = renewed.stdout.lines().map(decode).collect();
        assert_eq!(renewals.pop().map(|it| it.role), Some(enroute_node::Invited::Client));
        let since = renewals[0].since.max(van.since + 1);
        assert_eq!(renewals, [enroute_node::Invitation { since, until: since + days * 86_400, ..van.clone() }]);
    }
    assert!(closed.run("enroute network renew unknown").stderr.contains("has the name 'unknown'"));
    std::fs::write(closed.0.path("enroute-network/revocations"), "eyJuZXR3").unwrap();
    let damaged = closed.run("enroute network renew");
    assert!(damaged.stdout.is_empty() && damaged.stderr.contains("is not a valid revocation"), "{damaged:?}");
}

#[test]
fn a_second_invitation_starts_from_the_recorded_one_and_is_later() {
    let closed = ClosedNetwork(TempDir::new("reinvited"));
    closed.run("enroute network init");
    let command = "enroute invite --data-dir van --role leaf --team sites --days 30 --publish 'n = 1'";
    let refused = closed.run(command);
    assert!(refused.code == Some(2) && refused.stdout.is_empty(), "{refused:?}");
    let decode = |invited: &Finished| enroute_node::read_invitation(&invited.stdout).unwrap().0;
    let first = decode(&closed.run(&format!("{command} --subscribe 'n = 2'")));
    let invited = closed.run("enroute invite --data-dir van --subscribe 'n = 3'");
    let second = decode(&invited);
    assert!(second.since > first.since, "a hub would not take it for a renewal");
    assert_eq!(second.publish, first.publish);
    let terms = "for 30 days: role leaf, team sites\n  publish:   n = 1\n  subscribe: n = 3\n";
    assert_eq!(invited.stderr, format!("invited {} {terms}", first.peer));
}

#[test]
fn a_hub_warns_of_teams_and_rates_that_do_not_apply_to_its_leaves() {
    let closed = ClosedNetwork(TempDir::new("ineffective"));
    closed.run("enroute network init");
    let rule = |name, who| format!("[[access.rule]]\nname = '{name}'\nwho = ['{who}']\npublish = 'TRUE'\n");
    let rules = rule("sites", "team:sites") + &rule("others", "*") + "limits = { events_per_second = 5 }";
    std::fs::write(closed.0.path("hub.toml"), rules).unwrap();
    let start = |options: &str, invited: &str| {
        closed
            .broker(&format!("enroute run --listen 127.0.0.1:0 {options} --invitation \"$(enroute invite {invited})\""))
    };
    let mut hub = start("--data-dir hub --config hub.toml", "--data-dir hub");
    let _van = start(&format!("--data-dir van --leaf {}", hub.address), "--data-dir van --role leaf --team sites");
    hub.running.wait_for_message("the team in the access rule 'sites' has no effect on leaf brokers");
    hub.running.wait_for_message("events_per_second in the access rule 'others' has no effect on leaf brokers");
}
