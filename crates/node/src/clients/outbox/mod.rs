//! What waits for a client: answers, which are never dropped, and deliveries, which are bounded.

mod replies;

use crate::event_loop::backlog::{Backlog, PushOutcome, Queued, WakeUp};
use crate::security::access::Permit;
use bytes::{Bytes, BytesMut};
use enroute_broker::{Delivery, EventId, Gap, Reply, ReplyExt, RequestId};
use enroute_session::SlowSubscriber;
use enroute_wire::{
    Goodbye, ServerFrame, ServerFrameExt, ShortText, WireError, carries, decode_reply_ext, encode_delivery, promises,
    refusal_for, tells_losses,
};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
pub(crate) use replies::Receipts;
use replies::ReplyQueue;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::time::Instant;

/// The number of requests that no client has sent, and whose answers nobody gets.
pub(crate) const INTERNAL_REQUEST: RequestId = RequestId(u64::MAX);

/// Answers beyond which a client is told of no further gaps.
const MAX_REPLIES_FOR_GAPS: usize = 65_536;

/// Bytes of a delivery's frame besides its event and the names with it.
const DELIVERY_HEADER_BYTES: usize = 30;

/// How long a client may hold up those who publish, before its oldest deliveries are dropped until it has caught up.
const MAX_BLOCK_TIME: Duration = Duration::from_secs(10);
/// Bytes that may wait for all clients together, or three times what may for one, if that is more. Beyond, a queue
/// grows only by what was under way when those who publish were held up.
const MAX_TOTAL_BYTES: usize = 192 << 20;
/// So much may wait for each client in any case, and is not counted among what waits for all.
const GUARANTEED_BYTES: usize = 64 << 10;

/// Filled by the event loop, emptied by the client's writer.
pub(crate) struct Outbox {
    state: Mutex<State>,
    filled: Notify,
    /// Of the protocol that the client speaks.
    version: u16,
    /// Bytes that may wait, unless too much waits for all clients.
    max_bytes: usize,
    /// Bytes that wait for all clients, about.
    total_bytes: Arc<AtomicUsize>,
}

struct State {
    replies: ReplyQueue,
    deliveries: Backlog,
    /// Deliveries the client has room for.
    credit: u64,
    delivered: u64,
    /// Of the deliveries dropped, as many as the client has been told of.
    reported_drops: u64,
    /// Bytes of the deliveries, as they have been counted among those of all clients.
    counted: usize,
    /// Since when those who publish are held up.
    backpressure: Option<Instant>,
    goodbye: Option<Goodbye>,
    /// The permissions of a restricted client that reads a durable subscription, whose filter other clients can change.
    permit: Option<Permit>,
}

/// What is to be written to a client next.
#[derive(Debug, Default)]
pub(crate) struct WriteBatch {
    /// Answers, or the last words.
    pub(crate) replies: BytesMut,
    /// How many requests are answered.
    pub(crate) answered: usize,
    pub(crate) deliveries: BytesMut,
}

/// What an [`Outbox`] counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct OutboxCounts {
    pub(crate) delivered: u64,
    pub(crate) dropped: u64,
    pub(crate) waiting: usize,
    pub(crate) waiting_bytes: usize,
}

impl Outbox {
    pub(crate) fn new(version: u16, policy: SlowSubscriber, max_events: usize, max_bytes: usize) -> Outbox {
        let state = State {
            replies: ReplyQueue::default(),
            deliveries: Backlog::new(policy, max_events, max_bytes),
            credit: 0,
            delivered: 0,
            reported_drops: 0,
            counted: 0,
            backpressure: None,
            goodbye: None,
            permit: None,
        };
        Outbox { state: Mutex::new(state), filled: Notify::new(), version, max_bytes, total_bytes: Arc::default() }
    }

    /// Counts what waits here among what waits for all clients.
    pub(crate) fn with_shared_total(self, total_bytes: &Arc<AtomicUsize>) -> Outbox {
        Outbox { total_bytes: Arc::clone(total_bytes), ..self }
    }

    /// Appends the answer to a request; whether that [wakes](Outbox::wake). There are never more than the client may have requests
    /// outstanding.
    #[must_use]
    pub(crate) fn reply(&self, request: RequestId, reply: Reply) -> bool {
        if request == INTERNAL_REQUEST {
            return false;
        }
        let reply = if let Reply::Refused(it) = reply { Reply::Refused(refusal_for(self.version, it)) } else { reply };
        self.state.lock().push_reply(ServerFrame::Reply { request, reply }, None)
    }

