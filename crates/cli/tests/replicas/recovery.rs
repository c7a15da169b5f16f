//! Sets that lose entries, or run out of space.

use crate::set::{Set, eventually};
use crate::support::{lines, run};
use serde_json::Value;
use std::fs;
use std::process::Command;

fn publish(set: &Set, producer: &str, events: String) {
    set.run_until_success(&["pub", "--durable", "--producer-id", producer], &events);
}

/// Returns a running set whose subscription `orders` has a backlog of ten events.
fn with_backlog(mut set: Set) -> Set {
    set.create(&[]);
    set.start_all();
    set.run_until_success(&["durable", "create", "orders", "n > 0"], "");
    publish(&set, "first", lines(1..=10));
    set
}

fn backlog(set: &Set) -> String {
    set.run_until_success(&["durable", "peek", "orders", "--count", "100"], "").stdout
}

fn gaps(set: &Set) -> u64 {
    let shown = set.run_until_success(&["durable", "show", "orders", "--json"], "").stdout;
    serde_json::from_str::<Value>(&shown).unwrap()["gaps"].as_u64().expect(&shown)
}

#[test]
fn events_that_a_rolled_back_replica_has_forgotten_are_a_gap() {
    let mut set = with_backlog(Set::prepare("rollback"));
    let snapshot = set.scratch.path("snapshot");
    set.take(2).kill();
    set.take(1).kill();
    assert!(Command::new("cp").args(["-R", &set.data_dir(1), &snapshot]).status().unwrap().success());
    set.start_replica(1);
    publish(&set, "lost", lines(11..=20));
    let applied = |index| set.status(index).and_then(|status| status["applied"].as_u64());
    let committed = applied(0).max(applied(1));
    eventually("a later entry", || (applied(0) > committed).then_some(()).ok_or(()));
    set.take(0).kill();
    set.take(1).kill();
    fs::remove_dir_all(set.data_dir(1)).and_then(|()| fs::rename(snapshot, set.data_dir(1))).unwrap();

    set.start_replica(1);
    set.start_replica(2);
    publish(&set, "last", lines(21..=30));
    set.start_all();
    set.kill_leader();
    assert_eq!((backlog(&set), gaps(&set)), (lines((1..=10).chain(21..=30)), 1));
}

#[test]
fn a_new_set_reports_the_gap_of_a_detached_survivor_once() {
    let mut set = with_backlog(Set::prepare("survivor"));
    set.take(2).kill();
    publish(&set, "second", lines(11..=20));
    set.take(0).kill();
    set.start_replica(2);
    publish(&set, "lost", lines(21..=30));
    for index in [1, 2] {
        set.take(index).kill();
        fs::remove_dir_all(set.data_dir(index)).unwrap();
    }
    assert!(run(&["replicas", "detach", &set.data_dir(0)], "").succeeds().stderr.contains("gap"));

    set.create(&["--from", &set.data_dir(0)]);
    set.start_all();
    publish(&set, "last", lines(31..=40));
    set.kill_leader();
    assert_eq!((backlog(&set), gaps(&set)), (lines((1..=20).chain(31..=40)), 1));
}

#[cfg(target_os = "linux")]
#[test]
fn equal_disks_refuse_events_before_they_are_full() {
    let set = Set::prepare("space");
    let volumes: Option<Vec<_>> = (0..3).map(|_| crate::support::Volume::mount(&set.scratch, "48m")).collect();
    let Some(volumes) = volumes else { return };
    for (index, volume) in volumes.iter().enumerate() {
        std::os::unix::fs::symlink(&volume.path, set.data_dir(index)).unwrap();
    }
    let mut set = with_backlog(set);
    let noise = format!("{{\"noise\":\"{}\"}}\n", "x".repeat(50_000)).repeat(80);
    eventually("a refusal", || {
        let messages = set.run(0, &["pub", "--durable"], &noise).stderr;
        if messages.contains("nearly full") { Ok(()) } else { Err(messages) }
    });
    set.kill_leader();
    assert_eq!(backlog(&set), lines(1..=10));

    set.start_all();
    set.options = vec!["--config".into(), set.scratch.write("short.toml", "retention_age = '1s'")];
    for index in 0..3 {
        set.take(index).kill();
    }
    set.start_all();
    publish(&set, "last", noise.repeat(2));
}
