//! Schedules the batches of clients and links. A batch that takes too long is interrupted, and resumes after other
//! sources have had a turn.
//!
//! A batch that fills a queue almost to the point of dropping events is interrupted too, and pauses until the queue has
//! room. Many sources together have more events in flight than any queue can hold.
//!
//! Publishers also wait for a disk that is behind. Their windows together can exceed the room for durable events, and do
//! not limit the matches of filter sets at all.

use super::{Endpoint, EventLoop, WAKE_INTERVAL, has_several_workers};
use crate::channels::event_loop::{ClientRequest, SoleCommand, Traffic};
use crate::queues::batches::BatchSizer;
use crate::security::access::foreign_set;
use enroute_broker::{Broker, Input};
use enroute_filter::Event;
use enroute_types::{ClientId, Command, Mode, Purpose, Reply, SessionCommand};
use futures::future::BoxFuture;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use std::vec::IntoIter;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The longest uninterrupted time for a batch: twice the [target](super::batches) for its length. It is zero in unit
/// tests, so that only the number of inputs between clock checks matters.
const TIME_SLICE: Duration = if cfg!(test) { Duration::ZERO } else { Duration::from_millis(4) };
/// The same for a batch that threads have matched, whose remaining results an interruption would discard.
const MATCHED_TIME_SLICE: Duration = Duration::from_millis(100);
/// Consumers that catch up get a slice whenever events have taken this long. Acknowledgements do not count, because each
/// slice causes more of them.
pub(super) const MAX_IDLE_WORK_DELAY: Duration = Duration::from_millis(2);
/// If no commit leaves them room for this long, publishers continue, and the core refuses what it has no room for.
pub(super) const DISK_TIMEOUT: Duration = Duration::from_secs(10);
/// The last part of the room for durable events is kept for small batches. They would otherwise get only one turn for
/// each batch of a bulk publisher, which is a few for each commit.
const RESERVED_BYTES: usize = 128 << 10;
const MAX_SMALL_BATCH_BYTES: usize = 16 << 10;
/// Reading the clock is cheap, but handling an event costs little more.
pub(super) const EVENTS_PER_CLOCK_CHECK: u32 = 8;

/// The publishers that have to wait for the disk.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Publishers {
    /// Those of large batches of durable events, which have left only the reserve.
    Bulk,
    /// Those of any durable events, which have filled their room.
    Durable,
    /// All of them, because any event can add to the matches of filter sets.
    All,
}

/// A source whose batch was interrupted.
pub(super) struct InterruptedSource {
    source: Endpoint,
    /// The rest of that batch, and everything that the source has sent since.
    waiting: VecDeque<Traffic>,
    /// The receiver that asked for backpressure during an earlier turn of the batch.
    backpressure: Option<Endpoint>,
    /// The source gets no turn until this future completes.
    pause: Option<BoxFuture<'static, ()>>,
}

impl InterruptedSource {
    fn is_runnable(&self, awaits_disk: Option<Publishers>) -> bool {
        self.pause.is_none() && !self.waiting.front().is_some_and(|item| item.must_wait(awaits_disk))
    }

    /// Whether the source has disconnected. The core must learn that soon, so the remaining batches do not pause.
    fn is_ending(&self) -> bool {
        matches!(self.waiting.back(), Some(Traffic::LinkEnded(_) | Traffic::ClientEnded(_)))
    }
}

/// Returns the index of the first source that is not paused.
pub(super) fn poll_turn(
    interrupted: &mut VecDeque<InterruptedSource>,
    awaits_disk: Option<Publishers>,
    context: &mut Context<'_>,
) -> Poll<usize> {
    let is_runnable = |it: &mut InterruptedSource| {
        let is_ending = it.is_ending();
        it.pause.take_if(|pause| is_ending || pause.as_mut().poll(context).is_ready());
        it.is_runnable(awaits_disk)
    };
    interrupted.iter_mut().position(is_runnable).map_or(Poll::Pending, Poll::Ready)
}

impl Traffic {
    /// Whether this has an event of the publishers that wait for the disk.
    fn must_wait(&self, awaits_disk: Option<Publishers>) -> bool {
        match awaits_disk {
            None => false,
            Some(Publishers::Bulk) => self.exceeds_durable_bytes(MAX_SMALL_BATCH_BYTES),
            Some(Publishers::All) if let Traffic::Requests { requests, .. } = self => {
                requests.iter().any(|it| matches!(it, ClientRequest::Publish { .. }))
            }
            Some(Publishers::Durable | Publishers::All) => self.exceeds_durable_bytes(0),
        }
    }

