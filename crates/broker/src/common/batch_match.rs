//! Matches a batch of events on several threads before the broker handles them one by one.
//!
//! A cached result must equal the one that the matcher would give when the event is handled. Any change of the filters
//! therefore invalidates the remaining results.
//!
//! Events that are too cheap for threads can still stall on memory if there are many filters. They are prefetched
//! together instead.

use bytes::Bytes;
use enroute_filter::Event;
use enroute_matcher::{Enindex, Scratch, answer_all};
use std::collections::VecDeque;

/// Filters or events that are prefetched together. The memory that they need then stays in the CPU cache.
pub(crate) const PREFETCH_BATCH: usize = 32;
/// An event that is compared with fewer filters is matched too quickly to benefit from threads.
const MIN_COMPARISONS: usize = if cfg!(test) { 1 } else { 500 };
/// Starting a thread is worthwhile for this many events, if they need [`COMPARISONS_PER_THREAD`] in total.
pub(crate) const EVENTS_PER_THREAD: usize = if cfg!(test) { 2 } else { 8 };
const COMPARISONS_PER_THREAD: usize = 2 * EVENTS_PER_THREAD * MIN_COMPARISONS;

/// The match results of events that have not been handled yet.
#[derive(Debug)]
pub(crate) struct MatchCache<T> {
    /// One per thread. The first one also serves events that are matched individually.
    scratches: Vec<Scratch>,
    /// The events and their results, in the order in which they will be handled.
    results: VecDeque<(Bytes, Vec<T>)>,
}

impl<T> Default for MatchCache<T> {
    fn default() -> MatchCache<T> {
        MatchCache { scratches: vec![Scratch::default()], results: VecDeque::new() }
    }
}

impl<T: Send> MatchCache<T> {
    /// The scratch space for matching an event without a cached result.
    pub(crate) fn scratch(&mut self) -> &mut Scratch {
        &mut self.scratches[0]
    }

    /// Whether the recent events were expensive enough to benefit from threads.
    pub(crate) fn should_batch(&self) -> bool {
        self.scratches[0].tested() >= MIN_COMPARISONS
    }

    /// Whether prefetching the next events is worthwhile.
    pub(crate) fn should_prefetch(&self, matcher: &Enindex) -> bool {
        matcher.should_prefetch_events(&self.scratches[0])
    }

    /// Replaces the cached results with those of `events`, or with none if threads are not worthwhile.
    pub(crate) fn fill(
        &mut self,
        events: &[Event],
        threads: usize,
        answer: impl Fn(&Event, &mut Scratch, &mut Vec<T>) + Sync,
    ) {
        self.invalidate();
        let threads = threads
            .min(events.len() / EVENTS_PER_THREAD)
            .min(events.len() * self.scratches[0].tested() / COMPARISONS_PER_THREAD);
        if threads > 1 && self.should_batch() {
            self.scratches.resize_with(self.scratches.len().max(threads), Scratch::default);
            let results = answer_all(events, &mut self.scratches[..threads], answer);
            self.results.extend(events.iter().map(|event| event.as_bytes().clone()).zip(results));
        }
    }

    /// Removes and returns the cached result for an event.
    #[inline]
    pub(crate) fn take(&mut self, event: &Event) -> Option<Vec<T>> {
        if self.results.is_empty() { None } else { self.take_up_to(event) }
    }

    fn take_up_to(&mut self, event: &Event) -> Option<Vec<T>> {
        // An event is identified by its address, which cannot be reused while the cache holds its bytes.
        let is_it = |bytes: &Bytes| bytes.as_ptr_range() == event.as_bytes().as_ptr_range();
        let place = self.results.iter().position(|(bytes, _)| is_it(bytes))?;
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
