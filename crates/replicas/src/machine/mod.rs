//! The replicated state machine: the broker's ordinary log, which receives only committed entries.
//!
//! A *tenure* is one run of the broker's node on a leader. It starts with the entry [`Command::Begin`], and the node's
//! requests follow in numbered batches. A batch takes effect only if it has the current tenure and the next number. So
//! a deposed leader stores nothing, and a refused or repeated proposal leaves neither a hole nor a duplicate.
//!
//! ```text
//! node --> proposer --> Raft --> sequencer --> worker --> event log
//!  ^        |  ^  ^                  |            |
//!  '-Stored-'  |  '-----outcome------'            |
//!              '----fetched entries, limits-------'
//! ```
//!
//! An entry counts as applied when the sequencer has queued it for the worker. It is then synced in the Raft logs of a
//! majority, and a restart applies it again from there.

mod checkpoints;
mod entry;
mod event_log;
mod parts;
mod pieces;
mod proposer;
mod reads;
mod room;
mod sequencer;
#[cfg(test)]
mod tests;
mod worker;

pub(crate) use entry::{Command, ENTRY_FORMAT, FIRST_FORMAT, Outcome};

use crate::Error;
use crate::lineage::Lineage;
use crate::store::{SnapshotFiles, StateFiles};
use crate::types::{Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, Types};
use enroute_node::replication::ReplicatedStorage;
use entry::{Header, Record};
use event_log::EventLog;
use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, Raft, RaftSnapshotBuilder};
use parking_lot::Mutex;
use proposer::{Channels, Propose, Proposer};
use room::Room;
use sequencer::Sequencer;
use std::io;
use std::sync::Arc;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::sync::{Notify, Semaphore, oneshot, watch};
use tokio_util::sync::CancellationToken;
use worker::{Job, TenureStart, Worker};

/// A part of a checkpoint counts this many times. The worker syncs each one, so they would always fill its queue. The few
/// that wait are still in the Raft log's cache, and take no further memory.
const PART_WEIGHT: usize = 4;

/// The limits that the other members of the set put on a leader's proposals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Members {
    /// The newest format that all of them are known to read.
    pub(crate) format: u32,
    /// Whether none of them is known to be unable to read the copies of waiting events.
    pub(crate) read_bundles: bool,
    /// The most room for events that one of the other voters has, if that is known and not ample.
    pub(crate) room: Option<u64>,
}

/// A handle to the state machine.
#[derive(Clone)]
pub(crate) struct Machine(Arc<Inner>);

struct Inner {
    store: StateFiles,
    /// Jobs that depend on the sequencer are sent under its lock, so that the worker gets them in the same order.
    sequencer: Mutex<Sequencer>,
    /// Raft may build a snapshot while it installs one, when the sequencer is older than the event log.
    snapshot_lock: tokio::sync::Mutex<()>,
    jobs: UnboundedSender<Job>,
    queued_bytes: Arc<Semaphore>,
    snapshot_due: Arc<Notify>,
    closing: CancellationToken,
    members: watch::Sender<Members>,
    lineage: Arc<Mutex<Lineage>>,
}

impl Machine {
    /// Opens the event log at the last snapshot, and starts the worker. This blocks.
    pub(crate) fn open(store: StateFiles) -> Result<Machine, Error> {
        let (events, sequencer) = EventLog::open(store.clone())?;
        let (jobs, received) = unbounded_channel();
        let (snapshot_due, closing) = (Arc::new(Notify::new()), CancellationToken::new());
        let worker = Worker::new(store.clone(), events, snapshot_due.clone(), closing.clone());
        let lineage = worker.lineage();
        store.disk().spawn("event log", worker.run(received))?;
        let queued_bytes = Arc::new(Semaphore::new(store.disk().limits.queued_bytes));
        let (snapshot_lock, members) = Default::default();
        Ok(Machine(Arc::new(Inner {
            store,
            sequencer: Mutex::new(sequencer),
            snapshot_lock,
            jobs,
            queued_bytes,
            snapshot_due,
            closing,
            members,
            lineage,
        })))
    }

