//! The queues of sessions.
//!
//! A queue lists positions in the log, so an event is stored once however many sessions want it, and an idle session
//! costs nothing. Recovery rebuilds the queues by matching the log's events again, in order with the changes of the
//! filters. Recent events are cached, and older ones are read from the log when a holder is ready for them.
//!
//! An event that a session wants but does not queue **passes**: it waits in memory at its place in the order, and only
//! while the session has a holder.

use super::merge::Inventory;
use super::passing::{Passing, PassingMemory, PassingQueue};
use super::{SessionRead, SessionStore};
use crate::common::is_expired;
use crate::context::Context;
use crate::envelope::Stream;
use crate::envelope::reserved::SESSION_NAME_PREFIX;
use crate::envelope::reserved::attribute::{MQTT_QOS, MQTT_RETAIN};
use crate::envelope::session::{Change, SessionDelivery};
use crate::journal::{
    Entry, Journal, LogRecord, ReadOwner, ReadResult, Session, SessionRecord, Step, before, event_size,
};
use crate::overlay::subscribers::ANY_TIME;
use crate::{After, EventId, Position, Time};
use enroute_filter::{Event, ValueRef};
use std::collections::btree_map::Entry as MapEntry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The most events in all queues together. An event counts once for each session.
const MAX_TOTAL_QUEUED: usize = 10_000_000;
/// The size of the cache at a broker with a log.
const CACHE_BYTES: usize = 16 << 20;
/// The size of the cache at a broker without a log, where it holds the only copy of each event.
const MEMORY_BYTES: usize = 256 << 20;
/// The size of one read from the log.
const READ_BYTES: usize = 64 << 10;
/// The most bytes of passing events for one session, and by default for all.
const MAX_PASSING_BYTES: usize = 16 << 20;
const MAX_TOTAL_PASSING_BYTES: usize = 192 << 20;

/// An event with what its delivery needs.
#[derive(Clone, Debug)]
pub(crate) struct Body {
    pub(crate) id: EventId,
    pub(crate) event: Event,
    /// The broker's running time when the event arrived, and its age then.
    pub(crate) stored: Time,
    pub(crate) age: Duration,
    pub(crate) is_durable: bool,
}

impl Body {
    pub(super) fn size(&self) -> usize {
        self.event.as_bytes().len() + size_of::<Body>() + size_of::<Passing>()
    }

    fn of_entry(entry: &Entry, cx: &Context) -> Option<Body> {
        let durable = Some(Stream::Durable);
        let (id, age, is_durable) = match &entry.record {
            LogRecord::Published { .. } => (cx.own_id(entry.at), Duration::ZERO, true),
            LogRecord::Received { id, stream, .. } => (*id, Duration::ZERO, *stream == durable),
            LogRecord::ReceivedLate { id, stream, age, .. } => (*id, *age, *stream == durable),
            LogRecord::Backfilled { id, age, .. } | LogRecord::Redelivered { id, age, .. } => (*id, *age, true),
            _ => return None,
        };
        Some(Body { id, event: entry.event.as_ref()?.unshared(), stored: entry.stored, age, is_durable })
    }
}

/// The sessions that an event matches.
#[derive(Debug, Default)]
pub(crate) struct Audience {
    pub(crate) queued: Vec<Arc<str>>,
    pub(crate) passing: Vec<Arc<str>>,
    /// The sessions that would queue it but have subscribed later, each named with [`SESSION_NAME_PREFIX`].
    pub(crate) excluded: Vec<Arc<str>>,
}

/// A position that some queue lists.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reference {
    pub(super) queues: u32,
    /// The size of its event. After a restart, it is 0 until retention reads the event.
    pub(super) bytes: u32,
}

#[derive(Debug, Default)]
pub(super) struct Queues {
    pub(super) references: BTreeMap<Position, Reference>,
    /// The sum of their sizes.
    pub(super) referenced_bytes: u64,
    total: usize,
    cache: BTreeMap<Position, Body>,
    cached_bytes: usize,
    /// The sessions whose events are being delivered.
    readers: BTreeMap<Arc<str>, Reader>,
    passing: PassingMemory,
    /// The sessions into which others are being merged.
    pub(super) inventories: BTreeMap<Arc<str>, Inventory>,
    /// Those that may have an event to deliver, and those whose next event is not stored yet.
    ready: BTreeSet<Arc<str>>,
    unstored: BTreeSet<Arc<str>>,
}

