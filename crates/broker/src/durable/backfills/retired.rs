//! The history that a backfill has not got, because its source was retired before the subscription asked.
//!
//! That is no loss while the source stays away. The backfill stores that it has skipped the source. If the source
//! returns, its stream continues at this broker's cursor, and the subscription gets a gap for the events before that.

use super::Backfills;
use super::handover::could_match;
use crate::context::Context;
use crate::durable::consumers::Consumers;
use crate::envelope::PositionKind;
use crate::envelope::event_id;
use crate::journal::{Journal, LogRecord, OnCommit};
use crate::{BrokerId, EventId, Gap, Position};
use std::sync::Arc;
use std::time::Duration;

impl Backfills {
    /// Records that a backfill ends without any event of a retired source.
    pub(super) fn skip_history(&mut self, name: &Arc<str>, source: BrokerId, journal: &mut Journal, cx: &mut Context) {
        if journal.records_lineage() {
            self.skipped.insert(source);
            let record = LogRecord::HistorySkipped { name: name.clone(), source, is_reported: false };
            journal.append(&record, None, OnCommit::Nothing, cx);
        }
    }

    /// Reports the history that subscriptions lack of a source whose stream continues after an id.
    pub(crate) fn report_skipped(
        &mut self,
        until: EventId,
        consumers: &Consumers,
        journal: &mut Journal,
        cx: &mut Context,
    ) {
        if Position::from(until).is_unset() || !self.skipped.remove(&until.origin) {
            return;
        }
        let after = event_id(until.origin, Position::default());
        let subscriptions = journal.ledger().subscriptions.iter();
        let lacking = subscriptions.filter(|(_, it)| it.details.skipped_sources.contains(&until.origin));
        for name in Vec::from_iter(lacking.map(|(name, _)| name.clone())) {
            if could_match(&name, after, journal) {
                consumers.record_gap(&name, Gap { after, until }, journal, cx);
            }
            store_position(&name, until, journal, cx);
            let record = LogRecord::HistorySkipped { name, source: until.origin, is_reported: true };
            journal.append(&record, None, OnCommit::Nothing, cx);
        }
    }
}

/// Stores how far a backfill has read a source.
pub(super) fn store_position(name: &Arc<str>, id: EventId, journal: &mut Journal, cx: &mut Context) {
    let record = LogRecord::Backfilled { name: name.clone(), id, age: Duration::ZERO };
    journal.append(&record, None, OnCommit::Nothing, cx);
}
