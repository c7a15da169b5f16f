//! Retention of a set whose leader fails.

use crate::set::{Set, eventually};
use crate::support::lines;
use std::collections::BTreeSet;
use std::path::Path;

fn segments(set: &Set, index: usize) -> BTreeSet<String> {
    let files = Path::new(&set.data_dir(index)).join("replica/state/log").read_dir().into_iter().flatten().flatten();
    files.filter_map(|file| file.file_name().into_string().ok()).filter(|name| name.ends_with(".log")).collect()
}

#[test]
fn a_successor_deletes_expired_events_on_all_replicas() {
    let mut set = Set::prepare("retention");
    set.options = vec!["--config".into(), set.scratch.write("enroute.toml", "retention_age = '2s'")];
    set.create(&[]);
    set.start_all();
    set.run_until_success(&["pub", "--durable", "--producer-id", "import"], &lines(1..=10));
    set.kill_leader();
    set.start_all();
    eventually("equal logs without their first segment", || {
        let all = [0, 1, 2].map(|index| segments(&set, index));
        let is_trimmed = all[0].first().is_some_and(|first| first != "00000001.log");
        if is_trimmed && all.iter().all(|it| *it == all[0]) { Ok(()) } else { Err(all) }
    });
}

#[test]
fn a_backlog_outlives_its_segments_and_the_leaders_that_carry_it() {
    let mut set = Set::prepare("carrying");
    set.options = vec!["--config".into(), set.scratch.write("enroute.toml", "history_age = '1s'")];
    set.create(&[]);
    set.start_all();
    set.run_until_success(&["durable", "create", "orders", "n > 0"], "");
    set.run_until_success(&["pub", "--durable", "--producer-id", "import"], &lines(1..=10));
    for _ in 0..2 {
        set.start_all();
        set.kill_leader();
        // The successor turns the whole log while one replica is down.
        let leader = set.wait_until_healthy();
        let newest = eventually("a segment", || segments(&set, leader).pop_last().ok_or("none"));
        eventually("the deletion of that segment", || {
            let left = segments(&set, leader);
            if left.first().is_some_and(|first| *first > newest) { Ok(()) } else { Err(left) }
        });
    }
    let consumed = set.run_until_success(&["sub", "--durable", "orders", "--count", "10"], "");
    assert_eq!(consumed.stdout, lines(1..=10));
}
