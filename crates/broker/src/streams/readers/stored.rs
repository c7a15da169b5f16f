//! Stores the cursors, from which a core broker continues after a restart.
//!
//! 1. A broker with durable subscriptions stores all its cursors regularly.
//! 2. A **hub**, which has had leaves, stores them for the plain subscriptions of those leaves. It stores a cursor while
//!    that is not live, and at a clean stop. It withdraws the position of a live cursor, because a crash would otherwise
//!    repeat the later events to its leaves. Their audits cover such a stream.
//! 3. The first fetch of a hub reaches back beyond its start only for events that no earlier run can have passed on.

use super::Readers;
use super::cursor::{Cursor, Presence};
use crate::context::{Context, Timer};
use crate::envelope::{Origin, PositionKind, RosterState, Stream};
use crate::journal::{CURSOR_STORE_INTERVAL, Journal, LogRecord, OnCommit};
use crate::{BrokerId, Position};
use std::collections::BTreeMap;
use std::time::Duration;

/// The state that a hub recovers from its earlier runs.
#[derive(Debug, Default)]
pub(super) struct Hub {
    /// The time from the start of its first run until that of this one.
    lifetime: Duration,
    /// For each broker of the roster, how long it had been absent at the start of this run.
    absences: BTreeMap<BrokerId, Duration>,
}

impl Hub {
    /// Returns `None` unless the roster shows a leaf.
    fn recover(journal: &Journal, downtime: Duration, cx: &Context) -> Option<Hub> {
        let roster = &journal.ledger().roster;
        let absences = roster.iter().map(|(id, record)| match record.entry.state {
            RosterState::Connected => (*id, Duration::ZERO),
            _ => (*id, record.age(cx).saturating_add(downtime)),
        });
        let has_leaves = !cx.config.leaf && roster.values().any(|it| it.entry.is_leaf());
        has_leaves.then(|| Hub { lifetime: journal.lifetime(cx), absences: absences.collect() })
    }
}

impl Readers {
    /// Sets the cursors to the positions that were recovered from the log, after this downtime.
    pub(crate) fn restore_cursors(&mut self, journal: &Journal, downtime: Duration, cx: &Context) {
        for (origin, offset) in &journal.ledger().offsets {
            self.reliable.extend((origin.1 == Stream::Reliable).then_some(origin.0));
            let presence = Presence::of_unheard(journal.is_retired(origin.0));
            self.cursors.insert(*origin, Cursor { presence, ..Cursor::after(*offset) });
        }
        self.hub = Hub::recover(journal, downtime, cx);
    }

    pub(crate) fn is_hub(&self) -> bool {
        self.hub.is_some()
    }

    /// Makes this broker a hub. It has then passed nothing on of the streams in which it has no position.
    pub(crate) fn note_leaf(&mut self, journal: &mut Journal, cx: &mut Context) {
        if self.hub.is_none() {
            self.hub = Some(Hub::default());
            for (origin, at) in self.offsets().filter(|(origin, at)| origin.1 == Stream::Durable && at.is_unset()) {
                journal.store_new_stream(origin, at, cx);
            }
        }
    }

    /// The time before this run's start in which a stream without a position may have events for the leaves.
    pub(super) fn unread_past(&self, origin @ (source, stream): Origin, journal: &Journal) -> Duration {
        let Some(Hub { lifetime, absences }) = &self.hub else { return Duration::ZERO };
        match stream {
            _ if journal.ledger().offsets.get(&origin).is_some_and(Position::is_unset) => *lifetime,
            Stream::Durable => Duration::ZERO,
            Stream::Reliable => absences.get(&source).map_or(*lifetime, |absence| *absence.min(lifetime)),
        }
    }

    /// Records that a hub meets a source for the first time. No position then means that it has passed nothing on.
    pub(super) fn note_unread(&self, source: BrokerId, journal: &mut Journal, cx: &mut Context) {
        if self.hub.is_some() && !journal.ledger().sources.contains_key(&source) {
            journal.store_new_stream((source, Stream::Durable), Position::default(), cx);
        }
    }

    /// Applies rule 1.
    pub(crate) fn store_cursors(&self, journal: &mut Journal, cx: &mut Context) {
        self.store(self.offsets(), journal, cx);
        cx.timers.set(Timer::StoreOffsets, Some(cx.now + CURSOR_STORE_INTERVAL));
    }

    /// Stores the positions in one source's streams, so that a restart does not make them look unread.
    pub(crate) fn store_cursors_of(&self, source: BrokerId, journal: &mut Journal, cx: &mut Context) {
        let offset = |stream| Some(((source, stream), self.cursors.get(&(source, stream))?.offset));
        self.store(Stream::ALL.into_iter().filter_map(offset), journal, cx);
    }

    /// Applies rule 2 to some streams of a broker without durable subscriptions.
    pub(crate) fn store_for_leaves(
        &self,
        origins: impl IntoIterator<Item = Origin>,
        journal: &mut Journal,
        cx: &mut Context,
    ) {
        let cursors = origins.into_iter().filter_map(|origin| Some((origin, self.cursors.get(&origin)?)));
        let (live, others): (Vec<_>, Vec<_>) = cursors.filter(|_| self.hub.is_some()).partition(|(_, it)| it.is_live());
        for (origin, _) in live {
            journal.withdraw_cursor(origin, cx);
        }
        self.store(
            others.into_iter().map(|(origin, it)| (origin, it.offset)).filter(|(_, at)| at.is_set()),
            journal,
            cx,
        );
    }

    /// Stores all positions of a hub that stops, which are then exact.
    pub(crate) fn store_final_cursors(&self, journal: &mut Journal, cx: &mut Context) {
        self.store(self.offsets().filter(|(_, at)| self.hub.is_some() && at.is_set()), journal, cx);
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
