//! Helpers that fill, read and copy logs.

use enroute_log::{After, Error, Log, Position, Settings};
use enroute_testkit::Random;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// All files with their contents.
pub(crate) fn snapshot(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(dir).unwrap().map(|file| file.unwrap().path());
    paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

/// Restores a result of [`snapshot`].
pub(crate) fn restore(dir: &Path, files: &BTreeMap<PathBuf, Vec<u8>>) {
    for path in snapshot(dir).keys().filter(|path| !files.contains_key(*path)) {
        fs::remove_file(path).unwrap();
    }
    for (path, bytes) in files {
        fs::write(path, bytes).unwrap();
    }
}

pub(crate) fn open(dir: &Path, segment_bytes: u64) -> Result<Log, Error> {
    Ok(Log::open(dir, Settings { segment_bytes })?.0)
}

pub(crate) fn at(life: u64, number: u64) -> Position {
    Position { life, number }
}

/// The content of the entry at a position, which is derived from that position.
pub(crate) fn entry(position: Position) -> Vec<u8> {
    let mut random = Random(position.life << 32 ^ position.number);
    (0..random.below(100)).map(|_| random.below(256) as u8).collect()
}

/// Appends entries with these numbers, and commits them.
pub(crate) fn store(log: &mut Log, life: u64, numbers: std::ops::Range<u64>) {
    for number in numbers {
        log.append(at(life, number), &entry(at(life, number))).unwrap();
    }
    log.commit(0, Duration::ZERO).unwrap();
}

/// The positions of all entries up to the first error. It also verifies their contents.
pub(crate) fn positions(log: &Log) -> (Vec<Position>, Option<Error>) {
    positions_after(log, Position::default())
}

/// As [`positions`], for the entries after a position.
pub(crate) fn positions_after(log: &Log, after: Position) -> (Vec<Position>, Option<Error>) {
    let mut positions = Vec::new();
    for found in log.reader().entries(After::Position(after)) {
        match found {
            Ok(found) => {
                assert_eq!(found.bytes, entry(found.position), "{:?}", found.position);
                positions.push(found.position);
            }
            Err(error) => return (positions, Some(error)),
        }
    }
    (positions, None)
}