    pub(crate) fn set_members(&self, members: Members) {
        self.0.members.send_if_modified(|known| std::mem::replace(known, members) != members);
    }

    pub(crate) fn lineage(&self) -> Lineage {
        self.0.lineage.lock().clone()
    }

    /// The memory of the applied commands that wait for the event log.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.0.store.disk().limits.queued_bytes - self.0.queued_bytes.available_permits()
    }

    /// Whether any tenure has ever begun.
    pub(crate) fn has_begun(&self) -> bool {
        self.0.sequencer.lock().progress.tenure.is_some()
    }

    /// Waits until Raft should build a snapshot: after a checkpoint, or after many entries without one.
    pub(crate) async fn snapshot_due(&self) {
        self.0.snapshot_due.notified().await;
    }

    /// Commits and closes the event log. Call this after Raft has shut down.
    pub(crate) async fn close(&self) {
        self.0.closing.cancel();
        self.0.jobs.closed().await;
    }

    /// Begins a tenure, and returns the storage for its node. Returns `None` if this replica cannot lead now.
    ///
    /// Cancelling `halt` ends the tenure and halts its node. The tenure cancels `halt` when it ends by itself: because
    /// a later one has begun, the event log has failed, or the node has stopped.
    pub(crate) async fn begin_tenure(
        &self,
        raft: &Raft<Types, Machine>,
        clock: u64,
        halt: CancellationToken,
    ) -> Option<ReplicatedStorage> {
        let raft = raft.clone();
        let propose: Propose = Arc::new(move |command| {
            let raft = raft.clone();
            Box::pin(async move { raft.client_write(command).await.ok().map(|response| response.data) })
        });
        self.begin_tenure_with(propose, clock, halt).await
    }

    async fn begin_tenure_with(
        &self,
        propose: Propose,
        clock: u64,
        halt: CancellationToken,
    ) -> Option<ReplicatedStorage> {
        let Outcome::Begun { tenure } = propose(Command::Begin { clock }).await? else { return None };
        let (reporter, reports) = unbounded_channel();
        let (started, start) = oneshot::channel();
        {
            let sequencer = self.0.sequencer.lock();
            if sequencer.progress.tenure != Some(tenure) {
                return None;
            }
            self.0.jobs.send(Job::Lead { tenure, reports: reporter, started }).ok()?;
        }
        let TenureStart { incarnation, clock, recovered, later, log_format, files } = start.await.ok()?;
        let (base, stored) = (Header { tenure, number: 0, clock, running: recovered.ran }, recovered.stored);
        let (mut storage, node) = ReplicatedStorage::new(incarnation, recovered, halt.clone());
        storage.later = later;
        storage.files = files;
        storage.dir = self.0.store.dir();
        node.send_log_format(log_format).await;
        let (jobs, members) = (self.0.jobs.clone(), self.0.members.subscribe());
        let room = Room::new(self.0.store.disk(), self.0.queued_bytes.clone());
        let max_pending = self.0.store.disk().limits.pending_batches;
        let channels = Channels { propose, node, jobs, reports, members, room };
        tokio::spawn(async move {
            let _halt_at_the_end = halt.drop_guard_ref();
            halt.run_until_cancelled(Proposer::new(channels, base, stored, log_format, max_pending).run()).await;
        });
        Some(storage)
    }

    async fn apply_entry(&self, entry: Entry) -> io::Result<Outcome> {
        let is_part = matches!(&entry.payload, EntryPayload::Normal(Command::Batch(batch)) if batch.expects_parts() == Some(true));
        let bytes = match &entry.payload {
            EntryPayload::Normal(command) => {
                (command.size() * if is_part { PART_WEIGHT } else { 1 }).min(self.0.store.disk().limits.queued_bytes)
            }
            _ => 0,
        };
        let memory = self.0.queued_bytes.clone().acquire_many_owned(bytes as u32).await.map_err(worker_ended)?;
        let mut sequencer = self.0.sequencer.lock();
        if is_part && !sequencer.expects_parts {
            self.0.jobs.send(Job::SnapshotIfDue(sequencer.clone())).map_err(worker_ended)?;
        }
        let (outcome, command) = sequencer.admit(entry);
        if let Some(command) = command {
            self.0.jobs.send(Job::Apply(command, memory)).map_err(worker_ended)?;
        }
        Ok(outcome)
    }

    /// All entries in the event log.
    #[cfg(test)]
    pub(crate) async fn read_all(&self) -> Vec<(enroute_types::Position, bytes::Bytes)> {
        let (sender, reader) = oneshot::channel();
        let _ = self.0.jobs.send(Job::Reader(sender));
        let entries = reader.await.expect("the worker runs").entries(enroute_log::After::Position(Default::default()));
        let entries = entries.map(|entry| enroute_node::replication::entry_of(entry.expect("the log is readable")));
        entries.map(|entry| (entry.at, entry.bytes)).collect()
    }
}

