//! The log in the data directory: opening it, writing and reading it on two threads, and the operator's tools.
//!
//! | file | content |
//! | --- | --- |
//! | `log/` | the segments |
//! | `log.state` | the log's extent and the running time; see [`LogFiles`] |
//! | `log.summaries/` | a cache that lets filtered reads skip blocks; see [`summaries`] |
//! | `log.gaps` | losses that the next start has to report; see [`gaps`] |
//! | `log.damaged-N/` | the original segments that a repair has replaced |

mod backup;
pub(crate) mod data_dir;
mod fetch;
pub(crate) mod file_writer;
mod gaps;
mod next_segment;
mod reads;
mod recovery;
pub(crate) mod relative_dir;
mod repair;
pub mod replication;
mod retention;
pub(crate) mod space;
mod summaries;
mod thread;
mod time_records;
mod usage;
mod writer;

pub use backup::{BackupReport, backup};
pub(crate) use recovery::Recovery;
pub use repair::{LogDamage, LogReport, LostRange, check_log, repair_log};
pub(crate) use thread::LogThread;

use crate::channels::event_loop::{ControlInput, CoreHandle};
use crate::clock::downtime_since;
use crate::platform::copy_owner;
use crate::problems::Problems;
use crate::run_clock::RunClock;
use crate::tasks::Tasks;
use crate::{DataDir, NodeError, Settings};
use bytes::Bytes;
use enroute_broker::output::Checkpoint;
use enroute_broker::{Input, LOG_FORMAT, LogEntry};
use enroute_log::{Entry, Error, Log, LogFiles};
use enroute_types::{Position, Problem};
use fetch::Fetch;
use gaps::{Cause, PendingGap};
use recovery::Unknown;
use retention::Limits;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedSender, WeakUnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use tokio::time::{MissedTickBehavior, interval};
use usage::Usage;
use writer::Writer;

pub(crate) const LOG_DIRECTORY: &str = "log";
const STATE_FILE: &str = "log.state";
/// The kind of [`Problem`] for a damaged, repaired or restored log.
const LOG_DAMAGED: &str = "log_damaged";
/// The interval at which retention is applied and failed writes and reads are retried.
const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// A request to the log's thread, or to a [replicated storage](replication).
#[derive(Debug)]
pub enum LogRequest {
    /// See [`Output::Append`](enroute_broker::output::Output::Append).
    Append {
        /// The position of the entry.
        at: Position,
        /// Its content.
        entry: Bytes,
    },
    /// See [`Output::Checkpoint`](enroute_broker::output::Output::Checkpoint).
    Checkpoint(Checkpoint),
    /// Reads entries.
    Fetch(Fetch),
    /// Allows retention to delete entries.
    Release {
        /// The last position that may be deleted.
        upto: Position,
    },
    /// Only for the log's thread: the core has appended its record of the pending gaps.
    GapsAppended,
    /// Only for the log's thread: time has passed.
    Tick,
    /// Only for a replicated storage: the node's retention limits. This is the first request.
    Limits(Limits),
    /// Only for a replicated storage: later runs must have a higher incarnation than this.
    Incarnation(u64),
    /// Only for a replicated storage: replaces a small file.
    File {
        /// The name that the file has in an ordinary data directory.
        name: &'static str,
        /// The new content.
        content: String,
        /// Answered when the file is stored.
        stored: Option<oneshot::Sender<()>>,
    },
}

/// The handles that the storage needs.
#[derive(Clone)]
pub(crate) struct StorageContext {
    pub(crate) tasks: Arc<Tasks>,
    pub(crate) core: CoreHandle,
    pub(crate) problems: Arc<Problems>,
    /// See [`Settings::unattended`].
    pub(crate) is_unattended: bool,
}

/// An opened log whose thread has not started yet.
pub(crate) struct Storage {
    data_dir: PathBuf,
    /// `None` until something is stored: a broker that stores nothing takes no space.
    log: Option<Log>,
    usage: Usage,
    limits: Limits,
    recovered: Recovery,
    gaps: Vec<PendingGap>,
    incarnation: u64,
}

