//! Delivery from the log to the consumers of a durable subscription, and their acknowledgements.
//!
//! A consumer that has caught up gets new events as soon as they are stored. One without room falls back to reading the
//! log, [together with the others](super::read_ahead) that are behind.

use super::read_ahead::Next;
use super::set::{KEY_HANDOVER_DELAY, OpenEvent};
use super::{Consumers, Reread};
use crate::common::{PeerFilter, ReaderId, Room, is_expired};
use crate::context::Context;
use crate::durable::schedule::{DISK_RETRY_DELAY, NamedTask, Schedule};
use crate::durable::stores::{Incoming, Stores};
use crate::durable::subscriptions::SubscriptionStore;
use crate::journal::{
    Journal, LogRecord, Matched, OnCommit, ReadOwner, ReadResult, Subscription, Weight, before, entry_size,
};
use crate::output::Output;
use crate::overlay::interest::Network;
use crate::streams::gaps::{Audience, Cause, report};
use crate::{After, ClientId, Delivery, EventId, Gap, Position, Refusal, Reply, RequestId};
use enroute_filter::{Event, ValueRef};
use std::sync::Arc;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64;

/// The size of a read that fetches an open event again.
const REREAD_BYTES: usize = 64 << 10;
/// The most separate ranges that acknowledgements from an earlier incarnation may create.
const MAX_EARLY_RANGES: usize = 131_072;

/// The hash of an event's ordering key. Equal numbers hash alike, and events without the attribute have no order.
fn hash_key(event: &Event, key: &str) -> Option<u64> {
    event.read_key(key, |value| match value {
        ValueRef::String(text) => xxh3_64(text.as_bytes()),
        ValueRef::Float(number) if number as i64 as f64 == number => xxh3_64(&(number as i64).to_le_bytes()),
        ValueRef::Int(number) => xxh3_64(&number.to_le_bytes()),
        other => xxh3_64(format!("{other:?}").as_bytes()),
    })
}

/// Repeats a read, because the disk does not return the entries at the moment.
fn retry_read_later(name: &Arc<str>, schedule: &mut Schedule, cx: &mut Context) {
    schedule.add_for(cx.now + DISK_RETRY_DELAY, name, NamedTask::Read, cx);
}

/// An event whose entry has just been stored.
#[derive(Clone, Copy)]
pub(crate) struct StoredEvent<'a> {
    pub(crate) at: Position,
    pub(crate) id: EventId,
    pub(crate) age: Duration,
    pub(crate) event: &'a Event,
    pub(crate) matched: &'a Matched,
}

impl Consumers {
    /// Delivers as much as the consumers have room for, and reads the log if they need more.
    pub(crate) fn dispatch(&mut self, name: &Arc<str>, stores: &mut Stores, journal: &mut Journal, net: &mut Network) {
        let mut expired = Vec::new();
        while self.deliver_next(name, stores, journal, net)
            || self.open_next(name, &mut expired, stores, journal, &mut net.cx)
        {}
        self.correct_backlog(name, &expired, journal, &mut net.cx);
        if let Some(consumer) = self.by_name.get_mut(name)
            && !consumer.is_handover_due
            && consumer.has_blocked_keys()
        {
            consumer.is_handover_due = true;
            stores.schedule.add_for(net.cx.now + KEY_HANDOVER_DELAY, name, NamedTask::Handover, &mut net.cx);
        }
    }

    /// Continues the deliveries to a consumer that has waited for memory.
    pub(crate) fn reopen(
        &mut self,
        client: ClientId,
        name: &Arc<str>,
        stores: &mut Stores,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        if let Some(consumer) = self.by_name.get_mut(name) {
            consumer.set_room(client, Room::Open);
            self.dispatch(name, stores, journal, net);
        }
    }

    pub(crate) fn awaits_slice(&self) -> bool {
        self.catch_up.slices.has_waiting()
    }

    /// Runs the next [slice](super::slices) of the catch-up.
    pub(crate) fn run_slice(&mut self, stores: &mut Stores, journal: &mut Journal, net: &mut Network) {
        self.catch_up.slices.begin(stores.schedule, &mut net.cx);
        while let Some(name) = self.catch_up.slices.next_turn(stores.schedule, &mut net.cx) {
            self.dispatch(&name, stores, journal, net);
        }
        self.catch_up.end_slice(stores.schedule, journal, &mut net.cx);
    }

