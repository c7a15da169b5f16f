use super::*;
use crate::machine::{Command, Machine};
use crate::store::{Disk, Fault, RaftLog, Space};
use crate::types::Types;
use enroute_testkit::Random;
use futures::TryStreamExt;
use openraft::StorageError;
use openraft::storage::RaftLogReader;
use openraft::testing::log::{StoreBuilder, Suite};

struct Builder;

impl StoreBuilder<Types, RaftLog, Machine, TestDisk> for Builder {
    async fn build(&self) -> Result<(TestDisk, RaftLog, Machine), StorageError<Types>> {
        let disk = TestDisk::new(0);
        let store = open(&disk).unwrap();
        Ok((disk, store.raft, Machine::open(store.files).unwrap()))
    }
}

#[tokio::test(start_paused = true)]
async fn openrafts_storage_suite_passes() {
    Suite::test_all(Builder).await.unwrap();
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Model {
    vote: Option<Vote>,
    purged: Option<LogId>,
    entries: Vec<LogId>,
}

impl Model {
    async fn of(store: &Store) -> Model {
        let mut raft = store.raft.clone();
        let entries: Vec<_> = raft.try_get_log_entries(..).await.unwrap().iter().map(|it| it.log_id).collect();
        let state = raft.get_log_state().await.unwrap();
        assert_eq!(state.last_log_id, entries.last().copied().or(state.last_purged_log_id));
        Model { vote: raft.read_vote().await.unwrap(), purged: state.last_purged_log_id, entries }
    }
}

/// Changes a store at random. `states` gets the states that a crash may leave: the last confirmed one, and later ones.
async fn exercise(disk: &TestDisk, seed: u64, states: &mut Vec<Model>) -> io::Result<()> {
    let (store, mut random, mut model, mut term) = (open(disk)?, Random(seed), Model::default(), 1);
    let (mut raft, log) = (store.raft.clone(), open_log(&store)?);
    for _ in 0..40 {
        let some_entry = model.entries.get(random.below(model.entries.len() as u64 + 1) as usize).copied();
        match (random.below(8), some_entry) {
            (0, _) => {
                term += 1;
                model.vote = Some(vote(term));
                states.push(model.clone());
                raft.save_vote(&vote(term)).await?;
            }
            (1, Some(last)) => {
                term += 1;
                model.entries.retain(|id| id.index <= last.index);
                states.push(model.clone());
                raft.truncate_after(Some(last)).await?;
            }
            (2, Some(last)) => {
                let meta = SnapshotMeta { last_log_id: Some(last), ..SnapshotMeta::default() };
                store.files.save_snapshot(&log, meta, Contents::default())?;
                model.entries.retain(|id| id.index > last.index);
                model.purged = Some(last);
                states.push(model.clone());
                raft.purge(last).await?;
                continue;
            }
            (kind, _) => {
                let next = model.entries.last().copied().or(model.purged).map_or(0, |id| id.index + 1);
                let new = next..=next + random.below(3);
                let new: Vec<_> = new.map(|index| entry(term, index, random.below(3_000) as usize)).collect();
                for entry in &new {
                    model.entries.push(entry.log_id);
                    states.push(model.clone());
                }
                if kind < 5 {
                    raft.append(new, IOFlushed::noop()).await?;
                    assert_eq!(Model::of(&store).await, model, "entries are readable before they are durable");
                    continue;
                }
                append(&store, new).await?;
            }
        }
        *states = vec![model.clone()];
    }
    store.close().await;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_power_failure_at_any_step_keeps_what_was_confirmed_and_is_not_damage() {
    for seed in 0..3 {
        for step in 0.. {
            let (disk, mut states) = (TestDisk::new(seed * 1_000 + step), vec![Model::default()]);
            disk.fail_after(step);
            let result = exercise(&disk, seed, &mut states).await;
            let was_interrupted = disk.is_off();
            assert!(result.is_ok() || was_interrupted, "{result:?}");
            disk.power_failure();
            // The power fails again during recovery.
            disk.fail_after(step % 9);
            let _ = open(&disk);
            disk.power_failure();
            let store = open(&disk).unwrap_or_else(|error| panic!("seed {seed}, step {step}: {error}"));
            store.scrub(&false.into()).unwrap();
            let found = Model::of(&store).await;
            assert!(states.contains(&found), "seed {seed}, step {step}: {found:?} is not among {states:?}");
            store.close().await;
            if !was_interrupted {
                assert!(step > 50);
                break;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn appends_that_wait_together_take_one_sync() {
    let disk = TestDisk::new(0);
    let (store, before) = (open(&disk).unwrap(), disk.syncs());
    for index in 0..20 {
        store.raft.clone().append([entry(1, index, 10)], IOFlushed::noop()).await.unwrap();
    }
    append(&store, [entry(1, 20, 10)]).await.unwrap();
    assert_eq!(disk.syncs() - before, 1);
}

#[tokio::test(start_paused = true)]
async fn reads_for_replication_are_limited_in_bytes_and_other_reads_are_complete() {
    let disk = TestDisk::new(0);
    let store = open(&disk).unwrap();
    for index in 0..60 {
        append(&store, [entry(1, index, if index == 30 { 50_000 } else { 1_500 })]).await.unwrap();
    }
    let mut raft = store.raft.clone();
    for start in 0..60 {
        let entries = raft.limited_get_log_entries(start, 60).await.unwrap();
        assert!(entries.len() <= 3 && entries[0].log_id.index == start, "{} from {start}", entries.len());
    }
    let streamed: Vec<_> = raft.entries_stream(5..=55).await.map_ok(|it| it.log_id.index).try_collect().await.unwrap();
    assert_eq!(streamed, Vec::from_iter(5..=55));
}

#[tokio::test(start_paused = true)]
async fn raft_holds_no_command_of_the_entries_that_wait_to_be_applied() {
    let disk = TestDisk::new(0);
    let store = open(&disk).unwrap();
    let command =
        |index| Entry { log_id: id(1, index), payload: EntryPayload::Normal(Command::Begin { clock: index }) };
    let entries: Vec<_> = (0..60).map(|it| if it % 3 == 0 { entry(1, it, 1_500) } else { command(it) }).collect();
    append(&store, entries.clone()).await.unwrap();
    store.raft.evict(50);

    let waiting: Vec<_> = store.raft.clone().entries_stream(..).await.try_collect().await.unwrap();
    let unread: Vec<_> =
        waiting.iter().filter(|it| matches!(it.payload, EntryPayload::Normal(Command::Unread))).collect();
    assert_eq!((waiting.len(), unread.len()), (60, 40));
    let sent = bincode::serde::encode_to_vec(crate::wire::Entry::from(unread[0].clone()), bincode::config::standard());
    assert!(sent.is_err(), "a placeholder must never reach another replica");

    let mut originals = store.raft.originals();
    for (entry, expected) in waiting.into_iter().zip(entries) {
        assert_eq!(format!("{:?}", originals.restore(entry).await.unwrap()), format!("{expected:?}"));
    }
    let of_another_term = Entry { log_id: id(2, 1), payload: EntryPayload::Normal(Command::Unread) };
    assert!(store.raft.originals().restore(of_another_term).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_delays_confirmations_and_bounds_the_backlog() {
    let disk = TestDisk::new(0);
    let store = open(&disk).unwrap();
    disk.set_full(true);
    let (mut raft, mut accepted) = (store.raft.clone(), 0);
    let wait = Duration::from_secs(60);
    while tokio::time::timeout(wait, raft.append([entry(1, accepted, 10_000)], IOFlushed::noop())).await.is_ok() {
        accepted += 1;
        assert!(accepted < 30, "the backlog is limited to 256 KiB");
    }
    assert!(tokio::time::timeout(wait, append(&store, [])).await.is_err());
    assert_eq!(*store.faults().borrow(), Some(Fault::DiskFull));
    disk.set_full(false);
    append(&store, []).await.unwrap();
    assert_eq!(*store.faults().borrow(), None);
    disk.power_failure();
    assert_eq!(Model::of(&open(&disk).unwrap()).await.entries.len() as u64, accepted + 1);
}

#[tokio::test(start_paused = true)]
async fn purging_keeps_entries_behind_the_snapshot_until_their_events_are_deleted() {
    let disk = TestDisk::new(0);
    let store = open(&disk).unwrap();
    let mut log = open_log(&store).unwrap();
    for index in 0..200 {
        append(&store, [entry(1, index, 1_000)]).await.unwrap();
    }
    assert_eq!(store.purge_index(u64::MAX), None, "there is no snapshot");
    let outgoing = snapshot(&store, &log, 20).unwrap().send().unwrap();
    add_events(&mut log, 10, 1).unwrap();
    snapshot(&store, &log, 150).unwrap();
    assert_eq!(store.purge_index(u64::MAX), Some(20), "the receiver needs the entries after its snapshot");
    drop(outgoing);
    // 64 KiB are kept, in whole segments of 16 KiB.
    let index = store.purge_index(u64::MAX).unwrap();
    assert!((150 - 96..=150 - 56).contains(&index), "{index}");
    store.raft.clone().purge(id(1, index)).await.unwrap();
    assert_eq!(store.purge_index(u64::MAX), None);

    add_events(&mut log, 20, 1).unwrap();
    snapshot(&store, &log, 199).unwrap();
    store.files.delete_before(&mut log, at(11)).unwrap();
    assert_eq!(store.purge_index(u64::MAX), Some(150));
    store.files.delete_before(&mut log, at(21)).unwrap();
    assert_eq!(store.purge_index(u64::MAX), Some(199));
    store.raft.clone().purge(id(1, 199)).await.unwrap();
    store.close().await;
    let left = files(&disk.path().join("replica/raft"));
    assert!(left.values().all(|bytes| !bytes.windows(100).any(|it| it == [b'x'; 100])), "{:?}", left.keys());
}

#[tokio::test(start_paused = true)]
async fn a_member_is_cut_off_when_it_holds_back_more_than_a_snapshot_or_than_the_disk_can_spare() {
    let disk = TestDisk::new(0);
    let store = open(&disk).unwrap();
    let mut log = open_log(&store).unwrap();
    for index in 0..300 {
        append(&store, [entry(1, index, 1_000)]).await.unwrap();
    }
    snapshot(&store, &log, 299).unwrap();
    let without_events = store.cutoff_index(u64::MAX).unwrap();
    assert!((299 - 112..=299 - 56).contains(&without_events), "{without_events}");
    add_events(&mut log, 500, 10).unwrap();
    snapshot(&store, &log, 299).unwrap();
    assert!(store.cutoff_index(u64::MAX) < Some(without_events - 50), "the snapshot has more than 50 kB");

    disk.disk().monitor.set_space(Some(Space { available: 1 << 20, reserve: 1 << 20 }));
    assert!(store.cutoff_index(u64::MAX) > Some(without_events));
    assert!(store.cutoff_index(100) <= Some(100), "a member that is in sync is never cut off");
}

#[tokio::test(start_paused = true)]
async fn only_durable_entries_are_evicted_and_they_stay_readable() {
    let disk = TestDisk::new(0);
    let store = open(&disk).unwrap();
    append(&store, [entry(1, 0, 1_000), entry(1, 1, 1_000)]).await.unwrap();
    let each = store.raft.cached_bytes() / 2;
    store.raft.evict(0);
    assert_eq!(store.raft.cached_bytes(), each);
    store.raft.clone().append([entry(1, 2, 1_000)], IOFlushed::noop()).await.unwrap();
    store.raft.evict(2);
    assert_eq!(store.raft.cached_bytes(), each);
    append(&store, []).await.unwrap();
    store.raft.evict(2);
    assert_eq!(store.raft.cached_bytes(), 0);
    assert_eq!(Model::of(&store).await.entries, [id(1, 0), id(1, 1), id(1, 2)]);
}

#[tokio::test]
async fn the_real_disk_stores_on_its_own_thread() {
    let parent = enroute_testkit::TempDir::new("real-disk");
    let path = parent.join("data");
    let directory = Directory::lock(Disk::real(), &path).unwrap();
    let store = directory.open(SET, &key()).unwrap();
    store.raft.clone().save_vote(&vote(2)).await.unwrap();
    append(&store, (0..10).map(|index| entry(2, index, 300_000))).await.unwrap();
    let stored = Model::of(&store).await;
    store.close().await;
    assert!(append(&store, [entry(2, 10, 0)]).await.is_err());
    let reopened = directory.open(SET, &key()).unwrap();
    assert_eq!((reopened.id, Model::of(&reopened).await), (store.id, stored));
    reopened.close().await;
}
