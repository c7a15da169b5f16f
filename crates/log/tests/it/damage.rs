//! Tests of torn writes and corrupted data.

use crate::support::{at, open, positions, positions_after, restore, snapshot, store};
use enroute_log::{After, Error, Log, Position};
use enroute_testkit::{Random, TempDir};
use std::fs;
use std::ops::RangeInclusive;
use std::time::Duration;

const SEGMENT_BYTES: u64 = 4_096;

fn up_to(number: u64) -> Vec<Position> {
    (1..number).map(|number| at(1, number)).collect()
}

#[test]
fn a_write_torn_at_any_byte_is_removed() {
    let dir = TempDir::new("log");
    let mut log = open(&dir, SEGMENT_BYTES).unwrap();
    store(&mut log, 1, 1..4);
    let before = snapshot(&dir);
    store(&mut log, 1, 4..7);
    drop(log);
    let after = snapshot(&dir);
    let file = dir.join("00000001.log");
    let changed: Vec<usize> = (0..before[&file].len()).filter(|i| before[&file][*i] != after[&file][*i]).collect();
    for torn in changed[0]..=changed[changed.len() - 1] {
        let mut bytes = after[&file].clone();
        bytes[torn..].fill(0);
        restore(&dir, &after);
        fs::write(&file, bytes).unwrap();
        let mut log = open(&dir, SEGMENT_BYTES).unwrap();
        assert_eq!(positions(&log).0, up_to(4), "torn at {torn}");
        if torn % 16 == 0 {
            store(&mut log, 1, 4..5);
            drop(log);
            assert_eq!(positions(&open(&dir, SEGMENT_BYTES).unwrap()).0, up_to(5), "torn at {torn}, then written on");
        }
    }
}

/// A crash leaves random sectors of a commit of several writes. The writes end at page boundaries here, so a later
/// write leaves all following headers intact.
#[test]
fn only_a_prefix_of_a_torn_commit_remains() {
    let dir = TempDir::new("log");
    let write = |log: &mut Log, numbers: RangeInclusive<u64>, length: usize| {
        for number in numbers {
            log.append(at(1, number), &vec![7; length]).unwrap();
        }
        log.commit(0, Duration::ZERO).unwrap();
    };
    let mut log = open(&dir, SEGMENT_BYTES).unwrap();
    write(&mut log, 1..=1, 397_156);
    let before = fs::read(dir.join("00000001.log")).unwrap();
    write(&mut log, 2..=10, 400_000);
    drop(log);
    let after = fs::read(dir.join("00000001.log")).unwrap();
    for seed in 0..20 {
        let mut random = Random(seed);
        let mut bytes = after.clone();
        for _ in 0..=random.below(3) {
            let sector = (before.len() as u64 + random.below((after.len() - before.len()) as u64)) as usize / 512 * 512;
            let end = bytes.len().min(sector + 512);
            bytes[sector.max(before.len())..end].fill(0);
        }
        fs::write(dir.join("00000001.log"), bytes).unwrap();
        let mut log = open(&dir, SEGMENT_BYTES).unwrap();
        let kept = log.newest().number;
        assert!((1..10).contains(&kept), "seed {seed}");
        // This write is as long as the removed one, so that the writes after that could reappear. They must not.
        write(&mut log, kept + 1..=kept + 3, 400_000);
        drop(log);
        let log = open(&dir, SEGMENT_BYTES).unwrap();
        let count = log.reader().entries(After::Position(at(0, 0))).map(Result::unwrap).count();
        assert_eq!((log.newest(), count as u64), (at(1, kept + 3), kept + 3), "seed {seed}");
    }
}

