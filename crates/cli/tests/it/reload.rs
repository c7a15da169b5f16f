//! A reload applies what it can, and fails for the rest.

use crate::support::{Broker, Running, TempDir, until};

const RULE: &str = "[[access.rule]]\nname = 'all'\nwho = ['*']\nadmin = true";

fn problems(broker: &Broker) -> Vec<String> {
    let status = broker.status();
    let problems = status["health"]["problems"].as_array().unwrap();
    problems.iter().map(|problem| problem["kind"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn a_setting_that_needs_a_restart_fails_each_reload_until_it_is_restored() {
    let scratch = TempDir::new("restart-needed");
    let file = scratch.write("enroute.toml", RULE);
    let broker = Broker::start(&["--config", &file, "--name", "option"]);
    broker.run(&["pub"], "{}").fails("publish nothing");

    let allow = "allow = ['12D3KooWQYhTNQdmr3ArTeUHRYzFg94BKyTkoWBDWez9kSCVe2Xo']";
    scratch.write("enroute.toml", &format!("{allow}\n{RULE}\npublish = 'TRUE'"));
    for _ in 0..2 {
        let failed = broker.run(&["access", "reload"], "").fails("only after a restart: allow");
        assert!(!failed.stderr.contains("keeps"), "{}", failed.stderr);
        assert_eq!(problems(&broker), ["restart_needed"]);
    }
    broker.run(&["pub"], "{}").succeeds();

    scratch.write("enroute.toml", &format!("name = 'overridden by the option'\n{RULE}"));
    broker.run(&["access", "reload"], "").succeeds();
    assert_eq!(problems(&broker), [""; 0]);
}

#[cfg(feature = "gateway")]
#[test]
fn the_first_gateway_user_of_an_open_broker_needs_the_second_line() {
    let scratch = TempDir::new("first-user");
    let open = "listen = 'ws://127.0.0.1:0'\nopen_network = true\n";
    let broker = Broker::of(Running::start(&["run", "--config", &scratch.write("enroute.toml", open)]));
    let user = crate::support::run(&["token", "ann"], "").succeeds().stdout;
    scratch.write("enroute.toml", &format!("{open}{user}"));
    broker.run(&["access", "reload"], "").fails("require_client_invitation = false");
    scratch.write("enroute.toml", &format!("{open}require_client_invitation = false\n{user}"));
    broker.run(&["access", "reload"], "").succeeds();
}

#[test]
fn excluding_a_broker_that_only_peers_has_admitted_needs_a_restart() {
    let scratch = TempDir::new("unlisted");
    let other = Broker::start(&[]);
    let write = |peers: &str| {
        let allow = "allow = ['12D3KooWQYhTNQdmr3ArTeUHRYzFg94BKyTkoWBDWez9kSCVe2Xo']";
        scratch.write("enroute.toml", &format!("listen = '127.0.0.1:0'\n{allow}\npeers = [{peers}]"))
    };
    let listed = format!("'{}'", other.address);
    let broker = Broker::of(Running::start(&["run", "--config", &write(&listed)]));
    let reachable = || {
        let status = broker.status();
        status["broker"]["brokers"].as_array().unwrap().iter().filter(|it| it["reachable"] == true).count()
    };
    until("the link", reachable, |count| *count == 2);
    write("");
    broker.run(&["access", "reload"], "").fails("only after a restart: peers");
    assert_eq!(problems(&broker), ["restart_needed"]);
    write(&listed);
    broker.run(&["access", "reload"], "").succeeds();
}
