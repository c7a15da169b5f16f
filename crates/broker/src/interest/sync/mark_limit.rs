//! Limits the expression tests that are sent to a broker which may evaluate them one by one.
//!
//! 1. Until the receiver states its protocols, it gets at most
//!    [`MAX_MARKED`] filters with marks. Further ones are [widened](widen), and equal results are sent once.
//! 2. A filter is withdrawn in the form in which it was sent.
//! 3. The statement lifts the limit. If any filter was widened, a full sync follows.

use crate::AnnouncedFilter;
use crate::envelope::{has_group_marker, may_be_widened, may_have_marks, widen};
use std::collections::{BTreeMap, BTreeSet};

/// The limit for the filters of subscriptions, and again for those of groups.
pub(crate) const MAX_MARKED: u16 = 1_024;

/// The state of the limit for one receiver.
#[derive(Debug, Default)]
pub(crate) struct MarkLimit {
    pub(crate) is_lifted: bool,
    /// The numbers of filters that were sent with marks, for subscriptions and for groups.
    marked: [u16; 2],
    excess: Option<Box<Excess>>,
}

#[derive(Debug, Default)]
struct Excess {
    filters: BTreeSet<AnnouncedFilter>,
    /// Their widened forms, each with the number of filters that it stands for.
    forms: BTreeMap<AnnouncedFilter, usize>,
}

impl MarkLimit {
    /// The number of filters that the receiver has in a widened form.
    pub(crate) fn widened(&self) -> usize {
        self.excess.as_ref().map_or(0, |excess| excess.filters.len())
    }

    /// Returns the filters to send for a full sync, and forgets all earlier ones.
    pub(crate) fn replace(&mut self, all: Vec<AnnouncedFilter>) -> Vec<AnnouncedFilter> {
        self.marked = [0; 2];
        self.excess = None;
        all.into_iter().filter_map(|filter| self.add(filter)).collect()
    }

    /// Returns the filter to send for a new one, unless the receiver has it already.
    pub(super) fn add(&mut self, filter: AnnouncedFilter) -> Option<AnnouncedFilter> {
        if self.is_lifted || !may_have_marks(&filter) {
            return Some(filter);
        }
        let marked = &mut self.marked[usize::from(has_group_marker(&filter))];
        // A filter that another broker has widened may equal one of the forms here.
        if *marked < MAX_MARKED && !may_be_widened(&filter) {
            *marked += 1;
            return Some(filter);
        }
        let excess = self.excess.get_or_insert_default();
        let form = widen(&filter);
        let uses = excess.forms.entry(form.clone()).or_default();
        *uses += usize::from(excess.filters.insert(filter));
        (*uses == 1).then_some(form)
    }

    /// Returns the filter to withdraw for a removed one, unless it stands for others too.
    pub(super) fn remove(&mut self, filter: AnnouncedFilter) -> Option<AnnouncedFilter> {
        if let Some(excess) = &mut self.excess
            && excess.filters.remove(&filter)
        {
            let form = widen(&filter);
            if let Some(uses @ 2..) = excess.forms.get_mut(&form) {
                *uses -= 1;
                return None;
            }
            return excess.forms.remove(&form).map(|_| form);
        }
        if may_have_marks(&filter) {
            let marked = &mut self.marked[usize::from(has_group_marker(&filter))];
            *marked = marked.saturating_sub(1);
        }
        Some(filter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::with_marks;
    use enroute_filter::Filter;
    use enroute_testkit::{Random, seed};

    #[test]
    fn the_receiver_has_each_filter_or_its_widened_form_and_nothing_else() {
        let marked = |number: usize| {
            let filter = Filter::parse(&format!("k = {} AND a * b = {number}", number % 7)).expect("a filter");
            AnnouncedFilter::of(&with_marks(&filter.conjunctions()[0]))
        };
        let all: Vec<_> = (0..40).map(marked).chain((0..3).map(|number| widen(&marked(number)))).collect();
        let mut limit = MarkLimit { marked: [MAX_MARKED - 10, 0], ..MarkLimit::default() };
        let (mut random, mut wanted, mut sent) = (Random(seed(1)), BTreeSet::new(), BTreeSet::new());
        for _ in 0..2_000 {
            let filter = random.pick(&all);
            if wanted.remove(filter) {
                assert!(limit.remove(filter.clone()).is_none_or(|form| sent.remove(&form)));
            } else {
                wanted.insert(filter.clone());
                assert!(limit.add(filter.clone()).is_none_or(|form| sent.insert(form)));
            }
            let form = |it: &AnnouncedFilter| if sent.contains(it) { it.clone() } else { widen(it) };
            assert_eq!(wanted.iter().map(form).collect::<BTreeSet<_>>(), sent);
            let exact = sent.iter().filter(|it| !may_be_widened(it)).count();
            assert!(exact <= 10 && exact + limit.widened() == wanted.len());
        }
    }
}
