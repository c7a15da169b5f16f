//! The thread that owns the [`EventLog`]. It handles its jobs in order, so a fetch sees every entry that was applied
//! before it.

use super::entry::Command;
use super::event_log::{EventLog, lineage_of};
use super::reads::{Finished, Reads};
use super::sequencer::Sequencer;
use crate::error::{Error, is_transient};
use crate::lineage::Lineage;
use crate::store::{LogKind, SnapshotFiles, StateFiles};
use bytes::Bytes;
use enroute_broker::{Fetched, Recovered};
use enroute_log::Error as LogError;
use enroute_node::replication::{Due, Fetch, LaterEntries, Limits, from_log};
use enroute_types::Position;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use tokio::sync::{Notify, OwnedSemaphorePermit, oneshot};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

/// The longest time for which applied entries stay uncommitted. The Raft log has them meanwhile.
const COMMIT_DELAY: Duration = Duration::from_millis(100);
/// The interval at which retention is applied, and a full disk is tried again.
pub(super) const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// A snapshot is due after this many commands without a checkpoint, which bounds the Raft log of a quiet set.
const COMMANDS_PER_SNAPSHOT: u64 = 65_536;
/// A snapshot is due after this many bytes of commands, which need not all go into the event log.
const BYTES_PER_SNAPSHOT: u64 = 128 << 20;
/// While space is scarce, a snapshot is due after this fraction of the reserve, so that the Raft log stays short.
const SNAPSHOTS_PER_RESERVE: u64 = 4;
/// An estimate of the bytes that the Raft log adds to each command.
const COMMAND_OVERHEAD_BYTES: u64 = 96;

/// A request to the worker. If the worker fails, it drops the job's sender.
pub(super) enum Job {
    /// The permit stands for the command's memory.
    Apply(Command, OwnedSemaphorePermit),
    /// Recovers the state for a tenure that has just begun, and sends it the reports from now on.
    Lead {
        tenure: u64,
        reports: UnboundedSender<Report>,
        started: oneshot::Sender<TenureStart>,
    },
    Limits(Limits),
    Fetch {
        tenure: u64,
        fetch: Fetch,
    },
    Snapshot(Sequencer, oneshot::Sender<SnapshotFiles>),
    /// The last opportunity for a snapshot before the parts of a checkpoint. If the replica is catching up, Raft's
    /// requests may all arrive during later checkpoints.
    SnapshotIfDue(Sequencer),
    Install(SnapshotFiles, oneshot::Sender<Sequencer>),
    #[cfg(test)]
    Reader(oneshot::Sender<enroute_log::Reader>),
}

/// The state with which a tenure begins.
pub(super) struct TenureStart {
    pub(super) incarnation: u64,
    pub(super) clock: u64,
    pub(super) recovered: Recovered,
    pub(super) later: LaterEntries,
    pub(super) log_format: u32,
    pub(super) files: BTreeMap<String, Bytes>,
}

/// A message from the worker to the proposer.
pub(super) enum Report {
    /// The answer to a fetch, which has seen the log at least up to `seen`.
    Fetched {
        fetch: Fetch,
        fetched: Fetched,
        seen: Position,
    },
    /// The fetch has failed for lack of resources, and can be repeated.
    FetchDeferred(Fetch),
    /// The last segment needs a checkpoint. This is sent once for each segment.
    SegmentDue,
    RetentionDue(Due),
}

/// The tenure that this replica leads.
struct Leading {
    tenure: u64,
    reports: UnboundedSender<Report>,
    /// `None` until the node has started.
    limits: Option<Limits>,
    has_asked_for_checkpoint: bool,
    /// The last request to release a segment.
    due: Option<Due>,
}

/// The number and the size of applied commands.
#[derive(Default)]
struct Applied {
    commands: u64,
    bytes: u64,
}

pub(super) struct Worker {
    store: StateFiles,
    events: EventLog,
    reads: Reads,
    leading: Option<Leading>,
    since_snapshot: Applied,
    is_snapshot_due: bool,
    snapshot_due: Arc<Notify>,
    closing: CancellationToken,
    /// A copy of the log's lineage for other threads.
    lineage: Arc<Mutex<Lineage>>,
}

impl Worker {
    pub(super) fn new(store: StateFiles, events: EventLog, due: Arc<Notify>, closing: CancellationToken) -> Worker {
        Worker {
            lineage: Arc::new(Mutex::new(events.lineage.clone())),
            store,
            events,
            reads: Reads::default(),
            leading: None,
            since_snapshot: Applied::default(),
            is_snapshot_due: false,
            snapshot_due: due,
            closing,
        }
    }

    pub(super) fn lineage(&self) -> Arc<Mutex<Lineage>> {
        self.lineage.clone()
    }

