//! The log of the data directory, on a thread of its own: what the core appends while the disk is busy is stored together, next.

use crate::clock::unix_milliseconds;
use crate::context::Shared;
use crate::event_loop::ControlInput;
use crate::{NodeError, Settings};
use bytes::Bytes;
use enroute_broker::{After, Fetched, Input, LogEntry, Position, Recovered, Time};
use enroute_log::{Entry, Error, Found, Log, Part};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, error::TryRecvError, unbounded_channel};
use tokio::time::Instant;

/// The directory within the data directory.
const DIRECTORY: &str = "log";
/// Between two tries while the disk is full.
const AGAIN: Duration = Duration::from_secs(1);

/// Between two tries to begin a part of the log for which there is no room.
const PART_AGAIN: Duration = Duration::from_secs(10);

/// What the core asks of its log.
pub(crate) enum Work {
    Append { at: Position, entry: Bytes },
    Checkpoint(Bytes),
    Fetch { read: u64, after: After, bytes: usize },
    Release { upto: Position },
}

/// The log's thread.
struct Writer {
    /// None before anything is stored: a broker that stores nothing takes no room.
    log: Option<Log>,
    /// What is to be stored when there is one.
    unlogged: Vec<(Position, Bytes)>,
    directory: PathBuf,
    context: Shared,
    /// For how long the broker had run in earlier lives, and when this one began.
    ran: Duration,
    started: Instant,
    is_full: bool,
    /// When to try again to begin a part for which there was no room.
    next_part: Option<Instant>,
    has_failed: bool,
}

/// Opens the log, gives what stands in it, and takes the core's work from then on. When nobody sends any more, the rest is stored.
///
/// # Errors
/// [`NodeError::Damaged`], [`NodeError::DataDir`].
pub(crate) fn start(
    context: &Shared,
    data_dir: &Path,
    started: Instant,
) -> Result<(UnboundedSender<Work>, Recovered), NodeError> {
    let directory = data_dir.join(DIRECTORY);
    let (log, recovered) = if directory.exists() { recover(&directory)? } else { (None, Recovered::default()) };
    let (sender, work) = unbounded_channel();
    let writer = Writer {
        log,
        unlogged: Vec::new(),
        directory,
        context: context.clone(),
        ran: recovered.ran,
        started,
        is_full: false,
        next_part: None,
        has_failed: false,
    };
    context.spawn(async move {
        // It ends when nobody is left who could want anything.
        if let Err(error) = tokio::task::spawn_blocking(move || writer.run(work)).await {
            tracing::error!(%error, "the log's thread has ended");
        }
    });
    Ok((sender, recovered))
}

fn recover(directory: &Path) -> Result<(Option<Log>, Recovered), Error> {
    let (log, found) = Log::open(directory, enroute_log::Settings::default())?;
    let recovered = Recovered {
        checkpoint: found.checkpoint.into(),
        entries: found.after_checkpoint.map(|entry| entry.map(entry_of)).collect::<Result<_, Error>>()?,
        stored: from_log(log.newest()),
        ran: found.running,
        away: Duration::from_millis(unix_milliseconds().saturating_sub(found.clock)),
    };
    Ok((Some(log), recovered))
}

impl Writer {
    fn run(mut self, mut work: UnboundedReceiver<Work>) {
        while let Some(first) = self.next(&mut work) {
            let (mut next, mut reads) = (Some(first), Vec::new());
            while let Some(item) = next.take() {
                match item {
                    Work::Append { at, entry } => self.append(at, entry),
                    Work::Checkpoint(checkpoint) => self.begin_part(&checkpoint),
                    Work::Fetch { read, after, bytes } => reads.push((read, after, bytes)),
                    Work::Release { .. } => {}
                }
                next = work.try_recv().ok();
            }
            self.commit();
            reads.into_iter().for_each(|(read, after, bytes)| self.fetch(read, after, bytes));
        }
    }

    /// The next thing to do. While the disk is full, that is tried again now and then.
    fn next(&mut self, work: &mut UnboundedReceiver<Work>) -> Option<Work> {
        while self.is_full {
            match work.try_recv() {
                Ok(item) => return Some(item),
                Err(TryRecvError::Disconnected) => return None,
                Err(TryRecvError::Empty) => std::thread::sleep(AGAIN), // sleep: until there may be room
            }
            self.commit();
        }
        work.blocking_recv()
    }

    fn append(&mut self, at: Position, entry: Bytes) {
        match &mut self.log {
            _ if self.has_failed => {}
            None => self.unlogged.push((at, entry)),
            Some(log) => {
                let appended = log.append(to_log(at), &entry);
                appended.unwrap_or_else(|error| self.fail(&error));
            }
        }
    }

