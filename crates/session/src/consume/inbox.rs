//! Deliveries on their way to the application, and the credit the broker has for more.

use crate::consume::consumer::ConsumerQueues;
use crate::consume::queue::SubscriptionQueue;
use crate::publish::request_reply::ReplyRouter;
use crate::{ClientError, Delivery};
use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use tokio::sync::Notify;

/// Filled by the connection against credit, emptied by the application.
pub(crate) struct Inbox {
    state: Mutex<State>,
    window: usize,
    /// Something to take, or the end.
    filled: Notify,
    /// Room for a grant that is worth a frame.
    emptied: Notify,
    /// What is for durable subscriptions, which need no credit.
    pub(crate) durable: ConsumerQueues,
    /// Who waits for answers, which need none either.
    pub(crate) replies: ReplyRouter,
}

#[derive(Default)]
struct State {
    /// What is for no stream.
    waiting: VecDeque<Delivery>,
    /// The queues of streams, by the names of their subscriptions.
    streams: HashMap<Arc<str>, Arc<SubscriptionQueue>>,
    /// Deliveries that wait in those of them that hold up the session.
    held: usize,
    /// Deliveries the broker may still send.
    granted: usize,
    /// Whether whoever grants has been woken, and has not looked yet.
    is_granter_woken: bool,
    /// Whether there has been a stream, and a subscription without one. If only streams, nobody takes what is for none.
    has_streams: bool,
    has_others: bool,
    ended: bool,
}

impl State {
    /// Puts a delivery where it is wanted; notes whoever is to be woken.
    fn put(&mut self, delivery: Delivery, woken: &mut Vec<Waker>) {
        let mut is_for_none = delivery.subscriptions.is_empty();
        for name in delivery.subscriptions.iter() {
            let Some(queue) = self.streams.get(name) else {
                is_for_none = true;
                continue;
            };
            self.held += usize::from(queue.applies_backpressure());
            woken.extend(queue.push(delivery.clone()));
        }
        // The last events of a stream that has been dropped are for none either.
        if is_for_none && self.has_others {
            self.waiting.push_back(delivery);
        }
    }
}

impl Inbox {
    /// At most `window` deliveries wait or are on their way.
    pub(crate) fn new(window: usize) -> Inbox {
        let (filled, emptied) = (Notify::new(), Notify::new());
        let (durable, replies) = (ConsumerQueues::default(), ReplyRouter::default());
        Inbox { state: Mutex::default(), window: window.max(1), filled, emptied, durable, replies }
    }

    /// A new connection: the credit of the one before is void.
    pub(crate) fn reset_credit(&self) {
        self.lock().granted = 0;
    }

    /// Waits until half of the window can be granted, and grants all there is room for.
    pub(crate) async fn grant(&self) -> u32 {
        loop {
            {
                let mut state = self.lock();
                state.is_granter_woken = false;
                if let Some(room) = self.room(&state) {
                    state.granted += room;
                    return u32::try_from(room).unwrap_or(u32::MAX);
                }
            }
            self.emptied.notified().await;
        }
    }

    /// Takes in deliveries; false if the broker had no credit for some, which are left.
    pub(crate) fn push(&self, deliveries: &mut Vec<Delivery>) -> bool {
        if deliveries.is_empty() {
            return true;
        }
        let mut state = self.lock();
        let count = deliveries.len().min(state.granted);
        state.granted -= count;
        let mut woken = Vec::new();
        if !state.has_streams && state.waiting.is_empty() && count == deliveries.len() {
            // The two change places: nothing is copied.
            *deliveries = std::mem::replace(&mut state.waiting, std::mem::take(deliveries).into()).into();
        } else if !state.has_streams {
            state.waiting.extend(deliveries.drain(..count));
        } else {
            deliveries.drain(..count).for_each(|delivery| state.put(delivery, &mut woken));
            self.tell_room(&mut state);
        }
        let any = !state.waiting.is_empty();
        drop(state);
        if any {
            self.filled.notify_one();
        }
        woken.into_iter().for_each(Waker::wake);
        deliveries.is_empty()
    }

    /// No more will come.
    pub(crate) fn end(&self, reason: &ClientError) {
        let mut state = self.lock();
        state.ended = true;
        let streams = std::mem::take(&mut state.streams);
        drop(state);
        self.filled.notify_one();
        streams.into_values().for_each(|queue| queue.end(reason.clone()));
        self.durable.end_all(reason);
        self.replies.end_all(reason);
    }

