//! Tests of the state machine on a test disk, with a list in place of Raft.

mod checkpoints;
mod large_sets;
mod node;
mod proposals;
mod recovery;

use super::*;
use crate::ReplicaId;
use crate::store::{Directory, Store, TestDisk};
use bytes::Bytes;
use enroute_broker::Input;
use enroute_node::Keypair;
use enroute_node::replication::LogRequest;
use enroute_types::Position;
use std::collections::VecDeque;
use std::time::Duration;

/// A plausible time, in milliseconds since 1970.
const NOW: u64 = 1_800_000_000_000;

/// The outcome of a proposal at the substitute for Raft.
#[derive(Clone, Copy, PartialEq)]
enum Fate {
    Apply,
    Refuse,
    ApplyWithoutAnswer,
    /// There is no majority.
    Hang,
}

#[derive(Default)]
struct Script {
    /// The fates of the next proposals. Later ones are applied.
    fates: VecDeque<Fate>,
    /// The time until a proposal meets its fate.
    latency: Duration,
    proposed: Vec<Command>,
    committed: Vec<Entry>,
}

struct Rig {
    disk: TestDisk,
    _directory: Directory,
    store: Store,
    machine: Machine,
    script: Arc<Mutex<Script>>,
}

fn key() -> Keypair {
    Keypair::ed25519_from_bytes([7; 32]).unwrap()
}

impl Rig {
    fn new(seed: u64) -> Rig {
        Rig::open(TestDisk::new(seed))
    }

    fn open(disk: TestDisk) -> Rig {
        let directory = Directory::lock(disk.disk(), &disk.path()).unwrap();
        let store = directory.open(1, &key()).unwrap();
        let machine = Machine::open(store.files.clone()).unwrap();
        Rig { disk, _directory: directory, store, machine, script: Arc::default() }
    }

    fn after_power_failure(self) -> Rig {
        self.disk.power_failure();
        Rig::open(self.disk)
    }

    fn expect(&self, fates: impl IntoIterator<Item = Fate>) {
        self.script.lock().fates.extend(fates);
    }

    fn committed(&self) -> Vec<Entry> {
        self.script.lock().committed.clone()
    }

    /// Applies the entries that the machine lacks, as a follower does.
    async fn follow(&self, entries: &[Entry]) {
        let applied = self.machine.clone().applied_state().await.unwrap().0;
        for entry in entries.iter().filter(|entry| Some(entry.log_id) > applied) {
            self.machine.apply_entry(entry.clone()).await.unwrap();
        }
        self.script.lock().committed = entries.to_vec();
    }

    async fn snapshot(&self) -> Snapshot {
        self.machine.clone().build_snapshot().await.unwrap()
    }

    async fn begin(&self, clock: u64) -> ReplicatedStorage {
        self.begin_with(clock, CancellationToken::new()).await
    }

    async fn begin_with(&self, clock: u64, halt: CancellationToken) -> ReplicatedStorage {
        let (machine, script) = (self.machine.clone(), self.script.clone());
        let propose: Propose = Arc::new(move |command| {
            let (machine, script) = (machine.clone(), script.clone());
            Box::pin(async move {
                let latency = script.lock().latency;
                if !latency.is_zero() {
                    pass(latency).await;
                }
                let (fate, entry) = script.lock().propose(command);
                if fate == Fate::Hang {
                    std::future::pending::<()>().await;
                }
                machine.apply_entry(entry?).await.ok().filter(|_| fate == Fate::Apply)
            })
        });
        self.machine.begin_tenure_with(propose, clock, halt).await.unwrap()
    }

    async fn numbers(&self) -> Vec<u64> {
        self.machine.read_all().await.iter().map(|(at, _)| at.number).collect()
    }

    fn segments(&self) -> Vec<String> {
        let files = self.store.files.dir().join("log").read_dir().unwrap();
        let mut names: Vec<_> = files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect();
        names.retain(|name| name.ends_with(".log"));
        names.sort();
        names
    }
}

impl Script {
    fn propose(&mut self, command: Command) -> (Fate, Option<Entry>) {
        self.proposed.push(command.clone());
        let fate = self.fates.pop_front().unwrap_or(Fate::Apply);
        if matches!(fate, Fate::Refuse | Fate::Hang) {
            return (fate, None);
        }
        let log_id = openraft::testing::log_id::<Types>(1, ReplicaId(1), self.committed.len() as u64);
        self.committed.push(Entry { log_id, payload: EntryPayload::Normal(command) });
        (fate, self.committed.last().cloned())
    }
}

fn at(storage: &ReplicatedStorage, number: u64) -> Position {
    Position { incarnation: storage.incarnation, number }
}

fn append(storage: &ReplicatedStorage, number: u64, bytes: usize) {
    storage.send(LogRequest::Append { at: at(storage, number), entry: vec![number as u8; bytes].into() });
}

async fn stored(storage: &mut ReplicatedStorage, number: u64) {
    while !matches!(storage.next_input().await.unwrap(), Input::Stored { upto, .. } if upto.number >= number) {}
}

async fn store(storage: &mut ReplicatedStorage, number: u64, bytes: usize) {
    append(storage, number, bytes);
    stored(storage, number).await;
}

/// Advances the paused clock, and lets all tasks do what is due.
async fn pass(time: Duration) {
    let _ = tokio::time::timeout(time, std::future::pending::<()>()).await;
}
