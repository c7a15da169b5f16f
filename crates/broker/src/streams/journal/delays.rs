//! Records which of the stored gaps without an end are only delays.
//!
//! A change is stored as a gap of the subscription with the empty name, which does not exist, so that earlier releases
//! ignore the entry. A gap without an end counts as a loss unless such an entry has begun a delay of its source.

use super::{Journal, Ledger, LogRecord, OnCommit};
use crate::context::Context;
use crate::envelope::{Origin, Stream};
use crate::{EventId, Gap};
use enroute_protocol::TABLE_SUBSCRIPTION_PREFIX;

/// A step in a delay of all durable subscriptions. The numbers are in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DelayChange {
    Begun = 0,
    /// The events have arrived.
    Ended = 1,
    /// The events are no longer expected.
    Lost = 2,
}

/// Whether a durable subscription feeds a stored table, and therefore counts only losses among its gaps.
pub(crate) fn is_table(name: &str) -> bool {
    name.starts_with(TABLE_SUBSCRIPTION_PREFIX)
}

impl DelayChange {
    fn encode(self, (origin, stream): Origin) -> Gap {
        Gap::unreachable(EventId { origin, incarnation: stream as u64, sequence: self as u64 })
    }

    fn decode(Gap { after, .. }: Gap) -> Option<(DelayChange, Origin)> {
        let changes = [DelayChange::Begun, DelayChange::Ended, DelayChange::Lost];
        let stream = Stream::ALL.into_iter().find(|it| *it as u64 == after.incarnation)?;
        Some((changes.into_iter().find(|it| *it as u64 == after.sequence)?, (after.origin, stream)))
    }
}

impl Ledger {
    pub(super) fn apply_delay(&mut self, encoded: Gap) {
        let Some((change, origin)) = DelayChange::decode(encoded) else { return };
        match change {
            DelayChange::Begun => self.history.begin_delay(origin),
            DelayChange::Ended => self.history.end_delay(origin),
            DelayChange::Lost => self.history.abandon_delay(origin),
        }
        if change == DelayChange::Lost {
            for (_, table) in self.subscriptions.iter_mut().filter(|(name, _)| is_table(name)) {
                table.details.gaps += 1;
            }
        }
    }
}

impl Journal {
    /// Appends a change of a delay, unless the log already has that state.
    pub(crate) fn record_delay(&mut self, origin: Origin, change: DelayChange, cx: &mut Context) {
        if self.ledger.history.delays().any(|it| it == origin) != (change == DelayChange::Begun) {
            let record = LogRecord::GapForOne { name: "".into(), gap: change.encode(origin) };
            self.append(&record, None, OnCommit::Nothing, cx);
        }
    }
}
