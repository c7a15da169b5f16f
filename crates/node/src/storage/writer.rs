//! The log's thread. Everything that the core appends while the disk is busy goes into the next commit.

use super::fetch::Fetch;
use super::next_segment::{NextSegment, write_whole};
use super::reads::Reads;
use super::retention::{Due, Limits, Suspends};
use super::space::{AMPLE_BYTES, Space};
use super::time_records::TimeRecords;
use super::usage::Usage;
use super::{LogRequest, from_log, gaps, log_files, summaries, to_log};
use crate::channels::event_loop::ControlInput;
use crate::clock::unix_milliseconds;
use crate::run_clock::RunClock;
use crate::storage::StorageContext;
use bytes::Bytes;
use enroute_broker::output::Checkpoint;
use enroute_broker::{Fetched, Input, Keeping, LOG_FORMAT, LogEntry};
use enroute_log::{Error, Log};
use enroute_types::{Position, Problem};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::time::Instant;

/// Delay before another attempt to start a segment.
const SEGMENT_RETRY_DELAY: Duration = Duration::from_secs(10);
/// Kinds of [`Problem`] for new files and deletions that the system refuses.
const LOG_UNWRITABLE: &str = "log_unwritable";
const RETENTION_FAILED: &str = "retention_failed";

/// Whether the process (`EMFILE`) or the system (`ENFILE`) has too many open files.
fn is_out_of_descriptors(error: &Error) -> bool {
    matches!(error, Error::Io { source, .. } if cfg!(unix) && matches!(source.raw_os_error(), Some(23 | 24)))
}

pub(super) struct Writer {
    context: StorageContext,
    data_dir: PathBuf,
    next_segment: Option<NextSegment>,
    log: Option<Log>,
    usage: Usage,
    limits: Limits,
    /// Entries that wait for the log to be created.
    unlogged: Vec<(Position, Bytes)>,
    /// The running time of earlier runs, and the clock of this one.
    ran: Duration,
    clock: RunClock,
    suspends: Suspends,
    time_records: TimeRecords,
    is_recording_failing: bool,
    reads: Reads,
    /// The last request to release a segment.
    due: Option<Due>,
    /// The last request to release one early, for room on the disk.
    room_request: Option<Due>,
    /// Whether the pending gaps are appended, and their file can go once they are committed.
    are_gaps_appended: bool,
    is_disk_full: bool,
    /// The room that the core knows of.
    room: u64,
    /// Whether the last attempt to open a file for writing has failed.
    is_open_failing: bool,
    next_segment_attempt: Option<Instant>,
    /// Whether the core has been asked for a checkpoint that has not arrived, or whose prefix is being written.
    awaits_checkpoint: bool,
    has_failed: bool,
}

impl Writer {
    pub(super) fn new(
        context: StorageContext,
        data_dir: PathBuf,
        log: Option<Log>,
        usage: Usage,
        limits: Limits,
        ran: Duration,
        clock: RunClock,
    ) -> Writer {
        let stored = log.as_ref().map_or(Position::default(), |log| from_log(log.newest()));
        Writer {
            reads: Reads::new(context.clone(), data_dir.clone(), stored),
            context,
            data_dir,
            log,
            usage,
            limits,
            unlogged: Vec::new(),
            ran,
            clock,
            suspends: Suspends::default(),
            time_records: TimeRecords::after(ran),
            is_recording_failing: false,
            due: None,
            room_request: None,
            are_gaps_appended: false,
            is_disk_full: false,
            room: AMPLE_BYTES,
            is_open_failing: false,
            next_segment: None,
            next_segment_attempt: None,
            awaits_checkpoint: false,
            has_failed: false,
        }
    }

    /// Runs until the core is gone, and then closes the log.
    pub(super) fn run(mut self, mut work: UnboundedReceiver<LogRequest>) {
        self.report_room();
        while let Some(first) = self.next_request(&mut work) {
            let mut next = Some(first);
            let mut reads = Vec::new();
            let mut is_tick = false;
            while let Some(item) = next {
                match item {
                    LogRequest::Append { at, entry } => self.append(at, entry),
                    LogRequest::Checkpoint(checkpoint) => self.begin_segment(&checkpoint),
                    LogRequest::Fetch(fetch) => reads.push(fetch),
                    LogRequest::Release { upto } => self.release(upto),
                    LogRequest::GapsAppended => self.are_gaps_appended = true,
                    LogRequest::Tick => is_tick = true,
                    LogRequest::Limits(_) | LogRequest::Incarnation(_) | LogRequest::File { .. } => {}
                }
                next = work.try_recv().ok();
            }
            let has_committed = self.commit();
            if has_committed || (is_tick && self.wants_segment()) {
                self.confirm();
            }
            if let Some(log) = &mut self.log {
                log.summarise();
                if let Some(error) = log.take_summary_error() {
                    tracing::warn!(%error, "a segment has no summaries, so filtered replays of it are slower");
                }
            }
            if is_tick {
                self.due = None;
                self.room_request = None;
                reads.extend(self.reads.take_failed());
                self.record_time();
                self.report_room();
            }
            for read in reads {
                self.fetch(read);
            }
            self.apply_retention();
            self.clear_gaps();
        }
        let running = self.running();
        self.reads.stop();
        drop(self.next_segment);
        if let Some(Err(error)) = self.log.map(|log| log.close(unix_milliseconds(), running)) {
            tracing::warn!(%error, "cannot write the log's closing record");
        }
    }