/// The events that some sessions have lost.
pub(super) struct Loss {
    /// The last of those sessions.
    session: Arc<str>,
    /// The number of events in all of them.
    events: u64,
}

/// The next event for a session's holders.
struct Next {
    /// Its number in the queue, or `None` if it passes.
    sequence: Option<u64>,
    body: Body,
    /// Its present age.
    age: Duration,
    is_redelivery: bool,
}

/// The progress of delivery for one session.
#[derive(Debug, Default)]
struct Reader {
    /// The highest sequence number that has been delivered.
    cursor: u64,
    /// The events that a holder has left unacknowledged while others stay.
    returned: BTreeSet<u64>,
    passing: PassingQueue,
}

impl Queues {
    pub(super) fn total(&self) -> usize {
        self.total
    }

    /// The event at a position, if it is cached.
    pub(super) fn cached(&self, at: Position) -> Option<&Body> {
        self.cache.get(&at)
    }

    /// The highest sequence number that has been delivered, if the session's events are being delivered.
    pub(super) fn cursor(&self, name: &str) -> Option<u64> {
        self.readers.get(name).map(|reader| reader.cursor)
    }

    pub(super) fn retain(&mut self, at: Position) {
        self.references.entry(at).or_default().queues += 1;
        self.total += 1;
    }

    pub(super) fn release(&mut self, at: Position) {
        let MapEntry::Occupied(mut references) = self.references.entry(at) else { return };
        references.get_mut().queues -= 1;
        self.total -= 1;
        if references.get().queues == 0 {
            self.referenced_bytes -= u64::from(references.remove().bytes);
            self.cached_bytes -= self.cache.remove(&at).map_or(0, |body| body.size());
        }
    }

    pub(super) fn push(&mut self, name: &Arc<str>, session: &mut Session, at: Position) {
        session.last_sequence += 1;
        session.queue.push_back((session.last_sequence, at));
        self.retain(at);
        self.wake(name);
    }

    fn wake(&mut self, name: &Arc<str>) {
        if self.readers.contains_key(name) || self.inventories.contains_key(name) {
            self.ready.insert(name.clone());
        }
    }

    pub(super) fn wake_when_stored(&mut self, name: &Arc<str>) {
        self.unstored.insert(name.clone());
    }

    pub(super) fn cache(&mut self, at: Position, body: Body) {
        if self.references.contains_key(&at)
            && let MapEntry::Vacant(vacant) = self.cache.entry(at)
        {
            self.cached_bytes += vacant.insert(body).size();
        }
    }

    /// Shrinks the cache to its limit. The log has all its events.
    pub(super) fn trim_cache(&mut self, cx: &Context) {
        while self.cached_bytes > CACHE_BYTES.min(cx.reader_memory.share() / 2)
            && let Some((_, body)) = self.cache.pop_first()
        {
            self.cached_bytes -= body.size();
        }
    }
}

/// Whether an event enters the queues of sessions. A retained message is durable even with QoS 0, but only passes.
///
/// Log format 1 queued it. Recovery must number a queue as its writer did, so that format keeps its rule.
fn may_queue(event: &Event, is_durable: bool, is_format_1: bool) -> bool {
    event.get(MQTT_QOS).is_some() || is_durable && (is_format_1 || event.get(MQTT_RETAIN) != Some(ValueRef::Bool(true)))
}

/// Filling queues.
impl SessionStore {
    /// The sessions that want an event which was published no later than `latest`.
    pub(crate) fn audience(&mut self, event: &Event, is_durable: bool, latest: Time, journal: &Journal) -> Audience {
        let is_format_1 = journal.is_logging() && !journal.records_lineage();
        self.find_audience(event, || may_queue(event, is_durable, is_format_1), latest, journal)
    }

