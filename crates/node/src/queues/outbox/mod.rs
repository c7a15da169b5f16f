//! A client's outbound queues: replies, which are never dropped, and deliveries, which are bounded.

mod budget;
mod definitions;
mod direct;
mod postponing;
mod replays;
mod replies;
mod write_batch;

use crate::queues::backlog::{Amount, Backlog, PushOutcome, Queued, Room, WakeUp};
use crate::queues::frame_queue::CHUNK_BYTES;
use crate::queues::shared_queue::{SharedQueue, is_encodable, named_delivery_size, share, shared_delivery};
use crate::security::access::Permit;
pub(crate) use budget::Budget;
use budget::{GUARANTEED_BYTES, Stall};
use bytes::Bytes;
use definitions::PendingDefinitions;
use enroute_client_core::SlowSubscriber;
use enroute_client_core::in_process::{DirectInbox, SharedDelivery, SharedEvent};
use enroute_client_core::memory::Untaken;
use enroute_filter::{Event, Limits};
use enroute_types::{Delivery, EventId, Handles, MatchedSubscriptions, Reply, RequestId};
use enroute_wire::{
    Goodbye, ServerFrame, ShortText, WireError, encode_delivery, encode_handle_delivery, handle_delivery_size,
};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use postponing::Postponing;
pub(crate) use postponing::{Guarantee, Report, Reporters};
use replays::ReplayQueues;
pub(crate) use replies::Receipts;
use replies::{QueuedFrame, ReplyQueue};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;
pub(crate) use write_batch::WriteBatch;

/// The id of requests that the node makes on a client's behalf. Their replies are discarded.
pub(crate) const INTERNAL_REQUEST: RequestId = RequestId(u64::MAX);

/// With this many replies queued, further gap notifications are discarded.
const MAX_REPLIES_FOR_GAPS: usize = 65_536;

/// How long a client may block publishers. After that, its oldest deliveries are dropped until it has caught up.
const MAX_BLOCK_TIME: Duration = Duration::from_secs(10);

/// Filled by the event loop, emptied by the client's writer.
pub(crate) struct Outbox {
    state: Mutex<State>,
    /// The size limit of this queue while the total is below its limit.
    max_bytes: usize,
    budget: Arc<Budget>,
}

struct State {
    replies: ReplyQueue,
    deliveries: Backlog,
    replays: ReplayQueues,
    definitions: PendingDefinitions,
    postponing: Postponing,
    /// The number of deliveries that the client has room for.
    credit: u64,
    /// The bytes of deliveries that it had room for at the last take. Only a narrow window limits them.
    room: usize,
    delivered: u64,
    /// The number of dropped deliveries that have been reported to the client.
    reported_drops: u64,
    /// This queue's current contribution to the total.
    counted: usize,
    /// The time since which this client has blocked publishers.
    backpressure: Option<Instant>,
    stall: Option<Stall>,
    /// The value of `delivered` when a shortage of memory last shortened this queue.
    reclaimed_at: Option<u64>,
    goodbye: Option<Goodbye>,
    /// The permissions of a restricted client that reads a durable subscription, whose filter other clients can change.
    permit: Option<Permit>,
    /// Present while the writer waits, and has passed on everything that it took.
    writer: Option<Waker>,
    /// The inbox of a session in this process. Such a session is its own writer.
    inbox: Option<DirectInbox>,
}

/// The counters of an [`Outbox`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct OutboxCounts {
    pub(crate) delivered: u64,
    pub(crate) dropped: u64,
    pub(crate) waiting: usize,
    pub(crate) waiting_bytes: usize,
}

impl Outbox {
    pub(crate) fn new(policy: SlowSubscriber, max_events: usize, max_bytes: usize) -> Outbox {
        let state = State {
            replies: ReplyQueue::default(),
            deliveries: Backlog::new(policy, max_events, max_bytes),
            replays: ReplayQueues::default(),
            definitions: PendingDefinitions::default(),
            postponing: Postponing::default(),
            credit: 0,
            room: usize::MAX,
            delivered: 0,
            reported_drops: 0,
            counted: 0,
            backpressure: None,
            stall: None,
            reclaimed_at: None,
            goodbye: None,
            permit: None,
            writer: None,
            inbox: None,
        };
        Outbox { state: Mutex::new(state), max_bytes, budget: Arc::default() }
    }

    /// Makes this queue count towards the total of all clients.
    pub(crate) fn with_budget(self, budget: &Arc<Budget>) -> Outbox {
        Outbox { budget: Arc::clone(budget), ..self }
    }

