//! Damage that only the state file reveals, and repairs.

use crate::support::{at, open, positions, store};
use enroute_log::{Error, Log, LogFiles, Report, Settings};
use enroute_testkit::{Random, TempDir};
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

const SETTINGS: Settings = Settings { segment_bytes: 4_096 };

/// Entries 1 to 80 in four segments, five to a commit. Each checkpoint is the number of the entry before it.
struct Example {
    dir: TempDir,
    files: LogFiles,
}

impl Example {
    fn new() -> Example {
        let dir = TempDir::new("log");
        let files = LogFiles::new(dir.join("log"), dir.join("state"));
        let (mut log, ..) = files.open(SETTINGS).unwrap();
        for first in (1..80).step_by(5) {
            if first % 20 == 1 && first > 1 {
                log.begin_segment((first - 1).to_string().as_bytes()).unwrap();
            }
            store(&mut log, 1, first..first + 5);
        }
        Example { dir, files }
    }

    fn segment(&self, number: u64) -> PathBuf {
        self.dir.join(format!("log/{number:08}.log"))
    }

    fn change(&self, number: u64, change: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = fs::read(self.segment(number)).unwrap();
        change(&mut bytes);
        fs::write(self.segment(number), bytes).unwrap();
    }

    fn open(&self) -> Log {
        self.files.open(SETTINGS).unwrap().0
    }

    /// Repairs the log, and verifies that each entry is readable or reported, and that recovery sees what is claimed.
    fn repair(&self) -> (Report, Vec<u64>) {
        let checked = self.files.check().unwrap();
        let report = self.files.repair(&self.dir.join("originals")).unwrap();
        assert_eq!(checked, report);
        assert_eq!(self.files.check().unwrap().damage, []);
        let (mut log, recovered, _) = self.files.open(SETTINGS).unwrap();
        let (found, error) = positions(&log);
        assert!(error.is_none(), "{error:?}");
        assert_eq!(found.len() as u64, report.entries);
        for position in (1..=80).map(|number| at(1, number)) {
            let mut losses = report.losses.iter();
            let is_reported = losses.any(|loss| loss.after < position && loss.until.is_none_or(|end| position <= end));
            assert_ne!(found.contains(&position), is_reported, "{position:?}: {report:?}");
        }
        if !report.is_recovery_incomplete {
            let checkpoint: usize = String::from_utf8(recovered.checkpoint).unwrap().parse().unwrap_or(0);
            assert_eq!(checkpoint + recovered.after_checkpoint.count(), 80, "{report:?}");
        }
        store(&mut log, 2, 1..2);
        drop(log);
        assert_eq!(self.open().newest(), at(2, 1));
        (report, found.iter().map(|position| position.number).collect())
    }

    fn assert_refused(&self) {
        assert!(matches!(self.files.open(SETTINGS), Err(Error::Damaged { .. })));
    }
}

#[test]
fn any_missing_segment_is_refused_and_only_its_entries_are_lost() {
    for number in 1..=4 {
        let example = Example::new();
        fs::remove_file(example.segment(number)).unwrap();
        example.assert_refused();
        let (report, found) = example.repair();
        assert_eq!(found, (1..=80u64).filter(|entry| entry.div_ceil(20) != number).collect::<Vec<_>>());
        assert_eq!((report.uses_earlier_checkpoint, report.is_recovery_incomplete), (number == 4, number == 4));
    }
}

#[test]
fn a_deleted_directory_is_refused_until_it_is_repaired() {
    let example = Example::new();
    fs::remove_dir_all(example.dir.join("log")).unwrap();
    example.assert_refused();
    example.assert_refused();
    assert!(example.repair().1.is_empty());
}

#[test]
fn any_truncated_segment_is_refused_and_its_original_is_kept() {
    for (number, length) in (1..=4).flat_map(|number| [0, 30, 69, 800].map(|length| (number, length))) {
        let example = Example::new();
        example.change(number, |bytes| bytes.truncate(length));
        example.assert_refused();
        assert!(example.repair().1.len() >= 60);
        assert_eq!(fs::read(example.dir.join(format!("originals/{number:08}.log"))).unwrap().len(), length);
    }
}