    /// Waits for a request, and meanwhile writes the next segment and rebuilds missing summaries.
    fn next_request(&mut self, work: &mut UnboundedReceiver<LogRequest>) -> Option<LogRequest> {
        loop {
            let has_written = self.continue_segment();
            match work.try_recv() {
                Err(TryRecvError::Empty) if has_written => {}
                Err(TryRecvError::Empty) if self.log.as_mut().is_some_and(Log::rebuild_summaries) => {}
                Err(TryRecvError::Empty) => return work.blocking_recv(),
                received => return received.ok(),
            }
        }
    }

    /// Takes a step towards the next segment, if there is one. After the last, it asks for the second checkpoint.
    fn continue_segment(&mut self) -> bool {
        let next = self.next_segment.as_mut().filter(|next| next.has_steps());
        let Some((next, log)) = next.zip(self.log.as_mut()) else { return false };
        next.step(log);
        if !next.has_steps() {
            self.awaits_checkpoint = false;
            self.confirm();
        }
        true
    }

    fn running(&self) -> Duration {
        self.ran + self.clock.elapsed()
    }

    fn append(&mut self, at: Position, entry: Bytes) {
        match &self.usage {
            Usage::Skipped { cause, .. } => {
                self.fail(&cause.to_string());
                return;
            }
            Usage::Bookkeeping | Usage::ReadOnly if !LogEntry::is_bookkeeping(&entry) => self.begin_data(),
            Usage::Bookkeeping | Usage::ReadOnly | Usage::Data => {}
        }
        match &mut self.log {
            _ if self.has_failed => {}
            None => self.unlogged.push((at, entry)),
            Some(log) => {
                let appended = log.append(to_log(at), &entry);
                appended.unwrap_or_else(|error| self.fail(&error));
            }
        }
    }

    fn begin_data(&mut self) {
        self.usage = Usage::Data;
        if self.reserves_segment()
            && let Some(log) = &mut self.log
        {
            log.reserve_segment();
        }
    }

    fn create_log(&mut self) {
        let settings = self.limits.log_settings();
        let first = if self.reserves_segment() { settings } else { enroute_log::Settings { segment_bytes: 0 } };
        match log_files(&self.data_dir).open(first) {
            Ok((mut log, ..)) => {
                log.set_settings(settings);
                // The disk may have been read-only at the start.
                self.send_control(ControlInput::Storage(Input::LogFormat(log.format())));
                self.on_opened();
                log.keep_summaries(summaries::settings(&self.data_dir));
                self.log = Some(log);
                for (at, entry) in std::mem::take(&mut self.unlogged) {
                    self.append(at, entry);
                }
            }
            Err(error) if is_out_of_descriptors(&error) => self.on_open_error(&error),
            Err(error) => self.on_write_error(&error),
        }
    }

    fn space(&self) -> Option<Space> {
        Space::measure(&self.data_dir, self.log.as_ref(), self.limits)
    }

    fn reserves_segment(&self) -> bool {
        matches!(self.usage, Usage::Data) && self.space().is_none_or(Space::fits_segment)
    }

    /// Adapts the size of segments to the last checkpoint and to the disk. Returns whether it has changed.
    fn resize_segments(&mut self, space: Option<Space>) -> bool {
        // A segment that is being prepared has to stay due.
        let Some(log) = self.log.as_mut().filter(|_| self.next_segment.is_none()) else { return false };
        let before = self.limits.log_settings();
        self.limits = self.limits.with_checkpoint(log.checkpoint_bytes(), space.map(|space| space.capacity(log)));
        log.set_settings(self.limits.log_settings());
        self.limits.log_settings() != before
    }

