//! `enroute fleet`, with real stops.

use crate::support::{Broker, TempDir, lines, run, until};
#[cfg(unix)]
use serde_json::Value;

#[cfg(unix)]
#[test]
fn a_leaf_that_has_stopped_is_asleep_until_it_is_retired() {
    let scratch = TempDir::new("fleet");
    let hub = Broker::start(&["--name", "hub", "--data-dir", &scratch.path("hub")]);
    let van = Broker::start(&["--name", "van", "--data-dir", &scratch.path("van"), "--leaf", &hub.address]);
    let listed = || hub.run(&["fleet", "list", "--json"], "").succeeds().json()["brokers"][1].clone();
    let replay = || hub.run(&["sub", "n > 0", "--since", "1h", "--exit-when-caught-up"], "");
    until("the leaf's name", listed, |it| it["name"] == "van");
    van.run(&["pub", "--durable"], lines(1..=2)).succeeds();
    assert_eq!(replay().succeeds().stdout, lines(1..=2));
    hub.run(&["fleet", "retire", "van"], "").fails("is online");
    van.run(&["fleet", "list"], "").fails("only core brokers");

    van.running.interrupt();
    van.running.end().succeeds();
    until("the goodbye", listed, |it| it["state"] == "asleep" && it["is_drained"] == true);
    hub.run(&["fleet", "retire", "van"], "").succeeds();
    assert!(hub.run(&["fleet", "list"], "").succeeds().stdout.contains("retired"));
    replay().succeeds();
}

#[cfg(unix)]
#[test]
fn a_hub_tells_silent_sites_apart_and_remembers_them() {
    let scratch = TempDir::new("standing");
    let key = ["--network-key", &scratch.path("key")];
    let with_key = |arguments: &[&str]| run(&[arguments, &key].concat(), "");
    let start = |name: &str, terms: &[&str], more: &[&str]| {
        let dir = scratch.path(name);
        let invitation = with_key(&[&["invite", "--data-dir", &dir], terms].concat()).succeeds().stdout;
        Broker::start(&[&["--name", name, "--data-dir", &dir, "--invitation", invitation.trim()], more].concat())
    };
    let standings = |hub: &Broker| {
        let listed = hub.run(&["fleet", "list", "--json"], "").succeeds().json();
        let describe =
            |it: &Value| ["name", "state", "standing"].map(|field| it[field].as_str().unwrap_or("-")).join(" ");
        listed["brokers"].as_array().expect("a list").iter().map(describe).collect::<Vec<_>>()
    };
    with_key(&["network", "init"]).succeeds();
    let hub = start("hub", &[], &[]);
    let uplink = ["--leaf", &hub.address];
    let _kiosk = start("kiosk", &["--role", "client"], &uplink);
    let shop =
        start("shop", &["--role", "leaf", "--days", "3", "--publish", "site = 'shop'", "--subscribe", "*"], &uplink);
    let _van = start("van", &["--role", "leaf"], &uplink);
    let mut expected = ["hub online -", "kiosk overdue refused", "shop online expiring", "van online valid"];
    until("all sites", || standings(&hub), |it| *it == expected);
    hub.run(&["status", "--check"], "").fails("degraded");

    with_key(&["network", "revoke", "lorry", "--broker", &hub.address]).fails("lists no such broker");
    let revocation = with_key(&["network", "revoke", "van", "--broker", &hub.address]).succeeds().stdout;
    hub.run(&["pub"], revocation).succeeds();
    shop.running.kill();
    expected[2..].copy_from_slice(&["shop overdue expiring", "van overdue revoked"]);
    until("both sites to leave", || standings(&hub), |it| *it == expected);
    hub.running.interrupt();
    hub.running.end().succeeds();

    let mut hub = start("hub", &[], &[]);
    until("the stored roster", || standings(&hub), |it| *it == expected);
    hub.running.wait_for_message("the invitation of site 'shop' expires within 3 days");
    let (table, peer_id) =
        (hub.run(&["fleet", "list"], "").succeeds().stdout, shop.address.rsplit('/').next().unwrap());
    for text in [peer_id, "publish site = 'shop'; subscribe all", "is invited as a client"] {
        assert!(table.contains(text), "{text}: {table}");
    }
}

#[test]
fn a_recorded_name_is_revoked_without_a_broker_unless_it_is_ambiguous() {
    let scratch = TempDir::new("named");
    let key = ["--network-key", &scratch.path("key")];
    let with_key = |arguments: &[&str]| run(&[arguments, &key].concat(), "");
    with_key(&["network", "init"]).succeeds();
    let [old, new] =
        ["old", "new"].map(|dir| with_key(&["invite", "--data-dir", &scratch.path(dir)]).succeeds().stdout);
    std::fs::write(scratch.path("key/invitations"), format!("{} van 7\r\n{} van 7\r\n", old.trim(), new.trim()))
        .unwrap();
    let peer_id = |line: &str| enroute_node::read_invitation(line).unwrap().0.peer.to_string();
    with_key(&["network", "revoke", "van 7"]).fails("several peers");
    let mut by_id = crate::support::enroute(&["network", "revoke", "--peer", &peer_id(&old)]);
    by_id.args(key).env("ENROUTE_BROKER", "").env("ENROUTE_KEEP_ALIVE", "");
    crate::support::Running::of(by_id).read_all().end().succeeds();
    let event = with_key(&["network", "revoke", "van 7"]).succeeds().json();
    let revocation = enroute_node::read_revocation(event[enroute_node::REVOCATION].as_str().unwrap()).unwrap();
    assert_eq!(revocation.peer, peer_id(&new));
}
