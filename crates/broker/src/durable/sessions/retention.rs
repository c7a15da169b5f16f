//! The queues of sessions as [owners](crate::durable::budget) of waiting entries. All have one mean size of an event.

use super::SessionStore;
use crate::Position;
use crate::context::Context;
use crate::journal::{Journal, Session, before};
use std::sync::Arc;

const CAUSE: &str = "retention has deleted them";

impl SessionStore {
    /// The number of events that some queue lists.
    fn distinct_events(&self) -> u64 {
        self.queues.references.len() as u64
    }

    /// Counts the size of an event that has just been offered to the queues.
    pub(super) fn weigh_queued(&self, at: Position, bytes: u64, journal: &mut Journal) {
        if self.queues.references.contains_key(&at) {
            let weight = journal.session_weight_mut();
            weight.shrink_to(self.distinct_events() - 1);
            weight.add(bytes);
        }
    }

    /// Returns whether a queue lists an entry, and learns from its size if so.
    pub(crate) fn sample_queued(&self, at: Position, bytes: u64, journal: &mut Journal) -> bool {
        let is_queued = self.queues.references.contains_key(&at);
        if is_queued {
            journal.session_weight_mut().sample(bytes, self.distinct_events());
        }
        is_queued
    }

    /// The estimated size of the queued events, each counted once.
    pub(crate) fn queued_bytes(&self, journal: &Journal) -> u64 {
        journal.ledger().weights.sessions.estimate(self.distinct_events())
    }

    fn mean_bytes(&self, journal: &Journal) -> u64 {
        self.queued_bytes(journal).checked_div(self.distinct_events()).unwrap_or(0)
    }

    /// The estimated size of each queue.
    pub(crate) fn queue_sizes<'a>(&self, journal: &'a Journal) -> impl Iterator<Item = (&'a Arc<str>, u64)> + use<'a> {
        let mean = self.mean_bytes(journal);
        journal.ledger().sessions.sessions.iter().map(move |(name, session)| (name, mean * session.backlog()))
    }

    /// Whether a queue lists an event up to this position.
    pub(crate) fn has_queued_upto(&self, upto: Position) -> bool {
        self.queued_range(upto).is_some()
    }

    /// The position before the first of those events, and that of the last.
    pub(crate) fn queued_range(&self, upto: Position) -> Option<(Position, Position)> {
        let queued = || self.queues.references.range(..=upto).map(|(at, _)| *at);
        Some((before(queued().next()?), queued().next_back()?))
    }

    /// The sessions whose queues exceed a size, each with the position up to which it loses events, at most `upto`.
    pub(crate) fn cuts(&self, level: u64, upto: Position, journal: &Journal) -> Vec<(Arc<str>, Position)> {
        let is_needed = level < self.queued_bytes(journal) && self.has_queued_upto(upto);
        let Some(kept) = level.checked_div(self.mean_bytes(journal)).filter(|_| is_needed) else { return Vec::new() };
        let cut = |session: &Session| {
            // A merged queue is not in the order of the log.
            let excess = session.queue.iter().take(session.backlog().saturating_sub(kept) as usize);
            excess.map(|(_, at)| *at).filter(|at| *at <= upto).max()
        };
        let sessions = journal.ledger().sessions.sessions.iter();
        sessions.filter_map(|(name, session)| Some((name.clone(), cut(session)?))).collect()
    }

    /// Removes the events up to `erased` from all queues, and further ones from the queues with `cuts`.
    pub(crate) fn evict_queued(
        &mut self,
        erased: Position,
        cuts: &[(Arc<str>, Position)],
        journal: &mut Journal,
        cx: &mut Context,
    ) {
        if self.has_queued_upto(erased) {
            self.drop_queued(None, Position::default(), erased, CAUSE, journal, cx);
        }
        for (name, upto) in cuts {
            self.drop_queued(Some(name), Position::default(), *upto, CAUSE, journal, cx);
        }
    }
}
