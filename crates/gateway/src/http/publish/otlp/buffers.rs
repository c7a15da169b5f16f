//! Reads whole bodies, and keeps them within one share of the memory.
//!
//! A sender's oldest request may fill the share, and its further ones leave half of it to the others. A request waits
//! for room before its body is read. One that needs more later and finds none is refused, and its exporter retries,
//! because requests that waited with a part of their bodies could block each other.

use super::too_large;
use crate::access::Caller;
use crate::app::App;
use crate::http::publish::{discard, unreadable};
use crate::problem::Problem;
use axum::body::{Body, Bytes};
use axum::http::StatusCode;
use http_body_util::BodyExt;
use hyper::body::Frame;
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

/// All requests together may take the limit divided by this.
const SHARE_DIVISOR: u64 = 16;
/// Without a limit, they may take this multiple of `max_unpacked_size`. A sender can hold half of the share and its
/// oldest request, so twice that size would leave nothing to the others.
const DEFAULT_SHARE_FACTOR: usize = 3;
/// The smallest share without a limit.
const MIN_DEFAULT_SHARE: usize = 128 << 20;
/// A long body is read in blocks, because a buffer that doubles leaves copies with the allocator.
const BLOCK_BYTES: usize = 1 << 20;
/// The assumed ratio of an unpacked body to its gzip form.
const GZIP_RATIO: usize = 10;
/// The list of a body's records is assumed to take its size divided by this.
const LIST_DIVISOR: usize = 8;
/// After this time, a slow sender holds only the bytes that it has sent.
const MAX_UNUSED_TIME: Duration = Duration::from_secs(1);
/// A sender that has vanished must not keep its room. Exporters give up long before this.
const READ_TIMEOUT: Duration = Duration::from_secs(120);

/// The memory of all requests. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Buffers {
    held: Arc<Mutex<Held>>,
    /// Under a limit, long records take turns, because their conversion needs a multiple of their size.
    pub(super) conversion: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct Held {
    bytes: usize,
    /// The numbers of the requests that have asked for room, which grow with time.
    requests: HashMap<Sender, BTreeSet<u64>>,
    last_number: u64,
    /// Wakes the waiting requests when another has ended.
    released: Arc<Notify>,
}

/// Anonymous callers are identified by their addresses, because a gateway without users has no other callers.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Sender {
    User(String),
    Anonymous(Option<IpAddr>),
}

/// The bytes that one request holds. Dropping it returns them.
pub(super) struct Reservation {
    all: Arc<Mutex<Held>>,
    sender: Sender,
    number: Option<u64>,
    bytes: usize,
    /// The part of those that it has filled.
    used: usize,
    /// The time until which it may keep the others.
    kept_until: Instant,
    max_bytes: usize,
    share: usize,
}

impl Buffers {
    /// Returns an empty reservation.
    pub(super) fn open(&self, app: &App, caller: &Caller) -> Reservation {
        let sender = caller.name().map_or(Sender::Anonymous(caller.address()), |name| Sender::User(name.to_owned()));
        self.reserve(sender, app.memory().limit(), app.quotas().max_unpacked_bytes())
    }

    fn reserve(&self, sender: Sender, memory_limit: Option<u64>, max_bytes: usize) -> Reservation {
        let share = match memory_limit {
            Some(limit) => usize::try_from(limit / SHARE_DIVISOR).unwrap_or(usize::MAX),
            None => max_bytes.saturating_mul(DEFAULT_SHARE_FACTOR).max(MIN_DEFAULT_SHARE),
        };
        Reservation {
            all: Arc::clone(&self.held),
            sender,
            number: None,
            bytes: 0,
            used: 0,
            kept_until: Instant::now(),
            max_bytes,
            share,
        }
    }
}

impl Reservation {
    /// Waits for the room that a body of this length is likely to need, and takes it. This method is cancel safe.
    pub(super) async fn wait_for(&mut self, length: Option<u64>, is_compressed: bool) {
        let limit = self.share.min(self.max_bytes);
        let length = length.map_or(BLOCK_BYTES.min(limit), |length| length.try_into().unwrap_or(usize::MAX));
        // A longer body is refused in any case.
        if length > limit {
            return;
        }
        let unpacked = length.saturating_mul(if is_compressed { GZIP_RATIO } else { 1 });
        let released = Arc::clone(&self.all.lock().released);
        loop {
            let release = released.notified();
            if self.take(unpacked.saturating_add(unpacked / LIST_DIVISOR).min(limit)).is_ok() {
                self.kept_until = Instant::now() + MAX_UNUSED_TIME;
                return;
            }
            release.await;
        }
    }

