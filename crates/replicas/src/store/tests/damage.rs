use super::*;
use crate::store::Fault;
use openraft::storage::RaftLogReader;
use std::fs::File;

/// A store with two or more segments in each log, whose last write is a vote.
async fn filled(disk: &TestDisk) -> Store {
    let store = open(disk).unwrap();
    let mut log = open_log(&store).unwrap();
    for index in [10, 20] {
        append(&store, (index - 10..index).map(|index| entry(1, index, 20))).await.unwrap();
        add_events(&mut log, index + 3, 2).unwrap();
        snapshot(&store, &log, index - 1).unwrap();
        append(&store, []).await.unwrap();
    }
    add_events(&mut log, 26, 2).unwrap();
    append(&store, [entry(1, 20, 20)]).await.unwrap();
    store.raft.clone().save_vote(&vote(2)).await.unwrap();
    store
}

/// Everything that a replica relies on.
async fn contents(disk: &TestDisk) -> Result<String, Error> {
    let store = open(disk)?;
    let scrubbed = store.scrub(&false.into());
    assert_eq!(scrubbed.is_err(), matches!(*store.faults().borrow(), Some(Fault::Damaged(_))));
    let mut raft = store.raft.clone();
    let contents = match scrubbed {
        Ok(()) => {
            let (vote, entries) = (raft.read_vote().await.unwrap(), raft.try_get_log_entries(..).await.unwrap());
            Ok(format!("{:?}", (store.id, vote, entries, store.files.manifest(), events(&open_log(&store)?))))
        }
        Err(error) => Err(error),
    };
    store.close().await;
    contents
}

#[tokio::test(start_paused = true)]
async fn each_flip_truncation_and_deletion_is_detected_or_harmless() {
    let disk = TestDisk::new(0);
    let _killed = filled(&disk).await;
    let original = files(&disk.path());
    let expected = contents(&disk_with(&original)).await.unwrap();
    for (name, bytes) in &original {
        let used = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let mut changes = vec![None];
        for at in (0..used).step_by(if used < 200 { 3 } else { 23 }).chain(used.checked_sub(1)) {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1 << (at % 8);
            changes.extend([Some(flipped), Some(bytes[..at].to_vec())]);
        }
        // A state file has two copies of its record, the key comes from the set's file, and each start creates the
        // two empty files.
        let is_redundant = name.extension().is_some_and(|it| it == "state" || it == "key")
            || name.ends_with("lock")
            || name.ends_with("may-lag");
        for change in changes {
            let mut changed = original.clone();
            changed.remove(name);
            changed.extend(change.clone().map(|bytes| (name.clone(), bytes)));
            match contents(&disk_with(&changed)).await {
                Err(Error::Damaged { .. }) => {}
                Ok(found) if is_redundant => assert_eq!(found, expected, "{name:?}"),
                other => panic!("{name:?} with {:?} bytes: {other:?}", change.map(|bytes| bytes.len())),
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_state_file_does_not_hide_a_lost_vote() {
    let disk = TestDisk::new(0);
    let _killed = filled(&disk).await;
    disk.kill();
    std::fs::write(disk.path().join("replica/raft.state"), "").unwrap();
    assert!(matches!(open(&disk), Err(Error::Damaged { path, .. }) if path.ends_with("raft.state")));
}

#[tokio::test(start_paused = true)]
async fn a_read_of_damaged_entries_fails_and_raises_the_fault() {
    let disk = TestDisk::new(0);
    let _killed = filled(&disk).await;
    disk.kill();
    let store = open(&disk).unwrap();
    File::options().write(true).open(disk.path().join("replica/raft/00000001.log")).unwrap().set_len(200).unwrap();
    assert!(store.raft.clone().try_get_log_entries(..).await.is_err());
    assert!(matches!(*store.faults().borrow(), Some(Fault::Damaged(_))));
}

#[tokio::test(start_paused = true)]
async fn a_damaged_replica_returns_empty_under_a_new_id_and_keeps_one_old_directory() {
    let (disk, mut ids) = (TestDisk::new(0), BTreeSet::new());
    for round in 1..=12 {
        assert!(ids.insert(filled(&disk).await.id));
        let damaged = disk.corrupt(round);
        assert!(matches!(contents(&disk).await, Err(Error::Damaged { .. })), "{damaged:?}");
        assert!(lock(&disk).unwrap().set_aside().unwrap().ends_with(format!("replica.damaged-{round}")));
    }
    let kept = (1..=12).filter(|round| disk.path().join(format!("replica.damaged-{round}")).exists());
    assert_eq!(kept.collect::<Vec<_>>(), [12]);
    assert!(!open(&disk).unwrap().raft.has_state());
}

#[tokio::test(start_paused = true)]
async fn a_torn_commit_of_many_batches_is_not_damage() {
    for step in 0..60 {
        let disk = TestDisk::new(step);
        let mut log = open_log(&open(&disk).unwrap()).unwrap();
        disk.fail_after(step % 15);
        let _ = add_events(&mut log, 35, 10);
        disk.power_failure();
        let store = open(&disk).unwrap();
        let mut recovered = open_log(&store).unwrap();
        assert!(recovered.newest() >= log.newest());
        add_events(&mut recovered, 39, 3).unwrap();
        assert_eq!(events(&recovered), Vec::from_iter(1..=39));
    }
}
