use super::*;
use crate::store::Fault;
use crate::store::transfer::{Outgoing, Staging};

/// A store with these events and a snapshot at the same index.
fn replica(disk: &TestDisk, upto: u64, group: u64) -> (Store, Log) {
    let store = open(disk).unwrap();
    let mut log = open_log(&store).unwrap();
    add_events(&mut log, upto, group).unwrap();
    snapshot(&store, &log, upto).unwrap();
    (store, log)
}

fn send(store: &Store) -> Outgoing {
    store.files.current_snapshot().unwrap().snapshot.send().unwrap()
}

fn missing(staging: &Staging) -> Vec<u64> {
    staging.missing().iter().map(|(number, _)| *number).collect()
}

fn copy(outgoing: &Outgoing, staging: &mut Staging, segments: usize) -> Result<(), Error> {
    for (number, bytes) in staging.missing().into_iter().take(segments) {
        for offset in (0..bytes).step_by(1_000) {
            staging.write(number, offset, &outgoing.read(number, offset, 1_000)?)?;
        }
    }
    Ok(())
}

fn transfer(outgoing: &Outgoing, to: &Store) -> Result<(), Error> {
    let mut staging = to.files.receive(outgoing.offer().clone())?;
    copy(outgoing, &mut staging, usize::MAX)?;
    to.files.install(staging.finish()?.snapshot)
}

#[tokio::test(start_paused = true)]
async fn only_missing_segments_travel_and_a_broken_transfer_resumes() {
    let (one, other) = (TestDisk::new(0), TestDisk::new(1));
    let ((leader, mut log), (follower, _)) = (replica(&one, 65, 1), replica(&other, 35, 4));
    leader.files.delete_before(&mut log, at(11)).unwrap();
    add_events(&mut log, 75, 1).unwrap();
    // The follower fetches its own third segment too, because that is damaged.
    std::fs::write(other.path().join("replica/state/log/00000003.log"), "").unwrap();
    let outgoing = send(&leader);
    let mut staging = follower.files.receive(outgoing.offer().clone()).unwrap();
    assert_eq!(missing(&staging), [3, 4, 5, 6, 7]);
    assert!(follower.files.receive(outgoing.offer().clone()).is_err(), "there is one staging directory");
    copy(&outgoing, &mut staging, 2).unwrap();
    staging.write(5, 0, &outgoing.read(5, 0, 100).unwrap()).unwrap();
    assert!(staging.finish().is_err());
    assert_eq!(missing(&follower.files.receive(outgoing.offer().clone()).unwrap()), [5, 6, 7]);

    transfer(&outgoing, &follower).unwrap();
    assert_eq!(follower.files.manifest(), leader.files.manifest());
    let mut installed = open_log(&follower).unwrap();
    assert_eq!(events(&installed), Vec::from_iter(11..=65));
    add_events(&mut installed, 85, 3).unwrap();
    follower.scrub(&false.into()).unwrap();
}

#[tokio::test(start_paused = true)]
async fn wrong_chunks_are_refused_and_do_not_count_as_damage() {
    let (one, other) = (TestDisk::new(0), TestDisk::new(1));
    let (outgoing, follower) = (send(&replica(&one, 5, 1).0), open(&other).unwrap());
    let mut bytes = outgoing.read(1, 0, usize::MAX).unwrap().to_vec();
    assert!(outgoing.read(2, 0, 10).is_err() && outgoing.read(1, u64::MAX, 10).is_err());
    let mut staging = follower.files.receive(outgoing.offer().clone()).unwrap();
    for (number, offset, bytes) in [(2, 0, &bytes[..]), (1, 5, &bytes[5..]), (1, 0, &bytes.repeat(2)[..])] {
        assert!(staging.write(number, offset, bytes).is_err());
    }
    *bytes.last_mut().unwrap() ^= 1;
    assert!(matches!(staging.write(1, 0, &bytes), Err(Error::Io { .. })));
    assert!(staging.finish().is_err());
    assert_eq!(*follower.faults().borrow(), None);
    transfer(&outgoing, &follower).unwrap();
    assert_eq!(events(&open_log(&follower).unwrap()), [1, 2, 3, 4, 5]);
}

