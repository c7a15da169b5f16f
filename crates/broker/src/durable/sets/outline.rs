//! A short list that covers all filters of a set, so that the cost of a leaf's feed request does not grow with the set.

use super::index::Member;
use crate::Time;
use crate::common::{MAX_COVER_BYTES, cover};
use enroute_filter::Conjunction;
use std::sync::Arc;

/// At this length, a list replaces its oldest conjunctions with their cover.
pub(super) const MAX_CONJUNCTIONS: usize = 2_048;
/// The number of those. The others keep their own times.
const FOLDED: usize = 1_536;
/// The members that each removal adds to the next list.
const RENEWED_PER_REMOVAL: usize = 4;

/// Conjunctions, each with the time from which it wants events.
type List = Vec<(Time, Conjunction)>;

/// A cover cannot forget a filter. Removals therefore build the next list, which replaces the current one when it has
/// all members.
#[derive(Default)]
pub(super) struct Outline {
    current: List,
    next: List,
    /// The name up to which `next` covers the members.
    renewed_upto: Arc<str>,
}

fn push(list: &mut List, member: &Member) {
    list.extend(member.filter.conjunctions().iter().map(|it| (member.since, it.clone())));
    if list.len() >= MAX_CONJUNCTIONS {
        list.sort_by_key(|(since, _)| *since);
        let (since, folded) = (list[0].0, cover(list[..FOLDED].iter().map(|(_, it)| it), MAX_COVER_BYTES));
        list.splice(..FOLDED, folded.conjunctions().iter().map(|it| (since, it.clone())));
    }
}

impl Outline {
    pub(super) fn conjunctions(&self) -> impl Iterator<Item = (Time, &Conjunction)> {
        self.current.iter().map(|(since, it)| (*since, it))
    }

    pub(super) fn add(&mut self, member: &Member) {
        push(&mut self.current, member);
        if member.name <= self.renewed_upto {
            push(&mut self.next, member);
        }
    }

    pub(super) fn renewed_upto(&self) -> &str {
        &self.renewed_upto
    }

    /// Continues the next list after a removal. `rest` has the members after [`Outline::renewed_upto`], in order.
    pub(super) fn renew<'a>(&mut self, mut rest: impl Iterator<Item = &'a Member>) {
        for member in rest.by_ref().take(RENEWED_PER_REMOVAL) {
            push(&mut self.next, member);
            self.renewed_upto = member.name.clone();
        }
        if rest.next().is_none() {
            self.current = std::mem::take(self).next;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::FilterSets;
    use super::*;
    use crate::fixtures::event;
    use enroute_filter::Filter;
    use enroute_matcher::SubscriptionId;

    #[test]
    fn a_large_set_has_a_short_cover_that_follows_its_edits() {
        let mut index = FilterSets::default();
        index.add_set(&"set".into(), true);
        let start = |index: &FilterSets, n: u64| {
            let (wanted, event) = (index.wanted("set"), event(n as i64));
            assert!(wanted.len() < MAX_CONJUNCTIONS);
            wanted.iter().filter(|(_, it)| it.matches(&event)).map(|(since, _)| since.0).min()
        };
        for n in 0..12_000_u64 {
            let (name, filter) = ((n % 5_000).to_string().into(), Filter::parse(&format!("n = {n}")).unwrap().into());
            index.insert("set", Member { name, filter, id: SubscriptionId(n), since: Time(n) });
            for live in (n.saturating_sub(4_999)..=n).step_by(97).filter(|_| n % 500 == 0) {
                assert!(start(&index, live).is_some_and(|since| since <= live), "{live} of {n}");
            }
        }
        assert_eq!([0, 11_999, 12_000].map(|n| start(&index, n)), [None, Some(11_999), None]);
    }
}
