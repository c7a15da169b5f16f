//! What waits for a client: answers, which are never dropped, and deliveries, which are bounded.

mod replies;

use crate::event_loop::backlog::{Backlog, Put, Queued, Wakes};
use crate::security::access::Permit;
use bytes::{Bytes, BytesMut};
use enroute_broker::{Delivery, EventId, Gap, Reply, ReplyExt, RequestId};
use enroute_session::SlowSubscriber;
use enroute_wire::{
    Goodbye, ServerFrame, ServerFrameExt, ShortText, WireError, carries, decode_reply_ext, encode_delivery, promises,
    refusal_for, tells_losses,
};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use replies::Answers;
pub(crate) use replies::Receipts;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::time::Instant;

/// The number of requests that no client has sent, and whose answers nobody gets.
pub(crate) const UNANSWERED: RequestId = RequestId(u64::MAX);

/// Answers beyond which a client is told of no further gaps.
const GAPS: usize = 65_536;

/// Bytes of a delivery's frame besides its event and the names with it.
const DELIVERY_HEAD: usize = 30;

/// How long a client may hold up those who publish, before its oldest deliveries are dropped until it has caught up.
const PATIENCE: Duration = Duration::from_secs(10);
/// Bytes that may wait for all clients together, or three times what may for one, if that is more. Beyond, a queue
/// grows only by what was under way when those who publish were held up.
const ALL_WAITING: usize = 192 << 20;
/// So much may wait for each client in any case, and is not counted among what waits for all.
const LITTLE: usize = 64 << 10;

/// Filled by the event loop, emptied by the client's writer.
pub(crate) struct Outbox {
    state: Mutex<State>,
    filled: Notify,
    /// Of the protocol that the client speaks.
    version: u16,
    /// Bytes that may wait, unless too much waits for all clients.
    bound_bytes: usize,
    /// Bytes that wait for all clients, about.
    all: Arc<AtomicUsize>,
}

struct State {
    answers: Answers,
    deliveries: Backlog,
    /// Deliveries the client has room for.
    credit: u64,
    delivered: u64,
    /// Of the deliveries dropped, as many as the client has been told of.
    told: u64,
    /// Bytes of the deliveries, as they have been counted among those of all clients.
    counted: usize,
    /// Since when those who publish are held up.
    pushing_back: Option<Instant>,
    goodbye: Option<Goodbye>,
    /// The permissions of a restricted client that reads a durable subscription, whose filter other clients can change.
    permit: Option<Permit>,
}

