//! The task that owns the core. It feeds inputs in and queues outputs, and never waits for a client, a link or the
//! disk.

mod control;
mod disconnecting;
mod fan_out;
mod inserter;
mod match_cost;
mod matching;
mod memory;
mod outputs;
mod regions;
mod rights;
mod setup;
mod slow_clients;
mod stopping;
mod traffic;

pub(crate) use control::forward_rule_changes;

use crate::channels::event_loop::{ControlInput, Traffic};
use crate::clock::unix_time;
use crate::endpoints::client::ClientEntry;
use crate::endpoints::link::{Link, PastNeighbours};
use crate::local::LocalBroker;
use crate::memory::Memory;
use crate::problems::Problems;
use crate::queues::backlog::Backlog;
use crate::queues::long_filters::LongFilters;
use crate::queues::outbox::{Budget, Reporters};
use crate::queues::taken::TakenDeliveries;
use crate::run_clock::{MIN_SUSPEND, RunClock};
use crate::security::macs::MacKeys;
use crate::security::refusals::Refusals;
use crate::security::signatures::Signer;
use crate::status::health::HealthTracker;
use crate::storage::LogRequest;
use crate::storage::file_writer::FileWriter;
use enroute_broker::output::Output;
use enroute_broker::{Broker, Input, Interested, WatchId};
use enroute_filter::Filter;
use enroute_types::{ClientId, LinkId, Position, Time};
use fan_out::FanOut;
use inserter::Inserter;
use match_cost::MatchCost;
use parking_lot::MappedMutexGuard;
use regions::RegionBytes;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc::{self, UnboundedSender};
use tokio::sync::{OwnedSemaphorePermit, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use traffic::{InterruptedSource, MAX_IDLE_WORK_DELAY, poll_turn};

/// Writers are woken at the end of a batch, or at this interval during a long one. A writer whose queue could overflow
/// before that is woken [immediately](crate::queues::backlog::WakeUp::Immediately).
const WAKE_INTERVAL: Duration = Duration::from_millis(1);
/// The broker counts as carrying events for this long after the last one.
const RECENT_EVENT_WINDOW: Duration = Duration::from_secs(60);
/// The longest time for which a full queue blocks a source at once.
const BACKPRESSURE_TIMEOUT: Duration = Duration::from_secs(1);

/// The handles that the event loop needs.
pub(crate) struct LoopContext {
    pub(crate) local: Arc<LocalBroker>,
    pub(crate) refusals: Arc<Refusals>,
    pub(crate) health: Arc<HealthTracker>,
    pub(crate) problems: Arc<Problems>,
    pub(crate) long_filters: Arc<LongFilters>,
    pub(crate) budget: Arc<Budget>,
    pub(crate) reporters: Arc<Reporters>,
    pub(crate) memory: Arc<Memory>,
    pub(crate) lost_at_shutdown: Arc<AtomicU64>,
    pub(crate) stopping: CancellationToken,
    pub(crate) dials_ended: CancellationToken,
    pub(crate) closing: CancellationToken,
}

/// The core, and the queues that receive its outputs.
pub(crate) struct EventLoop {
    context: LoopContext,
    broker: Broker,
    file_writer: Option<FileWriter>,
    log: Option<UnboundedSender<LogRequest>>,
    clock: RunClock,
    /// The total length of the suspends that the core knows of.
    suspended: Duration,
    links: BTreeMap<LinkId, Arc<Link>>,
    past_neighbours: PastNeighbours,
    /// Links that are closed for the core and are still draining.
    closing: BTreeMap<LinkId, Arc<Link>>,
    clients: BTreeMap<ClientId, Arc<ClientEntry>>,
    fan_out: FanOut,
    taken: Arc<TakenDeliveries>,
    watches: BTreeMap<WatchId, watch::Sender<Interested>>,
    /// Callers of `joined`, each with the number of other brokers that it waits for.
    joining: Vec<(usize, oneshot::Sender<()>)>,
    outputs: Vec<Output>,
    /// The number of threads that may match a batch of events.
    threads: usize,
    /// The time per event that they have taken, while the batches that they have matched are handled.
    match_time: Option<Duration>,
    /// The cost of each [stage](matching::Stage).
    match_costs: [MatchCost; 2],
    /// The time that events have taken while the core's idle work has been waiting.
    idle_work_delay: Duration,
    inserter: Inserter,
    signer: Signer,
    mac_keys: MacKeys,
    /// Links that an overflow has closed. The core is notified after the current outputs are dispatched.
    overflowed: Vec<LinkId>,
    /// The receiver whose full queue requires the current source to be blocked.
    backpressure: Option<Endpoint>,
    /// The receiver whose queue is about to drop events in this turn.
    nearly_full: Option<Endpoint>,
    /// The receivers that block a source, in the order of their deadlines.
    held: VecDeque<(Instant, Endpoint)>,
    /// The writers to wake at the end of the batch.
    to_wake: Vec<Endpoint>,
    /// Clients whose receipt for a single event is delayed until that event has been written.
    deferred_receipts: Vec<ClientId>,
    last_event: Option<Instant>,
    /// Sources with an interrupted batch, in round-robin order. Each client or link appears at most once.
    interrupted: VecDeque<InterruptedSource>,
    /// The time at which publishers stop waiting for the disk's next commit.
    disk_deadline: Option<Instant>,
    /// The earliest time for the next review of the queues.
    next_review: Instant,
    /// The position of the last commit.
    stored: Position,
    /// Set once the broker has begun to leave: the time at which it closes its links in any case.
    leaves_until: Option<Instant>,
    /// The bytes of the links to other regions that have ended.
    region_bytes: RegionBytes,
}

/// A client or a link, as a source or a receiver of events.
#[derive(Clone, Copy, PartialEq)]
enum Endpoint {
    Client(ClientId),
    Link(LinkId),
}

impl EventLoop {
    /// Runs until the node is stopped and all links and clients have ended.
    pub(crate) async fn run(mut self, mut control: mpsc::Receiver<ControlInput>, mut traffic: mpsc::Receiver<Traffic>) {
        let stopping = self.context.stopping.clone();
        let mut last_yield = Instant::now();
        // From the first call on, the core leaves the pace of that work to this loop.
        self.do_idle_work();
        self.review_archive();
        while !self.has_left() {
            let awaits_disk = self.awaits_disk();
            let wake = self.wake_at().into_iter().chain(awaits_disk.and(self.disk_deadline)).min();
            tokio::select! {
                biased;
                () = stopping.cancelled(), if self.leaves_until.is_none() => self.begin_leaving(&mut control, &mut traffic),
                () = self.context.reporters.added() => self.on_reports(),
                Some(input) = control.recv() => {
                    self.on_control(input);
                    if let Ok(item) = traffic.try_recv() {
                        self.on_batches(item, &mut traffic, &mut control);
                    }
                }
                Some(item) = traffic.recv() => self.on_batches(item, &mut traffic, &mut control),
                () = tokio::time::sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => {
                    self.handle(Input::Timer);
                }
                _ = poll_fn(|context| poll_turn(&mut self.interrupted, awaits_disk, context)) => {}
                () = self.taken.batch() => {}
                // The other tasks run first, and may bring more input.
                () = tokio::task::yield_now(), if self.broker.has_idle_work() => self.do_idle_work(),
            }
            self.resume_next();
            self.report_taken_batch();
            if self.idle_work_delay >= MAX_IDLE_WORK_DELAY {
                self.do_idle_work();
            }
            self.release_held();
            let has_input = !(control.is_empty() && traffic.is_empty());
            self.flush_fan_out(has_input);
            self.review_memory();
            self.review_archive();
            let is_idle = !has_input && self.interrupted.is_empty();
            self.wake_for_receipts(is_idle).await;
            // Woken writers, and the polling of sockets, may be waiting for this thread.
            if is_idle {
                last_yield = Instant::now();
            } else if last_yield.elapsed() >= WAKE_INTERVAL {
                yield_now(self.has_recent_events()).await;
                last_yield = Instant::now();
            }
        }
        self.close_all(control, traffic).await;
    }

    /// Lets the links tell the leaves when the archive ceases or resumes to store.
    fn review_archive(&self) {
        if let can_archive @ Some(_) = self.broker.can_archive() {
            self.context
                .local
                .can_archive
                .send_if_modified(|known| std::mem::replace(known, can_archive) != can_archive);
        }
    }

    fn has_recent_events(&self) -> bool {
        self.last_event.is_some_and(|at| at.elapsed() < RECENT_EVENT_WINDOW)
    }

    /// Returns a source's permit, or hands it to the full queue that blocks the source.
    fn release_source(&mut self, permit: OwnedSemaphorePermit) {
        if let Some(slow) = self.backpressure.take() {
            self.hold(slow, permit);
        }
    }

    fn hold(&mut self, slow: Endpoint, permit: OwnedSemaphorePermit) {
        let until = Instant::now() + BACKPRESSURE_TIMEOUT;
        if self.backlog(slow).map(|mut backlog| backlog.hold(permit, until)).is_some() {
            self.held.push_back((until, slow));
        }
    }

    /// Locks the event queue of a client or link, unless it is gone.
    fn backlog(&self, endpoint: Endpoint) -> Option<MappedMutexGuard<'_, Backlog>> {
        match endpoint {
            Endpoint::Client(client) => Some(self.clients.get(&client)?.outbox.backlog()),
            Endpoint::Link(link) => Some(self.links.get(&link)?.events.backlog()),
        }
    }

    fn release_held(&mut self) {
        if self.held.is_empty() {
            return;
        }
        let now = Instant::now();
        while let Some((_, slow)) = self.held.pop_front_if(|(until, _)| *until <= now) {
            if let Some(mut backlog) = self.backlog(slow) {
                backlog.release(now);
            }
        }
    }

    fn wake_at(&self) -> Option<Instant> {
        let core = self.broker.wake_at().into_iter().chain(self.broker.archive_stalls_at()).min();
        let core = core.map(|time| self.clock.instant_at(Duration::from_micros(time.0)));
        let held = self.held.front().map(|(until, _)| *until);
        core.into_iter().chain(held).min()
    }

    fn now(&self) -> Time {
        Time(u64::try_from(self.clock.elapsed().as_micros()).unwrap_or(u64::MAX))
    }

    /// Tells the core of a suspend. An overdue timer shows one that the clock cannot, such as that of a stopped process.
    fn report_suspend(&mut self, now: Time) {
        let unreported = self.clock.suspended() - self.suspended;
        let length = unreported.max(self.broker.wake_at().map_or(Duration::ZERO, |due| now.since(due)));
        if length >= MIN_SUSPEND {
            self.suspended += unreported;
            self.broker.note_suspend(length, now);
        }
    }

    fn handle(&mut self, input: Input) {
        let now = self.now();
        self.report_suspend(now);
        self.broker.set_wall_clock(unix_time(), now);
        self.broker.process(input, now, &mut self.outputs);
        self.dispatch_outputs(now);
        self.flush_notifications();
    }

    /// Wakes the writers and notifies the watchers after one or more inputs.
    fn flush_notifications(&mut self) {
        self.wake_writers();
        self.notify_watchers();
        self.notify_joined();
    }

    /// Wakes the writers of deferred receipts. If the loop is idle, the event's writer runs first: waking both together
    /// would make tokio wake another thread.
    async fn wake_for_receipts(&mut self, is_idle: bool) {
        if is_idle && !self.deferred_receipts.is_empty() {
            tokio::task::yield_now().await;
        }
        for entry in self.deferred_receipts.drain(..).filter_map(|client| self.clients.get(&client)) {
            entry.outbox.wake();
        }
    }

    fn wake_writers(&mut self) {
        for endpoint in self.to_wake.drain(..) {
            match endpoint {
                Endpoint::Client(client) => {
                    if let Some(entry) = self.clients.get(&client) {
                        entry.outbox.wake();
                    }
                }
                Endpoint::Link(link) => {
                    if let Some(link) = self.links.get(&link) {
                        link.events.wake();
                    }
                }
            }
        }
    }

    /// Dispatches the core's outputs, and reports links that overflow as down, until no outputs remain.
    fn dispatch_outputs(&mut self, now: Time) {
        loop {
            self.dispatch_all();
            let Some(link) = self.overflowed.pop() else { break };
            if let Some(ended) = self.links.remove(&link) {
                let unsent = ended.events.take_unsent();
                self.closing.insert(link, ended);
                self.broker.process(Input::LinkDown { link, unsent }, now, &mut self.outputs);
            }
        }
    }

    /// Answers the callers of `joined` for whom enough brokers are reachable.
    fn notify_joined(&mut self) {
        if self.joining.is_empty() {
            return;
        }
        let others = match self.broker.status().uplink {
            Some(uplink) => uplink.path.len(),
            None => self.broker.members().filter(|(_, reachable)| *reachable).count() - 1,
        };
        for (_, joined) in self.joining.extract_if(.., |(wanted, joined)| *wanted <= others || joined.is_closed()) {
            let _ = joined.send(());
        }
    }

    fn watch(&mut self, filter: Filter, interest: watch::Sender<Interested>) {
        self.watches.retain(|&watch, interest| {
            let listened_to = !interest.is_closed();
            if !listened_to {
                self.broker.unwatch(watch);
            }
            listened_to
        });
        let watch = self.context.local.next_watch();
        self.broker.watch(watch, filter);
        self.watches.insert(watch, interest);
        self.notify_watchers();
    }

    fn notify_watchers(&mut self) {
        for (watch, interested) in self.broker.take_watched() {
            let interest = self.watches.get(&watch);
            if interest.is_none_or(|interest| interest.send(interested).is_err()) {
                self.broker.unwatch(watch);
                self.watches.remove(&watch);
            }
        }
    }

    /// If the broker stops before the file is written, its next run learns the incarnation from other brokers and
    /// exceeds it again.
    fn store_incarnation(&self, incarnation: u64) {
        if let Some(file_writer) = &self.file_writer {
            file_writer.write_incarnation(incarnation);
        }
        // A replicated core has not moved to the incarnation yet, and no hello may name it before it is committed.
        self.context.local.incarnation.store(self.broker.incarnation(), Ordering::Release);
    }
}

/// Lets other tasks run. While events flow, they get this thread, and the event loop resumes after the sockets are
/// polled. Otherwise the event loop stays on the CPU that caches its tables, and another thread decodes subscriptions
/// while the core registers them.
async fn yield_now(has_recent_events: bool) {
    if has_recent_events || !has_several_workers() {
        tokio::task::yield_now().await;
        return;
    }
    // tokio reserves the task that was woken last for this thread. An empty task takes that LIFO slot, so that another
    // worker can steal the reader.
    drop(tokio::spawn(async {}));
}

fn has_several_workers() -> bool {
    tokio::runtime::Handle::try_current().is_ok_and(|runtime| runtime.metrics().num_workers() > 1)
}

#[cfg(test)]
mod tests;
