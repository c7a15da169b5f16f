//! Reads that skip blocks, compared with plain reads. The summary of a block is the first byte of each of its entries.

use crate::support::at;
use bytes::Bytes;
use enroute_log::{After, Entry, Error, Log, LogFiles, Position, Selector, Settings, Summariser, SummarySettings};
use enroute_testkit::{Random, TempDir, seed};
use std::cell::Cell;
use std::fs::{self, File};
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

struct FirstBytes(Vec<u8>);

impl Summariser for FirstBytes {
    fn add(&mut self, entry: &Bytes) {
        self.0.push(entry[0]);
    }

    fn finish(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.0)
    }
}

/// Selects the entries with one first byte, and counts those that it is shown.
struct StartsWith(u8, Cell<usize>);

impl Selector for StartsWith {
    fn may_select(&self, summary: &[u8]) -> bool {
        summary.contains(&self.0)
    }

    fn selects(&self, entry: &Bytes) -> bool {
        self.1.set(self.1.get() + 1);
        entry[0] == self.0
    }
}

fn files(dir: &TempDir) -> LogFiles {
    LogFiles::new(dir.join("log"), dir.join("state"))
}

fn open(dir: &TempDir) -> Log {
    let (mut log, ..) = files(dir).open(Settings { segment_bytes: 4_096 }).unwrap();
    let summariser = || Box::new(FirstBytes(Vec::new())) as _;
    log.keep_summaries(SummarySettings { dir: dir.join("summaries"), version: 1, block_bytes: 300, summariser });
    log
}

fn summary_file(dir: &TempDir, number: u64) -> PathBuf {
    dir.join(format!("summaries/{number:08}.summary"))
}

/// Commits one entry for each byte. The running time is the number of the last one.
fn commit(log: &mut Log, first_bytes: impl IntoIterator<Item = u8>) {
    let mut number = log.newest().number;
    for byte in first_bytes {
        number += 1;
        log.append(at(1, number), &[byte; 12]).unwrap();
    }
    log.commit(0, Duration::from_millis(number)).unwrap();
}

/// Three segments of 100 entries, in which entries 100 × n + 91 to 100 × n + 95 start with `rare`.
fn filled(dir: &TempDir, rare: u8) -> Log {
    let mut log = open(dir);
    for index in 0..60 {
        if index > 0 && index % 20 == 0 {
            log.begin_segment(b"").unwrap();
        }
        commit(&mut log, [if index % 20 == 18 { rare } else { 0 }; 5]);
    }
    log
}

#[derive(Debug, Default, PartialEq)]
struct Outcome {
    first: Option<Entry>,
    selected: Vec<Entry>,
    /// The ends of the ranges that were reported as deleted or damaged.
    lost: Vec<Position>,
}

/// Reads to the end of the log as a broker does, with or without skipping.
fn scan(log: &mut Log, mut after: After, max_bytes: usize, byte: u8, selector: Option<&StartsWith>) -> Outcome {
    let mut outcome = Outcome::default();
    loop {
        let found = match selector {
            Some(selector) => log.read_selected(after, max_bytes, selector),
            None => log.read(after, max_bytes),
        };
        match found {
            Ok(found) => {
                outcome.lost.extend(found.lost);
                outcome.first = outcome.first.or(found.entries.first().cloned());
                outcome.selected.extend(found.entries.iter().filter(|entry| entry.bytes[0] == byte).cloned());
                if found.end {
                    return outcome;
                }
                after = After::Position(found.entries.last().unwrap().position);
            }
            Err(Error::Unreadable { upto, .. }) => {
                outcome.lost.push(upto);
                after = After::Position(upto);
            }
            Err(error) => panic!("{error}"),
        }
    }
}

/// Compares both kinds of read over the whole log. Returns the result, and the number of entries that were examined.
fn compare(log: &mut Log, byte: u8) -> (Outcome, usize) {
    let (start, selector) = (After::Position(Position::default()), StartsWith(byte, Cell::new(0)));
    let outcome = scan(log, start, 1 << 20, byte, Some(&selector));
    assert_eq!(outcome, scan(log, start, 1 << 20, byte, None));
    (outcome, selector.1.get())
}

fn rebuild(log: &mut Log) {
    while log.rebuild_summaries() {}
}

/// Overwrites an entry in the middle of a segment.
fn damage(dir: &TempDir, number: u64) {
    let path = dir.join(format!("log/{number:08}.log"));
    let mut bytes = fs::read(&path).unwrap();
    bytes[68 + 8 * 228 + 100] ^= 1;
    fs::write(&path, bytes).unwrap();
    // The clock of a file system may not have advanced since the log's last write.
    File::options().write(true).open(path).unwrap().set_modified(SystemTime::now() + Duration::from_hours(1)).unwrap();
}

#[test]
fn blocks_are_skipped_before_and_after_a_restart() {
    let dir = TempDir::new("log");
    let (outcome, examined) = compare(&mut filled(&dir, 7), 7);
    assert!(outcome.selected.len() == 15 && examined <= 45, "{examined}");
    assert_eq!(compare(&mut open(&dir), 7), (outcome, examined));
}