    /// Whether a client's durable events in this exceed a size. Every iteration of the event loop asks that of every
    /// waiting batch, so it stops at the first event that does.
    fn exceeds_durable_bytes(&self, limit: usize) -> bool {
        match self {
            Traffic::Requests { requests, .. } => {
                requests.iter().map(durable_bytes).try_fold(limit, usize::checked_sub).is_none()
            }
            Traffic::Command { request, .. } => {
                event_to_store(&request.command).is_some_and(|it| it.as_bytes().len() > limit)
            }
            Traffic::Events { .. } | Traffic::FindSets { .. } | Traffic::LinkEnded(_) | Traffic::ClientEnded(_) => {
                false
            }
        }
    }

    fn source(&self) -> Endpoint {
        match *self {
            Traffic::Events { link, .. } | Traffic::LinkEnded(link) => Endpoint::Link(link),
            Traffic::Requests { client, .. }
            | Traffic::Command { client, .. }
            | Traffic::FindSets { client, .. }
            | Traffic::ClientEnded(client) => Endpoint::Client(client),
        }
    }
}

fn durable_bytes(request: &ClientRequest) -> usize {
    let ClientRequest::Publish { purpose, event, .. } = request else { return 0 };
    match purpose {
        Purpose::Event(Mode::Durable) | Purpose::Numbered(_) => event.as_bytes().len(),
        Purpose::Event(_) | Purpose::Request(_) | Purpose::Answer(_) => 0,
    }
}

/// The event of a command, such as one with an idempotency key, a message of QoS 2 or a will.
fn event_to_store(command: &Command) -> Option<&Event> {
    match command {
        Command::PublishOnce(keyed) => keyed.event.as_ref(),
        Command::Session { command, .. } => match &**command {
            SessionCommand::Open { options, .. } => options.change.publish.as_ref(),
            SessionCommand::Update(change) | SessionCommand::Release(change) | SessionCommand::Delete(change) => {
                change.publish.as_ref()
            }
            _ => None,
        },
        _ => None,
    }
}

impl EventLoop {
    /// The publishers that have to wait for the disk, if any.
    pub(super) fn awaits_disk(&mut self) -> Option<Publishers> {
        let publishers = if self.broker.is_behind_with_matches() { Publishers::All } else { self.lacks_room()? };
        let now = Instant::now();
        (now < *self.disk_deadline.get_or_insert(now + DISK_TIMEOUT)).then_some(publishers)
    }

    /// The publishers whose durable events have no room until a commit, if any.
    fn lacks_room(&self) -> Option<Publishers> {
        match self.broker.room_for_publishers() {
            room if room > RESERVED_BYTES => None,
            _ if self.context.problems.is_disk_full.load(Ordering::Relaxed) => None,
            0 => Some(Publishers::Durable),
            _ => Some(Publishers::Bulk),
        }
    }

    /// The number of a batch's requests up to the durable event that fills its room.
    fn requests_with_room(&self, requests: &[ClientRequest]) -> usize {
        let bytes: usize = requests.iter().map(durable_bytes).sum();
        let reserved = if bytes > MAX_SMALL_BATCH_BYTES { RESERVED_BYTES } else { 0 };
        let mut room = self.broker.room_for_publishers().saturating_sub(reserved);
        // A batch that gets a turn without room waits no longer, and the core decides.
        if bytes <= room || room == 0 {
            return requests.len();
        }
        let fills_room = |request| {
            room = room.saturating_sub(durable_bytes(request));
            room == 0
        };
        requests.iter().position(fills_room).map_or(requests.len(), |last| last + 1)
    }

    pub(super) fn on_traffic(&mut self, item: Traffic) {
        let source = item.source();
        // The core has ended the clients of a leaving broker, which repeat their unanswered requests elsewhere.
        if self.leaves_until.is_some()
            && matches!(source, Endpoint::Client(_))
            && !matches!(item, Traffic::ClientEnded(_))
        {
            return;
        }
        // The client's reader awaits the answer, and a paused batch may need the credit that it would read.
        if let Some(interrupted) = self.interrupted.iter_mut().find(|it| it.source == source)
            && !matches!(item, Traffic::FindSets { .. })
        {
            interrupted.waiting.push_back(item);
            return;
        }
        if let Some(rest) = self.take_turn(item) {
            let mut interrupted = InterruptedSource { source, waiting: [rest].into(), backpressure: None, pause: None };
            self.interrupt(&mut interrupted);
            self.interrupted.push_back(interrupted);
        }
    }

    /// Whether a batch has to wait for an earlier one of its source.
    pub(super) fn is_interrupted(&self, item: &Traffic) -> bool {
        self.interrupted.iter().any(|it| it.source == item.source())
    }

