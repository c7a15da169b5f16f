//! Restarts, snapshots, and the times and incarnations of successive tenures.

use super::*;
use enroute_testkit::Random;

const YEAR: u64 = 365 * 24 * 60 * 60 * 1_000;

/// The entries of three tenures that use every kind of record.
async fn history() -> Vec<Entry> {
    let rig = Rig::new(0);
    for tenure in 0..3 {
        let mut storage = rig.begin(NOW + tenure * 60_000).await;
        store(&mut storage, 1, 3_000).await;
        storage.send(LogRequest::File { name: "members", content: format!("of tenure {tenure}"), stored: None });
        store(&mut storage, 2, 3_000).await;
        pass(Duration::from_millis(700)).await;
        storage.send(LogRequest::Checkpoint(format!("checkpoint {tenure}").into()));
        if tenure == 1 {
            storage.send(LogRequest::Release { upto: storage.recovered.stored });
            storage.send(LogRequest::Incarnation(NOW + YEAR));
        }
        rig.expect([Fate::ApplyWithoutAnswer]);
        store(&mut storage, 3, 3_000).await;
    }
    rig.committed()
}

/// All that a replica stores and that its next tenure starts from.
async fn state_of(rig: &Rig) -> String {
    rig.snapshot().await;
    let storage = rig.begin(NOW + 500_000).await;
    let mut entries = Vec::new();
    let (sender, reader) = oneshot::channel();
    assert!(rig.machine.0.jobs.send(Job::Reader(sender)).is_ok());
    for entry in reader.await.unwrap().entries(enroute_log::After::Position(Default::default())) {
        let entry = entry.unwrap();
        entries.push((entry.position, entry.clock, entry.running, crc32c::crc32c(&entry.bytes)));
    }
    let ReplicatedStorage { incarnation, recovered, files, .. } = &storage;
    let after_checkpoint: Vec<_> = recovered.entries.iter().map(|entry| entry.at).collect();
    let recovered = (&recovered.checkpoint, after_checkpoint, recovered.stored, recovered.ran, recovered.away);
    format!("{incarnation} {recovered:?} {files:?} {:?} {entries:?}", rig.segments())
}

async fn expected_state(history: &[Entry]) -> String {
    let rig = Rig::new(0);
    rig.follow(history).await;
    let state = state_of(&rig).await;
    assert_eq!(rig.segments(), ["00000002.log", "00000003.log", "00000004.log"]);
    assert!(state.starts_with(&format!("{} (b\"checkpoint 2\"", NOW + YEAR + 2)) && state.contains("of tenure 2"));
    state
}