    /// Whether a filter of any session matches an event.
    pub(crate) fn has_match(&mut self, event: &Event) -> bool {
        !self.filters.matches(event).is_empty()
    }

    fn find_audience(
        &mut self,
        event: &Event,
        may_queue: impl FnOnce() -> bool,
        latest: Time,
        journal: &Journal,
    ) -> Audience {
        let mut audience = Audience::default();
        if !self.has_filters() {
            return audience;
        }
        let mut matches = self.filters.matches(event);
        matches.sort_unstable();
        let may_queue = may_queue();
        for same in matches.chunk_by(|a, b| a.session == b.session) {
            let name = &same[0].session;
            let Some(session) = journal.session(name) else { continue };
            let subscriptions = || same.iter().filter_map(|it| session.get(&it.key));
            let older = || subscriptions().filter(|it| it.subscribed_at <= latest);
            if may_queue && older().any(|it| it.value.is_queued) {
                audience.queued.push(name.clone());
                continue;
            }
            if may_queue && subscriptions().any(|it| it.value.is_queued) {
                audience.excluded.push(format!("{SESSION_NAME_PREFIX}{name}").into());
            }
            if older().next().is_some() && self.queues.readers.contains_key(name) {
                audience.passing.push(name.clone());
            }
        }
        audience
    }

    /// Adds the event at a position to queues that have room. The others lose it.
    fn push_to_queues(
        &mut self,
        names: &[Arc<str>],
        at: Position,
        has_room: bool,
        journal: &mut Journal,
    ) -> Option<Loss> {
        let (queues, mut full) = (&mut self.queues, None);
        for name in names {
            let Some(session) = journal.sessions_mut().sessions.get_mut(name) else { continue };
            if has_room && session.queue.len() < session.max_queued as usize && queues.total < MAX_TOTAL_QUEUED {
                queues.push(name, session, at);
            } else {
                session.lost += 1;
                full = Some(Loss { session: name.clone(), events: full.map_or(1, |others: Loss| others.events + 1) });
            }
        }
        full
    }

    /// Queues an event that has just been appended at a position, or without one an event that stays in memory.
    pub(crate) fn enqueue(
        &mut self,
        names: &[Arc<str>],
        at: Option<Position>,
        body: &Body,
        journal: &mut Journal,
        cx: &mut Context,
    ) {
        if names.is_empty() {
            return;
        }
        let has_room = at.is_some() || self.queues.cached_bytes + body.size() <= MEMORY_BYTES;
        if at.is_some() {
            self.queues.trim_cache(cx);
        }
        let at = at.unwrap_or_else(|| cx.next_event_id().into());
        if let Some(loss) = self.push_to_queues(names, at, has_room, journal) {
            self.losses.note_drop(&loss.session, loss.events, "its queue is full", cx);
        }
        self.weigh_queued(at, event_size(&body.event));
        self.queues.cache(at, Body { event: body.event.unshared(), ..*body });
    }

    /// Passes an event to sessions with holders, once the log is stored up to `at`. A full buffer drops its oldest.
    pub(crate) fn pass(
        &mut self,
        names: &[Arc<str>],
        at: Option<Position>,
        body: &Body,
        journal: &Journal,
        cx: &mut Context,
    ) {
        if names.is_empty() {
            return;
        }
        let (body, queues) = (Arc::new(Body { event: body.event.unshared(), ..*body }), &mut self.queues);
        let (memory, mut dropped) = (&mut queues.passing, 0);
        memory.add(&body);
        for name in names {
            let session = journal.ledger().sessions.sessions.get(name);
            let Some((reader, session)) = queues.readers.get_mut(name).zip(session) else { continue };
            dropped += reader.passing.shorten(MAX_PASSING_BYTES, 0, memory);
            reader.passing.push(Passing { after: session.last_sequence, at, body: Arc::clone(&body) }, memory);
            queues.ready.insert(name.clone());
        }
        memory.release(body);
        let limit = cx.config.passing_bytes.unwrap_or(MAX_TOTAL_PASSING_BYTES);
        dropped += memory.enforce(limit, queues.readers.values_mut().map(|reader| &mut reader.passing));
        cx.counters.lost_overflow += dropped;
    }