    /// Delivers, drops or dead-letters one ready event. Returns false if none can be handled now.
    fn deliver_next(&mut self, name: &Arc<str>, stores: &mut Stores, journal: &mut Journal, net: &mut Network) -> bool {
        let Some(subscription) = journal.ledger().subscriptions.get(name) else { return false };
        let Some(consumer) = self.by_name.get(name) else { return false };
        let Some((at, client)) = consumer.next_delivery() else { return false };
        let Some(open) = consumer.get(at) else { return false };
        let Some(event) = open.event.clone() else {
            self.reread(name, at, journal, &mut net.cx);
            return false;
        };
        let id = open.id;
        let tries = open.tries;
        let age = open.age + journal.age_with_downtime(at, open.stored, &net.cx);
        let matched = journal.remaining_names(name, at, &open.matched);
        if matched.is_empty() && !open.matched.is_empty() {
            // Each name has succeeded in some attempt.
            self.end_event(name, at, journal, &mut net.cx);
        } else if is_expired(&event, age) {
            net.cx.counters_ext.expired += 1;
            self.end_event(name, at, journal, &mut net.cx);
        } else if subscription.defined_at > at && !subscription.filter.matches(&event) {
            net.cx.counters_ext.discarded += 1;
            self.end_event(name, at, journal, &mut net.cx);
        } else if open.failures >= subscription.details.settings.max_attempts {
            self.dead_letter(name, at, Incoming { id, age, event: &event }, stores, journal, net);
        } else {
            let subscriptions = std::iter::once(name).chain(&*matched).cloned().collect();
            journal.inherit_unknown_age(id, at, &mut net.cx);
            net.cx.counters.delivered += 1;
            let mut delivery = Delivery { id, event: event.as_bytes().clone(), subscriptions };
            let room = net.cx.count_delivery(ReaderId::Consumer(client, name.clone()), &mut delivery);
            if let Some(consumer) = self.by_name.get_mut(name) {
                consumer.mark_in_flight(at, client, net.cx.now);
                consumer.set_room(client, room);
            }
            net.cx.out.push(Output::DeliverDurably { client, at, delivery, durable: true, age, tries });
        }
        true
    }

    /// Processes one entry that has been read, or asks for more. Returns false if there is nothing to do now.
    fn open_next(
        &mut self,
        name: &Arc<str>,
        expired: &mut Vec<(Position, u64)>,
        stores: &mut Stores,
        journal: &mut Journal,
        cx: &mut Context,
    ) -> bool {
        let stored = journal.last_stored();
        let Some(subscription) = journal.ledger().subscriptions.get(name) else { return false };
        let Some(consumer) = self.by_name.get_mut(name) else { return false };
        consumer.offset = subscription.acked.skip_acked(consumer.offset);
        let is_paused = self.paused.get(name).is_some_and(|upto| consumer.offset < *upto);
        // A count of the backlog is exact only if no event is opened while it runs.
        if consumer.is_live || subscription.details.needs_count || is_paused {
            return false;
        }
        if consumer.offset >= stored {
            consumer.is_live = consumer.has_members();
            self.catch_up.remove(name);
            return false;
        }
        if !consumer.wants_more() {
            return false;
        }
        let next = match subscription.span.skip(consumer.offset, stored) {
            start if start > consumer.offset => Next::SkipTo(start),
            _ if !self.catch_up.slices.take_step(name, stores.schedule, cx) => return false,
            _ => self.catch_up.next(name, &subscription.filter, consumer.offset),
        };
        let queued = match next {
            Next::Entry(queued) => queued,
            Next::SkipTo(offset) => {
                consumer.offset = offset;
                return true;
            }
            Next::Wait => {
                self.catch_up.read_backlogs(stores.schedule, journal, cx);
                return false;
            }
        };
        let entry = &queued.entry;
        consumer.offset = entry.at;
        if subscription.acked.has(entry.at) {
            return true;
        }
        if let LogRecord::GapForAll(gap) = entry.record {
            if !journal.is_past_delay(gap) {
                consumer.note_gap(entry.at, gap);
                report(gap, Cause::Stored, Audience::of(consumer.clients()), cx);
            }
        } else if let Some((id, age)) = subscription.offer(name, cx.identity.id, entry)
            && let Some(event) = entry.event.clone()
        {
            match is_expired(&event, age + journal.age_with_downtime(entry.at, entry.stored, cx)) {
                true => expired.push((entry.at, entry_size(&entry.record, Some(&event)))),
                false => {
                    let open = OpenEvent::new(id, entry.stored, age, event, entry.record.matched());
                    self.open_event(name, entry.at, open, stores.subscriptions, journal);
                }
            }
        }
        true
    }

