//! Keeps the queues of clients and links, the stored state and the idempotency keys within their shares of the memory.

use super::{EventLoop, WAKE_INTERVAL};
use crate::channels::event_loop::CoreMemory;
use crate::config::memory_limit::Shares;
use crate::queues::event_queue::share_among;
use enroute_broker::{Input, MemoryReserve, StoredMemory};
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

    /// Tells the core how much memory it has for idempotency keys, and whether it has any for new stored state.
    pub(super) fn review_stored_state(&mut self) {
        let memory = &self.context.memory;
        let (Some(shares), Some(key_limit)) = (&memory.shares, memory.key_limit()) else { return };
        self.broker.set_key_bytes(key_limit);
        let stored = self.broker.stored_memory();
        memory.note_keys(stored.keys);
        let is_short = memory.account.is_short();
        let is_full = is_short || stored.total() >= shares.stored;
        self.broker.set_reached_memory_limit(is_full.then_some(shares.limit));
        self.broker.set_memory_reserve(if is_short { MemoryReserve::default() } else { reserve(&stored, shares) });
    }

    /// Lets the core read further for the clients that have taken its deliveries.
    pub(super) fn report_taken_batch(&mut self) {
        if self.taken.has_batch() {
            self.handle(Input::Taken(self.taken.take()));
        }
    }

    pub(super) fn core_memory(&mut self) -> CoreMemory {
        let taken = self.taken.take();
        if !taken.is_empty() {
            self.handle(Input::Taken(taken));
        }
        self.review_stored_state();
        let link_queues = self.links.values().map(|link| link.events.backlog().queued().bytes).sum();
        CoreMemory { stored: self.broker.stored_memory(), link_queues }
    }
}

/// The kinds of state that have room beyond the share. Small retained messages are refused first, so that they cannot
/// keep clients from connecting.
///
/// Tables, the queues of sessions and the messages of other brokers are never refused, and can take the total beyond
/// any bound. Each kind may therefore also grow until it has one reserve itself.
fn reserve(stored: &StoredMemory, shares: &Shares) -> MemoryReserve {
    let excess = stored.total().saturating_sub(shares.stored);
    let mut reserve = MemoryReserve::default();
    reserve.admits_small_retained = excess < shares.reserve() || stored.small_retained < shares.reserve();
    reserve.admits_subscribers = excess < 2 * shares.reserve() || stored.sessions < shares.reserve();
    reserve
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Settings;

    #[test]
    fn each_kind_has_a_reserve_that_other_state_cannot_take() {
        // The share is 32 MiB, and a reserve 4 MiB.
        let (config, settings) = Settings::from_toml("memory_limit = '160 MiB'").unwrap();
        let shares = Shares::of(&config, &settings, false).unwrap().unwrap();
        for (large, small, sessions, expected) in [
            (15, 10, 10, [true, true]),
            (15, 11, 10, [false, true]),
            (15, 11, 14, [false, false]),
            (60, 3, 3, [true, true]),
            (60, 4, 3, [false, true]),
            (0, 3, 40, [true, false]),
        ] {
            let mut stored = StoredMemory::default();
            stored.retained = (large + small) << 20;
            stored.small_retained = small << 20;
            stored.sessions = sessions << 20;
            let reserve = reserve(&stored, &shares);
            assert_eq!([reserve.admits_small_retained, reserve.admits_subscribers], expected, "{stored:?}");
        }
    }
}