    /// Queues the reply to a request, and returns whether to [wake](Outbox::wake) the writer. The client's request
    /// window bounds the number of replies.
    #[must_use]
    pub(crate) fn reply(&self, request: RequestId, reply: Reply) -> bool {
        if request == INTERNAL_REQUEST {
            return false;
        }
        self.state.lock().push_reply(ServerFrame::Reply { request, reply })
    }

    /// As [`Outbox::reply`], for publications. Consecutive receipts are merged into one frame.
    #[must_use]
    pub(crate) fn push_receipts(&self, receipts: Receipts) -> bool {
        let mut state = self.state.lock();
        receipts.first != INTERNAL_REQUEST
            && !state.deliveries.finished
            && !direct::try_answer(&state, receipts)
            && state.replies.push_receipts(receipts)
    }

    /// Queues a frame that must not be dropped. Returns whether to wake the writer.
    pub(crate) fn send(&self, frame: ServerFrame) -> bool {
        self.send_with(frame, None)
    }

    /// As [`Outbox::send`]. A delivery keeps `untaken` until the client takes it.
    pub(crate) fn send_with(&self, mut frame: ServerFrame, untaken: Option<Untaken>) -> bool {
        let mut state = self.state.lock();
        // The filter of a peeked subscription is covered by the rule, but can still match forbidden dead letters.
        if let (Some(permit), ServerFrame::Reply { reply: Reply::Events(events), .. }) = (&state.permit, &mut frame)
            && permit.hides_dead_letters()
        {
            events.retain(|peeked| permit.can_read(&peeked.event));
        }
        // A stored session may hold events from before a change of the rule. Its client skips those.
        if let (Some(permit), ServerFrame::DurableDelivery { delivery, tries, .. }) = (&state.permit, &mut frame)
            && delivery.subscriptions.is_empty()
        {
            if !permit.can_read(&delivery.event) {
                let empty = Event::builder().build().expect("an empty event is within all limits");
                delivery.event = empty.as_bytes().clone();
                *tries = enroute_types::session_delivery::WITHHELD;
                state.deliveries.dropped += 1;
            }
        } else if state.forbids(&frame) {
            drop(state);
            self.finish_as_forbidden();
            return false;
        }
        let replaced = state.replays.forget_replaced(&frame);
        state.release_replayed(replaced);
        let queued = QueuedFrame { untaken, ..frame.into() };
        state.replays.hold(queued).is_some_and(|queued| state.push_reply(queued))
    }

    /// Queues a replay's bookmark behind the deliveries that it covers. Returns whether to wake the writer.
    pub(crate) fn push_bookmark(&self, replay: &str, frame: ServerFrame) -> bool {
        let mut state = self.state.lock();
        state.replays.hold_for(replay, frame).is_some_and(|frame| state.push_reply(frame))
    }

    fn finish_as_forbidden(&self) {
        let reason = "a subscription of this client holds an event that its access rule does not permit";
        self.finish(Goodbye::Other(ShortText::clip(reason)));
    }

    /// Queues a replay's delivery of an event that is not durable, subject to the client's policy.
    pub(crate) fn deliver_replayed(&self, frame: ServerFrame) -> Queued {
        let ServerFrame::DurableDelivery { delivery, .. } = &frame else { return Queued::NOTHING };
        let size = frame_size(delivery);
        let mut guard = self.state.lock();
        if guard.deliveries.finished {
            return Queued::NOTHING;
        }
        if guard.forbids(&frame) {
            drop(guard);
            self.finish_as_forbidden();
            return Queued::NOTHING;
        }
        let state = &mut *guard;
        let replaced = state.replays.forget_replaced(&frame);
        state.release_replayed(replaced);
        let is_first = state.replies.len() == 0;
        let is_narrow = state.is_narrow();
        let Some(frame) = state.replays.try_send(frame, size, is_narrow, &mut state.replies) else {
            let wake_up = if is_first { WakeUp::AfterBatch } else { WakeUp::NotNeeded };
            return Queued { outcome: PushOutcome::Done, wake_up };
        };
        self.apply_limits(state, size);
        let queued = state.deliveries.put_moved(size, || state.replays.push(frame, size, &self.budget.last_copy));
        self.conclude(state, queued);
        queued
    }

