//! Drives a connection, which means reading and writing its socket. libp2p's connection task, the *owner*, can do that,
//! but two other callers do it with less latency:
//!
//! - A dedicated task. libp2p's task polls every protocol first whenever it is woken.
//! - The writer of a stream, if the connection has few streams. In a broker, an event passes through three tasks: the
//!   reader, the core and the writer. For a fourth task in a row, tokio would wake another thread.
//!
//! See docs/design/core-and-node.md#few-wake-ups for the measured gain.

use futures::io::{AsyncRead, AsyncWrite};
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use yamux::{Connection, ConnectionError, Stream};

/// A yamux connection that its owner, a dedicated task and stream writers can all drive.
#[derive(Debug)]
pub(super) struct ConnectionDriver<S> {
    state: Mutex<State<S>>,
    waker: Arc<RepollWaker>,
    /// libp2p's connection task.
    owner: AtomicWaker,
}

#[derive(Debug)]
struct State<S> {
    connection: Connection<S>,
    /// Whether the connection has nothing to do until it is woken. Otherwise only the owner may drive it.
    is_idle: bool,
    /// Whether the socket wakes a dedicated task instead of the owner.
    has_task: bool,
    /// An inbound stream or error that another caller found, kept for the owner.
    found: Option<Result<Stream, ConnectionError>>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> ConnectionDriver<S> {
    pub(super) fn new(connection: Connection<S>) -> ConnectionDriver<S> {
        let state = Mutex::new(State { connection, is_idle: false, has_task: false, found: None });
        ConnectionDriver { state, waker: Arc::default(), owner: AtomicWaker::new() }
    }

    /// Called by the owner. Drives the connection until the peer opens a stream.
    pub(super) fn poll_opened(&self, context: &Context<'_>) -> Poll<Result<Stream, ConnectionError>> {
        self.owner.register(context.waker());
        let mut state = self.state.lock();
        if !state.has_task {
            self.waker.task.register(context.waker());
        }
        state.found.take().map_or_else(|| self.poll(&mut state), Poll::Ready)
    }

    /// Called by the owner for any other operation on the connection.
    pub(super) fn with_connection<T>(&self, with_connection: impl FnOnce(&mut Connection<S>) -> T) -> T {
        let mut state = self.state.lock();
        state.is_idle = false;
        with_connection(&mut state.connection)
    }

    /// Writes to a stream and then to the socket, unless another caller is about to drive the connection.
    pub(super) fn write_through<T>(&self, write: impl FnOnce() -> T) -> T {
        let Some(mut state) = self.state.try_lock().filter(|state| state.is_idle) else { return write() };
        let written = self.waker.without_waking(write);
        self.drive_for_owner(&mut state);
        written
    }

    /// Called by the dedicated task.
    pub(super) fn drive_from_task(&self, context: &Context<'_>) {
        let mut state = self.state.lock();
        state.has_task = true;
        self.waker.task.register(context.waker());
        self.drive_for_owner(&mut state);
    }

    fn drive_for_owner(&self, state: &mut State<S>) {
        if state.is_idle
            && let Poll::Ready(found) = self.poll(state)
        {
            state.found = Some(found);
        }
        if !state.is_idle {
            self.owner.wake();
        }
    }

    fn poll(&self, state: &mut State<S>) -> Poll<Result<Stream, ConnectionError>> {
        // libp2p polls several times per wake-up, so skip the polls that cannot make progress.
        if state.is_idle && !self.waker.is_woken.load(Ordering::SeqCst) {
            return Poll::Pending;
        }
        let mut poll = || self.waker.poll(|context| state.connection.poll_next_inbound(context));
        let (mut opened, mut is_woken) = poll();
        if opened.is_pending() && is_woken {
            (opened, is_woken) = poll();
        }
        state.is_idle = opened.is_pending();
        if is_woken {
            // Repeat only once in place, so that other tasks are not starved.
            self.waker.task.wake();
        }
        opened.map(|opened| opened.unwrap_or(Err(ConnectionError::Closed)))
    }
}

/// Wakes the task that drives the connection, except during a poll, when it only records the request.
///
/// A stream that defers a flush, such as [`CoalescingStream`](crate::CoalescingStream) or the TLS stream, wakes its own
/// task. The driver polls again in place instead, because tokio queues a task that wakes itself behind all others and
/// wakes another thread for it.
#[derive(Debug, Default)]
struct RepollWaker {
    is_polled: AtomicBool,
    is_woken: AtomicBool,
    task: AtomicWaker,
}

impl Wake for RepollWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // `poll` accesses the flags in the opposite order, so at least one side sees the other's store.
        self.is_woken.store(true, Ordering::SeqCst);
        if !self.is_polled.load(Ordering::SeqCst) {
            self.task.wake();
        }
    }
}

impl RepollWaker {
    /// Polls, and also returns whether another poll was requested meanwhile.
    fn poll<T>(self: &Arc<Self>, poll: impl FnOnce(&mut Context<'_>) -> T) -> (T, bool) {
        let polled = self.without_waking(|| {
            self.is_woken.store(false, Ordering::SeqCst);
            poll(&mut Context::from_waker(&Waker::from(Arc::clone(self))))
        });
        (polled, self.is_woken.load(Ordering::SeqCst))
    }

    /// Runs `work` with wake-ups suppressed. The caller must check `is_woken` afterwards.
    fn without_waking<T>(&self, work: impl FnOnce() -> T) -> T {
        self.is_polled.store(true, Ordering::SeqCst);
        let result = work();
        self.is_polled.store(false, Ordering::SeqCst);
        result
    }
}
