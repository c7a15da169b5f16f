//! Adds the events of a superseded session to the queue of the session that has replaced it.
//!
//! Both sessions may have queued the same events, and a queue lists only positions. An **inventory** therefore reads
//! the ids and ages of the queued events first. New events are appended to the log as for a backfill, and join the queue
//! as in an adoption, so every release that has sessions can read these entries.

use super::SessionStore;
use super::queue::{Audience, Body};
use crate::context::Context;
use crate::envelope::reserved::SESSION_NAME_PREFIX;
use crate::envelope::session::{Change, SessionDelivery};
use crate::journal::{Journal, LogRecord, OnCommit, SessionRecord, Step};
use crate::overlay::interest::Network;
use crate::{BrokerId, EventId, Position, Time};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most events that are put in order, which limits the size of that entry. A longer queue keeps its order.
const MAX_SORTED: usize = 200_000;
/// An inventory starts again when it has twice as many events as the queue, and this many more.
const MAX_SURPLUS: usize = 4_096;

/// The events that a session has had in its queue since the inventory began.
#[derive(Debug, Default)]
pub(super) struct Inventory {
    began: Time,
    /// The highest sequence number that has been examined.
    examined: u64,
    events: BTreeMap<EventId, Listed>,
    /// Whether late events have been added since the queue was last sorted.
    is_unsorted: bool,
}

/// An event of an inventory.
#[derive(Clone, Copy, Debug)]
struct Listed {
    at: Position,
    /// Its time of publication, in microseconds of the session clock.
    published: i128,
}

impl Inventory {
    /// Whether an event may belong before the end of the queue. A new one must not cost a sort of the whole queue.
    fn is_late(&self, event: &SessionDelivery, now: Time) -> bool {
        let next = self.events.range(event.id..).next();
        now.since(self.began) <= event.age || next.is_some_and(|(id, _)| id.origin == event.id.origin)
    }
}

/// Sorts events by their time of publication. That time is approximate, so the ids decide within each origin.
fn publication_order(mut events: Vec<(EventId, Listed)>) -> Vec<Position> {
    events.sort_by_key(|(_, listed)| listed.published);
    let mut by_origin = BTreeMap::<BrokerId, Vec<(EventId, Position)>>::new();
    for (id, listed) in &events {
        by_origin.entry(id.origin).or_default().push((*id, listed.at));
    }
    for events in by_origin.values_mut() {
        events.sort_unstable_by_key(|(id, _)| Reverse(*id));
    }
    events.iter().filter_map(|(id, _)| by_origin.get_mut(&id.origin)?.pop()).map(|(_, at)| at).collect()
}

impl SessionStore {
    /// Brings a session's inventory up to date. After `false`, the session is reported as ready when it can continue.
    pub(crate) fn take_inventory(&mut self, name: &Arc<str>, journal: &mut Journal, cx: &mut Context) -> bool {
        let (now, is_logging) = (journal.session_clock(cx).as_micros().cast_signed(), journal.is_logging());
        let limit = 2 * journal.session(name).map_or(0, |session| session.queue.len()) + MAX_SURPLUS;
        let kept = self.queues.inventories.remove(name).filter(|it| it.is_unsorted || it.events.len() <= limit);
        let mut inventory = kept.unwrap_or_else(|| Inventory { began: cx.now, ..Inventory::default() });
        let mut missing = None;
        while let Some((sequence, at)) = journal.session(name).and_then(|it| it.first_from(inventory.examined + 1)) {
            if let Some(body) = self.queues.cached(at) {
                let age = body.age + journal.age_with_downtime(at, body.stored, cx);
                inventory.events.insert(body.id, Listed { at, published: now - age.as_micros().cast_signed() });
            } else if is_logging {
                missing = Some(at);
                break;
            }
            inventory.examined = sequence;
        }
        if let Some(at) = missing {
            if at > journal.last_stored() {
                self.queues.wake_when_stored(name);
            } else {
                self.read_queued(name, at, journal, cx);
            }
        }
        self.queues.inventories.insert(name.clone(), inventory);
        missing.is_none()
    }

    pub(crate) fn drop_inventory(&mut self, name: &str) {
        self.queues.inventories.remove(name);
    }

    /// Forgets which events a session has had, because it ends or hands them to another.
    pub(crate) fn forget_merges(&mut self, name: &str) {
        self.drop_inventory(name);
        self.overlaps.end(name);
    }

