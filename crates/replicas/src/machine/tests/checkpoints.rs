//! Checkpoints in parts, and the change of the format.

use super::*;
use proposer::BATCH_BYTES;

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