#[tokio::test(start_paused = true)]
async fn transfers_that_are_not_installed_leave_no_files() {
    let (one, other) = (TestDisk::new(0), TestDisk::new(1));
    let (outgoing, (follower, log)) = (send(&replica(&one, 25, 1).0), replica(&other, 5, 1));
    let mut staging = follower.files.receive(outgoing.offer().clone()).unwrap();
    copy(&outgoing, &mut staging, usize::MAX).unwrap();
    drop(staging.finish().unwrap());
    copy(&outgoing, &mut follower.files.receive(outgoing.offer().clone()).unwrap(), 1).unwrap();
    snapshot(&follower, &log, 6).unwrap();
    assert!(!other.path().join("replica/staged").exists() && !other.path().join("replica/staging").exists());
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_does_not_fit_raises_the_fault_until_one_does() {
    let (one, other) = (TestDisk::new(0), TestDisk::new(1));
    let (outgoing, follower) = (send(&replica(&one, 25, 1).0), open(&other).unwrap());
    other.set_full(true);
    assert!(transfer(&outgoing, &follower).is_err());
    assert_eq!(*follower.faults().borrow(), Some(Fault::DiskFull));
    other.set_full(false);
    transfer(&outgoing, &follower).unwrap();
    assert_eq!(*follower.faults().borrow(), None);
}

#[tokio::test(start_paused = true)]
async fn a_sender_finds_its_own_damage() {
    let disk = TestDisk::new(0);
    let (leader, _log) = replica(&disk, 15, 1);
    let path = disk.path().join("replica/state/log/00000001.log");
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[500] ^= 1;
    std::fs::write(path, bytes).unwrap();
    assert!(send(&leader).read(1, 0, 100).is_err());
    assert!(matches!(*leader.faults().borrow(), Some(Fault::Damaged(_))));
}

#[tokio::test(start_paused = true)]
async fn retention_spares_a_transfer_and_the_end_of_the_snapshot() {
    let disk = TestDisk::new(0);
    let (leader, mut log) = replica(&disk, 25, 1);
    let outgoing = send(&leader);
    add_events(&mut log, 45, 1).unwrap();
    leader.files.delete_before(&mut log, at(41)).unwrap();
    assert_eq!(events(&log)[0], 1);
    drop(outgoing);
    leader.files.delete_before(&mut log, at(41)).unwrap();
    assert_eq!(events(&log)[0], 21);
    snapshot(&leader, &log, 45).unwrap();
    leader.files.delete_before(&mut log, at(41)).unwrap();
    assert_eq!(events(&log)[0], 41);
}

#[tokio::test(start_paused = true)]
async fn a_transfer_keeps_neither_the_segments_that_it_has_sent_nor_those_that_were_released_before_it() {
    let (one, other) = (TestDisk::new(0), TestDisk::new(1));
    let (leader, mut log) = replica(&one, 45, 1);
    let first = send(&leader);
    first.read(2, 0, 100).unwrap();
    leader.files.delete_before(&mut log, at(31)).unwrap();
    assert_eq!(events(&log)[0], 11);
    let second = send(&leader);
    drop(first);
    leader.files.delete_before(&mut log, at(41)).unwrap();
    assert_eq!(events(&log)[0], 31);
    let follower = open(&other).unwrap();
    transfer(&second, &follower).unwrap();
    assert_eq!(events(&open_log(&follower).unwrap()), Vec::from_iter(31..=45));
}

#[tokio::test(start_paused = true)]
async fn a_power_failure_at_any_step_of_a_transfer_leaves_the_old_or_the_new_state() {
    let one = TestDisk::new(0);
    let (outgoing, mut outcomes) = (send(&replica(&one, 45, 1).0), BTreeSet::new());
    for step in 0.. {
        let disk = TestDisk::new(step);
        let follower = replica(&disk, 25, 4).0;
        disk.fail_after(step);
        let is_complete = transfer(&outgoing, &follower).is_ok();
        assert!(is_complete || disk.is_off());
        disk.power_failure();
        let follower = open(&disk).unwrap_or_else(|error| panic!("step {step}: {error}"));
        let upto = follower.files.manifest().contents.incarnation;
        assert_eq!(events(&open_log(&follower).unwrap()), Vec::from_iter(1..=upto));
        outcomes.insert((upto, is_complete));
        transfer(&outgoing, &follower).unwrap();
        assert_eq!(events(&open_log(&follower).unwrap()), Vec::from_iter(1..=45));
        if is_complete {
            break;
        }
    }
    assert_eq!(Vec::from_iter(outcomes), [(25, false), (45, false), (45, true)]);
}
