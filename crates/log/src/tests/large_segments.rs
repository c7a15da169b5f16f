//! Checks, repairs and copies of segments that are larger than the memory that these may use.

use crate::{LogFiles, Position, Settings};
use enroute_testkit::TempDir;
use enroute_testkit::allocation::{CountingAllocator, peak_bytes};
#[cfg(unix)]
use std::fs;
use std::time::Duration;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator::PER_THREAD;

const MAX_MEMORY_BYTES: usize = 2 << 20;
const CHECKPOINT_BYTES: usize = 3 << 20;
/// A list of so many writes would exceed the memory too.
const WRITES_PER_SEGMENT: u64 = 30_000;
const SETTINGS: Settings = Settings { segment_bytes: 8 << 20 };

/// Two segments, each with a checkpoint and with one entry in each write.
fn intact_log(dir: &TempDir) -> LogFiles {
    let files = LogFiles::new(dir.join("log"), dir.join("state"));
    let (mut log, ..) = files.open(SETTINGS).unwrap();
    for _ in 0..2 {
        log.begin_segment(&vec![1; CHECKPOINT_BYTES]).unwrap();
        for number in log.newest().number + 1..=log.newest().number + WRITES_PER_SEGMENT {
            log.append(Position { life: 1, number }, &number.to_le_bytes()).unwrap();
            log.end_batch(0, Duration::ZERO);
        }
        log.commit(0, Duration::ZERO).unwrap();
    }
    files
}

/// The first write of each segment is lost. So is the last checkpoint, so that a repair has to merge the segments.
#[cfg(unix)]
fn damaged_log(dir: &TempDir) -> LogFiles {
    let files = intact_log(dir);
    for (number, offset) in [(2, CHECKPOINT_BYTES + 100), (3, CHECKPOINT_BYTES + 100), (3, 100)] {
        let mut bytes = fs::read(files.segment_path(number)).unwrap();
        bytes[offset] ^= 1;
        fs::write(files.segment_path(number), bytes).unwrap();
    }
    files
}

fn within_memory<T>(work: impl FnOnce() -> T) -> T {
    let (result, bytes) = peak_bytes(work);
    assert!(bytes < MAX_MEMORY_BYTES, "{bytes} bytes");
    result
}

#[cfg(unix)]
#[test]
fn a_repair_needs_little_memory_and_has_the_same_result_on_a_full_disk() {
    let roomy_dir = TempDir::new("roomy");
    let roomy = damaged_log(&roomy_dir);
    let report = within_memory(|| roomy.repair(&roomy_dir.join("originals"))).unwrap();
    assert_eq!(report.losses.len(), 2);
    let (_, recovered, _) = roomy.open(SETTINGS).unwrap();
    assert!(recovered.checkpoint == vec![1; CHECKPOINT_BYTES]);
    assert_eq!(recovered.after_checkpoint.map(Result::unwrap).count() as u64, 2 * WRITES_PER_SEGMENT - 2);

    let full_dir = TempDir::new("full");
    let full = damaged_log(&full_dir);
    let survey = crate::check::Survey::of(&full).unwrap();
    within_memory(|| full.overwrite(&survey.segments[survey.base()..], None, &full_dir.join("originals"))).unwrap();
    assert!(fs::read(full.segment_path(2)).unwrap() == fs::read(roomy.segment_path(2)).unwrap());
    assert!(!full.segment_path(3).exists());
}

#[test]
fn a_copy_needs_little_memory() {
    let dir = TempDir::new("copy");
    let original = intact_log(&dir);
    let copy = LogFiles::new(dir.join("copy"), dir.join("copy.state"));
    let report = within_memory(|| original.copy_to(&copy)).unwrap();
    assert_eq!(report.damage, []);
    assert_eq!(report.entries, 2 * WRITES_PER_SEGMENT);
}
