//! The library's threads, and the protection of a forked child that lacks them.

use crate::failure::Failure;
use parking_lot::Mutex;
use pyo3::prelude::*;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::runtime::{Builder, Runtime};

/// Runs embedded brokers and background work. It starts with a process's first connection, not on import. Only a
/// thread with the GIL locks it, so it is never locked during a fork.
static RUNTIME: Mutex<Option<&'static Runtime>> = Mutex::new(None);
/// The number of this process's ancestors that had started their threads when they forked.
static GENERATION: AtomicU32 = AtomicU32::new(0);

/// Python calls this in the child of every fork.
#[pyfunction]
pub(crate) fn after_fork() -> Result<(), Failure> {
    if RUNTIME.lock().take().is_some() {
        GENERATION.fetch_add(1, Ordering::Relaxed);
    }
    // All children would otherwise generate the same keys and ids.
    rand::rng().reseed().map_err(|error| Failure::new("internal", error))
}

fn generation() -> u32 {
    GENERATION.load(Ordering::Relaxed)
}

/// Whether an ancestor had started its threads when it forked.
pub(crate) fn is_forked_child() -> bool {
    generation() > 0
}

/// Fails in a child whose parent had connected. A broker needs libp2p's timer thread, which cannot be started again.
pub(crate) fn check_broker_can_start() -> Result<(), Failure> {
    if is_forked_child() {
        return Err(Failure::new(
            "forked",
            "an embedded broker cannot start, because the parent process had connected",
        ));
    }
    Ok(())
}

pub(crate) fn runtime() -> Result<&'static Runtime, Failure> {
    let mut slot = RUNTIME.lock();
    if let Some(runtime) = *slot {
        return Ok(runtime);
    }
    // A child runs no broker. A single worker also never waits in parking_lot's table, which lists the parent's threads.
    let workers = if is_forked_child() { 1 } else { 2 };
    let runtime = Builder::new_multi_thread().worker_threads(workers).thread_name("enroute").enable_all().build();
    let failed = |error| Failure::new("internal", format_args!("cannot start the library's threads: {error}"));
    Ok(*slot.insert(Box::leak(Box::new(runtime.map_err(failed)?))))
}

/// A value that only its own process may touch. In a forked child its locks may be held forever, and dropping it could
/// write to the parent's sockets.
pub(crate) struct ProcessBound<T> {
    value: Option<T>,
    generation: u32,
}

impl<T> ProcessBound<T> {
    pub(crate) fn new(value: T) -> ProcessBound<T> {
        ProcessBound { value: Some(value), generation: generation() }
    }

    pub(crate) fn get(&self) -> Result<&T, Failure> {
        let own = self.value.as_ref().filter(|_| self.generation == generation());
        own.ok_or_else(|| {
            Failure::new("forked", "the object belongs to the parent process, and a fork copies no threads")
        })
    }
}

impl<T> Drop for ProcessBound<T> {
    fn drop(&mut self) {
        if self.generation != generation() {
            std::mem::forget(self.value.take());
        }
    }
}
