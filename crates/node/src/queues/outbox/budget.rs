//! The limit on all clients' queues together. The longest queues give way, so a stalled client harms only itself.
//!
//! The queues keep a cheap running total, in which a shared event counts for each recipient. While that is over the
//! limit, the event loop reviews the memory that they really hold. It finds the highest **ceiling** at which they fit,
//! and shortens those above it. A queue within an equal share of the limit is always below the ceiling.

use super::replays::LastCopy;
use super::replies::QueuedFrame;
use super::{MAX_BLOCK_TIME, Outbox, State, frame_size};
use crate::queues::backlog::Amount;
use enroute_client_core::SlowSubscriber;
use enroute_client_core::memory::{STALL_TIMEOUT, WINDOW_BYTES};
use enroute_wire::ServerFrame;
use std::cmp::Reverse;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::time::Instant;

/// The limit without `memory_limit`, unless this many full queues are more.
const MAX_TOTAL_BYTES: usize = 192 << 20;
const FULL_QUEUES: usize = 3;
/// The lowest ceiling. It is also the granularity of the running total.
pub(super) const GUARANTEED_BYTES: usize = 64 << 10;

/// See the [module documentation](self).
pub(crate) struct Budget {
    limit: usize,
    /// The limit grows to hold this many full queues.
    full_queues: usize,
    pub(super) total: AtomicUsize,
    ceiling: AtomicUsize,
    pub(super) last_copy: LastCopy,
}

/// The contents of one queue.
#[derive(Clone, Copy)]
pub(super) struct Holding {
    pub(super) bytes: usize,
    /// The same, with each shared event divided among its holders.
    pub(super) memory: usize,
}

/// The number of deliveries that a client has taken, and the time since which that is known not to have changed.
#[derive(Clone, Copy)]
pub(super) struct Stall {
    taken: u64,
    since: Instant,
}

impl Holding {
    fn memory_below(self, ceiling: usize) -> usize {
        if self.bytes <= ceiling {
            self.memory
        } else {
            (self.memory as u128 * ceiling as u128 / self.bytes as u128) as usize
        }
    }
}

impl Default for Budget {
    fn default() -> Budget {
        Budget::new(MAX_TOTAL_BYTES)
    }
}

impl Budget {
    pub(super) fn new(limit: usize) -> Budget {
        Budget { full_queues: FULL_QUEUES, ..Budget::fixed(limit) }
    }

    /// Creates a budget that does not grow with the limits of the queues.
    pub(crate) fn fixed(limit: usize) -> Budget {
        Budget {
            limit,
            full_queues: 0,
            total: AtomicUsize::new(0),
            ceiling: AtomicUsize::new(usize::MAX),
            last_copy: LastCopy::default(),
        }
    }

    /// The size beyond which no queue may grow.
    pub(super) fn ceiling(&self) -> usize {
        self.ceiling.load(Ordering::Relaxed)
    }

    pub(crate) fn needs_review(&self) -> bool {
        self.total.load(Ordering::Relaxed) > self.limit || self.ceiling() != usize::MAX
    }

    /// Sets the ceiling, and shortens the longest queues until all fit.
    pub(crate) fn review<'a>(&self, outboxes: impl Iterator<Item = &'a Outbox>) {
        let mut holders: Vec<_> = outboxes.map(|it| (it, it.holding())).filter(|(_, it)| it.bytes > 0).collect();
        let limit =
            holders.iter().map(|(it, _)| it.max_bytes.saturating_mul(self.full_queues)).fold(self.limit, usize::max);
        let memory_below = |ceiling| holders.iter().map(|(_, it)| it.memory_below(ceiling)).sum::<usize>();
        let mut excess = memory_below(usize::MAX).saturating_sub(limit);
        if excess == 0 {
            self.ceiling.store(usize::MAX, Ordering::Relaxed);
            return;
        }
        let (mut ceiling, mut too_high) = (GUARANTEED_BYTES, limit);
        while ceiling + 1 < too_high {
            let middle = ceiling.midpoint(too_high);
            if memory_below(middle) <= limit { ceiling = middle } else { too_high = middle }
        }

        holders.retain(|(_, it)| it.bytes > ceiling);
        holders.sort_unstable_by_key(|(_, it)| Reverse(it.bytes));
        for (outbox, holding) in holders {
            let left = outbox.shorten(ceiling);
            excess = excess.saturating_sub(holding.memory - holding.memory_below(left));
            if left == 0 && excess == 0 {
                // A disconnection has made room for the others.
                ceiling = usize::MAX;
                break;
            }
        }
        self.ceiling.store(ceiling, Ordering::Relaxed);
    }
}

