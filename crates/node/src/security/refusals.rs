//! Remembers refused peers and rejected messages, for the status and to keep repetitions out of the log.

use crate::log_throttle::LogThrottle;
use enroute_client_core::{NodeStatus, RefusedStatus};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

/// The number of refusals that are remembered.
const MAX_REFUSALS: usize = 32;

/// The refusals by this broker, and of this broker.
#[derive(Default)]
pub(crate) struct Refusals {
    refused: Recent,
    /// The peers that have refused this broker, with their reasons.
    refused_by: Recent,
    /// The number of rejected routing records and control messages.
    refused_records: AtomicU64,
    /// Throttles warnings about connections and clients refused for lack of capacity.
    pub(crate) overload_log: LogThrottle,
    /// Throttles warnings about clients that have no protocol version in common with this broker.
    pub(crate) client_version_log: LogThrottle,
}

impl Refusals {
    /// Counts rejected routing records or control messages.
    pub(crate) fn count_records(&self, records: usize) {
        self.refused_records.fetch_add(records as u64, Ordering::Relaxed);
    }

    /// Records for the status that a peer was refused or disconnected. Returns false for a repetition.
    pub(crate) fn record(&self, peer_id: String, reason: String) -> bool {
        self.refused.record(RefusedStatus { peer_id, reason })
    }

    /// Records that a peer has refused this broker. Returns false for a repetition.
    pub(crate) fn record_remote(&self, peer_id: String, reason: String) -> bool {
        self.refused_by.record(RefusedStatus { peer_id, reason })
    }

    pub(crate) fn add_to(&self, status: &mut NodeStatus) {
        status.refused = self.refused.all();
        status.refused_records = self.refused_records.load(Ordering::Relaxed);
    }
}

/// The most recent refusals, without duplicates.
#[derive(Default)]
struct Recent(Mutex<VecDeque<RefusedStatus>>);

impl Recent {
    /// Records a refusal, and returns whether it is new.
    fn record(&self, refusal: RefusedStatus) -> bool {
        let mut all = self.0.lock();
        let known = all.iter().position(|other| *other == refusal);
        known.map(|place| all.remove(place));
        if all.len() == MAX_REFUSALS {
            all.pop_front();
        }
        all.push_back(refusal);
        known.is_none()
    }

    fn all(&self) -> Vec<RefusedStatus> {
        self.0.lock().iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_refusal_is_recorded_once() {
        let refusals = Recent::default();
        let refusal = |number: usize| RefusedStatus { peer_id: number.to_string(), reason: "a reason".into() };
        assert!(refusals.record(refusal(0)) && refusals.record(refusal(1)) && !refusals.record(refusal(0)));
        assert_eq!(refusals.all(), [refusal(1), refusal(0)]);
        assert!((2..=MAX_REFUSALS).all(|number| refusals.record(refusal(number))));
        assert_eq!((refusals.all().len(), &refusals.all()[0]), (MAX_REFUSALS, &refusal(0)));
    }
}
