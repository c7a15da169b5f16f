//! Events that came together are matched together, by several threads, before they are handled one after the other.
//!
//! Nothing else changes: an answer is that which the matcher would give when the event's turn comes. So what subscribes or goes
//! in between voids the answers that are left.
//!
//! Events that take too little work for threads may still wait for memory, among very many filters. Those wait together.

use bytes::Bytes;
use enroute_filter::Event;
use enroute_matcher::{Enindex, Scratch, answer_all};
use std::collections::VecDeque;

/// Filters or events that are prefetched together. The memory that they need then stays in the CPU cache.
pub(crate) const PREFETCH_BATCH: usize = 32;
/// An event that is compared with fewer filters is matched too fast for other threads to pay.
const MIN_COMPARISONS: usize = if cfg!(test) { 1 } else { 500 };
/// A thread is worth starting for so many events, if they are compared with so many filters in all.
pub(crate) const EVENTS_PER_THREAD: usize = if cfg!(test) { 2 } else { 8 };
const COMPARISONS_PER_THREAD: usize = 2 * EVENTS_PER_THREAD * MIN_COMPARISONS;

/// What a matcher has answered ahead.
#[derive(Debug)]
pub(crate) struct MatchCache<T> {
    /// One for each thread. The first one is for events that are matched one by one, too.
    scratches: Vec<Scratch>,
    /// By event, in the order in which they will be asked for.
    results: VecDeque<(Bytes, Vec<T>)>,
}

impl<T> Default for MatchCache<T> {
    fn default() -> MatchCache<T> {
        MatchCache { scratches: vec![Scratch::default()], results: VecDeque::new() }
    }
}

impl<T: Send> MatchCache<T> {
    /// For an event that nothing was answered for.
    pub(crate) fn scratch(&mut self) -> &mut Scratch {
        &mut self.scratches[0]
    }

    /// Whether the last events took so much work that threads pay.
    pub(crate) fn should_batch(&self) -> bool {
        self.scratches[0].tested() >= MIN_COMPARISONS
    }

    /// Whether it pays to tell the matcher of the events that come next.
    pub(crate) fn should_prefetch(&self, matcher: &Enindex) -> bool {
        matcher.expects_events(&self.scratches[0])
    }

    /// Has the events answered in place of what there was, if that pays.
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

    /// The answer for an event, if there is one.
    #[inline]
    pub(crate) fn take(&mut self, event: &Event) -> Option<Vec<T>> {
        if self.results.is_empty() { None } else { self.take_up_to(event) }
    }

    fn take_up_to(&mut self, event: &Event) -> Option<Vec<T>> {
        // The same place in memory, which is not used again while the answer is there.
        let is_it = |bytes: &Bytes| bytes.as_ptr_range() == event.as_bytes().as_ptr_range();
        let place = self.results.iter().position(|(bytes, _)| is_it(bytes))?;
        self.results.drain(..place);
        self.results.pop_front().map(|(_, answer)| answer)
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.results.len()
    }

    /// The filters have changed.
    pub(crate) fn invalidate(&mut self) {
        self.results.clear();
    }
}
