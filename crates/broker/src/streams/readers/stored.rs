//! Stores the cursors of a broker with durable subscriptions, from which it continues after a restart.

use super::Readers;
use super::cursor::{Cursor, Presence};
use crate::context::{Context, Timer};
use crate::envelope::{Origin, PositionKind, Stream};
use crate::journal::{CURSOR_STORE_INTERVAL, Journal, LogRecord, OnCommit};
use crate::{BrokerId, Position};

impl Readers {
    /// Sets the cursors to the positions that were recovered from the log.
    pub(crate) fn restore_cursors(&mut self, journal: &Journal) {
        for (origin, offset) in &journal.ledger().offsets {
            self.reliable.extend((origin.1 == Stream::Reliable).then_some(origin.0));
            let presence = Presence::of_unheard(journal.is_retired(origin.0));
            let mut cursor = Cursor { presence, ..Cursor::after(*offset) };
            if origin.1 == Stream::Reliable && !offset.is_entry() {
                // The start of a run accounts only for the earlier ones. A declared stream begins without an event.
                cursor.prompted_in = offset.incarnation.saturating_sub(1);
            }
            self.cursors.insert(*origin, cursor);
        }
    }

    /// Stores all cursors, and schedules the next time.
    pub(crate) fn store_cursors(&self, journal: &mut Journal, cx: &mut Context) {
        self.store(self.offsets(), journal, cx);
        cx.timers.set(Timer::StoreOffsets, Some(cx.now + CURSOR_STORE_INTERVAL));
    }

    /// Stores the positions in one source's streams, so that a restart does not make them look unread.
    pub(crate) fn store_cursors_of(&self, source: BrokerId, journal: &mut Journal, cx: &mut Context) {
        let offset = |stream| Some(((source, stream), self.cursors.get(&(source, stream))?.offset));
        self.store(Stream::ALL.into_iter().filter_map(offset), journal, cx);
    }

    /// Whether the log has a position in the run that a cursor has entered, if it has entered one.
    pub(crate) fn has_stored_run(&self, origin: Origin, journal: &Journal) -> bool {
        let Some(offset) = self.cursors.get(&origin).map(|it| it.offset).filter(Position::is_entry) else {
            return true;
        };
        journal.ledger().offsets.get(&origin).is_some_and(|stored| Position::start_of(offset.incarnation) < *stored)
    }

    /// Whether a durable feed of this leaf has ever caught up, so that it has had a position in every source.
    pub(crate) fn has_caught_up(&self, cx: &Context) -> bool {
        self.cursors.contains_key(&cx.own_stream(Stream::Durable))
    }

    /// Whether release 0.1.7 has written this leaf's log, and has stored the reliable events without their positions.
    pub(crate) fn lacks_reliable_positions(&self, cx: &Context) -> bool {
        self.has_caught_up(cx) && !self.cursors.contains_key(&cx.own_stream(Stream::Reliable))
    }

    /// Drops the positions of a leaf's feed, also from the log.
    pub(crate) fn forget_positions(&mut self, stream: Stream, journal: &mut Journal, cx: &mut Context) {
        let own = cx.own_stream(Stream::Reliable);
        for (origin, _) in self.cursors.extract_if(.., |origin, _| origin.1 == stream && *origin != own) {
            journal.withdraw_cursor(origin, cx);
        }
        if stream == Stream::Reliable {
            self.reliable.retain(|source| *source == own.0);
        }
    }

    fn store(&self, offsets: impl Iterator<Item = (Origin, Position)>, journal: &mut Journal, cx: &mut Context) {
        let stored = &journal.ledger().offsets;
        let offsets: Vec<_> = offsets.filter(|(origin, at)| stored.get(origin) != Some(at)).collect();
        if !offsets.is_empty() && journal.is_logging() {
            for (origin, _) in &offsets {
                self.store_end_of_run(*origin, journal, cx);
            }
            journal.append(&LogRecord::Cursors(offsets), None, OnCommit::Nothing, cx);
        }
    }
}
