//! The queue of requests from the handles to the session's task, and the receipts that come back.
//!
//! One lock covers both. A publication therefore needs no channel, and the task takes requests and resolves receipts in
//! batches.

use super::active::ActiveSubscriptions;
use super::direct_write::DirectWrite;
use super::request::{Outgoing, Request};
use crate::ClientError;
use crate::publish::batch::PublishBatch;
use crate::publish::claim::{Claim, CurrentProducer};
use crate::publish::receipts::{Receipts, Ticket};
use enroute_filter::Event;
use enroute_types::{Purpose, Receipt};
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use tokio::sync::Notify;

/// The capacity of the queue. The broker separately limits the requests that have been sent.
const MAX_QUEUED_REQUESTS: usize = 256;
/// Four short events count as one request, so the application and the session wake each other less often.
const SHORT_EVENTS_PER_REQUEST: usize = 4;
const MAX_SHORT_EVENT_BYTES: usize = 1 << 10;
/// After this many consecutive short best-effort events, further ones are copied into a batch.
const BATCH_THRESHOLD: usize = 4;

/// The handles fill this queue, and the session's task drains it.
#[derive(Default)]
pub(crate) struct RequestQueue {
    state: Mutex<State>,
    /// The subscriptions and advertisements that result from the requests taken so far.
    pub(crate) active: ActiveSubscriptions,
    pub(crate) producer: CurrentProducer,
    /// The writer of the current connection.
    pub(crate) writing: DirectWrite,
    /// Signals free capacity or the end of the session.
    emptied: Notify,
    /// Each blocked sender holds a clone, so the reference count is their number.
    blocked: Arc<()>,
    /// Signals that every publication has its result.
    settled: Notify,
}

// `Publication` and `PendingPublications` are unwind safe, as part of the public API.
impl std::panic::RefUnwindSafe for RequestQueue {}

/// A handle to a session's outstanding publications. It does not keep the session alive.
#[derive(Debug)]
pub struct PendingPublications(Weak<RequestQueue>);

impl PendingPublications {
    pub(crate) fn to(requests: &Arc<RequestQueue>) -> PendingPublications {
        PendingPublications(Arc::downgrade(requests))
    }

    /// Whether the session is gone, so that no publication is or will be outstanding.
    pub fn is_over(&self) -> bool {
        self.0.strong_count() == 0
    }

    /// Waits until every publication has succeeded or failed, including those whose receipt was dropped.
    pub async fn answered(&self) {
        if let Some(requests) = self.0.upgrade() {
            requests.settled().await;
        }
    }
}

#[derive(Default)]
struct State {
    waiting: VecDeque<Request>,
    /// The size of `waiting`, in units of short events.
    weight: usize,
    /// Additional capacity for the senders that were blocked when the queue was last drained. All of them are woken
    /// then, and if most had to block again, the total time would be quadratic.
    extra_capacity: usize,
    /// The task that waits for requests.
    reader: Option<Waker>,
    receipts: Receipts,
    /// Whether no receipt was outstanding when the last publication was queued.
    was_idle: bool,
    /// Whether the broker is in this process, and takes the events themselves instead of copies in a batch.
    is_local: bool,
    /// Whether the last handle has been dropped.
    abandoned: bool,
    /// Whether the application has asked for the end of the session, and the task that waits for that.
    is_closing: bool,
    closer: Option<Waker>,
    /// The reason why the session's task has ended.
    ended: Option<ClientError>,
}

impl State {
    fn has_room(&self) -> bool {
        self.weight < (MAX_QUEUED_REQUESTS + self.extra_capacity) * SHORT_EVENTS_PER_REQUEST
    }

    /// Appends a request, and returns the waker of the session's task.
    #[must_use]
    #[inline(always)]
    fn push(&mut self, request: Request) -> Option<Waker> {
        self.weight += match &request {
            Request::Publish(Outgoing { event, .. }) if event.as_bytes().len() <= MAX_SHORT_EVENT_BYTES => 1,
            _ => SHORT_EVENTS_PER_REQUEST,
        };
        self.waiting.push_back(request);
        self.reader.take()
    }

    /// Whether the queue ends with a batch, or with enough short events to start one.
    #[inline(always)]
    fn should_batch(&self) -> bool {
        let fits = |it: &&Request| matches!(it, Request::Publish(it) if is_plain_and_short(it.purpose, &it.event));
        matches!(self.waiting.back(), Some(Request::Batch(_)))
            || self.waiting.iter().rev().take(BATCH_THRESHOLD).take_while(fits).count() == BATCH_THRESHOLD
    }

