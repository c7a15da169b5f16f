//! The process's budget of file descriptors, which all listeners share. It is internal to Enroute's crates.
//!
//! Each accepted connection holds a [`Permit`]. The budget leaves a reserve for storage, and gives each [`Kind`] of
//! connection a ceiling, so that a crowd of one kind does not lock out the more important ones.

use enroute_types::Problem;
use parking_lot::Mutex;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;

/// The budget of this process. It is unlimited until a broker sets the limit.
pub static BUDGET: Budget = Budget::new();

/// For this long after a connection was turned away, the broker is degraded and logs no further warning.
const PROBLEM_WINDOW: Duration = Duration::from_secs(60);

/// The kinds of connection, beginning with the first to be turned away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// An MQTT client.
    Mqtt,
    /// An HTTP client, which may be a health check.
    Http,
    /// A client of the native protocol, which may be an operator.
    Client,
    /// A connection to the broker's port, which may be a link.
    Link,
    /// A connection to a replica's own ports.
    Replica,
}

impl Kind {
    /// The number of descriptors in use above which this kind is turned away, if the process may open `files`.
    fn ceiling(self, files: u32) -> u32 {
        // The reserve is for the log, the small files, listeners, DNS lookups and the runtime.
        let all = files.saturating_sub((files / 16).clamp(32, 256)).max(32);
        // The first share for links is for those that this broker dials.
        let (links, step) = ((all / 16).min(256), (all / 64).clamp(1, 64));
        all - match self {
            Kind::Replica => links / 2,
            Kind::Link => links,
            Kind::Client => 2 * links,
            Kind::Http => 2 * links + step,
            Kind::Mqtt => 2 * links + 2 * step,
        }
    }
}

/// Counts the descriptors of accepted connections.
#[derive(Debug)]
pub struct Budget {
    state: Mutex<State>,
    released: Notify,
}

#[derive(Debug)]
struct State {
    files: u32,
    used: u32,
    /// The connections that were refused or had to wait.
    turned_away: u64,
    waiting: u32,
    last_turned_away: Option<Instant>,
    last_warning: Option<Instant>,
}

fn is_recent(time: Option<Instant>) -> bool {
    time.is_some_and(|time| time.elapsed() < PROBLEM_WINDOW)
}

impl Budget {
    const fn new() -> Budget {
        let state =
            State { files: u32::MAX, used: 0, turned_away: 0, waiting: 0, last_turned_away: None, last_warning: None };
        Budget { state: Mutex::new(state), released: Notify::const_new() }
    }

    /// Sets the process's limit of open files.
    pub fn set_limit(&self, files: u32) {
        self.state.lock().files = files;
        self.released.notify_waiters();
    }

    /// The most descriptors that connections of this kind can have.
    pub fn ceiling(&self, kind: Kind) -> u32 {
        kind.ceiling(self.state.lock().files)
    }

    /// Takes descriptors for a connection. Returns `None` if the connection has to be refused.
    pub fn try_take(&'static self, kind: Kind, count: u32) -> Option<Permit> {
        let permit = self.take_if_free(kind, count);
        if permit.is_none() {
            self.turn_away(kind);
        }
        permit
    }

    /// Whether a connection that has its permit may stay, now that it has turned out to be of this kind.
    pub fn admits(&'static self, kind: Kind) -> bool {
        self.try_take(kind, 0).is_some()
    }

    /// Waits until there are descriptors for a connection. Meanwhile, further ones wait in the listen backlog.
    pub async fn take(&'static self, kind: Kind, count: u32) -> Permit {
        let mut waiter = None;
        loop {
            let released = self.released.notified();
            if let Some(permit) = self.take_if_free(kind, count) {
                return permit;
            }
            waiter.get_or_insert_with(|| Waiter::new(self, kind));
            released.await;
        }
    }

    fn take_if_free(&'static self, kind: Kind, count: u32) -> Option<Permit> {
        let mut state = self.state.lock();
        (state.used + count <= kind.ceiling(state.files)).then(|| {
            state.used += count;
            Permit { budget: self, count }
        })
    }

