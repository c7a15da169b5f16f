//! Timeouts that measure silence, so that a large message on a slow link can take as long as it needs.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until};

/// The rate of the slowest link that is assumed where buffers hide the progress of an upload: 16 kbit/s.
const MIN_BYTES_PER_SECOND: f64 = 2000.0;

/// The time for which a server may be silent because it is still receiving a message.
pub(crate) fn upload_time(bytes: usize) -> Duration {
    Duration::from_secs_f64(bytes as f64 / MIN_BYTES_PER_SECOND)
}

/// Tracks when a connection was last active. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct Activity(Arc<Mutex<Times>>);

#[derive(Default)]
struct Times {
    progress: Option<Instant>,
    upload_end: Option<Instant>,
}

impl Activity {
    fn times(&self) -> MutexGuard<'_, Times> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn record(&self) {
        self.times().progress = Some(Instant::now());
    }

    /// Sets the time until which an upload explains silence.
    pub(crate) fn set_upload_end(&self, end: Option<Instant>) {
        self.times().upload_end = end;
    }

    /// Returns when the connection has been silent for `limit`, counted from this call at the earliest.
    pub(crate) async fn silence(&self, limit: Duration) {
        let mut deadline = Instant::now() + limit;
        loop {
            sleep_until(deadline).await;
            let (times, now) = (self.times(), Instant::now());
            match times.progress.max(times.upload_end) {
                // An upload may end early, so its end is checked again.
                Some(active) if active + limit > now => deadline = active.min(now) + limit,
                _ => return,
            }
        }
    }

    /// Returns `None` if the connection is silent for `limit` before the future is ready.
    pub(crate) async fn unless_silent<T>(&self, limit: Duration, future: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            output = future => Some(output),
            () = self.silence(limit) => None,
        }
    }
}

/// A socket that records its activity.
pub(crate) struct Watched {
    socket: TcpStream,
    pub(crate) activity: Activity,
    is_blocked: bool,
}

impl Watched {
    pub(crate) fn new(socket: TcpStream, activity: Activity) -> Watched {
        // Otherwise the kernel accepts a whole message at once, and hides its progress. The socket works without this.
        #[cfg(target_os = "linux")]
        let _ = socket2::SockRef::from(&socket).set_tcp_notsent_lowat(16 * 1024);
        Watched { socket, activity, is_blocked: false }
    }
}

impl AsyncRead for Watched {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.socket).poll_read(cx, buffer);
        if poll.is_ready() {
            self.activity.record();
        }
        poll
    }
}

impl AsyncWrite for Watched {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.socket).poll_write(cx, bytes);
        // Only a write that had to wait shows that the peer is reading.
        if std::mem::replace(&mut self.is_blocked, poll.is_pending()) && poll.is_ready() {
            self.activity.record();
        }
        poll
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
