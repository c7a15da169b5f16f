//! Spawns a node's tasks, and carries the signals that stop them.

use futures::future::BoxFuture;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use tokio::runtime::Handle;
use tokio::task::JoinError;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::Instrument;

/// The running tasks of one node.
pub(crate) struct Tasks {
    /// The node's runtime. A client in this process may run on another one, or on none.
    runtime: Handle,
    /// All tasks except the swarm task.
    pub(crate) tracker: TaskTracker,
    /// The sessions in this process. They run on their callers' runtimes, so a halt cannot end them.
    pub(crate) sessions: TaskTracker,
    /// The links that are up or draining.
    pub(crate) open_links: TaskTracker,
    /// Starts a graceful shutdown: accept nothing new, say goodbye, and drain the queues.
    pub(crate) stopping: CancellationToken,
    /// Ends the dials. That follows `stopping` at once, unless accepted events wait for the first dial.
    pub(crate) dials_ended: CancellationToken,
    /// The broker has left, so no other link takes the events of one that ends.
    pub(crate) closing: CancellationToken,
    /// Ends the tasks that are still draining.
    pub(crate) halt: CancellationToken,
    /// The internal error that stopped the node, if one did.
    pub(crate) failure: OnceLock<String>,
    stopping_since: OnceLock<Instant>,
}

impl Tasks {
    /// # Panics
    /// Outside a runtime.
    pub(crate) fn new() -> Tasks {
        Tasks {
            runtime: Handle::current(),
            tracker: TaskTracker::new(),
            sessions: TaskTracker::new(),
            open_links: TaskTracker::new(),
            stopping: CancellationToken::new(),
            dials_ended: CancellationToken::new(),
            closing: CancellationToken::new(),
            halt: CancellationToken::new(),
            failure: OnceLock::new(),
            stopping_since: OnceLock::new(),
        }
    }

    /// Waits until the shutdown begins, and returns the time of that.
    pub(crate) async fn stopping_since(&self) -> Instant {
        self.stopping.cancelled().await;
        *self.stopping_since.get_or_init(Instant::now)
    }

    /// Spawns a task that a shutdown waits for, and cancels after its timeout.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(task));
    }

    /// Spawns a background task that is cancelled as soon as the node begins to stop.
    pub(crate) fn spawn_until_stopped(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stopping = self.stopping.clone();
        self.spawn(async move { _ = stopping.run_until_cancelled(task).await });
    }

    /// Tasks are boxed because tokio generates kilobytes of code for each type of future.
    fn spawn_boxed(&self, task: BoxFuture<'static, ()>) {
        let halt = self.halt.clone();
        self.tracker.spawn_on(
            async move {
                tokio::select! {
                    () = task => {}
                    () = halt.cancelled() => {}
                }
            }
            .in_current_span(),
            &self.runtime,
        );
    }

    /// Spawns a task that the node cannot work without. If it ends before the shutdown, the node stops.
    pub(crate) fn spawn_critical(
        self: &Arc<Self>,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let tasks = Arc::clone(self);
        let halt = self.halt.clone();
        let task = tokio::spawn(task.in_current_span());
        let watch = async move {
            let stop = task.abort_handle();
            tokio::select! {
                ended = task => tasks.on_critical_task_ended(name, ended),
                () = halt.cancelled() => stop.abort(),
            }
        };
        self.tracker.spawn(watch.in_current_span());
    }

    /// Stops the node, unless the task ended as part of a shutdown.
    pub(crate) fn on_critical_task_ended(&self, name: &str, ended: Result<(), JoinError>) {
        let reason = match ended {
            Ok(()) if self.stopping.is_cancelled() => return,
            // The runtime is shutting down.
            Err(error) if error.is_cancelled() => return,
            Ok(()) => format!("{name} ended unexpectedly, which is a bug"),
            Err(error) => format!("{name} has failed, which is a bug: {error}"),
        };
        tracing::error!("{reason}");
        self.fail(reason);
        // Queues cannot be drained without the task.
        self.halt.cancel();
    }

    /// Stops the node gracefully because of an error.
    pub(crate) fn fail(&self, reason: String) {
        // The first failure is the cause of any later ones.
        let _ = self.failure.set(reason);
        self.stopping.cancel();
    }
}

/// Lets other tasks run. Unlike tokio's function, it does not rely on the scheduler of the thread that polls it, which
/// may be a caller's.
pub(crate) fn yield_now() -> impl Future<Output = ()> + Send {
    let mut has_yielded = false;
    std::future::poll_fn(move |context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
}
