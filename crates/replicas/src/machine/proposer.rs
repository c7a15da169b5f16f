//! The leader's task that turns the requests of its node into batches, and reports them as stored.
//!
//! 1. A request is proposed immediately while few batches are pending. Otherwise requests gather into full batches.
//! 2. Raft refuses proposals while its lease has lapsed, and then accepts later ones. The [sequencer](super::sequencer)
//!    ignores those, and the proposer repeats all pending batches in order.
//! 3. The core takes the end of a fetch for the end of all that is stored. A fetch that has found nothing is therefore
//!    repeated if more has been stored meanwhile, and then only answers advance the stored position until it is done.
//! 4. A [checkpoint](super::checkpoints) travels in parts of the size of a batch. Unless they are urgent, only one is
//!    pending at a time, so that a receipt waits for no more than that.

use super::Members;
use super::checkpoints::Checkpoints;
use super::entry::{Batch, BatchBuilder, Command, Header, Outcome, Record};
use super::room::Room;
use super::worker::{Job, Report, TICK_INTERVAL};
use enroute_broker::Input;
use enroute_node::replication::{Fetch, LogRequest, NodePort, align_with_stored, to_log};
use enroute_types::Position;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep_until};

/// The size at which a batch takes no more records.
pub(super) const BATCH_BYTES: usize = 1 << 20;
/// A batch that is not full is proposed only while fewer than this many are pending.
const MAX_PENDING_PARTIAL: usize = 2;
/// The delay before refused batches are proposed again.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// An idle leader proposes an empty batch after this time, because retention ages the log by the batches' running time.
/// After a crash, at most this much running time counts as downtime.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
/// The tenure of a stopped node ends if no batch could be proposed for this long. Its last requests have no receipts.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Proposes a command to Raft. The result is its outcome, or `None` if it was refused or its fate is unknown.
pub(super) type Propose = Arc<dyn Fn(Command) -> BoxFuture<'static, Option<Outcome>> + Send + Sync>;

/// A batch that is not known to be applied.
struct Pending {
    batch: Batch,
    /// The last position in this batch or an earlier one.
    upto: Position,
    /// The callers that wait for its files.
    waiting: Vec<oneshot::Sender<()>>,
}

/// The channels of a proposer.
pub(super) struct Channels {
    pub(super) propose: Propose,
    pub(super) node: NodePort,
    pub(super) jobs: UnboundedSender<Job>,
    /// Closes when another tenure begins or the worker fails.
    pub(super) reports: UnboundedReceiver<Report>,
    pub(super) members: watch::Receiver<Members>,
    pub(super) room: Room,
}

pub(super) struct Proposer {
    channels: Channels,
    /// The number of the last batch, and the times at which the tenure began.
    base: Header,
    checkpoints: Checkpoints,
    /// The records that are not in a batch yet, and the callers that wait for them.
    open: BatchBuilder,
    waiting: Vec<oneshot::Sender<()>>,
    pending: VecDeque<Pending>,
    /// No more requests are taken while this many batches are pending. It is at least [`MAX_PENDING_PARTIAL`].
    max_pending: usize,
    last_batch_at: Instant,
    /// The answers that Raft still owes, each with the number of its batch.
    proposals: FuturesUnordered<BoxFuture<'static, (u64, Option<Outcome>)>>,
    retry_at: Option<Instant>,
    /// The last position that was requested, applied, and reported to the core.
    appended: Position,
    applied: Position,
    reported: Position,
    /// The numbers of the fetches that are being repeated under rule 3.
    repeated: BTreeSet<u64>,
    deferred_fetches: Vec<Fetch>,
    has_node_stopped: bool,
}

impl Proposer {
    /// `base` has the tenure, its first times and the number 0. `stored` is the last position of earlier tenures.
    pub(super) fn new(
        channels: Channels,
        base: Header,
        stored: Position,
        log_format: u32,
        max_pending: usize,
    ) -> Proposer {
        Proposer {
            channels,
            base,
            checkpoints: Checkpoints::new(log_format),
            open: BatchBuilder::default(),
            waiting: Vec::new(),
            pending: VecDeque::new(),
            max_pending,
            last_batch_at: Instant::now(),
            proposals: FuturesUnordered::new(),
            retry_at: None,
            appended: stored,
            applied: stored,
            reported: stored,
            repeated: BTreeSet::new(),
            deferred_fetches: Vec::new(),
            has_node_stopped: false,
        }
    }