    /// Begins the log, once there is something to store.
    fn begin(&mut self) {
        match Log::open(&self.directory, enroute_log::Settings::default()) {
            Ok((log, _)) => {
                self.log = Some(log);
                std::mem::take(&mut self.unlogged).into_iter().for_each(|(at, entry)| self.append(at, entry));
            }
            Err(error) => self.on_error(&error),
        }
    }

    /// Stores all that was appended.
    fn commit(&mut self) {
        if !self.unlogged.is_empty() {
            self.begin();
        }
        let running = self.ran + self.started.elapsed();
        let Some(log) = self.log.as_mut().filter(|log| !self.has_failed && log.gathered_bytes() > 0) else { return };
        match log.commit(unix_milliseconds(), running) {
            Ok(stored) => {
                let is_full = log.wants_checkpoint() && self.next_part.is_none_or(|at| at <= Instant::now());
                if std::mem::take(&mut self.is_full) {
                    self.context.is_disk_full.store(false, Ordering::Relaxed);
                    tracing::info!("there is room on the disk again: durable events go on");
                }
                self.tell(Input::Stored { upto: from_log(stored), is_full });
            }
            Err(error) => self.on_error(&error),
        }
    }

    /// Begins a part of the log, and forgets parts that are too old or too many.
    fn begin_part(&mut self, checkpoint: &[u8]) {
        self.commit();
        let running = self.ran + self.started.elapsed();
        let Some(log) = self.log.as_mut().filter(|log| !self.has_failed && log.wants_checkpoint()) else { return };
        let begun = log.begin_segment(checkpoint);
        let Settings { log_bytes: bytes, log_days, .. } = self.context.settings;
        // Running time: a clock that jumps deletes nothing.
        let age = Duration::from_secs(u64::from(log_days) * 24 * 60 * 60);
        let is_over = |log: &Log, part: &Part| log.bytes() > bytes || running.saturating_sub(part.running) > age;
        while let Some(part) = log.oldest_part().filter(|part| is_over(log, part)) {
            if let Err(error) = log.forget(part.before) {
                tracing::warn!(%error, "cannot forget the oldest part of the log");
                break;
            }
        }
        match begun {
            // The log goes on in the old part, and perhaps fits into that.
            Err(Error::Full { .. }) => self.next_part = Some(Instant::now() + PART_AGAIN),
            Err(error) => self.fail(&error),
            Ok(()) => self.next_part = None,
        }
    }

    fn on_error(&mut self, error: &Error) {
        if !matches!(error, Error::Full { .. }) {
            self.fail(error);
        } else if !std::mem::replace(&mut self.is_full, true) {
            self.context.is_disk_full.store(true, Ordering::Relaxed);
            tracing::warn!(%error, "durable events wait until there is room");
        }
    }

    /// Nothing more is stored in this life.
    fn fail(&mut self, error: &Error) {
        if !std::mem::replace(&mut self.has_failed, true) {
            tracing::error!(%error, "the log takes nothing more: durable events are refused");
            self.tell(Input::StorageFailed { reason: error.to_string() });
        }
    }

    fn fetch(&mut self, read: u64, after: After, bytes: usize) {
        let after = match after {
            After::Position(position) => enroute_log::After::Position(to_log(position)),
            After::Ran(ran) => enroute_log::After::Ran(ran.since(Time(0))),
        };
        let found = self.log.as_ref().map_or(Ok(Found::default()), |log| log.read(after, bytes));
        let fetched = match found {
            Ok(Found { entries, end, lost }) => {
                Fetched { entries: entries.into_iter().map(entry_of).collect(), end, lost: lost.map(from_log) }
            }
            Err(error) => {
                tracing::error!(%error, "some of the log cannot be read");
                let upto = if let Error::Unreadable { upto, .. } = error { Some(from_log(upto)) } else { None };
                Fetched { end: upto.is_none(), lost: upto, ..Fetched::default() }
            }
        };
        self.tell(Input::Fetched { read, fetched });
    }

    fn tell(&self, input: Input) {
        // After the core has ended nobody wants to know.
        let _ = self.context.control.blocking_send(ControlInput::Storage(input));
    }
}

fn entry_of(entry: Entry) -> LogEntry {
    LogEntry { at: from_log(entry.position), ran: entry.running, bytes: entry.bytes }
}

fn from_log(position: enroute_log::Position) -> Position {
    Position { incarnation: position.life, number: position.number }
}

fn to_log(position: Position) -> enroute_log::Position {
    enroute_log::Position { life: position.incarnation, number: position.number }
}
