//! Reads whole bodies, and keeps them within a share of `memory_limit`.
//!
//! A request without room is refused, and its exporter retries. Requests that waited with a part of their bodies could
//! block each other.

use super::too_large;
use crate::app::App;
use crate::http::publish::{discard, unreadable};
use crate::problem::Problem;
use axum::body::{Body, Bytes};
use axum::http::StatusCode;
use http_body_util::BodyExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::timeout;

/// All requests together may take the limit divided by this.
const SHARE_DIVISOR: u64 = 16;
/// A sender that has vanished must not keep its room. Exporters give up long before this.
const READ_TIMEOUT: Duration = Duration::from_secs(120);

/// The bytes that all requests hold. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Buffers(Arc<AtomicUsize>);

/// The bytes that one request holds. Dropping it returns them.
pub(super) struct Reservation {
    all: Buffers,
    bytes: usize,
    max_bytes: usize,
    share: usize,
}

impl Buffers {
    pub(super) async fn read(self, mut body: Body, app: &App) -> Result<(Bytes, Reservation), Problem> {
        let share = app.memory().limit().and_then(|limit| usize::try_from(limit / SHARE_DIVISOR).ok());
        let (share, max_bytes) = (share.unwrap_or(usize::MAX), app.quotas().max_unpacked_bytes());
        let reservation = Reservation { all: self, bytes: 0, max_bytes, share };
        let stopping = app.stopping();
        let read = tokio::select! {
            read = timeout(READ_TIMEOUT, reservation.fill(&mut body)) => read,
            () = stopping.cancelled() => return Err(Problem::shutting_down()),
        };
        let read = read.unwrap_or_else(|_| Err(unavailable("the body has not arrived within two minutes")));
        if read.is_err() {
            discard(body).await;
        }
        read
    }
}

impl Reservation {
    async fn fill(mut self, body: &mut Body) -> Result<(Bytes, Reservation), Problem> {
        let mut read = Vec::new();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(unreadable).map_err(|problem| match problem.kind() {
                // OTLP prescribes status 400 for data that cannot be decoded.
                "content_encoding" => Problem::bad(problem.kind(), problem.detail()),
                _ => problem,
            })?;
            let data = frame.into_data().unwrap_or_default();
            self.grow(data.len())?;
            read.extend_from_slice(&data);
        }
        Ok((read.into(), self))
    }

    /// The setting `max_unpacked_size`.
    pub(super) fn max_bytes(&self) -> usize {
        self.max_bytes
    }

    pub(super) fn grow(&mut self, bytes: usize) -> Result<(), Problem> {
        let (limit, setting) =
            (self.share, "memory_limit").min((self.max_bytes, "gateway.http_limits.max_unpacked_size"));
        if bytes > limit - self.bytes {
            let problem = too_large(format!("the request takes more than {limit} bytes of memory"));
            return Err(problem.hint(format!("send smaller batches, or raise {setting}")));
        }
        let add = |all: usize| all.checked_add(bytes).filter(|all| *all <= self.share);
        if self.all.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).is_err() {
            return Err(unavailable("OTLP requests have filled their share of memory_limit"));
        }
        self.bytes += bytes;
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.all.0.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

fn unavailable(detail: &str) -> Problem {
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "broker_full", detail).hint("retry, because nothing was published")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_request_that_could_fit_is_told_to_retry() {
        let all = Buffers::default();
        let [mut first, mut second] =
            [(); 2].map(|()| Reservation { all: all.clone(), bytes: 0, max_bytes: 500, share: 100 });
        first.grow(60).unwrap();
        assert!(first.grow(41).unwrap_err().is_permanent());
        assert!(!second.grow(41).unwrap_err().is_permanent());
        drop(first);
        second.grow(100).unwrap();
    }
}
