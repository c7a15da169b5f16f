//! Decides which conjunctions are announced with the marks of their expression tests.
//!
//! Conjunctions with different tests do not cover each other, so each takes room at every publishing broker. Beyond the
//! [`Budget`], a conjunction is announced without its tests. It keeps that form until it is removed, because it must be
//! withdrawn as it was announced.

use crate::envelope::{with_marks, without_tests};
use enroute_filter::{Conjunction, Filter};
use enroute_matcher::SubscriptionId;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::xxh3_64;

/// The most bytes of conjunctions with marks.
const MAX_MARKED_BYTES: usize = 64 << 20;
/// The bytes that a conjunction is charged in addition to its encoding.
const OVERHEAD_BYTES: usize = 256;

/// The bytes of the distinct conjunctions with marks. Subscriptions have one budget, and group members another.
#[derive(Debug, Default)]
struct Budget {
    bytes: usize,
}

impl Budget {
    /// Returns whether a conjunction gets marks, and counts it if so.
    fn take(&mut self, conjunction: &Conjunction) -> bool {
        let bytes = self.bytes + Budget::charge(conjunction);
        if bytes <= MAX_MARKED_BYTES {
            self.bytes = bytes;
        }
        bytes <= MAX_MARKED_BYTES
    }

    fn release(&mut self, conjunction: &Conjunction) {
        self.bytes -= Budget::charge(conjunction);
    }

    fn charge(conjunction: &Conjunction) -> usize {
        conjunction.to_bytes().len() + OVERHEAD_BYTES
    }
}

/// The conjunctions of subscriptions that have tests.
#[derive(Debug, Default)]
pub(super) struct MarkedSubscriptions {
    /// Those that are announced with marks, each with its subscriptions.
    marked: BTreeMap<(u64, Conjunction), BTreeSet<SubscriptionId>>,
    /// The number of the others.
    pub(super) widened: usize,
    budget: Budget,
}

impl MarkedSubscriptions {
    /// Returns the conjunctions to announce for a new subscription.
    pub(super) fn add<'a>(&mut self, id: SubscriptionId, filter: &'a Filter) -> Cow<'a, [Conjunction]> {
        announced(filter, |conjunction| {
            let subscriptions = self.marked.entry(key(conjunction)).or_default();
            if !subscriptions.is_empty() || self.budget.take(conjunction) {
                return subscriptions.insert(id);
            }
            self.marked.remove(&key(conjunction));
            self.widened += 1;
            false
        })
    }

    /// Returns the conjunctions that were announced for a subscription that has ended.
    pub(super) fn remove<'a>(&mut self, id: SubscriptionId, filter: &'a Filter) -> Cow<'a, [Conjunction]> {
        announced(filter, |conjunction| {
            let Some(subscriptions) = self.marked.get_mut(&key(conjunction)).filter(|it| it.contains(&id)) else {
                self.widened = self.widened.saturating_sub(1);
                return false;
            };
            subscriptions.remove(&id);
            if subscriptions.is_empty() {
                self.marked.remove(&key(conjunction));
                self.budget.release(conjunction);
            }
            true
        })
    }
}

/// The hash comes first, because similar conjunctions are slow to compare.
fn key(conjunction: &Conjunction) -> (u64, Conjunction) {
    (xxh3_64(&conjunction.to_bytes()), conjunction.clone())
}

fn announced(filter: &Filter, mut is_marked: impl FnMut(&Conjunction) -> bool) -> Cow<'_, [Conjunction]> {
    let conjunctions = filter.conjunctions();
    if conjunctions.iter().all(|conjunction| conjunction.formulas().is_empty()) {
        return Cow::Borrowed(conjunctions);
    }
    let form = |conjunction: &Conjunction| match !conjunction.formulas().is_empty() && is_marked(conjunction) {
        true => with_marks(conjunction),
        false => without_tests(conjunction),
    };
    Cow::Owned(conjunctions.iter().map(form).collect())
}

/// The conjunctions of group members that have tests.
#[derive(Debug, Default)]
pub(super) struct MarkedMembers {
    /// For each, whether it is announced with marks, and the number of its uses.
    uses: BTreeMap<Conjunction, (bool, usize)>,
    budget: Budget,
}

impl MarkedMembers {
    /// The number of conjunctions that are announced without their tests.
    pub(super) fn widened(&self) -> usize {
        self.uses.values().filter(|(is_marked, _)| !is_marked).count()
    }

    /// Counts or uncounts one use of a conjunction, and returns its announced form.
    pub(super) fn update(&mut self, conjunction: &Conjunction, is_added: bool) -> Conjunction {
        if conjunction.formulas().is_empty() {
            return conjunction.clone();
        }
        let (is_marked, uses) =
            self.uses.entry(conjunction.clone()).or_insert_with(|| (self.budget.take(conjunction), 0));
        *uses = if is_added { *uses + 1 } else { uses.saturating_sub(1) };
        let form = if *is_marked { with_marks(conjunction) } else { without_tests(conjunction) };
        if *uses == 0
            && let Some((true, _)) = self.uses.remove(conjunction)
        {
            self.budget.release(conjunction);
        }
        form
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::has_tests;

    #[test]
    fn a_conjunction_beyond_the_budget_is_withdrawn_as_it_was_announced() {
        let filters = ["a ILIKE 'x%'", "a ILIKE 'y%'"].map(|text| Filter::parse(text).expect("a filter"));
        let bytes = MAX_MARKED_BYTES - Budget::charge(&filters[0].conjunctions()[0]);
        let (mut subscriptions, mut members) = (MarkedSubscriptions::default(), MarkedMembers::default());
        (subscriptions.budget.bytes, members.budget.bytes) = (bytes, bytes);
        // Each step has the filter, whether it is added, whether it has marks, and the count of widened ones.
        for (number, is_added, is_marked, widened) in
            [(0, true, true, 0), (1, true, false, 1), (0, false, true, 1), (1, false, false, 0), (1, true, true, 0)]
        {
            let (id, filter) = (SubscriptionId(number as u64), &filters[number]);
            let form = if is_added { subscriptions.add(id, filter) } else { subscriptions.remove(id, filter) };
            assert_eq!(has_tests(&form[0]), is_marked);
            assert_eq!(members.update(&filter.conjunctions()[0], is_added), form[0]);
            assert_eq!([subscriptions.widened, members.widened()], [widened; 2]);
        }
        // The same conjunction is held with and without its test.
        assert!(!has_tests(&subscriptions.add(SubscriptionId(2), &filters[0])[0]));
        subscriptions.remove(SubscriptionId(1), &filters[1]);
        assert!(has_tests(&subscriptions.add(SubscriptionId(3), &filters[0])[0]));
        assert_eq!(
            [2, 3].map(|id| has_tests(&subscriptions.remove(SubscriptionId(id), &filters[0])[0])),
            [false, true]
        );
    }
}
