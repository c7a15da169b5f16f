use super::*;
use crate::machine::Command;
use crate::store::directory::{Identity, Phase, read_key};
use crate::store::state::log_files;
use crate::store::{backup, convert, detach, encoding};
use bytes::{BufMut, Bytes};
use data_encoding::HEXLOWER;
use enroute_node::DataDir;

const SMALL_FILES: [(&str, &str); 4] =
    [("incarnation", "900\n"), ("members", "a\n"), ("membership", "{}\n"), ("revocations", "b\n")];

/// The directory of a stopped broker. The first release has no log, and the second one no state file.
fn broker(events: u64, has_state_file: bool) -> BTreeMap<PathBuf, Vec<u8>> {
    let disk = TestDisk::new(0);
    if events > 0 {
        let (mut log, ..) = log_files(&disk.path()).open(Settings { segment_bytes: 4_096 }).unwrap();
        add_events(&mut log, events, 1).unwrap();
    }
    let mut files = files(&disk.path());
    files.retain(|name, _| has_state_file || !name.ends_with("log.state"));
    files.insert("identity.key".into(), key().to_protobuf_encoding().unwrap());
    files.extend(SMALL_FILES.map(|(name, text)| (name.into(), text.into())));
    files
}

fn broker_events(dir: &Path) -> Vec<u64> {
    events(&log_files(dir).open(Settings { segment_bytes: 4_096 }).unwrap().0)
}

/// A release without replicas starts wherever it finds a key, and must then find the events too.
fn assert_no_empty_broker_starts(dir: &Path, events: u64) {
    if read_key(dir).is_some() {
        assert_eq!(log_files(dir).check().unwrap().entries, events);
    }
    assert!(dir.join("identity.key").exists(), "a release would start under a new identity");
}

/// The entry that begins a tenure, and a batch with one event, in the documented encoding.
fn tenure_with_event(index: u64, number: u64) -> [Entry; 2] {
    let mut batch = vec![1];
    for field in [index, 1, number, number] {
        batch.put_u64_le(field);
    }
    batch.put_u8(1);
    batch.put_u64_le(1);
    batch.put_u64_le(number);
    batch.put_u32_le(100);
    batch.put_bytes(number as u8, 100);
    let mut encoded = Vec::new();
    encoding::put(&mut encoded, &(1u32, Bytes::from(batch)));
    let batch = encoding::take(&mut &encoded[..], Path::new("")).unwrap();
    [(index, Command::Begin { clock: 5 }), (index + 1, batch)]
        .map(|(index, command)| Entry { log_id: id(1, index), payload: EntryPayload::Normal(command) })
}

/// A founder with 25 events in its log, and one more in entries that it has not applied.
async fn founder() -> (TestDisk, Store) {
    let disk = disk_with(&broker(25, true));
    lock(&disk).unwrap().convert(SET).unwrap();
    let store = open(&disk).unwrap();
    append(&store, tenure_with_event(0, 26)).await.unwrap();
    (disk, store)
}

