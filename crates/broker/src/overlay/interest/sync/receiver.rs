//! The receiving side of a synchronised filter set.

use crate::common::CleanupBudget;
use crate::{AnnouncedFilter, Digest, InterestPart};
use enroute_matcher::SubscriptionId;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64;

/// The sync state of one sender. The caller stores the filters themselves.
#[derive(Debug, Default)]
pub(crate) struct InterestReceiver {
    /// The version of this broker's scope that the set refers to.
    pub(crate) scope_version: u64,
    /// Whether the digest matched the sender's after the last step.
    pub(crate) is_verified: bool,
    /// The digest of the current set, also in the middle of a step.
    digest: Digest,
    /// The incomplete full sync, if any. It is boxed because there usually is none.
    full_sync: Option<Box<FullSync>>,
}

/// The filters that a full sync has listed so far.
#[derive(Debug, Default)]
struct FullSync(Vec<AnnouncedFilter>);

/// A change of a set, with additions before removals. With `whole`, all filters that are not in `added` are removed.
#[derive(Debug, Default)]
pub(crate) struct Step {
    pub(crate) whole: bool,
    pub(crate) added: Vec<AnnouncedFilter>,
    pub(crate) removed: Vec<AnnouncedFilter>,
}

/// The state of a step after one of its parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    Incomplete,
    Complete,
    /// The set exceeds its limit and is no longer usable.
    TooMany,
}

/// The effect of a step on a filter set. Each filter comes with its local id.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// The new filters. Apply these first.
    pub added: Vec<(AnnouncedFilter, SubscriptionId)>,
    /// The removed filters. Apply these second.
    pub removed: Vec<(AnnouncedFilter, SubscriptionId)>,
}

impl InterestReceiver {
    /// The state of a set that was empty before `changes`, and counts as verified whatever its sender says.
    pub(crate) fn trusted(scope_version: u64, changes: &Changes) -> InterestReceiver {
        let mut received = InterestReceiver { scope_version, is_verified: true, ..InterestReceiver::default() };
        received.update_digest(changes);
        received
    }

    /// Abandons the current step. The filters that it has added stay until a full sync removes them.
    pub(crate) fn discard_partial_step(&mut self) {
        self.full_sync = None;
    }

    /// Abandons an incomplete full sync, and returns the filters that it has listed.
    pub(crate) fn take_partial_sync(&mut self) -> Option<Vec<AnnouncedFilter>> {
        self.full_sync.take().map(|listed| listed.0)
    }

    /// Continues with a stored set that has been changed without this receiver.
    pub(crate) fn resume_with(&mut self, stored: impl Iterator<Item = AnnouncedFilter>) {
        self.digest = stored.fold(Digest::default(), |digest, filter| digest.with(&filter));
    }

    /// Applies one part of a step. `change` updates the set, and returns the effect and the new number of filters.
    ///
    /// Each part is applied on arrival, so that a large interest does not stall the broker. Only the removals of a full
    /// sync happen together. Additions precede removals, so the set is too wide in the meantime and never too narrow.
    pub(crate) fn apply(
        &mut self,
        scope_version: u64,
        part: Arc<InterestPart>,
        limit: usize,
        mut change: impl FnMut(Step) -> (Changes, usize),
    ) -> (Progress, Changes) {
        let InterestPart { version: _, whole, added, removed, last, digest } = Arc::unwrap_or_clone(part);
        let removed = if whole { Vec::new() } else { removed };
        if whole {
            self.full_sync.get_or_insert_default().0.extend_from_slice(&added);
        }
        let named = self.full_sync.as_ref().map_or(0, |whole| whole.0.len());
        let (mut changes, mut len) = change(Step { whole: false, added, removed });
        if last
            && let Some(FullSync(named)) = self.full_sync.take().map(|whole| *whole)
            && named.len() != len
        {
            let (more, left) = change(Step { whole: true, added: named, removed: Vec::new() });
            changes.removed.extend(more.removed);
            len = left;
        }
        self.update_digest(&changes);
        // Replacing all filters temporarily doubles their number.
        if len.max(named) > if last { limit } else { limit.saturating_mul(2) } {
            self.is_verified = false;
            self.full_sync = None;
            return (Progress::TooMany, changes);
        }
        if !last {
            return (Progress::Incomplete, changes);
        }
        self.scope_version = scope_version;
        self.is_verified = self.digest == digest;
        (Progress::Complete, changes)
    }

    fn update_digest(&mut self, changes: &Changes) {
        self.digest = changes.added.iter().fold(self.digest, |digest, (filter, _)| digest.with(filter));
        self.digest = changes.removed.iter().fold(self.digest, |digest, (filter, _)| digest.without(filter));
    }
}

/// A set of filters with their local ids, in the order of their hashes.
#[derive(Debug, Default)]
pub(crate) struct FilterSet(BTreeMap<(u64, AnnouncedFilter), SubscriptionId>);

/// The hash comes first, so that a search does not have to fetch the bytes of other filters.
fn key(filter: &AnnouncedFilter) -> (u64, AnnouncedFilter) {
    (xxh3_64(&filter.0), filter.clone())
}

impl FilterSet {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn contains(&self, filter: &AnnouncedFilter) -> bool {
        self.0.contains_key(&key(filter))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&AnnouncedFilter, SubscriptionId)> {
        self.0.iter().map(|((_, filter), &id)| (filter, id))
    }