    /// Handles the acknowledgement of the deliveries up to a number, if the name is that of a replay.
    pub(crate) fn acknowledge_replay(&self, name: &str, upto: u64) {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        if !state.deliveries.finished {
            let before = state.replies.len();
            let sent = state.replays.acknowledge(name, upto, &mut state.replies);
            state.release_replayed(sent);
            if state.replies.len() > before {
                self.unlock_and_wake(guard);
            }
        }
    }

    /// Discards the waiting deliveries of the replays that have ended.
    pub(crate) fn retain_replays(&self, exists: impl Fn(&Arc<str>) -> bool) {
        let mut state = self.state.lock();
        let discarded = state.replays.retain(exists);
        state.release_replayed(discarded);
    }

    /// Checks all later durable deliveries against these permissions.
    pub(crate) fn restrict_to(&self, permit: &Permit) {
        self.state.lock().permit = permit.readable().map(|_| permit.clone());
    }

    /// Queues a gap, or the notice that a source is complete again. Returns whether to wake the writer.
    pub(crate) fn push_notice(&self, frame: ServerFrame) -> bool {
        self.state.lock().push_notice(frame)
    }

    /// Queues another client's response to a request of this one. It is dropped if responses have reached the queue's
    /// size limit. Returns whether to wake the writer.
    pub(crate) fn push_response(&self, to: EventId, event: Bytes) -> bool {
        let mut state = self.state.lock();
        if state.replies.event_bytes() + event.len() > self.max_bytes {
            state.deliveries.dropped += 1;
            return false;
        }
        state.push_reply(ServerFrame::Answer { to, event })
    }

    /// Wakes the client's writer.
    pub(crate) fn wake(&self) {
        self.unlock_and_wake(self.state.lock());
    }

    fn unlock_and_wake(&self, mut state: MutexGuard<'_, State>) {
        if direct::try_deliver(&mut state) {
            state.after_take(&self.budget.total);
        } else if let Some(writer) = state.writer.take() {
            drop(state);
            writer.wake();
        }
    }

    /// Sets or removes the inbox of a session in this process.
    pub(crate) fn set_inbox(&self, inbox: Option<DirectInbox>) {
        self.state.lock().inbox = inbox;
    }

    /// Queues a large reply, and holds the permit until the reply leaves the queue. The permits thus bound the number
    /// of such replies.
    pub(crate) fn push_with_permit(&self, frame: ServerFrame, permit: OwnedSemaphorePermit) {
        self.state.lock().push_reply(QueuedFrame { _permit: Some(permit), ..frame.into() });
        self.wake();
    }

    /// Queues an event that has no other recipient, subject to the client's policy. It needs one copy in any case, so
    /// it is encoded immediately if possible.
    pub(crate) fn deliver(&self, delivery: &Delivery) -> Queued {
        let size = frame_size(delivery);
        let mut state = self.state.lock();
        if !state.accepts_encoded() {
            let names = MatchedSubscriptions::Names(delivery.subscriptions.clone());
            return self.put_unencoded(&mut state, delivery.id, &delivery.event, names);
        }
        self.put(&mut state, size, |backlog| backlog.events.push(size, |out| encode_delivery(delivery, out)))
    }

    /// As [`Outbox::deliver`], with handles in place of the delivery's names.
    pub(crate) fn deliver_handles(&self, id: EventId, event: &Bytes, mut handles: Handles) -> Queued {
        let mut state = self.state.lock();
        if !state.accepts_encoded() {
            return self.put_unencoded(&mut state, id, event, MatchedSubscriptions::Handles(Box::new(handles)));
        }
        state.definitions.add_to(&mut handles);
        let size = handle_delivery_size(event, &handles);
        let mut is_encoded = false;
        let queued = self.put(&mut state, size, |backlog| {
            backlog
                .events
                .push(size, |out| encode_handle_delivery(id, event, &handles, out))
                .inspect(|()| is_encoded = true)
        });
        if !is_encoded {
            state.definitions.keep(handles);
        }
        queued
    }

    /// Queues an event that has several recipients, subject to the client's policy. Also returns the remaining room.
    pub(crate) fn deliver_shared(&self, delivery: SharedDelivery) -> (Queued, Room) {
        let mut state = self.state.lock();
        (self.put_shared(&mut state, delivery.event, delivery.subscriptions), self.room(&mut state))
    }

