//! Logs of every released format must open. Any change to the bytes needs a new format version.

use crate::support::{at, open, store};
use enroute_log::{Error, Log, Settings};
use enroute_testkit::TempDir;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

fn data() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/format-1")
}

/// Writes two segments with checkpoints, three commits and two incarnations.
fn write_example(dir: &Path) {
    let mut log = open(dir, 512).unwrap();
    store(&mut log, 1, 1..4);
    log.begin_segment(b"three entries").unwrap();
    store(&mut log, 1, 4..6);
    log.append(at(7, 1), b"").unwrap();
    log.commit(1_766_000_000_000, Duration::from_millis(1_234)).unwrap();
}

#[test]
fn format_1_opens() {
    let dir = TempDir::new("log");
    for file in fs::read_dir(data()).unwrap().map(|file| file.unwrap().path()) {
        fs::copy(&file, dir.join(file.file_name().unwrap())).unwrap();
    }
    let (log, recovered) = Log::open(&dir, Settings::default()).unwrap();
    assert_eq!(recovered.checkpoint, b"three entries");
    assert_eq!(recovered.running, Duration::from_millis(1_234));
    let behind: Vec<_> = recovered.after_checkpoint.map(|entry| entry.unwrap()).collect();
    assert_eq!(behind.iter().map(|entry| entry.position).collect::<Vec<_>>(), [at(1, 4), at(1, 5), at(7, 1)]);
    assert_eq!((behind[2].clock, behind[2].running), (1_766_000_000_000, Duration::from_millis(1_234)));
    assert_eq!(log.newest(), at(7, 1));
    drop(log);
}

/// `UPDATE_EXPECT=1` creates the expected files if they are missing.
#[test]
fn format_1_is_written_unchanged() {
    let dir = TempDir::new("log");
    write_example(&dir);
    for name in ["00000001.log", "00000002.log"] {
        let written = fs::read(dir.join(name)).unwrap();
        if std::env::var_os("UPDATE_EXPECT").is_some() && !data().join(name).exists() {
            fs::create_dir_all(data()).unwrap();
            fs::write(data().join(name), &written).unwrap();
        }
        assert!(written == fs::read(data().join(name)).unwrap(), "{name}: changed bytes need a new format version");
    }
}

#[test]
fn a_newer_format_is_refused_by_name() {
    let dir = TempDir::new("log");
    write_example(&dir);
    let file = dir.join("00000002.log");
    let mut bytes = fs::read(&file).unwrap();
    bytes[8] = 3;
    let checksum = crc32c::crc32c(&bytes[..12]);
    bytes[12..16].copy_from_slice(&checksum.to_le_bytes());
    fs::write(&file, bytes).unwrap();
    let error = open(&dir, 512).err().unwrap();
    assert!(matches!(error, Error::NewerFormat { version: 3, known: 2, .. }), "{error}");
}

#[test]
fn a_raised_format_applies_from_the_next_segment_and_survives_a_restart_and_a_repair() {
    let dir = TempDir::new("log");
    let files = enroute_log::LogFiles::new(dir.join("log"), dir.join("state"));
    let (settings, at) = (enroute_log::Settings { segment_bytes: 512 }, enroute_log::Position { life: 1, number: 1 });
    let (mut log, ..) = files.open(settings).unwrap();
    log.raise_format(2);
    assert_eq!(log.format(), 1);
    log.begin_segment(b"first").unwrap();
    drop(log);
    let (mut log, ..) = files.open(settings).unwrap();
    log.begin_segment(b"second").unwrap();
    log.append(at, b"entry").unwrap();
    log.commit(0, std::time::Duration::ZERO).unwrap();
    drop(log);
    let segment = |number: u32| dir.join(format!("log/0000000{number}.log"));
    assert_eq!([1, 2, 3].map(|number| fs::read(segment(number)).unwrap()[8]), [1, 2, 2]);
    fs::File::options().write(true).open(segment(3)).unwrap().set_len(100).unwrap();
    assert!(!files.repair(&dir.join("originals")).unwrap().damage.is_empty());
    assert_eq!(files.open(settings).unwrap().0.format(), 2);
}
