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
    /// Drop the oldest event and count it, unless it is durable. In that case apply backpressure, as [`WhenFull::HoldUp`]
    /// does, so that the broker postpones the durable events and drops only the others.
    #[default]
    KeepDurable,
    /// Drop the oldest event, and count it.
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

    /// How many events of a buffer with this length count against the session's delivery window.
    pub(crate) fn held(&self, length: usize) -> usize {
        if self.when_full == WhenFull::HoldUp { length } else { length.saturating_sub(self.capacity) }
    }

    /// Appends a delivery according to the overflow policy, and returns the reader's waker. It increments `held` if the
    /// delivery counts against the window.
    #[must_use]
    pub(crate) fn push(&self, arrival: Arrival, held: &mut usize) -> Option<Waker> {
        let mut contents = self.mailbox.lock();
        let is_full = self.held(contents.items.len() + 1) > 0;
        let keeps_all = match self.when_full {
            WhenFull::KeepDurable => is_full && contents.items.front().is_some_and(|oldest| oldest.is_durable),
            WhenFull::DropOldest | WhenFull::DropNewest => false,
            WhenFull::HoldUp => true,
        };
        if keeps_all {
            *held += 1;
        } else if is_full {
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