impl Outbox {
    fn holding(&self) -> Holding {
        let state = self.state.lock();
        let bytes = state.deliveries.queued().bytes;
        let memory = (bytes - state.deliveries.shared.saved_bytes()).saturating_sub(state.replays.saved_bytes());
        Holding { bytes, memory }
    }

    /// Makes room for other clients, as far as the policy allows. Returns the size of the remaining events.
    fn shorten(&self, ceiling: usize) -> usize {
        let mut state = self.state.lock();
        let Amount { events, bytes } = state.deliveries.queued();
        let is_blocking = state.backpressure.is_none_or(|since| since.elapsed() < MAX_BLOCK_TIME);
        match state.deliveries.policy {
            // An empty queue accepts an event of any size.
            _ if events <= 1 || bytes <= ceiling => return bytes,
            SlowSubscriber::PushBack if is_blocking => return bytes,
            SlowSubscriber::Disconnect => {
                tracing::warn!("disconnected a slow client, because the queues of all clients together are full");
                let queued = state.deliveries.disconnect();
                self.conclude(&mut state, queued);
            }
            SlowSubscriber::PushBack | SlowSubscriber::DropOldest | SlowSubscriber::DropNewest => {
                state.deliveries.max_bytes = ceiling;
                state.make_room(0);
                state.deliveries.shared.shrink();
                state.update_total(&self.budget.total);
            }
        }
        let left = state.deliveries.queued().bytes;
        self.unlock_and_wake(state);
        left
    }

    /// The memory of the queued events, without those that the core counts as a reader's.
    pub(crate) fn memory(&self) -> usize {
        let droppable = self.holding().memory;
        let state = self.state.lock();
        let uncounted = state.undroppable().filter(|queued| queued.untaken.is_none());
        droppable + state.postponing.rewound.bytes() + uncounted.filter_map(durable_size).sum::<usize>()
    }

    /// Frees the memory of a client that has taken nothing since a call [`STALL_TIMEOUT`] ago. Otherwise it would keep
    /// the broker short of memory, and all publishers slowed, for as long as it stays.
    ///
    /// Its queue stays at the lowest ceiling until it reads again. If durable deliveries wait, it is disconnected: they
    /// cannot be dropped, but the log has them for its next connection.
    pub(crate) fn reclaim_if_stalled(&self, now: Instant) {
        let mut state = self.state.lock();
        let (untaken, untaken_bytes) = state.inbox.as_ref().map_or((0, 0), |inbox| inbox.untaken_by_replays());
        let delivered = state.delivered;
        let taken = delivered.saturating_sub(untaken as u64);
        let has_undroppable = state.undroppable_bytes() + untaken_bytes >= WINDOW_BYTES;
        if state.deliveries.finished || !has_undroppable && state.deliveries.queued().bytes <= GUARANTEED_BYTES {
            state.stall = None;
            return;
        }
        let since = state.stall.filter(|stall| stall.taken == taken).map_or(now, |stall| stall.since);
        state.stall = Some(Stall { taken, since });
        if now < since + STALL_TIMEOUT {
            return;
        }
        let Amount { events, bytes } = state.deliveries.queued();
        if has_undroppable || events > 1 && state.deliveries.policy == SlowSubscriber::Disconnect {
            tracing::warn!("disconnected a stalled client, because the broker is near its memory_limit");
            state.replies = Default::default();
            let queued = state.deliveries.disconnect();
            self.conclude(&mut state, queued);
            self.unlock_and_wake(state);
        } else {
            drop(state);
            // A queue that blocks publishers is not shortened, and keeps its room too.
            if self.shorten(GUARANTEED_BYTES) < bytes {
                self.state.lock().reclaimed_at = Some(delivered);
            }
        }
    }

    /// The size beyond which this queue may not grow.
    pub(super) fn ceiling(&self, state: &State) -> usize {
        if state.reclaimed_at == Some(state.delivered) { GUARANTEED_BYTES } else { self.budget.ceiling() }
    }
}

impl State {
    fn undroppable_bytes(&self) -> usize {
        self.undroppable().filter_map(durable_size).sum()
    }

    fn undroppable(&self) -> impl Iterator<Item = &QueuedFrame> {
        self.replies.frames().chain(self.replays.held())
    }
}

/// The size of a frame, if it is a durable delivery.
fn durable_size(queued: &QueuedFrame) -> Option<usize> {
    if let ServerFrame::DurableDelivery { delivery, .. } = &queued.frame { Some(frame_size(delivery)) } else { None }
}