    fn turn_away(&self, kind: Kind) {
        let mut state = self.state.lock();
        (state.turned_away, state.last_turned_away) = (state.turned_away + 1, Some(Instant::now()));
        if !is_recent(state.last_warning) {
            state.last_warning = state.last_turned_away;
            let State { files, used, .. } = *state;
            drop(state);
            tracing::warn!(files, used, ?kind, "new connections wait or are refused: raise the limit of open files");
        }
    }

    /// The number of connections that were refused or had to wait. Those behind them in a listen backlog are unknown.
    pub fn turned_away(&self) -> u64 {
        self.state.lock().turned_away
    }

    /// The problem to report while connections are turned away.
    pub fn problem(&self) -> Option<Problem> {
        let State { files, used, waiting, last_turned_away, .. } = *self.state.lock();
        (waiting > 0 || is_recent(last_turned_away)).then(|| {
            Problem::new(
                "open_file_limit",
                format!(
                    "connections had to wait or were refused, because the process may open only {files} files; \
                     connections now hold {used}"
                ),
                "raise the limit of open files (`LimitNOFILE=` with systemd) and restart the broker, or move clients to \
                 other brokers",
            )
        })
    }
}

/// A connection that waits for descriptors.
struct Waiter(&'static Budget);

impl Waiter {
    fn new(budget: &'static Budget, kind: Kind) -> Waiter {
        budget.turn_away(kind);
        budget.state.lock().waiting += 1;
        Waiter(budget)
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.0.state.lock().waiting -= 1;
    }
}

/// The descriptors of one connection. Dropping it returns them to the budget.
#[derive(Debug)]
pub struct Permit {
    budget: &'static Budget,
    count: u32,
}

impl Permit {
    /// Returns all but `count` descriptors to the budget.
    pub fn keep(&mut self, count: u32) {
        if count < self.count {
            self.budget.state.lock().used -= self.count - count;
            self.count = count;
            self.budget.released.notify_waiters();
        }
    }

    /// Ties the permit to the lifetime of a stream.
    pub fn attach<S>(self, stream: S) -> Counted<S> {
        Counted { stream, _permit: self }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.keep(0);
    }
}

/// A stream that holds a [`Permit`].
#[derive(Debug)]
pub struct Counted<S> {
    stream: S,
    _permit: Permit,
}

impl<S: AsyncRead + Unpin> AsyncRead for Counted<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Counted<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn each_kind_leaves_room_for_the_next_and_for_storage() {
        for files in [0, 64, 256, 1_024, 20_000, u32::MAX] {
            let ceilings =
                [Kind::Mqtt, Kind::Http, Kind::Client, Kind::Link, Kind::Replica].map(|it| it.ceiling(files));
            assert!(ceilings[0] > 0 && ceilings.is_sorted_by(|a, b| a < b), "{files}: {ceilings:?}");
            assert!(files < 64 || ceilings[4] + 32 < files, "{files}: {ceilings:?}");
        }
        assert_eq!([Kind::Mqtt, Kind::Http, Kind::Client].map(|kind| kind.ceiling(1_024)), [810, 825, 840]);
    }

    #[test]
    fn a_connection_beyond_the_ceiling_waits_for_a_release() {
        static BUDGET: Budget = Budget::new();
        BUDGET.set_limit(1_024);
        let mut crowd = BUDGET.try_take(Kind::Mqtt, 810).unwrap();
        assert_eq!((BUDGET.admits(Kind::Mqtt), BUDGET.problem()), (true, None));
        let mut late = Box::pin(BUDGET.take(Kind::Mqtt, 2));
        assert!((&mut late).now_or_never().is_none());
        let operator = BUDGET.try_take(Kind::Client, 1);
        assert!(operator.is_some() && !BUDGET.admits(Kind::Mqtt));
        crowd.keep(808);
        assert!((&mut late).now_or_never().is_none());
        drop(operator);
        assert!(late.now_or_never().is_some());
        assert_eq!((BUDGET.turned_away(), BUDGET.problem().is_some()), (2, true));
    }
}