    /// Gives a turn to the next interrupted source, if one can run.
    pub(super) fn resume_next(&mut self) {
        let awaits_disk = self.awaits_disk();
        let Poll::Ready(place) = poll_turn(&mut self.interrupted, awaits_disk, &mut Context::from_waker(Waker::noop()))
        else {
            return;
        };
        let Some(mut next) = self.interrupted.remove(place) else { return };
        self.backpressure = next.backpressure.take().or(self.backpressure);
        if let Some(rest) = next.waiting.pop_front().and_then(|item| self.resume_batch(item)) {
            next.waiting.push_front(rest);
            self.interrupt(&mut next);
        }
        if !next.waiting.is_empty() {
            self.interrupted.push_back(next);
        }
    }

    /// Hands the collected deliveries to their writers, unless they are recent and the loop has more to do.
    pub(super) fn flush_fan_out(&mut self, has_input: bool) {
        if self.fan_out.is_empty() {
            return;
        }
        let awaits_disk = self.awaits_disk();
        if has_input || self.interrupted.iter().any(|source| source.is_runnable(awaits_disk)) {
            self.fan_out.flush_if_due(Instant::now());
        } else {
            self.fan_out.flush();
        }
    }

    /// Handles all remaining batches, without pausing. A client's requests stay unanswered from the first durable event
    /// that has no room, so that it can repeat them. A refusal would be final, and later events could still be stored.
    pub(super) fn finish_all(&mut self) {
        self.disk_deadline = Some(Instant::now());
        while let Some(mut next) = self.interrupted.pop_front() {
            if next.waiting.front().is_some_and(|item| item.must_wait(self.lacks_room())) {
                tracing::warn!("the broker is stopping, so a client's requests that wait for the disk stay unanswered");
                next.waiting.retain(|item| matches!(item, Traffic::ClientEnded(_)));
            }
            if !next.waiting.is_empty() {
                next.pause = None;
                self.interrupted.push_front(next);
                self.resume_next();
            }
        }
    }

    /// Saves the backpressure from an interrupted turn. A link never pauses for another link, because a ring of brokers
    /// could deadlock.
    fn interrupt(&mut self, interrupted: &mut InterruptedSource) {
        interrupted.backpressure = self.backpressure.take();
        let may_pause = |slow: &Endpoint| !matches!((interrupted.source, slow), (Endpoint::Link(_), Endpoint::Link(_)));
        if let Some(slow) = self.nearly_full.filter(may_pause).filter(|_| !interrupted.is_ending()) {
            let gate = Arc::new(Semaphore::new(1));
            self.hold(slow, Arc::clone(&gate).try_acquire_owned().expect("it is new"));
            interrupted.pause = Some(Box::pin(async move { drop(gate.acquire().await) }));
        }
    }

    /// Handles a batch for one time slice, and returns the rest.
    pub(super) fn take_turn(&mut self, item: Traffic) -> Option<Traffic> {
        let started_at = Instant::now();
        self.nearly_full = None;
        if item.must_wait(self.awaits_disk()) {
            return Some(item);
        }
        match item {
            Traffic::Events { link, frames, permit } => {
                let length = frames.len();
                let mut frames = frames.into_iter();
                self.record_event_traffic();
                self.handle_events(frames.by_ref().map(|frame| Input::Event { link, frame }), started_at);
                if let Some(link) = self.links.get(&link) {
                    self.record_turn(&link.batch_sizer, length - frames.len(), started_at);
                }
                self.flush_notifications();
                if frames.len() > 0 {
                    return Some(Traffic::Events { link, frames: frames.collect(), permit });
                }
                self.release_source(permit);
            }
            Traffic::Requests { client, requests, permit } => {
                let length = requests.len();
                let mut requests = requests.into_iter();
                self.handle_requests(client, &mut requests, started_at);
                if let Some(entry) = self.clients.get(&client) {
                    self.record_turn(&entry.batch_sizer, length - requests.len(), started_at);
                }
                self.flush_notifications();
                if requests.len() > 0 {
                    return Some(Traffic::Requests { client, requests: requests.collect(), permit });
                }
                self.release_source(permit);
            }
            Traffic::Command { client, request, permit } => {
                let SoleCommand { request, command, readable, unless_set } = *request;
                match unless_set.filter(|name| self.broker.has_filter_set(name)) {
                    Some(name) => {
                        self.enqueue(client, |outbox| outbox.reply(request, Reply::Refused(foreign_set(&name))));
                        self.flush_notifications();
                    }
                    None => self.handle(match readable {
                        Some(readable) => {
                            Input::RestrictedCommand { client, request, command: Box::new(command), readable }
                        }
                        None => Input::Command { client, request, command },
                    }),
                }
                self.release_source(permit);
            }
            Traffic::FindSets { mut names, reply, .. } => {
                names.retain(|name| self.broker.has_filter_set(name));
                let _ = reply.send(names);
            }
            Traffic::LinkEnded(link) => self.on_link_ended(link),
            Traffic::ClientEnded(client) => {
                self.fan_out.remove(client);
                if let Some(entry) = self.clients.remove(&client) {
                    if entry.is_dismissed() {
                        self.handle(Input::Dismissed(vec![client]));
                    }
                    self.handle(Input::ClientDisconnected { client });
                }
            }
        }
        None
    }

