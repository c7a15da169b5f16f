//! The Raft log's thread. Everything that arrives while the disk is busy goes into the next commit.

use super::index::{Change, Index};
use super::{Progress, position};
use crate::error::{Error, is_transient};
use crate::store::faults::{Faults, Source};
use crate::store::{Disk, LogKind, encoding};
use crate::types::Entry;
use enroute_log::{Log, Position};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::oneshot;

const FULL_DISK_RETRY_DELAY: Duration = Duration::from_millis(500);

pub(super) type Callback = Box<dyn FnOnce(io::Result<()>) + Send>;

pub(super) enum Request {
    Write {
        record: u64,
        change: Change,
        /// It shares its bytes with the cache, so a backlog takes its memory only once.
        entry: Option<Entry>,
    },
    /// Asks for a call when all earlier records are durable.
    Confirm(Callback),
    BeginSegment,
    /// The sender is dropped when the log is closed.
    Close(oneshot::Sender<()>),
}

pub(in crate::store) struct Writer {
    pub(super) log: Log,
    /// The state after the records that `log` has been given.
    pub(super) index: Index,
    pub(super) requests: UnboundedReceiver<Request>,
    pub(super) progress: Arc<Progress>,
    pub(super) disk: Disk,
    pub(super) faults: Faults,
}

impl Writer {
    /// Runs until the log is closed or a write fails. Later requests fail, because nothing receives them.
    pub(in crate::store) async fn run(mut self) {
        let (mut callbacks, mut closing) = (Vec::new(), None);
        let served = self.serve(&mut callbacks, &mut closing).await;
        let Writer { log, mut requests, faults, .. } = self;
        // The log's lock is released before anyone learns that this thread has ended.
        let ended = served.and_then(|()| log.close(0, Duration::ZERO)).map_err(Error::from);
        if let Err(error) = &ended {
            faults.report(error);
        }
        requests.close();
        while let Some(request) = requests.recv().await {
            if let Request::Confirm(callback) = request {
                callbacks.push(callback);
            }
        }
        for callback in callbacks {
            callback(Err(ended.as_ref().err().map_or_else(super::closed, |error| io::Error::other(error.to_string()))));
        }
    }

    async fn serve(
        &mut self,
        callbacks: &mut Vec<Callback>,
        closing: &mut Option<oneshot::Sender<()>>,
    ) -> Result<(), enroute_log::Error> {
        while closing.is_none()
            && let Some(first) = self.requests.recv().await
        {
            let operation = self.disk.monitor.begin(LogKind::Raft);
            self.disk.delay().await;
            let needed = self.first_needed();
            let (mut next, mut wants_segment) = (Some(first), false);
            while let Some(request) = next.take() {
                match request {
                    Request::Write { record, change, entry } => {
                        let mut bytes = Vec::new();
                        encoding::put(&mut bytes, &change);
                        if let Some(entry) = &entry {
                            encoding::put(&mut bytes, &entry.payload);
                        }
                        self.log.append(position(record), &bytes)?;
                        self.index.apply(record, &change);
                    }
                    Request::Confirm(callback) => callbacks.push(callback),
                    Request::BeginSegment => wants_segment = true,
                    Request::Close(done) => *closing = Some(done),
                }
                if closing.is_none() && self.log.uncommitted_bytes() < self.disk.limits.commit_bytes {
                    next = self.requests.try_recv().ok();
                }
            }
            self.commit(needed).await?;
            drop(operation);
            for callback in callbacks.drain(..) {
                callback(Ok(()));
            }
            if self.log.wants_checkpoint() || (wants_segment && self.log.active_since().is_some()) {
                self.begin_segment()?;
            }
            let _operation = self.disk.monitor.begin(LogKind::Raft);
            // A large checkpoint frees many segments at once, so commits come between their deletions.
            while self.delete_oldest(self.first_needed())?
                && (self.requests.is_empty() || self.disk.monitor.is_space_scarce())
            {}
        }
        Ok(())
    }

    /// Commits, and waits for space if the disk is full. The committed state needs no record before `needed`.
    async fn commit(&mut self, needed: Position) -> Result<(), enroute_log::Error> {
        let has_records = self.log.uncommitted_bytes() > 0;
        loop {
            let committed = self.log.commit(0, Duration::ZERO);
            let is_full = matches!(committed, Err(enroute_log::Error::Full { .. }));
            if is_full && self.delete_oldest(needed)? {
                continue;
            }
            self.faults.set_full(Source::RaftLog, is_full);
            if !is_full || self.progress.is_closing.load(Ordering::Relaxed) {
                self.progress.durable.store(committed?.number, Ordering::Release);
                if has_records {
                    self.disk.monitor.record_sync(self.disk.monitor.wait_of(LogKind::Raft));
                }
                return Ok(());
            }
            tokio::time::sleep(FULL_DISK_RETRY_DELAY).await; // sleep: the system does not announce free space
        }
    }

    fn begin_segment(&mut self) -> Result<(), enroute_log::Error> {
        let mut checkpoint = Vec::new();
        encoding::put(&mut checkpoint, &self.index);
        let _operation = self.disk.monitor.begin(LogKind::Raft);
        match self.disk.begin_segment(&mut self.log, &checkpoint) {
            // The log continues in the old segment.
            Err(enroute_log::Error::Full { .. }) => Ok(()),
            Err(enroute_log::Error::Io { source, .. }) if is_transient(&source) => Ok(()),
            begun => begun,
        }
    }

    fn first_needed(&self) -> Position {
        position(self.index.first_record().unwrap_or(u64::MAX))
    }

    /// Deletes the oldest segment if it ends before `needed`, and returns whether it is gone. The last segment's
    /// checkpoint has the vote and the purged id.
    fn delete_oldest(&mut self, needed: Position) -> Result<bool, enroute_log::Error> {
        let Some(oldest) = self.log.oldest_segment().filter(|oldest| oldest.before <= needed) else { return Ok(false) };
        match self.log.delete_before(oldest.before) {
            Err(enroute_log::Error::Io { source, .. }) if is_transient(&source) => return Ok(false),
            deleted => deleted?,
        }
        // A busy log reuses the file soon. A quiet one would keep expired events on the disk.
        if oldest.bytes < self.disk.limits.segment_bytes / 2 || self.disk.monitor.is_space_scarce() {
            self.log.remove_spare();
        }
        Ok(true)
    }
}
