//! The queue that carries events, notices and gaps from a session's task to the application.
//!
//! A [`Mailbox`] does the waiting, waking and closing. Its owner decides what goes in, and keeps its own state, such as
//! credit or deduplication, under the same lock. Sending and receiving therefore take one lock each, and allocate only
//! when the queue grows.
//!
//! An item leaves the queue only in the poll that returns it, so every way of receiving is cancel safe.

use crate::ClientError;
use futures::stream::{BoxStream, StreamExt, unfold};
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Poll, Waker};
use tokio::sync::Notify;

/// A queue of `T` with the owner's state `S`. A sole reader uses [`Contents::poll_recv`], and competing readers use
/// [`Mailbox::recv`].
#[derive(Debug)]
pub(crate) struct Mailbox<T, S = ()> {
    contents: Mutex<Contents<T, S>>,
    /// Wakes the readers in [`Mailbox::recv`].
    filled: Notify,
}

/// The locked part of a mailbox.
#[derive(Debug)]
pub(crate) struct Contents<T, S> {
    pub(crate) items: VecDeque<T>,
    pub(crate) state: S,
    closed: Option<ClientError>,
    reader: Option<Waker>,
    wakeup: Wakeup,
}

/// The number of competing readers to wake for new items.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Wakeup {
    /// No reader has ever waited in [`Mailbox::recv`].
    None,
    /// The woken reader wakes the next one if items remain, which avoids a thundering herd.
    One,
    /// A stream stays registered while it is not polled, and would swallow a single wake-up.
    All,
}

impl<T, S: Default> Default for Mailbox<T, S> {
    fn default() -> Self {
        let (items, state) = Default::default();
        let contents = Contents { items, state, closed: None, reader: None, wakeup: Wakeup::None };
        Mailbox { contents: Mutex::new(contents), filled: Notify::new() }
    }
}

impl<T, S> Mailbox<T, S> {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Contents<T, S>> {
        self.contents.lock()
    }

    /// Releases the lock, and then wakes the readers.
    pub(crate) fn wake(&self, mut contents: MutexGuard<'_, Contents<T, S>>) {
        let (reader, wakeup) = (contents.take_reader(), contents.wakeup);
        drop(contents);
        if let Some(reader) = reader {
            reader.wake();
        }
        match wakeup {
            Wakeup::None => {}
            Wakeup::One => self.filled.notify_one(),
            Wakeup::All => self.filled.notify_waiters(),
        }
    }

    /// Announces that no more items will come. Queued items can still be read, and the first reason is kept.
    pub(crate) fn close(&self, reason: &ClientError) {
        let mut contents = self.lock();
        contents.closed.get_or_insert_with(|| reason.clone());
        contents.wakeup = Wakeup::All;
        self.wake(contents);
    }

    pub(crate) fn close_reason(&self) -> Option<ClientError> {
        self.lock().closed.clone()
    }

    /// Waits for the next item. Returns `None` when the mailbox is closed and empty.
    pub(crate) async fn recv(&self) -> Option<T> {
        self.recv_with(|_| {}).await
    }

    /// Like [`Mailbox::recv`], and calls `after` before it releases the lock under which it took the item.
    pub(crate) async fn recv_with(&self, after: impl Fn(&mut Contents<T, S>)) -> Option<T> {
        loop {
            // Register before checking, so that no notification is missed.
            let filled = self.filled.notified();
            {
                let mut contents = self.lock();
                if let Poll::Ready(item) = contents.pop() {
                    if contents.wakeup == Wakeup::One && !contents.items.is_empty() {
                        self.filled.notify_one();
                    }
                    after(&mut contents);
                    return item;
                }
                contents.wakeup = contents.wakeup.max(Wakeup::One);
            }
            filled.await;
        }
    }

    /// Must be called before [`Mailbox::recv`] is wrapped in a stream. See [`Wakeup::All`].
    pub(crate) fn allow_streams(&self) {
        let mut contents = self.lock();
        contents.wakeup = Wakeup::All;
        // A reader that was woken alone no longer wakes the next one.
        self.wake(contents);
    }
}

impl<T: Send + 'static, S: Send + 'static> Mailbox<T, S> {
    pub(crate) fn into_stream(self: Arc<Self>) -> BoxStream<'static, T> {
        self.allow_streams();
        unfold(self, |mailbox| async move { Some((mailbox.recv().await?, mailbox)) }).fuse().boxed()
    }
}

impl<T, S> Contents<T, S> {
    /// Polls for the next item as the sole reader. Returns `None` when the mailbox is closed and empty.
    pub(crate) fn poll_recv(&mut self, waker: Option<&Waker>) -> Poll<Option<T>> {
        let item = self.pop();
        if let Some(waker) = waker.filter(|_| item.is_pending()) {
            self.reader = Some(waker.clone());
        }
        item
    }

    /// Takes the sole reader's waker, for an owner that has to release further locks before it wakes the reader.
    pub(crate) fn take_reader(&mut self) -> Option<Waker> {
        self.reader.take()
    }

    fn pop(&mut self) -> Poll<Option<T>> {
        match self.items.pop_front() {
            None if self.closed.is_none() => Poll::Pending,
            item => Poll::Ready(item),
        }
    }
}