#[test]
fn a_flipped_bit_is_reported_or_costs_only_the_last_commit() {
    let dir = TempDir::new("log");
    let mut log = open(&dir, SEGMENT_BYTES).unwrap();
    let mut commits = Vec::new();
    for commit in 0..47 {
        store(&mut log, 1, commit * 5 + 1..commit * 5 + 6);
        if log.wants_checkpoint() {
            log.begin_segment(b"a checkpoint").unwrap();
        }
        commits.push(snapshot(&dir));
    }
    drop(log);
    let all = up_to(236);
    let files = snapshot(&dir);
    let segments: Vec<_> = files.keys().filter(|path| path.extension().is_some()).collect();
    assert!(segments.len() > 2);
    let (mut told, mut named) = (0, 0);
    for seed in 0..300 {
        let mut random = Random(seed);
        let file = segments[random.below(segments.len() as u64) as usize];
        let byte = random.below(files[file].len() as u64) as usize;
        let mut damaged = files.clone();
        damaged.get_mut(file).unwrap()[byte] ^= 1 << random.below(8);
        restore(&dir, &damaged);
        // A lower bound on the entries that were committed before this byte was written.
        let good =
            commits.iter().take_while(|then| then.get(file).is_none_or(|then| then.iter().skip(byte).all(|b| *b == 0)));
        let good = good.count().saturating_sub(1) * 5;
        match open(&dir, SEGMENT_BYTES) {
            Ok(log) => {
                let (found, error) = positions(&log);
                assert_eq!(found, all[..found.len()], "seed {seed}");
                assert!(found.len() >= good, "seed {seed}: {} of {good}", found.len());
                match error {
                    Some(Error::Unreadable { upto, .. }) => {
                        let rest = &all[upto.number as usize..];
                        assert_eq!(positions_after(&log, upto).0, rest, "seed {seed}: reading goes on");
                        told += 1;
                    }
                    Some(error) => panic!("seed {seed}: {error}"),
                    None => assert!(found.len() >= all.len() - 5, "seed {seed}: {} entries", found.len()),
                }
            }
            Err(Error::Damaged { file: damaged_file, offset, .. }) => {
                assert!(
                    damaged_file == *file && offset <= byte as u64,
                    "seed {seed}: byte {byte}, but {offset} is named"
                );
                assert_eq!(snapshot(&dir), damaged, "seed {seed}: nothing may change");
                named += 1;
            }
            Err(error) => panic!("seed {seed}: {error}"),
        }
    }
    assert!(told > 0 && named > 0, "{told} times while reading, {named} times while opening");
}

#[test]
fn the_hint_for_a_damaged_segment_works() {
    let dir = TempDir::new("log");
    let mut log = open(&dir, SEGMENT_BYTES).unwrap();
    for commit in 0..5 {
        store(&mut log, 1, commit * 5 + 1..commit * 5 + 6);
    }
    drop(log);
    let file = dir.join("00000001.log");
    let mut bytes = fs::read(&file).unwrap();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    bytes[end / 2] ^= 1;
    fs::write(&file, bytes).unwrap();
    let error = open(&dir, SEGMENT_BYTES).err().unwrap();
    let Error::Damaged { offset, .. } = error else { panic!("{error}") };
    assert!(error.to_string().contains(&format!("truncate -s {offset} '{}'", file.display())), "{error}");
    fs::OpenOptions::new().write(true).open(&file).unwrap().set_len(offset).unwrap();
    let (found, error) = positions(&open(&dir, SEGMENT_BYTES).unwrap());
    assert!(error.is_none() && [10, 15].contains(&found.len()), "{found:?}");
}

#[test]
fn a_segment_that_a_crash_left_unfinished_does_not_count() {
    let dir = TempDir::new("log");
    let mut log = open(&dir, SEGMENT_BYTES).unwrap();
    store(&mut log, 1, 1..4);
    drop(log);
    let whole = fs::read(dir.join("00000001.log")).unwrap();
    for length in [0, 10, 68, whole.len()] {
        fs::write(dir.join("new"), &whole[..length]).unwrap();
        assert_eq!(positions(&open(&dir, SEGMENT_BYTES).unwrap()).0, up_to(4));
        assert!(!dir.join("new").exists());
    }
}

#[test]
fn a_missing_segment_is_reported() {
    let dir = TempDir::new("log");
    let mut log = open(&dir, SEGMENT_BYTES).unwrap();
    for number in 1..4 {
        store(&mut log, 1, number..number + 1);
        log.begin_segment(&[]).unwrap();
    }
    drop(log);
    fs::remove_file(dir.join("00000002.log")).unwrap();
    let error = open(&dir, SEGMENT_BYTES).err().unwrap();
    assert!(matches!(&error, Error::Damaged { file, .. } if file.ends_with("00000002.log")), "{error}");
    fs::remove_file(dir.join("00000001.log")).unwrap();
    assert_eq!(positions(&open(&dir, SEGMENT_BYTES).unwrap()).0, [at(1, 3)]);
}
