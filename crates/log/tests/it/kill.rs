//! Repeatedly kills a process that writes to one log. Every commit that it reported must survive.

use crate::support::{at, entry, open};
use enroute_log::{After, Error, Log, Settings};
use enroute_testkit::{ProcessGuard, Random, TempDir};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

const DIRECTORY: &str = "ENROUTE_LOG_WRITER";
const SEGMENT_BYTES: u64 = 64 << 10;
/// More commits than any round waits for.
const COMMITS: u64 = 1_000_000;

/// The body of the child process, which gets a directory through the environment. Without one, it does nothing.
#[test]
fn writer() {
    let Some(dir) = std::env::var_os(DIRECTORY) else { return };
    let mut log = open(Path::new(&dir), SEGMENT_BYTES).unwrap();
    let life = log.newest().life + 1;
    let (mut random, mut number) = (Random(life), 0);
    for _ in 0..COMMITS {
        for _ in 0..=random.below(50) {
            number += 1;
            log.append(at(life, number), &entry(at(life, number))).unwrap();
        }
        log.commit(0, Duration::ZERO).unwrap();
        println!("stored {number}");
        if log.wants_checkpoint() {
            log.begin_segment(format!("{life} {number}").as_bytes()).unwrap();
        }
        if let Some(part) = log.oldest_segment().filter(|_| log.bytes() > 6 * SEGMENT_BYTES) {
            log.delete_before(part.before).unwrap();
        }
    }
}

#[test]
fn committed_entries_survive_a_kill() {
    let dir = TempDir::new("log");
    for life in 1..=20 {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["kill::writer", "--exact", "--nocapture"]).env(DIRECTORY, &*dir).stdout(Stdio::piped());
        let mut writer = ProcessGuard::spawn(&mut command).unwrap();
        let lines = BufReader::new(writer.stdout.take().unwrap()).lines().map(Result::unwrap);
        let mut stored = lines.filter_map(|line| line.strip_prefix("stored ")?.parse::<u64>().ok());
        let awaited = Random(life).below(100) as usize;
        let first = stored.nth(awaited).expect("the writer runs until it is killed");
        assert!(matches!(open(&dir, SEGMENT_BYTES), Err(Error::InUse { .. })), "a second process must be refused");
        writer.kill().unwrap();
        writer.wait().unwrap();
        let last = stored.last().unwrap_or(first);
        check(&dir, life, last);
    }
}

fn check(dir: &Path, life: u64, stored: u64) {
    let (log, recovered) = Log::open(dir, Settings { segment_bytes: SEGMENT_BYTES }).unwrap();
    assert!(log.newest() >= at(life, stored), "{:?} of {stored} in life {life}", log.newest());
    let mut before = log.oldest();
    for found in log.reader().entries(After::Position(at(0, 0))) {
        let found = found.unwrap();
        let is_next = found.position == at(before.life, before.number + 1) || found.position == at(before.life + 1, 1);
        assert!(is_next, "{:?} follows {before:?}", found.position);
        assert_eq!(found.bytes, entry(found.position));
        before = found.position;
    }
    assert_eq!(before, log.newest());
    let checkpoint = String::from_utf8(recovered.checkpoint).unwrap();
    if let Some((life, number)) = checkpoint.split_once(' ') {
        let checkpoint = at(life.parse().unwrap(), number.parse().unwrap());
        let behind = recovered.after_checkpoint.map(|entry| entry.unwrap().position).next();
        assert!(behind.is_none_or(|first| first == at(checkpoint.life, checkpoint.number + 1) || first.number == 1));
    }
}