    fn open_event(
        &mut self,
        name: &Arc<str>,
        at: Position,
        mut open: OpenEvent,
        subscriptions: &SubscriptionStore,
        journal: &Journal,
    ) {
        let Some(subscription) = journal.ledger().subscriptions.get(name) else { return };
        let Some(consumer) = self.by_name.get_mut(name) else { return };
        let key = subscription.details.settings.key.as_deref().filter(|_| consumer.is_shared);
        let key = key.zip(open.event.as_ref()).and_then(|(key, event)| hash_key(event, key));
        // An earlier incarnation may have delivered it, if that had the subscription.
        let is_old = at <= journal.recovered_upto() && subscriptions.created_at(name).is_none();
        open.tries = u8::from(consumer.is_shared && is_old);
        consumer.open(at, open, key);
    }

    /// Removes the events from the backlog that were found to be expired. The backlog of a consumer that has finished
    /// everything is known exactly, and is corrected too.
    fn correct_backlog(
        &mut self,
        name: &Arc<str>,
        expired: &[(Position, u64)],
        journal: &mut Journal,
        cx: &mut Context,
    ) {
        let Some(consumer) = self.by_name.get(name) else { return };
        let next = consumer.oldest();
        let is_live = consumer.is_live;
        let offset = consumer.offset;
        cx.counters_ext.expired += expired.len() as u64;
        let ranges: Vec<_> = expired.iter().map(|(at, bytes)| (consumer.acked_range_around(*at), *bytes)).collect();
        for same in ranges.chunk_by(|(one, _), (other, _)| one == other) {
            let events = same.len() as u64;
            journal.deduct_acknowledged(name, Weight { events, bytes: same.iter().map(|(_, bytes)| bytes).sum() });
            let record = LogRecord::AckedRange { name: name.clone(), range: same[0].0, events, next };
            journal.append(&record, None, OnCommit::Nothing, cx);
        }
        let Some(subscription) = journal.ledger().subscriptions.get(name) else { return };
        let surplus = subscription.waiting.saturating_sub(subscription.unstored);
        if is_live && next.is_none() && surplus > 0 {
            // A new filter can match events that the consumer has passed. Unless the cursor passes them too, retention
            // would subtract them again, and then delete a backlog that seems empty. The cursor must not pass a gap.
            let cursor = subscription.cursor();
            let has_gap = cursor < journal.ledger().last_missing || !subscription.details.pending_gaps.is_empty();
            let range = match cursor < subscription.defined_at {
                true if has_gap => return,
                true => (Position::default(), offset),
                false => Default::default(),
            };
            let record = LogRecord::AckedRange { name: name.clone(), range, events: surplus, next };
            journal.append(&record, None, OnCommit::Nothing, cx);
        }
    }

    /// Reads an open event again, unless such a read is under way.
    fn reread(&mut self, name: &Arc<str>, at: Position, journal: &mut Journal, cx: &mut Context) {
        let Some(consumer) = self.by_name.get_mut(name).filter(|it| it.pending_read.is_none()) else { return };
        let bytes = REREAD_BYTES.min(cx.reader_memory.portion());
        let read = journal.start_read(ReadOwner::Consumers, After::Position(before(at)), bytes, cx);
        self.rereads.insert(read, Reread { name: name.clone(), needed: at });
        consumer.pending_read = Some(read);
    }

    pub(crate) fn has_read(&self, read: u64) -> bool {
        self.rereads.contains_key(&read) || self.catch_up.has_read(read)
    }

    /// The subscriptions that take part in a read, with their filters, if it is a shared one.
    pub(crate) fn filters_of_read(&self, read: u64) -> Option<impl Iterator<Item = (&Arc<str>, &Arc<PeerFilter>)>> {
        self.catch_up.has_read(read).then(|| self.catch_up.filters_of(read))
    }

