//! Copies of a log that changes while it is read.

use super::{Fixture, append, commit, numbers};
use crate::{Log, LogFiles, Settings};

const SETTINGS: Settings = Settings { segment_bytes: 4_096 };

/// Adds a segment of one entry, and deletes all but the newest three.
fn turn(log: &mut Log) {
    let number = log.newest().number + 1;
    append(log, number).unwrap();
    commit(log).unwrap();
    log.begin_segment(b"checkpoint").unwrap();
    while log.newest().number - log.oldest().number > 3 {
        log.delete_before(log.oldest_segment().unwrap().before).unwrap();
    }
}

#[test]
fn a_copy_is_consistent_whenever_segments_are_deleted_and_reused() {
    for (moment, turns) in (0..4).flat_map(|moment| (0..6).map(move |turns| (moment, turns))) {
        let fixture = Fixture::new(&format!("copy-{moment}-{turns}"));
        let dir = &fixture.faults.dir;
        let [original, copy] = ["a", "b"].map(|name| LogFiles::new(dir.join(name), dir.join(format!("{name}.state"))));
        let (mut log, ..) = original.open(SETTINGS).unwrap();
        for _ in 0..5 {
            turn(&mut log);
        }
        let mut reads = 0;
        let mut interfere = |_| {
            if reads == moment {
                for _ in 0..turns {
                    turn(&mut log);
                }
            }
            reads += 1;
        };
        let report = original.copy_with(&copy, &mut interfere).unwrap();
        assert_eq!(report.damage, [], "{turns} turns after read {moment}");
        let (copy, ..) = copy.open(SETTINGS).unwrap();
        assert!(copy.newest().number >= 5 && copy.oldest() <= log.oldest(), "{turns} turns after read {moment}");
        let misses_deleted = copy.oldest().number > 2;
        assert!(!misses_deleted || copy.newest() == log.newest(), "{turns} turns after read {moment}");
        assert_eq!(numbers(&copy), (copy.oldest().number + 1..=copy.newest().number).collect::<Vec<_>>());
    }
}
