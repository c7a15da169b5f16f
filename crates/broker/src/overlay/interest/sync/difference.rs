//! The filters that a change of the receiver's scope adds to its set, or removes from it.

use super::sender::InterestSender;
use crate::AnnouncedFilter;
use crate::overlay::routing::ScopeView;
use enroute_filter::Conjunction;

/// A larger difference is replaced by a full sync if that is less than twice as large, because a full sync is encoded in
/// pieces.
const MAX_SMALL_DIFFERENCE: usize = 10_000;

/// Each changed filter, and whether it is added.
pub(crate) struct Difference<'a>(Vec<(&'a Conjunction, bool)>);

impl<'a> Difference<'a> {
    pub(crate) fn between(
        before: &ScopeView,
        after: &ScopeView,
        filters: impl Iterator<Item = &'a Conjunction>,
    ) -> Difference<'a> {
        // Most filters then need one test, however many advertisements stay.
        let changed = match (before, after) {
            (ScopeView::Filters(old), ScopeView::Filters(new)) => {
                let in_one = old.iter().chain(new).filter(|it| old.contains(it) != new.contains(it));
                ScopeView::Filters(in_one.cloned().collect())
            }
            _ => ScopeView::Anything,
        };
        let candidates = filters.filter(|it| changed.overlaps(it)).map(|it| (it, after.overlaps(it)));
        Difference(candidates.filter(|(it, is_wanted)| before.overlaps(it) != *is_wanted).collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Queues the answer to the new scope: this difference, or a full sync if few filters stay.
    pub(crate) fn queue(self, sender: &mut InterestSender, scope_version: u64, version: u64) {
        let removed = self.0.iter().filter(|(_, is_added)| !is_added).count();
        let kept = (sender.peak_filters() as usize).saturating_sub(removed + sender.queued_removals());
        if self.0.len() > kept.max(MAX_SMALL_DIFFERENCE) || kept == 0 && !self.is_empty() {
            return sender.request_full_sync(scope_version);
        }
        for (conjunction, is_added) in self.0 {
            sender.queue_change(&AnnouncedFilter::of(conjunction), is_added, version);
        }
        sender.change_scope(scope_version);
    }
}