    pub(crate) fn passing_memory(&self) -> usize {
        self.queues.passing.bytes()
    }

    /// The size of the queued events that no log has.
    pub(crate) fn only_copies(&self, journal: &Journal) -> usize {
        if journal.is_logging() { 0 } else { self.queues.cached_bytes }
    }

    /// The size of the queued events that are in memory although the log has them.
    pub(crate) fn cached_copies(&self, journal: &Journal) -> usize {
        self.queues.cached_bytes - self.only_copies(journal)
    }

    /// Passes a retained message to the connected sessions that have subscribed to it between two times.
    pub(crate) fn pass_to_later_subscribers(
        &mut self,
        id: EventId,
        event: &Event,
        between: [Time; 2],
        journal: &Journal,
        cx: &mut Context,
    ) {
        let [earlier, mut later] = between.map(|latest| self.find_audience(event, || false, latest, journal).passing);
        later.retain(|name| earlier.binary_search(name).is_err());
        let body = Body { id, event: event.clone(), stored: cx.uptime(), age: Duration::ZERO, is_durable: false };
        self.pass(&later, None, &body, journal, cx);
    }

    /// Offers the sessions a durable event of this broker that has just been appended.
    pub(crate) fn offer_published(&mut self, at: Position, event: &Event, journal: &mut Journal, cx: &mut Context) {
        let mut audience = self.audience(event, true, ANY_TIME, journal);
        self.exclude_heirs(cx.own_id(at), &mut audience, cx.now);
        let Audience { queued, passing, .. } = audience;
        if !queued.is_empty() || !passing.is_empty() {
            let (id, event) = (cx.own_id(at), event.clone());
            let body = Body { id, event, stored: cx.uptime(), age: Duration::ZERO, is_durable: true };
            self.enqueue(&queued, Some(at), &body, journal, cx);
            self.pass(&passing, Some(at), &body, journal, cx);
        }
    }

    /// Repeats the queueing of an entry's event during recovery.
    pub(crate) fn recover_queued(&mut self, at: Position, record: &LogRecord, event: &Event, journal: &mut Journal) {
        let (is_durable, excluded) = match record {
            LogRecord::Received { stream, excluded, .. } | LogRecord::ReceivedLate { stream, excluded, .. } => {
                (*stream == Some(Stream::Durable), &excluded[..])
            }
            LogRecord::Published { .. } | LogRecord::PublishedOnce(_) | LogRecord::Session(_) => (true, &[][..]),
            _ => return,
        };
        let excluded: BTreeSet<&str> = excluded.iter().filter_map(|it| it.strip_prefix(SESSION_NAME_PREFIX)).collect();
        let is_format_1 = !journal.has_recorded_run(at.incarnation);
        let mut names =
            self.find_audience(event, || may_queue(event, is_durable, is_format_1), ANY_TIME, journal).queued;
        names.retain(|name| !excluded.contains(&**name));
        self.push_to_queues(&names, at, true, journal);
        self.weigh_queued(at, event_size(event));
    }

    /// Counts the events that wait in a persistent session as lost, because the session has expired.
    pub(crate) fn note_session_expiry(&mut self, name: &str, is_cut_short: bool, journal: &Journal, cx: &mut Context) {
        let Some(session) = journal.session(name).filter(|it| it.standing.is_persistent) else { return };
        let has_expired = |at: Position| {
            let body = self.queues.cached(at);
            body.is_some_and(|it| is_expired(&it.event, it.age + journal.age_with_downtime(at, it.stored, cx)))
        };
        let waiting = session.queue.iter().filter(|(_, at)| !has_expired(*at)).count();
        self.losses.note_expiry(name, waiting as u64, is_cut_short, cx);
    }

    /// Warns the operator of lost events that sessions may have wanted.
    pub(crate) fn note_session_gap(&mut self, gap: crate::Gap, cx: &mut Context) {
        if self.has_filters() && gap != crate::Gap::unreachable(gap.after) {
            self.losses.note_gap(gap, cx);
        }
    }