    pub(super) fn do_idle_work(&mut self) {
        self.idle_work_delay = Duration::ZERO;
        self.handle(Input::Idle);
    }

    fn record_turn(&self, sizer: &BatchSizer, handled: usize, started_at: Instant) {
        sizer.record(handled, started_at.elapsed() + self.match_time.unwrap_or_default() * handled as u32);
    }

    fn record_event_traffic(&mut self) {
        self.context.long_filters.record_event_traffic();
        self.last_event = Some(Instant::now());
    }

    fn handle_requests(&mut self, client: ClientId, requests: &mut IntoIter<ClientRequest>, started_at: Instant) {
        if requests.as_slice().iter().any(|it| matches!(it, ClientRequest::Publish { .. })) {
            self.record_event_traffic();
        }
        let length = self.requests_with_room(requests.as_slice());
        if requests.as_slice().iter().all(ClientRequest::is_quick) {
            self.handle_events(requests.take(length).map(|request| request.into_input(client)), started_at);
            return;
        }
        // Insertions are deferred only while no events flow. Events need the matcher immediately, and the other CPUs
        // too.
        if requests.len() >= Broker::PREFETCH_BATCH && !self.has_recent_events() && has_several_workers() {
            self.broker.defer_insertions();
        }
        let later = requests.len() - length;
        while requests.len() > later {
            let count = Broker::PREFETCH_BATCH.min(requests.len() - later);
            let coming = requests.as_slice().iter().take(count).filter_map(ClientRequest::subscription);
            self.broker.prefetch_subscriptions(client, &coming.collect::<Vec<_>>());
            // Any other command may take milliseconds.
            let some = requests.take(count).map(|request| request.into_input(client));
            if !self.handle_until::<1>(some, Some(started_at + TIME_SLICE)) {
                break;
            }
        }
        if let Some(insertions) = self.broker.take_insertions() {
            self.inserter.give(insertions);
        }
    }

    fn handle_events(&mut self, inputs: impl ExactSizeIterator<Item = Input>, started_at: Instant) {
        let end = started_at + if self.match_time.is_some() { MATCHED_TIME_SLICE } else { TIME_SLICE };
        if inputs.len() > 1 && self.broker.should_prefetch_events() {
            self.handle_prefetched(inputs, end);
        } else {
            self.handle_until::<EVENTS_PER_CLOCK_CHECK>(inputs, Some(end));
        }
        if self.broker.has_idle_work() && self.last_event >= Some(started_at) {
            self.idle_work_delay += started_at.elapsed();
        }
    }

    /// Prefetches for a group of events and then handles it, repeatedly until `end`.
    pub(super) fn handle_prefetched(&mut self, mut inputs: impl ExactSizeIterator<Item = Input>, end: Instant) {
        let mut woken = Instant::now();
        while inputs.len() > 0 {
            let some: Vec<Input> = inputs.by_ref().take(Broker::PREFETCH_BATCH).collect();
            self.broker.prefetch_events(&some);
            self.handle_until::<EVENTS_PER_CLOCK_CHECK>(some.into_iter(), None);
            if !self.has_time(Some(end), &mut woken) {
                break;
            }
        }
    }

    /// Passes inputs to the core with one timestamp, and checks the clock after `EVERY` inputs. Returns false if the
    /// turn is over.
    pub(super) fn handle_until<const EVERY: u32>(
        &mut self,
        mut inputs: impl ExactSizeIterator<Item = Input>,
        end: Option<Instant>,
    ) -> bool {
        let now = self.now();
        let mut woken = Instant::now();
        while inputs.len() > 0 {
            let taken = self.broker.process_some(inputs.by_ref().take(EVERY as usize), now, &mut self.outputs);
            self.dispatch_outputs(now);
            // The last few events are not worth a clock check.
            let is_rest = taken < EVERY as usize && inputs.len() == 0;
            if !is_rest && !self.has_time(end, &mut woken) {
                return false;
            }
        }
        true
    }

    /// Returns false if `end` has passed, a queue is nearly full or all publishers have to wait. Otherwise it wakes the
    /// writers if [`WAKE_INTERVAL`] has passed since `woken`.
    fn has_time(&mut self, end: Option<Instant>, woken: &mut Instant) -> bool {
        let time = Instant::now();
        let is_over = |end| time >= end || self.nearly_full.is_some() || self.awaits_disk() == Some(Publishers::All);
        if end.is_some_and(is_over) {
            return false;
        }
        self.fan_out.flush_if_due(time);
        if time - *woken >= WAKE_INTERVAL {
            self.wake_writers();
            *woken = time;
        }
        true
    }
}
