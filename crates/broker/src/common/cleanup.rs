//! Forgetting what those wanted who have gone: clients, leaf brokers below, other core brokers.
//!
//! They get nothing more from the moment that they go. What they wanted is cleared away in pieces, one after the other, so that nobody
//! who is still there waits long, however much it was. In between the forests complete the changes that take long.

use crate::broker::Broker;
use crate::timers::Timer;
use std::time::Duration;

/// Bytes of filters that are forgotten at a time; each conjunction counts as [`EACH`] more.
const AT_A_TIME: usize = 64 << 10;
/// See [`AT_A_TIME`].
const EACH: usize = 256;

/// How much more may be forgotten in this piece.
#[derive(Debug)]
pub struct Room(usize);

impl Default for Room {
    fn default() -> Room {
        Room(AT_A_TIME)
    }
}

impl Room {
    pub(crate) fn is_full(&self) -> bool {
        self.0 == 0
    }

    /// Some conjunctions are forgotten, which have so many bytes.
    pub(crate) fn take(&mut self, conjunctions: usize, bytes: usize) {
        self.0 = self.0.saturating_sub(EACH * conjunctions + bytes);
    }
}

impl Broker {
    /// Forgets a piece of what those wanted who have gone, and does so again until nothing is left.
    pub(crate) fn forget_wants(&mut self) {
        if !self.interests.local().is_settled() {
            self.settle_forests();
            return self.go_on_soon();
        }
        let mut room = Room::default();
        self.forget_clients(&mut room);
        self.forget_leaves(&mut room);
        self.forget_brokers(&mut room);
        if room.is_full() {
            self.go_on_soon();
        }
    }

    /// There is more to forget, or to complete. Not in this moment, which lasts until all that is due has been done.
    pub(crate) fn go_on_soon(&mut self) {
        self.timers.start(Timer::ForgetWants, self.now + Duration::from_micros(1));
    }
}
