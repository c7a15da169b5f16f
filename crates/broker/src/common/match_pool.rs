//! Threads that help the core to match a batch of events.
//!
//! The core lends them its filters for the length of one call, and matches too. It waits only for threads that have
//! begun, so busy CPUs cost it little, and no result depends on which thread has computed it.

use enroute_filter::Event;
use enroute_matcher::Scratch;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, OnceLock, PoisonError, RwLock};

/// Appends the matches of an event among some filters.
pub(crate) type Answer<F, T> = fn(&F, &Event, &mut Scratch, &mut Vec<T>);

type Job = Box<dyn FnOnce(&mut Scratch) + Send>;

/// A thread starts when it is first needed, and ends when the pool is dropped.
#[derive(Debug, Default)]
pub(crate) struct MatchPool {
    helpers: Vec<Sender<Job>>,
}

struct Batch<F, T> {
    filters: F,
    answer: Answer<F, T>,
    events: Vec<(Event, OnceLock<Vec<T>>)>,
    next: AtomicUsize,
}

/// Takes one event at a time, because their costs differ widely. A thread that is late finds no batch.
fn work<F, T>(batch: &RwLock<Option<Batch<F, T>>>, scratch: &mut Scratch) {
    let batch = batch.read().unwrap_or_else(PoisonError::into_inner);
    let Some(Batch { filters, answer, events, next }) = &*batch else { return };
    while let Some((event, result)) = events.get(next.fetch_add(1, Ordering::Relaxed)) {
        let mut matches = Vec::new();
        answer(filters, event, scratch, &mut matches);
        result.get_or_init(|| matches);
    }
}

impl MatchPool {
    /// Matches events on this many threads, including the caller's. Returns the filters, and the results in order.
    pub(super) fn run<F: Send + Sync + 'static, T: Send + Sync + 'static>(
        &mut self,
        filters: F,
        events: &[Event],
        threads: usize,
        scratch: &mut Scratch,
        answer: Answer<F, T>,
    ) -> (F, Vec<(Event, Vec<T>)>) {
        let events = events.iter().map(|event| (event.clone(), OnceLock::new())).collect();
        let batch = Arc::new(RwLock::new(Some(Batch { filters, answer, events, next: AtomicUsize::new(0) })));
        self.helpers.resize_with(self.helpers.len().max(threads - 1), start_helper);
        for helper in &self.helpers[..threads - 1] {
            let batch = batch.clone();
            let _ = helper.send(Box::new(move |scratch| work(&batch, scratch)));
        }
        work(&batch, scratch);
        let finished = batch.write().unwrap_or_else(PoisonError::into_inner).take();
        let Batch { filters, events, .. } = finished.expect("only the caller takes the batch");
        (filters, events.into_iter().filter_map(|(event, result)| Some((event, result.into_inner()?))).collect())
    }
}

/// If the thread cannot be started, the others do its share.
fn start_helper() -> Sender<Job> {
    let (helper, jobs) = channel::<Job>();
    let _ = std::thread::Builder::new().name("matcher".into()).spawn(|| {
        let mut scratch = Scratch::default();
        for job in jobs {
            job(&mut scratch);
        }
    });
    helper
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Barrier;

    #[test]
    fn the_same_threads_serve_each_batch_together() {
        let events: Vec<Event> = (0..5).map(|n| Event::builder().attribute("n", n).build().unwrap()).collect();
        let mut pool = MatchPool::default();
        let [first, second] = [(); 2].map(|()| {
            let (_, results) = pool.run(Barrier::new(5), &events, 5, &mut Scratch::default(), |all, event, _, out| {
                all.wait();
                out.push((event.clone(), std::thread::current().id()));
            });
            assert!(results.iter().map(|(_, result)| &result[0].0).eq(&events));
            results.iter().map(|(_, result)| result[0].1).collect::<Vec<_>>()
        });
        assert!(second.iter().all(|thread| first.contains(thread)));
    }
}
