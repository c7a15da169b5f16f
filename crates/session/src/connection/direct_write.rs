//! The sending direction of a connection. The session's task polls it, and so does whoever publishes one event at a time.
//!
//! Such an event leaves from the application's thread. To wake the session's thread would be a fifth of its whole way.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Waker};
use tokio::sync::oneshot;

/// See the [module's page](self).
#[derive(Default)]
pub(crate) struct DirectWrite(Mutex<Option<Work>>);

struct Work {
    future: Pin<Box<dyn Future<Output = ()> + Send>>,
    /// Of the session's task, which goes on with whatever has to wait.
    waker: Waker,
}

/// Ends the work, as soon as no other thread polls it.
struct CancelGuard<'a>(&'a DirectWrite);

impl Drop for CancelGuard<'_> {
    fn drop(&mut self) {
        *self.0.lock() = None;
    }
}

impl DirectWrite {
    /// Runs the work to its end. Cancelling the wait drops it.
    pub(crate) async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        let (sender, mut result) = oneshot::channel();
        let future = Box::pin(async { drop(sender.send(work.await)) });
        *self.lock() = Some(Work { future, waker: Waker::noop().clone() });
        let _guard = CancelGuard(self);
        let result = poll_fn(|context| {
            let mut work = self.lock();
            work.iter_mut().for_each(|work| work.waker.clone_from(context.waker()));
            poll(&mut work);
            Pin::new(&mut result).poll(context)
        });
        result.await.expect("the work has not panicked")
    }

    /// Polls the work on this thread, unless there is none or another thread does. Says whether it has.
    pub(crate) fn try_poll(&self) -> bool {
        let Some(mut work) = self.0.try_lock().ok().filter(|work| work.is_some()) else { return false };
        // Else tokio may put the work off until this thread's runtime goes on, which may be never.
        let polling = tokio::task::unconstrained(async { poll(&mut work) });
        std::pin::pin!(polling).poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    fn lock(&self) -> MutexGuard<'_, Option<Work>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn poll(work: &mut Option<Work>) {
    if let Some(Work { future, waker }) = work
        && future.as_mut().poll(&mut Context::from_waker(waker)).is_ready()
    {
        *work = None;
    }
}