    pub(super) async fn read(self, mut body: Body, app: &App) -> Result<(Bytes, Reservation), Problem> {
        let stopping = app.stopping();
        let read = tokio::select! {
            read = timeout(READ_TIMEOUT, self.fill(&mut body)) => read,
            () = stopping.cancelled() => return Err(Problem::shutting_down()),
        };
        let read = read.unwrap_or_else(|_| Err(unavailable("the body has not arrived within two minutes")));
        if read.is_err() {
            discard(body).await;
        }
        read
    }

    async fn fill(mut self, body: &mut Body) -> Result<(Bytes, Reservation), Problem> {
        let mut blocks = Vec::new();
        let mut last = Vec::new();
        while let Some(frame) = self.next_frame(body).await {
            let frame = frame.map_err(unreadable).map_err(|problem| match problem.kind() {
                // OTLP prescribes status 400 for data that cannot be decoded.
                "content_encoding" => Problem::bad(problem.kind(), problem.detail()),
                _ => problem,
            })?;
            let data = frame.into_data().unwrap_or_default();
            self.grow(data.len())?;
            if last.len() + data.len() > BLOCK_BYTES {
                blocks.push(std::mem::replace(&mut last, Vec::with_capacity(BLOCK_BYTES)));
            }
            last.extend_from_slice(&data);
        }
        if blocks.is_empty() {
            return Ok((last.into(), self));
        }
        blocks.push(last);
        // Each block is freed as soon as it is copied, because the body is charged only once.
        let mut whole = Vec::with_capacity(self.used);
        for block in blocks {
            whole.extend_from_slice(&block);
        }
        Ok((whole.into(), self))
    }

    async fn next_frame(&mut self, body: &mut Body) -> Option<Result<Frame<Bytes>, axum::Error>> {
        if self.bytes > self.used {
            match timeout_at(self.kept_until, body.frame()).await {
                Ok(frame) => return frame,
                Err(_) => self.release_unused(),
            }
        }
        body.frame().await
    }

    /// Returns the room that was taken in advance and has not been filled.
    pub(super) fn release_unused(&mut self) {
        let mut all = self.all.lock();
        all.bytes -= self.bytes - self.used;
        self.bytes = self.used;
        all.released.notify_waiters();
    }

    /// The setting `max_unpacked_size`.
    pub(super) fn max_bytes(&self) -> usize {
        self.max_bytes
    }

    pub(super) fn grow(&mut self, bytes: usize) -> Result<(), Problem> {
        let (limit, setting) =
            (self.share, "memory_limit").min((self.max_bytes, "gateway.http_limits.max_unpacked_size"));
        if bytes > limit - self.used {
            let problem = too_large(format!("the request takes more than {limit} bytes of memory"));
            return Err(problem.hint(format!("send smaller batches, or raise {setting}")));
        }
        self.take((self.used + bytes).saturating_sub(self.bytes))?;
        self.used += bytes;
        Ok(())
    }

    fn take(&mut self, bytes: usize) -> Result<(), Problem> {
        if bytes == 0 {
            return Ok(());
        }
        let mut all = self.all.lock();
        let number = *self.number.get_or_insert_with(|| all.add_request(&self.sender));
        let is_oldest = all.requests.get(&self.sender).and_then(BTreeSet::first) == Some(&number);
        let total = all.bytes.saturating_add(bytes);
        if total > self.share {
            return Err(full());
        }
        if total > self.share / 2 && !is_oldest {
            return Err(unavailable("OTLP requests have filled half of their share, and this sender has an open one"));
        }
        all.bytes = total;
        self.bytes += bytes;
        Ok(())
    }
}

impl Held {
    fn add_request(&mut self, sender: &Sender) -> u64 {
        self.last_number += 1;
        self.requests.entry(sender.clone()).or_default().insert(self.last_number);
        self.last_number
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let Some(number) = self.number else { return };
        let mut all = self.all.lock();
        all.bytes -= self.bytes;
        all.released.notify_waiters();
        let Some(numbers) = all.requests.get_mut(&self.sender) else { return };
        numbers.remove(&number);
        if numbers.is_empty() {
            all.requests.remove(&self.sender);
        }
    }
}

