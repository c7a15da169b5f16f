//! Routes a session's deliveries to their readers, and grants the broker credit for more.

use super::attached::ConsumerQueues;
use super::losses::Loss;
use super::queue::SubscriptionQueue;
use crate::consumer::PublishTime;
use crate::mailbox::{Contents, Mailbox};
use crate::memory::WINDOW_BYTES;
use crate::publish::request_reply::ReplyRouter;
use crate::{ClientError, Delivery};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;
use tokio::sync::Notify;

/// A delivery of plain subscriptions.
#[derive(Clone, Debug)]
pub(crate) struct Arrival {
    pub(crate) delivery: Delivery,
    /// Set if the broker has stated the event's age.
    pub(crate) published: Option<PublishTime>,
    pub(crate) is_durable: bool,
}

/// The events that a session has received and the application has not read.
#[derive(Default)]
pub(crate) struct Inbox {
    /// The events of subscriptions without their own stream.
    pub(crate) mailbox: Mailbox<Arrival, State>,
    /// The maximum number of deliveries that are buffered or in transit.
    window: usize,
    /// Whether a broker in this process also limits the mailbox to [`WINDOW_BYTES`].
    is_narrow: AtomicBool,
    /// Signals that enough credit can be granted to be worth a frame.
    emptied: Notify,
    /// The events of acknowledging consumers, which need no credit.
    pub(crate) durable: ConsumerQueues,
    /// The replies to requests, which need no credit either.
    pub(crate) replies: ReplyRouter,
    /// The events of stored sessions, which have their own credit.
    pub(crate) sessions: super::stored::SessionRouter,
}

#[derive(Default)]
pub(crate) struct State {
    /// The queues of the subscriptions that have their own stream, by name.
    streams: HashMap<Arc<str>, Arc<SubscriptionQueue>>,
    /// The number of deliveries in those queues that count against the window.
    held: usize,
    /// The broker's unused credit.
    granted: usize,
    /// Whether [`Inbox::grant`] has been woken and has not run yet.
    is_granter_woken: bool,
    /// Whether the session has ever had a subscription with a stream.
    has_streams: bool,
    /// Whether it has ever had one without. If not, the application does not read the mailbox.
    has_others: bool,
    /// The task that waits for room in a narrow window, and the length of the mailbox at which it is woken.
    feeder: Option<(Waker, usize)>,
    on_first_loss: Option<Box<dyn FnOnce() + Send>>,
}

impl Contents<Arrival, State> {
    /// Passes a delivery to each of its subscriptions, and collects the wakers of their readers.
    fn route(&mut self, arrival: Arrival, wakers: &mut Vec<Waker>) {
        let mut is_unclaimed = arrival.delivery.subscriptions.is_empty();
        for name in arrival.delivery.subscriptions.iter() {
            let Some(queue) = self.state.streams.get(name) else {
                is_unclaimed = true;
                continue;
            };
            wakers.extend(queue.push(arrival.clone(), &mut self.state.held));
        }
        // Late events of a dropped stream are unclaimed too, and must not fill a mailbox that is never read.
        if is_unclaimed && self.state.has_others {
            self.items.push_back(arrival);
        }
    }
}

impl Inbox {
    pub(crate) fn new(window: usize) -> Inbox {
        Inbox { window: window.max(1), ..Inbox::default() }
    }

