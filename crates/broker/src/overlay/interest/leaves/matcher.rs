//! Finds the leaves whose announced filters match an event.

use crate::LinkId;
use crate::common::{Batch, Matcher, PeerIndex};
use crate::envelope::has_tests;
use enroute_filter::{Conjunction, Event, Filter};
use enroute_matcher::{Owner, SubscriptionId};
use std::fmt;

/// One matcher for the filters of all leaves. The owner of a filter is its leaf's link.
#[derive(Default)]
pub(crate) struct LeafMatcher {
    /// The filters without expression tests. It is allocated for the first one, because most brokers have no leaves.
    plain: Option<Box<Matcher<Owner>>>,
    tests: PeerIndex,
    /// The sorted result of the last match.
    matching: Vec<Owner>,
    /// The event of that result, if a feed has asked for it. The feeds of other leaves usually ask next.
    asked_for: Option<Event>,
}

impl LeafMatcher {
    pub(crate) fn len(&self) -> usize {
        self.plain.as_deref().map_or(0, |matcher| matcher.engine().len()) + self.tests.len()
    }

    /// The number of filters that are matched without some of their tests.
    pub(crate) fn widened(&self) -> usize {
        self.tests.widened()
    }

    /// See [`PeerIndex::untested`].
    pub(crate) fn untested(&self) -> u64 {
        self.tests.untested()
    }

    pub(super) fn insert(&mut self, link: LinkId, id: SubscriptionId, conjunction: &Conjunction) {
        self.asked_for = None;
        if has_tests(conjunction) {
            return self.tests.insert(id, Owner(link.0), std::slice::from_ref(conjunction));
        }
        let index = self.plain.get_or_insert_default().engine_mut();
        index.insert(id, Owner(link.0), &Filter::from(conjunction.clone()));
    }

    pub(super) fn remove(&mut self, id: SubscriptionId) {
        self.asked_for = None;
        self.tests.remove(id);
        if let Some(index) = self.plain.as_deref_mut().map(Matcher::engine_mut)
            && index.remove(id)
            && index.is_empty()
        {
            self.plain = None;
        }
    }

    pub(crate) fn match_batch(&mut self, batch: &mut Batch) {
        if let Some(matcher) = &mut self.plain {
            matcher.match_batch(batch);
        }
        self.tests.match_batch(batch);
    }

    #[inline]
    fn match_event(&mut self, event: &Event) {
        self.asked_for = None;
        self.matching.clear();
        if let Some(matcher) = &mut self.plain {
            matcher.find(event, &mut self.matching);
        }
        self.tests.add_owners(event, &mut self.matching);
    }

    /// The sorted links with a matching filter. They can include those of leaves that have just departed.
    #[inline]
    pub(crate) fn links(&mut self, event: &Event) -> Vec<LinkId> {
        self.match_event(event);
        self.matching.iter().map(|owner| LinkId(owner.0)).collect()
    }

    pub(super) fn is_wanted_on(&mut self, link: LinkId, event: &Event) -> bool {
        if self.asked_for.as_ref().is_none_or(|last| last.as_bytes() != event.as_bytes()) {
            self.match_event(event);
            self.asked_for = Some(event.clone());
        }
        self.matching.binary_search(&Owner(link.0)).is_ok()
    }
}

impl fmt::Debug for LeafMatcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeafMatcher").field("filters", &self.len()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_answer_for_a_repeated_event_follows_the_filters() {
        let (mut matcher, event) = (LeafMatcher::default(), Event::builder().build().expect("an event"));
        let answers = |matcher: &mut LeafMatcher| [1, 2].map(|link| matcher.is_wanted_on(LinkId(link), &event));
        matcher.insert(LinkId(2), SubscriptionId(7), &Conjunction::always());
        assert_eq!(answers(&mut matcher), [false, true]);
        matcher.insert(LinkId(1), SubscriptionId(8), &Conjunction::always());
        assert_eq!(answers(&mut matcher), [true, true]);
        matcher.remove(SubscriptionId(7));
        assert_eq!(answers(&mut matcher), [true, false]);
    }
}
