//! Keeps the queues of clients and links, and the stored state, within their shares of the memory.

use super::{EventLoop, WAKE_INTERVAL};
use crate::channels::event_loop::CoreMemory;
use crate::queues::event_queue::share_among;
use enroute_broker::InputExt;
use std::time::Duration;
use tokio::time::Instant;

/// The longest time for which queues can grow beyond their share.
const MAX_REVIEW_INTERVAL: Duration = Duration::from_millis(50);

impl EventLoop {
    /// Runs after each turn. A review of the queues that takes longer is repeated less often.
    pub(super) fn review_memory(&mut self) {
        self.review_stored_state();
        let needs_review = self.context.budget.needs_review();
        let link_share = self.context.memory.shares.filter(|_| !self.links.is_empty()).map(|it| it.link_queues);
        if (needs_review || link_share.is_some())
            && let now = Instant::now()
            && now >= self.next_review
        {
            if needs_review {
                self.context.budget.review(self.clients.values().map(|entry| &entry.outbox));
            }
            if let Some(share) = link_share {
                let queues = self.links.values().map(|link| &link.events);
                share_among(queues, share, self.context.local.config.link_queue_bytes);
            }
            self.next_review = now + (20 * now.elapsed()).clamp(WAKE_INTERVAL, MAX_REVIEW_INTERVAL);
        }
    }

    /// Tells the core whether it has memory for new stored state.
    pub(super) fn review_stored_state(&mut self) {
        let Some(shares) = &self.context.memory.shares else { return };
        let is_full = self.context.memory.account.is_short() || self.broker.stored_memory().total() >= shares.stored;
        self.broker.set_reached_memory_limit(is_full.then_some(shares.limit));
    }

    /// Lets the core read further for the clients that have taken its deliveries.
    pub(super) fn report_taken_batch(&mut self) {
        if self.taken.has_batch() {
            self.handle_ext(InputExt::Taken(self.taken.take()));
        }
    }

    pub(super) fn core_memory(&mut self) -> CoreMemory {
        let taken = self.taken.take();
        if !taken.is_empty() {
            self.handle_ext(InputExt::Taken(taken));
        }
        self.review_stored_state();
        let link_queues = self.links.values().map(|link| link.events.backlog().queued().1).sum();
        CoreMemory { stored: self.broker.stored_memory(), link_queues }
    }
}
