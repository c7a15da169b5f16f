//! A stream wrapper that coalesces small reads and writes into fewer system calls.

use futures::io::{AsyncRead, AsyncWrite};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// Size of each read and write under heavy traffic.
pub(crate) const MUCH: usize = 64 << 10;
/// A write of this size bypasses the buffer if that is empty, which saves a copy.
const ENOUGH: usize = 32 << 10;
/// Reads and writes below this size indicate light traffic, for which no large buffer is used.
pub(crate) const LITTLE: usize = 4 << 10;

/// Defers the first flush after a write, unless the buffer is nearly full. The task is woken immediately, and its next
/// flush proceeds unless it has written again.
pub(crate) fn put_off(is_fresh: &mut bool, waiting: usize, context: &Context<'_>) -> Poll<()> {
    if std::mem::take(is_fresh) && waiting < MUCH - LITTLE {
        context.waker().wake_by_ref();
        return Poll::Pending;
    }
    Poll::Ready(())
}

/// Wraps a stream and coalesces its reads and writes.
///
/// A flush after a write is deferred until the task has done its other work. The flush wakes the task immediately and
/// returns `Pending`. It proceeds when it is polled again without another write, or when the buffer is nearly full.
///
/// Reads pass through until one fills the caller's buffer, and then use a 64 KiB buffer. Buffers are freed when they
/// are empty and traffic is light.
#[derive(Debug)]
pub struct Gathering<S> {
    stream: S,
    /// The write buffer. The bytes from `written` on are still to be sent.
    outgoing: Vec<u8>,
    written: usize,
    /// Whether there has been a write since the last flush.
    is_fresh: bool,
    /// The read buffer. The bytes in `taken..arrived` have not been returned yet.
    incoming: Box<[u8]>,
    taken: usize,
    arrived: usize,
    comes_much: bool,
}

impl<S> Gathering<S> {
    /// Wraps a stream.
    pub fn new(stream: S) -> Gathering<S> {
        Gathering {
            stream,
            outgoing: Vec::new(),
            written: 0,
            is_fresh: false,
            incoming: Box::default(),
            taken: 0,
            arrived: 0,
            comes_much: false,
        }
    }

    fn waiting(&self) -> usize {
        self.outgoing.len() - self.written
    }
}

