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
