//! The filters of all sources, from which [quenched](super::quench) leaves get theirs.
//!
//! That is a second copy, so it exists only while a leaf gets real filters. Without it, a leaf's share is measured in the
//! sources themselves, and only until it is certain to be too large.

use super::budget::step_size;
use super::{Leaf, Leaves};
use crate::context::Context;
use crate::envelope::{has_group_marker, without_marker};
use crate::overlay::interest::Interests;
use crate::overlay::interest::sync::receiver::FilterSet;
use crate::{AnnouncedFilter, LinkId};
use enroute_filter::Conjunction;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) type Wanted = BTreeMap<AnnouncedFilter, WantedFilter>;

/// A filter that at least one source wants.
#[derive(Debug)]
pub(super) struct WantedFilter {
    pub(super) conjunction: Arc<Conjunction>,
    /// The number of those sources. All clients count as one, and each leaf and remote broker as another.
    pub(super) sources: usize,
}

impl WantedFilter {
    /// Whether a source other than the leaf with these filters wants it.
    pub(super) fn is_of_others(&self, filter: &AnnouncedFilter, own: &FilterSet) -> bool {
        self.sources > usize::from(own.contains(filter))
    }
}

/// The filters that any other source wants, and that a leaf's events could match.
pub(super) fn of_others<'a>(
    wanted: &'a Wanted,
    own: &FilterSet,
    may_serve: impl Fn(&Conjunction) -> bool,
) -> impl Iterator<Item = &'a AnnouncedFilter> {
    let is_needed = move |(filter, wanted): &(&AnnouncedFilter, &WantedFilter)| {
        wanted.is_of_others(filter, own) && may_serve(&wanted.conjunction)
    };
    wanted.iter().filter(is_needed).map(|(filter, _)| filter)
}

impl Leaf {
    fn gets_real_filters(&self) -> bool {
        self.quenched.as_ref().is_some_and(|it| !it.is_match_all)
    }
}

impl Leaves {
    /// Drops the copy if no leaf needs it.
    pub(super) fn drop_unused_copy(&mut self) {
        if self.quench.wanted.is_some() && !self.following().any(Leaf::gets_real_filters) {
            self.quench.wanted = None;
        }
    }

    pub(crate) fn check_invariants(&self) -> Result<(), String> {
        match (self.quench.wanted.is_some(), self.by_link.values().any(Leaf::gets_real_filters)) {
            (true, false) => Err("the filters are copied, although no leaf gets them".into()),
            (false, true) => Err("a leaf gets real filters, but they are not copied".into()),
            _ => Ok(()),
        }
    }
}

impl Interests {
    /// The filters of all sources, with repetitions.
    fn filters_of_sources(&self) -> impl Iterator<Item = Conjunction> {
        let of_clients = self.local.clients().unsorted_roots().chain(self.member_filters()).cloned();
        let of_leaves = self.leaves.filters().filter(|it| !has_group_marker(it)).map(AnnouncedFilter::or_always);
        of_clients.chain(of_leaves).chain(self.remote.filters().map(|it| without_marker(&it)))
    }

    fn collect_wanted(&self) -> Wanted {
        let mut wanted = Wanted::new();
        for conjunction in self.filters_of_sources() {
            let entry = wanted.entry(AnnouncedFilter::of(&conjunction));
            entry.or_insert_with(|| WantedFilter { conjunction: Arc::new(conjunction), sources: 0 }).sources += 1;
        }
        wanted
    }

    /// The size of a full sync with a leaf, or `None` if that reaches a limit or exceeds the leaf's table.
    fn measure_full_sync(&self, leaf: &Leaf, limit: usize) -> Option<usize> {
        let mut size = step_size([]);
        let mut own = BTreeSet::new();
        let mut others = BTreeSet::new();
        let mut overlapping = self.filters_of_sources().filter(|it| leaf.may_serve(it));
        while size < limit && others.len() <= leaf.table {
            let Some(filter) = overlapping.next().map(|it| AnnouncedFilter::of(&it)) else { return Some(size) };
            // One occurrence of a filter that the leaf has itself is its own.
            let is_own = leaf.filters.passed().contains(&filter) && own.insert(filter.clone());
            let bytes = filter.0.len();
            if !is_own && others.insert(filter) {
                size += bytes;
            }
        }
        None
    }

    /// Prepares the full sync that is due for a quenched leaf. It gets a match-all filter at once if the real ones are
    /// too many.
    pub(super) fn prepare_full_sync(&mut self, link: LinkId) {
        let leaves = self.leaves.attached.len();
        if let Some(budget) = self.leaves.by_link.get_mut(&link).and_then(|leaf| leaf.budget.as_mut()) {
            budget.adapt_to(leaves);
        }
        let Some(leaf) = self.leaves.by_link.get(&link) else { return };
        let has_copy = self.leaves.quench.wanted.is_some();
        let is_too_large = !has_copy
            && match &leaf.budget {
                Some(budget) => {
                    let sources = self.remote.filter_count() + self.local.root_count();
                    sources > budget.examined_filters() || self.measure_full_sync(leaf, budget.left()).is_none()
                }
                None => self.remote.filter_count() > leaf.table && self.measure_full_sync(leaf, usize::MAX).is_none(),
            };
        if !has_copy && !is_too_large {
            self.leaves.quench.wanted = Some(self.collect_wanted());
        }
        let Some(Leaf { quenched: Some(quenched), budget, .. }) = self.leaves.by_link.get_mut(&link) else { return };
        quenched.is_match_all = is_too_large;
        if let Some(budget) = budget.as_mut().filter(|_| is_too_large) {
            budget.exhaust();
        }
    }

    /// Repeats the full sync with a quenched leaf.
    pub(super) fn resync_leaf(&mut self, link: LinkId, cx: &mut Context) {
        let Some(quenched) = self.leaves.by_link.get_mut(&link).and_then(|leaf| leaf.quenched.as_mut()) else { return };
        quenched.sender.resync();
        self.prepare_full_sync(link);
        self.leaves.send_steps(link, cx);
    }

    /// Counts a leaf's event that nobody wants, and returns to the real filters if those have become cheaper.
    pub(crate) fn note_unwanted(&mut self, link: LinkId, bytes: usize, cx: &mut Context) {
        let Some(Leaf { quenched: Some(quenched), budget: Some(budget), .. }) = self.leaves.by_link.get_mut(&link)
        else {
            return;
        };
        if !quenched.is_match_all || !budget.waste(bytes) {
            return;
        }
        let limit = budget.review_limit();
        let full_sync = self.measure_full_sync(&self.leaves.by_link[&link], limit).unwrap_or(limit);
        let budget = self.leaves.by_link.get_mut(&link).and_then(|leaf| leaf.budget.as_mut());
        if budget.is_some_and(|budget| budget.review(full_sync)) {
            self.resync_leaf(link, cx);
        }
    }
}