    /// Tells the core how many bytes of events it may accept, unless that is ample as before.
    fn report_room(&mut self) {
        let mut space = self.space();
        if self.resize_segments(space) {
            space = self.space();
        }
        if let Some(log) = self.log.as_mut().filter(|_| space.is_some_and(|space| !space.fits_segment())) {
            log.remove_spare();
            space = self.space();
        }
        let bytes = space.map_or(AMPLE_BYTES, |space| space.room(self.log.as_ref()));
        if std::mem::replace(&mut self.room, bytes).min(bytes) < AMPLE_BYTES {
            self.send_control(ControlInput::Storage(Input::DiskRoom { bytes }));
        }
    }

    /// Commits what was appended. Returns whether anything was stored.
    fn commit(&mut self) -> bool {
        if !self.unlogged.is_empty() && !self.has_failed {
            self.create_log();
        }
        let running = self.running();
        let Some(log) = self.log.as_mut().filter(|log| !self.has_failed && log.uncommitted_bytes() > 0) else {
            return false;
        };
        self.time_records.on_change();
        if let Err(error) = log.commit(unix_milliseconds(), running) {
            self.on_write_error(&error);
            return false;
        }
        if std::mem::take(&mut self.is_disk_full) {
            self.context.problems.is_disk_full.store(false, Ordering::Relaxed);
            tracing::info!("the disk has free space again; storing durable events resumes");
        }
        true
    }

    /// Reports the stored position to the core, and asks it for a checkpoint if a new segment is due.
    fn confirm(&mut self) {
        self.report_room();
        if let Some(log) = &self.log {
            let is_full = self.wants_segment() && !std::mem::replace(&mut self.awaits_checkpoint, true);
            self.reads.report_stored(from_log(log.newest()), is_full);
        }
    }

    fn wants_segment(&self) -> bool {
        let Some(log) = self.log.as_ref().filter(|_| !self.has_failed) else { return false };
        (log.format() < LOG_FORMAT || self.limits.is_segment_due(log, self.running()))
            && self.next_segment_attempt.is_none_or(|at| at <= Instant::now())
    }

    fn begin_segment(&mut self, checkpoint: &Checkpoint) {
        // These receipts need not wait for the segment.
        if self.commit() {
            self.confirm();
        }
        let is_wanted = self.wants_segment();
        let fits = self.reserves_segment();
        let prepared = self.next_segment.take();
        if let Some(log) = self.log.as_ref().filter(|_| is_wanted && fits && prepared.is_none()) {
            self.next_segment = NextSegment::prepare(checkpoint, log);
        }
        self.awaits_checkpoint = self.next_segment.is_some();
        self.report_prefix();
        if let Some(log) = self.log.as_mut().filter(|_| is_wanted && !self.awaits_checkpoint) {
            let finished = prepared.and_then(|next| next.finish(checkpoint, log));
            let write = || write_whole(checkpoint, log);
            let begun = match finished.or_else(|| fits.then(write)) {
                None | Some(Err(Error::Full { .. })) => log.begin_small_segment(&checkpoint.to_bytes()),
                Some(begun) => begun,
            };
            match begun {
                Ok(()) => {
                    let format = Input::LogFormat(log.format());
                    self.next_segment_attempt = None;
                    self.send_control(ControlInput::Storage(format));
                    self.on_opened();
                }
                // The last segment grows meanwhile.
                Err(error @ Error::Io { .. }) => {
                    self.next_segment_attempt = Some(Instant::now() + SEGMENT_RETRY_DELAY);
                    self.on_open_error(&error);
                }
                Err(Error::Full { .. } | Error::NotCommitted) => {
                    self.next_segment_attempt = Some(Instant::now() + SEGMENT_RETRY_DELAY);
                }
                Err(error) => self.fail(&error),
            }
        }
        self.report_room();
    }

    fn report_prefix(&self) {
        self.send_control(ControlInput::StoringPrefix(self.next_segment.is_some()));
    }

    /// Asks the core to release the oldest segment if it exceeds a limit: immediately, and again after each tick.
    fn apply_retention(&mut self) {
        let running = self.running();
        self.suspends.update(self.clock.suspended(), running, self.limits);
        let Some(log) = &self.log else { return };
        let suspended = log.oldest_segment().map_or(Duration::ZERO, |oldest| self.suspends.since(oldest.running));
        let awake = running.saturating_sub(suspended);
        let due = self.limits.due(log, awake);
        if std::mem::replace(&mut self.due, due) != due
            && let Some(due) = due
        {
            self.send(Input::RetentionDue {
                upto: due.upto,
                is_over_size: due.is_over_size,
                keeping: self.keeping(due),
            });
        }
        let needs_room = self.limits.yields_to_disk && due.is_none() && Space::is_scarce(self.room, self.limits);
        let oldest = self.limits.oldest(log, awake).filter(|_| needs_room);
        if std::mem::replace(&mut self.room_request, oldest) != oldest
            && let Some(oldest) = oldest
        {
            self.send(Input::RoomNeeded { upto: oldest.upto, keeping: self.keeping(oldest) });
        }
    }