    pub(crate) fn on_read(
        &mut self,
        read: u64,
        found: ReadResult,
        stores: &mut Stores,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        if let Some(reread) = self.rereads.remove(&read) {
            self.on_reread(read, &reread, &found, stores, journal, net);
        } else if found.lost.is_some() || found.entries.is_empty() {
            for name in self.catch_up.on_read_failed(read) {
                match found.lost {
                    Some((lost, _)) => self.skip_lost(&name, lost, stores, journal, net),
                    None => retry_read_later(&name, stores.schedule, &mut net.cx),
                }
            }
            self.catch_up.end_step(read, stores.schedule, journal, &mut net.cx);
        } else {
            self.catch_up.on_read(read, found.entries);
            self.distribute_read(read, stores, journal, net);
        }
    }

    /// Passes the next entries of a shared read to the consumers.
    pub(crate) fn distribute_read(&mut self, read: u64, stores: &mut Stores, journal: &mut Journal, net: &mut Network) {
        let Some(served) = self.catch_up.distribute(read, stores.subscriptions, &net.cx) else { return };
        for name in served {
            self.dispatch(&name, stores, journal, net);
        }
        self.catch_up.end_step(read, stores.schedule, journal, &mut net.cx);
    }

    pub(crate) fn on_read_overdue(&mut self, schedule: &mut Schedule, journal: &mut Journal, cx: &mut Context) {
        self.catch_up.on_read_overdue(schedule, journal, cx);
    }

    pub(crate) fn stop_expecting(&mut self) {
        self.catch_up.stop_expecting();
    }

    /// Takes the result of [`Consumers::reread`]. It is stale if the consumer has been replaced since.
    fn on_reread(
        &mut self,
        read: u64,
        &Reread { ref name, needed }: &Reread,
        found: &ReadResult,
        stores: &mut Stores,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        let Some(consumer) = self.by_name.get_mut(name).filter(|it| it.pending_read == Some(read)) else { return };
        consumer.pending_read = None;
        if found.entries.is_empty() && found.lost.is_none() {
            return retry_read_later(name, stores.schedule, &mut net.cx);
        }
        for entry in &found.entries {
            consumer.cache(entry, needed);
        }
        if consumer.get(needed).is_some_and(|open| open.event.is_none()) {
            self.report_unreadable(name, before(needed), needed, journal, &mut net.cx);
            self.end_event(name, needed, journal, &mut net.cx);
        }
        self.dispatch(name, stores, journal, net);
    }

    /// Moves a consumer past the entries up to `lost`, which the log does not have.
    fn skip_lost(
        &mut self,
        name: &Arc<str>,
        lost: Position,
        stores: &mut Stores,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        if let Some(consumer) = self.by_name.get_mut(name).filter(|it| it.offset < lost) {
            let offset = std::mem::replace(&mut consumer.offset, lost);
            self.report_unreadable(name, offset, lost, journal, &mut net.cx);
        }
        self.dispatch(name, stores, journal, net);
    }

    /// Reports a range that the log does not have, unless the subscription is known to have had nothing in it.
    fn report_unreadable(
        &self,
        name: &Arc<str>,
        after: Position,
        until: Position,
        journal: &mut Journal,
        cx: &mut Context,
    ) {
        let ledger = journal.ledger();
        // A count after a seek or a change of the filter has not seen the events in a damaged part.
        let is_uncounted = |it: &Subscription| it.defined_at > after && !journal.may_have_evicted(until);
        if ledger.last_missing > after
            || ledger.subscriptions.get(name).is_some_and(|it| it.waiting > 0 || is_uncounted(it))
        {
            self.record_gap(name, Gap { after: cx.own_id(after), until: cx.own_id(until) }, journal, cx);
        }
    }

    /// Delivers an event that has just been stored to those of these subscriptions that have caught up.
    pub(crate) fn deliver_stored(
        &mut self,
        StoredEvent { at, id, age, event, matched }: StoredEvent,
        names: &[Arc<str>],
        stores: &mut Stores,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        let now = net.cx.uptime();
        for name in names {
            let Some(subscription) = journal.count_stored(name, at) else { continue };
            let is_wanted = !subscription.acked.has(at);
            let Some(consumer) = self.by_name.get_mut(name).filter(|it| is_wanted && (it.is_live || it.has_members()))
            else {
                continue;
            };
            if !consumer.is_live {
                self.catch_up.slices.note_new_event();
            } else if consumer.wants_more() {
                let open = OpenEvent::new(id, now, age, event.clone(), matched.clone());
                self.open_event(name, at, open, stores.subscriptions, journal);
                self.dispatch(name, stores, journal, net);
            } else {
                (consumer.is_live, consumer.offset) = (false, consumer.offset.max(before(at)));
            }
        }
    }