    pub(super) fn drop_queued(
        &mut self,
        name: Option<&Arc<str>>,
        after: Position,
        upto: Position,
        cause: &str,
        journal: &mut Journal,
        cx: &mut Context,
    ) {
        if let Some(loss) = self.apply_drop(name, after, upto, journal) {
            self.losses.note_drop(&loss.session, loss.events, cause, cx);
            journal.append_session(SessionRecord::Dropped { name: name.cloned(), after, upto }, cx);
        }
    }

    /// Removes a range of the log from the queue of one session, or from all queues.
    pub(super) fn apply_drop(
        &mut self,
        name: Option<&Arc<str>>,
        after: Position,
        upto: Position,
        journal: &mut Journal,
    ) -> Option<Loss> {
        let (queues, mut loss) = (&mut self.queues, None);
        let sessions = journal.sessions_mut().sessions.range_mut(name.cloned().unwrap_or_default()..);
        for (name, session) in sessions.take_while(|(it, _)| name.is_none_or(|name| name == *it)) {
            let length = session.queue.len();
            session.queue.retain(|(_, at)| {
                let is_gone = after < *at && *at <= upto;
                if is_gone {
                    queues.release(*at);
                }
                !is_gone
            });
            let count = (length - session.queue.len()) as u64;
            if count > 0 {
                session.lost += count;
                queues.wake(name);
                loss = Some(Loss {
                    session: name.clone(),
                    events: loss.map_or(count, |others: Loss| others.events + count),
                });
            }
        }
        loss
    }
}

/// Delivering from queues.
impl SessionStore {
    /// Starts to deliver a session's events from the oldest, unless that is under way.
    pub(crate) fn start_delivering(&mut self, name: &Arc<str>) {
        self.queues.readers.entry(name.clone()).or_default();
        self.queues.wake(name);
    }

    /// Stops delivering, and returns the highest sequence number that was delivered.
    pub(crate) fn stop_delivering(&mut self, name: &str) -> u64 {
        let mut reader = self.queues.readers.remove(name).unwrap_or_default();
        reader.passing.shorten(0, 0, &mut self.queues.passing);
        reader.cursor
    }

    /// Whether every event of a session's queue has been delivered.
    pub(crate) fn has_delivered_all(&self, name: &str, journal: &Journal) -> bool {
        let cursor = self.queues.cursor(name).unwrap_or(0);
        journal.session(name).is_none_or(|session| session.first_from(cursor + 1).is_none())
    }

    /// Delivers again the events that a departed holder has not acknowledged.
    pub(crate) fn return_deliveries(&mut self, name: &Arc<str>, sequences: BTreeSet<u64>) {
        if let Some(reader) = self.queues.readers.get_mut(name) {
            reader.returned.extend(sequences);
        }
        self.wake_session(name);
    }

    /// Reports a session by [`SessionStore::take_ready_session`], because its holders have room again.
    pub(crate) fn wake_session(&mut self, name: &Arc<str>) {
        self.queues.wake(name);
    }

    pub(crate) fn take_ready_session(&mut self) -> Option<Arc<str>> {
        self.queues.ready.pop_first()
    }

    /// Wakes the sessions whose next event waited for the log, which has made progress or has failed.
    pub(crate) fn wake_unstored_sessions(&mut self) {
        self.unstored_bytes = 0;
        let queues = &mut self.queues;
        queues.ready.extend(std::mem::take(&mut queues.unstored));
    }

    /// The next event for a session's holders. After `None`, the session is reported as ready when it has another.
    pub(crate) fn next_delivery(
        &mut self,
        name: &Arc<str>,
        journal: &mut Journal,
        cx: &mut Context,
    ) -> Option<SessionDelivery> {
        let mut expired = Vec::new();
        let mut next = self.take_next(name, journal, cx);
        while let Some(Next { sequence, .. }) = next.take_if(|it| is_expired(&it.body.event, it.age)) {
            expired.extend(sequence);
            next = self.take_next(name, journal, cx);
        }
        if !expired.is_empty() {
            cx.counters_ext.expired += expired.len() as u64;
            let session = journal.sessions_mut().sessions.get_mut(name)?;
            for at in expired.iter().filter_map(|sequence| session.acknowledge(*sequence)) {
                self.queues.release(at);
            }
            let change = Change { ack: expired, ..Change::default() };
            journal.append_session(SessionRecord::Changed { name: name.clone(), step: Step::Update, change }, cx);
        }
        let Next { sequence, body: Body { id, event, is_durable, .. }, age, is_redelivery } = next?;
        Some(SessionDelivery { sequence: sequence.unwrap_or(0), id, event, age, is_durable, is_redelivery })
    }

