//! The share of input, which is lent to one message at a time, in the order of the requests.
//!
//! A lease has a deadline, after which a waiting message may take its room. Its holder needs no timer, and neither a
//! slow sender nor a full disk can keep the others out.

use super::Account;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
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
}

impl Leases {
    pub(super) fn new(share: usize) -> Leases {
        Leases { share, state: Mutex::default(), turn: tokio::sync::Mutex::default(), released: Notify::new() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.state.lock().bytes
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
        if let Some(parent) = &account.parent {
            parent.separate_input.fetch_add(bytes, Ordering::Relaxed);
        }
        Lease { account: Arc::clone(account), number, bytes }
    }

    /// Takes room if there is some, and no other message waits for it.
    pub(super) fn try_take(account: &Arc<Account>, bytes: usize) -> Option<Lease> {
        let _turn = account.leases.turn.try_lock().ok()?;
        let number = account.leases.begin(bytes).ok()?;
        Some(Lease::new(account, number, bytes))
    }

    pub(super) async fn take(account: Arc<Account>, bytes: usize) -> Lease {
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
    pub(super) fn submit(&self) {
        let (mut state, now) = (self.account.leases.state.lock(), Instant::now());
        state.insert(self.number, Terms { bytes: self.bytes, deadline: now + PROCESSING_TIME });
        let pause = self.account.pause_after(self.bytes);
        if !pause.is_zero() {
            state.paused_until = Some(state.paused_until.map_or(now, |until| until.max(now)) + pause);
        }
    }

    /// Ties the lease to the lifetime of a message's bytes.
    pub fn attach(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Leased { bytes, _lease: self })
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if let Some(parent) = &self.account.parent {
            parent.separate_input.fetch_sub(self.bytes, Ordering::Relaxed);
        }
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
