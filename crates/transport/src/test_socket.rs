//! An in-memory socket for tests, with short reads and writes of random sizes.

#![cfg_attr(not(feature = "tls"), allow(dead_code))]

use enroute_testkit::Random;
use futures::io::{AsyncRead, AsyncWrite};
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake};

/// The buffers and settings of a [`Socket`].
#[derive(Default)]
pub(super) struct Inner {
    pub(super) incoming: VecDeque<u8>,
    pub(super) outgoing: Vec<u8>,
    /// Number of bytes that the socket still accepts, and the maximum size of one read or write.
    pub(super) room: usize,
    pub(super) piece: usize,
    /// Whether reads return EOF once `incoming` is empty.
    pub(super) is_ended: bool,
    pub(super) is_closed: bool,
    /// Whether the socket has returned `Pending`, in which case a real one would wake the caller.
    pub(super) awaited: bool,
    /// Number of read and write calls so far.
    pub(super) calls: usize,
    seed: u64,
}

impl Inner {
    /// A random size up to `most`, or `None` for a spurious `Pending`.
    fn some(&mut self, most: usize) -> Option<usize> {
        self.calls += 1;
        self.seed = Random(self.seed).next_u64();
        if self.piece == usize::MAX {
            return Some(most);
        }
        (!self.seed.is_multiple_of(5)).then(|| (1 + (self.seed >> 32) as usize % self.piece).min(most))
    }
}

#[derive(Clone, Default)]
pub(super) struct Socket(Arc<Mutex<Inner>>);

impl Socket {
    pub(super) fn new(piece: usize, random: u64) -> Socket {
        Socket(Arc::new(Mutex::new(Inner { room: usize::MAX, piece, seed: random, ..Inner::default() })))
    }

    pub(super) fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &mut [u8]) -> Poll<io::Result<usize>> {
        let mut inner = self.inner();
        let here = inner.incoming.len();
        if here == 0 && inner.is_ended {
            return Poll::Ready(Ok(0));
        }
        match inner.some(here.min(bytes.len())) {
            Some(count) if count > 0 => {
                for (byte, place) in inner.incoming.drain(..count).zip(bytes) {
                    *place = byte;
                }
                Poll::Ready(Ok(count))
            }
            Some(_) | None => {
                inner.awaited = true;
                Poll::Pending
            }
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut inner = self.inner();
        assert!(!inner.is_closed && !bytes.is_empty());
        let room = inner.room;
        match inner.some(room.min(bytes.len())) {
            Some(count) if count > 0 => {
                inner.outgoing.extend_from_slice(&bytes[..count]);
                inner.room -= count;
                Poll::Ready(Ok(count))
            }
            Some(_) | None => {
                inner.awaited = true;
                Poll::Pending
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner().is_closed = true;
        Poll::Ready(Ok(()))
    }
}

/// A waker that counts its wake-ups.
#[derive(Default)]
pub(super) struct WakeCounter(AtomicUsize);

impl WakeCounter {
    pub(super) fn count(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

impl Wake for WakeCounter {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// Test data that differs by position.
pub(super) fn pattern(length: usize) -> Vec<u8> {
    (0..length).map(|index| (index / 7 + index % 251) as u8).collect()
}
