//! What waits for one subscription's stream.

use crate::{ClientError, Delivery, WhenFull};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// Filled by the session, emptied by one reader. Takes no memory for deliveries until some come.
#[derive(Debug)]
pub(crate) struct SubscriptionQueue {
    /// Of the subscription.
    name: Arc<str>,
    state: Mutex<State>,
    capacity: usize,
    when_full: WhenFull,
}

#[derive(Debug, Default)]
struct State {
    waiting: VecDeque<Delivery>,
    lost: u64,
    /// Who waits for the next one.
    reader: Option<Waker>,
    /// Why no more will come.
    end: Option<ClientError>,
}

impl SubscriptionQueue {
    pub(crate) fn new(name: Arc<str>, capacity: usize, when_full: WhenFull) -> SubscriptionQueue {
        SubscriptionQueue { name, state: Mutex::default(), capacity: capacity.max(1), when_full }
    }

    pub(crate) fn name(&self) -> &Arc<str> {
        &self.name
    }

    /// Whether what waits here takes room of the session's window.
    pub(crate) fn applies_backpressure(&self) -> bool {
        self.when_full == WhenFull::HoldUp
    }

    /// Takes in a delivery, or drops one and counts it; gives whoever is to be woken.
    #[must_use]
    pub(crate) fn push(&self, delivery: Delivery) -> Option<Waker> {
        let mut state = self.lock();
        if state.waiting.len() >= self.capacity {
            match self.when_full {
                WhenFull::DropOldest => {
                    state.waiting.pop_front();
                    state.lost += 1;
                }
                WhenFull::DropNewest => {
                    state.lost += 1;
                    return None;
                }
                WhenFull::HoldUp => {}
            }
        }
        state.waiting.push_back(delivery);
        state.reader.take()
    }

    /// No more will come; the first reason counts.
    pub(crate) fn end(&self, reason: ClientError) {
        let mut state = self.lock();
        state.end.get_or_insert(reason);
        let reader = state.reader.take();
        drop(state);
        reader.into_iter().for_each(Waker::wake);
    }

    /// The next delivery; `None` after the end.
    pub(crate) fn poll(&self, context: &Context<'_>) -> Poll<Option<Delivery>> {
        let mut state = self.lock();
        let next = state.waiting.pop_front();
        if next.is_some() || state.end.is_some() {
            return Poll::Ready(next);
        }
        state.reader = Some(context.waker().clone());
        Poll::Pending
    }

    /// The next delivery if one waits.
    pub(crate) fn try_next(&self) -> Option<Delivery> {
        self.lock().waiting.pop_front()
    }

    /// Drops all that waits, and says how much that was.
    pub(crate) fn clear(&self) -> usize {
        std::mem::take(&mut self.lock().waiting).len()
    }

    pub(crate) fn lost(&self) -> u64 {
        self.lock().lost
    }

    pub(crate) fn reason(&self) -> Option<ClientError> {
        self.lock().end.clone()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