    /// The entry for an acknowledgement, or `None` if the client is not attached.
    fn acknowledge_durable(
        &mut self,
        client: ClientId,
        name: &Arc<str>,
        at: Position,
        journal: &mut Journal,
        cx: &Context,
    ) -> Option<LogRecord> {
        let consumer = self.by_name.get_mut(name).filter(|it| it.has(client))?;
        if consumer.is_shared {
            return Some(self.finish_event(Some(client), name, at, journal, cx));
        }
        // A position from another broker's log must not acknowledge events that are still to come here.
        let at = at.min(journal.last_stored());
        let closed = consumer.acknowledge_upto(client, at, cx.now);
        journal.deduct_acknowledged(name, closed);
        Some(LogRecord::Acknowledged {
            name: name.clone(),
            upto: at,
            acked: Vec::new(),
            events: closed.events,
            next: consumer.oldest(),
        })
    }

    /// Closes one event, and returns the entry that records it. `client` is the consumer that acknowledged it, if any.
    fn finish_event(
        &mut self,
        client: Option<ClientId>,
        name: &Arc<str>,
        at: Position,
        journal: &mut Journal,
        cx: &Context,
    ) -> LogRecord {
        if let Some(open) = self.by_name.get(name).and_then(|consumer| consumer.get(at)) {
            journal.deduct_acknowledged(name, Weight { events: 1, bytes: open.bytes });
        }
        let (now, stored) = (cx.now, journal.last_stored());
        let subscription = journal.ledger().subscriptions.get(name);
        let mut range = (at, at);
        let mut events = 0;
        let mut next = None;
        if let (Some(consumer), Some(subscription)) = (self.by_name.get_mut(name), subscription) {
            events = u64::from(consumer.finish(client, at, now));
            next = consumer.oldest();
            if at <= consumer.offset {
                // Only a later event acknowledges a gap.
                let pending = (!subscription.details.pending_gaps.is_empty()).then_some(subscription.last_gap_at);
                let next_gap = consumer.gaps.iter().map(|gap| gap.at).chain(pending).filter(|gap| at < *gap).min();
                let (after, last) = consumer.acked_range_around(at);
                range = (after, next_gap.map_or(last, |gap| last.min(before(gap))));
            } else if at <= stored && !subscription.acked.has(at) && subscription.acked.range_count() < MAX_EARLY_RANGES
            {
                // An earlier incarnation delivered it.
                range = (before(at), at);
                // Retention has already deducted a carried event that has expired, and the count must never be too low.
                events = u64::from(at > journal.evicted_upto());
            }
        }
        LogRecord::AckedRange { name: name.clone(), range, events, next }
    }

    /// Removes an event from the backlog without an acknowledgement.
    pub(super) fn end_event(&mut self, name: &Arc<str>, at: Position, journal: &mut Journal, cx: &mut Context) {
        let record = self.finish_event(None, name, at, journal, cx);
        journal.append(&record, None, OnCommit::Nothing, cx);
    }

    /// Reports a stored gap to the consumers that have caught up. The others read it from the log.
    pub(crate) fn deliver_stored_gap(&mut self, at: Position, gap: Gap, cx: &mut Context) {
        for consumer in self.by_name.values_mut().filter(|consumer| consumer.is_live) {
            consumer.offset = consumer.offset.max(at);
            consumer.note_gap(at, gap);
            report(gap, Cause::Stored, Audience::of(consumer.clients()), cx);
        }
    }

    pub(crate) fn on_ack(
        &mut self,
        (client, request): (ClientId, RequestId),
        name: &Arc<str>,
        upto: Position,
        stores: &mut Stores,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        if let Err(refusal) = journal.check_durable(name) {
            return journal.refuse_fenced(client, request, refusal, &mut net.cx);
        }
        self.cancel_retry(client, name, upto, stores.schedule, &mut net.cx);
        let Some(record) = self.acknowledge_durable(client, name, upto, journal, &net.cx) else {
            return net.cx.refuse(client, request, Refusal::TakenOver { name: name.clone() });
        };
        journal.append(&record, None, OnCommit::Reply(client, request, Reply::Stored), &mut net.cx);
        self.dispatch(name, stores, journal, net);
    }
}
