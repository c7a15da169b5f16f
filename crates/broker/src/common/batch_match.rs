//! Matches a batch of events on several threads before the broker handles them one by one.
//!
//! A cached result must equal the one that the matcher would give when the event is handled. Any change of the filters
//! therefore invalidates the remaining results.

use super::match_pool::{Answer, MatchPool};
use enroute_filter::Event;
use enroute_matcher::{Enindex, Owner, Scratch, SubscriptionId};
use std::collections::VecDeque;

/// Filters or events that are prefetched together. The memory that they need then stays in the CPU cache.
pub(crate) const PREFETCH_BATCH: usize = 32;
/// An event that is compared with this many filters is known to benefit from threads, without a measurement.
const MANY_COMPARISONS: usize = if cfg!(test) { 1 } else { 500 };
/// A lookup passes over at most this many results, whose events the broker has refused or not needed.
const MAX_SKIPPED: usize = 32;

/// Events to match in advance, in the order in which they will be handled.
pub(crate) struct Batch<'a> {
    pub(crate) events: &'a [Event],
    /// The number of threads, including the caller's.
    pub(crate) threads: usize,
    pub(crate) pool: &'a mut MatchPool,
}

/// One element of a match result.
pub(crate) trait Found: Sized + Send + Sync + 'static {
    const FIND: Answer<Enindex, Self>;
}

impl Found for SubscriptionId {
    const FIND: Answer<Enindex, Self> = Enindex::matches;
}

impl Found for Owner {
    const FIND: Answer<Enindex, Self> = Enindex::interested;
}

/// The results of one engine for the events that have not been handled yet.
pub(crate) struct MatchCache<T> {
    scratch: Scratch,
    results: VecDeque<(Event, Vec<T>)>,
}

impl<T> Default for MatchCache<T> {
    fn default() -> MatchCache<T> {
        MatchCache { scratch: Scratch::default(), results: VecDeque::new() }
    }
}

impl<T: Found> MatchCache<T> {
    /// Replaces the contents of `out` with the result for an event, which is matched now unless it is cached.
    #[inline]
    pub(crate) fn find(&mut self, engine: &Enindex, event: &Event, out: &mut Vec<T>) {
        if !self.results.is_empty()
            && let Some(result) = self.take(event)
        {
            *out = result;
        } else {
            T::FIND(engine, event, &mut self.scratch, out);
        }
    }

    /// Compares bytes instead of addresses, because a durable event is copied before it is stored.
    fn take(&mut self, event: &Event) -> Option<Vec<T>> {
        let place = self.results.iter().take(MAX_SKIPPED).position(|(it, _)| it.as_bytes() == event.as_bytes())?;
        self.results.drain(..place);
        self.results.pop_front().map(|(_, result)| result)
    }

    /// Replaces the cached results with those of a batch.
    pub(crate) fn fill(&mut self, engine: &mut Enindex, Batch { events, threads, pool }: &mut Batch) {
        self.invalidate();
        if !(cfg!(enroute_small) || events.is_empty() || engine.is_empty()) {
            let threads = (*threads).clamp(1, events.len());
            let (lent, results) = pool.run(std::mem::take(engine), events, threads, &mut self.scratch, T::FIND);
            *engine = lent;
            self.results = results.into();
        }
    }

    /// Drops all results. Call this whenever the filters change.
    pub(crate) fn invalidate(&mut self) {
        self.results = VecDeque::new();
    }

    /// Whether the recent events were compared with enough filters to benefit from threads.
    pub(crate) fn has_many_comparisons(&self) -> bool {
        self.scratch.tested() >= MANY_COMPARISONS
    }

    /// Whether the recent events were cheap, but stalled on the memory of many filters.
    pub(crate) fn should_prefetch(&self, engine: &Enindex) -> bool {
        self.results.is_empty() && engine.should_prefetch_events(&self.scratch)
    }

    /// Prefetches the memory for matching these events.
    pub(crate) fn prefetch(&mut self, engine: &Enindex, events: &[&Event]) {
        engine.prefetch_events(events, &mut self.scratch);
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.results.len()
    }
}

/// An engine with its cache, which every change of the engine invalidates.
pub(crate) struct Matcher<T> {
    engine: Enindex,
    cache: MatchCache<T>,
}

impl<T> Default for Matcher<T> {
    fn default() -> Matcher<T> {
        Matcher { engine: Enindex::default(), cache: MatchCache::default() }
    }
}

impl<T: Found> Matcher<T> {
    pub(crate) fn engine(&self) -> &Enindex {
        &self.engine
    }

    pub(crate) fn engine_mut(&mut self) -> &mut Enindex {
        self.cache.invalidate();
        &mut self.engine
    }

    /// See [`MatchCache::find`].
    #[inline]
    pub(crate) fn find(&mut self, event: &Event, out: &mut Vec<T>) {
        self.cache.find(&self.engine, event, out);
    }

    /// See [`MatchCache::fill`].
    pub(crate) fn match_batch(&mut self, batch: &mut Batch) {
        self.cache.fill(&mut self.engine, batch);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_serves_a_copy_of_its_event_until_the_filters_change() {
        let events: Vec<Event> = (0..5).map(|n| Event::builder().attribute("n", n).build().unwrap()).collect();
        let (mut matcher, mut found) = (Matcher::<SubscriptionId>::default(), Vec::new());
        matcher.engine_mut().insert(SubscriptionId(7), Owner(0), &"n >= 2".parse().unwrap());
        matcher.match_batch(&mut Batch { events: &events, threads: 2, pool: &mut MatchPool::default() });
        matcher.find(&events[2].unshared(), &mut found);
        assert_eq!((&found[..], matcher.cache.len()), (&[SubscriptionId(7)][..], 2));
        matcher.find(&events[0], &mut found);
        assert_eq!((found.len(), matcher.cache.len()), (0, 2));
        matcher.engine_mut().remove(SubscriptionId(7));
        matcher.find(&events[3], &mut found);
        assert_eq!(found, []);
    }
}
