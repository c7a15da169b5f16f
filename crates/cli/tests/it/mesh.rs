//! Broker processes that form a mesh from the address of one member.

#[cfg(unix)]
use crate::support::lines;
use crate::support::{Broker, TempDir, run, until};
use serde_json::Value;
use std::collections::BTreeSet;

/// The network as each broker reports it.
#[derive(Debug)]
struct View {
    /// Each broker's numbers of synchronized links and of all links.
    links: Vec<[usize; 2]>,
    /// The brokers that each can reach, itself included.
    reached: Vec<BTreeSet<String>>,
}

impl View {
    fn of(brokers: &[&Broker]) -> View {
        let list = |status: &Value, name: &str| status["broker"][name].as_array().cloned().unwrap_or_default();
        let statuses: Vec<Value> = brokers.iter().map(|broker| broker.status()).collect();
        let links = |status: &Value| {
            let links = list(status, "links");
            [links.iter().filter(|link| link["in_sync"] == true).count(), links.len()]
        };
        let reached = |status: &Value| {
            let brokers = list(status, "brokers").into_iter().filter(|broker| broker["reachable"] == true);
            brokers.filter_map(|broker| broker["id"].as_str().map(str::to_owned)).collect()
        };
        View { links: statuses.iter().map(links).collect(), reached: statuses.iter().map(reached).collect() }
    }
}

/// Waits until each broker has 3 to 8 links, and reaches exactly these brokers.
fn wait_for_mesh(what: &str, brokers: &[&Broker]) {
    let all: BTreeSet<String> = brokers.iter().map(|broker| broker.id.clone()).collect();
    until(
        what,
        || View::of(brokers),
        |view| {
            view.links.iter().all(|&[in_sync, links]| in_sync >= 3 && links <= 8)
                && view.reached.iter().all(|it| *it == all)
        },
    );
}

#[test]
fn mesh_forms_from_one_seed_and_survives_its_loss() {
    let scratch = TempDir::new("mesh");
    let data = scratch.path("first");
    let first = Broker::start(&["--data-dir", &data]);
    let others: Vec<Broker> = (0..9).map(|_| Broker::start(&["--peer", first.plain_address()])).collect();
    let others: Vec<&Broker> = others.iter().collect();
    wait_for_mesh("ten brokers", &[&[&first], &others[..]].concat());
    let text: String = others.iter().map(|it| it.run(&["status", "--details"], "").stdout).collect();
    for part in ["configured", "chosen", "inbound", "round trip", "known brokers"] {
        assert!(text.contains(part), "{part}: {text}");
    }

    // The broker has stored its neighbours' addresses.
    let members = || std::fs::read_to_string(scratch.path("first/members")).unwrap_or_default();
    until("neighbours remembered", members, |text| text.lines().count() >= 3);
    first.running.kill();
    wait_for_mesh("nine brokers", &others);

    // It restarts without any configured peer.
    let first = Broker::start(&["--data-dir", &data]);
    wait_for_mesh("ten brokers again", &[&[&first], &others[..]].concat());
    let again = first.status();
    assert_eq!(again["peers"].as_array().map(Vec::len), Some(0), "{again:#}");
    let mut subscriber = others[8].subscriber(&["n = 1", "--count", "1"]);
    first.run(&["pub"], "{\"n\":1}\n{\"n\":2}\n").succeeds();
    assert_eq!(subscriber.line(), "{\"n\":1}");
}

#[test]
fn allow_list_refusal_is_visible_at_both_ends() {
    let scratch = TempDir::new("refused");
    let key = |name: &str| {
        let data = scratch.path(name);
        let shown = run(&["key", "--data-dir", &data], "").stdout;
        let peer = shown.split_whitespace().find(|word| word.starts_with("12D3")).map(str::to_owned);
        (data, peer.unwrap_or_else(|| panic!("no peer id: {shown}")))
    };
    let (friend_data, friend_peer) = key("friend");
    let (stranger_data, stranger_peer) = key("outsider");
    let closed = Broker::start(&["--allow", &friend_peer]);
    let friend = Broker::start(&["--peer", &closed.address, "--data-dir", &friend_data]);
    let mut stranger = Broker::start(&["--peer", &closed.address, "--data-dir", &stranger_data]);
    stranger.running.wait_for_message("not on the allow-list");
    let theirs = stranger.run(&["status"], "").stdout;
    assert!(theirs.contains("peer_unreachable") && theirs.contains("not on the allow-list"), "{theirs}");
    let ours = closed.run(&["status"], "").stdout;
    assert!(ours.contains("refused") && ours.contains(&stranger_peer) && ours.contains("allow-list"), "{ours}");
    let linked = |broker: &Broker| broker.status()["broker"]["links"].as_array().map(Vec::len);
    until("the friend's link", || linked(&friend), |links| *links == Some(1));
    assert_eq!(linked(&stranger), Some(0));
}