impl<S: AsyncWrite + Unpin> Gathering<S> {
    /// Writes all buffered bytes.
    fn poll_drain(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.waiting() > 0 {
            let rest = &self.outgoing[self.written..];
            match ready!(Pin::new(&mut self.stream).poll_write(context, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.written += count,
            }
        }
        (self.outgoing, self.written) = (Vec::new(), 0);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Gathering<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.waiting() > 0 && this.waiting() + bytes.len() > MUCH {
            ready!(this.poll_drain(context))?;
        }
        if this.waiting() == 0 && bytes.len() >= ENOUGH {
            return Pin::new(&mut this.stream).poll_write(context, bytes);
        }
        if this.outgoing.is_empty() && bytes.len() >= LITTLE {
            this.outgoing.reserve(MUCH);
        }
        // Drop the bytes already sent. Otherwise a socket that never accepts everything would make the buffer grow
        // forever.
        this.outgoing.drain(..std::mem::take(&mut this.written));
        this.outgoing.extend_from_slice(bytes);
        this.is_fresh = true;
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let waiting = this.waiting();
        ready!(put_off(&mut this.is_fresh, waiting, context));
        ready!(this.poll_drain(context))?;
        Pin::new(&mut this.stream).poll_flush(context)
    }

    fn poll_close(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_drain(context))?;
        Pin::new(&mut this.stream).poll_close(context)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Gathering<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &mut [u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.taken == this.arrived {
            if !this.comes_much || bytes.len() >= MUCH {
                let count = ready!(Pin::new(&mut this.stream).poll_read(context, bytes))?;
                this.comes_much = count == bytes.len() && count >= LITTLE;
                return Poll::Ready(Ok(count));
            }
            if this.incoming.is_empty() {
                this.incoming = vec![0; MUCH].into();
            }
            this.arrived = 0;
            this.taken = 0;
            this.arrived = ready!(Pin::new(&mut this.stream).poll_read(context, &mut this.incoming))?;
            this.comes_much = this.arrived >= LITTLE;
        }
        let count = bytes.len().min(this.arrived - this.taken);
        bytes[..count].copy_from_slice(&this.incoming[this.taken..this.taken + count]);
        this.taken += count;
        if this.taken == this.arrived && !this.comes_much {
            (this.incoming, this.taken, this.arrived) = (Box::default(), 0, 0);
        }
        Poll::Ready(Ok(count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_socket::{Socket, Woken, pattern};
    use futures::{AsyncReadExt, AsyncWriteExt, FutureExt};
    use std::sync::Arc;

    /// A stream over a socket that accepts `room` bytes.
    fn stream(room: usize) -> Gathering<Socket> {
        let socket = Socket::new(usize::MAX, 0);
        socket.inner().room = room;
        Gathering::new(socket)
    }

    fn write(stream: &mut Gathering<Socket>, bytes: &[u8]) -> Option<usize> {
        stream.write(bytes).now_or_never().map(Result::unwrap)
    }

    fn flush(stream: &mut Gathering<Socket>) -> bool {
        stream.flush().now_or_never().map(Result::unwrap).is_some()
    }

    #[test]
    fn frames_that_are_flushed_one_by_one_are_written_together() {
        let mut stream = stream(usize::MAX);
        let sent = pattern(150_000);
        for frame in sent.chunks(10_000) {
            assert_eq!(write(&mut stream, frame), Some(frame.len()));
            flush(&mut stream);
        }
        while !flush(&mut stream) {}
        assert!(stream.stream.inner().outgoing == sent);
        assert_eq!(stream.stream.inner().calls, 3, "of 64 KiB at most");
        assert_eq!(stream.outgoing.capacity(), 0);
    }

    #[test]
    fn a_flush_that_is_put_off_comes_with_the_next_poll() {
        let mut stream = stream(usize::MAX);
        let woken = Arc::new(Woken::default());
        let waker = Arc::clone(&woken).into();
        assert_eq!(write(&mut stream, b"little"), Some(6));
        assert!(Pin::new(&mut stream).poll_flush(&mut Context::from_waker(&waker)).is_pending());
        assert_eq!(woken.count(), 1, "a deferred writer is woken");
        assert!(flush(&mut stream));
        assert_eq!(stream.stream.inner().outgoing, b"little");
    }

    #[test]
    fn a_stream_that_takes_nothing_bounds_what_waits() {
        let mut stream = stream(0);
        let frame = pattern(16_000);
        let taken = (0..100).take_while(|_| write(&mut stream, &frame).is_some()).count();
        assert_eq!(taken, MUCH / frame.len());
        assert!(!flush(&mut stream) && !flush(&mut stream));
        while !flush(&mut stream) {
            stream.stream.inner().room = 1_000;
        }
        assert!(stream.stream.inner().outgoing == frame.repeat(taken));
    }

    #[test]
    fn a_stream_that_never_takes_all_makes_nothing_grow() {
        let mut stream = stream(0);
        let sent = pattern(1_000_000);
        assert!(write(&mut stream, &sent[..30_000]).is_some());
        for frame in sent[30_000..].chunks(1_000) {
            stream.stream.inner().room = 1_000;
            assert!(!flush(&mut stream) && !flush(&mut stream));
            assert!(write(&mut stream, frame).is_some());
            assert!(stream.outgoing.len() <= MUCH, "{}", stream.outgoing.len());
        }
        stream.stream.inner().room = usize::MAX;
        while !flush(&mut stream) {}
        assert!(stream.stream.inner().outgoing == sent);
    }

    #[test]
    fn much_is_read_at_once_and_handed_on_as_asked() {
        let sent = pattern(300_000);
        let (mut stream, mut read, mut bytes) = (stream(0), Vec::new(), [0; 8 << 10]);
        stream.stream.inner().incoming.extend(&sent);
        stream.stream.inner().is_ended = true;
        while let count @ 1.. = stream.read(&mut bytes).now_or_never().expect("never pending").unwrap() {
            read.extend_from_slice(&bytes[..count]);
        }
        assert!(read == sent);
        let reads = stream.stream.inner().calls;
        assert!(reads < 300_000 / MUCH + 4, "{reads}");
        assert!(stream.incoming.is_empty(), "an idle stream holds no buffer");
    }
}