    /// Removes the sessions that have inherited an event from its audience.
    pub(crate) fn exclude_heirs(&mut self, id: EventId, audience: &mut Audience, now: Time) {
        if self.overlaps.is_empty() {
            return;
        }
        let Audience { queued, passing, excluded } = audience;
        let excluded_name = |name: &str| Arc::from(format!("{SESSION_NAME_PREFIX}{name}"));
        // A session whose subscription is too young to queue the event still needs the inherited copy.
        passing.retain(|name| excluded.contains(&excluded_name(name)) || self.overlaps.admit(name, id, now));
        excluded.extend(queued.extract_if(.., |name| !self.overlaps.admit(name, id, now)).map(|it| excluded_name(&it)));
    }

    /// Queues the events that the session's complete inventory lacks. The queue's limit does not apply if there is a
    /// log, because the events have been accepted for the client already.
    pub(crate) fn queue_merged(
        &mut self,
        name: &Arc<str>,
        mut events: Vec<SessionDelivery>,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        let cx = &mut net.cx;
        let Some(inventory) = self.queues.inventories.get_mut(name) else { return };
        // The superseded session still has the subscriptions that the client has removed since.
        let current = journal.session(name).map(|session| session.subscriptions()).unwrap_or_default();
        let filters = current.iter().filter_map(|(_, value)| value.filter.as_ref());
        events.retain(|it| inventory.is_late(it, cx.now) || filters.clone().any(|filter| filter.matches(&it.event)));
        events.retain(|event| self.overlaps.admit(name, event.id, cx.now) && !inventory.events.contains_key(&event.id));
        inventory.is_unsorted |= events.iter().any(|event| inventory.is_late(event, cx.now));
        let (mut positions, mut bodies) = (Vec::new(), Vec::new());
        for SessionDelivery { id, event, age, is_durable, .. } in events {
            let body = Body { id, event: event.unshared(), stored: cx.uptime(), age, is_durable };
            if journal.has_log() {
                let record = LogRecord::Backfilled { name: format!("{SESSION_NAME_PREFIX}{name}").into(), id, age };
                journal.append(&record, Some(&event), OnCommit::Nothing, cx);
                positions.push(journal.last_appended());
                bodies.push(body);
            } else {
                self.enqueue(std::slice::from_ref(name), None, &body, journal, cx);
            }
        }
        self.requeue(name, Vec::new(), positions.clone(), journal, net);
        if journal.has_log() {
            self.queues.trim_cache(&net.cx);
        }
        for (at, body) in positions.into_iter().zip(bodies) {
            self.queues.cache(at, body);
        }
    }

    /// Sorts the events that no holder has received by their time of publication. The inventory must be complete.
    pub(crate) fn sort_merged(&mut self, name: &Arc<str>, journal: &mut Journal, net: &mut Network) {
        let (is_logging, queues) = (journal.is_logging(), &mut self.queues);
        let Some(session) = journal.ledger().sessions.sessions.get(name) else { return };
        let sent = session.sent.max(queues.cursor(name).unwrap_or(0));
        let Some(inventory) = queues.inventories.get_mut(name) else { return };
        // Without a log, an event would be gone as soon as it has left the queue.
        if !std::mem::take(&mut inventory.is_unsorted) || !is_logging {
            return;
        }
        let unsent: Vec<_> = session.queue.iter().copied().filter(|(sequence, _)| *sequence > sent).collect();
        if unsent.len() > MAX_SORTED {
            return;
        }
        let known = inventory.events.iter().map(|(id, listed)| (listed.at, (*id, *listed)));
        let known: BTreeMap<_, _> = known.collect();
        // An event that is queued twice has only one entry in the inventory. Its other copy stays where it is.
        let unsent: Vec<_> = unsent.into_iter().filter(|(_, at)| known.contains_key(at)).collect();
        let sorted = publication_order(unsent.iter().map(|(_, at)| known[at]).collect());
        let in_place = unsent.iter().zip(&sorted).take_while(|((_, at), wanted)| at == *wanted).count();
        let moved = unsent[in_place..].iter().map(|(sequence, _)| *sequence).collect();
        self.requeue(name, moved, sorted[in_place..].to_vec(), journal, net);
    }

    /// Removes events from a queue by their sequence numbers and adds others by their positions, in one entry.
    pub(crate) fn requeue(
        &mut self,
        name: &Arc<str>,
        ack: Vec<u64>,
        events: Vec<Position>,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        if !events.is_empty() {
            let (step, change) =
                (Step::Adopt { subscriptions: Vec::new(), events }, Change { ack, ..Change::default() });
            let record = SessionRecord::Changed { name: name.clone(), step, change };
            self.apply_session(&record, Time(0), journal, net);
            journal.append_session(record, &mut net.cx);
        }
    }
}
