//! The data directories of the first releases open. The files in `testdata/promised` must never change.

use crate::support::{Broker, TempDir, run, until};
use std::fs;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/promised");
/// The peer id of the recorded data directory.
const PEER: &str = "12D3KooWLkNS2pbcDJtRNVk6WzpUUqpNk8bb5bdZuo9hAjJhYRbU";

#[test]
fn old_data_directory_keeps_its_identity_and_members() {
    let scratch = TempDir::new("data-directory");
    let data = scratch.path("data");
    fs::create_dir(&data).unwrap();
    for name in ["identity.key", "incarnation"] {
        fs::copy(format!("{FOLDER}/data/{name}"), format!("{data}/{name}")).unwrap();
    }
    let member = Broker::start(&[]);
    fs::write(format!("{data}/members"), format!("{}\n", member.address)).unwrap();
    let key = run(&["key", "--data-dir", &data], "");
    assert!(key.stdout.contains(PEER), "{} {}", key.stdout, key.stderr);
    let broker = Broker::start(&["--data-dir", &data]);
    assert!(broker.address.ends_with(PEER), "{}", broker.address);
    let links = || member.status()["broker"]["links"].clone();
    until("a link to the member", links, |links| links[0]["neighbour"] == broker.id.as_str());
    let incarnation =
        |folder: &str| -> u64 { fs::read_to_string(format!("{folder}/incarnation")).unwrap().trim().parse().unwrap() };
    assert!(incarnation(&data) > incarnation(&format!("{FOLDER}/data")));
}

/// The log has five orders from an idempotent producer, and a durable subscription that has acknowledged two.
#[test]
fn old_log_keeps_its_contents() {
    let scratch = TempDir::new("log");
    let data = scratch.path("data");
    fs::create_dir_all(format!("{data}/log")).unwrap();
    for name in ["data/identity.key", "data/incarnation", "log/00000001.log"] {
        fs::copy(format!("{FOLDER}/{name}"), format!("{data}/{}", name.trim_start_matches("data/"))).unwrap();
    }
    let broker = Broker::start(&["--data-dir", &data]);
    let orders: String = (1..=7).map(|n| format!("{{\"kind\":\"order\",\"n\":{n}}}\n")).collect();
    let published = broker.run(&["pub", "--durable", "--producer-id", "import"], &orders);
    assert!(published.stderr.contains("published 2 events"), "{}", published.stderr);
    let rest = broker.subscriber(&["--durable", "orders", "kind = 'order'", "--count", "5"]).end();
    assert_eq!(rest.stdout.lines().collect::<Vec<_>>(), orders.lines().skip(2).collect::<Vec<_>>());
}
