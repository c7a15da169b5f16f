//! The thread that reads the log for the core, so that no commit waits for a scan. It starts with the first read.

use super::fetch::{Fetch, align_with_stored};
use super::{LOG_DAMAGED, StorageContext, from_log};
use crate::channels::event_loop::ControlInput;
use enroute_broker::{Fetched, Input, ReadFilter};
use enroute_log::{Error, SelectiveReader};
use enroute_types::{Position, Problem};
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

/// The kind of [`Problem`] for reads that the system refuses.
const LOG_UNREADABLE: &str = "log_unreadable";

type Job = (Fetch, SelectiveReader);

/// The writer's handle of the reads.
pub(super) struct Reads {
    fetcher: Arc<Fetcher>,
    thread: Option<(UnboundedSender<Job>, JoinHandle<()>)>,
}

struct Fetcher {
    context: StorageContext,
    data_dir: PathBuf,
    /// The position that the core knows as stored. Its lock orders the answers among the reports of commits.
    stored: Mutex<Position>,
    /// Reads to repeat at the next tick.
    failed: Mutex<Vec<Fetch>>,
    /// The last damage that was logged, by the end of its range.
    logged_damage: Mutex<Option<Position>>,
}

impl Reads {
    pub(super) fn new(context: StorageContext, data_dir: PathBuf, stored: Position) -> Reads {
        let fetcher = Fetcher {
            context,
            data_dir,
            stored: Mutex::new(stored),
            failed: Mutex::default(),
            logged_damage: Mutex::default(),
        };
        Reads { fetcher: Arc::new(fetcher), thread: None }
    }

    /// Reports a commit to the core. Answers include its entries from now on.
    pub(super) fn report_stored(&self, upto: Position, is_full: bool) {
        let mut stored = self.fetcher.stored.lock();
        *stored = upto;
        self.fetcher.send(Input::Stored { upto, is_full });
    }

    /// Queues a read. The caller performs it in a small node, or if no thread can be started.
    pub(super) fn start(&mut self, fetch: Fetch, reader: SelectiveReader) {
        if !cfg!(enroute_small) && self.thread.is_none() {
            let fetcher = self.fetcher.clone();
            let (jobs, mut queued) = unbounded_channel();
            let thread = std::thread::Builder::new().name("log reader".into()).spawn(move || {
                while let Some(job) = queued.blocking_recv().filter(|_| !queued.is_closed()) {
                    fetcher.answer(job);
                }
            });
            self.thread = thread.ok().map(|thread| (jobs, thread));
        }
        match self.thread.as_ref().filter(|_| !cfg!(enroute_small)) {
            Some((jobs, _)) => jobs.send((fetch, reader)).unwrap_or_else(|unsent| self.fetcher.answer(unsent.0)),
            None => self.fetcher.answer((fetch, reader)),
        }
    }

    pub(super) fn take_failed(&self) -> Vec<Fetch> {
        std::mem::take(&mut self.fetcher.failed.lock())
    }

    /// Drops the queued reads, and waits for the one that is under way.
    pub(super) fn stop(self) {
        if let Some((jobs, thread)) = self.thread.filter(|_| !cfg!(enroute_small)) {
            drop(jobs);
            if thread.join().is_err() {
                tracing::error!("the thread that reads the log has failed");
            }
        }
    }
}

impl Fetcher {
    fn answer(&self, (fetch, reader): Job) {
        if self.try_answer(&fetch, &reader).is_none() {
            self.failed.lock().push(fetch);
        }
    }

    /// Returns `None` if the read has to be repeated later.
    fn try_answer(&self, fetch: &Fetch, reader: &SelectiveReader) -> Option<()> {
        let seen = *self.stored.lock();
        let mut fetched = self.read(fetch, reader)?;
        let stored = self.stored.lock();
        if !align_with_stored(&mut fetched, seen, *stored) {
            // This reads only the latest commits, and the lock keeps further ones from overtaking it.
            fetched = self.read(fetch, reader)?;
            align_with_stored(&mut fetched, *stored, *stored);
        }
        if self.failed.lock().is_empty() {
            self.context.problems.clear(LOG_UNREADABLE);
        }
        self.send(Input::Fetched { read: fetch.read, fetched });
        Some(())
    }

    fn read(&self, fetch: &Fetch, reader: &SelectiveReader) -> Option<Fetched> {
        match fetch.read_with(reader) {
            Ok(fetched) => Some(fetched),
            Err(error @ Error::Unreadable { upto, .. }) => {
                self.report_damage(&error, from_log(upto));
                Some(Fetched { lost: Some(from_log(upto)), ..Fetched::default() })
            }
            Err(_) if fetch.filter.as_ref().is_some_and(ReadFilter::is_optional) => Some(Fetched::default()),
            // The entries may be intact, as when the process is out of file descriptors. Any answer would skip them.
            Err(error) => {
                if !self.context.problems.all().iter().any(|problem| problem.kind == LOG_UNREADABLE) {
                    tracing::error!(%error, "cannot read the log; the broker keeps trying");
                }
                let remedy = "check the disk, the file's permissions and the limit of open files";
                self.context.problems.report(Problem::new(LOG_UNREADABLE, error.to_string(), remedy));
                None
            }
        }
    }

    fn report_damage(&self, error: &Error, upto: Position) {
        if self.logged_damage.lock().replace(upto) != Some(upto) {
            tracing::error!(%error, "a part of the log is unreadable; its readers are notified of a gap");
            let remedy = format!("stop the broker and run `enroute log repair --data-dir {}`", self.data_dir.display());
            self.context.problems.report(Problem::new(LOG_DAMAGED, error.to_string(), remedy));
        }
    }

    fn send(&self, input: Input) {
        // The core may have ended already.
        let _ = self.context.core.control.blocking_send(ControlInput::Storage(input));
    }
}
