//! The buffer of a subscription that has its own stream.

use super::inbox::Arrival;
use super::losses::{Loss, Losses};
use crate::mailbox::Mailbox;
use std::sync::Arc;
use std::task::Waker;

/// The overflow policy of a subscription's buffer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum WhenFull {
    /// Drop the oldest event, and count it.
    #[default]
    DropOldest,
    /// Drop the new event, and count it.
    DropNewest,
    /// Apply backpressure. Buffered events count against the session's delivery window. When that is full, all
    /// subscriptions of the session wait, and the broker applies its [`SlowSubscriber`](crate::SlowSubscriber) policy.
    HoldUp,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    /// The total number of events that did not fit.
    pub(crate) dropped: u64,
    pub(crate) losses: Losses,
}

/// A bounded queue with one reader. It allocates nothing until the first event arrives.
#[derive(Debug)]
pub(crate) struct SubscriptionQueue {
    pub(crate) name: Arc<str>,
    pub(crate) mailbox: Mailbox<Arrival, State>,
    pub(crate) reports_losses: bool,
    capacity: usize,
    when_full: WhenFull,
}

impl SubscriptionQueue {
    pub(crate) fn new(name: Arc<str>, capacity: usize, when_full: WhenFull, reports_losses: bool) -> SubscriptionQueue {
        SubscriptionQueue { name, mailbox: Mailbox::default(), reports_losses, capacity, when_full }
    }

    /// Whether buffered events count against the session's delivery window.
    pub(crate) fn applies_backpressure(&self) -> bool {
        self.when_full == WhenFull::HoldUp
    }

    /// Appends a delivery according to the overflow policy, and returns the reader's waker.
    #[must_use]
    pub(crate) fn push(&self, arrival: Arrival) -> Option<Waker> {
        let mut contents = self.mailbox.lock();
        if contents.items.len() >= self.capacity && !self.applies_backpressure() {
            contents.state.dropped += 1;
            contents.state.losses.add(Loss::Dropped(1));
            if self.when_full == WhenFull::DropNewest {
                return None;
            }
            contents.items.pop_front();
        }
        contents.items.push_back(arrival);
        contents.take_reader()
    }
}
