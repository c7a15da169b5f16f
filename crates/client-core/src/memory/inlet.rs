//! Decides when one connection may read more of a published message.
//!
//! A connection reads [`STEP_BYTES`] freely, and then needs a lease for the whole message. Announcing a large message
//! therefore takes no room. Only publications pass through an inlet, so no other request ever waits for one of another
//! connection.

use super::leases::Unanswered;
use super::{Account, Lease};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::task::JoinHandle;

/// The bytes that a connection may read without a lease.
pub const STEP_BYTES: usize = 32 << 10;
/// Messages up to this size never wait. The limits on the number of requests bound them.
const MAX_SHORT_BYTES: usize = 1 << 10;

/// The input of one connection, which takes turns with the others for the share of input.
#[derive(Debug)]
pub struct Inlet {
    account: Arc<Account>,
    unanswered: Arc<Unanswered>,
    turn: Turn,
    /// The size of the earlier messages that had no lease. The next lease covers them too.
    unleased: usize,
    /// The progress at which the lease was last taken or extended.
    checked: usize,
}

#[derive(Debug)]
enum Turn {
    None,
    /// A task waits for the lease, so that a connection which stops polling delays no other.
    Awaited(JoinHandle<Lease>),
    Held(Lease),
}

impl Inlet {
    /// Creates the inlet of a new connection.
    pub fn new(account: Arc<Account>) -> Inlet {
        Inlet { account: account.for_input(), unanswered: Arc::default(), turn: Turn::None, unleased: 0, checked: 0 }
    }

    /// Whether a message may proceed, now that `received` of its `length` bytes have arrived. If not, it may after
    /// [`Inlet::poll_turn`].
    #[inline]
    pub fn admits(&mut self, received: usize, length: usize) -> bool {
        length <= MAX_SHORT_BYTES || self.admits_long(received.min(length), length)
    }

    fn admits_long(&mut self, received: usize, length: usize) -> bool {
        let steps = (self.unleased + received).saturating_sub(self.checked) / STEP_BYTES;
        if steps > 0 && !self.is_waiting() {
            self.checked = self.unleased + received;
            if !matches!(&self.turn, Turn::Held(lease) if lease.extend(steps)) {
                let account = &self.account;
                let own = &self.unanswered;
                let bytes = self.unleased + length;
                self.turn = match Lease::try_take(account, own, bytes) {
                    Some(lease) => Turn::Held(lease),
                    None => Turn::Awaited(tokio::spawn(Lease::take(Arc::clone(account), Arc::clone(own), bytes))),
                };
            }
        }
        !self.is_waiting()
    }

    /// Records that everything that has arrived has been read. From then on, a slow sender can lose its lease.
    #[inline]
    pub fn await_sender(&self) {
        if let Turn::Held(lease) = &self.turn {
            lease.await_sender();
        }
    }

    /// Whether the current message waits for its turn.
    pub fn is_waiting(&self) -> bool {
        matches!(self.turn, Turn::Awaited(_))
    }

    /// Whether the current message has been given a lease.
    pub fn has_lease(&self) -> bool {
        matches!(self.turn, Turn::Held(_))
    }

    /// Is ready when the current message may proceed.
    pub fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if let Turn::Awaited(task) = &mut self.turn {
            // The task fails only when the runtime shuts down.
            self.turn = ready!(Pin::new(task).poll(context)).map_or(Turn::None, Turn::Held);
        }
        Poll::Ready(())
    }

    /// Ends the current message, and returns its lease. Keep that until the broker has handled the message.
    #[inline]
    pub fn finish(&mut self, length: usize) -> Option<Lease> {
        if length <= MAX_SHORT_BYTES {
            return None;
        }
        self.checked = 0;
        let Turn::Held(mut lease) = std::mem::replace(&mut self.turn, Turn::None) else {
            self.unleased = (self.unleased + length).min(2 * STEP_BYTES);
            return None;
        };
        self.unleased = 0;
        lease.submit(&self.unanswered);
        Some(lease)
    }
}

impl Drop for Inlet {
    fn drop(&mut self) {
        if let Turn::Awaited(task) = &self.turn {
            task.abort();
        }
    }
}
