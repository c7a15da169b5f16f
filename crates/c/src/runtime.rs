//! The library's threads, and waiting for them from any thread of the program.

use crate::failure::Failure;
use crate::platform::BlockedSignals;
use std::future::poll_fn;
use std::panic::resume_unwind;
use std::pin::pin;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::runtime::{Builder, Handle};
use tokio::task::JoinHandle;

static RUNTIME: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
    let _inherited = BlockedSignals::new();
    let threads = Builder::new_multi_thread()
        .worker_threads(2)
        .thread_name("enroute")
        // A blocking thread can also be started from a thread of the program.
        .on_thread_start(|| std::mem::forget(BlockedSignals::new()))
        .enable_all()
        .build()?;
    Ok(Runtime { threads, process: std::process::id() })
});

/// Runs all nodes and sessions.
pub(crate) struct Runtime {
    threads: tokio::runtime::Runtime,
    /// The process that has the threads. A forked child has a copy of their memory, but not the threads.
    process: u32,
}

impl Runtime {
    pub(crate) fn get() -> Result<&'static Runtime, Failure> {
        match &*RUNTIME {
            Ok(runtime) if runtime.process == std::process::id() => Ok(runtime),
            Ok(_) => {
                Err(Failure::failed("the library cannot be used in a process that was forked after its first use"))
            }
            Err(error) => Err(Failure::failed(format_args!("cannot start the library's threads: {error}"))),
        }
    }

    pub(crate) fn block_on<F: Future<Output: Send> + Send>(&self, future: F) -> F::Output {
        // tokio needs thread-local state, which `exit` destroys before it calls the `atexit` handlers.
        if Handle::try_current().is_err_and(|error| error.is_thread_local_destroyed()) {
            let joined = std::thread::scope(|scope| {
                let inherited = BlockedSignals::new();
                let thread = scope.spawn(|| self.threads.block_on(future));
                drop(inherited);
                thread.join()
            });
            return joined.unwrap_or_else(|panic| resume_unwind(panic));
        }
        self.threads.block_on(future)
    }

    /// As [`Runtime::block_on`], for a future that may open a session, and so start a thread for it. The caller still
    /// gets its signals while it waits.
    pub(crate) fn block_on_connect<F: Future<Output: Send> + Send>(&self, future: F) -> F::Output {
        let mut future = pin!(future);
        self.block_on(poll_fn(|context| {
            let _inherited = BlockedSignals::new();
            future.as_mut().poll(context)
        }))
    }

    pub(crate) fn spawn<F: Future<Output: Send> + Send + 'static>(&self, future: F) -> JoinHandle<F::Output> {
        self.threads.spawn(Box::pin(future))
    }

    /// Runs a future on the library's threads, which have large stacks, and waits for it.
    pub(crate) fn run<F: Future<Output: Send> + Send + 'static>(&self, future: F) -> F::Output {
        // The runtime never shuts down, so only a panic ends a task early.
        self.block_on(self.spawn(future)).unwrap_or_else(|error| resume_unwind(error.into_panic()))
    }

    /// Waits for a future for up to `timeout_ms` milliseconds, or indefinitely if that is negative.
    pub(crate) fn wait<F>(&self, timeout_ms: i64, future: F) -> Result<F::Output, Failure>
    where
        F: Future<Output: Send> + Send,
    {
        let limit = u64::try_from(timeout_ms).map_or(Duration::MAX, Duration::from_millis);
        self.block_on(async { tokio::time::timeout(limit, future).await }).map_err(|_| Failure::timeout())
    }

    /// Drops a value whose destructor talks to the broker, and may therefore need tokio's context.
    pub(crate) fn dispose(&self, value: impl Send) {
        self.block_on(async move { drop(value) });
    }
}
