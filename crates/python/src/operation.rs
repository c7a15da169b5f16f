//! A future that Python polls.

use crate::failure::Failure;
use crate::runtime::{ProcessBound, runtime};
use crate::waker::Waker;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use std::task::{Context, Poll};

/// A result that becomes a Python object once no lock is held.
type Output = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;
type Work = BoxFuture<'static, Result<Output, Failure>>;

/// Work that makes progress only while Python polls it. An event therefore leaves its queue in the very call that
/// returns it, and cancelling a wait loses nothing.
#[pyclass(frozen, generic, module = "enroute_pubsub._native")]
pub(crate) struct Operation(ProcessBound<Mutex<Option<Work>>>);

impl Operation {
    pub(crate) fn new<T>(work: impl Future<Output = Result<T, Failure>> + Send + 'static) -> Operation
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        let work: Work = Box::pin(async move {
            let value = work.await?;
            Ok(Box::new(move |py: Python<'_>| value.into_py_any(py)) as Output)
        });
        Operation(ProcessBound::new(Mutex::new(Some(work))))
    }

    /// An operation whose result is `None`. PyO3 would convert `()` to an empty tuple.
    pub(crate) fn unit(work: impl Future<Output = Result<(), Failure>> + Send + 'static) -> Operation {
        Operation::new(async move { work.await.map(|()| None::<bool>) })
    }
}

/// Starts work on the library's threads, where it continues even if the returned future is dropped.
pub(crate) fn spawn<T: Send + 'static>(
    work: BoxFuture<'static, T>,
) -> Result<impl Future<Output = Result<T, Failure>> + Send + use<T>, Failure> {
    let task = runtime()?.spawn(work);
    Ok(async move { task.await.map_err(|error| Failure::new("internal", error)) })
}

#[pymethods]
impl Operation {
    /// Returns the result in a tuple, or `None` after arranging for `waker` to be signalled.
    fn poll(&self, py: Python<'_>, waker: &Waker) -> PyResult<Option<(Py<PyAny>,)>> {
        match self.advance(waker)? {
            Some(output) => Ok(Some((output(py)?,))),
            None => Ok(None),
        }
    }

    /// Drops the work now. A traceback could otherwise keep it alive, along with its place in a queue.
    fn cancel(&self) {
        if let Ok(work) = self.0.get() {
            *work.lock() = None;
        }
    }
}

impl Operation {
    fn advance(&self, waker: &Waker) -> Result<Option<Output>, Failure> {
        let _runtime = runtime()?.enter();
        let mut slot = self.0.get()?.lock();
        let work = slot.as_mut().ok_or_else(|| Failure::new("internal", "the operation has already ended"))?;
        let Poll::Ready(result) = work.as_mut().poll(&mut Context::from_waker(&waker.task)) else { return Ok(None) };
        *slot = None;
        result.map(Some)
    }
}
