//! Records which of the stored delays are still open, and which losses a stored table can recover from.
//!
//! A change is stored as a gap of the subscription with the empty name, which does not exist.
//! A gap without an end counts as a loss unless such an entry has begun a delay of its source.

use super::notes::Note;
use super::{Journal, Ledger, LogRecord, OnCommit};
use crate::context::Context;
use crate::envelope::{Origin, Stream};
use crate::{BrokerId, EventId, Gap};
use enroute_types::TABLE_SUBSCRIPTION_PREFIX;
use std::sync::Arc;

/// A step in a delay of all durable subscriptions. The numbers are in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DelayChange {
    Begun = 0,
    /// The events have arrived, or their loss has a gap of its own.
    Ended = 1,
}

/// Whether a durable subscription feeds a stored table, and therefore counts only losses among its gaps.
pub(crate) fn is_table(name: &str) -> bool {
    name.starts_with(TABLE_SUBSCRIPTION_PREFIX)
}

pub(super) fn is_delay_of(gap: Gap, source: BrokerId) -> bool {
    gap.is_unreachable() && gap.after.origin == source
}

/// Whether a subscription keeps a gap among its pending ones until the events have arrived after all.
pub(super) fn is_recoverable(name: &str, gap: Gap) -> bool {
    is_table(name) && gap.is_dismissed()
}

impl DelayChange {
    fn encode(self, (origin, stream): Origin) -> Gap {
        Gap::unreachable(EventId { origin, incarnation: stream as u64, sequence: self as u64 })
    }
}

/// The number of a stored [`DelayChange`], and its stream.
pub(super) fn decode_step(Gap { after, .. }: Gap) -> Option<(u64, Origin)> {
    let stream = Stream::ALL.into_iter().find(|it| *it as u64 == after.incarnation)?;
    Some((after.sequence, (after.origin, stream)))
}

impl Ledger {
    pub(super) fn apply_delay(&mut self, encoded: Gap) {
        match decode_step(encoded) {
            Some((step, origin)) if step == DelayChange::Begun as u64 => self.history.begin_delay(origin),
            Some((step, origin)) if step == DelayChange::Ended as u64 => self.history.end_delay(origin),
            _ => self.apply_old_delay(encoded),
        }
    }

    /// Withdraws a loss from the tables that have had it, because its source has returned with all events.
    pub(super) fn restore_tables(&mut self, loss: Gap) {
        for (_, table) in self.subscriptions.iter_mut().filter(|(name, _)| is_recoverable(name, loss)) {
            let withdrawn = table.details.pending_gaps.extract_if(.., |gap| *gap == loss).count();
            table.details.gaps = table.details.gaps.saturating_sub(withdrawn as u64);
        }
    }
}

impl Journal {
    /// Whether a gap that was stored for all subscriptions is a delay that has ended.
    pub(crate) fn is_past_delay(&self, gap: Gap) -> bool {
        let history = &self.ledger.history;
        gap.is_unreachable() && !history.is_delay(gap) && !history.was_unreachable(gap.after)
    }

    /// Records that the delay of one subscription has ended, if its gap is still pending.
    pub(crate) fn end_pending_delay(&mut self, name: Arc<str>, source: BrokerId, cx: &mut Context) {
        let mut gaps = self.ledger.subscriptions.get(&name).into_iter().flat_map(|it| &it.details.pending_gaps);
        if gaps.any(|gap| is_delay_of(*gap, source)) {
            self.apply_note(Note::DelayEnded { name, source }, cx);
        }
    }

    /// Appends a change of a delay, unless the log already has that state.
    pub(crate) fn record_delay(&mut self, origin: Origin, change: DelayChange, cx: &mut Context) {
        if self.ledger.history.delays().any(|it| it == origin) != (change == DelayChange::Begun) {
            let record = LogRecord::GapForOne { name: "".into(), gap: change.encode(origin) };
            self.append(&record, None, OnCommit::Nothing, cx);
        }
    }
}
