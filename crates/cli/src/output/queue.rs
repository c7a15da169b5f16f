//! A bounded byte queue in front of a stream whose reader may be slow or gone. Producers append without blocking, and
//! the stream's writer thread takes all queued bytes at once.

use parking_lot::{Condvar, Mutex};
use std::io;
use std::time::Duration;
use tokio::sync::Notify;

pub(super) struct Queue {
    state: Mutex<State>,
    /// Wakes threads after any change.
    changed: Condvar,
    /// Wakes tasks after bytes were taken or written.
    emptied: Notify,
    /// A soft limit: a write is accepted whole while fewer bytes than this are queued.
    capacity: usize,
}

#[derive(Default)]
struct State {
    waiting: Vec<u8>,
    /// The writer thread has taken bytes and not finished writing them.
    writing: bool,
    /// The error that stopped the writer thread.
    failed: Option<io::Error>,
}

impl Queue {
    pub(super) fn new(capacity: usize) -> Queue {
        Queue { state: Mutex::default(), changed: Condvar::new(), emptied: Notify::new(), capacity }
    }

    /// Appends the bytes unless the queue is full, and returns whether it did.
    pub(super) fn put(&self, bytes: &[u8]) -> bool {
        let mut state = self.state.lock();
        let has_space = self.has_space(&state);
        if has_space {
            state.waiting.extend_from_slice(bytes);
            drop(state);
            self.changed.notify_all();
        }
        has_space
    }

    /// Blocks until the queue has space. Returns `false` on timeout.
    pub(super) fn wait_for_space(&self, timeout: Duration) -> bool {
        self.wait(timeout, |state| self.has_space(state))
    }

    /// Blocks until everything is written or the timeout expires.
    pub(super) fn wait_until_written(&self, timeout: Duration) {
        self.wait(timeout, State::is_written);
    }

    /// Waits until the queue has space. Cancel safe. Fails if the writer thread has failed.
    pub(super) async fn space(&self) -> io::Result<()> {
        self.wait_as_task(|state| self.has_space(state)).await
    }

    /// Waits until everything is written. Fails if the writer thread has failed.
    pub(super) async fn written(&self) -> io::Result<()> {
        self.wait_as_task(State::is_written).await
    }

    /// Blocks until bytes are queued, and takes them all. Called by the writer thread.
    pub(super) fn take(&self) -> Vec<u8> {
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, |state| state.waiting.is_empty());
        let taken = std::mem::take(&mut state.waiting);
        state.writing = true;
        drop(state);
        self.notify_all();
        taken
    }

    /// Reports the result of writing the bytes from [`Queue::take`].
    pub(super) fn done(&self, failure: Option<io::Error>) {
        let mut state = self.state.lock();
        state.writing = false;
        state.failed = failure;
        drop(state);
        self.notify_all();
    }

    fn has_space(&self, state: &State) -> bool {
        state.waiting.len() < self.capacity
    }

    fn wait(&self, timeout: Duration, until: impl Fn(&State) -> bool) -> bool {
        !self.changed.wait_while_for(&mut self.state.lock(), |state| !until(state), timeout).timed_out()
    }

    async fn wait_as_task(&self, until: impl Fn(&State) -> bool) -> io::Result<()> {
        loop {
            // Register before checking, so that no notification is missed.
            let emptied = self.emptied.notified();
            {
                let state = self.state.lock();
                if let Some(error) = &state.failed {
                    return Err(io::Error::new(error.kind(), error.to_string()));
                }
                if until(&state) {
                    return Ok(());
                }
            }
            emptied.await;
        }
    }

    fn notify_all(&self) {
        self.changed.notify_all();
        self.emptied.notify_waiters();
    }
}

impl State {
    fn is_written(&self) -> bool {
        self.waiting.is_empty() && !self.writing
    }
}
