//! Ends a search for covered roots that has long been unsuccessful.
//!
//! No order brings the roots that a list or a pattern covers together, so adding many would take quadratic time. A
//! covered root that is missed only stays announced.

use std::cell::Cell;

/// The steps after which a search without a result ends. One step is the work of reading a root's record.
const MAX_STEPS: usize = 2_048;
/// The steps until the first result among so many roots that a search sees only a sample of them anyway.
const SAMPLE_STEPS: usize = 256;
/// The steps for comparing two conjunctions.
const COMPARISON_STEPS: usize = 64;
/// The same after pattern bits have screened the root. That usually leaves few, but hundreds if the bits collide.
const SCREENED_COMPARISON_STEPS: usize = 2;
/// The number of signatures that one step checks.
const SIGNATURES_PER_STEP: usize = 16;

/// A covered root lifts the limit for this many searches, unless the attribute has more than this many roots.
const SEARCHES_PER_RESULT: u8 = 128;
const MAX_FULLY_SEARCHED_ROOTS: usize = 16_384;

/// The number of complete searches that an attribute has earned. Lists from a small domain, such as airports, often
/// cover each other, whereas lists of ids do not.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FullSearches(u8);

impl FullSearches {
    pub(super) fn note(&mut self, has_result: bool) {
        self.0 = if has_result { SEARCHES_PER_RESULT } else { self.0.saturating_sub(1) };
    }

    pub(super) fn allow(self, roots: usize) -> bool {
        self.0 > 0 && roots <= MAX_FULLY_SEARCHED_ROOTS
    }
}

/// The steps that a search may still take until its next result.
#[derive(Clone, Debug)]
pub(super) struct Allowance(Cell<usize>);

impl Allowance {
    /// `crowd` is the number of roots on a crowded attribute of the query. Without one, the search is not limited.
    pub(super) fn new(crowd: Option<usize>) -> Allowance {
        let steps = |roots| if roots > 2 * MAX_STEPS { SAMPLE_STEPS } else { MAX_STEPS };
        Allowance(Cell::new(crowd.map_or(usize::MAX, steps)))
    }

    /// Charges for the signatures of a block, and returns whether the search continues.
    pub(super) fn take_block(&self, postings: usize) -> bool {
        self.take(1 + postings / SIGNATURES_PER_STEP)
    }

    /// Charges for a record, and returns whether the search continues.
    pub(super) fn take_record(&self) -> bool {
        self.take(1)
    }

    /// Charges for a comparison that failed, or renews the allowance after one that succeeded. Returns `is_covered`.
    pub(super) fn note_comparison(&self, is_covered: bool, is_screened: bool) -> bool {
        let steps = if is_screened { SCREENED_COMPARISON_STEPS } else { COMPARISON_STEPS };
        self.0.update(|left| if is_covered { left.max(MAX_STEPS) } else { left.saturating_sub(steps) });
        is_covered
    }

    fn take(&self, steps: usize) -> bool {
        self.0.replace(self.0.get().saturating_sub(steps)) > 0
    }
}
