//! Decides which conjunctions are announced with the marks of their expression tests.
//!
//! Conjunctions with different tests do not cover each other, so each takes room at every publishing broker. Beyond
//! [`MAX_MARKED`], a conjunction is announced without its tests. It keeps that form until it is removed, because it must
//! be withdrawn as it was announced.

use crate::envelope::{with_marks, without_tests};
use enroute_filter::{Conjunction, Filter};
use enroute_matcher::SubscriptionId;
use enroute_tables::{SortedMap, SortedSet};
use std::borrow::Cow;

/// The most distinct conjunctions with marks, of subscriptions and again of group members.
const MAX_MARKED: usize = 1_024;

/// The conjunctions of subscriptions that are announced with marks, each with those subscriptions.
#[derive(Debug, Default)]
pub(super) struct MarkedSubscriptions(SortedMap<Conjunction, SortedSet<SubscriptionId>>);

impl MarkedSubscriptions {
    /// Returns the conjunctions to announce for a new subscription.
    pub(super) fn add<'a>(&mut self, id: SubscriptionId, filter: &'a Filter) -> Cow<'a, [Conjunction]> {
        announced(filter, |conjunction| {
            let has_room = self.0.len() < MAX_MARKED || self.0.contains_key(conjunction);
            has_room && self.0.entry(conjunction.clone()).or_default().insert(id)
        })
    }

    /// Returns the conjunctions that were announced for a subscription that has ended.
    pub(super) fn remove<'a>(&mut self, id: SubscriptionId, filter: &'a Filter) -> Cow<'a, [Conjunction]> {
        announced(filter, |conjunction| {
            let Some(subscriptions) = self.0.get_mut(conjunction) else { return false };
            let was_marked = subscriptions.remove(&id);
            if subscriptions.is_empty() {
                self.0.remove(conjunction);
            }
            was_marked
        })
    }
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

/// The conjunctions of group members that have tests, each with its announced form and the number of its uses.
#[derive(Debug, Default)]
pub(super) struct MarkedMembers(SortedMap<Conjunction, (Conjunction, usize)>);

impl MarkedMembers {
    /// Counts or uncounts one use of a conjunction, and returns its announced form.
    pub(super) fn update(&mut self, conjunction: &Conjunction, is_added: bool) -> Conjunction {
        if conjunction.formulas().is_empty() {
            return conjunction.clone();
        }
        let convert = if self.0.len() < MAX_MARKED { with_marks } else { without_tests };
        let (form, uses) = self.0.entry(conjunction.clone()).or_insert_with(|| (convert(conjunction), 0));
        *uses = if is_added { *uses + 1 } else { uses.saturating_sub(1) };
        let form = form.clone();
        if *uses == 0 {
            self.0.remove(conjunction);
        }
        form
    }
}
