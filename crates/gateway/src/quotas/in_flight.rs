//! The events that one HTTP request or MQTT connection has passed on, and that the broker has not answered.
//!
//! They wait in their user's session while its rate or the disk holds them up. All of them share one part of
//! `memory_limit`.

use enroute_client_core::memory::{Account, Charge, STEP_BYTES};
use std::sync::Arc;

pub(crate) struct InFlight {
    bytes: usize,
    charge: Charge,
    /// It changes only with this publisher's own events, whose answers wake it.
    must_wait: bool,
}

impl InFlight {
    pub(crate) fn new(account: Arc<Account>) -> InFlight {
        InFlight { bytes: 0, charge: Charge::for_publisher(account), must_wait: false }
    }

    pub(crate) fn add(&mut self, bytes: usize) {
        self.set(self.bytes + bytes);
    }

    pub(crate) fn remove(&mut self, bytes: usize) {
        self.set(self.bytes - bytes);
    }

    /// Whether the events count towards the share. One step is free, so that slowed publishers cannot stop another.
    pub(crate) fn is_charged(&self) -> bool {
        self.bytes >= STEP_BYTES
    }

    /// Whether the publisher needs an answer before it passes on more.
    pub(crate) fn must_wait(&self) -> bool {
        self.must_wait
    }

    fn set(&mut self, bytes: usize) {
        self.bytes = bytes;
        self.charge.set(bytes);
        self.must_wait = self.is_charged() && self.charge.account().has_too_much_in_flight();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_share_leaves_each_publisher_one_step() {
        for limit in [Some(32 << 20), None] {
            let account = Arc::new(Account::new(limit));
            let [mut slowed, mut other] = [(); 2].map(|()| InFlight::new(Arc::clone(&account)));
            slowed.add(1 << 20);
            assert!(!slowed.must_wait());
            slowed.add(STEP_BYTES);
            other.add(STEP_BYTES - 1);
            assert_eq!((slowed.must_wait(), other.must_wait()), (limit.is_some(), false));
            other.add(2);
            assert_eq!(other.must_wait(), limit.is_some());
            drop(slowed);
            other.remove(1);
            assert!(!other.must_wait());
        }
    }
}
