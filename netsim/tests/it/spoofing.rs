//! Spoofed messages have no lasting effect, whichever broker receives them first.

use crate::{filter, finish, network, publish_in_turn, run_clean, settle};
use enroute_netsim::{LinkSettings, Shape};
use std::time::Duration;

/// One day in milliseconds, by which clocks may differ.
const DAY: u64 = 24 * 60 * 60 * 1_000;

#[test]
fn a_forged_incarnation_is_superseded_or_rejected() {
    for (seed, later_ms) in [1, 1_000, DAY / 2, 2 * DAY, u64::MAX].into_iter().enumerate() {
        let seed = seed as u64;
        let mut world = network(Shape::Ring, 5, seed, LinkSettings::default());
        for client in 0..world.client_count() {
            world.subscribe(client, "all", filter("a IS NOT NULL OR b IS NOT NULL"));
        }
        settle(&mut world, seed);
        for link in [0, 2, 4, 1] {
            // The spoofed broker is at one end of some of these links. After repeated forgeries, it waits before it
            // supersedes one.
            world.forge_life(link, 0, later_ms);
            world.run_for(Duration::from_secs(11));
            settle(&mut world, seed);
            publish_in_turn(&mut world, seed, 50);
            settle(&mut world, seed);
        }
        let total = world.total();
        assert!(total.lost() == 0 && total.received > 200, "seed {seed}: {total:?}");
        finish(&mut world, seed);
    }
}

#[test]
fn required_signatures_defeat_spoofing() {
    let lies = |name: &str| format!("[[step]]\ndo = 'lie'\nbroker = 'b02'\nof = '{name}'\n");
    let steps = ["b00", "b01", "b04"].map(|name| format!("{}[[step]]\ndo = 'publish'\ncount = 40\n", lies(name)));
    let text = format!(
        "signed = true\nclients_per_broker = 1\nsubscriptions_per_client = 2\ntopology = {{ shape = 'ring', brokers = 5 }}\n\
         [[step]]\ndo = 'settle'\n{}",
        steps.concat()
    );
    let report = run_clean(&text, 1);
    assert!(report.total.lost() == 0 && report.total.received > 50, "{report}");
}

#[test]
fn other_brokers_enforce_a_restriction() {
    let clients = (0..5).map(|broker| {
        format!("[[client]]\nname = 'c{broker}'\nbroker = 'b0{broker}'\nsubscribe = {{ all = 'TRUE' }}\n")
    });
    let publish = |mode| format!("[[step]]\ndo = 'publish'\ncount = 100\nmode = '{mode}'\n[[step]]\ndo = 'settle'\n");
    // A restarted broker must be given the restrictions again.
    let restart =
        "[[step]]\ndo = 'crash'\nbroker = 'b01'\n[[step]]\ndo = 'restart'\nbroker = 'b01'\n[[step]]\ndo = 'settle'\n";
    let text = format!(
        "topology = {{ shape = 'ring', brokers = 5 }}\n\
         [[bound]]\nbroker = 'b02'\npublish = 'a = 1'\nsubscribe = 'a = 2'\n{}[[step]]\ndo = 'settle'\n{}{restart}{}{}",
        clients.collect::<String>(),
        publish("best-effort"),
        publish("reliable"),
        publish("durable"),
    );
    let report = run_clean(&text, 1);
    assert!(report.total.lost() == 0, "{report}");
    let received: Vec<u64> = report.clients.iter().map(|client| client.verdict.received).collect();
    let honest = received[0];
    assert!(honest > 240 && received[2] > 60 && received[2] < honest / 2, "{received:?}");
    assert!([1, 3, 4].into_iter().all(|client| received[client] == honest), "{received:?}");
}
