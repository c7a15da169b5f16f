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
    /// Treat durable events as [`WhenFull::HoldUp`] does once they fill the capacity, so that the broker postpones them.
    /// The other events have the same capacity, and the oldest of them is dropped and counted.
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
    /// The number of buffered events that are never dropped.
    pub(crate) kept: usize,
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

    pub(crate) fn keeps(&self, arrival: &Arrival) -> bool {
        self.when_full == WhenFull::HoldUp || self.when_full == WhenFull::KeepDurable && arrival.is_durable
    }

    /// How many of these kept events count against the session's delivery window.
    pub(crate) fn held(&self, kept: usize) -> usize {
        if self.when_full == WhenFull::HoldUp { kept } else { kept.saturating_sub(self.capacity) }
    }

    /// Appends a delivery according to the overflow policy, and returns the reader's waker. It increments `held` if the
    /// delivery counts against the window.
    #[must_use]
    pub(crate) fn push(&self, arrival: Arrival, held: &mut usize) -> Option<Waker> {
        let mut contents = self.mailbox.lock();
        if self.keeps(&arrival) {
            contents.state.kept += 1;
            *held += usize::from(self.held(contents.state.kept) > 0);
        } else if contents.items.len() - contents.state.kept >= self.capacity {
            contents.state.dropped += 1;
            contents.state.losses.add(Loss::Dropped(1));
            if self.when_full == WhenFull::DropNewest {
                return None;
            }
            let oldest = contents.items.iter().position(|it| !self.keeps(it))?;
            contents.items.remove(oldest);
        }
        contents.items.push_back(arrival);
        contents.take_reader()
    }
}