    /// As [`Outbox::reply`], for publications. Receipts that continue each other become one answer.
    #[must_use]
    pub(crate) fn push_receipts(&self, receipts: Receipts) -> bool {
        let mut state = self.state.lock();
        receipts.first != INTERNAL_REQUEST && !state.deliveries.finished && state.replies.push_receipts(receipts)
    }

    /// Appends what is no answer and must not be dropped. Says whether the client's writer is to be woken.
    pub(crate) fn send(&self, mut frame: ServerFrame) -> bool {
        let mut state = self.state.lock();
        // The filter of a peeked subscription is covered by the rule, but can still match forbidden dead letters.
        if let (Some(permit), ServerFrame::Status { request, json }) = (&state.permit, &frame)
            && permit.hides_dead_letters()
            && let Ok(ReplyExt::Events(mut events)) = decode_reply_ext(json)
        {
            events.retain(|peeked| permit.can_read(&peeked.event));
            frame = ServerFrameExt::Reply { request: *request, reply: ReplyExt::Events(events) }.into();
        }
        if let (Some(permit), ServerFrame::DurableDelivery { delivery, .. }) = (&state.permit, &frame)
            && !permit.can_read(&delivery.event)
        {
            drop(state);
            let reason = "a subscription of this client holds an event that its access rule does not permit";
            self.finish(Goodbye::Other(ShortText::clip(reason)));
            return false;
        }
        state.push_reply(frame, None)
    }

    /// From now on the client gets no durable event that this does not permit.
    pub(crate) fn restrict_to(&self, permit: &Permit) {
        self.state.lock().permit = permit.readable().map(|_| permit.clone());
    }

    /// Tells a client of reliable events that cannot be had any more. Says whether its writer is to be woken.
    pub(crate) fn push_gap(&self, gap: Gap) -> bool {
        let mut state = self.state.lock();
        // One that reads nothing need not know more than that there are very many.
        promises(self.version)
            && state.replies.len() < MAX_REPLIES_FOR_GAPS
            && state.push_reply(ServerFrame::Gap(gap), None)
    }

    /// Hands a client an answer to its request, unless as much waits of these as may of deliveries. Says whether its writer is to be woken.
    pub(crate) fn push_response(&self, to: EventId, event: Bytes) -> bool {
        let mut state = self.state.lock();
        if state.replies.event_bytes() + event.len() > self.max_bytes {
            state.deliveries.dropped += 1;
            return false;
        }
        state.push_reply(ServerFrame::Answer { to, event }, None)
    }

    /// Wakes the client's writer: something has been put in.
    pub(crate) fn wake(&self) {
        self.filled.notify_one();
    }

    /// Appends an answer that may be long: the permit is given back when it has left the queue, so that no more of its kind
    /// wait than there are permits.
    pub(crate) fn push_with_permit(&self, frame: ServerFrame, permit: OwnedSemaphorePermit) {
        self.state.lock().push_reply(frame, Some(permit));
        self.filled.notify_one();
    }

    /// Appends a delivery, by the client's policy.
    pub(crate) fn deliver(&self, delivery: &Delivery) -> Queued {
        let size = frame_size(delivery);
        let mut state = self.state.lock();
        // A client that leaves was not too slow for these, so they do not count as dropped.
        if state.deliveries.finished {
            return Queued::NOTHING;
        }
        if !carries(self.version, &delivery.event) {
            return state.deliveries.drop_new();
        }
        state.deliveries.max_bytes = self.max_bytes(&state);
        if state.deliveries.would_block(size) && !state.may_block() {
            state.deliveries.make_room(size);
        }
        let mut queued = state.deliveries.put(size, |out| encode_delivery(delivery, out));
        state.update_total(&self.total_bytes);
        if queued.outcome == PushOutcome::Disconnect {
            state.goodbye = Some(Goodbye::TooSlow);
        } else if state.credit == 0 {
            // Whoever left some behind hears of more credit.
            queued.wake_up = WakeUp::NotNeeded;
        }
        queued
    }

    /// Bytes that may wait here now: no more than do already if too much waits for all clients.
    fn max_bytes(&self, state: &State) -> usize {
        let limit = MAX_TOTAL_BYTES.max(self.max_bytes.saturating_mul(3));
        if self.total_bytes.load(Ordering::Relaxed) < limit {
            return self.max_bytes;
        }
        state.deliveries.events.bytes().max(GUARANTEED_BYTES).min(self.max_bytes)
    }