    /// Applies a step. New filters get the ids after `last_id`.
    pub(crate) fn change(&mut self, step: Step, last_id: &mut u64) -> Changes {
        let gone = if step.whole {
            let kept: BTreeSet<&AnnouncedFilter> = step.added.iter().collect();
            self.iter().map(|(filter, _)| filter).filter(|filter| !kept.contains(filter)).cloned().collect()
        } else {
            step.removed
        };
        let mut changes = Changes::default();
        for filter in step.added {
            changes.added.extend(self.add(&filter, last_id).map(|id| (filter, id)));
        }
        for filter in gone {
            changes.removed.extend(self.remove(&filter).map(|id| (filter, id)));
        }
        changes
    }

    /// Adds a filter, and returns its id if it is new.
    fn add(&mut self, filter: &AnnouncedFilter, last_id: &mut u64) -> Option<SubscriptionId> {
        let Entry::Vacant(entry) = self.0.entry(key(filter)) else { return None };
        *last_id += 1;
        Some(*entry.insert(SubscriptionId(*last_id)))
    }

    /// Removes and returns filters until the budget is spent.
    pub(crate) fn drain_within(&mut self, budget: &mut CleanupBudget) -> Vec<(AnnouncedFilter, SubscriptionId)> {
        let mut some = Vec::new();
        while !budget.is_spent()
            && let Some(((_, filter), id)) = self.0.pop_first()
        {
            budget.spend(1, filter.0.len());
            some.push((filter, id));
        }
        some
    }

    fn remove(&mut self, filter: &AnnouncedFilter) -> Option<SubscriptionId> {
        self.0.remove(&key(filter))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filters(names: &[&'static str]) -> Vec<AnnouncedFilter> {
        names.iter().map(|name| AnnouncedFilter(name.as_bytes().into())).collect()
    }

    fn step(added: &[&'static str], removed: &[&'static str]) -> InterestPart {
        let (added, removed) = (filters(added), filters(removed));
        InterestPart { version: 1, whole: false, added, removed, last: true, digest: Digest::default() }
    }

    #[test]
    fn the_limit_allows_a_full_replacement_and_ignores_unknown_removals() {
        let (mut received, mut filters, mut last_id) = (InterestReceiver::default(), FilterSet::default(), 0);
        let mut take = |part: InterestPart| {
            let (progress, _) =
                received.apply(1, part.into(), 2, |step| (filters.change(step, &mut last_id), filters.len()));
            (progress, filters.len())
        };
        assert_eq!(take(step(&["a", "b"], &[])), (Progress::Complete, 2));
        assert_eq!(take(step(&["c", "d"], &["a", "b"])), (Progress::Complete, 2));
        assert_eq!(take(step(&["e"], &["a"])), (Progress::TooMany, 3), "it is gone already");
        assert_eq!(take(step(&[], &["c", "c"])), (Progress::Complete, 2));
        assert_eq!(take(InterestPart { whole: true, ..step(&["f", "g"], &[]) }), (Progress::Complete, 2));
        assert_eq!(take(InterestPart { last: false, ..step(&["h", "i"], &[]) }), (Progress::Incomplete, 4));
        assert_eq!(take(InterestPart { last: false, ..step(&["j"], &[]) }), (Progress::TooMany, 5));
        assert_eq!(take(InterestPart { whole: true, ..step(&["f"], &[]) }), (Progress::Complete, 1));
        let again = || InterestPart { whole: true, last: false, ..step(&["f", "f"], &[]) };
        assert_eq!(
            [take(again()), take(again()), take(again())].map(|it| it.0),
            [Progress::Incomplete, Progress::Incomplete, Progress::TooMany]
        );
    }

    #[test]
    fn one_removal_undoes_repeated_additions() {
        let (mut set, mut last_id, filter) = (FilterSet::default(), 0, &filters(&["a"])[0]);
        let id = set.add(filter, &mut last_id);
        assert_eq!(set.add(filter, &mut last_id), None);
        assert_eq!((set.remove(filter), set.len()), (id, 0));
    }

    #[test]
    fn no_filter_is_missing_during_a_full_sync() {
        let (mut received, mut filters, mut last_id) = (InterestReceiver::default(), FilterSet::default(), 0);
        let mut take = |part: InterestPart| {
            let (progress, _) =
                received.apply(1, part.into(), 9, |step| (filters.change(step, &mut last_id), filters.len()));
            let mut held: Vec<_> = filters.iter().map(|(filter, _)| filter.clone()).collect();
            held.sort();
            (progress, received.is_verified, held)
        };
        let digest = |names: &[&'static str]| self::filters(names).iter().fold(Digest::default(), Digest::with);
        let part = |names: &[&'static str], last, of: &[&'static str]| InterestPart {
            whole: true,
            last,
            digest: digest(of),
            ..step(names, &[])
        };
        assert_eq!(take(part(&["a", "b"], true, &["a", "b"])), (Progress::Complete, true, self::filters(&["a", "b"])));
        let next = ["b", "c", "d"];
        assert_eq!(
            take(part(&["b", "c"], false, &next)),
            (Progress::Incomplete, true, self::filters(&["a", "b", "c"]))
        );
        assert_eq!(take(part(&["d"], true, &next)), (Progress::Complete, true, self::filters(&next)));
        assert_eq!(take(part(&["d"], true, &next)), (Progress::Complete, false, self::filters(&["d"])));
    }
}