    /// Runs until the machine is closed or dropped, or until the log fails. A failure is reported to the store.
    pub(super) async fn run(self, mut jobs: UnboundedReceiver<Job>) {
        let (store, closing) = (self.store.clone(), self.closing.clone());
        match self.serve(&mut jobs).await {
            Ok(()) => {}
            // The Raft log has the entries that are not committed.
            Err(error) if closing.is_cancelled() && is_full(&error) => {}
            Err(error) => store.report(&error),
        }
    }

    async fn serve(mut self, jobs: &mut UnboundedReceiver<Job>) -> Result<(), Error> {
        let closing = self.closing.clone();
        let mut next_tick = Instant::now() + TICK_INTERVAL;
        let mut next_commit = None;
        self.events.measure_space();
        loop {
            let wake_at = next_commit.unwrap_or(next_tick).min(next_tick);
            while jobs.is_empty()
                && self.reads.is_empty()
                && Instant::now() < wake_at
                && self.events.log.rebuild_summaries()
            {}
            let job = tokio::select! {
                biased;
                Some(finished) = self.reads.next(&mut self.events.log, self.store.disk()) => {
                    self.report_read(finished)?;
                    None
                }
                job = jobs.recv() => match job {
                    Some(job) => Some(job),
                    None => break,
                },
                () = closing.cancelled() => break,
                () = sleep_until(wake_at) => None, // sleep: until the next commit or tick
            };
            match job {
                Some(Job::Install(snapshot, installed)) => {
                    if lineage_of(&snapshot.manifest, &self.store)?.diverges_from(&self.events.lineage) {
                        return Err(self.store.report_divergence().into());
                    }
                    // The store replaces the files of the log, which must not be open meanwhile.
                    self.reads.stop().await;
                    drop(self.events);
                    self.store.install(snapshot)?;
                    let (mut events, sequencer) = EventLog::open(self.store.clone())?;
                    events.lineage.keep_longer(self.lineage.lock().clone());
                    self = Worker {
                        lineage: self.lineage,
                        ..Worker::new(self.store, events, self.snapshot_due, self.closing)
                    };
                    let _ = installed.send(sequencer);
                }
                Some(job) => self.handle(job).await?,
                None => {}
            }
            self.lineage.lock().clone_from(&self.events.lineage);
            let now = Instant::now();
            if next_commit.is_some_and(|at| at <= now) {
                self.commit().await?;
            }
            let is_uncommitted = self.events.log.uncommitted_bytes() > 0;
            next_commit = is_uncommitted.then(|| next_commit.filter(|at| *at > now).unwrap_or(now + COMMIT_DELAY));
            if next_tick <= now {
                next_tick = now + TICK_INTERVAL;
                self.tick().await?;
            }
            self.report_limits();
        }
        self.reads.stop().await;
        Ok(self.events.close()?)
    }

    async fn handle(&mut self, job: Job) -> Result<(), Error> {
        match job {
            Job::Apply(command, _memory) => self.apply(&command).await?,
            Job::Lead { tenure, reports, started } => {
                self.commit().await?;
                let (recovered, later) = self.with_room(|events| Ok(events.recover()?)).await?;
                let EventLog { incarnation, times, files, log, .. } = &self.events;
                let _ = started.send(TenureStart {
                    incarnation: *incarnation,
                    clock: times.clock,
                    recovered,
                    later,
                    log_format: log.format(),
                    files: files.clone(),
                });
                self.leading =
                    Some(Leading { tenure, reports, limits: None, has_asked_for_checkpoint: false, due: None });
            }
            Job::Limits(limits) => {
                self.events.set_segment_bytes(limits.log_settings().segment_bytes);
                if let Some(leading) = &mut self.leading {
                    leading.limits = Some(limits);
                }
            }
            Job::Fetch { tenure, fetch } => {
                self.commit().await?;
                self.reads.push(tenure, fetch);
            }
            Job::Snapshot(sequencer, saved) => {
                let _ = saved.send(self.save_snapshot(&sequencer).await?);
                self.since_snapshot = Applied::default();
                self.is_snapshot_due = false;
            }
            Job::SnapshotIfDue(sequencer) => {
                // The snapshot stays due, because Raft learns of it only by asking for one.
                if self.is_snapshot_due {
                    self.save_snapshot(&sequencer).await?;
                }
            }
            #[cfg(test)]
            Job::Reader(reader) => {
                self.commit().await?;
                let _ = reader.send(self.events.log.reader());
            }
            Job::Install(..) => unreachable!("the caller replaces the whole worker"),
        }
        Ok(())
    }

    async fn save_snapshot(&mut self, sequencer: &Sequencer) -> Result<SnapshotFiles, Error> {
        self.commit().await?;
        let snapshot = self.with_room(|events| events.save_snapshot(sequencer)).await?;
        self.delete_released().await?;
        Ok(snapshot)
    }