#[tokio::test(start_paused = true)]
async fn power_may_fail_between_any_two_steps_of_applying() {
    let history = history().await;
    let (expected, mut random) = (expected_state(&history).await, Random(enroute_testkit::seed(1)));
    for crash_after in 0..=history.len() {
        // The worker has done nothing with the last entries, has appended them, or has committed them.
        for delay in [None, Some(1), Some(200)] {
            let mut rig = Rig::new(random.next_u64());
            // The founder's snapshot precedes the first tenure.
            rig.snapshot().await;
            let snapshot_after = random.below(crash_after as u64 + 1) as usize;
            rig.follow(&history[..snapshot_after]).await;
            rig.snapshot().await;
            for upto in [crash_after, random.below(history.len() as u64) as usize] {
                rig.follow(&history[..upto]).await;
                if let Some(delay) = delay {
                    pass(Duration::from_millis(delay)).await;
                }
                rig = rig.after_power_failure();
            }
            rig.follow(&history).await;
            assert_eq!(state_of(&rig).await, expected, "after {snapshot_after} and {crash_after} entries, {delay:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn power_may_fail_after_any_write_or_sync() {
    let history = history().await;
    let expected = expected_state(&history).await;
    for steps in 0.. {
        let rig = Rig::new(steps);
        rig.snapshot().await;
        rig.disk.fail_after(steps);
        for entry in &history {
            // Both fail once the power is off.
            let _ = rig.machine.apply_entry(entry.clone()).await;
            if entry.log_id.index % 5 == 4 {
                let _ = rig.machine.clone().build_snapshot().await;
            }
        }
        rig.machine.close().await;
        if !rig.disk.is_off() {
            return assert!(steps > 30);
        }
        let rig = rig.after_power_failure();
        rig.follow(&history).await;
        assert_eq!(state_of(&rig).await, expected, "after {steps} steps");
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_continues_from_a_snapshot_of_any_entry() {
    let history = history().await;
    let expected = expected_state(&history).await;
    for upto in 1..=history.len() {
        let (leader, follower) = (Rig::new(1), Rig::new(2));
        follower.follow(&history[..upto / 2]).await;
        leader.follow(&history[..upto]).await;
        let outgoing = leader.snapshot().await.snapshot.send().unwrap();
        let mut staging = follower.store.files.receive(outgoing.offer().clone()).unwrap();
        for (segment, bytes) in staging.missing() {
            staging.write(segment, 0, &outgoing.read(segment, 0, bytes as usize).unwrap()).unwrap();
        }
        let Snapshot { meta, snapshot } = staging.finish().unwrap();
        follower.machine.clone().install_snapshot(&meta, snapshot).await.unwrap();
        assert_eq!(follower.machine.clone().applied_state().await.unwrap().0, Some(history[upto - 1].log_id));
        follower.follow(&history).await;
        assert_eq!(state_of(&follower).await, expected, "a snapshot of {upto} entries");
    }
}

#[tokio::test(start_paused = true)]
async fn running_time_and_downtime_continue_across_failovers() {
    let (rig, seconds) = (Rig::new(1), Duration::from_secs);
    let mut first = rig.begin(NOW).await;
    assert_eq!((first.incarnation, first.recovered.away), (NOW, Duration::ZERO));
    pass(seconds(1)).await;
    store(&mut first, 1, 10).await;
    let second = rig.begin(NOW + 31_000).await;
    assert_eq!((second.recovered.ran, second.recovered.away), (seconds(1), seconds(30)));
    // This tenure stops after a second, and no entry of it records the downtime.
    pass(seconds(1)).await;
    drop(second);
    pass(seconds(1)).await;
    let mut third = rig.begin(NOW + 42_000).await;
    assert_eq!((third.recovered.ran, third.recovered.away), (seconds(2), seconds(40)));
    store(&mut third, 1, 10).await;
    assert_eq!(rig.begin(NOW + 43_000).await.recovered.away, seconds(1));
}

#[tokio::test(start_paused = true)]
async fn wrong_clocks_neither_lower_the_incarnation_nor_add_downtime() {
    let rig = Rig::new(1);
    let mut tenures = Vec::new();
    for clock in [NOW, NOW - YEAR, NOW + 1_000, NOW + YEAR, NOW + 2_000] {
        let mut storage = rig.begin(clock).await;
        store(&mut storage, 1, 10).await;
        tenures.push((storage.incarnation - NOW, storage.recovered.away.as_millis() as u64));
    }
    assert_eq!(tenures, [(0, 0), (1, 0), (1_000, 1_000), (YEAR, YEAR - 1_000), (YEAR + 1, 0)]);
}

#[tokio::test(start_paused = true)]
async fn a_set_without_checkpoints_still_gets_snapshots() {
    let rig = Rig::new(1);
    let _storage = rig.begin(NOW).await;
    assert!(tokio::time::timeout(Duration::from_secs(3_600), rig.machine.snapshot_due()).await.is_err());
    tokio::time::timeout(Duration::from_secs(2 * 86_400), rig.machine.snapshot_due()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn entries_or_a_snapshot_that_skip_the_end_of_the_log_are_a_divergence() {
    for is_snapshot in [false, true] {
        let (history, intact, leader) = (history().await, Rig::new(1), Rig::new(2));
        intact.follow(&history[..3]).await;
        assert_eq!(intact.numbers().await, [1, 2]);
        let intact = intact.after_power_failure();
        leader.follow(&history[..2]).await;
        store(&mut leader.begin(NOW + 1).await, 1, 10).await;
        if is_snapshot {
            let Snapshot { meta, snapshot } = leader.snapshot().await;
            intact.machine.clone().install_snapshot(&meta, snapshot).await.unwrap_err();
        } else {
            intact.follow(&leader.committed()).await;
        }
        pass(Duration::from_secs(1)).await;
        assert_eq!(*intact.store.faults().borrow(), Some(crate::store::Fault::Diverged));
    }
}
