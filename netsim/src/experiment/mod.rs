//! Experiments that run a scenario many times, on all CPU cores.

pub(crate) mod compare;
pub(crate) mod explore;
pub(crate) mod fail_each;
mod isolation;
pub(crate) mod study;
pub(crate) mod sweep;

use std::num::NonZero;

use std::panic::resume_unwind;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Calls `work` for each number below `count`. After each call, it passes the number of finished jobs and `count` to
/// `progress`.
fn in_parallel<T: Send>(
    count: usize,
    work: impl Fn(usize) -> T + Sync,
    progress: impl Fn(usize, usize) + Sync,
) -> Vec<T> {
    in_parallel_while(|number| number < count, work, |done| progress(done, count))
}

/// Like [`in_parallel`], for consecutive numbers from 0 until `is_needed` rejects one.
fn in_parallel_while<T: Send>(
    is_needed: impl Fn(usize) -> bool + Sync,
    work: impl Fn(usize) -> T + Sync,
    progress: impl Fn(usize) + Sync,
) -> Vec<T> {
    let (next, done) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let worker = || {
        let mut results = Vec::new();
        while let Ok(number) = next.try_update(Relaxed, Relaxed, |next| is_needed(next).then_some(next + 1)) {
            results.push((number, work(number)));
            progress(done.fetch_add(1, Relaxed) + 1);
        }
        results
    };
    let threads = std::thread::available_parallelism().map_or(1, NonZero::get);
    let mut results: Vec<_> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(worker)).collect();
        workers.into_iter().flat_map(|worker| worker.join().unwrap_or_else(|panic| resume_unwind(panic))).collect()
    });
    results.sort_by_key(|&(number, _)| number);
    results.into_iter().map(|(_, result)| result).collect()
}
