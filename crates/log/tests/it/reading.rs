//! Tests of where reads start and end, also while the log grows and shrinks.

use crate::support::{at, entry, open, positions, store};
use enroute_log::{After, Error, Log, Position, ReadResult, Reader, Settings};
use enroute_testkit::TempDir;
use std::sync::{Arc, Weak, mpsc};
use std::thread;
use std::time::Duration;

/// Ten commits of two entries, one each second, in five segments.
fn ten_seconds(dir: &TempDir) -> Log {
    let mut log = open(dir, 1_000_000).unwrap();
    for second in 1..=10 {
        for number in [second * 2 - 1, second * 2] {
            log.append(at(1, number), &entry(at(1, number))).unwrap();
        }
        log.commit(1_000_000 + second * 1_000, Duration::from_secs(second)).unwrap();
        if second % 2 == 0 && second < 10 {
            log.begin_segment(&[]).unwrap();
        }
    }
    log
}

fn numbers(log: &Log, after: After) -> Vec<u64> {
    log.reader().entries(after).map(|entry| entry.unwrap().position.number).collect()
}

#[test]
fn a_read_starts_at_the_requested_point() {
    let dir = TempDir::new("log");
    let log = ten_seconds(&dir);
    for number in 0..=21 {
        let expected: Vec<u64> = (number + 1..=20).collect();
        assert_eq!(numbers(&log, After::Position(at(1, number))), expected);
    }
    for tenth in 0..=100u64 {
        let seconds = tenth.div_ceil(10).max(1);
        let expected: Vec<u64> = (seconds * 2 - 1..=20).collect();
        assert_eq!(numbers(&log, After::Ran(Duration::from_millis(tenth * 100))), expected, "ran {tenth} tenths");
        assert_eq!(numbers(&log, After::Moment(1_000_000 + tenth * 100)), expected, "moment {tenth}");
    }
    assert!(numbers(&log, After::Position(at(2, 0))).is_empty());
    assert_eq!(numbers(&log, After::Position(at(0, 99))).len(), 20);
}

#[test]
fn a_read_stops_at_its_size_limit() {
    let dir = TempDir::new("log");
    let log = ten_seconds(&dir);
    let first = log.read(After::Position(at(0, 0)), 1).unwrap();
    assert!(!first.end && first.entries.len() == 2, "{first:?}");
    let last = log.read(After::Position(at(1, 18)), 1).unwrap();
    assert!(last.end && last.entries.len() == 2, "{last:?}");
    assert_eq!(log.read(After::Position(at(1, 20)), 1).unwrap(), ReadResult { end: true, ..ReadResult::default() });
}

#[test]
fn whole_segments_are_deleted_and_reads_report_it() {
    let dir = TempDir::new("log");
    let mut log = ten_seconds(&dir);
    let bytes = log.bytes();
    log.delete_before(at(1, 4)).unwrap();
    assert_eq!((log.bytes(), log.oldest()), (bytes, at(0, 0)), "entry 4 stays, and its segment with it");
    let part = log.oldest_segment().unwrap();
    assert_eq!((part.before, part.clock, part.running), (at(1, 5), 1_002_000, Duration::from_secs(2)));
    log.delete_before(part.before).unwrap();
    assert_eq!((log.bytes(), log.oldest()), (bytes - part.bytes, at(1, 4)));
    for (after, lost) in [
        (After::Position(at(1, 3)), true),
        (After::Position(at(1, 4)), false),
        (After::Ran(Duration::from_secs(2)), true),
        (After::Ran(Duration::from_secs(3)), false),
        (After::Moment(1_002_000), true),
        (After::Moment(1_003_000), false),
    ] {
        let found = log.read(after, 1).unwrap();
        assert_eq!(found.lost, lost.then_some(at(1, 4)), "{after:?}");
        assert_eq!(found.entries[0].position, at(1, 5), "{after:?}");
    }
    log.delete_before(at(9, 9)).unwrap();
    assert_eq!(positions(&log).0, [17, 18, 19, 20].map(|number| at(1, number)), "the last segment always stays");
    drop(log);
    assert_eq!(open(&dir, 1_000_000).unwrap().oldest(), at(1, 16));
}

/// Checks that a read continues after the previous one, or after the deleted range that it reports.
fn check_next(reached: &mut Position, found: &ReadResult) {
    let first = found.lost.unwrap_or(*reached).number + 1;
    for (number, found) in (first..).zip(&found.entries) {
        assert_eq!((found.position, &found.bytes[..]), (at(1, number), &entry(at(1, number))[..]));
        *reached = found.position;
    }
}

#[test]
fn readers_follow_a_writer_that_adds_and_deletes_segments() {
    let dir = TempDir::new("log");
    let mut log = open(&dir, 4_096).unwrap();
    let (tell, told) = mpsc::channel();
    let reader = log.reader();
    let following = thread::spawn(move || {
        let mut reached = Position::default();
        for newest in told {
            while reached < newest {
                let found = reader.read(After::Position(reached), 1_000).unwrap();
                check_next(&mut reached, &found);
            }
        }
        reached
    });
    for commit in 0..300 {
        store(&mut log, 1, commit * 10 + 1..commit * 10 + 11);
        tell.send(log.newest()).unwrap();
        if log.wants_checkpoint() {
            log.begin_segment(&[1; 100]).unwrap();
        }
        if let Some(part) = log.oldest_segment().filter(|_| log.bytes() > 20_000) {
            log.delete_before(part.before).unwrap();
        }
    }
    drop(tell);
    assert_eq!(following.join().unwrap(), at(1, 3_000));
}

/// Deleted segments are overwritten, sometimes during a read. Eight readers delay each other enough to hit that case.
#[test]
fn readers_at_the_front_never_see_damage() {
    let dir = TempDir::new("log");
    let mut log = open(&dir, 4_096).unwrap();
    let read = |reader: Reader, writer: Weak<()>| {
        while writer.strong_count() > 0 {
            let (mut reached, mut end) = (Position::default(), false);
            while !end {
                let found = reader.read(After::Position(reached), 1_000).unwrap();
                check_next(&mut reached, &found);
                end = found.end;
            }
        }
    };
    thread::scope(|scope| {
        // Dropped when the writer finishes or panics.
        let writer = Arc::new(());
        for _ in 0..8 {
            let (reader, writer) = (log.reader(), Arc::downgrade(&writer));
            scope.spawn(move || read(reader, writer));
        }
        for commit in 0..300 {
            store(&mut log, 1, commit * 100 + 1..commit * 100 + 101);
            log.begin_segment(&[]).unwrap();
            log.delete_before(log.newest()).unwrap();
        }
    });
}

#[test]
fn invalid_calls_are_refused() {
    let dir = TempDir::new("log");
    let (mut log, _) = Log::open(&dir, Settings::default()).unwrap();
    assert!(matches!(log.append(at(0, 0), b""), Err(Error::NotAscending { .. })));
    log.append(at(1, 1), b"").unwrap();
    assert!(matches!(log.append(at(1, 1), b""), Err(Error::NotAscending { .. })));
    assert!(matches!(log.begin_segment(b""), Err(Error::NotCommitted)));
    assert_eq!(log.newest(), at(0, 0));
    assert_eq!(log.commit(0, Duration::ZERO).unwrap(), at(1, 1));
    assert_eq!(log.commit(0, Duration::ZERO).unwrap(), at(1, 1), "an empty commit changes nothing");
}