fn refusal<T>(result: Result<T, Error>) -> String {
    match result {
        Err(error @ Error::Directory { .. }) => error.to_string(),
        other => panic!("expected a refusal, not {:?}", other.map(drop)),
    }
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_conversion_can_be_repeated_or_undone() {
    for (count, has_state_file) in [(0, false), (25, false), (25, true)] {
        let original = broker(count, has_state_file);
        for step in 0.. {
            let disk = disk_with(&original);
            disk.fail_after(step);
            let is_complete = lock(&disk).unwrap().convert(SET + 1).is_ok();
            assert!(is_complete || disk.is_off());
            disk.power_failure();
            assert_no_empty_broker_starts(&disk.path(), count);

            let undone = disk_with(&files(&disk.path()));
            lock(&undone).unwrap().detach().unwrap();
            assert_eq!(broker_events(&undone.path()), Vec::from_iter(1..=count));
            for (name, text) in SMALL_FILES {
                assert_eq!(std::fs::read_to_string(undone.path().join(name)).unwrap(), text, "step {step}");
            }

            assert_eq!(lock(&disk).unwrap().convert(SET).unwrap().public(), key().public());
            let store = open(&disk).unwrap();
            let contents = store.files.manifest().contents;
            assert!(store.holds_converted_log);
            assert_eq!((contents.incarnation, contents.files.len()), (900, 3), "step {step}");
            assert_eq!(events(&open_log(&store).unwrap()), Vec::from_iter(1..=count));
            if is_complete {
                break;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn detaching_applies_uncommitted_entries_and_can_be_interrupted() {
    let original = files(&founder().await.0.path());
    for step in 0.. {
        let disk = disk_with(&original);
        disk.fail_after(step);
        let result = lock(&disk).unwrap().detach();
        assert!(result.is_ok() || disk.is_off());
        disk.power_failure();
        assert_no_empty_broker_starts(&disk.path(), 26);
        let as_replica = disk_with(&files(&disk.path()));
        if let Ok(store) = open(&as_replica) {
            assert_eq!(events(&open_log(&store).unwrap()).len(), 25, "it returns to its set only if nothing changed");
        }

        assert_eq!(detach(&disk.path()).unwrap().peer, key().public().to_peer_id());
        assert_eq!(DataDir::open(disk.path()).unwrap().keypair().unwrap().public(), key().public());
        assert_eq!(broker_events(&disk.path()), Vec::from_iter(1..=26), "step {step}");
        let left = files(&disk.path());
        assert!(!left.keys().any(|name| name.to_str().unwrap().starts_with("replica")));
        for (name, text) in [("incarnation", "901\n")].iter().chain(&SMALL_FILES[1..]) {
            assert_eq!(left[Path::new(name)], text.as_bytes());
        }
        if let Ok(detached) = result {
            assert_eq!((detached.applied_index, detached.was_replica), (Some(1), true));
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_of_a_running_replica_is_that_of_a_single_broker() {
    let ((disk, store), elsewhere) = (founder().await, TestDisk::new(0));
    let (_running, _log) = (lock(&disk).unwrap(), open_log(&store).unwrap());
    let (before, target) = (files(&disk.path()), elsewhere.path().join("backup"));
    assert!(refusal(backup(&disk.path(), &disk.path().join("inner"))).contains("inside"));
    assert_eq!(backup(&disk.path(), &target).unwrap().entries, 26);
    assert!(refusal(backup(&disk.path(), &target)).contains("not empty"));
    assert_eq!(files(&disk.path()), before);
    assert!(!elsewhere.path().join("backup.replica").exists());
    assert!(log_files(&target).check().unwrap().damage.is_empty());
    // The node accepts the directory as a complete backup, and objects only to the fixture's made-up checkpoint.
    assert!(format!("{:?}", enroute_node::check_log(&target).unwrap_err()).contains("a section of the checkpoint"));
    assert_eq!(broker_events(&target), Vec::from_iter(1..=26));
    assert_eq!(read_key(&target).unwrap().public(), key().public());
    let gaps = std::fs::read(target.join("log.gaps")).unwrap();
    convert(&target, SET).unwrap();
    assert!(detach(&target).unwrap().has_gap);
    assert_eq!(std::fs::read(target.join("log.gaps")).unwrap(), gaps, "a conversion keeps the gap of a backup");
    assert!(matches!(detach(&disk.path()), Err(Error::Node(_))), "the replica is running");
}

#[tokio::test(start_paused = true)]
async fn directories_that_belong_elsewhere_are_refused_unchanged() {
    let (disk, store) = founder().await;
    store.close().await;
    let (path, before) = (disk.path(), files(&disk.path()));
    assert!(refusal(lock(&disk).unwrap().open(SET + 1, &key())).contains("another replica set"));
    assert!(refusal(lock(&disk).unwrap().open(SET, &Keypair::generate_ed25519())).contains("another replica set"));
    let errors = [
        DataDir::open(&path).unwrap_err(),
        enroute_node::check_log(&path).unwrap_err(),
        enroute_node::repair_log(&path).unwrap_err(),
        enroute_node::backup(&path, path.with_extension("backup")).unwrap_err(),
    ];
    for error in errors {
        assert!(format!("{error:?}").contains("replicas detach"), "{error:?}");
    }
    assert_eq!(enroute_node::read_keypair(&path).unwrap().unwrap().public(), key().public());
    assert_eq!(files(&path), before);
    assert!(refusal(convert(&path, SET + 1)).contains("already"));

    let mut newer = before[Path::new("replica/identity")].clone();
    newer[8] = 2;
    let checksum = crc32c::crc32c(&newer[..12]);
    newer[12..16].copy_from_slice(&checksum.to_le_bytes());
    std::fs::write(path.join("replica/identity"), newer).unwrap();
    assert!(refusal(open(&disk)).contains("newer release") && refusal(detach(&path)).contains("newer release"));

    assert!(refusal(open(&disk_with(&broker(0, false)))).contains("--from"));
    let empty = TestDisk::new(0);
    assert!(refusal(detach(&empty.path())).contains("not the data directory"));
    open(&empty).unwrap().close().await;
    assert!(refusal(detach(&empty.path())).contains("not received any data"));
}

/// The stored types include openraft's, so an upgrade of that library could change the format unnoticed.
#[tokio::test(start_paused = true)]
async fn format_1_does_not_change() {
    let disk = TestDisk::new(0);
    let store = open(&disk).unwrap();
    let (root, mut raft) = (disk.path().join("replica"), store.raft.clone());
    Identity { set: SET, id: ReplicaId(300), phase: Phase::Founder }.write(&disk.disk(), &root).unwrap();
    raft.save_vote(&vote(2)).await.unwrap();
    let begin = Entry { log_id: id(2, 2), payload: EntryPayload::Normal(Command::Begin { clock: 9 }) };
    append(&store, [entry(2, 0, 1), Entry { log_id: id(2, 1), payload: EntryPayload::Blank }, begin]).await.unwrap();
    raft.truncate_after(Some(id(2, 1))).await.unwrap();
    raft.purge(id(2, 0)).await.unwrap();
    let EntryPayload::Membership(membership) = entry(2, 0, 1).payload else { unreachable!() };
    let last_membership = crate::types::StoredMembership::new(Some(id(2, 0)), membership);
    let files = BTreeMap::from([("members".into(), "m".into())]);
    let contents = Contents { incarnation: 5, files, machine: "s".into() };
    let meta = SnapshotMeta { last_log_id: Some(id(2, 1)), last_membership };
    store.files.save_snapshot(&open_log(&store).unwrap(), meta, contents).unwrap();
    store.close().await;

    let (log, found) = Log::open(root.join("raft"), Settings::default()).unwrap();
    let mut stored = ["identity", "state/manifest"].map(|name| std::fs::read(root.join(name)).unwrap()).to_vec();
    stored.extend(log.reader().entries(After::Position(Position::default())).map(|it| it.unwrap().bytes.to_vec()));
    stored.push(found.checkpoint);
    let expected = [
        "454e52542d52455001000000bc0a0a6707fb2c0101e9c5b0e6",
        "454e52542d52455001000000bc0a0a67010201010102010001010101010178000501076d\
         656d62657273016d017301000000004401010127b8e1f7",
        "01020101",
        "000201000201010101010178",
        "0002010100",
        "00020102010009",
        "0201020101",
        "03020100",
        "01020101010201000102010101010301",
    ];
    assert_eq!(stored.iter().map(|bytes| HEXLOWER.encode(bytes)).collect::<Vec<_>>(), expected);
}
