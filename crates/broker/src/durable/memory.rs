//! The room for stored state: in a checkpoint, and in memory while the driver has none to spare.
//!
//! A shortage refuses only what a client asks to add, because that client gets the error. It removes nothing, and does
//! not apply to recovery, deletions, wills, merges of sessions, or the retained messages of other brokers. The driver
//! may keep a [reserve](crate::MemoryReserve) for what every client needs.

use crate::Refusal;
use crate::context::Context;
use crate::journal::{Journal, RetainedMap, is_deletion, retained_topic};
use enroute_filter::Event;

/// The part of a checkpoint's 1 GiB that retained messages, sessions, filter sets and states share.
const CHECKPOINT_BYTES: usize = 992 << 20;
/// During a shortage, a retained message may still grow to the next multiple of this size.
const REPLACEMENT_STEP: usize = 1 << 10;

/// The bytes by which sessions, sets and states may grow together. Retained messages always keep their whole limit.
pub(super) fn checkpoint_room(session_bytes: usize, journal: &Journal, cx: &Context) -> usize {
    let ledger = journal.ledger();
    let shared = CHECKPOINT_BYTES.saturating_sub(cx.config.retained.max_bytes.max(ledger.retained.bytes()));
    shared.saturating_sub(session_bytes + ledger.set_bytes + ledger.states.bytes())
}

/// Refuses new stored state during a shortage. `what` names it in the plural.
pub(super) fn check_memory(what: &str, cx: &Context) -> Result<(), Refusal> {
    let refusal = |limit| Refusal::Limit { what: format!("bytes of memory for new {what} (memory_limit)"), limit };
    cx.reached_memory_limit.map(refusal).map_or(Ok(()), Err)
}

/// The same for sessions and subscriptions, which may use the reserve.
pub(crate) fn check_subscriber_memory(what: &str, cx: &Context) -> Result<(), Refusal> {
    if cx.memory_reserve.admits_subscribers { Ok(()) } else { check_memory(what, cx) }
}

/// Refuses a retained message that would enlarge the map during a shortage.
pub(super) fn check_retained_memory(event: &Event, journal: &Journal, cx: &Context) -> Result<(), Refusal> {
    let Some(topic) = retained_topic(event).filter(|_| !is_deletion(event)) else { return Ok(()) };
    if cx.memory_reserve.admits_small_retained && RetainedMap::is_small(event) {
        return Ok(());
    }
    let replaced = journal.retained().get(topic).map_or(0, |current| current.event.as_bytes().len());
    if event.as_bytes().len() <= replaced.next_multiple_of(REPLACEMENT_STEP) {
        return Ok(());
    }
    check_memory("retained messages", cx)
}