#[test]
fn a_flipped_bit_costs_at_most_one_commit() {
    for seed in 0..60 {
        let (example, mut random) = (Example::new(), Random(seed));
        example.change(1 + seed % 4, |bytes| {
            let used = bytes.iter().rposition(|byte| *byte != 0).unwrap() as u64;
            bytes[random.below(if seed < 16 { 68 } else { used }) as usize] ^= 1 << random.below(8);
        });
        let (report, found) = example.repair();
        assert!(!report.damage.is_empty() && found.len() >= if seed < 16 { 80 } else { 75 }, "seed {seed}: {report:?}");
    }
}

#[test]
fn a_lost_checkpoint_is_replaced_by_the_one_before_it() {
    let example = Example::new();
    example.change(4, |bytes| bytes[68] ^= 1);
    example.assert_refused();
    let (report, found) = example.repair();
    assert!(report.uses_earlier_checkpoint && !report.is_recovery_incomplete && found.len() == 80);
}

#[test]
fn a_write_torn_before_it_was_acknowledged_is_reported_but_is_not_damage() {
    let example = Example::new();
    let state = fs::read(example.dir.join("state")).unwrap();
    store(&mut example.open(), 1, 81..86);
    fs::write(example.dir.join("state"), state).unwrap();
    example.change(4, |bytes| *bytes.iter_mut().rfind(|byte| **byte != 0).unwrap() = 0);
    let report = example.files.check().unwrap();
    assert!(report.is_torn && report.damage.is_empty(), "{report:?}");
    let (log, _, opening) = example.files.open(SETTINGS).unwrap();
    assert!(opening.was_torn && log.newest() == at(1, 80));
}

#[test]
fn retention_is_not_damage_even_if_a_release_without_state_files_applied_it() {
    let example = Example::new();
    example.open().delete_before(at(1, 21)).unwrap();
    assert_eq!(example.open().oldest(), at(1, 20));
    let mut log = open(&example.dir.join("log"), 4_096).unwrap();
    store(&mut log, 2, 1..2);
    log.begin_segment(b"81").unwrap();
    log.delete_before(at(1, 61)).unwrap();
    drop(log);
    assert_eq!(example.files.check().unwrap().damage, []);
    assert_eq!(example.open().oldest(), at(1, 60));
}

#[test]
fn a_log_without_a_state_file_is_refused_if_it_ends_within_a_write() {
    let example = Example::new();
    fs::remove_file(example.dir.join("state")).unwrap();
    example.change(4, |bytes| bytes.truncate(801));
    example.assert_refused();
    example.repair();
}

#[test]
fn time_and_downtime_survive_runs_without_commits() {
    let (example, second) = (Example::new(), Duration::from_secs(1));
    let mut log = example.open();
    log.set_downtime(7 * second);
    log.close(5_000, 3 * second).unwrap();
    assert!(example.files.check().unwrap().was_closed);
    let (mut log, recovered, opening) = example.files.open(SETTINGS).unwrap();
    assert_eq!((recovered.clock, recovered.running, opening.downtime), (5_000, 3 * second, 7 * second));
    store(&mut log, 2, 1..2);
    log.record_time(9_000, 4 * second).unwrap();
    drop(log);
    assert!(!example.files.check().unwrap().was_closed);
    let (_, recovered, opening) = example.files.open(SETTINGS).unwrap();
    assert_eq!((recovered.clock, recovered.running, opening.downtime), (9_000, 4 * second, Duration::ZERO));
}

#[test]
fn batches_of_one_commit_keep_their_times_and_are_lost_one_by_one() {
    let dir = TempDir::new("log");
    let files = LogFiles::new(dir.join("log"), dir.join("log.state"));
    let (mut log, ..) = files.open(Settings { segment_bytes: 4_096 }).unwrap();
    for number in 1..=3 {
        log.append(at(1, number), b"entry").unwrap();
        log.end_batch(100 + number, Duration::from_secs(number));
    }
    log.commit(0, Duration::ZERO).unwrap();
    let found = log.read(enroute_log::After::Ran(Duration::from_secs(2)), usize::MAX).unwrap();
    assert_eq!(found.entries.iter().map(|entry| entry.clock).collect::<Vec<_>>(), [102, 103]);

    let (extent, path) = (log.last_extent(), files.segment_path(1));
    log.reader().verify(&extent).unwrap();
    let mut bytes = std::fs::read(&path).unwrap();
    // The first byte of the first write, after the segment's header.
    bytes[68] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    assert!(log.reader().verify(&extent).is_err());
    let losses = files.check().unwrap().losses;
    assert_eq!(losses.iter().map(|loss| loss.until).collect::<Vec<_>>(), [Some(at(1, 1))]);
}
