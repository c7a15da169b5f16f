//! Counts a connection's bytes at the socket.
//!
//! Encryption and multiplexing pass on only whole records and frames, and one frame takes half a minute at 16 kbit/s. A
//! stream therefore cannot tell a slow connection from a dead one, but the socket can.
//!
//! libp2p hides each layer inside the next, and does not say which connection a stream belongs to. A meter therefore
//! crosses the layers in a thread-local variable, during one call that passes through all of them. The multiplexer
//! offers it to the socket during a read, and a stream reveals it during a flush.

use crate::handover::Socket;
use futures::io::{AsyncRead, AsyncWrite};
use parking_lot::Mutex;
use std::cell::{Cell, RefCell};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::time::{Instant, Sleep};

/// Acknowledgements of fewer queued bytes are no progress, because the kernel of a frozen peer acknowledges heartbeats.
const MIN_BACKLOG_BYTES: u64 = 1 << 10;

thread_local! {
    /// The meter of the multiplexer that is reading, until its socket has taken it.
    static OFFERED: Cell<Option<ConnectionMeter>> = const { Cell::new(None) };
    /// `Some` during [`ConnectionMeter::of`], and then holds the result.
    static REVEALED: RefCell<Option<Option<ConnectionMeter>>> = const { RefCell::new(None) };
}

/// The byte counts of one connection, including encryption and multiplexing but not TCP/IP headers.
#[derive(Clone, Debug, Default)]
pub struct ConnectionMeter(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    received: AtomicU64,
    sent: AtomicU64,
    has_socket: AtomicBool,
    is_quiet: AtomicBool,
    backlog: Mutex<Backlog>,
}

/// The socket's send queue at the last call of [`ConnectionMeter::progress`].
#[derive(Debug, Default)]
struct Backlog {
    /// The socket's file descriptor, while it is open.
    descriptor: Option<i32>,
    queued: u64,
    acknowledged: u64,
    /// The number of calls that found a backlog advancing.
    advances: u64,
}

impl ConnectionMeter {
    /// Returns the meter of the connection that carries a stream, and starts to flush the stream. There is none for
    /// QUIC, whose streams pass on every packet.
    pub fn of(stream: &mut (impl AsyncWrite + Unpin)) -> Option<ConnectionMeter> {
        REVEALED.set(Some(None));
        // An error recurs at the stream's next use.
        let _ = Pin::new(stream).poll_flush(&mut Context::from_waker(Waker::noop()));
        REVEALED.take().flatten()
    }

    /// The bytes that have been read from the socket.
    pub fn bytes_received(&self) -> u64 {
        self.0.received.load(Ordering::Relaxed)
    }

    /// The bytes that have been written to the socket.
    pub fn bytes_sent(&self) -> u64 {
        self.0.sent.load(Ordering::Relaxed)
    }

    /// A number that has grown since the last call if the connection has carried bytes.
    ///
    /// Received bytes count. On Linux, so does a backlog that the peer's TCP acknowledges. A backlog in a modem delays
    /// this side's own acknowledgements, which can stall the peer's heartbeats for as long as it lasts.
    pub fn progress(&self) -> u64 {
        let mut backlog = self.0.backlog.lock();
        let sent = self.bytes_sent();
        if sent > backlog.acknowledged {
            let queued = backlog.descriptor.and_then(unacknowledged_bytes).unwrap_or(0);
            backlog.observe(sent, queued);
        }
        self.bytes_received() + backlog.advances
    }

    /// Stops the multiplexer's round-trip measurements, which would double the cost of rare heartbeats. It keeps using
    /// its last result.
    pub fn set_quiet(&self) {
        self.0.is_quiet.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_quiet(&self) -> bool {
        self.0.is_quiet.load(Ordering::Relaxed)
    }

    /// Runs a read of the multiplexer, during which a [`MeteredSocket`] below it can take this meter.
    pub(crate) fn offer_during<T>(&self, read: impl FnOnce() -> T) -> T {
        if self.0.has_socket.load(Ordering::Relaxed) {
            return read();
        }
        OFFERED.set(Some(self.clone()));
        let result = read();
        OFFERED.set(None);
        result
    }

    /// Answers a call of [`ConnectionMeter::of`], if there is one.
    pub(crate) fn reveal(&self) {
        REVEALED.with_borrow_mut(|revealed| {
            if let Some(result) = revealed {
                *result = Some(self.clone());
            }
        });
    }
}

impl Backlog {
    fn observe(&mut self, sent: u64, queued: u64) {
        let acknowledged = sent.saturating_sub(queued).max(self.acknowledged);
        self.advances += u64::from(self.queued >= MIN_BACKLOG_BYTES && acknowledged > self.acknowledged);
        (self.queued, self.acknowledged) = (queued, acknowledged);
    }
}

/// The bytes of a TCP socket that are unsent or unacknowledged. See `SIOCOUTQ` in tcp(7).
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "no safe wrapper offers this request")]
fn unacknowledged_bytes(descriptor: i32) -> Option<u64> {
    let mut bytes: libc::c_int = 0;
    // SAFETY: the request writes one `c_int`. The caller holds the lock under which the socket withdraws its
    // descriptor before it closes.
    let result = unsafe { libc::ioctl(descriptor, libc::TIOCOUTQ, &raw mut bytes) };
    u64::try_from(bytes).ok().filter(|_| result == 0)
}

