//! Forgetting what those wanted who have gone: clients, leaf brokers below, other core brokers.
//!
//! They get nothing more from the moment that they go. What they wanted is cleared away in pieces, one after the other, so that nobody
//! who is still there waits long, however much it was. In between the forests complete the changes that take long.

/// Bytes of filters that are forgotten at a time; each conjunction counts as [`CONJUNCTION_OVERHEAD`] more.
const CLEANUP_STEP_BYTES: usize = 64 << 10;
/// See [`CLEANUP_STEP_BYTES`].
const CONJUNCTION_OVERHEAD: usize = 256;

/// How much more may be forgotten in this piece.
#[derive(Debug)]
pub struct CleanupBudget(usize);

impl Default for CleanupBudget {
    fn default() -> CleanupBudget {
        CleanupBudget(CLEANUP_STEP_BYTES)
    }
}

impl CleanupBudget {
    pub(crate) fn is_spent(&self) -> bool {
        self.0 == 0
    }

    /// Some conjunctions are forgotten, which have so many bytes.
    pub(crate) fn spend(&mut self, conjunctions: usize, bytes: usize) {
        self.0 = self.0.saturating_sub(CONJUNCTION_OVERHEAD * conjunctions + bytes);
    }
}
