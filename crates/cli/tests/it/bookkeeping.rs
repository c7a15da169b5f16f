//! A broker that stores no data of clients needs neither disk space nor a writable disk.

use crate::support::{Broker, TempDir, Volume, lines, run, until};
use std::fs;

fn segment_bytes(data: &str) -> Option<u64> {
    fs::metadata(format!("{data}/log/00000001.log")).ok().map(|file| file.len())
}

fn attach_leaf(hub: &Broker, more: &[&str]) -> Broker {
    let leaf = Broker::start(&[&["--leaf", &hub.address], more].concat());
    let mut subscriber = hub.subscriber(&["n > 0", "--count", "1"]);
    let has_received = || {
        leaf.run(&["pub"], lines([1])).succeeds();
        subscriber.has_exited()
    };
    until("an event of the leaf", has_received, |it| *it);
    leaf
}

#[test]
fn only_the_data_of_clients_reserves_a_segment() {
    let scratch = TempDir::new("bookkeeping");
    let data = scratch.path("hub");
    let hub = Broker::start(&["--data-dir", &data]);
    let _transient = attach_leaf(&hub, &[]);
    hub.running.interrupt();
    hub.running.end().succeeds();
    assert_eq!(segment_bytes(&data), None);

    let hub = Broker::start(&["--data-dir", &data]);
    let _stored = attach_leaf(&hub, &["--data-dir", &scratch.path("leaf")]);
    until("the roster", || segment_bytes(&data), Option::is_some);
    hub.run(&["pub", "--reliable"], lines([1])).succeeds();
    assert!(segment_bytes(&data) < Some(64 << 10));
    hub.run(&["pub", "--durable"], lines([1])).succeeds();
    assert_eq!(segment_bytes(&data), Some(64 << 20));
}

#[test]
fn a_read_only_disk_stops_only_a_broker_with_data_of_clients() {
    let scratch = TempDir::new("read-only");
    let Some(mut volume) = Volume::mount(&scratch, "6m") else { return };
    let [empty, marked, stored] = ["empty", "marked", "stored"].map(|name| format!("{}/{name}", volume.path));
    for (data, command) in [(&empty, &["pub"][..]), (&marked, &["pub", "--reliable"]), (&stored, &["pub", "--durable"])]
    {
        let broker = Broker::start(&["--data-dir", data]);
        broker.run(command, lines([1])).succeeds();
        broker.running.interrupt();
        broker.running.end().succeeds();
    }
    volume.make_read_only();
    assert!(segment_bytes(&empty).is_none() && segment_bytes(&marked).is_some());
    for data in [&empty, &marked] {
        let hub = Broker::start(&["--data-dir", data]);
        let _leaf = attach_leaf(&hub, &["--data-dir", &scratch.path("leaf")]);
        hub.run(&["pub", "--reliable"], lines([1])).succeeds();
        assert!(!hub.status().to_string().contains("Read-only"));
        hub.run(&["pub", "--durable"], lines([1])).fails("Read-only");
    }
    run(&["run", "--listen", "127.0.0.1:0", "--data-dir", &stored], "").fails("Read-only");
}