    /// Queues deliveries for which there was [room](Outbox::room), and returns the remaining room. Unless it `wakes`
    /// the writer, the caller must.
    pub(crate) fn append(&self, mut deliveries: SharedQueue, wakes: bool) -> Room {
        let mut state = self.state.lock();
        if state.postponing.examines_arrivals() || !state.definitions.is_empty() {
            // A review of memory has shortened the queue since it stated its room.
            while let Some(delivery) = deliveries.pop() {
                let _ = self.put_shared(&mut state, delivery.event, delivery.subscriptions);
            }
        } else if !state.deliveries.finished {
            state.deliveries.shared.append(deliveries);
            state.update_total(&self.budget.total);
        }
        let room = self.room(&mut state);
        if wakes && state.can_deliver() {
            self.unlock_and_wake(state);
        }
        room
    }

    /// The room for deliveries that need no check. It lasts until the event loop queues an event in another way.
    fn room(&self, state: &mut State) -> Room {
        state.deliveries.max_bytes = self.max_bytes(state);
        if state.definitions.is_empty() { state.deliveries.room() } else { Room::default() }
    }

    #[inline(never)]
    fn put_unencoded(
        &self,
        state: &mut State,
        id: EventId,
        event: &Bytes,
        subscriptions: MatchedSubscriptions,
    ) -> Queued {
        let event = Event::from_bytes(event.clone(), &Limits::default()).expect("the core delivers valid events");
        self.put_shared(state, share(id, &event), subscriptions)
    }

    fn put_shared(&self, state: &mut State, event: SharedEvent, subscriptions: MatchedSubscriptions) -> Queued {
        if state.deliveries.finished {
            return Queued::NOTHING;
        }
        let mut delivery = shared_delivery(event, subscriptions);
        let size = delivery.size;
        // This comes first, because postponed deliveries can leave definitions that the new one needs.
        self.apply_limits(state, size);
        if let MatchedSubscriptions::Handles(handles) = &mut delivery.subscriptions
            && !state.definitions.is_empty()
        {
            state.definitions.add_to(handles);
            delivery = shared_delivery(delivery.event, delivery.subscriptions);
        }
        let is_postponed = state.postponing.holds_back(&delivery.event);
        let is_dropped = !is_postponed && (state.postponing.is_ending() || !is_encodable(&delivery));
        let mut rejected = Some(delivery);
        let queued = if is_postponed {
            Queued::NOTHING
        } else if is_dropped {
            state.deliveries.drop_new()
        } else {
            state.deliveries.put_with(size, |backlog| {
                backlog.shared.push(rejected.take().expect("it is queued once"));
                Ok(())
            })
        };
        if let Some(SharedDelivery { event, subscriptions, .. }) = rejected {
            if !is_postponed {
                state.postponing.note_drop(&event);
            }
            if let MatchedSubscriptions::Handles(handles) = subscriptions {
                state.definitions.keep(*handles);
            }
        }
        self.conclude_put(state, queued)
    }

    /// Queues the delivery that `push` adds. `size` is its approximate length.
    #[inline(always)]
    fn put(&self, state: &mut State, size: usize, push: impl FnOnce(&mut Backlog) -> Result<(), WireError>) -> Queued {
        // A client that leaves was not too slow for these, so they do not count as dropped.
        if state.deliveries.finished {
            return Queued::NOTHING;
        }
        self.apply_limits(state, size);
        let queued = state.deliveries.put_with(size, push);
        self.conclude_put(state, queued)
    }

    #[inline(always)]
    fn conclude_put(&self, state: &mut State, mut queued: Queued) -> Queued {
        self.conclude(state, queued);
        if !state.can_deliver() && queued.outcome != PushOutcome::Disconnect {
            // The writer can send nothing now, and new credit or room wakes it.
            queued.wake_up = WakeUp::NotNeeded;
        }
        queued
    }

    /// Updates the size limit, and drops the oldest events for one of `size` bytes if the policy asks for that.
    #[inline(always)]
    fn apply_limits(&self, state: &mut State, size: usize) {
        state.deliveries.max_bytes = self.max_bytes(state);
        if state.deliveries.is_full(size) && state.drops_oldest() {
            state.make_room(size);
        }
    }

    /// Records the result of queueing an event.
    #[inline(always)]
    fn conclude(&self, state: &mut State, queued: Queued) {
        if queued.outcome == PushOutcome::Disconnect {
            state.goodbye = Some(Goodbye::TooSlow);
            state.discard_replays();
        }
        state.update_total(&self.budget.total);
    }