    /// Returns a batch at the end of the queue that has space for a short event.
    #[inline(always)]
    fn batch_for(&mut self, event: &[u8]) -> &mut PublishBatch {
        if !matches!(self.waiting.back(), Some(Request::Batch(batch)) if batch.has_room_for(event)) {
            self.waiting.push_back(Request::Batch(PublishBatch::new()));
        }
        let Some(Request::Batch(batch)) = self.waiting.back_mut() else { unreachable!("there is one") };
        batch
    }
}

impl RequestQueue {
    pub(crate) fn set_local(&self) {
        self.state.lock().is_local = true;
    }

    /// Queues a request, waiting for capacity.
    pub(crate) async fn put(&self, request: Request) -> Result<(), ClientError> {
        self.put_with(request, || {}).await
    }

    /// Like [`RequestQueue::put`], and calls `before` under the lock just before the request is queued.
    pub(crate) async fn put_with(&self, request: Request, before: impl FnOnce()) -> Result<(), ClientError> {
        let state = self.room().await?;
        before();
        self.push_and_wake(state, request);
        Ok(())
    }

    /// Queues a request regardless of capacity. This is for unsubscribing and acknowledging, whose number is limited by
    /// earlier requests and deliveries.
    pub(crate) fn put_now(&self, request: Request) {
        let state = self.state.lock();
        if state.ended.is_none() {
            self.push_and_wake(state, request);
        }
    }

    /// Queues a publication, waiting for capacity.
    pub(crate) async fn publish(
        &self,
        purpose: Purpose,
        claim: Option<&Arc<Claim>>,
        event: Event,
    ) -> Result<Ticket, ClientError> {
        Ok(self.push_publication(self.room().await?, purpose, claim, event))
    }

    /// Queues a publication if there is capacity, and otherwise returns the event.
    #[inline(always)]
    pub(crate) fn try_publish(
        &self,
        purpose: Purpose,
        claim: Option<&Arc<Claim>>,
        event: Event,
    ) -> Result<Ticket, Event> {
        let state = self.state.lock();
        match state.ended.is_none() && state.has_room() {
            true => Ok(self.push_publication(state, purpose, claim, event)),
            false => Err(event),
        }
    }

    #[inline(always)]
    fn push_publication(
        &self,
        mut state: MutexGuard<'_, State>,
        purpose: Purpose,
        claim: Option<&Arc<Claim>>,
        event: Event,
    ) -> Ticket {
        let is_idle = state.receipts.unanswered() == 0;
        let ticket = state.receipts.open();
        // The first event of a burst also finds the session idle, but the last event of the previous burst did not.
        if std::mem::replace(&mut state.was_idle, is_idle) && is_idle {
            self.write_directly(state, Outgoing { purpose, event, ticket, claim: claim.cloned() });
            return ticket;
        }
        let bytes = event.as_bytes();
        if !state.is_local && is_plain_and_short(purpose, &event) && state.should_batch() {
            state.batch_for(bytes).push(ticket, bytes);
            state.weight += 1;
            drop(state);
            return ticket;
        }
        self.push_and_wake(state, Request::Publish(Outgoing { purpose, event, ticket, claim: claim.cloned() }));
        ticket
    }

    #[inline(never)]
    fn write_directly(&self, mut state: MutexGuard<'_, State>, outgoing: Outgoing) {
        let reader = state.push(Request::Publish(outgoing));
        drop(state);
        if let Some(reader) = reader
            && !self.writing.try_poll()
        {
            reader.wake();
        }
    }