pub(super) fn full() -> Problem {
    unavailable("OTLP requests have filled their share of the memory")
}

fn unavailable(detail: &str) -> Problem {
    let problem = Problem::new(StatusCode::SERVICE_UNAVAILABLE, "broker_full", detail);
    problem.hint("retry, because nothing was published").deferred_by(Duration::from_secs(1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    /// Returns a request to a gateway whose share is 100 bytes.
    fn request(all: &Buffers, user: &str) -> Reservation {
        all.reserve(Sender::User(user.to_owned()), Some(100 * SHARE_DIVISOR), 500)
    }

    #[test]
    fn only_a_request_that_could_fit_is_told_to_retry() {
        let all = Buffers::default();
        let [mut first, mut second] = ["ann", "bob"].map(|user| request(&all, user));
        first.grow(60).unwrap();
        assert!(first.grow(41).unwrap_err().is_permanent());
        assert!(!second.grow(41).unwrap_err().is_permanent());
        drop(first);
        second.grow(100).unwrap();
    }

    #[test]
    fn a_request_without_room_waits_for_it() {
        let all = Buffers::default();
        let [mut first, mut second] = ["ann", "ann"].map(|user| request(&all, user));
        first.wait_for(Some(48), false).now_or_never().unwrap();
        let mut waiting = Box::pin(second.wait_for(Some(48), false));
        assert_eq!((&mut waiting).now_or_never(), None);
        first.grow(54).unwrap();
        assert_eq!(all.held.lock().bytes, 54);
        drop(first);
        assert_eq!(waiting.now_or_never(), Some(()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_sender_returns_the_room_that_it_has_not_filled() {
        let all = Buffers::default();
        let [mut stalled, mut other] = ["ann", "bob"].map(|user| request(&all, user));
        stalled.wait_for(Some(100), false).await;
        let mut body = Body::from_stream(futures::stream::pending::<std::io::Result<Bytes>>());
        let start = Instant::now();
        tokio::select! {
            _ = stalled.fill(&mut body) => panic!("the body has ended"),
            () = other.wait_for(Some(80), false) => assert_eq!(start.elapsed(), MAX_UNUSED_TIME),
        }
    }

    #[test]
    fn the_further_requests_of_a_user_leave_half_of_the_share_free() {
        let all = Buffers::default();
        let [idle, mut first, mut second, mut other] = ["ann", "ann", "ann", "bob"].map(|user| request(&all, user));
        first.grow(10).unwrap();
        second.grow(40).unwrap();
        assert!(!second.grow(1).unwrap_err().is_permanent());
        other.grow(50).unwrap();
        drop(other);
        first.grow(50).unwrap();
        drop(first);
        second.grow(60).unwrap();
        drop((idle, second));
        let held = all.held.lock();
        assert_eq!((held.bytes, held.requests.len()), (0, 0));
    }

    #[test]
    fn without_a_limit_three_of_the_largest_requests_fit() {
        let all = Buffers::default();
        let max_bytes = 100 << 20;
        let mut requests = [1, 2, 3, 4]
            .map(|host| Sender::Anonymous(Some([127, 0, 0, host].into())))
            .map(|sender| all.reserve(sender, None, max_bytes));
        assert_eq!(requests.each_mut().map(|request| request.grow(max_bytes).is_ok()), [true, true, true, false]);
    }

    #[test]
    fn without_a_limit_one_user_leaves_room_for_the_others() {
        let all = Buffers::default();
        let max_bytes = 64 << 20;
        let [mut oldest, mut second, mut third, mut other] =
            ["ann", "ann", "ann", "bob"].map(|user| all.reserve(Sender::User(user.to_owned()), None, max_bytes));
        oldest.grow(1).unwrap();
        second.grow(max_bytes).unwrap();
        third.grow(max_bytes / 2 - 1).unwrap();
        assert!(third.grow(1).unwrap_err().is_deferred());
        oldest.grow(max_bytes - 1).unwrap();
        other.grow(max_bytes / 2).unwrap();
    }
}
