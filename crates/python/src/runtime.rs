//! The library's threads, and the protection of a forked child that lacks them.

use crate::failure::Failure;
use pyo3::prelude::*;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::runtime::{Builder, Runtime};

/// Runs embedded brokers and background work. It starts with the first connection, not on import.
static RUNTIME: OnceLock<std::io::Result<Runtime>> = OnceLock::new();
/// Whether this process was forked from one that had started its threads.
static IS_FORKED: AtomicBool = AtomicBool::new(false);

/// Python calls this in the child of every fork.
#[pyfunction]
pub(crate) fn after_fork() {
    IS_FORKED.store(RUNTIME.get().is_some(), Ordering::Relaxed);
}

pub(crate) fn check_process() -> Result<(), Failure> {
    if IS_FORKED.load(Ordering::Relaxed) {
        return Err(Failure::new("forked", "the parent process had already connected, and a fork copies no threads"));
    }
    Ok(())
}

pub(crate) fn runtime() -> Result<&'static Runtime, Failure> {
    check_process()?;
    let start = || Builder::new_multi_thread().worker_threads(2).thread_name("enroute").enable_all().build();
    let runtime = RUNTIME.get_or_init(start).as_ref();
    runtime.map_err(|error| Failure::new("internal", format_args!("cannot start the library's threads: {error}")))
}

/// A value that only its own process may touch. In a forked child its locks may be held forever, and dropping it could
/// write to the parent's sockets.
pub(crate) struct ProcessBound<T>(Option<T>);

impl<T> ProcessBound<T> {
    pub(crate) fn new(value: T) -> ProcessBound<T> {
        ProcessBound(Some(value))
    }

    pub(crate) fn get(&self) -> Result<&T, Failure> {
        check_process()?;
        Ok(self.0.as_ref().expect("the value is taken only by drop"))
    }
}

impl<T> Drop for ProcessBound<T> {
    fn drop(&mut self) {
        if IS_FORKED.load(Ordering::Relaxed) {
            std::mem::forget(self.0.take());
        }
    }
}
