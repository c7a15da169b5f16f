//! Matches a batch of events on several threads before the broker handles them one by one.
//!
//! A cached result must equal the one that the matcher would give when the event is handled. Any change of the filters
//! therefore invalidates the remaining results.
//!
//! Events that are too cheap for threads can still stall on memory if there are many filters. They are prefetched
//! together instead.

use super::match_pool::{Answer, MatchPool};
use enroute_filter::Event;
use enroute_matcher::{Enindex, Scratch};
use std::collections::VecDeque;

/// Filters or events that are prefetched together. The memory that they need then stays in the CPU cache.
pub(crate) const PREFETCH_BATCH: usize = 32;
/// An event that is compared with fewer filters is matched too quickly to benefit from threads.
const MIN_COMPARISONS: usize = if cfg!(test) { 1 } else { 500 };
/// Waking a thread is worthwhile for this many comparisons.
const COMPARISONS_PER_THREAD: usize = 8 * MIN_COMPARISONS;

/// The match results of events that have not been handled yet.
#[derive(Debug)]
pub(crate) struct MatchCache<T> {
    scratch: Scratch,
    pool: MatchPool,
    /// The events and their results, in the order in which they will be handled.
    results: VecDeque<(Event, Vec<T>)>,
}

impl<T> Default for MatchCache<T> {
    fn default() -> MatchCache<T> {
        MatchCache { scratch: Scratch::default(), pool: MatchPool::default(), results: VecDeque::new() }
    }
}

impl<T: Send + Sync + 'static> MatchCache<T> {
    /// The scratch space for matching an event without a cached result.
    pub(crate) fn scratch(&mut self) -> &mut Scratch {
        &mut self.scratch
    }

    /// Whether the recent events were expensive enough to benefit from threads.
    pub(crate) fn should_batch(&self) -> bool {
        self.scratch.tested() >= MIN_COMPARISONS
    }

    /// Whether prefetching the next events is worthwhile.
    pub(crate) fn should_prefetch(&self, matcher: &Enindex) -> bool {
        matcher.should_prefetch_events(&self.scratch)
    }

    /// Drops the results of the last batch. Returns the number of threads for the next one, if several are worthwhile.
    pub(crate) fn begin_batch(&mut self, events: usize, available: usize) -> Option<usize> {
        self.invalidate();
        let threads = available.min(events).min(events.saturating_mul(self.scratch.tested()) / COMPARISONS_PER_THREAD);
        (!cfg!(enroute_small) && threads > 1 && self.should_batch()).then_some(threads)
    }

    /// Replaces the cached results with those of `events`, and gives the filters back.
    pub(crate) fn fill<F: Send + Sync + 'static>(
        &mut self,
        filters: F,
        events: &[Event],
        threads: usize,
        answer: Answer<F, T>,
    ) -> F {
        let (filters, results) = self.pool.run(filters, events, threads, &mut self.scratch, answer);
        self.results = results.into();
        filters
    }

    /// Removes and returns the cached result for an event.
    #[inline]
    pub(crate) fn take(&mut self, event: &Event) -> Option<Vec<T>> {
        if self.results.is_empty() { None } else { self.take_up_to(event) }
    }

    fn take_up_to(&mut self, event: &Event) -> Option<Vec<T>> {
        // An event is identified by its address, which cannot be reused while the cache holds its bytes.
        let is_it = |cached: &Event| cached.as_bytes().as_ptr_range() == event.as_bytes().as_ptr_range();
        let place = self.results.iter().position(|(cached, _)| is_it(cached))?;
        self.results.drain(..place);
        self.results.pop_front().map(|(_, answer)| answer)
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.results.len()
    }

    /// Drops all results. Call this whenever the filters change.
    pub(crate) fn invalidate(&mut self) {
        self.results.clear();
    }
}
