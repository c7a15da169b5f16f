//! The proposer, and the rule of tenures and numbers.

use super::*;
use crate::store::Fault;
use enroute_broker::After;
use enroute_node::replication::{Fetch, Limits};
use proposer::BATCH_BYTES;

fn fetch_all(storage: &ReplicatedStorage) {
    let after = After::Position(Position::default());
    storage.send(LogRequest::Fetch(Fetch { read: 1, after, bytes: 1 << 20, filter: None }));
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_lapses_between_two_batches_leaves_no_hole() {
    let choices = [Fate::Apply, Fate::Refuse, Fate::ApplyWithoutAnswer];
    let rig = Rig::new(1);
    for schedule in 0..3usize.pow(4) {
        let mut storage = rig.begin(NOW).await;
        rig.expect((0..4).map(|place| choices[schedule / 3usize.pow(place) % 3]));
        // A checkpoint closes a batch, so these requests make batches that are all pending together.
        append(&storage, 1, 10);
        storage.send(LogRequest::Checkpoint(Bytes::new().into()));
        append(&storage, 2, 10);
        storage.send(LogRequest::Checkpoint(Bytes::new().into()));
        let mut reported = 0;
        while reported < 2 {
            let Some(Input::Stored { upto, .. }) = storage.next_input().await else { panic!("the tenure has ended") };
            reported = upto.number;
            let applied = rig.machine.read_all().await.iter().any(|(at, _)| *at == upto);
            assert!(applied, "schedule {schedule}: {upto:?} was reported before it was applied");
        }
        pass(Duration::from_millis(200)).await;
        assert_eq!(rig.numbers().await, [1, 2].repeat(schedule + 1), "schedule {schedule}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_hears_nothing_and_stores_nothing() {
    for is_fetching in [false, true] {
        let rig = Rig::new(1);
        let mut old = rig.begin(NOW).await;
        store(&mut old, 1, 10).await;
        rig.expect([Fate::Refuse]);
        append(&old, 2, 10);
        pass(Duration::from_millis(1)).await;
        if is_fetching {
            fetch_all(&old);
        }
        let mut new = rig.begin(NOW).await;
        assert_eq!((new.incarnation, new.recovered.stored), (old.incarnation + 1, at(&old, 1)));
        store(&mut new, 1, 10).await;
        while let Some(input) = old.next_input().await {
            assert!(matches!(input, Input::Fetched { .. }), "{input:?}");
        }
        // The refused batch arrives after all.
        let late = rig.script.lock().proposed[2].clone();
        let entry = rig.script.lock().propose(late).1.unwrap();
        assert_eq!(rig.machine.apply_entry(entry).await.unwrap(), Outcome::Superseded);
        assert_eq!(rig.numbers().await, [1, 1]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lone_event_is_one_entry_and_waits_for_no_timer() {
    let rig = Rig::new(1);
    let mut storage = rig.begin(NOW).await;
    let started = tokio::time::Instant::now();
    for number in 1..=10 {
        store(&mut storage, number, 300).await;
    }
    assert_eq!((started.elapsed(), rig.committed().len()), (Duration::ZERO, 11));
}

#[tokio::test(start_paused = true)]
async fn batches_and_proposals_are_bounded_without_a_majority() {
    let rig = Rig::new(1);
    let storage = rig.begin(NOW).await;
    rig.expect([Fate::Hang; 100]);
    for number in 1..=200 {
        append(&storage, number, 100_000);
    }
    pass(Duration::from_secs(60)).await;
    let sizes: Vec<usize> = rig.script.lock().proposed[1..].iter().map(Command::size).collect();
    assert_eq!(sizes.len(), 8);
    assert!(sizes.iter().all(|size| (BATCH_BYTES..BATCH_BYTES + 101_000).contains(size)), "{sizes:?}");
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_fetch_is_the_end_of_what_the_core_knows_as_stored() {
    let rig = Rig::new(1);
    let mut storage = rig.begin(NOW).await;
    for number in (1..30).step_by(3) {
        store(&mut storage, number, 10).await;
        append(&storage, number + 1, 10);
        // Every other fetch starts at the end, and finds nothing unless it sees the entries around it.
        let start = number * (number % 2);
        let after = After::Position(at(&storage, start));
        storage.send(LogRequest::Fetch(Fetch { read: 1, after, bytes: 1 << 20, filter: None }));
        append(&storage, number + 2, 10);
        let (mut reported, mut has_fetched) = (number, false);
        while !has_fetched || reported < number + 2 {
            match storage.next_input().await.unwrap() {
                Input::Stored { upto, .. } => reported = upto.number,
                Input::Fetched { fetched, .. } => {
                    let last = start + fetched.entries.len() as u64;
                    assert!((number..=reported).contains(&last) && (fetched.end || last > start));
                    assert_eq!(fetched.end, last == reported);
                    has_fetched = true;
                }
                input => panic!("{input:?}"),
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_leader_asks_once_for_the_checkpoint_that_retention_needs() {
    let rig = Rig::new(1);
    let mut storage = rig.begin(NOW).await;
    let mut settings = enroute_node::Settings::default();
    settings.retention_age = Some(Duration::from_secs(80));
    storage.send(LogRequest::Limits(Limits::new(&settings)));
    store(&mut storage, 1, 10).await;
    let started = tokio::time::Instant::now();
    assert!(matches!(storage.next_input().await, Some(Input::Stored { is_full: true, .. })));
    assert!((10..14).contains(&started.elapsed().as_secs()));
    assert!(tokio::time::timeout(Duration::from_secs(30), storage.next_input()).await.is_err());
    storage.send(LogRequest::Checkpoint("c".into()));
    storage.send(LogRequest::Release { upto: at(&storage, 1) });
    rig.machine.snapshot_due().await;
    rig.snapshot().await;
    pass(Duration::from_secs(2)).await;
    assert_eq!(rig.segments(), ["00000002.log"]);
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_is_reported_and_loses_nothing() {
    let rig = Rig::new(1);
    let (mut storage, mut faults) = (rig.begin(NOW).await, rig.store.faults());
    rig.disk.set_full(true);
    store(&mut storage, 1, 10).await;
    storage.send(LogRequest::Checkpoint("c".into()));
    store(&mut storage, 2, 10).await;
    faults.wait_for(|fault| matches!(fault, Some(Fault::DiskFull))).await.unwrap();
    pass(Duration::from_secs(5)).await;
    rig.disk.set_full(false);
    faults.wait_for(Option::is_none).await.unwrap();
    assert_eq!((rig.numbers().await, rig.segments().len()), (vec![1, 2], 2));
}

#[tokio::test(start_paused = true)]
async fn a_machine_closes_while_its_disk_is_full() {
    let rig = Rig::new(1);
    let (mut storage, mut faults) = (rig.begin(NOW).await, rig.store.faults());
    rig.disk.set_full(true);
    store(&mut storage, 1, 10).await;
    faults.wait_for(Option::is_some).await.unwrap();
    rig.machine.close().await;
    assert!(!matches!(*faults.borrow(), Some(Fault::Damaged(_) | Fault::Failed(_))));
}

#[tokio::test(start_paused = true)]
async fn damage_that_a_read_finds_ends_the_tenure_and_is_not_a_gap() {
    for is_deleted in [false, true] {
        let rig = Rig::new(1);
        let mut storage = rig.begin(NOW).await;
        store(&mut storage, 1, 1_000).await;
        storage.send(LogRequest::Checkpoint("c".into()));
        store(&mut storage, 2, 10).await;
        assert_eq!(rig.numbers().await, [1, 2]);
        let path = rig.store.files.dir().join("log/00000001.log");
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[500] ^= 1;
        if is_deleted { std::fs::remove_file(path) } else { std::fs::write(path, bytes) }.unwrap();
        fetch_all(&storage);
        assert!(storage.next_input().await.is_none());
        assert!(matches!(*rig.store.faults().borrow(), Some(Fault::Damaged(_))));
    }
}

#[tokio::test(start_paused = true)]
async fn retention_continues_behind_the_segments_that_a_transfer_keeps() {
    let leader = Rig::new(1);
    let mut settings = enroute_node::Settings::default();
    settings.log_bytes = 8 << 20;
    let (node, _halt) = node::start(&leader, settings).await;
    let client = node.client().await.unwrap();
    let _transfer = leader.snapshot().await.snapshot.send().unwrap();
    for _ in 0..60 {
        let event = enroute_node::Event::builder().payload(vec![7; 400_000]).build().unwrap();
        client.publish_as(enroute_node::Mode::Durable, event).await.unwrap();
        pass(Duration::from_millis(200)).await;
    }
    let follower = Rig::new(2);
    follower.follow(&leader.committed()).await;
    follower.snapshot().await;
    assert_eq!(leader.segments()[0], "00000001.log");
    assert!(follower.segments().len() < leader.segments().len() / 2, "{:?}", follower.segments());
}
