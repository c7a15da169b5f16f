//! Simulates a crash at each disk operation, with random sectors of the current write missing.

use super::{append, commit, numbers};
use crate::disk::{Disk, RealDisk};
use crate::{Log, Settings, recovery};
use enroute_testkit::{Random, TempDir};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

const SETTINGS: Settings = Settings { segment_bytes: 4_096 };
const SECTOR_BYTES: u64 = 512;

/// The files that a crash left, and the last entry committed before it.
struct Image {
    files: BTreeMap<PathBuf, Vec<u8>>,
    stored: u64,
}

struct Images {
    stored: u64,
    all: Vec<Image>,
    random: Random,
}

struct CrashingDisk {
    dir: PathBuf,
    images: Arc<Mutex<Images>>,
}

impl CrashingDisk {
    fn crash(&self) {
        let files = fs::read_dir(&self.dir).unwrap().map(|file| file.unwrap().path());
        let files = files.map(|path| (path.clone(), fs::read(path).unwrap())).collect();
        let mut images = self.images.lock().unwrap();
        let stored = images.stored;
        images.all.push(Image { files, stored });
    }

    /// The content of the disk if only some sectors of a write reached it.
    fn tear(&self, mut file: &File, offset: u64, bytes: &[u8]) -> Vec<u8> {
        let mut before = Vec::new();
        file.seek(SeekFrom::Start(offset)).unwrap();
        file.take(bytes.len() as u64).read_to_end(&mut before).unwrap();
        before.resize(bytes.len(), 0);
        let mut images = self.images.lock().unwrap();
        let mut is_there = false;
        for (at, (before, written)) in (offset..).zip(before.iter_mut().zip(bytes)) {
            if at == offset || at % SECTOR_BYTES == 0 {
                is_there = images.random.below(2) == 1;
            }
            if is_there {
                *before = *written;
            }
        }
        before
    }
}

impl Disk for CrashingDisk {
    fn write(&mut self, file: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
        RealDisk.write(file, offset, &self.tear(file, offset, bytes))?;
        self.crash();
        RealDisk.write(file, offset, bytes)
    }

    fn sync(&mut self, file: &File) -> io::Result<()> {
        self.crash();
        RealDisk.sync(file)
    }
}

#[test]
fn a_crash_at_any_step_loses_nothing_that_was_stored() {
    crash_at_each_step("crashes", false);
}

#[test]
fn a_crash_loses_no_commit_that_has_overtaken_a_draft() {
    crash_at_each_step("drafts", true);
}

fn crash_at_each_step(name: &str, uses_drafts: bool) {
    let dir = TempDir::new(name);
    let images = Arc::new(Mutex::new(Images { stored: 0, all: Vec::new(), random: Random(0) }));
    let crashing = CrashingDisk { dir: dir.to_path_buf(), images: images.clone() };
    let (mut log, _) = recovery::open(&dir, SETTINGS, Box::new(crashing)).unwrap();
    let (mut number, mut draft) = (0, None);
    while number < 300 {
        for _ in 0..=number % 4 {
            number += 1;
            append(&mut log, number).unwrap();
        }
        images.lock().unwrap().stored = commit(&mut log).unwrap();
        if let Some(draft) = draft.take() {
            log.finish_draft(draft, &[number.to_string().into()]).unwrap();
        } else if uses_drafts && log.wants_checkpoint() {
            draft = Some(log.extend_draft(log.draft_segment().unwrap(), &["0".into(), "00".into()]).unwrap());
        } else if log.wants_checkpoint() {
            log.begin_segment(number.to_string().as_bytes()).unwrap();
        }
        if let Some(part) = log.oldest_segment().filter(|_| log.bytes() > 3 * SETTINGS.segment_bytes) {
            log.delete_before(part.before).unwrap();
        }
    }
    drop((draft, log));
    let images = std::mem::take(&mut images.lock().unwrap().all);
    for (step, image) in images.iter().enumerate() {
        fs::remove_dir_all(&dir).unwrap();
        fs::create_dir_all(&dir).unwrap();
        for (path, bytes) in &image.files {
            fs::write(path, bytes).unwrap();
        }
        check(&dir, step, image.stored);
    }
}

fn check(dir: &Path, step: usize, stored: u64) {
    let (mut log, recovered) = Log::open(dir, SETTINGS).unwrap();
    let (oldest, newest) = (log.oldest().number, log.newest().number);
    assert!((stored..=stored + 4).contains(&newest), "step {step}: {newest} of {stored}");
    assert_eq!(numbers(&log), (oldest + 1..=newest).collect::<Vec<_>>(), "step {step}");
    let checkpoint = String::from_utf8(recovered.checkpoint).unwrap().parse().unwrap_or(0);
    assert_eq!(recovered.after_checkpoint.count() as u64, newest - checkpoint, "step {step}");
    // The removed bytes must not reappear after the next write.
    append(&mut log, newest + 1).unwrap();
    commit(&mut log).unwrap();
    drop(log);
    let (log, _) = Log::open(dir, SETTINGS).unwrap();
    assert_eq!(numbers(&log), (oldest + 1..=newest + 1).collect::<Vec<_>>(), "step {step}, then written on");
}