/// What is to be written to a client next.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    /// Answers, or the last words.
    pub(crate) answers: BytesMut,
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
    pub(crate) fn new(version: u16, policy: SlowSubscriber, bound_events: usize, bound_bytes: usize) -> Outbox {
        let state = State {
            answers: Answers::default(),
            deliveries: Backlog::new(policy, bound_events, bound_bytes),
            credit: 0,
            delivered: 0,
            told: 0,
            counted: 0,
            pushing_back: None,
            goodbye: None,
            permit: None,
        };
        Outbox { state: Mutex::new(state), filled: Notify::new(), version, bound_bytes, all: Arc::default() }
    }

    /// Counts what waits here among what waits for all clients.
    pub(crate) fn among(self, all: &Arc<AtomicUsize>) -> Outbox {
        Outbox { all: Arc::clone(all), ..self }
    }

    /// Appends the answer to a request; whether that [wakes](Outbox::wake). There are never more than the client may have requests
    /// outstanding.
    #[must_use]
    pub(crate) fn reply(&self, request: RequestId, reply: Reply) -> bool {
        if request == UNANSWERED {
            return false;
        }
        let reply = if let Reply::Refused(it) = reply { Reply::Refused(refusal_for(self.version, it)) } else { reply };
        self.state.lock().answer(ServerFrame::Reply { request, reply }, None)
    }

    /// As [`Outbox::reply`], for publications. Receipts that continue each other become one answer.
    #[must_use]
    pub(crate) fn give_receipts(&self, receipts: Receipts) -> bool {
        let mut state = self.state.lock();
        receipts.first != UNANSWERED && !state.deliveries.finished && state.answers.push_receipts(receipts)
    }

    /// Appends what is no answer and must not be dropped. Says whether the client's writer is to be woken.
    pub(crate) fn send(&self, mut frame: ServerFrame) -> bool {
        let mut state = self.state.lock();
        // The filter of a peeked subscription is covered by the rule, but can still match forbidden dead letters.
        if let (Some(permit), ServerFrame::Status { request, json }) = (&state.permit, &frame)
            && permit.hides_dead_letters()
            && let Ok(ReplyExt::Events(mut events)) = decode_reply_ext(json)
        {
            events.retain(|peeked| permit.sees(&peeked.event));
            frame = ServerFrameExt::Reply { request: *request, reply: ReplyExt::Events(events) }.into();
        }
        if let (Some(permit), ServerFrame::DurableDelivery { delivery, .. }) = (&state.permit, &frame)
            && !permit.sees(&delivery.event)
        {
            drop(state);
            let reason = "a subscription of this client holds an event that its access rule does not permit";
            self.finish(Goodbye::Other(ShortText::clip(reason)));
            return false;
        }
        state.answer(frame, None)
    }

    /// From now on the client gets no durable event that this does not permit.
    pub(crate) fn hold_to(&self, permit: &Permit) {
        self.state.lock().permit = permit.readable().map(|_| permit.clone());
    }

    /// Tells a client of reliable events that cannot be had any more. Says whether its writer is to be woken.
    pub(crate) fn tell_gap(&self, gap: Gap) -> bool {
        let mut state = self.state.lock();
        // One that reads nothing need not know more than that there are very many.
        promises(self.version) && state.answers.len() < GAPS && state.answer(ServerFrame::Gap(gap), None)
    }

    /// Hands a client an answer to its request, unless as much waits of these as may of deliveries. Says whether its writer is to be woken.
    pub(crate) fn give_answer(&self, to: EventId, event: Bytes) -> bool {
        let mut state = self.state.lock();
        if state.answers.event_bytes() + event.len() > self.bound_bytes {
            state.deliveries.dropped += 1;
            return false;
        }
        state.answer(ServerFrame::Answer { to, event }, None)
    }

    /// Wakes the client's writer: something has been put in.
    pub(crate) fn wake(&self) {
        self.filled.notify_one();
    }

    /// Appends an answer that may be long: the permit is given back when it has left the queue, so that no more of its kind
    /// wait than there are permits.
    pub(crate) fn answer_holding(&self, frame: ServerFrame, permit: OwnedSemaphorePermit) {
        self.state.lock().answer(frame, Some(permit));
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
        state.deliveries.bound_bytes = self.bound_bytes(&state);
        if state.deliveries.pushes_back(size) && !state.is_patient() {
            state.deliveries.make_room(size);
        }
        let mut queued = state.deliveries.put(size, |out| encode_delivery(delivery, out));
        state.count(&self.all);
        if queued.put == Put::CutOff {
            state.goodbye = Some(Goodbye::TooSlow);
        } else if state.credit == 0 {
            // Whoever left some behind hears of more credit.
            queued.wakes = Wakes::Nobody;
        }
        queued
    }

    /// Bytes that may wait here now: no more than do already if too much waits for all clients.
    fn bound_bytes(&self, state: &State) -> usize {
        let most = ALL_WAITING.max(self.bound_bytes.saturating_mul(3));
        if self.all.load(Ordering::Relaxed) < most {
            return self.bound_bytes;
        }
        state.deliveries.events.bytes().max(LITTLE).min(self.bound_bytes)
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
        state.answers = Answers::default();
        state.deliveries.close();
        state.count(&self.all);
    }

    /// Waits for something to send and takes a write's worth of it; `None` after the end.
    ///
    /// # Errors
    /// An answer that cannot be encoded, which the core never gives; it is left out.
    pub(crate) async fn take(&self) -> Result<Option<Batch>, WireError> {
        loop {
            {
                let mut state = self.state.lock();
                if tells_losses(self.version) {
                    state.tell_losses();
                }
                let batch = state.take_batch()?;
                state.count(&self.all);
                if state.deliveries.is_half_empty() {
                    state.pushing_back = None;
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
    fn is_patient(&mut self) -> bool {
        self.pushing_back.get_or_insert_with(Instant::now).elapsed() < PATIENCE
    }

    /// Counts what waits here among what waits for all clients, if that has changed by much: mostly it has not.
    fn count(&mut self, all: &AtomicUsize) {
        let waiting = self.deliveries.events.bytes();
        if waiting.abs_diff(self.counted) >= LITTLE || (waiting == 0 && self.counted > 0) {
            all.fetch_add(waiting, Ordering::Relaxed);
            all.fetch_sub(self.counted, Ordering::Relaxed);
            self.counted = waiting;
        }
    }

    /// Appends an answer, unless nothing is taken in any more; whether it is the first to wait.
    fn answer(&mut self, frame: ServerFrame, permit: Option<OwnedSemaphorePermit>) -> bool {
        !self.deliveries.finished && self.answers.push(frame, permit)
    }

    /// Ahead of the deliveries that are left: the oldest are dropped first.
    fn tell_losses(&mut self) {
        let events = self.deliveries.dropped - self.told;
        if events > 0 {
            self.told += events;
            self.answer(ServerFrame::Lost { events }, None);
        }
    }

    fn take_batch(&mut self) -> Result<Option<Batch>, WireError> {
        let mut batch = Batch::default();
        self.delivered += self.answers.take(&mut batch)?;
        let credit = usize::try_from(self.credit).unwrap_or(usize::MAX);
        if let Some(piece) = self.deliveries.take(credit) {
            self.credit -= piece.frames as u64;
            self.delivered += piece.frames as u64;
            batch.deliveries = piece.bytes;
        }
        if batch.answers.is_empty()
            && batch.deliveries.is_empty()
            && let Some(goodbye) = self.goodbye.take()
        {
            ServerFrame::Goodbye(goodbye).encode(&mut batch.answers)?;
        }
        Ok((!batch.answers.is_empty() || !batch.deliveries.is_empty()).then_some(batch))
    }
}

/// Bytes of the frame that a delivery becomes; a few more if the names with it are many or long.
fn frame_size(delivery: &Delivery) -> usize {
    let names: usize = delivery.subscriptions.iter().map(|name| 1 + name.len()).sum();
    DELIVERY_HEAD + names + delivery.event.len()
}

#[cfg(test)]
mod tests;
