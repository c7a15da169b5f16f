//! Tests of the store, with power failures at every step and damage in every file.

mod damage;
mod directory;
mod raft_log;
mod snapshots;

use super::{Contents, Directory, Store, TestDisk};
use crate::Error;
use crate::types::{Entry, LogId, Member, ReplicaId, SnapshotMeta, Vote};
use enroute_log::{After, Log, Position, Settings};
use enroute_node::Keypair;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::{EntryPayload, Membership};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

const SET: u64 = 7;

fn key() -> Keypair {
    Keypair::ed25519_from_bytes([1; 32]).unwrap()
}

fn lock(disk: &TestDisk) -> Result<Directory, Error> {
    Directory::lock(disk.disk(), &disk.path())
}

fn open(disk: &TestDisk) -> Result<Store, Error> {
    lock(disk)?.open(SET, &key())
}

fn vote(term: u64) -> Vote {
    Vote::new_committed(term, ReplicaId(1))
}

fn id(term: u64, index: u64) -> LogId {
    LogId::new(vote(term).leader_id, index)
}

/// An entry of about this size.
fn entry(term: u64, index: u64, bytes: usize) -> Entry {
    let members = BTreeMap::from([(ReplicaId(1), Member { address: "x".repeat(bytes) })]);
    let membership = Membership::new(vec![BTreeSet::from([ReplicaId(1)])], members).unwrap();
    Entry { log_id: id(term, index), payload: EntryPayload::Membership(membership) }
}

/// Appends entries and waits until they are durable.
async fn append(store: &Store, entries: impl IntoIterator<Item = Entry>) -> io::Result<()> {
    let (sender, flushed) = crate::types::Types::oneshot();
    store.raft.clone().append(entries.into_iter().collect::<Vec<_>>(), IOFlushed::signal(sender)).await?;
    flushed.await.map_err(io::Error::other)?
}

fn at(number: u64) -> Position {
    Position { life: 1, number }
}

fn open_log(store: &Store) -> Result<Log, Error> {
    Ok(store.files.open_log(Settings { segment_bytes: 4_096 })?.0)
}

/// Extends the event log up to a number, with a segment for every ten events and a commit for every `group`.
fn add_events(log: &mut Log, upto: u64, group: u64) -> Result<(), Error> {
    for number in log.newest().number + 1..=upto {
        log.append(at(number), &[number as u8; 100])?;
        log.end_batch(number, Duration::from_millis(number));
        if number % group == 0 || number % 10 == 0 || number == upto {
            log.commit(0, Duration::ZERO)?;
        }
        if number % 10 == 0 {
            log.begin_segment(b"checkpoint")?;
        }
    }
    Ok(())
}

/// The numbers of all events, after checking their contents and times.
fn events(log: &Log) -> Vec<u64> {
    let check = |entry: enroute_log::Entry| {
        assert_eq!((&entry.bytes[..], entry.clock), (&[entry.position.number as u8; 100][..], entry.position.number));
        entry.position.number
    };
    log.reader().entries(After::Position(Position::default())).map(|entry| check(entry.unwrap())).collect()
}

fn snapshot(store: &Store, log: &Log, index: u64) -> Result<super::SnapshotFiles, Error> {
    let meta = SnapshotMeta { last_log_id: Some(id(1, index)), ..SnapshotMeta::default() };
    store.files.save_snapshot(log, meta, Contents { incarnation: index, ..Contents::default() })
}

/// All files below a directory, by their relative paths.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for path in super::test_disk::files_in(dir) {
        let name = PathBuf::from(path.file_name().unwrap());
        match path.is_dir() {
            true => found.extend(files(&path).into_iter().map(|(inner, bytes)| (name.join(inner), bytes))),
            false => found.extend([(name, std::fs::read(&path).unwrap())]),
        }
    }
    found
}

fn disk_with(files: &BTreeMap<PathBuf, Vec<u8>>) -> TestDisk {
    let disk = TestDisk::new(0);
    for (name, bytes) in files {
        let path = disk.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).and_then(|()| std::fs::write(&path, bytes)).unwrap();
    }
    disk
}