/// The regions in a broker's status, each with its numbers of brokers and of standby links.
#[cfg(unix)]
fn regions(broker: &Broker) -> Vec<(String, usize, u64)> {
    let row = |it: &Value| {
        Some((it["name"].as_str()?.into(), it["brokers"].as_array()?.len(), it["standby_links"].as_u64()?))
    };
    broker.status()["extension"]["regions"].as_array().into_iter().flatten().filter_map(row).collect()
}

#[cfg(unix)]
#[test]
fn two_regions_get_a_standby_and_a_broker_leaves_without_a_loss() {
    let first = Broker::start(&["--region", "eu"]);
    let join = |region| Broker::start(&["--region", region, "--peer", first.plain_address()]);
    let (second, third, fourth) = (join("EU"), join("us"), join("us"));
    let is_whole = |it: &Vec<(String, usize, u64)>| matches!(&it[..], [(eu, 2, a), (us, 2, b)] if eu == "eu" && us == "us" && a + b > 0);
    for broker in [&first, &second, &third, &fourth] {
        until("both regions", || regions(broker), is_whole);
    }
    assert!(first.run(&["status"], "").stdout.contains("active link"));
    assert!(first.status()["extension"]["regions"][1]["received_bytes"].as_u64() > Some(0));

    let (mut subscriber, _ended) = (fourth.subscriber(&["n >= 0"]), third.subscriber(&["n >= 0"]));
    second.run(&["pub"], lines([1])).succeeds();
    third.running.interrupt();
    third.running.end().succeeds();
    second.run(&["pub"], lines([2])).succeeds();
    assert_eq!([subscriber.line(), subscriber.line()].map(|line| line + "\n").concat(), lines([1, 2]));
    assert_eq!(second.status()["broker"]["parked_events"], 0);
}

#[cfg(unix)]
#[test]
fn a_reload_changes_the_peers_and_their_costs() {
    let (scratch, [old, new]) = (TempDir::new("peers"), [(); 2].map(|()| Broker::start(&["--no-mesh"])));
    let write = |peer: &Broker, more: &str| {
        scratch.write("enroute.toml", &format!("mesh = false\npeers = ['{}']\n{more}", peer.plain_address()))
    };
    let mut broker = Broker::start(&["--config", &write(&old, "")]);
    let route = |from: &Broker, to: &Broker| {
        let known = from.status()["broker"]["brokers"].as_array().cloned().unwrap_or_default();
        known.iter().find(|it| it["id"] == to.id && it["reachable"] == true).and_then(|it| it["distance"].as_u64())
    };
    until("the first peer", || route(&broker, &old), Option::is_some);

    write(&new, "peer_costs = { 'elsewhere:1' = 5 }");
    broker.running.signal("HUP");
    broker.running.wait_for_message("not among the `peers`");

    write(&new, &format!("peer_costs = {{ '{}' = 7000 }}", new.plain_address()));
    broker.running.signal("HUP");
    until("the second peer", || [route(&broker, &old), route(&new, &broker)], |it| *it == [None, Some(7_000)]);
    assert!(!broker.running.messages_so_far().contains("only after a restart"));
}

#[test]
fn the_error_about_a_home_that_announces_a_wrong_address_names_the_options() {
    let scratch = TempDir::new("wrong-home");
    let seed = Broker::start(&[]);
    let data_dir = scratch.path("home");
    let home = Broker::start(&["--peer", &seed.address, "--announce", seed.plain_address(), "--data-dir", &data_dir]);
    until("a link", || View::of(&[&seed, &home]), |view| view.reached.iter().all(|it| it.len() == 2));
    home.run(&["durable", "create", "orders", "--topic", "shop/+/order"], "").succeeds();
    assert!(home.run(&["durable", "show", "orders"], "").succeeds().stdout.contains("'order'"));
    for command in [&["sub", "--durable", "orders"][..], &["durable", "delete", "orders"]] {
        let failed = seed.run(command, "").fails("another broker answers there");
        assert!(failed.stderr.contains("hint: start the home with --listen"), "{}", failed.stderr);
    }
}