/// The worker has reported the cause to the store.
fn worker_ended<E>(_: E) -> io::Error {
    io::Error::other("the event log has failed or is closed")
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = SnapshotFiles;
    type SnapshotBuilder = Machine;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let meta = self.0.sequencer.lock().meta.clone();
        Ok((meta.last_log_id, meta.last_membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        let mut originals = self.0.store.raft_log().originals();
        while let Some((entry, responder)) = entries.try_next().await? {
            let entry = originals.restore(entry).await?;
            let outcome = self.apply_entry(entry).await?;
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Machine {
        self.clone()
    }

    async fn install_snapshot(&mut self, _: &SnapshotMeta, snapshot: SnapshotFiles) -> io::Result<()> {
        let _guard = self.0.snapshot_lock.lock().await;
        let (installed, sequencer) = oneshot::channel();
        self.0.jobs.send(Job::Install(snapshot, installed)).map_err(worker_ended)?;
        let sequencer = sequencer.await.map_err(worker_ended)?;
        *self.0.sequencer.lock() = sequencer;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.0.store.current_snapshot())
    }
}

impl RaftSnapshotBuilder<Types> for Machine {
    type SnapshotData = SnapshotFiles;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let _guard = self.0.snapshot_lock.lock().await;
        let (saved, files) = oneshot::channel();
        let meta = {
            let sequencer = self.0.sequencer.lock();
            if sequencer.expects_parts {
                // A restart needs the parts from the Raft log. Raft ignores an old snapshot, and the worker asks again.
                return Ok(self.0.store.last_snapshot());
            }
            self.0.jobs.send(Job::Snapshot(sequencer.clone(), saved)).map_err(worker_ended)?;
            sequencer.meta.clone()
        };
        Ok(Snapshot { meta, snapshot: files.await.map_err(worker_ended)? })
    }
}

/// The last content that these entries give to a small file, if they write it. This blocks.
pub(crate) fn last_written(
    file: &str,
    entries: impl Iterator<Item = Result<Entry, Error>>,
) -> Result<Option<Vec<u8>>, Error> {
    let mut last = None;
    for entry in entries {
        let EntryPayload::Normal(Command::Batch(batch)) = entry?.payload else { continue };
        for record in batch.records() {
            if let Record::File { name, content } = record
                && name == file
            {
                last = Some(content.to_vec());
            }
        }
    }
    Ok(last)
}

/// Applies the entries that follow the last snapshot, and stores a new one. This blocks, and needs no runtime.
pub(crate) fn replay(store: &StateFiles, entries: impl Iterator<Item = Result<Entry, Error>>) -> Result<(), Error> {
    let (mut events, mut sequencer) = EventLog::open(store.clone())?;
    for entry in entries {
        if let (_, Some(command)) = sequencer.admit(entry?) {
            events.apply(&command)?;
        }
    }
    events.commit()?;
    events.save_snapshot(&sequencer)?;
    events.delete_released()?;
    Ok(events.close()?)
}
