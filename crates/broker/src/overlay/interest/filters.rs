//! Stores the filters of other brokers, and finds the brokers that an event matches.

use super::sync::receiver::{Changes, FilterSet, Step};
use crate::common::{Batch, CleanupBudget, MatchCache, MatchPool, PREFETCH_BATCH, PeerIndex};
use crate::envelope::{has_reserved_constraint, has_tests};
use crate::{AnnouncedFilter, BrokerId};
use enroute_filter::{Event, Filter};
use enroute_matcher::{Enindex, Owner};
use std::collections::{BTreeMap, VecDeque};

/// A store with one set of filters for each remote broker, called its origin. The broker itself tracks versions and
/// digests. A leaf has a single set with origin 0, in which its parent announces the interest of all others.
///
/// [`Broker::new`](crate::Broker::new) creates a private store. Many brokers in one process can instead be given stores
/// that share equal sets, with [`Broker::with_filters`](crate::Broker::with_filters). Each store must behave as if it
/// were private.
pub trait RemoteFilters: Send {
    /// The number of filters of an origin.
    fn count(&self, origin: BrokerId) -> usize;

    /// Whether a filter is in the set of an origin.
    fn contains(&self, origin: BrokerId, filter: &AnnouncedFilter) -> bool;

    /// The filters of an origin, for tracing. A store that cannot list them returns none.
    fn of(&self, _origin: BrokerId) -> Box<dyn Iterator<Item = AnnouncedFilter> + '_> {
        Box::new(std::iter::empty())
    }

    /// Adds the new filters to an origin's set, and then removes those in `removed`. With `whole`, it instead removes
    /// all filters that are not in `added`.
    fn change(
        &mut self,
        origin: BrokerId,
        whole: bool,
        added: Vec<AnnouncedFilter>,
        removed: Vec<AnnouncedFilter>,
    ) -> Changes;

    /// Discards an origin's set, which stops matching immediately. [`forget_some`](RemoteFilters::forget_some) frees
    /// its filters later.
    fn forget(&mut self, origin: BrokerId);

    /// Frees filters of discarded sets, at least until the budget is spent, and returns them.
    fn forget_some(&mut self, budget: &mut CleanupBudget) -> Changes;

    /// Removes all sets.
    fn clear(&mut self);

    /// The filters of all sets, with repetitions. This includes the filters of discarded sets that have not been freed.
    fn filters(&self) -> Box<dyn Iterator<Item = AnnouncedFilter> + '_>;

    /// Appends the origins that have a matching filter, ordered by id.
    fn interested(&mut self, event: &Event, origins: &mut Vec<Owner>);

    /// The number of conjunctions that are matched without some of their expression tests, because of a limit.
    fn widened(&self) -> usize {
        0
    }

    /// The number of events that have matched an origin only because its tests exceeded the work for one event.
    fn untested(&self) -> u64 {
        0
    }

    /// Matches the next events on several threads. This is an optional optimisation.
    fn look_ahead(&mut self, _events: &[Event], _threads: usize) {}

    /// Whether [`look_ahead`](RemoteFilters::look_ahead) is faster than matching the events one by one.
    fn looking_ahead_pays(&self) -> bool {
        false
    }

    /// Prefetches the memory for matching these events. This is an optional optimisation.
    fn expect_events(&mut self, _events: &[&Event]) {}

    /// Whether [`expect_events`](RemoteFilters::expect_events) saves time.
    fn expects_events(&self) -> bool {
        false
    }
}

/// The default [`RemoteFilters`], with its own matcher.
#[derive(Default)]
pub(crate) struct PrivateFilters {
    sets: BTreeMap<BrokerId, FilterSet>,
    /// The discarded sets whose filters have not been freed yet.
    garbage: VecDeque<FilterSet>,
    matcher: Enindex,
    /// The filters that have expression tests, which are not in `matcher`.
    tests: PeerIndex,
    cache: MatchCache<Owner>,
    pool: MatchPool,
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
            let mut filters = Vec::with_capacity(some.len());
            for (filter, id) in some {
                let conjunction = filter.or_always();
                if !has_tests(&conjunction) {
                    filters.push((*id, Filter::from(conjunction)));
                } else if !has_reserved_constraint(&conjunction) {
                    // The filter of a group matches nothing here, and would only use up the limits.
                    self.tests.insert(*id, Owner(origin.0), &[conjunction]);
                }
            }
            self.matcher.prefetch_subscriptions(filters.iter().map(|(id, filter)| (*id, filter)));
            for (id, filter) in &filters {
                self.matcher.insert(*id, Owner(origin.0), filter);
            }
        }
        for (_, id) in &changes.removed {
            self.matcher.remove(*id);
            self.tests.remove(*id);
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
            self.tests.remove(*id);
        }
        Changes { added: Vec::new(), removed }
    }

    fn clear(&mut self) {
        *self = PrivateFilters { last_id: self.last_id, tests: self.tests.emptied(), ..PrivateFilters::default() };
    }

    fn filters(&self) -> Box<dyn Iterator<Item = AnnouncedFilter> + '_> {
        let sets = self.sets.values().chain(&self.garbage);
        Box::new(sets.flat_map(FilterSet::iter).map(|(filter, _)| filter.clone()))
    }

    fn interested(&mut self, event: &Event, origins: &mut Vec<Owner>) {
        // Without remote filters, the event need not even be read.
        if !self.matcher.is_empty() {
            self.cache.find(&self.matcher, event, origins);
        }
        self.tests.add_owners(event, origins);
        if !self.garbage.is_empty() {
            origins.retain(|origin| self.sets.contains_key(&BrokerId(origin.0)));
        }
    }

    fn widened(&self) -> usize {
        self.tests.widened()
    }

    fn untested(&self) -> u64 {
        self.tests.untested()
    }

    fn expect_events(&mut self, events: &[&Event]) {
        self.cache.prefetch(&self.matcher, events);
    }

    fn expects_events(&self) -> bool {
        self.cache.should_prefetch(&self.matcher)
    }

    fn look_ahead(&mut self, events: &[Event], threads: usize) {
        let batch = &mut Batch { events, threads, pool: &mut self.pool };
        self.cache.fill(&mut self.matcher, batch);
        self.tests.match_batch(batch);
    }

    fn looking_ahead_pays(&self) -> bool {
        self.cache.has_many_comparisons()
    }
}
