//! The budget for removing the filters of departed clients, leaves and core brokers.
//!
//! A departed subscriber stops receiving events immediately. Its filters are removed in small steps, so that other work
//! never waits long, however many there are. Between those steps, the forests finish their long-running changes.

/// The bytes of filters that one step removes. Each conjunction counts as [`CONJUNCTION_OVERHEAD`] more.
const CLEANUP_STEP_BYTES: usize = 64 << 10;
const CONJUNCTION_OVERHEAD: usize = 256;

/// The remaining budget of one cleanup step.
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

    /// Charges the removal of some conjunctions with a total size of `bytes`.
    pub(crate) fn spend(&mut self, conjunctions: usize, bytes: usize) {
        self.0 = self.0.saturating_sub(CONJUNCTION_OVERHEAD * conjunctions).saturating_sub(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_of_unbounded_size_spends_the_whole_budget() {
        let mut budget = CleanupBudget::default();
        budget.spend(1, usize::MAX);
        assert!(budget.is_spent());
    }
}
