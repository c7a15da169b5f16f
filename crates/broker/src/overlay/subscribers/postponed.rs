//! The durable events that slow clients have yet to get, as one range of each source.
//!
//! A range begins with the events that a client's full queue has given back. The client's later events of that source
//! extend it instead of being delivered, until a [rewind](crate::streams::rewinds) has brought them all.

use super::Clients;
use crate::common::{MAX_COVER_BYTES, cover};
use crate::context::Context;
use crate::envelope::{event_id, is_same_run};
use crate::{BrokerId, ClientId, EventId, Gap, MatchedSubscriptions, Position, Time};
use enroute_filter::{Event, Filter};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// A client's filters are tested one by one up to this number, or to that of all clients, whose matches the matcher would
/// find too.
const MAX_TESTED: usize = 16;
/// The cover of more subscriptions would take too long to compute.
const MAX_COVERED: usize = 65_536;

/// The postponed events of one client.
#[derive(Debug, Default)]
pub(crate) struct Postponed {
    pub(crate) ranges: BTreeMap<BrokerId, Range>,
    /// The ranges whose events a restore of their source may have taken.
    pub(crate) abandoned: Vec<Gap>,
    /// The rests of the ranges that have ended without their last events.
    pub(crate) skipped: Vec<Gap>,
    /// The creation times of the client's subscriptions.
    starts: BTreeSet<Time>,
}

/// The postponed events of one source.
#[derive(Debug)]
pub(crate) struct Range {
    /// The position up to which the client has its events.
    pub(crate) after: Position,
    pub(crate) last: Position,
    /// The time at which the last event was postponed.
    pub(crate) extended_at: Time,
    /// The value of `after` when a replay last found the source unreachable.
    pub(crate) absent_at: Option<Position>,
    /// From each position on, the events are for the subscriptions that existed at that time. A second reading of an
    /// event could not tell that, because a pause of this machine would count towards its age.
    dates: Vec<(Position, Time)>,
}

impl Range {
    fn of(id: EventId, dated: Time, now: Time) -> Range {
        let at = Position::from(id);
        let after = Position { number: at.number.saturating_sub(1), ..at };
        Range { after, last: at, extended_at: now, absent_at: None, dates: vec![(at, dated)] }
    }

    /// The events that the client still lacks.
    pub(crate) fn rest(&self, source: BrokerId) -> Gap {
        Gap { after: event_id(source, self.after), until: event_id(source, self.last) }
    }

    /// The time at which a subscription must have existed to get the event at a position.
    pub(crate) fn date_of(&self, at: Position) -> Time {
        self.dates[self.dates.partition_point(|(from, _)| *from <= at).saturating_sub(1)].1
    }
}

impl Postponed {
    /// Adds an event for the subscriptions that existed at `dated`.
    fn add(&mut self, id: EventId, dated: Time, now: Time) {
        let at = Position::from(id);
        let Some(range) = self.ranges.get_mut(&id.origin).filter(|range| range.last < at) else {
            let mut new = Range::of(id, dated, now);
            if let Some(old) = self.ranges.get(&id.origin) {
                // A restore has led the source back, but may have kept the first events of the range.
                new.after = new.after.min(old.after);
                self.abandoned.push(old.rest(id.origin));
            }
            self.ranges.insert(id.origin, new);
            return;
        };
        range.last = at;
        range.extended_at = now;
        let mut newer = self.starts.range((Bound::Excluded(range.date_of(at)), Bound::Unbounded));
        if newer.next().is_some_and(|start| *start <= dated) {
            range.dates.push((at, dated));
        }
    }
}

impl Clients {
    /// Records the events that a client's queue has given back, in the order of their delivery. Returns false if the
    /// client no longer has any subscription.
    pub(crate) fn postpone(&mut self, client: ClientId, events: &[(EventId, Time)], now: Time) -> bool {
        if !self.has_subscriptions(client) {
            return false;
        }
        if !self.postponed.contains_key(&client) {
            let starts = self.external(client).map(|it| it.created_at).collect();
            self.postponed.insert(client, Postponed { starts, ..Postponed::default() });
        }
        let postponed = self.postponed.entry(client).or_default();
        let mut restored = BTreeSet::new();
        for &(id, dated) in events {
            postponed.add(id, dated, now);
            let end = self.interrupted_runs.get(&id.origin).filter(|end| is_same_run(**end, id.into()));
            restored.extend(end.filter(|end| Position::from(id) <= **end).map(|_| id.origin));
        }
        postponed.abandoned.extend(restored.into_iter().map(|source| postponed.ranges[&source].rest(source)));
        true
    }

