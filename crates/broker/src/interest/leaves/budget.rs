//! Limits what the filters of others cost a metered leaf.
//!
//! Filters save uploads, but only the leaf knows how many. The parent therefore sends a match-all filter once the real
//! ones have used up an allowance, and returns to them once unwanted uploads have cost more than they would.

use crate::AnnouncedFilter;

/// The bytes that either choice may cost before the other one is tried.
const ALLOWANCE: usize = 8_000;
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
}

impl Default for Budget {
    fn default() -> Budget {
        Budget { left: ALLOWANCE, wasted: 0, review_at: ALLOWANCE }
    }
}

pub(super) fn step_size<'a>(filters: impl IntoIterator<Item = &'a AnnouncedFilter>) -> usize {
    STEP_OVERHEAD + filters.into_iter().map(|filter| filter.0.len()).sum::<usize>()
}

impl Budget {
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

    /// Whether a full sync of this size has become the cheaper choice. If so, it is paid for, with as much for changes.
    pub(super) fn review(&mut self, full_sync: usize) -> bool {
        self.review_at = full_sync + ALLOWANCE;
        let is_cheaper = self.wasted > self.review_at;
        if is_cheaper {
            (self.left, self.wasted) = (2 * full_sync + ALLOWANCE, 0);
        }
        is_cheaper
    }
}
