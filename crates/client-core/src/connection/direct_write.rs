//! Lets the application's thread run a connection's writer.
//!
//! The session's task polls the writer, and so does a thread that publishes one event at a time. Such an event is
//! written from the application's thread, because waking the session's thread would be a fifth of its latency.

use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Waker};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// A future that any thread may poll.
#[derive(Default)]
pub(crate) struct DirectWrite(Mutex<Option<Work>>);

struct Work {
    future: Pin<Box<dyn Future<Output = ()> + Send>>,
    /// The waker of the session's task, which continues whenever the future has to wait.
    waker: Waker,
    /// The runtime of that task, for the timers and tasks that the future creates.
    runtime: Handle,
}

/// Drops the future, as soon as no other thread is polling it.
struct CancelGuard<'a>(&'a DirectWrite);

impl Drop for CancelGuard<'_> {
    fn drop(&mut self) {
        *self.0.0.lock() = None;
    }
}

impl DirectWrite {
    /// Runs `work` to completion. Cancelling drops it.
    pub(crate) async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        let (sender, mut result) = oneshot::channel();
        let future = Box::pin(async { drop(sender.send(work.await)) });
        *self.0.lock() = Some(Work { future, waker: Waker::noop().clone(), runtime: Handle::current() });
        let _guard = CancelGuard(self);
        let result = poll_fn(|context| {
            let mut work = self.0.lock();
            if let Some(work) = &mut *work {
                work.waker.clone_from(context.waker());
            }
            poll(&mut work);
            Pin::new(&mut result).poll(context)
        });
        result.await.expect("the work has not panicked")
    }

    /// Polls the future on this thread. Returns false if there is none, or if another thread is polling it.
    pub(crate) fn try_poll(&self) -> bool {
        let Some(mut work) = self.0.try_lock() else { return false };
        let Some(runtime) = work.as_ref().map(|work| work.runtime.clone()) else { return false };
        let _entered = runtime.enter();
        // Otherwise tokio's cooperative budget could defer the work until this thread's runtime runs again, which may
        // be never.
        let polling = tokio::task::unconstrained(async { poll(&mut work) });
        std::pin::pin!(polling).poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }
}

fn poll(work: &mut Option<Work>) {
    if let Some(Work { future, waker, .. }) = work
        && future.as_mut().poll(&mut Context::from_waker(waker)).is_ready()
    {
        *work = None;
    }
}
