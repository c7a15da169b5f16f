//! Where the filters of other brokers stand, and which brokers an event matches.

use crate::common::{CleanupBudget, MatchCache, PREFETCH_BATCH};
use crate::interest::sync::receiver::{Changes, FilterSet, Step};
use crate::{AnnouncedFilter, BrokerId};
use enroute_filter::{Event, Filter};
use enroute_matcher::{Enindex, Owner, Scratch};
use std::collections::{BTreeMap, VecDeque};

/// What a broker holds of what others want: of each origin a set of filters. How the sets came about, and whether they
/// are right, the broker knows by itself. A leaf broker holds one set, of the origin 0: what its parent tells of all others.
///
/// A broker has its own, [`Broker::new`](crate::Broker::new) sees to that. Many brokers in one process may be given
/// ones that keep equal sets once ([`Broker::with_filters`](crate::Broker::with_filters)); each answers as if it were
/// alone.
pub trait RemoteFilters: Send {
    /// How many filters there are of an origin.
    fn count(&self, origin: BrokerId) -> usize;

    /// Whether a filter is in the set of an origin.
    fn contains(&self, origin: BrokerId, filter: &AnnouncedFilter) -> bool;

    /// The set of an origin, for people who ask why it does not want an event; nothing if it is not kept as such.
    fn of(&self, _origin: BrokerId) -> Box<dyn Iterator<Item = AnnouncedFilter> + '_> {
        Box::new(std::iter::empty())
    }

    /// Adds to the set of an origin what is not there, then removes what is; of a `whole`, all goes that is not added.
    fn change(
        &mut self,
        origin: BrokerId,
        whole: bool,
        added: Vec<AnnouncedFilter>,
        removed: Vec<AnnouncedFilter>,
    ) -> Changes;

    /// Forgets the set of an origin, which wants nothing any more. What was in it is cleared away by
    /// [`forget_some`](RemoteFilters::forget_some).
    fn forget(&mut self, origin: BrokerId);

    /// Clears away filters of sets that are forgotten, as many as there is room for or more, and says which.
    fn forget_some(&mut self, budget: &mut CleanupBudget) -> Changes;

    /// Forgets everything.
    fn clear(&mut self);

    /// All filters, as often as they are in sets, also in forgotten ones until they are cleared away.
    fn filters(&self) -> Box<dyn Iterator<Item = AnnouncedFilter> + '_>;

    /// Appends the origins that want an event, in order of their ids.
    fn interested(&mut self, event: &Event, origins: &mut Vec<Owner>);

    /// Finds out by several threads who wants what will be asked for next. Need do nothing.
    fn look_ahead(&mut self, _events: &[Event], _threads: usize) {}

    /// Whether that takes less time than to find it out event by event.
    fn looking_ahead_pays(&self) -> bool {
        false
    }

    /// Asks the processor for what finding out who wants these events will need. Need do nothing.
    fn expect_events(&mut self, _events: &[&Event]) {}

    /// Whether that saves time.
    fn expects_events(&self) -> bool {
        false
    }
}

/// The filters of others, and a matcher over them, of one broker alone.
#[derive(Default)]
pub(crate) struct PrivateFilters {
    sets: BTreeMap<BrokerId, FilterSet>,
    /// Sets that are forgotten, and not yet cleared away.
    garbage: VecDeque<FilterSet>,
    matcher: Enindex,
    cache: MatchCache<Owner>,
    last_id: u64,
}

impl RemoteFilters for PrivateFilters {
    fn count(&self, origin: BrokerId) -> usize {
        self.sets.get(&origin).map_or(0, FilterSet::len)
    }

    fn contains(&self, origin: BrokerId, filter: &AnnouncedFilter) -> bool {
        self.sets.get(&origin).is_some_and(|set| set.contains(filter))
    }

    fn of(&self, origin: BrokerId) -> Box<dyn Iterator<Item = AnnouncedFilter> + '_> {
        Box::new(self.sets.get(&origin).into_iter().flat_map(FilterSet::iter).map(|(filter, _)| filter.clone()))
    }

    fn change(
        &mut self,
        origin: BrokerId,
        whole: bool,
        added: Vec<AnnouncedFilter>,
        removed: Vec<AnnouncedFilter>,
    ) -> Changes {
        let set = self.sets.entry(origin).or_default();
        let changes = set.change(Step { whole, added, removed }, &mut self.last_id);
        self.cache.invalidate();
        for some in changes.added.chunks(PREFETCH_BATCH) {
            let filters: Vec<_> = some.iter().map(|(filter, id)| (*id, Filter::from(filter.or_always()))).collect();
            self.matcher.expect(filters.iter().map(|(id, filter)| (*id, filter)));
            filters.iter().for_each(|(id, filter)| _ = self.matcher.insert(*id, Owner(origin.0), filter));
        }
        for (_, id) in &changes.removed {
            self.matcher.remove(*id);
        }
        changes
    }

    fn forget(&mut self, origin: BrokerId) {
        self.garbage.extend(self.sets.remove(&origin));
    }

    fn forget_some(&mut self, budget: &mut CleanupBudget) -> Changes {
        let mut removed = Vec::new();
        while !budget.is_spent()
            && let Some(set) = self.garbage.front_mut()
        {
            removed.extend(set.drain_within(budget));
            if set.len() == 0 {
                self.garbage.pop_front();
            }
        }
        self.cache.invalidate();
        for (_, id) in &removed {
            self.matcher.remove(*id);
        }
        Changes { added: Vec::new(), removed }
    }

    fn clear(&mut self) {
        *self = PrivateFilters { last_id: self.last_id, ..PrivateFilters::default() };
    }

    fn filters(&self) -> Box<dyn Iterator<Item = AnnouncedFilter> + '_> {
        let sets = self.sets.values().chain(&self.garbage);
        Box::new(sets.flat_map(FilterSet::iter).map(|(filter, _)| filter.clone()))
    }

    fn interested(&mut self, event: &Event, origins: &mut Vec<Owner>) {
        if let Some(answer) = self.cache.take(event) {
            *origins = answer;
        } else if !self.matcher.is_empty() {
            // Not even reading the event pays where nobody else wants anything.
            self.matcher.interested(event, self.cache.scratch(), origins);
        }
        if !self.garbage.is_empty() {
            origins.retain(|origin| self.sets.contains_key(&BrokerId(origin.0)));
        }
    }

    fn expect_events(&mut self, events: &[&Event]) {
        self.matcher.expect_events(events, self.cache.scratch());
    }

    fn expects_events(&self) -> bool {
        self.cache.should_prefetch(&self.matcher)
    }

    fn look_ahead(&mut self, events: &[Event], threads: usize) {
        let matcher = &self.matcher;
        let answer =
            |event: &Event, scratch: &mut Scratch, out: &mut Vec<Owner>| matcher.interested(event, scratch, out);
        self.cache.fill(events, threads, answer);
    }

    fn looking_ahead_pays(&self) -> bool {
        self.cache.should_batch()
    }
}
