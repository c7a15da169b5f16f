//! The buffer of a subscription that has its own stream.

use crate::mailbox::Mailbox;
use crate::{Delivery, WhenFull};
use std::sync::Arc;
use std::task::Waker;

/// A bounded queue with one reader. It allocates nothing until the first event arrives.
#[derive(Debug)]
pub(crate) struct SubscriptionQueue {
    pub(crate) name: Arc<str>,
    /// The state is the number of dropped events.
    pub(crate) mailbox: Mailbox<Delivery, u64>,
    capacity: usize,
    when_full: WhenFull,
}

impl SubscriptionQueue {
    pub(crate) fn new(name: Arc<str>, capacity: usize, when_full: WhenFull) -> SubscriptionQueue {
        SubscriptionQueue { name, mailbox: Mailbox::default(), capacity: capacity.max(1), when_full }
    }

    /// Whether buffered events count against the session's delivery window.
    pub(crate) fn applies_backpressure(&self) -> bool {
        self.when_full == WhenFull::HoldUp
    }

    /// Appends a delivery according to the overflow policy, and returns the reader's waker.
    #[must_use]
    pub(crate) fn push(&self, delivery: Delivery) -> Option<Waker> {
        let mut contents = self.mailbox.lock();
        if contents.items.len() >= self.capacity && !self.applies_backpressure() {
            contents.state += 1;
            if self.when_full == WhenFull::DropNewest {
                return None;
            }
            contents.items.pop_front();
        }
        contents.items.push_back(delivery);
        contents.take_reader()
    }
}