    fn keeping(&self, due: Due) -> Keeping {
        due.keeping(self.space().zip(self.log.as_ref()).map(|(space, log)| space.room_for_copies(log)), true)
    }

    fn release(&mut self, upto: Position) {
        // The core's record of what it loses has to be stored first, unless only the deletion makes room for it.
        if self.commit() {
            self.confirm();
        }
        let Some(log) = &mut self.log else { return };
        let released = log.delete_before(to_log(Position { number: upto.number.saturating_add(1), ..upto }));
        // A busy log reuses the file soon. A quiet one would keep expired events on the disk.
        if self.is_disk_full || !self.due.is_some_and(|due| due.is_over_size) {
            log.remove_spare();
        }
        self.next_segment_attempt = None;
        match released {
            Ok(()) => self.on_opened(),
            // Nothing was deleted, so the segment is due again at the next tick.
            Err(error) if is_out_of_descriptors(&error) => self.on_open_error(&error),
            Err(error) => {
                tracing::warn!(%error, "retention cannot delete the oldest segment of the log");
                let remedy = "check the permissions of the log directory, and restart the broker";
                self.context.problems.report(Problem::new(RETENTION_FAILED, error.to_string(), remedy));
            }
        }
        self.report_room();
    }

    fn record_time(&mut self) {
        let running = self.running();
        let Some(log) = self.log.as_mut() else { return };
        let Some(question) = self.time_records.take_due(running) else { return };
        let error = log.record_time(unix_milliseconds(), running).err();
        if error.is_none() {
            // Without an answer, the records stay frequent.
            let _ = self.context.core.control.try_send(ControlInput::IdleRecordInterval(question));
        }
        let was_failing = std::mem::replace(&mut self.is_recording_failing, error.is_some());
        if let Some(error) = error.filter(|_| !was_failing) {
            tracing::warn!(%error, "cannot update the log's state file; the broker keeps trying");
        }
    }

    /// Deletes the file of pending gaps once the log has them.
    fn clear_gaps(&mut self) {
        let is_committed =
            || self.unlogged.is_empty() && self.log.as_ref().is_none_or(|log| log.uncommitted_bytes() == 0);
        if self.are_gaps_appended && !self.has_failed && is_committed() {
            self.are_gaps_appended = false;
            if let Err(error) = gaps::clear(&self.data_dir) {
                tracing::warn!(%error, "the next start will report the same gaps again");
            }
        }
    }

    fn on_open_error(&mut self, error: &Error) {
        if !std::mem::replace(&mut self.is_open_failing, true) {
            tracing::warn!(%error, "cannot open a file of the log; the broker keeps trying");
        }
        let remedy = "check the limit of open files, and the permissions of the log directory";
        self.context.problems.report(Problem::new(LOG_UNWRITABLE, error.to_string(), remedy));
    }

    fn on_opened(&mut self) {
        if std::mem::take(&mut self.is_open_failing) {
            self.context.problems.clear(LOG_UNWRITABLE);
        }
    }

    fn on_write_error(&mut self, error: &Error) {
        if !matches!(error, Error::Full { .. }) {
            self.fail(error);
        } else if !std::mem::replace(&mut self.is_disk_full, true) {
            self.context.problems.is_disk_full.store(true, Ordering::Relaxed);
            tracing::warn!(%error, "durable events are waiting for free disk space");
            // Any input ends the wait of the publishers, who would otherwise learn of it only after a timeout.
            self.send_control(ControlInput::Storage(Input::DiskRoom { bytes: self.room }));
        }
    }

    /// Nothing more is stored in this run.
    fn fail(&mut self, error: &impl std::fmt::Display) {
        if !std::mem::replace(&mut self.has_failed, true) {
            tracing::error!(%error, "cannot write to the log; durable events are refused until the broker is restarted");
            self.send(Input::StorageFailed { reason: error.to_string() });
            self.next_segment = None;
            self.report_prefix();
            if self.context.is_unattended {
                self.context.tasks.fail(format!("its storage has failed, and a restart may cure that: {error}"));
            }
        }
    }

    fn fetch(&mut self, fetch: Fetch) {
        match &mut self.log {
            Some(log) => self.reads.start(fetch, log.selective_reader()),
            None => self.send(Input::Fetched { read: fetch.read, fetched: Fetched::default() }),
        }
    }

    fn send(&self, input: Input) {
        self.send_control(ControlInput::Storage(input));
    }

    fn send_control(&self, input: ControlInput) {
        // The core may have ended already.
        let _ = self.context.core.control.blocking_send(input);
    }
}