    /// The current size limit. A queue above the ceiling may not grow, but keeps its events until it is shortened.
    fn max_bytes(&self, state: &State) -> usize {
        match self.ceiling(state) {
            ceiling if ceiling >= self.max_bytes => self.max_bytes,
            ceiling => state.deliveries.queued().bytes.clamp(ceiling, self.max_bytes),
        }
    }

    /// Locks the queue of deliveries.
    pub(crate) fn backlog(&self) -> MappedMutexGuard<'_, Backlog> {
        MutexGuard::map(self.state.lock(), |state| &mut state.deliveries)
    }

    /// Grants credit for more deliveries.
    pub(crate) fn add_credit(&self, deliveries: u32) {
        let mut state = self.state.lock();
        state.credit = state.credit.saturating_add(u64::from(deliveries));
        self.unlock_and_wake(state);
    }

    /// Rejects new frames. The queued replies are still written, then the deliveries that have credit, then the
    /// goodbye.
    pub(crate) fn finish(&self, goodbye: Goodbye) {
        let mut state = self.state.lock();
        if !state.deliveries.finished {
            state.deliveries.finish();
            state.goodbye = Some(goodbye);
        }
        self.unlock_and_wake(state);
    }

    /// Discards all queued frames at the end of the connection.
    pub(crate) fn close(&self) {
        let mut state = self.state.lock();
        state.replies = ReplyQueue::default();
        state.deliveries.close();
        state.postponing = Postponing::default();
        state.discard_replays();
        state.update_total(&self.budget.total);
        self.unlock_and_wake(state);
    }

    /// Waits for frames and takes one write's worth, all encoded. Returns `None` after the goodbye.
    ///
    /// # Errors
    /// A reply cannot be encoded, which is a bug in the core. That reply is discarded.
    pub(crate) async fn take(&self) -> Result<Option<WriteBatch>, WireError> {
        poll_fn(|context| self.poll_take(context)).await?.map(WriteBatch::encode_shared).transpose()
    }

    /// As [`Outbox::take`], without encoding the shared deliveries.
    pub(crate) fn poll_take(&self, context: &Context<'_>) -> Poll<Result<Option<WriteBatch>, WireError>> {
        let mut state = self.state.lock();
        state.writer = None;
        direct::prepare_take(&mut state, context.waker());
        state.report_drops();
        state.report_progress();
        let batch = state.take_batch()?;
        state.after_take(&self.budget.total);
        if batch.is_some() || (state.deliveries.finished && state.goodbye.is_none()) {
            return Poll::Ready(Ok(batch));
        }
        state.writer = Some(context.waker().clone());
        Poll::Pending
    }

    pub(crate) fn counts(&self) -> OutboxCounts {
        let state = self.state.lock();
        let Amount { events: waiting, bytes: waiting_bytes } = state.deliveries.queued();
        OutboxCounts { delivered: state.delivered, dropped: state.deliveries.dropped, waiting, waiting_bytes }
    }
}

impl State {
    /// Whether an encoded delivery is of use to the client, and would overtake no shared one.
    fn accepts_encoded(&self) -> bool {
        self.inbox.is_none() && self.deliveries.shared.is_empty() && !self.postponing.examines_drops()
    }

    fn can_deliver(&self) -> bool {
        self.credit > 0 && self.room > 0
    }

    fn is_narrow(&self) -> bool {
        self.inbox.as_ref().is_some_and(|inbox| inbox.is_narrow())
    }

    /// Queues a notice about a source. It stays behind the deliveries that wait for a narrow window.
    fn push_notice(&mut self, frame: ServerFrame) -> bool {
        // A client that has stopped reading needs no more than the many gaps that are already queued.
        self.replies.len() < MAX_REPLIES_FOR_GAPS
            && self.replays.hold_notice(frame, MAX_REPLIES_FOR_GAPS).is_some_and(|frame| self.push_reply(frame))
    }

    /// Takes the shared deliveries that have credit, for a write that has `used` bytes already.
    fn take_shared(&mut self, used: usize) -> Vec<SharedDelivery> {
        let taken = self.deliveries.take_shared(usize::try_from(self.credit).unwrap_or(usize::MAX), used);
        self.credit -= taken.len() as u64;
        self.delivered += taken.len() as u64;
        taken
    }

    fn after_take(&mut self, total_bytes: &AtomicUsize) {
        self.update_total(total_bytes);
        if self.deliveries.is_half_empty() {
            self.backpressure = None;
        }
    }

