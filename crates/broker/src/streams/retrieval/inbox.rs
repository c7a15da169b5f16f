//! The messages of each source that a retrieval has delivered, and those that it holds back.

use crate::common::invariants::{Checked, ensure};
use crate::context::Context;
use crate::envelope::Trail;
use crate::envelope::event_id;
use crate::journal::{retained_topic, stated_time};
use crate::overlay::subscribers::Clients;
use crate::{BrokerId, EventId, Position, Time};
use enroute_filter::{Event, Filter};
use std::collections::{BTreeMap, BTreeSet};

/// The most bytes of held messages. Of further ones only the last position is kept, and the replay has to bring them.
const MAX_HELD_BYTES: usize = 16 << 20;
/// The most ids, and the most topics, that are remembered to avoid duplicates.
pub(super) const MAX_REMEMBERED: usize = 16_384;

/// The last copy of a source that has bypassed a replay, with the time and filter of that replay's request. Younger
/// subscriptions have had those of their messages up to that copy which the filter does not match.
#[derive(Debug)]
struct Bypass {
    at: Position,
    requested_at: Time,
    filter: Filter,
}

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct Inbox {
    progress: BTreeMap<BrokerId, Progress>,
    queues: BTreeMap<BrokerId, Queue>,
    held_bytes: usize,
    bypassed: BTreeMap<BrokerId, Bypass>,
    /// The recent deliveries, some of which the positions do not show.
    delivered: BTreeSet<EventId>,
    /// The stated time of the last delivered message of each retained topic, or 0 if its repair was deferred.
    pub(super) topics: BTreeMap<String, u64>,
}

/// The deliveries of one source.
#[derive(Debug, Default)]
struct Progress {
    last: Position,
    delivered_at: Time,
    trail: Trail,
    /// The latest range that the deliveries have crossed without proof that it has no message. It excludes both ends.
    unproven: [Position; 2],
    /// Only the subscriptions up to this time can have missed a message of that range.
    unproven_for: Time,
}

/// The copies of one source that wait for the replay.
#[derive(Debug, Default)]
struct Queue {
    /// Each message has the time of its arrival.
    messages: BTreeMap<Position, (Event, Time)>,
    /// The last message for which there was no room.
    overflow: Option<Position>,
    /// The time at which the queue began, or the source's position last moved.
    stalled_since: Time,
    /// The arrival of the latest copy.
    heard_at: Time,
}

fn held_size(event: &Event) -> usize {
    event.as_bytes().len() + size_of::<(Position, Event, Time)>()
}

/// Positions.
impl Inbox {
    pub(super) fn last(&self, source: BrokerId) -> Option<Position> {
        self.progress.get(&source).map(|it| it.last)
    }

    /// The positions that have moved since a time.
    pub(super) fn positions_since(&self, start: Time) -> BTreeMap<BrokerId, Position> {
        self.progress.iter().filter(|(_, it)| it.delivered_at >= start).map(|(source, it)| (*source, it.last)).collect()
    }

    /// Whether a later message has been delivered, although this one may be missing.
    pub(super) fn is_overtaken(&self, id: EventId) -> bool {
        let range = self.progress.get(&id.origin).map(|it| it.unproven);
        range.is_some_and(|[after, before]| after < id.into() && before > id.into()) && !self.remembers(id)
    }

    /// The time of the youngest subscription that can have missed an overtaken message of a source.
    pub(super) fn overtaken_for(&self, source: BrokerId) -> Time {
        self.progress.get(&source).map_or_else(Time::default, |it| it.unproven_for)
    }

    /// Whether the deliveries in order have reached a message.
    pub(super) fn has_passed(&self, id: EventId) -> bool {
        self.progress.get(&id.origin).is_some_and(|it| it.trail.has_passed(id.into())) && !self.is_overtaken(id)
    }

    pub(super) fn remembers(&self, id: EventId) -> bool {
        self.delivered.contains(&id)
    }

    /// Records that messages before this one may be missing for the subscriptions up to a time.
    pub(super) fn skip_to(&mut self, id: EventId, subscribed_by: Time) {
        let progress = self.progress.entry(id.origin).or_default();
        if progress.last < id.into() {
            (progress.unproven, progress.unproven_for) = ([progress.last, id.into()], subscribed_by);
        }
    }

    pub(super) fn advance(&mut self, id: EventId, cx: &Context) {
        let (at, is_late) = (Position::from(id), self.is_overtaken(id));
        let progress = self.progress.entry(id.origin).or_default();
        if !(progress.trail.has_passed(at) || is_late && at < progress.last) {
            (progress.last, progress.delivered_at) = (at, cx.now);
        }
        progress.trail.push(at);
        if is_late {
            self.remember_id(id);
        }
        if self.progress.len() > cx.config.brokers {
            self.progress.pop_first();
        }
        if let Some(queue) = self.queues.get_mut(&id.origin) {
            queue.stalled_since = cx.now;
        }
    }

    pub(super) fn remember_id(&mut self, id: EventId) {
        if self.delivered.len() >= MAX_REMEMBERED {
            self.delivered.pop_first();
        }
        self.delivered.insert(id);
    }