    fn report_read(&self, Finished { tenure, fetch, seen, result }: Finished) -> Result<(), Error> {
        // An earlier tenure must not take its successor's positions for proof that its own are stored.
        let Some(Leading { reports, .. }) = self.leading.as_ref().filter(|leading| leading.tenure == tenure) else {
            return Ok(());
        };
        let _ = reports.send(match result {
            Ok(fetched) => Report::Fetched { fetch, fetched, seen },
            Err(LogError::Io { source, .. }) if is_transient(&source) => Report::FetchDeferred(fetch),
            Err(LogError::Io { path, source, .. }) if source.kind() == ErrorKind::NotFound => {
                return Err(Error::damaged(&path, "the segment is missing"));
            }
            // The other replicas have these entries, so they are not a gap.
            Err(error) => return Err(error.into()),
        });
        Ok(())
    }

    async fn apply(&mut self, command: &Command) -> Result<(), Error> {
        if matches!(command, Command::Begin { .. }) {
            // Closing the reports ends the previous tenure.
            self.leading = None;
        }
        let released = self.events.released;
        let is_checkpoint = self.with_room(|events| Ok(events.apply(command)?)).await?;
        if is_checkpoint && let Some(leading) = &mut self.leading {
            leading.has_asked_for_checkpoint = false;
        }
        let applied = &mut self.since_snapshot;
        applied.commands += 1;
        applied.bytes += command.size() as u64 + COMMAND_OVERHEAD_BYTES;
        let monitor = &self.store.disk().monitor;
        let scarce = monitor.space().filter(|_| monitor.is_space_scarce());
        let max_bytes = scarce.map_or(BYTES_PER_SNAPSHOT, |space| space.reserve / SNAPSHOTS_PER_RESERVE);
        if is_checkpoint || applied.commands >= COMMANDS_PER_SNAPSHOT || applied.bytes >= max_bytes {
            if is_checkpoint || !self.is_snapshot_due {
                self.snapshot_due.notify_one();
            }
            self.is_snapshot_due = true;
        }
        if self.events.released != released {
            self.delete_released().await?;
        }
        Ok(())
    }

    async fn commit(&mut self) -> Result<(), Error> {
        self.with_room(|events| Ok(events.commit()?)).await
    }

    async fn delete_released(&mut self) -> Result<bool, Error> {
        self.with_room(EventLog::delete_released).await
    }

    /// Repeats a step until there is disk space and a file descriptor for it. Committed entries must not be skipped,
    /// so all other jobs wait.
    async fn with_room<T>(&mut self, mut step: impl FnMut(&mut EventLog) -> Result<T, Error>) -> Result<T, Error> {
        let _operation = self.store.disk().monitor.begin(LogKind::Events);
        let mut was_full = false;
        loop {
            match step(&mut self.events) {
                Err(error) if is_full(&error) && !self.closing.is_cancelled() => {
                    was_full = true;
                    self.store.set_full(true);
                }
                Err(Error::Io { source, .. }) if is_transient(&source) && !self.closing.is_cancelled() => {}
                result => {
                    if was_full {
                        self.store.set_full(false);
                    }
                    return result;
                }
            }
            self.events.free_space();
            self.closing.run_until_cancelled(sleep(TICK_INTERVAL)).await; // sleep: retry delay
        }
    }

    async fn tick(&mut self) -> Result<(), Error> {
        self.delete_released().await?;
        // The spare file would keep expired events on the disk.
        self.events.log.remove_spare();
        self.events.measure_space();
        if let Some(error) = self.events.log.take_summary_error() {
            tracing::warn!(%error, "a segment has no summaries, so filtered replays of it are slower");
        }
        // A request for a snapshot has no effect while an earlier one is built, or while a checkpoint is incomplete.
        if self.is_snapshot_due {
            self.snapshot_due.notify_one();
        }
        self.leading.take_if(|leading| leading.reports.is_closed());
        if let Some(leading) = &mut self.leading {
            leading.due = None;
        }
        Ok(())
    }

    /// Asks the leader's core for a checkpoint, and to release the oldest segment, if the log exceeds a limit.
    fn report_limits(&mut self) {
        let Some(leading) = &mut self.leading else { return };
        let Some(limits) = leading.limits else { return };
        let EventLog { log, times, released, .. } = &self.events;
        if !leading.has_asked_for_checkpoint && limits.is_segment_due(log, times.running) {
            leading.has_asked_for_checkpoint = true;
            let _ = leading.reports.send(Report::SegmentDue);
        }
        // A released segment stays while a snapshot needs it, which must not stop retention at the other replicas.
        let due = limits.due_after(log, from_log(*released), times.running);
        if std::mem::replace(&mut leading.due, due) != due
            && let Some(due) = due
        {
            let _ = leading.reports.send(Report::RetentionDue(due));
        }
    }
}

fn is_full(error: &Error) -> bool {
    let Error::Io { source, .. } = error else { return false };
    matches!(source.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}
