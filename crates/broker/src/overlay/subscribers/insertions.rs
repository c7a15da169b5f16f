//! Defers insertions into the matcher, so that another thread can perform them while the core continues.
//!
//! An insertion has no output. Any use of the matcher first takes it back and performs the outstanding insertions. The
//! outputs therefore do not depend on whether, when or where the driver [performs](Insertions::make) them.
//!
//! A small node defers nothing. Each function checks that at compile time, so that the code is left out.

use crate::common::PREFETCH_BATCH;
use enroute_filter::Filter;
use enroute_matcher::{Enindex, Owner, SubscriptionId};
use std::sync::{Arc, Mutex, MutexGuard};

type Insertion = (SubscriptionId, Owner, Filter);

/// A matcher whose insertions can be deferred.
#[derive(Default)]
pub(crate) struct DeferredMatcher {
    /// It is empty while it is lent to another thread.
    index: Enindex,
    lent: Option<Insertions>,
    /// The insertions that follow the lent ones, or `None` if insertions are not deferred.
    pub(crate) deferred: Option<Vec<Insertion>>,
    len: usize,
}

/// Matcher insertions that another thread can perform. See
/// [`Broker::defer_insertions`](crate::Broker::defer_insertions).
pub struct Insertions(Arc<Mutex<(Enindex, Vec<Insertion>)>>);

impl Insertions {
    /// Performs the insertions, unless the broker already has. The broker may block until they are finished.
    pub fn make(self) {
        drop(self.made());
    }

    fn made(&self) -> MutexGuard<'_, (Enindex, Vec<Insertion>)> {
        let mut work = self.0.lock().expect("no insertion has panicked");
        let (index, insertions) = &mut *work;
        insert_all(index, insertions);
        work
    }
}

fn insert_all(index: &mut Enindex, insertions: &mut Vec<Insertion>) {
    for some in insertions.chunks(PREFETCH_BATCH) {
        index.prefetch_subscriptions(some.iter().map(|(id, _, filter)| (*id, filter)));
        for (id, owner, filter) in some {
            index.insert(*id, *owner, filter);
        }
    }
    insertions.clear();
}

impl DeferredMatcher {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The index, after all deferred insertions.
    #[inline]
    pub(crate) fn index(&mut self) -> &mut Enindex {
        if !cfg!(enroute_small) && (self.lent.is_some() || self.deferred.is_some()) {
            self.catch_up();
        }
        &mut self.index
    }

    /// The index without the deferred insertions. It may lack any filter, so use it only for prefetching and estimates.
    pub(crate) fn possibly_stale(&self) -> &Enindex {
        &self.index
    }

    pub(crate) fn is_deferring(&self) -> bool {
        self.deferred.is_some()
    }

    #[cold]
    fn catch_up(&mut self) {
        self.take_back();
        if let Some(insertions) = &mut self.deferred {
            insert_all(&mut self.index, insertions);
        }
    }

    fn take_back(&mut self) {
        if let Some(lent) = self.lent.take() {
            std::mem::swap(&mut self.index, &mut lent.made().0);
        }
    }

    /// Inserts a filter under a new id.
    pub(crate) fn insert(&mut self, id: SubscriptionId, owner: Owner, filter: &Filter) {
        self.len += 1;
        match &mut self.deferred {
            Some(insertions) if !cfg!(enroute_small) => insertions.push((id, owner, filter.clone())),
            Some(_) | None => _ = self.index().insert(id, owner, filter),
        }
    }

    pub(crate) fn remove(&mut self, id: SubscriptionId) {
        self.len -= usize::from(self.index().remove(id));
    }

    pub(crate) fn lend(&mut self) -> Option<Insertions> {
        let insertions = self.deferred.take().filter(|insertions| !insertions.is_empty())?;
        self.take_back();
        let work = Arc::new(Mutex::new((std::mem::take(&mut self.index), insertions)));
        self.lent = Some(Insertions(Arc::clone(&work)));
        Some(Insertions(work))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_filter::Event;
    use enroute_matcher::Scratch;
    use std::collections::BTreeSet;

    /// Batches are inserted by a thread, too late or never, with removals and matches at any point.
    #[test]
    fn the_index_has_all_filters_whichever_thread_inserts_them() {
        let (mut matcher, mut model, mut late) = (DeferredMatcher::default(), BTreeSet::new(), Vec::new());
        let event = Event::builder().attribute("n", 5_000).build().expect("an event");
        std::thread::scope(|scope| {
            for step in 0..3_000_u64 {
                match step.wrapping_mul(0x9E37_79B9_7F4A_7C15).rotate_left(17).wrapping_mul(step | 1) % 31 {
                    0..4 => _ = matcher.deferred.get_or_insert_default(),
                    4 => {
                        if let Some(work) = matcher.lend() {
                            scope.spawn(|| work.make());
                        }
                    }
                    5 => late.extend(matcher.lend()),
                    6 => drop(matcher.lend()),
                    7 => {
                        if let Some(work) = late.pop() {
                            work.make();
                        }
                    }
                    8 => {
                        if let Some(id) = model.pop_last() {
                            matcher.remove(id);
                        }
                    }
                    9 => {
                        let mut matching = Vec::new();
                        matcher.index().matches(&event, &mut Scratch::default(), &mut matching);
                        assert_eq!(BTreeSet::from_iter(matching), model);
                    }
                    _ => {
                        let filter = format!("n >= {step}").parse().expect("a filter");
                        matcher.insert(SubscriptionId(step), Owner(step % 3), &filter);
                        model.insert(SubscriptionId(step));
                    }
                }
                assert_eq!(matcher.len(), model.len());
            }
        });
        assert_eq!(matcher.index().len(), model.len());
    }
}