impl Storage {
    /// Opens and verifies the log, and chooses the incarnation of this run.
    ///
    /// # Errors
    /// [`NodeError::Damaged`], [`NodeError::DataDir`].
    pub(crate) fn open(
        data_dir: &DataDir,
        settings: &Settings,
        is_leaf: bool,
        memory_limit: Option<u64>,
    ) -> Result<Storage, NodeError> {
        backup::refuse_incomplete(data_dir.path())?;
        let disk_size = space::file_system(data_dir.path()).map(|disk| disk.size_bytes).filter(|bytes| *bytes > 0);
        let limits = Limits::new(settings).on_device(is_leaf, disk_size, memory_limit);
        match Storage::open_intact(data_dir, settings, limits) {
            Err(NodeError::Damaged { path, .. }) if settings.unattended => {
                tracing::warn!(file = %path.display(), "the log is damaged, so the broker repairs it");
                repair::repair_unattended(data_dir.path())?;
                Storage::open_intact(data_dir, settings, limits)
            }
            opened => opened,
        }
    }

    fn open_intact(data_dir: &DataDir, settings: &Settings, limits: Limits) -> Result<Storage, NodeError> {
        let path = data_dir.path();
        let files = log_files(path);
        let gaps = gaps::read(path)?;
        // An archive has to be written, and so has the report of a loss.
        let may_be_read_only = !settings.archive && gaps.is_empty();
        let (usage, (mut log, recovered)) = match files.exist().then(|| recover(&files, limits)) {
            Some(Ok((log, recovered))) => (Ok(Usage::of(&recovered)), (log, recovered)),
            Some(Err(error)) if may_be_read_only => (Usage::skip(&files, error), Default::default()),
            Some(Err(error)) => (Err(error), Default::default()),
            None if may_be_read_only => (Ok(Usage::without_log(path)), Default::default()),
            None => (Ok(Usage::Bookkeeping), Default::default()),
        };
        let usage = usage.map_err(|error| start_error(error, path))?;
        require_known(recovered.unknown(), path)?;
        if let Some(log) = &mut log {
            log.keep_summaries(summaries::settings(path));
        }
        let lost = gaps.iter().map(|gap| gap.until.unwrap_or(gap.after));
        let newest = if let Usage::Skipped { newest, .. } = usage { newest } else { recovered.first.stored };
        let incarnation = data_dir.begin_incarnation(lost.fold(newest, Position::max).incarnation);
        Ok(Storage { data_dir: path.to_owned(), log, usage, limits, recovered, gaps, incarnation })
    }

    pub(crate) fn incarnation(&self) -> u64 {
        self.incarnation
    }

    pub(crate) fn is_downtime_unknown(&self) -> bool {
        self.recovered.is_downtime_unknown
    }

    /// Whether a restore or a repair has taken the end of the log.
    pub(crate) fn has_lost_tail(&self) -> bool {
        self.gaps.iter().any(|gap| gap.until.is_none())
    }

    pub(crate) fn is_restored(&self) -> bool {
        gaps::has_restore(&self.gaps)
    }

    /// Starts the log's thread, which closes the log when the returned sender is dropped.
    ///
    /// Call this before the core's task starts, so that the core learns of gaps before it serves anyone.
    pub(crate) fn start(
        self,
        context: &StorageContext,
        clock: RunClock,
    ) -> Result<(UnboundedSender<LogRequest>, Recovery, Arc<LogThread>), NodeError> {
        let format = Input::LogFormat(self.log.as_ref().map_or(self.usage.initial_format(), Log::format));
        // The channel is still empty.
        let _ = context.core.control.try_send(ControlInput::Storage(format));
        let gaps_handled = report_gaps(&self.gaps, self.incarnation, context);
        let Storage { data_dir, log, usage, limits, recovered, .. } = self;
        let writer = Writer::new(context.clone(), data_dir.clone(), log, usage, limits, recovered.first.ran, clock);
        let (sender, work) = unbounded_channel();
        let ticks = send_ticks(sender.downgrade(), gaps_handled);
        let (thread, mut end) = LogThread::spawn(move || writer.run(work))
            .map_err(|error| data_dir::failed("start a thread for", &data_dir, error))?;
        let awaited = Arc::clone(&thread);
        context.tasks.spawn(async move {
            let ended = tokio::select! {
                ended = &mut end => ended,
                () = ticks => end.await,
            };
            if ended.is_err() {
                tracing::error!("the log's thread has failed");
            }
            drop(awaited);
        });
        Ok((sender, recovered, thread))
    }
}