    async fn room(&self) -> Result<MutexGuard<'_, State>, ClientError> {
        loop {
            // Register before checking, so that no notification is missed.
            let emptied = self.emptied.notified();
            {
                let state = self.state.lock();
                if let Some(reason) = &state.ended {
                    return Err(reason.clone());
                }
                if state.has_room() {
                    return Ok(state);
                }
            }
            let _waiting = Arc::clone(&self.blocked);
            emptied.await;
        }
    }

    #[inline(always)]
    fn push_and_wake(&self, mut state: MutexGuard<'_, State>, request: Request) {
        let reader = state.push(request);
        drop(state);
        if let Some(reader) = reader {
            reader.wake();
        }
    }

    /// Waits for requests and moves all of them into the empty `taken`. Returns false if no more will come. Cancel
    /// safe.
    pub(crate) async fn take(&self, taken: &mut VecDeque<Request>) -> bool {
        poll_fn(|context| self.poll_take(taken, context)).await
    }

    fn poll_take(&self, taken: &mut VecDeque<Request>, context: &Context<'_>) -> Poll<bool> {
        let mut state = self.state.lock();
        if state.waiting.is_empty() {
            if state.abandoned {
                return Poll::Ready(false);
            }
            state.reader = Some(context.waker().clone());
            return Poll::Pending;
        }
        std::mem::swap(&mut state.waiting, taken);
        state.weight = 0;
        state.extra_capacity = Arc::strong_count(&self.blocked) - 1;
        drop(state);
        for request in taken.iter() {
            if let Request::Command { command, .. } = request {
                self.active.record(command);
            }
        }
        self.emptied.notify_waiters();
        Poll::Ready(true)
    }

    /// Resolves publications.
    pub(crate) fn answer(&self, answers: impl IntoIterator<Item = (Ticket, Result<Receipt, ClientError>)>) {
        let mut state = self.state.lock();
        let mut woken = Vec::new();
        for (ticket, answer) in answers {
            woken.extend(state.receipts.answer(ticket, answer));
        }
        let settled = state.receipts.unanswered() == 0;
        drop(state);
        if settled {
            self.settled.notify_waiters();
        }
        for waker in woken {
            waker.wake();
        }
    }

    /// Waits until every publication has its result.
    async fn settled(&self) {
        loop {
            // Register before checking, so that no notification is missed.
            let settled = self.settled.notified();
            if self.state.lock().receipts.unanswered() == 0 {
                return;
            }
            settled.await;
        }
    }

    /// Polls for a receipt, which can be taken only once.
    pub(crate) fn poll(&self, ticket: Ticket, context: &Context<'_>) -> Poll<Result<Receipt, ClientError>> {
        self.state.lock().receipts.poll(ticket, context)
    }

    pub(crate) fn watch(&self, ticket: Ticket) {
        self.state.lock().receipts.watch(ticket);
    }

    pub(crate) fn is_watched(&self, ticket: Ticket) -> bool {
        self.state.lock().receipts.is_watched(ticket)
    }

    /// Discards a receipt.
    pub(crate) fn drop_ticket(&self, ticket: Ticket) {
        self.state.lock().receipts.drop_ticket(ticket);
    }

    /// Records that the application wants the session to end after the queued requests.
    pub(crate) fn begin_close(&self) {
        let mut state = self.state.lock();
        state.is_closing = true;
        let closer = state.closer.take();
        drop(state);
        if let Some(closer) = closer {
            closer.wake();
        }
    }

    /// Waits for [`RequestQueue::begin_close`]. Only the session's task calls this.
    pub(crate) fn closing(&self) -> impl Future<Output = ()> + Send {
        poll_fn(|context| {
            let mut state = self.state.lock();
            if state.is_closing {
                return Poll::Ready(());
            }
            state.closer.get_or_insert_with(|| context.waker().clone()).clone_from(context.waker());
            Poll::Pending
        })
    }

    /// Records that the last handle has been dropped.
    pub(crate) fn abandon(&self) {
        self.begin_close();
        let mut state = self.state.lock();
        state.abandoned = true;
        let reader = state.reader.take();
        drop(state);
        if let Some(reader) = reader {
            reader.wake();
        }
    }

    /// Ends the queue, and fails all waiting senders and publications.
    pub(crate) fn end(&self, reason: &ClientError) {
        let mut state = self.state.lock();
        state.ended = Some(reason.clone());
        let waiting = std::mem::take(&mut state.waiting);
        let woken = state.receipts.answer_all(reason);
        drop(state);
        self.emptied.notify_waiters();
        self.settled.notify_waiters();
        for waker in woken {
            waker.wake();
        }
        // Dropping the requests closes their reply channels, which wakes their senders.
        drop(waiting);
    }

    /// The reason why the session has ended.
    pub(crate) fn reason(&self) -> ClientError {
        self.state.lock().ended.clone().unwrap_or_else(session_ended)
    }
}

/// Whether a publication may join a batch.
#[inline(always)]
fn is_plain_and_short(purpose: Purpose, event: &Event) -> bool {
    purpose == Purpose::default() && event.as_bytes().len() <= MAX_SHORT_EVENT_BYTES
}

