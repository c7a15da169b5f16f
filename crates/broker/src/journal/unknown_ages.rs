//! Marks and stores the [events whose ages are unknown](crate::envelope::UnknownAges).
//!
//! 1. If the downtime before this run is unknown, so are the ages of all entries of earlier runs. The broker marks their
//!    positions in its own log, and in the streams that it has archived.
//! 2. An event of another broker in such an entry is marked when a subscription takes it from the log.
//! 3. A mark precedes its events on their way to another broker, and in that broker's log.

use super::Journal;
use super::commit::OnCommit;
use super::entry::LogRecord;
use crate::context::Context;
use crate::envelope::{EventRange, PositionKind};
use crate::{EventId, Position};

impl Journal {
    /// Applies rule 1, once the driver has reported the log's format.
    #[inline]
    pub(crate) fn review_downtime(&mut self, cx: &mut Context) {
        let is_unknown = cx.config.run.is_downtime_unknown || cx.wall_clock.is_start_refuted();
        if is_unknown && !self.has_marked_earlier_runs && self.log_format > 0 {
            self.mark_earlier_runs(cx);
        }
    }

    #[cold]
    fn mark_earlier_runs(&mut self, cx: &mut Context) {
        self.has_marked_earlier_runs = true;
        if self.recovered.is_unset() || self.ledger.is_bookkeeping() {
            return;
        }
        self.mark_unknown_ages(EventRange::up_to(cx.identity.id, self.recovered), cx);
        let archived = self.ledger.archive.heads.iter().map(|(source, head)| EventRange::up_to(*source, head.at));
        for range in Vec::from_iter(archived) {
            self.mark_unknown_ages(range, cx);
        }
    }

    /// Applies rule 2 to the event in an entry. The entry's own mark is stored, so this one need not be.
    pub(crate) fn inherit_unknown_age(&self, id: EventId, at: Position, cx: &mut Context) {
        if cx.unknown_ages.contains(cx.own_id(at)) {
            cx.unknown_ages.insert(EventRange::of_event(id));
        }
    }

    /// Stores the mark of an event that is about to be copied from the entry at a position to a new one.
    pub(crate) fn carry_unknown_age(&mut self, id: EventId, from: Position, cx: &mut Context) {
        if cx.unknown_ages.contains(cx.own_id(from)) {
            self.mark_unknown_ages(EventRange::of_event(id), cx);
        }
    }

    /// Marks a range, and stores the mark unless that alone would begin the log.
    pub(crate) fn mark_unknown_ages(&mut self, range: EventRange, cx: &mut Context) {
        cx.unknown_ages.insert(range);
        let is_new = self.ledger.unknown_ages.covering(range).is_none();
        if is_new && self.records_lineage() && self.last_appended().is_set() {
            self.append(&LogRecord::UnknownAges(range), None, OnCommit::Nothing, cx);
        }
    }
}