    /// Runs until the tenure is superseded, the worker has failed, or the node has stopped and all is applied.
    pub(super) async fn run(mut self) {
        let mut ticks = interval_at(Instant::now() + TICK_INTERVAL, TICK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.channels.members.mark_changed();
        while !(self.has_node_stopped && self.pending.is_empty()) {
            // While the pipeline is busy, requests do not wake this task. It collects them with the next answer.
            let takes_requests = !self.has_node_stopped && self.pending.len() < MAX_PENDING_PARTIAL;
            let (retry_at, had_prefix) = (self.retry_at, self.checkpoints.has_prefix());
            tokio::select! {
                biased;
                report = self.channels.reports.recv() => match report {
                    Some(report) => self.on_report(report).await,
                    None => return,
                },
                Some((number, outcome)) = self.proposals.next() => match outcome {
                    Some(Outcome::Superseded) => return,
                    outcome => self.on_outcome(number, outcome),
                },
                Ok(()) = self.channels.members.changed() => {
                    let format = self.channels.members.borrow().format;
                    self.checkpoints.allow_format(format);
                    self.report_room().await;
                }
                _ = ticks.tick() => {
                    if self.channels.node.requests.is_closed() && self.last_batch_at.elapsed() > DRAIN_TIMEOUT {
                        return;
                    }
                    self.tick();
                    self.report_room().await;
                }
                // sleep: retry delay
                () = async { sleep_until(retry_at.unwrap_or_else(Instant::now)).await }, if retry_at.is_some() => {
                    self.retry_at = None;
                    for index in 0..self.pending.len() {
                        self.propose(index);
                    }
                }
                request = self.channels.node.requests.recv(), if takes_requests => match request {
                    Some(request) => self.on_request(request),
                    None => self.on_node_stopped(),
                },
            }
            if self.repeated.is_empty() {
                self.report_stored(self.applied).await;
            }
            self.take_requests();
            if self.checkpoints.has_prefix() != had_prefix {
                self.channels.node.send_storing_prefix(!had_prefix).await;
            }
            if let Some(format) = self.checkpoints.take_begun_format() {
                self.channels.node.send_log_format(format).await;
            }
        }
    }

    /// Afterwards the pipeline is full, or no part of a checkpoint is urgent.
    fn take_requests(&mut self) {
        while !self.has_node_stopped && self.pending.len() < self.max_pending {
            if self.checkpoints.is_next_urgent() {
                self.propose_part();
                continue;
            }
            match self.channels.node.requests.try_recv() {
                Ok(request) => self.on_request(request),
                Err(TryRecvError::Disconnected) => self.on_node_stopped(),
                Err(TryRecvError::Empty) if self.checkpoints.has_next() && !self.is_part_pending() => {
                    self.propose_part()
                }
                Err(TryRecvError::Empty) => break,
            }
        }
        if self.open.len() > 0 && self.pending.len() < MAX_PENDING_PARTIAL {
            self.close_batch();
        }
    }

    fn is_part_pending(&self) -> bool {
        self.pending.iter().any(|pending| pending.batch.expects_parts().is_some())
    }

    fn propose_part(&mut self) {
        if self.open.len() > 0 {
            self.close_batch();
        }
        self.checkpoints.push_next(to_log(self.appended), |record| self.open.push(record));
        self.close_batch();
    }

    fn on_request(&mut self, request: LogRequest) {
        match request {
            LogRequest::Append { at, entry } => {
                self.open.push(Record::Append { at: to_log(at), entry: &entry });
                self.appended = at;
                self.checkpoints.note_entry(entry.len());
            }
            LogRequest::Checkpoint(checkpoint) => self.checkpoints.accept(checkpoint, &self.channels.room),
            LogRequest::Release { upto } => self.open.push(Record::Release { upto: to_log(upto) }),
            LogRequest::Incarnation(incarnation) => self.open.push(Record::Incarnation(incarnation)),
            LogRequest::File { name, content, stored } => {
                self.open.push(Record::File { name, content: content.as_bytes() });
                self.waiting.extend(stored);
            }
            LogRequest::Fetch(fetch) => self.fetch(fetch),
            LogRequest::Limits(limits) => {
                self.checkpoints.segment_bytes = limits.log_settings().segment_bytes;
                let _ = self.channels.jobs.send(Job::Limits(limits));
            }
            LogRequest::GapsAppended | LogRequest::Tick => {}
        }
        if self.open.len() >= BATCH_BYTES {
            self.close_batch();
        }
    }

    /// The last batch also records the running time.
    fn on_node_stopped(&mut self) {
        self.has_node_stopped = true;
        self.close_batch();
    }

    fn tick(&mut self) {
        if self.pending.is_empty() && self.last_batch_at.elapsed() >= IDLE_INTERVAL {
            self.close_batch();
        }
        for fetch in std::mem::take(&mut self.deferred_fetches) {
            self.fetch(fetch);
        }
    }

    fn close_batch(&mut self) {
        self.base.number += 1;
        self.last_batch_at = Instant::now();
        // The leader's own wall clock may be wrong, so the set's clock advances with the monotonic one.
        let elapsed = self.last_batch_at - self.channels.node.started;
        let (clock, running) =
            (self.base.clock.saturating_add(elapsed.as_millis() as u64), self.base.running + elapsed);
        let batch = self.open.finish(Header { clock, running, ..self.base });
        self.pending.push_back(Pending { batch, upto: self.appended, waiting: std::mem::take(&mut self.waiting) });
        if self.retry_at.is_none() {
            self.propose(self.pending.len() - 1);
        }
    }

    fn propose(&mut self, index: usize) {
        let batch = self.pending[index].batch.clone();
        let number = batch.header.number;
        let outcome = (self.channels.propose)(Command::Batch(batch));
        self.proposals.push(Box::pin(async move { (number, outcome.await) }));
    }

    fn on_outcome(&mut self, number: u64, outcome: Option<Outcome>) {
        if let Some(Outcome::AppliedUpto(applied)) = outcome {
            while let Some(done) = self.pending.pop_front_if(|pending| pending.batch.header.number <= applied) {
                self.applied = done.upto;
                for caller in done.waiting {
                    let _ = caller.send(());
                }
            }
        }
        if self.pending.front().is_some_and(|pending| pending.batch.header.number <= number) {
            self.proposals.clear();
            self.retry_at = Some(Instant::now() + RETRY_DELAY);
        }
    }

    fn fetch(&mut self, fetch: Fetch) {
        // If the worker has ended, the next turn notices that its reports have too.
        let _ = self.channels.jobs.send(Job::Fetch { tenure: self.base.tenure, fetch });
    }

    async fn on_report(&mut self, report: Report) {
        match report {
            Report::Fetched { fetch, mut fetched, seen } => {
                self.report_stored(seen).await;
                if align_with_stored(&mut fetched, seen, self.reported) {
                    self.repeated.remove(&fetch.read);
                    self.channels.node.send(Input::Fetched { read: fetch.read, fetched }).await;
                } else {
                    self.repeated.insert(fetch.read);
                    self.fetch(fetch);
                }
            }
            Report::FetchDeferred(fetch) => {
                self.repeated.remove(&fetch.read);
                self.deferred_fetches.push(fetch);
            }
            Report::SegmentDue => self.checkpoints.request(),
            Report::RetentionDue(due) => {
                self.report_room().await;
                let may_copy = self.channels.members.borrow().read_bundles;
                self.channels.node.send_retention_due(due, self.channels.room.for_copies(), may_copy).await;
            }
        }
    }

    async fn report_room(&mut self) {
        let members = *self.channels.members.borrow();
        if let Some(bytes) = self.channels.room.update(members) {
            self.channels.node.send_disk_room(bytes).await;
        }
    }

    async fn report_stored(&mut self, upto: Position) {
        let is_full = self.checkpoints.take_request();
        if upto > self.reported || is_full {
            self.reported = self.reported.max(upto);
            self.report_room().await;
            self.channels.node.send(Input::Stored { upto: self.reported, is_full }).await;
        }
    }
}
