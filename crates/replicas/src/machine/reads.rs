//! The leader's reads of the event log. They run one at a time on another thread, while the worker applies commands.

use crate::store::{Disk, LogKind};
use enroute_broker::Fetched;
use enroute_log::{Error, Log};
use enroute_node::replication::{Fetch, from_log};
use enroute_types::Position;
use futures::future::BoxFuture;
use std::collections::VecDeque;

/// The fetches that have no answer yet, each with the tenure that has asked for it.
#[derive(Default)]
pub(super) struct Reads {
    queued: VecDeque<(u64, Fetch)>,
    running: Option<BoxFuture<'static, Finished>>,
}

pub(super) struct Finished {
    pub(super) tenure: u64,
    pub(super) fetch: Fetch,
    /// The end of the log when the read began.
    pub(super) seen: Position,
    pub(super) result: Result<Fetched, Error>,
}

impl Reads {
    pub(super) fn push(&mut self, tenure: u64, fetch: Fetch) {
        self.queued.push_back((tenure, fetch));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queued.is_empty() && self.running.is_none()
    }

    /// Waits for the next result, or returns `None` if there is no fetch. A read continues if this future is dropped.
    pub(super) async fn next(&mut self, log: &mut Log, disk: &Disk) -> Option<Finished> {
        if self.running.is_none() {
            let (tenure, fetch) = self.queued.pop_front()?;
            let (seen, reader) = (from_log(log.newest()), log.selective_reader());
            let (disk, operation) = (disk.clone(), disk.monitor.begin(LogKind::EventReads));
            let read = move || {
                let _operation = operation;
                Finished { result: fetch.read_with(&reader), tenure, fetch, seen }
            };
            self.running = Some(Box::pin(async move { disk.run(read).await }));
        }
        let finished = self.running.as_mut()?.await;
        self.running = None;
        Some(finished)
    }

    /// Drops all fetches, and waits until no file is being read.
    pub(super) async fn stop(self) {
        if let Some(running) = self.running {
            running.await;
        }
    }
}
