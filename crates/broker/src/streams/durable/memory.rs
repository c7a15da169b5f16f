//! The memory that stored state takes, and the refusals while the driver has none to spare.
//!
//! A shortage refuses only what a client asks to add, because that client gets the error. It removes nothing, and does
//! not apply to recovery, deletions, wills, merges of sessions, or the retained messages of other brokers.

use super::Durables;
use crate::context::Context;
use crate::envelope::session::{Edit, Then};
use crate::streams::journal::{Journal, is_deletion, retained_topic};
use crate::{Refusal, StoredMemory};
use enroute_filter::Event;

/// The estimated memory of one item with its indexes, besides its encoded bytes.
const SESSION_OVERHEAD: usize = 1_100;
const FILTER_OVERHEAD: usize = 600;
const QUEUED_OVERHEAD: usize = 64;
/// During a shortage, a retained message may still grow to the next multiple of this size.
const REPLACEMENT_STEP: usize = 1 << 10;

/// Refuses new stored state during a shortage. `what` names it in the plural.
pub(crate) fn check_memory(what: &str, cx: &Context) -> Result<(), Refusal> {
    let refusal = |limit| Refusal::Limit { what: format!("bytes of memory for new {what} (memory_limit)"), limit };
    cx.reached_memory_limit.map(refusal).map_or(Ok(()), Err)
}

/// Refuses a retained message that would enlarge the map during a shortage.
pub(super) fn check_retained_memory(event: &Event, journal: &Journal, cx: &Context) -> Result<(), Refusal> {
    let Some(topic) = retained_topic(event).filter(|_| !is_deletion(event)) else { return Ok(()) };
    let replaced = journal.retained().get(topic).map_or(0, |current| current.event.as_bytes().len());
    if event.as_bytes().len() <= replaced.next_multiple_of(REPLACEMENT_STEP) {
        return Ok(());
    }
    check_memory("retained messages", cx)
}

impl Durables {
    /// Refuses a holder's edit that adds a subscription or a retained message during a shortage.
    pub(crate) fn check_edit_memory(
        &self,
        name: &str,
        edit: &Edit,
        then: Then,
        journal: &Journal,
        cx: &Context,
    ) -> Result<(), Refusal> {
        // A will leaves with the session's last edit, or with one that stores nothing. No client could get an error.
        if cx.reached_memory_limit.is_none() || then != Then::Keep || edit.change.put.is_empty() {
            return Ok(());
        }
        if let Some(session) = journal.session(name)
            && edit.change.put.iter().any(|(key, value)| value.filter.is_some() && session.get(key).is_none())
        {
            check_memory("subscriptions of stored sessions", cx)?;
        }
        let published = edit.publish.as_ref().filter(|_| self.retained.keeps_retained());
        published.map_or(Ok(()), |event| check_retained_memory(event, journal, cx))
    }

    pub(crate) fn stored_memory(&self, journal: &Journal, durable_cache: usize) -> StoredMemory {
        let (ledger, retained) = (journal.ledger(), journal.retained());
        let sessions = self.sessions.bytes()
            + ledger.sessions.sessions.len() * SESSION_OVERHEAD
            + self.sessions.filter_count() * FILTER_OVERHEAD
            + self.sessions.queued() * QUEUED_OVERHEAD;
        StoredMemory {
            retained: retained.memory(),
            sessions: sessions + self.sessions.only_copies(journal),
            filter_sets: ledger.set_bytes + self.sets.clauses() * FILTER_OVERHEAD,
            tables: ledger.states.bytes(),
            passing: self.sessions.passing_memory(),
            durable_cache,
        }
    }
}