/// The error for a session whose task has ended.
pub(crate) fn session_ended() -> ClientError {
    ClientError::disconnected("the session is over")
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_types::Command;
    use futures::stream::FuturesUnordered;
    use futures::{FutureExt, StreamExt};

    fn event() -> Event {
        Event::builder().build().unwrap()
    }

    #[test]
    fn a_full_queue_blocks_senders_until_it_is_drained() {
        let requests = RequestQueue::default();
        for _ in 0..MAX_QUEUED_REQUESTS * SHORT_EVENTS_PER_REQUEST {
            requests.publish(Purpose::default(), None, event()).now_or_never().expect("room").unwrap();
        }
        let mut one_more = std::pin::pin!(requests.publish(Purpose::default(), None, event()));
        assert!(one_more.as_mut().now_or_never().is_none());
        let mut taken = VecDeque::new();
        assert_eq!(requests.take(&mut taken).now_or_never(), Some(true));
        assert_eq!(taken.drain(..).flat_map(Request::unbatch).count(), MAX_QUEUED_REQUESTS * SHORT_EVENTS_PER_REQUEST);
        assert!(one_more.now_or_never().is_some());
        requests.abandon();
        assert_eq!(requests.take(&mut taken).now_or_never(), Some(true), "what was handed over comes before the end");
        taken.clear();
        assert_eq!(requests.take(&mut taken).now_or_never(), Some(false));
    }

    #[test]
    fn blocked_senders_keep_their_order_and_are_woken_once() {
        const SENDERS: usize = 40 * MAX_QUEUED_REQUESTS;
        let (requests, polls) = (RequestQueue::default(), std::cell::Cell::new(0));
        let put = |number: usize| {
            let command = Box::new(Command::Unsubscribe { name: number.to_string().into() });
            let (mut put, polls) = (Box::pin(requests.put(Request::Restore { command })), &polls);
            std::future::poll_fn(move |context| {
                polls.set(polls.get() + 1);
                put.poll_unpin(context)
            })
        };
        let (mut blocked, mut all): (FuturesUnordered<_>, _) = ((0..SENDERS).map(put).collect(), Vec::new());
        while all.len() < SENDERS {
            while let Some(Some(result)) = blocked.next().now_or_never() {
                result.unwrap();
            }
            let mut taken = VecDeque::new();
            assert_eq!(requests.take(&mut taken).now_or_never(), Some(true));
            all.extend(taken);
        }
        let is_at = |(number, request): (usize, &Request)| {
            let expected = Command::Unsubscribe { name: number.to_string().into() };
            matches!(request, Request::Restore { command } if **command == expected)
        };
        assert!(all.iter().enumerate().all(is_at));
        assert_eq!(polls.get(), 2 * SENDERS - MAX_QUEUED_REQUESTS);
    }

    #[test]
    fn senders_that_are_not_polled_do_not_block_later_ones() {
        let requests = RequestQueue::default();
        let publish = || requests.publish(Purpose::default(), None, event());
        let mut blocked: Vec<_> = (0..20 * MAX_QUEUED_REQUESTS).map(|_| Box::pin(publish())).collect();
        blocked.retain_mut(|publish| publish.now_or_never().is_none());
        let mut last = std::pin::pin!(publish());
        assert!(last.as_mut().now_or_never().is_none());
        blocked.truncate(2 * MAX_QUEUED_REQUESTS);
        assert_eq!(requests.take(&mut VecDeque::new()).now_or_never(), Some(true));
        assert!(last.now_or_never().is_some());
        assert_eq!(
            requests.state.lock().extra_capacity,
            2 * MAX_QUEUED_REQUESTS + 1,
            "those who have given up do not count"
        );
    }

    #[test]
    fn ending_the_session_fails_all_waiters() {
        let requests = RequestQueue::default();
        let ticket = requests.publish(Purpose::default(), None, event()).now_or_never().unwrap().unwrap();
        let mut waiting = None;
        for _ in 0..MAX_QUEUED_REQUESTS * SHORT_EVENTS_PER_REQUEST {
            let mut publish = Box::pin(requests.publish(Purpose::default(), None, event()));
            if publish.as_mut().now_or_never().is_none() {
                waiting = Some(publish);
            }
        }
        requests.end(&session_ended());
        assert!(waiting.expect("the last finds no room").now_or_never().unwrap().is_err());
        let context = Context::from_waker(std::task::Waker::noop());
        assert_eq!(requests.poll(ticket, &context), Poll::Ready(Err(session_ended())));
        assert!(requests.publish(Purpose::default(), None, event()).now_or_never().unwrap().is_err());
    }
}