/// Queues the pending gaps for the core. The receiver is answered when the core has handled them.
fn report_gaps(gaps: &[PendingGap], incarnation: u64, context: &StorageContext) -> Option<oneshot::Receiver<u64>> {
    let cause = match gaps.last()?.cause {
        Cause::Repair => "the log was repaired, and the durable events in its damaged parts are lost",
        Cause::Restore => "the data directory was restored, and durable events stored after the backup are lost",
        Cause::Detach => "the log comes from a replica that may have lacked the last durable events of its set",
    };
    tracing::warn!("{cause}; subscribers are notified of the gap");
    let remedy = "publish the lost events again if you have them; the next restart clears this condition";
    context.problems.report(Problem::new(LOG_DAMAGED, cause, remedy));
    let now = Position { incarnation, number: 0 };
    for gap in gaps {
        let input = Input::LogGap { after: gap.after, until: gap.until.unwrap_or(now) };
        context.core.control.try_send(ControlInput::Storage(input)).ok()?;
    }
    // The core handles inputs in order, so any question serves as a barrier.
    let (question, answer) = oneshot::channel();
    context.core.control.try_send(ControlInput::FilterCount(question)).ok()?;
    Some(answer)
}

/// Wakes the log's thread regularly, without keeping it alive.
async fn send_ticks(work: WeakUnboundedSender<LogRequest>, gaps_handled: Option<oneshot::Receiver<u64>>) {
    let send = |item| work.upgrade().is_some_and(|work| work.send(item).is_ok());
    if let Some(handled) = gaps_handled
        && handled.await.is_ok()
    {
        send(LogRequest::GapsAppended);
    }
    let mut ticks = interval(TICK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while send(LogRequest::Tick) {
        ticks.tick().await;
    }
}

fn log_files(data_dir: &Path) -> LogFiles {
    LogFiles::new(data_dir.join(LOG_DIRECTORY), data_dir.join(STATE_FILE)).with_format(LOG_FORMAT)
}

fn recover(files: &LogFiles, limits: Limits) -> Result<(Option<Log>, Recovery), Error> {
    let (mut log, found, opening) = files.open(limits.log_settings())?;
    if opening.was_torn {
        tracing::warn!(
            "removed an incomplete write from the end of the log; a crash leaves one that was not acknowledged"
        );
    }
    if opening.is_state_damaged {
        tracing::warn!("{STATE_FILE} was unreadable, so a loss at the start or end of the log could not be detected");
    }
    let away = downtime_since(found.clock, opening.downtime);
    log.set_downtime(away);
    // The downtime is now counted up to this moment. If the write fails, the next periodic one reports it.
    let _ = log.record_time(crate::clock::unix_milliseconds(), found.running);
    let recovered = Recovery::read(&log, found, away)?;
    Ok((Some(log), recovered))
}

/// Refuses a log with a part that this release does not know. That is no damage, so nothing may repair it.
pub(crate) fn require_known(unknown: Option<Unknown>, data_dir: &Path) -> Result<(), NodeError> {
    let part = match unknown {
        None => return Ok(()),
        Some(Unknown::Checkpoint) => "a section of the checkpoint".to_owned(),
        Some(Unknown::Entry(Position { incarnation, number })) => format!("entry {incarnation}.{number}"),
    };
    let reason = format!(
        "{part} of its log is unknown to this release. Start the newer release that wrote it, or restore a backup from \
         before the upgrade"
    );
    Err(data_dir::failed("use", data_dir, std::io::Error::other(reason)))
}

fn start_error(error: Error, data_dir: &Path) -> NodeError {
    let (path, offset, reason) = match error {
        Error::Damaged { file, offset, cure } => (file, offset, cure),
        Error::Unreadable { file, offset, .. } => (file, offset, "a write is unreadable".to_owned()),
        error => return error.into(),
    };
    let place = if offset > 0 { format!(" (at byte {offset})") } else { String::new() };
    let reason = format!(
        "{reason}{place}. Restore a backup, or run `enroute log repair --data-dir {}` to keep what is readable and \
         report the rest as a gap",
        data_dir.display()
    );
    NodeError::Damaged { path, reason }
}

/// Applies [`copy_owner`] to a file, or to a directory and the files directly in it.
fn copy_owner_to_all(from: &Path, to: &Path) {
    copy_owner(from, to);
    for file in to.read_dir().into_iter().flatten().flatten() {
        copy_owner(from, &file.path());
    }
}

/// Converts an entry of the log for the core.
pub fn entry_of(entry: Entry) -> LogEntry {
    LogEntry { at: from_log(entry.position), ran: entry.running, bytes: entry.bytes }
}

/// Converts a position of the log for the core.
pub fn from_log(position: enroute_log::Position) -> Position {
    Position { incarnation: position.life, number: position.number }
}

/// Converts a position of the core for the log.
pub fn to_log(position: Position) -> enroute_log::Position {
    enroute_log::Position { life: position.incarnation, number: position.number }
}
