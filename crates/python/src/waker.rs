//! Wakes a Python thread or an asyncio event loop without taking the GIL.

use crate::runtime::ProcessBound;
use parking_lot::Mutex;
use pyo3::prelude::*;
use std::io::{Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::{self, Arc, Condvar, PoisonError};
use std::task::{self, Context, Poll, Wake};
use std::time::Duration;

/// The target of an operation's wake-ups. They can be spurious.
#[pyclass(frozen, module = "enroute_pubsub._native")]
pub(crate) struct Waker {
    pub(crate) task: task::Waker,
    flag: Arc<Flag>,
}

/// parking_lot lists its waiting threads in a global table, which a forked child would inherit without the threads.
#[derive(Default)]
struct Flag {
    is_set: sync::Mutex<bool>,
    changed: Condvar,
}

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        *self.is_set.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.changed.notify_one();
    }
}

#[pymethods]
impl Waker {
    /// Creates a waker for a thread that blocks in `wait`.
    #[new]
    fn new() -> Waker {
        let flag = Arc::<Flag>::default();
        Waker { task: flag.clone().into(), flag }
    }

    /// Releases the GIL until the next wake-up, for at most this many seconds.
    fn wait(&self, py: Python<'_>, seconds: f64) {
        py.detach(|| {
            let is_set = self.flag.is_set.lock().unwrap_or_else(PoisonError::into_inner);
            let limit = Duration::try_from_secs_f64(seconds).unwrap_or_default();
            let waited = self.flag.changed.wait_timeout_while(is_set, limit, |is_set| !*is_set);
            *waited.unwrap_or_else(PoisonError::into_inner).0 = false;
        });
    }
}

/// A file descriptor that becomes readable when one of an event loop's wakers is signalled.
#[pyclass(frozen, module = "enroute_pubsub._native")]
pub(crate) struct LoopSignal(ProcessBound<Arc<Channel>>);

struct Channel {
    reader: UnixStream,
    writer: UnixStream,
    woken: Mutex<Vec<usize>>,
}

struct LoopWaker {
    channel: Arc<Channel>,
    token: usize,
}

impl Wake for LoopWaker {
    fn wake(self: Arc<Self>) {
        let mut woken = self.channel.woken.lock();
        woken.push(self.token);
        let is_first = woken.len() == 1;
        drop(woken);
        if is_first {
            // The write fails only if the socket is full, and then it is readable already.
            let _ = (&self.channel.writer).write(&[0]);
        }
    }
}

#[pymethods]
impl LoopSignal {
    #[new]
    fn new() -> PyResult<LoopSignal> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        Ok(LoopSignal(ProcessBound::new(Arc::new(Channel { reader, writer, woken: Mutex::default() }))))
    }

    fn fileno(&self) -> PyResult<RawFd> {
        Ok(self.0.get()?.reader.as_raw_fd())
    }

    /// Creates a waker that reports `token` through `take`.
    fn waker(&self, token: usize) -> PyResult<Waker> {
        Ok(Waker { task: Arc::new(LoopWaker { channel: self.0.get()?.clone(), token }).into(), flag: Arc::default() })
    }

    /// Returns the tokens of the wakers that were signalled since the last call.
    fn take(&self) -> PyResult<Vec<usize>> {
        // A forked child shares the socket, and must not consume its parent's signals.
        let channel = self.0.get()?;
        // Reading comes first, so that a token which is added meanwhile leaves the socket readable.
        let _ = (&channel.reader).read(&mut [0; 64]);
        Ok(std::mem::take(&mut *channel.woken.lock()))
    }
}

/// Lets several threads or tasks wait for a source that remembers only one waker.
#[derive(Default)]
pub(crate) struct Waiters(Arc<WakerList>);

#[derive(Default)]
struct WakerList(Mutex<Vec<task::Waker>>);

impl Wake for WakerList {
    fn wake(self: Arc<Self>) {
        let wakers = std::mem::take(&mut *self.0.lock());
        for waker in wakers {
            waker.wake();
        }
    }
}

impl Waiters {
    /// Polls the source, so that its next wake-up reaches all waiters, including this one.
    pub(crate) fn poll<T>(&self, context: &Context<'_>, source: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
        let mut wakers = self.0.0.lock();
        // Python reuses its wakers, so the list is no longer than the largest number of simultaneous waits.
        if !wakers.iter().any(|waker| waker.data() == context.waker().data()) {
            wakers.push(context.waker().clone());
        }
        drop(wakers);
        source(&mut Context::from_waker(&self.waker()))
    }

    /// Returns a waker that wakes all waiters.
    pub(crate) fn waker(&self) -> task::Waker {
        self.0.clone().into()
    }
}
