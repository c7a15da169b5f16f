//! Tests with a disk that is full or fails.

mod backups;
mod crashes;
mod large_segments;

use crate::disk::{Disk, RealDisk};
use crate::recovery::{self, Recovered};
use crate::{After, Error, Log, Position, Settings};
use enroute_testkit::TempDir;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// A disk with faults that a test controls.
#[derive(Clone)]
struct FaultyDisk {
    dir: PathBuf,
    /// The limit on the total size of all files.
    room: Arc<AtomicU64>,
    /// Whether even an overwrite finds no room, as on a full UBIFS.
    refuses_writes: Arc<AtomicBool>,
    /// Whether syncs fail.
    is_failing: Arc<AtomicBool>,
    /// The number of bytes written.
    written: Arc<AtomicU64>,
}

impl FaultyDisk {
    /// The number of bytes that do not fit if a file grows to `end`.
    fn missing(&self, file: &File, end: u64) -> u64 {
        let files = fs::read_dir(&self.dir).unwrap().map(|file| file.unwrap().metadata().unwrap().len());
        let growth = end.saturating_sub(file.metadata().unwrap().len());
        growth.saturating_sub(self.room.load(Relaxed).saturating_sub(files.sum()))
    }
}

impl Disk for FaultyDisk {
    fn write(&mut self, file: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if self.refuses_writes.load(Relaxed) {
            return Err(ErrorKind::StorageFull.into());
        }
        let missing = self.missing(file, offset + bytes.len() as u64) as usize;
        self.written.fetch_add(bytes.len() as u64, Relaxed);
        RealDisk.write(file, offset, &bytes[..bytes.len() - missing])?;
        if missing > 0 { Err(ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn sync(&mut self, file: &File) -> io::Result<()> {
        if self.is_failing.load(Relaxed) { Err(io::Error::other("the disk is broken")) } else { RealDisk.sync(file) }
    }

    fn reserve(&mut self, file: &File, bytes: u64) -> io::Result<()> {
        if self.missing(file, bytes) > 0 { Err(ErrorKind::StorageFull.into()) } else { RealDisk.reserve(file, bytes) }
    }
}

const SEGMENT_BYTES: u64 = 8_192;

struct Fixture {
    faults: FaultyDisk,
}

impl Fixture {
    fn new(name: &str) -> Fixture {
        let dir = TempDir::for_test(name).join("log");
        let room = Arc::new(u64::MAX.into());
        Fixture {
            faults: FaultyDisk {
                dir,
                room,
                refuses_writes: Arc::default(),
                is_failing: Arc::default(),
                written: Arc::default(),
            },
        }
    }

    fn open(&self) -> Result<(Log, Recovered), Error> {
        recovery::open(&self.faults.dir, Settings { segment_bytes: SEGMENT_BYTES }, Box::new(self.faults.clone()))
    }

    fn make_room(&self, bytes: u64) {
        self.faults.room.store(bytes, Relaxed);
    }
}

fn append(log: &mut Log, number: u64) -> Result<(), Error> {
    log.append(Position { life: 1, number }, &[number as u8; 100])
}

fn commit(log: &mut Log) -> Result<u64, Error> {
    log.commit(0, Duration::ZERO).map(|position| position.number)
}

fn numbers(log: &Log) -> Vec<u64> {
    log.reader().entries(After::Position(Position::default())).map(|entry| entry.unwrap().position.number).collect()
}

#[test]
fn a_full_disk_is_reported_and_a_retry_succeeds() {
    let fixture = Fixture::new("full");
    let (mut log, _) = fixture.open().unwrap();
    fixture.make_room(SEGMENT_BYTES + 1_000);
    let full = (1..).find(|number| {
        append(&mut log, *number).unwrap();
        commit(&mut log).is_err()
    });
    let full = full.unwrap();
    append(&mut log, full + 1).unwrap();
    assert!(matches!(commit(&mut log), Err(Error::Full { .. })));
    assert_eq!(numbers(&log), (1..full).collect::<Vec<_>>(), "what was stored is there");
    fixture.make_room(u64::MAX);
    assert_eq!(commit(&mut log).unwrap(), full + 1);
    drop(log);
    assert_eq!(numbers(&fixture.open().unwrap().0), (1..=full + 1).collect::<Vec<_>>());
}

#[test]
fn a_log_opens_without_room_to_overwrite_and_erases_a_torn_write_later() {
    let fixture = Fixture::new("flash");
    let (mut log, _) = fixture.open().unwrap();
    append(&mut log, 1).unwrap();
    commit(&mut log).unwrap();
    RealDisk.write(&log.file, log.end, &[0xee; 1_000]).unwrap();
    drop(log);

    fixture.faults.refuses_writes.store(true, Relaxed);
    let (mut log, _) = fixture.open().unwrap();
    assert_eq!(numbers(&log), [1]);
    append(&mut log, 2).unwrap();
    assert!(matches!(commit(&mut log), Err(Error::Full { .. })));

    fixture.faults.refuses_writes.store(false, Relaxed);
    assert_eq!(commit(&mut log).unwrap(), 2);
    let segment = fs::read(crate::segment::path(&log.dir, 1)).unwrap();
    assert!(!segment[log.end as usize..].contains(&0xee));
    drop(log);
    assert_eq!(numbers(&fixture.open().unwrap().0), [1, 2]);
}

/// Segments grow to about 11 KB here, beyond their reservation. Depending on the space, either a commit fails or the
/// third segment does.
#[test]
fn deleting_segments_frees_a_full_disk() {
    for (room, expected) in [(22_000, "commit"), (25_500, "segment")] {
        let fixture = Fixture::new(expected);
        let (mut log, _) = fixture.open().unwrap();
        fixture.make_room(room);
        let mut refused = Vec::new();
        for number in 1..300 {
            append(&mut log, number).unwrap();
            if commit(&mut log).is_err() {
                refused.push("commit");
                log.delete_before(log.oldest_segment().unwrap().before).unwrap();
                assert_eq!(commit(&mut log).unwrap(), number);
            }
            if number % 60 == 0 && log.begin_segment(b"").is_err() {
                refused.push("segment");
                log.delete_before(log.oldest_segment().unwrap().before).unwrap();
                log.begin_segment(b"").unwrap();
            }
        }
        assert!(refused.contains(&expected), "{refused:?}");
    }
}

#[test]
fn without_space_for_a_segment_the_old_one_is_extended() {
    let fixture = Fixture::new("old-segment");
    let (mut log, _) = fixture.open().unwrap();
    fixture.make_room(SEGMENT_BYTES + 1_000);
    assert!(matches!(log.begin_segment(b"one"), Err(Error::Full { .. })));
    assert_eq!(fs::read_dir(&fixture.faults.dir).unwrap().count(), 2, "the lock and the old segment");
    append(&mut log, 1).unwrap();
    assert_eq!(commit(&mut log).unwrap(), 1);
    drop(log);
    // A log opens even on a full disk.
    let (mut log, _) = fixture.open().unwrap();
    fixture.make_room(u64::MAX);
    log.begin_segment(b"two").unwrap();
    drop(log);
    let (log, recovered) = fixture.open().unwrap();
    assert_eq!((recovered.checkpoint, numbers(&log)), (b"two".to_vec(), vec![1]));
}

#[test]
fn a_small_segment_lets_retention_free_a_full_disk() {
    let fixture = Fixture::new("small-segment");
    let (mut log, _) = fixture.open().unwrap();
    append(&mut log, 1).unwrap();
    commit(&mut log).unwrap();
    fixture.make_room(SEGMENT_BYTES);
    assert!(matches!(log.begin_segment(b"one"), Err(Error::Full { .. })));
    log.begin_small_segment(b"one").unwrap();
    log.delete_before(log.oldest_segment().unwrap().before).unwrap();
    append(&mut log, 2).unwrap();
    commit(&mut log).unwrap();
    assert_eq!(numbers(&log), [2]);
}

#[test]
fn a_segment_that_cannot_be_opened_leaves_the_log_working() {
    let fixture = Fixture::new("unopened");
    let (mut log, _) = fixture.open().unwrap();
    let obstacle = log.dir.join(crate::segment::NEW_FILE);
    fs::create_dir(&obstacle).unwrap();
    assert!(matches!(log.begin_segment(b"one"), Err(Error::Io { .. })));
    append(&mut log, 1).unwrap();
    commit(&mut log).unwrap();
    fs::remove_dir(obstacle).unwrap();
    log.begin_segment(b"one").unwrap();
    assert_eq!(numbers(&log), [1]);
}

#[test]
fn a_log_cannot_begin_on_a_full_disk() {
    let fixture = Fixture::new("begin");
    fixture.make_room(1_000);
    assert!(matches!(fixture.open(), Err(Error::Full { .. })));
    fixture.make_room(u64::MAX);
    fixture.open().unwrap();
}

#[test]
fn a_failed_sync_rejects_writes_until_the_log_is_reopened() {
    let fixture = Fixture::new("sync");
    let (mut log, _) = fixture.open().unwrap();
    append(&mut log, 1).unwrap();
    commit(&mut log).unwrap();
    append(&mut log, 2).unwrap();
    fixture.faults.is_failing.store(true, Relaxed);
    assert!(commit(&mut log).unwrap_err().to_string().contains("the disk is broken"));
    fixture.faults.is_failing.store(false, Relaxed);
    for refused in [append(&mut log, 3), commit(&mut log).map(drop), log.begin_segment(b"")] {
        assert!(refused.unwrap_err().to_string().contains("the disk is broken"));
    }
    assert_eq!(numbers(&log), [1], "reading goes on");
    drop(log);
    // The last commit may exist only in the page cache, so opening writes and syncs it again.
    fixture.faults.is_failing.store(true, Relaxed);
    assert!(matches!(fixture.open(), Err(Error::Io { .. })));
    fixture.faults.is_failing.store(false, Relaxed);
    let before = fixture.faults.written.load(Relaxed);
    assert_eq!(numbers(&fixture.open().unwrap().0), [1, 2]);
    assert!(fixture.faults.written.load(Relaxed) - before > 100);
}
