//! Limits what the filters of others cost a metered leaf.
//!
//! Filters save uploads, but only the leaf knows how many. The parent therefore sends a match-all filter once the real
//! ones have used up an allowance, and returns to them once unwanted uploads have cost more than they would. A large
//! fleet gets no initial allowance, because its filters would use that up again on each connection.

use crate::AnnouncedFilter;

/// The bytes that either choice may cost before the other one is tried.
const ALLOWANCE: usize = 8_000;
/// The most leaves at one parent that get the initial allowance.
const SMALL_FLEET: usize = 32;
/// Searching more filters for a leaf's few would stall the parent at each connection, so unwanted uploads must earn that.
const MAX_EXAMINED_FILTERS: usize = 10_000;
/// The approximate size of a step without filters, including its acknowledgement.
const STEP_OVERHEAD: usize = 100;
/// The approximate size of a frame without its event.
const FRAME_OVERHEAD: usize = 30;

/// The account of one leaf.
#[derive(Debug)]
pub(super) struct Budget {
    /// The bytes of steps that may still be sent.
    left: usize,
    /// The bytes of unwanted uploads under the match-all filter.
    wasted: usize,
    /// The value of `wasted` above which the filters are measured again.
    review_at: usize,
    /// Whether unwanted uploads have paid for the current allowance.
    is_earned: bool,
}

impl Default for Budget {
    fn default() -> Budget {
        Budget { left: ALLOWANCE, wasted: 0, review_at: ALLOWANCE, is_earned: false }
    }
}

pub(super) fn step_size<'a>(filters: impl IntoIterator<Item = &'a AnnouncedFilter>) -> usize {
    STEP_OVERHEAD + filters.into_iter().map(|filter| filter.0.len()).sum::<usize>()
}

impl Budget {
    /// Withdraws the initial allowance if the parent has many leaves.
    pub(super) fn adapt_to(&mut self, leaves: usize) {
        if leaves > SMALL_FLEET && !self.is_earned {
            self.left = 0;
        }
    }

    pub(super) fn left(&self) -> usize {
        self.left
    }

    /// The most filters that are examined for a full sync.
    pub(super) fn examined_filters(&self) -> usize {
        if self.is_earned { usize::MAX } else { MAX_EXAMINED_FILTERS }
    }

    /// Gives up the allowance, because a full sync would exceed it.
    pub(super) fn exhaust(&mut self) {
        self.left = 0;
    }

    /// The number of leading filters that the rest of the allowance could pay for.
    pub(super) fn room_for<'a>(&self, filters: impl Iterator<Item = &'a AnnouncedFilter>) -> usize {
        filters.scan(self.left, |left, filter| left.checked_sub(filter.0.len()).map(|rest| *left = rest)).count()
    }

    /// Pays for a step. Returns false if it is too large, as are all further ones until a review succeeds.
    pub(super) fn spend(&mut self, bytes: usize) -> bool {
        self.left = self.left.saturating_sub(bytes);
        self.left > 0
    }

    /// Counts an unwanted event, and returns whether a review is due.
    pub(super) fn waste(&mut self, bytes: usize) -> bool {
        self.wasted = self.wasted.saturating_add(bytes + FRAME_OVERHEAD);
        self.wasted > self.review_at
    }

    /// The size beyond which a review need not measure a full sync. The work for all reviews then follows the waste.
    pub(super) fn review_limit(&self) -> usize {
        self.wasted.saturating_mul(2)
    }

    /// Whether a full sync of this size has become the cheaper choice. If so, it is paid for, with as much for changes.
    pub(super) fn review(&mut self, full_sync: usize) -> bool {
        self.review_at = full_sync.saturating_add(ALLOWANCE);
        let is_cheaper = self.wasted > self.review_at;
        if is_cheaper {
            self.left = 2 * full_sync + ALLOWANCE;
            self.wasted = 0;
            self.is_earned = true;
        }
        is_cheaper
    }
}