    /// Locks the queue of deliveries.
    pub(crate) fn backlog(&self) -> MappedMutexGuard<'_, Backlog> {
        MutexGuard::map(self.state.lock(), |state| &mut state.deliveries)
    }

    /// The client has room for more.
    pub(crate) fn add_credit(&self, deliveries: u32) {
        let mut state = self.state.lock();
        state.credit = state.credit.saturating_add(u64::from(deliveries));
        drop(state);
        self.filled.notify_one();
    }

    /// Takes nothing in any more. Answers that wait still go out, and deliveries as far as there is credit; then the goodbye.
    pub(crate) fn finish(&self, goodbye: Goodbye) {
        let mut state = self.state.lock();
        if !state.deliveries.finished {
            state.deliveries.finish();
            state.goodbye = Some(goodbye);
        }
        drop(state);
        self.filled.notify_one();
    }

    /// Drops all that waits: nobody will take it any more.
    pub(crate) fn close(&self) {
        let mut state = self.state.lock();
        state.replies = ReplyQueue::default();
        state.deliveries.close();
        state.update_total(&self.total_bytes);
    }

    /// Waits for something to send and takes a write's worth of it; `None` after the end.
    ///
    /// # Errors
    /// An answer that cannot be encoded, which the core never gives; it is left out.
    pub(crate) async fn take(&self) -> Result<Option<WriteBatch>, WireError> {
        loop {
            {
                let mut state = self.state.lock();
                if tells_losses(self.version) {
                    state.report_drops();
                }
                let batch = state.take_batch()?;
                state.update_total(&self.total_bytes);
                if state.deliveries.is_half_empty() {
                    state.backpressure = None;
                }
                if batch.is_some() || (state.deliveries.finished && state.goodbye.is_none()) {
                    return Ok(batch);
                }
            }
            self.filled.notified().await;
        }
    }

    pub(crate) fn counts(&self) -> OutboxCounts {
        let state = self.state.lock();
        OutboxCounts {
            delivered: state.delivered,
            dropped: state.deliveries.dropped,
            waiting: state.deliveries.events.frames(),
            waiting_bytes: state.deliveries.events.bytes(),
        }
    }
}

impl State {
    /// Whether those who publish may still be held up for this client, for which too much waits.
    fn may_block(&mut self) -> bool {
        self.backpressure.get_or_insert_with(Instant::now).elapsed() < MAX_BLOCK_TIME
    }

    /// Counts what waits here among what waits for all clients, if that has changed by much: mostly it has not.
    fn update_total(&mut self, total_bytes: &AtomicUsize) {
        let waiting = self.deliveries.events.bytes();
        if waiting.abs_diff(self.counted) >= GUARANTEED_BYTES || (waiting == 0 && self.counted > 0) {
            total_bytes.fetch_add(waiting, Ordering::Relaxed);
            total_bytes.fetch_sub(self.counted, Ordering::Relaxed);
            self.counted = waiting;
        }
    }

    /// Appends an answer, unless nothing is taken in any more; whether it is the first to wait.
    fn push_reply(&mut self, frame: ServerFrame, permit: Option<OwnedSemaphorePermit>) -> bool {
        !self.deliveries.finished && self.replies.push(frame, permit)
    }

    /// Ahead of the deliveries that are left: the oldest are dropped first.
    fn report_drops(&mut self) {
        let events = self.deliveries.dropped - self.reported_drops;
        if events > 0 {
            self.reported_drops += events;
            self.push_reply(ServerFrame::Lost { events }, None);
        }
    }

    fn take_batch(&mut self) -> Result<Option<WriteBatch>, WireError> {
        let mut batch = WriteBatch::default();
        self.delivered += self.replies.take(&mut batch)?;
        let credit = usize::try_from(self.credit).unwrap_or(usize::MAX);
        if let Some(piece) = self.deliveries.take(credit) {
            self.credit -= piece.frames as u64;
            self.delivered += piece.frames as u64;
            batch.deliveries = piece.bytes;
        }
        if batch.replies.is_empty()
            && batch.deliveries.is_empty()
            && let Some(goodbye) = self.goodbye.take()
        {
            ServerFrame::Goodbye(goodbye).encode(&mut batch.replies)?;
        }
        Ok((!batch.replies.is_empty() || !batch.deliveries.is_empty()).then_some(batch))
    }
}

/// Bytes of the frame that a delivery becomes; a few more if the names with it are many or long.
fn frame_size(delivery: &Delivery) -> usize {
    let names: usize = delivery.subscriptions.iter().map(|name| 1 + name.len()).sum();
    DELIVERY_HEADER_BYTES + names + delivery.event.len()
}

#[cfg(test)]
mod tests;
