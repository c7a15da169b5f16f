//! A stream wrapper that coalesces small reads and writes into fewer system calls.

use futures::io::{AsyncRead, AsyncWrite};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// Size of each read and write under heavy traffic.
pub(crate) const BUFFER_SIZE: usize = 64 << 10;
/// A write of this size bypasses the buffer if that is empty, which saves a copy.
const DIRECT_WRITE_THRESHOLD: usize = 32 << 10;
/// Reads and writes below this size indicate light traffic, for which no large buffer is used.
pub(crate) const SMALL_IO_THRESHOLD: usize = 4 << 10;

/// Defers the first flush after a write, unless the buffer is nearly full. The task is woken immediately, and its next
/// flush proceeds unless it has written again.
pub(crate) fn defer_flush(has_new_data: &mut bool, buffered: usize, context: &Context<'_>) -> Poll<()> {
    if std::mem::take(has_new_data) && buffered < BUFFER_SIZE - SMALL_IO_THRESHOLD {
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
pub struct CoalescingStream<S> {
    stream: S,
    /// The write buffer. The bytes from `written` on are still to be sent.
    outgoing: Vec<u8>,
    written: usize,
    /// Whether there has been a write since the last flush.
    has_new_data: bool,
    /// The read buffer. The bytes in `taken..arrived` have not been returned yet.
    incoming: Box<[u8]>,
    taken: usize,
    arrived: usize,
    is_read_heavy: bool,
}

impl<S> CoalescingStream<S> {
    /// Wraps a stream.
    pub fn new(stream: S) -> CoalescingStream<S> {
        CoalescingStream {
            stream,
            outgoing: Vec::new(),
            written: 0,
            has_new_data: false,
            incoming: Box::default(),
            taken: 0,
            arrived: 0,
            is_read_heavy: false,
        }
    }

    #[cfg(all(test, feature = "tls"))]
    pub(crate) fn capacity(&self) -> usize {
        self.outgoing.capacity() + self.incoming.len()
    }

    pub(crate) fn buffered(&self) -> usize {
        self.outgoing.len() - self.written
    }
}

impl<S: AsyncWrite + Unpin> CoalescingStream<S> {
    /// Flushes without deferring.
    pub(crate) fn poll_flush_now(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(context))?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    /// Writes all buffered bytes.
    fn poll_drain(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.buffered() > 0 {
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

impl<S: AsyncWrite + Unpin> AsyncWrite for CoalescingStream<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.buffered() > 0 && this.buffered() + bytes.len() > BUFFER_SIZE {
            ready!(this.poll_drain(context))?;
        }
        if this.buffered() == 0 && bytes.len() >= DIRECT_WRITE_THRESHOLD {
            return Pin::new(&mut this.stream).poll_write(context, bytes);
        }
        if bytes.len() >= SMALL_IO_THRESHOLD {
            this.outgoing.reserve_exact(BUFFER_SIZE.saturating_sub(this.outgoing.len()));
        }
        // Drop the bytes already sent. Otherwise a socket that never accepts everything would make the buffer grow
        // forever.
        this.outgoing.drain(..std::mem::take(&mut this.written));
        this.outgoing.extend_from_slice(bytes);
        this.has_new_data = true;
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let buffered = this.buffered();
        ready!(defer_flush(&mut this.has_new_data, buffered, context));
        this.poll_flush_now(context)
    }

    fn poll_close(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_drain(context))?;
        Pin::new(&mut this.stream).poll_close(context)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CoalescingStream<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &mut [u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.taken == this.arrived {
            if !this.is_read_heavy || bytes.len() >= BUFFER_SIZE {
                let count = ready!(Pin::new(&mut this.stream).poll_read(context, bytes))?;
                this.is_read_heavy = count == bytes.len() && count >= SMALL_IO_THRESHOLD;
                return Poll::Ready(Ok(count));
            }
            if this.incoming.is_empty() {
                this.incoming = vec![0; BUFFER_SIZE].into();
            }
            this.arrived = 0;
            this.taken = 0;
            this.arrived = ready!(Pin::new(&mut this.stream).poll_read(context, &mut this.incoming))?;
            this.is_read_heavy = this.arrived >= SMALL_IO_THRESHOLD;
        }
        let count = bytes.len().min(this.arrived - this.taken);
        bytes[..count].copy_from_slice(&this.incoming[this.taken..this.taken + count]);
        this.taken += count;
        if this.taken == this.arrived && !this.is_read_heavy {
            this.incoming = Box::default();
            this.taken = 0;
            this.arrived = 0;
        }
        Poll::Ready(Ok(count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_socket::{Socket, WakeCounter, pattern};
    use futures::{AsyncReadExt, AsyncWriteExt, FutureExt};
    use std::sync::Arc;

    /// A stream over a socket that accepts `room` bytes.
    fn stream(room: usize) -> CoalescingStream<Socket> {
        let socket = Socket::new(usize::MAX, 0);
        socket.inner().room = room;
        CoalescingStream::new(socket)
    }

    fn write(stream: &mut CoalescingStream<Socket>, bytes: &[u8]) -> Option<usize> {
        stream.write(bytes).now_or_never().map(Result::unwrap)
    }

    fn flush(stream: &mut CoalescingStream<Socket>) -> bool {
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
    fn a_deferred_flush_completes_on_the_next_poll() {
        let mut stream = stream(usize::MAX);
        let woken = Arc::new(WakeCounter::default());
        let waker = Arc::clone(&woken).into();
        assert_eq!(write(&mut stream, b"little"), Some(6));
        assert!(Pin::new(&mut stream).poll_flush(&mut Context::from_waker(&waker)).is_pending());
        assert_eq!(woken.count(), 1, "a deferred writer is woken");
        assert!(flush(&mut stream));
        assert_eq!(stream.stream.inner().outgoing, b"little");
    }

    #[test]
    fn a_blocked_socket_bounds_the_buffer() {
        let mut stream = stream(0);
        let frame = pattern(16_000);
        let taken = (0..100).take_while(|_| write(&mut stream, &frame).is_some()).count();
        assert_eq!(taken, BUFFER_SIZE / frame.len());
        assert!(!flush(&mut stream) && !flush(&mut stream));
        while !flush(&mut stream) {
            stream.stream.inner().room = 1_000;
        }
        assert!(stream.stream.inner().outgoing == frame.repeat(taken));
    }

    #[test]
    fn partial_writes_do_not_grow_the_buffer() {
        let mut stream = stream(0);
        let sent = pattern(1_000_000);
        assert!(write(&mut stream, &sent[..30_000]).is_some());
        for frame in sent[30_000..].chunks(1_000) {
            stream.stream.inner().room = 1_000;
            assert!(!flush(&mut stream) && !flush(&mut stream));
            assert!(write(&mut stream, frame).is_some());
            assert!(stream.outgoing.len() <= BUFFER_SIZE, "{}", stream.outgoing.len());
        }
        stream.stream.inner().room = usize::MAX;
        while !flush(&mut stream) {}
        assert!(stream.stream.inner().outgoing == sent);
    }

    #[test]
    fn small_reads_are_served_from_large_ones() {
        let sent = pattern(300_000);
        let (mut stream, mut read, mut bytes) = (stream(0), Vec::new(), [0; 8 << 10]);
        stream.stream.inner().incoming.extend(&sent);
        stream.stream.inner().is_ended = true;
        while let count @ 1.. = stream.read(&mut bytes).now_or_never().expect("never pending").unwrap() {
            read.extend_from_slice(&bytes[..count]);
        }
        assert!(read == sent);
        let reads = stream.stream.inner().calls;
        assert!(reads < 300_000 / BUFFER_SIZE + 4, "{reads}");
        assert!(stream.incoming.is_empty(), "an idle stream holds no buffer");
    }
}
