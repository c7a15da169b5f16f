//! Checkpoints in parts, and the change of the format.

use super::*;
use crate::store::Space;
use enroute_broker::output::Checkpoint;
use enroute_node::{Event, Mode, Node};
use enroute_testkit::allocation::{CountingAllocator, live_bytes, peak_bytes};
use proposer::BATCH_BYTES;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator::PER_THREAD;

fn large_state() -> Bytes {
    (0..251).collect::<Vec<u8>>().repeat(10 * BATCH_BYTES / 250).into()
}

/// Lets the set use format 2, and stores a checkpoint between two entries.
async fn upgraded(checkpoint: Bytes) -> Rig {
    let rig = Rig::new(1);
    let mut storage = rig.begin(NOW).await;
    store(&mut storage, 1, 10).await;
    rig.machine.set_members(Members { format: ENTRY_FORMAT, ..Members::default() });
    assert!(matches!(storage.next_input().await, Some(Input::Stored { is_full: true, .. })));
    rig.expect([Fate::Apply, Fate::Refuse]);
    storage.send(LogRequest::Checkpoint(checkpoint.into()));
    store(&mut storage, 2, 10).await;
    rig
}

async fn log_format(rig: Rig) -> u32 {
    rig.machine.close().await;
    rig.store.files.open_log(Default::default()).unwrap().0.format()
}

#[tokio::test(start_paused = true)]
async fn the_format_rises_only_when_all_members_read_it() {
    let rig = Rig::new(1);
    let mut storage = rig.begin(NOW).await;
    store(&mut storage, 1, 10).await;
    storage.send(LogRequest::Checkpoint("c".into()));
    store(&mut storage, 2, 10).await;
    assert_eq!(log_format(rig).await, 1);

    let follower = Rig::new(2);
    follower.follow(&upgraded("c".into()).await.committed()).await;
    assert_eq!(log_format(follower).await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_large_checkpoint_travels_in_parts_and_survives_a_snapshot_between_them() {
    let leader = upgraded(large_state()).await;
    assert!(leader.script.lock().proposed.iter().all(|command| command.size() < BATCH_BYTES + 100));
    let (history, follower) = (leader.committed(), Rig::new(2));
    follower.follow(&history[..history.len() - 4]).await;
    follower.snapshot().await;
    let follower = follower.after_power_failure();
    follower.follow(&history).await;
    let recovered = follower.begin(NOW).await.recovered;
    assert!(recovered.checkpoint == large_state() && recovered.entries.len() == 1);
}

#[tokio::test(start_paused = true)]
async fn a_failover_discards_an_incomplete_checkpoint() {
    let (history, successor) = (upgraded(large_state()).await.committed(), Rig::new(2));
    successor.follow(&history[..history.len() - 4]).await;
    successor.machine.set_members(Members { format: ENTRY_FORMAT, ..Members::default() });
    let mut storage = successor.begin(NOW).await;
    assert_eq!((storage.recovered.checkpoint.len(), storage.recovered.entries.len()), (0, 1));
    storage.send(LogRequest::Checkpoint("c".into()));
    store(&mut storage, 1, 10).await;
    assert_eq!(successor.begin(NOW).await.recovered.checkpoint, "c");
}

/// The index of the entry that completes a checkpoint.
fn last_part(history: &[Entry]) -> usize {
    let is_last = |entry: &Entry| matches!(&entry.payload, EntryPayload::Normal(Command::Batch(batch)) if batch.expects_parts() == Some(false));
    history.iter().position(is_last).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_replica_holds_no_copy_of_a_checkpoint_while_it_stores_or_verifies_it() {
    let (history, follower) = (upgraded(large_state()).await.committed(), Rig::new(2));
    // The leader's tasks end meanwhile, and free their memory.
    follower.numbers().await;
    let before = live_bytes();
    follower.follow(&history[..last_part(&history)]).await;
    follower.numbers().await;
    assert!(live_bytes() - before < BATCH_BYTES as isize);
    follower.follow(&history).await;
    follower.numbers().await;
    assert!(peak_bytes(|| follower.store.scrub(&false.into()).unwrap()).1 < BATCH_BYTES);
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_is_stored_whenever_the_disk_runs_short() {
    let history = upgraded(large_state()).await.committed();
    let last = last_part(&history);
    for (end, is_full) in [(last - 3, false), (last - 3, true), (last, true)] {
        let follower = Rig::new(2);
        follower.follow(&history[..end]).await;
        follower.numbers().await;
        follower.disk.disk().monitor.set_space((!is_full).then_some(Space { available: 0, reserve: 0 }));
        follower.disk.set_full(is_full);
        follower.follow(&history).await;
        pass(Duration::from_secs(3)).await;
        follower.disk.set_full(false);
        assert!(follower.begin(NOW).await.recovered.checkpoint == large_state());
    }
}

/// A real node's checkpoint with about 4 MB of tombstones.
async fn checkpoint_of_tombstones() -> Checkpoint {
    let directory = enroute_testkit::TempDir::new("tombstones");
    let (mut storage, mut port) = ReplicatedStorage::new(1, Default::default(), CancellationToken::new());
    storage.dir = directory.to_path_buf();
    port.send_log_format(ENTRY_FORMAT).await;
    let node = Node::builder().start_replicated(storage).await.unwrap();
    let publish = async {
        let client = node.client().await.unwrap();
        client.keep_retained().await.unwrap();
        for topic in (0..1_000).map(|number| format!("{number:02000}")) {
            let event = Event::builder().attribute("topic", &*topic).attribute("topic.l1", &*topic);
            client.publish_as(Mode::Durable, event.attribute("mqtt.retain", true).build().unwrap()).await.unwrap();
        }
    };
    let (mut publish, mut upto, mut is_full) = (std::pin::pin!(publish), Position::default(), false);
    loop {
        tokio::select! {
            () = &mut publish, if !is_full => is_full = true,
            request = port.requests.recv() => match request.unwrap() {
                LogRequest::Checkpoint(checkpoint) => return checkpoint,
                LogRequest::Append { at, .. } => upto = at,
                _ => continue,
            },
        }
        port.send(Input::Stored { upto, is_full }).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_encodes_tombstones_only_as_it_proposes_them() {
    let checkpoint = checkpoint_of_tombstones().await;
    let (expected, mut proposed) = (checkpoint.to_bytes(), Vec::new());
    let mut checkpoints = crate::machine::checkpoints::Checkpoints::new(ENTRY_FORMAT);
    let disk = crate::store::Disk::real();
    let room = Room::new(&disk, Arc::new(Semaphore::new(disk.limits.queued_bytes)));
    let peak = peak_bytes(|| checkpoints.accept(checkpoint, &room)).1;
    assert!(expected.len() > 3 * BATCH_BYTES && peak < expected.len() / 2, "{peak} of {}", expected.len());
    while checkpoints.has_next() {
        checkpoints.push_next(Default::default(), |record| {
            let entry::Record::CheckpointPart { remaining, content, .. } = record else { panic!("{record:?}") };
            proposed.extend_from_slice(content);
            assert_eq!(remaining as usize, expected.len() - proposed.len());
        });
    }
    assert!(proposed == expected);
}