    /// From now on, deliveries for a subscription go to this queue, and to no older one of its name.
    pub(crate) fn open_stream(&self, queue: Arc<SubscriptionQueue>) {
        let mut state = self.lock();
        state.has_streams = true;
        let older = state.streams.insert(queue.name().clone(), queue);
        drop(state);
        if let Some(older) = older {
            older.end(ClientError::disconnected("a newer subscription has replaced this one"));
        }
    }

    /// A subscription is placed whose deliveries are for a stream only if there is one of its name.
    pub(crate) fn expect(&self, name: &str) {
        let mut state = self.lock();
        state.has_others |= !state.streams.contains_key(name);
    }

    /// The queue of a subscription's stream, if it has one.
    pub(crate) fn stream(&self, name: &str) -> Option<Arc<SubscriptionQueue>> {
        self.lock().streams.get(name).cloned()
    }

    /// Gives a queue no further deliveries; whether there was no newer one of its name.
    pub(crate) fn end_stream(&self, queue: &Arc<SubscriptionQueue>, reason: ClientError) -> bool {
        let mut state = self.lock();
        let is_newest = state.streams.get(queue.name()).is_some_and(|newest| Arc::ptr_eq(newest, queue));
        if is_newest {
            state.streams.remove(queue.name());
        }
        drop(state);
        queue.end(reason);
        is_newest
    }

    /// Nobody reads a queue any more; whether there was no newer one of its name.
    pub(crate) fn drop_stream(&self, queue: &Arc<SubscriptionQueue>) -> bool {
        let is_newest = self.end_stream(queue, ClientError::disconnected("the subscription is dropped"));
        let left = queue.clear();
        if queue.applies_backpressure() {
            self.release(left);
        }
        is_newest
    }

    /// Deliveries have been taken from a queue that holds up the session.
    pub(crate) fn release(&self, deliveries: usize) {
        let mut state = self.lock();
        state.held = state.held.saturating_sub(deliveries);
        self.tell_room(&mut state);
    }

    /// Waits for the next delivery; `None` after the end.
    pub(crate) async fn next(&self) -> Option<Delivery> {
        loop {
            {
                let mut state = self.lock();
                let next = state.waiting.pop_front();
                if next.is_some() || state.ended {
                    if !state.waiting.is_empty() || state.ended {
                        // Somebody else may wait too, and only one was woken.
                        self.filled.notify_one();
                    }
                    self.tell_room(&mut state);
                    return next;
                }
            }
            self.filled.notified().await;
        }
    }

    /// The next delivery if one waits.
    pub(crate) fn try_next(&self) -> Option<Delivery> {
        let mut state = self.lock();
        let next = state.waiting.pop_front();
        self.tell_room(&mut state);
        next
    }

    /// Wakes whoever grants, once there is room for a grant.
    fn tell_room(&self, state: &mut State) {
        if self.room(state).is_some() && !std::mem::replace(&mut state.is_granter_woken, true) {
            self.emptied.notify_one();
        }
    }

    /// The room there is, if it is worth a frame.
    fn room(&self, state: &State) -> Option<usize> {
        let taken = state.waiting.len() + state.held + state.granted;
        let room = self.window - taken.min(self.window);
        (room * 2 >= self.window).then_some(room)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_filter::Event;
    use enroute_protocol::{BrokerId, EventId};
    use futures::FutureExt;

    fn delivery(sequence: u64) -> Delivery {
        let id = EventId { origin: BrokerId(1), incarnation: 1, sequence };
        Delivery { id, event: Event::builder().build().unwrap(), subscriptions: [].into() }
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
        assert_eq!(inbox.next().now_or_never().flatten().map(|d| d.id.sequence), Some(1));
        assert_eq!(inbox.grant().now_or_never(), None, "one place is not worth a frame");
        assert!(inbox.try_next().is_some());
        assert_eq!(inbox.grant().now_or_never(), Some(2));
        inbox.reset_credit();
        assert_eq!(inbox.grant().now_or_never(), Some(2), "what the lost connection was granted is granted again");
    }

    #[test]
    fn what_came_before_the_end_is_still_given() {
        let inbox = Inbox::new(4);
        assert_eq!(inbox.grant().now_or_never(), Some(4));
        assert!(inbox.push(&mut vec![delivery(1)]));
        inbox.end(&ClientError::disconnected("over"));
        assert!(inbox.next().now_or_never().unwrap().is_some());
        assert!(inbox.next().now_or_never().unwrap().is_none());
        assert!(inbox.next().now_or_never().unwrap().is_none());
    }
}