#[cfg(not(target_os = "linux"))]
fn unacknowledged_bytes(_: i32) -> Option<u64> {
    None
}

/// A socket that counts its bytes. Until the multiplexer runs, it fails if the peer is silent for too long, which
/// limits each step of the handshake instead of their sum.
#[derive(Debug)]
pub(crate) struct MeteredSocket<S> {
    socket: S,
    descriptor: Option<i32>,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    Handshake { step_timeout: Duration, deadline: Pin<Box<Sleep>> },
    Running(ConnectionMeter),
}

impl<S> MeteredSocket<S> {
    pub(crate) fn new(socket: S, step_timeout: Duration) -> MeteredSocket<S> {
        let deadline = Box::pin(tokio::time::sleep(step_timeout)); // sleep: the deadline of a handshake step
        MeteredSocket { socket, descriptor: None, phase: Phase::Handshake { step_timeout, deadline } }
    }
}

impl MeteredSocket<Socket> {
    pub(crate) fn tcp(socket: Socket, step_timeout: Duration) -> Self {
        let descriptor = socket.descriptor();
        let mut metered = MeteredSocket::new(socket, step_timeout);
        metered.descriptor = descriptor;
        metered
    }
}

impl<S> Drop for MeteredSocket<S> {
    fn drop(&mut self) {
        if let Phase::Running(meter) = &self.phase {
            meter.0.backlog.lock().descriptor = None;
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for MeteredSocket<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut [u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if matches!(this.phase, Phase::Handshake { .. })
            && let Some(meter) = OFFERED.take()
        {
            meter.0.has_socket.store(true, Ordering::Relaxed);
            meter.0.backlog.lock().descriptor = this.descriptor;
            this.phase = Phase::Running(meter);
        }
        let read = Pin::new(&mut this.socket).poll_read(context, into);
        match (&mut this.phase, &read) {
            (Phase::Running(meter), Poll::Ready(Ok(count))) => {
                meter.0.received.fetch_add(*count as u64, Ordering::Relaxed);
            }
            (Phase::Running(_), _) => {}
            (Phase::Handshake { step_timeout, deadline }, Poll::Ready(_)) => {
                deadline.as_mut().reset(Instant::now() + *step_timeout);
            }
            (Phase::Handshake { step_timeout, deadline }, Poll::Pending) => {
                if deadline.as_mut().poll(context).is_ready() {
                    let reason = format!("the handshake timed out: no response within {step_timeout:?}");
                    return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, reason)));
                }
            }
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for MeteredSocket<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.socket).poll_write(context, bytes);
        if let (Phase::Running(meter), Poll::Ready(Ok(count))) = (&this.phase, &written) {
            meter.0.sent.fetch_add(*count as u64, Ordering::Relaxed);
        }
        written
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_flush(context)
    }

    fn poll_close(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_close(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{AsyncReadExt, FutureExt};
    use tokio::io::AsyncWriteExt;
    use tokio_util::compat::TokioAsyncReadCompatExt;

    const STEP: Duration = Duration::from_secs(5);

    #[tokio::test(start_paused = true)]
    async fn a_handshake_times_out_only_if_one_step_does() {
        let (socket, mut peer) = tokio::io::duplex(16);
        let (mut socket, mut byte) = (MeteredSocket::new(socket.compat(), STEP), [0]);
        for _ in 0..5 {
            tokio::time::advance(STEP * 4 / 5).await;
            assert!(socket.read(&mut byte).now_or_never().is_none());
            peer.write_all(b"x").await.unwrap();
            socket.read_exact(&mut byte).await.unwrap();
        }
        assert_eq!(socket.read(&mut byte).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test(start_paused = true)]
    async fn a_running_socket_counts_its_bytes_and_has_no_deadline() {
        let (socket, mut peer) = tokio::io::duplex(16);
        let (mut socket, meter) = (MeteredSocket::new(socket.compat(), STEP), ConnectionMeter::default());
        assert!(meter.offer_during(|| socket.read(&mut [0]).now_or_never()).is_none());
        assert!(tokio::time::timeout(10 * STEP, socket.read(&mut [0])).await.is_err());
        peer.write_all(b"abc").await.unwrap();
        socket.read_exact(&mut [0; 3]).await.unwrap();
        assert_eq!((meter.bytes_received(), meter.progress()), (3, 3));
    }

    #[test]
    fn only_a_backlog_that_advances_is_progress() {
        let mut backlog = Backlog::default();
        // Two heartbeats, a burst, a stall, and two steps of the burst.
        let steps = [(40, 40, 0), (80, 40, 0), (9_080, 9_000, 0), (9_080, 9_000, 0), (9_080, 7_000, 1), (9_080, 0, 2)];
        for (sent, queued, advances) in steps {
            backlog.observe(sent, queued);
            assert_eq!(backlog.advances, advances, "{sent} {queued}");
        }
    }
}