    /// Whether the full queue drops its oldest events. For a client that blocks publishers, the first call starts the
    /// timer after which it does.
    fn drops_oldest(&mut self) -> bool {
        match self.deliveries.policy {
            SlowSubscriber::DropOldest => true,
            SlowSubscriber::DropNewest | SlowSubscriber::Disconnect => false,
            SlowSubscriber::PushBack => self.backpressure.get_or_insert_with(Instant::now).elapsed() >= MAX_BLOCK_TIME,
        }
    }

    /// Postpones the durable events, and then drops the oldest until one of `size` bytes fits. Replays lose theirs while
    /// they have most of the queue.
    fn make_room(&mut self, size: usize) {
        if self.deliveries.is_full(size) {
            self.postpone();
        }
        while self.deliveries.is_full(size)
            && self.deliveries.queued().bytes > 2 * (self.deliveries.events.bytes() + self.deliveries.shared.bytes())
            && let Some(dropped) = self.replays.drop_oldest()
        {
            self.release_replayed(Amount { events: 1, bytes: dropped });
            self.deliveries.dropped += 1;
        }
        while self.deliveries.is_full(size) {
            if self.postpone() {
                continue;
            }
            if let Some(oldest) = self.deliveries.shared.iter().next().filter(|_| self.deliveries.events.frames() == 0)
            {
                self.postponing.note_drop(&oldest.event);
            }
            if !self.deliveries.drop_oldest() {
                break;
            }
            self.deliveries.dropped += 1;
        }
        self.deliveries.unblock_sources();
    }

    fn release_replayed(&mut self, Amount { events, bytes }: Amount) {
        if events > 0 {
            self.deliveries.release_moved(events, bytes);
        }
    }

    fn discard_replays(&mut self) {
        let discarded = self.replays.retain(|_| false);
        self.release_replayed(discarded);
    }

    /// Whether a frame delivers an event that the client's access rule does not permit.
    fn forbids(&self, frame: &ServerFrame) -> bool {
        let ServerFrame::DurableDelivery { delivery, .. } = frame else { return false };
        self.permit.as_ref().is_some_and(|permit| !permit.can_read(&delivery.event))
    }

    /// Updates the total of all clients if this queue's size has changed significantly, which is rare.
    fn update_total(&mut self, total_bytes: &AtomicUsize) {
        let waiting = self.deliveries.queued().bytes;
        if waiting.abs_diff(self.counted) >= GUARANTEED_BYTES || (waiting == 0 && self.counted > 0) {
            total_bytes.fetch_add(waiting, Ordering::Relaxed);
            total_bytes.fetch_sub(self.counted, Ordering::Relaxed);
            self.counted = waiting;
        }
    }

    /// Queues a reply unless the outbox is finished. Returns whether the queue was empty.
    fn push_reply(&mut self, frame: impl Into<QueuedFrame>) -> bool {
        !self.deliveries.finished && self.replies.push(frame)
    }

    /// Queues a notice of dropped deliveries. It precedes the remaining ones, because the oldest are dropped first.
    fn report_drops(&mut self) {
        let events = self.deliveries.dropped - self.reported_drops;
        if events > 0 {
            self.reported_drops += events;
            self.push_reply(ServerFrame::Lost { events });
        }
    }

    fn take_batch(&mut self) -> Result<Option<WriteBatch>, WireError> {
        let mut batch = WriteBatch::default();
        self.delivered += self.replies.take(&mut batch, self.inbox.is_some())?;
        if !self.deliveries.definitions.is_empty() {
            batch.replies.unsplit(std::mem::take(&mut self.deliveries.definitions));
        }
        let credit = usize::try_from(self.credit).unwrap_or(usize::MAX);
        if !self.postponing.rewound.is_empty() {
            batch.shared = self.take_rewound();
        } else {
            if let Some(piece) = self.deliveries.take(credit) {
                self.credit -= piece.frames as u64;
                self.delivered += piece.frames as u64;
                batch.deliveries = piece.bytes;
            }
            if self.room > 0 {
                batch.shared = self.take_shared(batch.deliveries.len().max(CHUNK_BYTES.saturating_sub(self.room)));
            }
        }
        if batch.is_empty()
            && let Some(goodbye) = self.goodbye.take()
        {
            batch.add(ServerFrame::Goodbye(goodbye), self.inbox.is_some())?;
        }
        Ok((!batch.is_empty()).then_some(batch))
    }
}

fn frame_size(delivery: &Delivery) -> usize {
    named_delivery_size(&delivery.event, &delivery.subscriptions)
}

#[cfg(test)]
mod tests;