    fn take_next(&mut self, name: &Arc<str>, journal: &mut Journal, cx: &mut Context) -> Option<Next> {
        let is_unstored = |at: Position| journal.is_logging() && at > journal.last_stored();
        let (queues, session) = (&mut self.queues, journal.ledger().sessions.sessions.get(name)?);
        let reader = queues.readers.get_mut(name)?;
        while let Some(&first) = reader.returned.first()
            && session.first_from(first).is_none_or(|(sequence, _)| sequence != first)
        {
            reader.returned.pop_first();
        }
        let queued = session.first_from(reader.returned.first().copied().unwrap_or(reader.cursor + 1));
        let passing = reader.passing.front().filter(|it| queued.is_none_or(|(sequence, _)| it.after < sequence));
        let at = match passing {
            Some(passing) => passing.at,
            None => queued.map(|(_, at)| at),
        };
        if at.is_some_and(is_unstored) {
            queues.unstored.insert(name.clone());
            return None;
        }
        if passing.is_some() {
            let body = reader.passing.pop(&mut queues.passing)?;
            let age = body.age + cx.uptime().since(body.stored);
            return Some(Next { sequence: None, body, age, is_redelivery: false });
        }
        let (sequence, at) = queued?;
        let Some(body) = queues.cache.get(&at).cloned() else {
            self.read_queued(name, at, journal, cx);
            return None;
        };
        let is_redelivery = reader.returned.remove(&sequence) || sequence <= session.sent;
        reader.cursor = reader.cursor.max(sequence);
        let age = body.age + journal.age_with_downtime(at, body.stored, cx);
        Some(Next { sequence: Some(sequence), body, age, is_redelivery })
    }

    /// Reads a queued event for the delivery or the inventory, unless the session has a read. Its end wakes both.
    pub(super) fn read_queued(&mut self, name: &Arc<str>, at: Position, journal: &mut Journal, cx: &mut Context) {
        if !self.reading.insert(name.clone()) {
            return;
        }
        let bytes = READ_BYTES.min(cx.reader_memory.portion());
        let read = journal.start_read(ReadOwner::Session, After::Position(before(at)), bytes, cx);
        self.reads.insert(read, SessionRead { session: name.clone(), needed: at });
    }

    /// Ends a read, if it is for a session.
    pub(crate) fn take_session_read(&mut self, read: u64) -> Option<SessionRead> {
        self.reads.remove(&read)
    }

    #[inline]
    pub(crate) fn has_ready_session(&self) -> bool {
        !self.queues.ready.is_empty()
    }

    /// Caches the result of a read.
    pub(crate) fn on_read_for_session(
        &mut self,
        SessionRead { session, needed }: SessionRead,
        found: ReadResult,
        journal: &mut Journal,
        cx: &mut Context,
    ) {
        let lost = found.lost.map(|(lost, _)| lost);
        if journal.is_logging() {
            self.queues.trim_cache(cx);
        }
        let queues = &mut self.queues;
        for entry in &found.entries {
            if queues.references.contains_key(&entry.at)
                && let Some(body) = Body::of_entry(entry, cx)
            {
                queues.cache(entry.at, body);
            }
        }
        if queues.references.contains_key(&needed) && !queues.cache.contains_key(&needed) {
            let upto = lost.unwrap_or(needed).max(needed);
            self.drop_queued(Some(&session), before(needed), upto, "a part of the log is unreadable", journal, cx);
        }
        self.end_session_read(&session);
    }

    pub(crate) fn end_session_read(&mut self, name: &Arc<str>) {
        self.reading.remove(name);
        self.wake_session(name);
    }
}
