//! The limit on all clients' queues together. The longest queues give way, so a stalled client harms only itself.
//!
//! The queues keep a cheap running total, in which a shared event counts for each recipient. While that is over the
//! limit, the event loop reviews the memory that they really hold. It finds the highest **ceiling** at which they fit,
//! and shortens those above it. A queue within an equal share of the limit is always below the ceiling.

use super::Outbox;
use std::cmp::Reverse;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The limit, unless three times the limit of one queue is more.
const MAX_TOTAL_BYTES: usize = 192 << 20;
/// The lowest ceiling. It is also the granularity of the running total.
pub(super) const GUARANTEED_BYTES: usize = 64 << 10;

/// See the [module documentation](self).
pub(crate) struct Budget {
    limit: usize,
    pub(super) total: AtomicUsize,
    ceiling: AtomicUsize,
}

/// The contents of one queue.
#[derive(Clone, Copy)]
pub(super) struct Holding {
    pub(super) bytes: usize,
    /// The same, with each shared event divided among its holders.
    pub(super) memory: usize,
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
        Budget { limit, total: AtomicUsize::new(0), ceiling: AtomicUsize::new(usize::MAX) }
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
        let limit = holders.iter().map(|(it, _)| it.max_bytes.saturating_mul(3)).fold(self.limit, usize::max);
        let memory_below = |ceiling| holders.iter().map(|(_, it)| it.memory_below(ceiling)).sum::<usize>();
        let mut excess = memory_below(usize::MAX).saturating_sub(limit);
        if excess == 0 {
            return self.ceiling.store(usize::MAX, Ordering::Relaxed);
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
