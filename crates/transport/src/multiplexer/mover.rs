//! Moves a connection: reads and writes its socket. libp2p's task for the connection can do that, and two others do it sooner.
//!
//! - A task that does nothing else. libp2p's asks all protocols first whenever it is woken.
//! - Whoever writes to one of few streams. In a broker an event passes three tasks: its reader, the core and its writer. For a fourth one in
//!   a row tokio would wake another thread, unless they are in a [bundle](crate::Bundle).

use futures::io::{AsyncRead, AsyncWrite};
use futures::task::AtomicWaker;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use yamux::{Connection, ConnectionError, Stream};

/// See the [module's page](self).
#[derive(Debug)]
pub(super) struct Mover<S> {
    state: Mutex<State<S>>,
    again: Arc<Again>,
    /// libp2p's task.
    owner: AtomicWaker,
}

#[derive(Debug)]
struct State<S> {
    connection: Connection<S>,
    /// Whether the connection has nothing to do until it is woken. Otherwise only its owner moves it.
    is_waiting: bool,
    /// Whether the socket wakes a task of its own, and not the owner.
    has_task: bool,
    /// What somebody else has come across, for the owner.
    found: Option<Result<Stream, ConnectionError>>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Mover<S> {
    pub(super) fn new(connection: Connection<S>) -> Mover<S> {
        let state = Mutex::new(State { connection, is_waiting: false, has_task: false, found: None });
        Mover { state, again: Arc::default(), owner: AtomicWaker::new() }
    }

    /// For the owner: moves the connection until the other side opens a stream.
    pub(super) fn poll_opened(&self, context: &Context<'_>) -> Poll<Result<Stream, ConnectionError>> {
        self.owner.register(context.waker());
        let mut state = self.lock();
        if !state.has_task {
            self.again.task.register(context.waker());
        }
        state.found.take().map_or_else(|| self.poll(&mut state), Poll::Ready)
    }

    /// For the owner: does something else with the connection.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Connection<S>) -> T) -> T {
        let mut state = self.lock();
        state.is_waiting = false;
        change(&mut state.connection)
    }

    /// Writes to a stream, and on to the socket unless somebody else is about to.
    pub(super) fn write_through<T>(&self, write: impl FnOnce() -> T) -> T {
        let Some(mut state) = self.state.try_lock().ok().filter(|state| state.is_waiting) else { return write() };
        let written = self.again.quietly(write);
        self.move_for_owner(&mut state);
        written
    }

    /// For a task that does nothing else.
    pub(super) fn move_by_task(&self, context: &Context<'_>) {
        let mut state = self.lock();
        state.has_task = true;
        self.again.task.register(context.waker());
        self.move_for_owner(&mut state);
    }

    fn move_for_owner(&self, state: &mut State<S>) {
        if state.is_waiting
            && let Poll::Ready(found) = self.poll(state)
        {
            state.found = Some(found);
        }
        if !state.is_waiting {
            self.owner.wake();
        }
    }

    fn poll(&self, state: &mut State<S>) -> Poll<Result<Stream, ConnectionError>> {
        // libp2p asks several times whenever anything happens.
        if state.is_waiting && !self.again.is_wanted.load(Ordering::SeqCst) {
            return Poll::Pending;
        }
        let mut poll = || self.again.poll(|context| state.connection.poll_next_inbound(context));
        let (mut opened, mut is_wanted) = poll();
        if opened.is_pending() && is_wanted {
            (opened, is_wanted) = poll();
        }
        state.is_waiting = opened.is_pending();
        if is_wanted {
            // Once more at once is enough: others want their turn.
            self.again.task.wake();
        }
        opened.map(|opened| opened.unwrap_or(Err(ConnectionError::Closed)))
    }

    fn lock(&self) -> MutexGuard<'_, State<S>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Wakes the task that moves the connection, unless that is being polled just then.
///
/// A stream that puts a flush off, as [`Gathering`](crate::Gathering) and that of TLS do, asks to be polled again at once. That is
/// done at once: a task that wakes itself goes behind all others, and to another thread, which is woken for it.
#[derive(Debug, Default)]
struct Again {
    is_polled: AtomicBool,
    is_wanted: AtomicBool,
    task: AtomicWaker,
}

impl Wake for Again {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // In this order, as against that of `poll`: one of the two sees what the other has done.
        self.is_wanted.store(true, Ordering::SeqCst);
        if !self.is_polled.load(Ordering::SeqCst) {
            self.task.wake();
        }
    }
}

impl Again {
    /// Polls; whether that is to be done again.
    fn poll<T>(self: &Arc<Self>, poll: impl FnOnce(&mut Context<'_>) -> T) -> (T, bool) {
        let polled = self.quietly(|| {
            self.is_wanted.store(false, Ordering::SeqCst);
            poll(&mut Context::from_waker(&Waker::from(Arc::clone(self))))
        });
        (polled, self.is_wanted.load(Ordering::SeqCst))
    }

    /// The task is not woken meanwhile. So the caller has to look whether a poll is wanted.
    fn quietly<T>(&self, work: impl FnOnce() -> T) -> T {
        self.is_polled.store(true, Ordering::SeqCst);
        let result = work();
        self.is_polled.store(false, Ordering::SeqCst);
        result
    }
}