#[test]
fn missing_damaged_and_foreign_summaries_cost_only_time_and_are_rebuilt() {
    let (dir, other) = (TempDir::new("log"), TempDir::new("log"));
    let expected = compare(&mut filled(&dir, 7), 7);
    drop(filled(&other, 8));
    // The other log has the same positions and times, so only the files' metadata tells the two apart.
    File::options().write(true).open(dir.join("log/00000001.log")).unwrap().set_modified(UNIX_EPOCH).unwrap();
    let own = fs::read(summary_file(&dir, 1)).unwrap();
    let foreign = [summary_file(&other, 1), summary_file(&dir, 2)].map(|path| Some(fs::read(path).unwrap()));
    let changes: [&dyn Fn(Vec<u8>) -> Vec<u8>; 3] = [&|_| Vec::new(), &|bytes| bytes[..200].to_vec(), &|bytes| {
        bytes.iter().map(|byte| if *byte == 7 { 0 } else { *byte }).collect()
    }];
    let check = |replacement: Option<Vec<u8>>| {
        match replacement {
            Some(bytes) => fs::write(summary_file(&dir, 1), bytes).unwrap(),
            None => fs::remove_file(summary_file(&dir, 1)).unwrap(),
        }
        let mut log = open(&dir);
        let (outcome, examined) = compare(&mut log, 7);
        assert!(outcome == expected.0 && examined > 100, "{examined}");
        rebuild(&mut log);
        assert_eq!(compare(&mut log, 7), expected);
    };
    for replacement in foreign.into_iter().chain([Some(own), None]) {
        check(replacement);
    }
    for change in changes {
        check(Some(change(fs::read(summary_file(&dir, 1)).unwrap())));
    }
}

#[test]
fn damage_in_a_block_without_a_match_is_reported_until_it_is_repaired() {
    let dir = TempDir::new("log");
    let mut log = filled(&dir, 7);
    compare(&mut log, 7);
    damage(&dir, 1);
    damage(&dir, 3);
    commit(&mut log, [7; 20]);
    for _ in 0..2 {
        assert_eq!(compare(&mut log, 7).0.lost, [at(1, 45), at(1, 245)]);
        rebuild(&mut log);
    }
    drop(log);
    files(&dir).repair(&dir.join("originals")).unwrap();
    let mut log = open(&dir);
    for _ in 0..2 {
        let (outcome, _) = compare(&mut log, 7);
        assert!(outcome.lost.is_empty() && outcome.selected.len() == 35, "{outcome:?}");
        rebuild(&mut log);
    }
}

#[test]
fn summaries_are_deleted_with_their_segment_even_if_another_release_deleted_it() {
    let dir = TempDir::new("log");
    filled(&dir, 7).delete_before(at(1, 101)).unwrap();
    assert!(!summary_file(&dir, 1).exists() && summary_file(&dir, 2).exists());
    files(&dir).open(Settings::default()).unwrap().0.delete_before(at(1, 201)).unwrap();
    assert_eq!(compare(&mut open(&dir), 7).0.lost, [at(1, 200)]);
    assert!(!summary_file(&dir, 2).exists());
}

#[test]
fn a_directory_that_cannot_be_written_stops_neither_the_log_nor_the_rebuild() {
    let dir = TempDir::new("log");
    fs::write(dir.join("summaries"), "not a directory").unwrap();
    let mut log = filled(&dir, 7);
    assert_eq!(compare(&mut log, 7).0.selected.len(), 15);
    assert!(!log.rebuild_summaries());
    assert!(log.take_summary_error().is_some() && log.take_summary_error().is_none());
}

#[test]
fn reads_that_skip_equal_plain_reads_after_any_history() {
    let (dir, mut random) = (TempDir::new("log"), Random(seed(1)));
    let mut log = open(&dir);
    for _ in 0..300 {
        let newest = log.newest().number;
        match random.below(30) {
            0 => {
                drop(log);
                log = open(&dir);
            }
            1 => log.begin_segment(b"a checkpoint").unwrap(),
            2 => log.delete_before(at(1, random.below(newest / 2 + 1))).unwrap(),
            3 => _ = fs::remove_dir_all(dir.join("summaries")),
            4..8 => _ = log.rebuild_summaries(),
            _ => commit(&mut log, (0..=random.below(8)).map(|_| random.below(40) as u8)),
        }
        let start = random.below(newest + 2);
        let after = *random.pick(&[After::Position(at(1, start)), After::Ran(Duration::from_millis(start))]);
        let (byte, max_bytes) = (random.below(42) as u8, *random.pick(&[0, 200, 1 << 20]));
        let skipping = scan(&mut log, after, max_bytes, byte, Some(&StartsWith(byte, Cell::new(0))));
        assert_eq!(skipping, scan(&mut log, after, 1 << 20, byte, None), "{after:?}, {max_bytes}");
    }
}

#[test]
fn a_reader_on_another_thread_misses_only_what_it_reports_as_deleted() {
    let dir = TempDir::new("log");
    let mut log = open(&dir);
    let reader = log.selective_reader();
    let write = move || {
        for index in 1..=200 {
            commit(&mut log, [0, 0, 0, 0, u8::from(index % 10 == 0)]);
            if index % 20 == 0 {
                log.begin_segment(b"").unwrap();
                log.delete_before(at(1, log.newest().number - 99)).unwrap();
            }
        }
        log
    };
    let (writer, mut after) = (std::thread::spawn(write), Position::default());
    while !writer.is_finished() {
        let found = reader.read(After::Position(after), 1 << 20, Some(&StartsWith(1, Cell::new(0)))).unwrap();
        let (start, last) = (found.lost.unwrap_or(after), found.entries.last().map_or(after, |entry| entry.position));
        let selected = found.entries.iter().filter(|entry| entry.bytes[0] == 1).map(|entry| entry.position.number);
        assert!(selected.eq((start.number + 1..=last.number).filter(|number| number % 50 == 0)), "{found:?}");
        after = if found.end { Position::default() } else { last };
    }
    assert!(!writer.join().unwrap().rebuild_summaries(), "no read has taken a commit for a foreign write");
}