    pub(crate) fn narrow(&self) {
        self.is_narrow.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_narrow(&self) -> bool {
        self.is_narrow.load(Ordering::Relaxed)
    }

    /// The bytes of events for which the mailbox has room. If it has none, `feeder` is woken when it is half empty.
    pub(crate) fn room(&self, feeder: Option<&Waker>) -> usize {
        if !self.is_narrow() {
            return usize::MAX;
        }
        let mut contents = self.mailbox.lock();
        let room =
            WINDOW_BYTES.saturating_sub(contents.items.iter().map(|it| it.delivery.event.as_bytes().len()).sum());
        if let Some(feeder) = feeder.filter(|_| room == 0) {
            contents.state.feeder = Some((feeder.clone(), contents.items.len() / 2));
        }
        room
    }

    /// Discards the credit of the previous connection.
    pub(crate) fn reset_credit(&self) {
        self.mailbox.lock().state.granted = 0;
    }

    /// Waits until half of the window is free, and grants all of the free part. Cancel safe.
    pub(crate) async fn grant(&self) -> u32 {
        loop {
            {
                let mut contents = self.mailbox.lock();
                contents.state.is_granter_woken = false;
                if let Some(credit) = self.grantable(&contents) {
                    contents.state.granted += credit;
                    return u32::try_from(credit).unwrap_or(u32::MAX);
                }
            }
            self.emptied.notified().await;
        }
    }

    /// Moves deliveries in. Returns false if they exceed the broker's credit, and leaves the excess in `deliveries`.
    pub(crate) fn push(&self, deliveries: &mut Vec<Arrival>) -> bool {
        if deliveries.is_empty() {
            return true;
        }
        let mut contents = self.mailbox.lock();
        let count = deliveries.len().min(contents.state.granted);
        contents.state.granted -= count;
        let mut wakers = Vec::new();
        if contents.state.has_streams {
            for delivery in deliveries.drain(..count) {
                contents.route(delivery, &mut wakers);
            }
            self.wake_granter(&mut contents);
        } else if contents.items.is_empty() && count == deliveries.len() {
            // Swapping the buffers copies nothing.
            *deliveries = std::mem::replace(&mut contents.items, std::mem::take(deliveries).into()).into();
        } else {
            contents.items.extend(deliveries.drain(..count));
        }
        if contents.items.is_empty() {
            drop(contents)
        } else {
            self.mailbox.wake(contents)
        }
        for waker in wakers {
            waker.wake();
        }
        deliveries.is_empty()
    }

    pub(crate) fn on_first_loss(&self, call: Box<dyn FnOnce() + Send>) {
        self.mailbox.lock().state.on_first_loss = Some(call);
    }

    /// Reports a loss to every consumer that it may concern, because the broker does not name one.
    pub(crate) fn report(&self, loss: Loss) {
        let call = self.mailbox.lock().state.on_first_loss.take();
        if let Some(call) = call {
            call();
        }
        self.durable.report(loss);
        let streams: Vec<_> =
            self.mailbox.lock().state.streams.values().filter(|queue| queue.reports_losses).cloned().collect();
        for queue in streams {
            let mut contents = queue.mailbox.lock();
            contents.state.losses.add(loss);
            queue.mailbox.wake(contents);
        }
    }

    /// Ends all readers, which can still take the buffered events.
    pub(crate) fn end(&self, reason: &ClientError) {
        self.mailbox.close(reason);
        let streams = std::mem::take(&mut self.mailbox.lock().state.streams);
        for queue in streams.into_values() {
            queue.mailbox.close(reason);
        }
        self.durable.end_all(reason);
        self.replies.end_all(reason);
        self.sessions.end_all(reason);
    }

    /// Routes a subscription's deliveries to this queue, and ends any older queue of the same name.
    pub(crate) fn open_stream(&self, queue: Arc<SubscriptionQueue>) {
        let mut contents = self.mailbox.lock();
        contents.state.has_streams = true;
        let older = contents.state.streams.insert(queue.name.clone(), queue);
        drop(contents);
        if let Some(older) = older {
            older.mailbox.close(&ClientError::disconnected("a newer subscription has replaced this one"));
        }
    }

    /// Prepares for a subscription whose events go to the mailbox, unless a stream has its name.
    pub(crate) fn open_subscription(&self, name: &str) {
        let state = &mut self.mailbox.lock().state;
        state.has_others |= !state.streams.contains_key(name);
    }

    /// The queue of a subscription, if it has its own stream.
    pub(crate) fn stream(&self, name: &str) -> Option<Arc<SubscriptionQueue>> {
        self.mailbox.lock().state.streams.get(name).cloned()
    }

    /// Stops routing deliveries to a queue. Returns false if it had already been removed or replaced.
    pub(crate) fn end_stream(&self, queue: &Arc<SubscriptionQueue>, reason: ClientError) -> bool {
        let mut contents = self.mailbox.lock();
        let is_current = contents.state.streams.get(&queue.name).is_some_and(|current| Arc::ptr_eq(current, queue));
        if is_current {
            contents.state.streams.remove(&queue.name);
        }
        drop(contents);
        queue.mailbox.close(&reason);
        is_current
    }

    /// Like [`Inbox::end_stream`], and discards the buffered events because the reader is gone.
    pub(crate) fn drop_stream(&self, queue: &Arc<SubscriptionQueue>) -> bool {
        let is_current = self.end_stream(queue, ClientError::disconnected("the subscription is dropped"));
        let mut contents = queue.mailbox.lock();
        contents.items = Default::default();
        let kept = std::mem::take(&mut contents.state.kept);
        drop(contents);
        self.release(queue.held(kept));
        is_current
    }

    /// Frees the part of the window that deliveries took in a subscription's queue.
    pub(crate) fn release(&self, deliveries: usize) {
        let mut contents = self.mailbox.lock();
        contents.state.held = contents.state.held.saturating_sub(deliveries);
        self.wake_granter(&mut contents);
    }

    pub(crate) async fn next(&self) -> Option<Arrival> {
        self.mailbox.recv_with(|contents| self.wake_granter(contents)).await
    }

    pub(crate) fn try_next(&self) -> Option<Arrival> {
        let mut contents = self.mailbox.lock();
        let next = contents.items.pop_front();
        self.wake_granter(&mut contents);
        next
    }

    fn wake_granter(&self, contents: &mut Contents<Arrival, State>) {
        if let Some((feeder, _)) = contents.state.feeder.take_if(|(_, length)| contents.items.len() <= *length) {
            feeder.wake();
        }
        if self.grantable(contents).is_some() && !std::mem::replace(&mut contents.state.is_granter_woken, true) {
            self.emptied.notify_one();
        }
    }

    /// The free part of the window, if it is at least half and therefore worth a frame.
    fn grantable(&self, contents: &Contents<Arrival, State>) -> Option<usize> {
        let free = self.window.saturating_sub(contents.items.len() + contents.state.held + contents.state.granted);
        (free * 2 >= self.window).then_some(free)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_filter::Event;
    use enroute_types::{BrokerId, EventId};
    use futures::FutureExt;

    fn delivery(sequence: u64) -> Arrival {
        let id = EventId { origin: BrokerId(1), incarnation: 1, sequence };
        let delivery = Delivery { id, event: Event::builder().build().unwrap(), subscriptions: [].into() };
        Arrival { delivery, published: None, is_durable: false }
    }

    #[test]
    fn credit_is_never_more_than_room() {
        let inbox = Inbox::new(4);
        assert!(!inbox.push(&mut vec![delivery(0)]), "no credit yet");
        assert_eq!(inbox.grant().now_or_never(), Some(4));
        assert_eq!(inbox.grant().now_or_never(), None);
        for sequence in 1..=4 {
            assert!(inbox.push(&mut vec![delivery(sequence)]));
        }
        assert!(!inbox.push(&mut vec![delivery(5)]));
        assert_eq!(inbox.next().now_or_never().flatten().map(|d| d.delivery.id.sequence), Some(1));
        assert_eq!(inbox.grant().now_or_never(), None, "one place is not worth a frame");
        assert!(inbox.try_next().is_some());
        assert_eq!(inbox.grant().now_or_never(), Some(2));
        inbox.reset_credit();
        assert_eq!(inbox.grant().now_or_never(), Some(2), "what the lost connection was granted is granted again");
    }

    #[test]
    fn buffered_events_stay_readable_after_the_end() {
        let inbox = Inbox::new(4);
        assert_eq!(inbox.grant().now_or_never(), Some(4));
        assert!(inbox.push(&mut vec![delivery(1)]));
        inbox.end(&ClientError::disconnected("over"));
        assert!(inbox.next().now_or_never().unwrap().is_some());
        assert!(inbox.next().now_or_never().unwrap().is_none());
        assert!(inbox.next().now_or_never().unwrap().is_none());
    }
}
