//! The share of input, which is lent to one message at a time, in the order of the requests.
//!
//! A lease has a deadline, after which a waiting message may take its room. Its holder needs no timer, and neither a
//! slow sender nor a full disk can keep the others out.
//!
//! A complete message stays in memory even if it loses its room. While such messages fill the share, a connection that
//! has one of them gets no further lease. A blocked broker therefore holds the share, and one message for each connection.

use super::Account;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// The time for which a sender may pause, and the time that it earns with each step of progress.
const READ_TIME: Duration = Duration::from_millis(100);
const TIME_PER_STEP: Duration = Duration::from_millis(25);
/// The time that the broker has for reading what has arrived, and again for the complete message.
const PROCESSING_TIME: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Leases {
    share: usize,
    state: Mutex<State>,
    /// Held by the first of the waiting messages.
    turn: tokio::sync::Mutex<()>,
    released: Notify,
    /// The size of the messages in all [`Unanswered`] counts.
    unanswered_bytes: AtomicUsize,
}

/// The complete messages of one connection that wait for the broker's answer.
#[derive(Debug, Default)]
pub(super) struct Unanswered {
    count: AtomicUsize,
    answered: Notify,
}

#[derive(Debug, Default)]
struct State {
    by_number: BTreeMap<u64, Terms>,
    last_number: u64,
    bytes: usize,
    /// The time before which no lease begins, because memory is short.
    paused_until: Option<Instant>,
}

#[derive(Debug)]
struct Terms {
    bytes: usize,
    deadline: Instant,
}

/// Room for one message. Dropping it returns the room.
#[derive(Debug)]
pub struct Lease {
    account: Arc<Account>,
    number: u64,
    bytes: usize,
    /// The count that has this message.
    counted_in: Option<Arc<Unanswered>>,
}

impl Leases {
    pub(super) fn new(share: usize) -> Leases {
        Leases {
            share,
            state: Default::default(),
            turn: Default::default(),
            released: Default::default(),
            unanswered_bytes: Default::default(),
        }
    }

    /// Whether a connection has to wait for an answer before it asks for a lease.
    fn needs_answer(&self, own: &Unanswered, bytes: usize) -> bool {
        own.count.load(Ordering::Acquire) > 0 && self.unanswered_bytes.load(Ordering::Relaxed) + bytes > self.share
    }

    /// Returns the number of a new lease, or else the time for the next attempt.
    fn begin(&self, bytes: usize) -> Result<u64, Instant> {
        let (state, now) = (&mut *self.state.lock(), Instant::now());
        if let Some(until) = state.paused_until.filter(|until| *until > now) {
            return Err(until);
        }
        if state.bytes + bytes > self.share {
            let expired = state.by_number.extract_if(.., |_, terms| terms.deadline <= now);
            state.bytes -= expired.map(|(_, terms)| terms.bytes).sum::<usize>();
        }
        // A message that exceeds the whole share goes alone.
        if state.bytes + bytes > self.share
            && let Some(deadline) = state.by_number.values().map(|terms| terms.deadline).min()
        {
            return Err(deadline);
        }
        state.last_number += 1;
        state.insert(state.last_number, Terms { bytes, deadline: now + PROCESSING_TIME });
        Ok(state.last_number)
    }
}

impl State {
    fn insert(&mut self, number: u64, terms: Terms) {
        self.bytes += terms.bytes;
        self.bytes -= self.by_number.insert(number, terms).map_or(0, |replaced| replaced.bytes);
    }
}

impl Lease {
    fn new(account: &Arc<Account>, number: u64, bytes: usize) -> Lease {
        account.of_broker().input.fetch_add(bytes, Ordering::Relaxed);
        Lease { account: Arc::clone(account), number, bytes, counted_in: None }
    }

    /// Takes room if there is some, and no other message waits for it.
    pub(super) fn try_take(account: &Arc<Account>, own: &Unanswered, bytes: usize) -> Option<Lease> {
        if account.leases.needs_answer(own, bytes) {
            return None;
        }
        let _turn = account.leases.turn.try_lock().ok()?;
        let number = account.leases.begin(bytes).ok()?;
        Some(Lease::new(account, number, bytes))
    }

    pub(super) async fn take(account: Arc<Account>, own: Arc<Unanswered>, bytes: usize) -> Lease {
        // This precedes the turn, so that it delays no other connection.
        while account.leases.needs_answer(&own, bytes) {
            own.answered.notified().await;
        }
        let _turn = account.leases.turn.lock().await;
        loop {
            // Register before checking, so that no notification is missed.
            let released = account.leases.released.notified();
            match account.leases.begin(bytes) {
                Ok(number) => return Lease::new(&account, number, bytes),
                Err(deadline) => drop(timeout_at(deadline, released).await),
            }
        }
    }

    /// Extends the lease after some steps of progress. Returns false if another message has taken its room.
    pub(super) fn extend(&self, steps: usize) -> bool {
        let mut state = self.account.leases.state.lock();
        let Some(terms) = state.by_number.get_mut(&self.number) else { return false };
        let extended = (terms.deadline + TIME_PER_STEP * steps as u32).min(Instant::now() + READ_TIME);
        terms.deadline = terms.deadline.max(extended);
        true
    }

    /// Shortens the lease, because the sender and not the broker now determines the pace.
    pub(super) fn await_sender(&self) {
        let (leases, deadline) = (&self.account.leases, Instant::now() + READ_TIME);
        let mut state = leases.state.lock();
        if let Some(terms) = state.by_number.get_mut(&self.number).filter(|terms| terms.deadline > deadline) {
            terms.deadline = deadline;
            drop(state);
            leases.released.notify_waiters();
        }
    }

    /// Records that the message is complete, and now waits for the broker.
    pub(super) fn submit(&mut self, own: &Arc<Unanswered>) {
        own.count.fetch_add(1, Ordering::Relaxed);
        self.account.leases.unanswered_bytes.fetch_add(self.bytes, Ordering::Relaxed);
        self.counted_in = Some(Arc::clone(own));
        let (mut state, now) = (self.account.leases.state.lock(), Instant::now());
        state.insert(self.number, Terms { bytes: self.bytes, deadline: now + PROCESSING_TIME });
        let pause = self.account.pause_after(self.bytes);
        if !pause.is_zero() {
            state.paused_until = Some(state.paused_until.map_or(now, |until| until.max(now)) + pause);
        }
    }

    fn stop_counting(&mut self) {
        if let Some(own) = self.counted_in.take() {
            self.account.leases.unanswered_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
            own.count.fetch_sub(1, Ordering::Release);
            own.answered.notify_one();
        }
    }

    /// Ties the lease to the lifetime of a message's bytes. A recipient may keep those for any time, so the connection
    /// never waits for them beyond the deadline. The caller must limit the messages that wait for the broker.
    pub fn attach(mut self, bytes: Bytes) -> Bytes {
        self.stop_counting();
        Bytes::from_owner(Leased { bytes, _lease: self })
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.stop_counting();
        self.account.of_broker().input.fetch_sub(self.bytes, Ordering::Relaxed);
        let mut state = self.account.leases.state.lock();
        state.bytes -= state.by_number.remove(&self.number).map_or(0, |terms| terms.bytes);
        drop(state);
        self.account.leases.released.notify_waiters();
    }
}

struct Leased {
    bytes: Bytes,
    _lease: Lease,
}

impl AsRef<[u8]> for Leased {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