    /// Handles a gap in a durable stream. If it ends in another run, a restore may also have taken the events before it,
    /// which only the clients that kept up have got. A replay that starts before all of them would not notice that.
    /// Returns the ranges of that run that have already ended without their last events.
    pub(crate) fn note_durable_gap(&mut self, Gap { after, until }: Gap, cx: &mut Context) -> Vec<(ClientId, Gap)> {
        if after.incarnation == 0 || is_same_run(after.into(), until.into()) {
            return Vec::new();
        }
        self.interrupted_runs.insert(after.origin, after.into());
        for (client, postponed) in &mut self.postponed {
            if let Some(range) = postponed.ranges.get(&after.origin).filter(|it| it.after < after.into()) {
                postponed.abandoned.push(range.rest(after.origin));
                cx.queues.abandoned_ranges.push(*client);
            }
        }
        let skipped = self.clients.iter_mut().filter_map(|(id, it)| Some((*id, it.skipped.remove(&after.origin)?)));
        skipped.filter(|(_, rest)| is_same_run(rest.until.into(), after.into())).collect()
    }

    /// Remembers a range whose last events a replay has not found. They have expired or lost their subscription, unless
    /// a gap still shows that a restore has taken them.
    pub(crate) fn note_skipped(&mut self, client: ClientId, rest: Gap) {
        if let Some(client) = self.clients.get_mut(&client) {
            client.skipped.insert(rest.after.origin, rest);
        }
    }

    /// Removes the recipients of a durable event that still lack earlier ones of its source, and extends their ranges.
    /// Returns the clients of which a range has been abandoned.
    pub(super) fn withhold(
        &mut self,
        id: EventId,
        dated: Time,
        recipients: &mut Vec<(ClientId, MatchedSubscriptions)>,
        now: Time,
    ) -> Vec<ClientId> {
        let mut abandoned = Vec::new();
        recipients.retain(|(client, matched)| {
            let postponed = self.postponed.get_mut(client).filter(|it| it.ranges.contains_key(&id.origin));
            let Some(postponed) = postponed else { return true };
            postponed.add(id, dated, now);
            abandoned.extend((!postponed.abandoned.is_empty()).then_some(*client));
            if let (MatchedSubscriptions::Handles(handles), Some(client)) = (matched, self.clients.get(client)) {
                for (_, name) in &handles.definitions {
                    if let Some(slot) = client.subscriptions.get(name, &self.index) {
                        self.index.undefine(slot);
                    }
                }
            }
            false
        });
        abandoned
    }

    /// Notes a new subscription, which must not get the events that have been postponed so far.
    pub(super) fn note_start(&mut self, client: ClientId, now: Time) {
        if let Some(postponed) = self.postponed.get_mut(&client) {
            postponed.starts.insert(now);
        }
    }

    /// A filter that matches all events of a client's subscriptions.
    pub(crate) fn cover_of(&self, client: ClientId) -> Filter {
        if self.external(client).nth(MAX_COVERED).is_some() {
            return Filter::always();
        }
        cover(self.external(client).flat_map(|it| it.filter.conjunctions()), MAX_COVER_BYTES)
    }

    pub(crate) fn filter_of(&self, client: ClientId, name: &str) -> Option<&Filter> {
        Some(&self.index[self.clients.get(&client)?.subscriptions.get(name, &self.index)?].filter)
    }

    /// The sorted names of a client's subscriptions that match an event, and existed at `latest`.
    pub(crate) fn matching_names(&mut self, client: ClientId, event: &Event, latest: Time) -> Vec<Arc<str>> {
        let Some(names) = self.clients.get(&client).map(|it| &it.subscriptions) else { return Vec::new() };
        let slots = if names.len() <= MAX_TESTED.max(self.clients.len()) {
            names.slots().filter(|slot| self.index[*slot].filter.matches(event)).collect()
        } else {
            self.index.matches(event)
        };
        let own = slots.into_iter().filter(|slot| self.index.client(*slot) == client).map(|slot| &self.index[slot]);
        let mut names: Vec<_> = own.filter(|it| it.created_at <= latest).map(|it| it.name.text().clone()).collect();
        names.sort_unstable();
        names
    }
}