    pub(super) fn note_bypass(&mut self, id: EventId, requested_at: Time, filter: &Filter, cx: &Context) {
        match self.bypassed.get_mut(&id.origin) {
            Some(known) if known.requested_at == requested_at => known.at = id.into(),
            _ => _ = self.bypassed.insert(id.origin, Bypass { at: id.into(), requested_at, filter: filter.clone() }),
        }
        if self.bypassed.len() > cx.config.brokers {
            self.bypassed.pop_first();
        }
    }

    pub(super) fn remember_topic(&mut self, event: &Event) {
        if let Some((topic, stated)) = retained_topic(event).zip(stated_time(event))
            && (self.topics.len() < MAX_REMEMBERED || self.topics.contains_key(topic))
        {
            self.topics.insert(topic.to_owned(), stated);
        }
    }

    /// Delivers the next message of a source to the subscriptions that retrieved at the time `latest`.
    pub(super) fn deliver(&mut self, id: EventId, event: &Event, latest: Time, to: &mut Clients, cx: &mut Context) {
        let bypass = self.bypassed.get(&id.origin).filter(|it| it.at > id.into() && !it.filter.matches(event));
        let latest = bypass.map_or(latest, |it| latest.min(it.requested_at));
        to.deliver_retrieved(id, event, latest, cx);
        self.advance(id, cx);
        self.remember_topic(event);
    }
}

/// Held messages.
impl Inbox {
    pub(super) fn check_invariants(&self) -> Checked {
        let held = self.queues.values().flat_map(|queue| queue.messages.values());
        let bytes: usize = held.map(|(event, _)| held_size(event)).sum();
        ensure!(self.held_bytes == bytes, "the size of the held copies is miscounted");
        for (source, queue) in &self.queues {
            ensure!(!queue.messages.is_empty() || queue.overflow.is_some(), "an empty queue holds back {source}");
        }
        Ok(())
    }

    pub(super) fn hold(&mut self, id: EventId, event: &Event, now: Time) {
        let queue = self.queues.entry(id.origin).or_insert_with(|| Queue { stalled_since: now, ..Queue::default() });
        queue.heard_at = now;
        if self.held_bytes >= MAX_HELD_BYTES {
            queue.overflow = queue.overflow.max(Some(id.into()));
        } else if queue.messages.insert(id.into(), (event.unshared(), now)).is_none() {
            self.held_bytes += held_size(event);
        }
    }

    pub(super) fn is_holding(&self, source: BrokerId) -> bool {
        self.queues.contains_key(&source)
    }

    /// The sources with held messages, each with the time since which it has made no progress.
    pub(super) fn stalled(&self) -> impl Iterator<Item = (BrokerId, Time)> {
        self.queues.iter().map(|(source, queue)| (*source, queue.stalled_since))
    }

    /// The arrival of the latest copy of a source with held messages.
    pub(super) fn heard_at(&self, source: BrokerId) -> Time {
        self.queues.get(&source).map_or_else(Time::default, |queue| queue.heard_at)
    }

    pub(super) fn arrival_of(&self, id: EventId) -> Option<Time> {
        Some(self.queues.get(&id.origin)?.messages.get(&id.into())?.1)
    }

    pub(super) fn first_held(&self, source: BrokerId) -> Option<(Position, &Event)> {
        self.queues.get(&source)?.messages.first_key_value().map(|(at, (event, _))| (*at, event))
    }

    pub(super) fn last_held(&self, source: BrokerId) -> Option<Position> {
        self.queues.get(&source)?.messages.keys().next_back().copied()
    }

    pub(super) fn has_overflow(&self, source: BrokerId) -> bool {
        self.queues.get(&source).is_some_and(|queue| queue.overflow.is_some())
    }

    /// Delivers the held messages of a source that the replay has reached. It drops the late copies of an earlier run,
    /// which a replay with the filter `requested` would have brought if they were the new events of a restored source.
    pub(super) fn release(
        &mut self,
        source: BrokerId,
        upto: Position,
        requested: &Filter,
        clients: &mut Clients,
        cx: &mut Context,
    ) {
        let last = self.last(source).filter(|last| *last <= upto);
        for (at, (event, arrived)) in self.take_held(source, upto) {
            let id = event_id(source, at);
            if last <= Some(at) || self.is_overtaken(id) || self.has_passed(id) || !requested.matches(&event) {
                self.deliver(id, &event, arrived, clients, cx);
            }
        }
    }

    pub(super) fn release_all(&mut self, source: BrokerId, clients: &mut Clients, cx: &mut Context) {
        for (at, (event, arrived)) in self.take_held(source, Position { incarnation: u64::MAX, number: u64::MAX }) {
            self.deliver(event_id(source, at), &event, arrived, clients, cx);
        }
    }

    fn take_held(&mut self, source: BrokerId, upto: Position) -> Vec<(Position, (Event, Time))> {
        let Some(queue) = self.queues.get_mut(&source) else { return Vec::new() };
        let taken: Vec<_> = queue.messages.extract_if(..=upto, |_, _| true).collect();
        queue.overflow.take_if(|at| *at <= upto);
        if queue.messages.is_empty() && queue.overflow.is_none() {
            self.queues.remove(&source);
        }
        self.held_bytes -= taken.iter().map(|(_, (event, _))| held_size(event)).sum::<usize>();
        taken
    }
}
