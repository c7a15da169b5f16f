//! The queues of all sessions as one [owner](crate::durable::budget) of waiting entries.

use super::SessionStore;
use crate::Position;
use crate::context::Context;
use crate::journal::{Journal, Session, before, fair_level};
use std::sync::Arc;

const CAUSE: &str = "retention has deleted them";
/// Shares are in fractions of a byte, because a million sessions may share one event.
const SHARE_SHIFT: u32 = 20;

impl SessionStore {
    /// Returns whether a queue lists an entry, and notes its size if so.
    pub(crate) fn weigh_queued(&mut self, at: Position, bytes: u64) -> bool {
        let Some(reference) = self.queues.references.get_mut(&at) else { return false };
        self.queues.referenced_bytes -= u64::from(reference.bytes);
        reference.bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.queues.referenced_bytes += u64::from(reference.bytes);
        true
    }

    /// The known size of the queued events, each counted once.
    pub(crate) fn queued_bytes(&self) -> u64 {
        self.queues.referenced_bytes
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

    /// Removes the events up to `erased` from all queues. If the rest exceeds a size, the largest queues lose further
    /// events, but none after `upto`.
    pub(crate) fn evict_queued(
        &mut self,
        erased: Position,
        max_bytes: u64,
        upto: Position,
        journal: &mut Journal,
        cx: &mut Context,
    ) {
        if self.has_queued_upto(erased) {
            self.drop_queued(None, Position::default(), erased, CAUSE, journal, cx);
        }
        if self.queued_bytes() > max_bytes && self.has_queued_upto(upto) {
            for (name, cut) in self.cuts(max_bytes, upto, journal) {
                self.drop_queued(Some(&name), Position::default(), cut, CAUSE, journal, cx);
            }
        }
    }

    /// The part of an event's size that each of its queues bears.
    fn share(&self, at: Position) -> u64 {
        self.queues.references.get(&at).map_or(0, |it| (u64::from(it.bytes) << SHARE_SHIFT) / u64::from(it.queues))
    }

    /// The sessions that lose events, each with the last position that it loses.
    fn cuts(&self, max_bytes: u64, upto: Position, journal: &Journal) -> Vec<(Arc<str>, Position)> {
        let sessions = &journal.ledger().sessions.sessions;
        let size = |session: &Session| session.queue.iter().map(|(_, at)| self.share(*at)).sum::<u64>();
        let sizes: Vec<u64> = sessions.values().map(|session| size(session)).collect();
        let level = fair_level(sizes.clone(), max_bytes << SHARE_SHIFT);
        let cut = |session: &Session, mut size: u64| {
            let excess = session.queue.iter().map(|(_, at)| *at).take_while(|at| {
                let is_excess = size > level;
                size -= self.share(*at);
                is_excess
            });
            // A merged queue is not in the order of the log.
            excess.filter(|at| *at <= upto).max()
        };
        sessions.iter().zip(sizes).filter_map(|((name, it), size)| Some((name.clone(), cut(it, size)?))).collect()
    }
}
