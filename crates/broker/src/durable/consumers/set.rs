//! The consumers of one durable subscription, and the state of each event from being read until it is acknowledged.
//!
//! An **open** event is in one of four states: ready for a consumer, in flight at one, waiting for its backoff, or
//! queued after an earlier event with the same ordering key. Only the first open event of a key is ever ready or in
//! flight, so a key may move to another consumer at any time without changing its order.

use crate::common::invariants::{Checked, ensure};
use crate::common::{Charge, Room, Window};
use crate::journal::{Entry, MAX_PENDING_GAPS, Matched, Settings, Weight, before, message_size, size_of_names};
use crate::{ClientId, ConsumerLimits, EventId, Gap, Position, Retry, Time};
use enroute_filter::Event;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The most open events of a subscription. Later ones stay in the log.
const MAX_OPEN: usize = 65_536;
/// The most bytes of open events that stay in memory. Others are read again when they are needed.
const MAX_CACHED_BYTES: usize = 16 << 20;
const MIN_ACK_WAIT: Duration = Duration::from_millis(100);
/// A consumer that is full and has finished nothing for this long hands its idle keys to other consumers.
pub(super) const KEY_HANDOVER_DELAY: Duration = Duration::from_secs(1);
/// A consumer without an ack timeout counts as stalled when it has finished nothing for this long.
const STALL_THRESHOLD: Duration = Duration::from_secs(60);

/// The consumers and open events of one durable subscription.
#[derive(Debug, Default)]
pub(super) struct ConsumerSet {
    /// At most one, unless the subscription is shared.
    members: Vec<Member>,
    pub(super) is_shared: bool,
    /// Whether the log has been read to its end, so that new events are opened as they are stored.
    pub(super) is_live: bool,
    /// The number of the pending read of an open event.
    pub(super) pending_read: Option<u64>,
    /// Every wanted event up to here is open or acknowledged.
    pub(super) offset: Position,
    /// Whether a timer will look for keys to hand over.
    pub(super) is_handover_due: bool,
    /// The gaps in the log that have been reported, until a later event is acknowledged. New members get them too.
    pub(super) gaps: Vec<StoredGap>,
    open: BTreeMap<Position, OpenEvent>,
    /// The memory of the open events that are cached.
    cache: Charge,
    /// Ready events that any member may get.
    ready: BTreeSet<Position>,
    /// The open events of each key, by the key's hash.
    keys: BTreeMap<u64, VecDeque<Position>>,
    ack_rate: AckRate,
    /// Dead letters in this incarnation.
    pub(super) given_up: u64,
}

/// A gap with the position of its entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoredGap {
    pub(super) at: Position,
    pub(super) gap: Gap,
}

#[derive(Debug)]
struct Member {
    client: ClientId,
    limits: ConsumerLimits,
    window: Window,
    /// Its room in the memory of all readers.
    room: Room,
    /// Ready events whose keys belong to this member.
    ready: BTreeSet<Position>,
    /// Events that timed out here since the member stalled. They still occupy its capacity.
    overdue: BTreeSet<Position>,
    /// The time when it last finished an event, or got one while it had none.
    since: Time,
    /// The next check of its ack timeout.
    next_check: Time,
    /// Whether its ack timeout has passed since it last finished an event.
    is_stalled: bool,
    /// Whether it has handed its keys to others until it finishes an event.
    is_slow: bool,
    /// The [fence](crate::journal::Journal::fence) that has to be stored before it gets any event.
    fence: Option<Position>,
}

/// An event that has been read and is not acknowledged.
#[derive(Debug)]
pub(super) struct OpenEvent {
    pub(super) id: EventId,
    pub(super) stored: Time,
    /// Its age when it was stored.
    pub(super) age: Duration,
    /// `None` if it is not cached.
    pub(super) event: Option<Event>,
    /// It is cached together with the event.
    pub(super) matched: Matched,
    /// The size that it has in its backlog.
    pub(super) bytes: u64,
    key: Option<u64>,
    holder: Option<ClientId>,
    /// Deliveries so far.
    pub(super) tries: u8,
    /// Deliveries whose failure is attributed to this event.
    pub(super) failures: u8,
    pub(super) reason: Option<Arc<str>>,
    /// The end of its latest backoff or delay.
    pub(super) retry_at: Time,
}

impl OpenEvent {
    pub(super) fn new(id: EventId, stored: Time, age: Duration, event: Event, matched: Matched) -> OpenEvent {
        OpenEvent {
            id,
            stored,
            age,
            bytes: message_size(&event, &matched),
            event: Some(event),
            matched,
            key: None,
            holder: None,
            tries: 0,
            failures: 0,
            reason: None,
            retry_at: Time(0),
        }
    }

    fn fail(&mut self, reason: &str) {
        self.failures = self.failures.saturating_add(1);
        self.reason = Some(reason.into());
    }

    /// The wait after its latest failure. A dead letter is not delayed.
    fn delay(&self, retry: Retry, settings: &Settings) -> Duration {
        if self.failures >= settings.max_attempts {
            return Duration::ZERO;
        }
        if let Retry::After(delay) = retry {
            return delay;
        }
        let doubled = 2_u32.saturating_pow(u32::from(self.failures) - 1);
        settings.backoff.saturating_mul(doubled).min(settings.max_backoff)
    }

    fn cached_bytes(&self) -> usize {
        self.event.as_ref().map_or(0, |event| event.as_bytes().len()) + size_of_names(&self.matched)
    }
}

/// Counts acknowledgements by the minute.
#[derive(Clone, Copy, Debug, Default)]
struct AckRate {
    minute: u64,
    in_this: u64,
    in_last: u64,
}

impl AckRate {
    fn count(&mut self, events: u64, now: Time) {
        let minute = now.since(Time(0)).as_secs() / 60;
        if minute > self.minute {
            self.in_last = if minute == self.minute + 1 { self.in_this } else { 0 };
            (self.minute, self.in_this) = (minute, 0);
        }
        self.in_this += events;
    }
}

impl Member {
    /// Whether it can take another event, which `is_live` if it has needed no read.
    fn has_room(&self, is_live: bool) -> bool {
        self.fence.is_none()
            && self.room <= if is_live { Room::ArrivalsOnly } else { Room::Open }
            && self.window.has_room()
            && self.window.len() + self.overdue.len() < usize::from(self.limits.at_once.max(1))
    }
}

/// The consumers' part of a subscription's status.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(crate) consumers: u64,
    pub(crate) in_flight: u64,
    pub(crate) retrying: u64,
    pub(crate) per_minute: u64,
    pub(crate) given_up: u64,
    /// The longest time for which a stalled member has finished nothing.
    pub(crate) stalled: Option<Duration>,
}

impl ConsumerSet {
    /// Starts reading after `offset`.
    pub(super) fn new(is_shared: bool, offset: Position, cache: Charge) -> ConsumerSet {
        ConsumerSet { is_shared, offset, cache, ..ConsumerSet::default() }
    }

    pub(super) fn check_invariants(&self) -> Checked {
        ensure!(self.is_shared || self.members.len() <= 1, "an exclusive consumer is not the only one");
        let bytes: usize = self.open.values().map(OpenEvent::cached_bytes).sum();
        ensure!(self.cache.bytes() == bytes, "the size of the cached events is miscounted");
        let holder = |at: Position| self.open.get(&at).map(|open| open.holder);
        for &at in self.ready.iter().chain(self.members.iter().flat_map(|member| &member.ready)) {
            ensure!(holder(at) == Some(None), "a ready event is closed or in flight");
            let key = self.open.get(&at).and_then(|open| open.key);
            let is_first = |key| self.keys.get(&key).and_then(VecDeque::front) == Some(&at);
            ensure!(key.is_none_or(is_first), "a ready event would overtake another of its key");
        }
        for member in &self.members {
            let holds = |at| holder(at) == Some(Some(member.client));
            ensure!(member.window.positions().all(holds), "a consumer's window has an event that it does not hold");
        }
        let in_flight: usize = self.members.iter().map(|member| member.window.len()).sum();
        ensure!(
            in_flight == self.open.values().filter(|open| open.holder.is_some()).count(),
            "an event is in flight at no consumer"
        );
        Ok(())
    }

    pub(super) fn has(&self, client: ClientId) -> bool {
        self.members.iter().any(|member| member.client == client)
    }

    pub(super) fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    pub(super) fn clients(&self) -> impl Iterator<Item = ClientId> {
        self.members.iter().map(|member| member.client)
    }

    fn member(&mut self, client: ClientId) -> Option<&mut Member> {
        self.members.iter_mut().find(|member| member.client == client)
    }

    pub(super) fn add(&mut self, client: ClientId, limits: ConsumerLimits, now: Time) {
        self.members.push(Member {
            client,
            limits,
            window: Window::default(),
            room: Room::Open,
            ready: BTreeSet::new(),
            overdue: BTreeSet::new(),
            since: now,
            next_check: now,
            is_stalled: false,
            is_slow: false,
            fence: None,
        });
        self.assign_keys();
    }

    /// Gives a member no events until [`ConsumerSet::admit`] reports that a position is stored.
    pub(super) fn hold(&mut self, client: ClientId, until: Position) {
        if let Some(member) = self.member(client) {
            member.fence = Some(until);
        }
    }

    /// Ends the hold on a member if its fence is stored, and returns whether it did.
    pub(super) fn admit(&mut self, client: ClientId, stored: Position) -> bool {
        self.member(client).and_then(|member| member.fence.take_if(|fence| *fence <= stored)).is_some()
    }

    pub(super) fn set_room(&mut self, client: ClientId, room: Room) {
        if let Some(member) = self.member(client) {
            member.room = room;
        }
    }

    /// Removes a member, whose events become ready again. If it `crashed`, its oldest event may have been the cause.
    pub(super) fn remove(&mut self, client: ClientId, crashed: bool) {
        let Some(place) = self.members.iter().position(|member| member.client == client) else { return };
        self.requeue(place, crashed.then_some("its consumer disconnected"));
        let member = self.members.remove(place);
        self.ready.extend(member.ready);
        self.assign_keys();
        self.is_live &= !self.members.is_empty();
    }

    /// Makes a member's events ready again. With a reason, the oldest of them counts as failed.
    fn requeue(&mut self, place: usize, mut reason: Option<&str>) {
        let window = std::mem::take(&mut self.members[place].window);
        for at in window.positions() {
            let Some(open) = self.open.get_mut(&at) else { continue };
            if let Some(reason) = reason.take() {
                open.fail(reason);
            }
            open.holder = None;
            self.make_ready(at);
        }
    }

    /// The members that may get an event. Stalled ones qualify only when all are stalled, so that one event on which
    /// every consumer hangs does not stop the subscription.
    fn with_room(&self) -> impl Iterator<Item = &Member> {
        let are_all_stalled = self.members.iter().all(|member| member.is_stalled);
        self.members
            .iter()
            .filter(move |member| member.has_room(self.is_live) && (are_all_stalled || !member.is_stalled))
    }

    fn make_ready(&mut self, at: Position) {
        let key = self.open.get(&at).and_then(|open| open.key);
        // Rendezvous hashing moves few keys when members change.
        let rank = |key: u64, member: &Member| {
            (!member.is_stalled, !member.is_slow, xxh3_64_with_seed(&member.client.0.to_le_bytes(), key))
        };
        match key.and_then(|key| self.members.iter_mut().max_by_key(|member| rank(key, member))) {
            Some(owner) => owner.ready.insert(at),
            None => self.ready.insert(at),
        };
    }

    /// Distributes the ready events again, after a change of the members.
    fn assign_keys(&mut self) {
        if self.keys.is_empty() {
            return;
        }
        let mut ready = std::mem::take(&mut self.ready);
        for member in &mut self.members {
            ready.extend(std::mem::take(&mut member.ready));
        }
        for at in ready {
            self.make_ready(at);
        }
    }

    /// Whether events wait for the full owner of their key while another member has room.
    pub(super) fn has_blocked_keys(&self) -> bool {
        let is_blocking = |member: &Member| !member.ready.is_empty() && !member.has_room(self.is_live);
        self.members.iter().any(is_blocking) && self.with_room().next().is_some()
    }

    /// Takes the keys from members that hold them up.
    pub(super) fn hand_over_keys(&mut self, now: Time) {
        self.is_handover_due = false;
        for member in &mut self.members {
            member.is_slow = !member.has_room(self.is_live) && member.since + KEY_HANDOVER_DELAY <= now;
        }
        self.assign_keys();
    }

    /// The oldest ready event that a member has room for, and the member with the least to do.
    pub(super) fn next_delivery(&self) -> Option<(Position, ClientId)> {
        let offer = |member: &Member| {
            let first = |ready: &BTreeSet<Position>| ready.iter().copied().find(|at| !member.overdue.contains(at));
            let at = first(&self.ready).into_iter().chain(first(&member.ready)).min()?;
            Some((at, member.window.len(), member.client))
        };
        let (at, _, client) = self.with_room().filter_map(offer).min_by_key(|&(at, load, _)| (at, load))?;
        Some((at, client))
    }

    /// Whether to open another event.
    pub(super) fn wants_more(&self) -> bool {
        self.open.len() < MAX_OPEN && self.with_room().next().is_some() && self.next_delivery().is_none()
    }

    /// Opens the next event. `key` is the hash of its ordering key.
    pub(super) fn open(&mut self, at: Position, mut open: OpenEvent, key: Option<u64>) {
        self.offset = self.offset.max(at);
        let is_first = key.is_none_or(|key| {
            let queue = self.keys.entry(key).or_default();
            queue.push_back(at);
            queue.len() == 1
        });
        if self.is_shared {
            // It may stay for long, and must not keep a whole read buffer alive.
            open.event = open.event.map(|event| event.unshared());
        }
        open.key = key;
        self.cache.add(open.cached_bytes());
        self.open.insert(at, open);
        if is_first {
            self.make_ready(at);
        }
        // Only an event with a key can be opened and then have to wait.
        if key.is_some() && self.is_cache_full() && self.next_delivery().is_none() {
            self.uncache(at);
        }
    }

    fn is_cache_full(&self) -> bool {
        self.cache.bytes() >= MAX_CACHED_BYTES.min(self.cache.portion())
    }

    fn uncache(&mut self, at: Position) {
        if let Some(open) = self.open.get_mut(&at) {
            self.cache.subtract(open.cached_bytes());
            open.event = None;
            open.matched = Matched::default();
        }
    }

    /// Remembers a gap for members that join later.
    pub(super) fn note_gap(&mut self, at: Position, gap: Gap) {
        if self.is_shared && self.gaps.len() < MAX_PENDING_GAPS {
            self.gaps.push(StoredGap { at, gap });
        }
    }

    pub(super) fn get(&self, at: Position) -> Option<&OpenEvent> {
        self.open.get(&at)
    }

    /// Caches the event of an entry if it is open, and if it is `needed` or there is room.
    pub(super) fn cache(&mut self, entry: &Entry, needed: Position) {
        let has_room = entry.at == needed || !self.is_cache_full();
        if let Some(open) = self.open.get_mut(&entry.at).filter(|open| has_room && open.event.is_none()) {
            open.event = entry.event.as_ref().map(Event::unshared);
            open.matched = entry.record.matched();
            self.cache.add(open.cached_bytes());
        }
    }

    /// Puts a ready event in flight at a member.
    pub(super) fn mark_in_flight(&mut self, at: Position, client: ClientId, now: Time) {
        self.postpone(at);
        let Some(open) = self.open.get_mut(&at) else { return };
        let bytes = open.cached_bytes();
        (open.holder, open.tries) = (Some(client), open.tries.saturating_add(1));
        if !self.is_shared || self.is_cache_full() {
            self.uncache(at);
        }
        let Some(member) = self.member(client) else { return };
        if member.window.is_empty() && !member.is_stalled {
            member.since = now;
        }
        member.window.push(at, bytes);
    }

    /// Closes the events of an exclusive consumer up to a position, and returns their number and size.
    pub(super) fn acknowledge_upto(&mut self, client: ClientId, upto: Position, now: Time) -> Weight {
        let mut closed = Weight::default();
        let Some(member) = self.member(client) else { return closed };
        member.since = now;
        let positions = member.window.acknowledge(upto);
        for open in positions.iter().filter_map(|at| self.open.remove(at)) {
            closed.add(open.bytes);
        }
        self.ack_rate.count(closed.events, now);
        closed
    }

    /// Closes one event, and returns whether it was open. The first acknowledgement from any consumer counts.
    pub(super) fn finish(&mut self, client: Option<ClientId>, at: Position, now: Time) -> bool {
        if let Some(client) = client {
            self.note_activity(client, now);
            self.gaps.retain(|gap| gap.at > at);
        }
        let Some(open) = self.open.remove(&at) else { return false };
        self.postpone(at);
        self.cache.subtract(open.cached_bytes());
        if let Some(holder) = open.holder.and_then(|holder| self.member(holder)) {
            holder.window.remove(at);
        }
        if let Some(key) = open.key {
            self.release_key(key, at);
        }
        self.ack_rate.count(u64::from(client.is_some()), now);
        true
    }

    fn release_key(&mut self, key: u64, at: Position) {
        let Some(queue) = self.keys.get_mut(&key) else { return };
        let Ok(place) = queue.binary_search(&at) else { return };
        queue.remove(place);
        match queue.front().copied() {
            None => drop(self.keys.remove(&key)),
            Some(next) if place == 0 => self.make_ready(next),
            Some(_) => {}
        }
    }

    /// Closes all events up to a position, which a purge or retention has removed.
    pub(super) fn discard_upto(&mut self, upto: Position, now: Time) {
        for at in self.open_upto(upto) {
            self.finish(None, at, now);
        }
        self.offset = self.offset.max(upto);
        self.gaps.retain(|gap| gap.at > upto);
    }

    pub(super) fn open_upto(&self, upto: Position) -> Vec<Position> {
        self.open.range(..=upto).map(|(at, _)| *at).collect()
    }

    /// Records a rejection, and returns the delay of the retry if that member held the event.
    pub(super) fn refuse(
        &mut self,
        client: ClientId,
        at: Position,
        reason: &str,
        retry: Retry,
        settings: &Settings,
        now: Time,
    ) -> Option<Duration> {
        self.note_activity(client, now);
        let open = self.open.get_mut(&at).filter(|open| open.holder == Some(client))?;
        open.holder = None;
        open.fail(reason);
        if retry == Retry::Never {
            open.failures = u8::MAX;
        }
        let delay = open.delay(retry, settings);
        open.retry_at = now + delay;
        self.member(client)?.window.remove(at);
        Some(delay)
    }

    /// A member has acknowledged or rejected an event, so it works.
    fn note_activity(&mut self, client: ClientId, now: Time) {
        let Some(member) = self.member(client) else { return };
        (member.since, member.is_slow) = (now, false);
        if std::mem::take(&mut member.is_stalled) {
            member.overdue.clear();
            self.assign_keys();
        }
    }

    /// Takes an event out of the ready ones.
    pub(super) fn postpone(&mut self, at: Position) {
        if !self.ready.remove(&at) {
            for member in &mut self.members {
                member.ready.remove(&at);
            }
        }
    }

    /// Ends an event's backoff if it is due. A timer from before a seek may name an event that now waits for longer.
    pub(super) fn end_backoff(&mut self, at: Position, now: Time) {
        let is_first = |key: u64| self.keys.get(&key).and_then(VecDeque::front) == Some(&at);
        let due = self.open.get(&at).filter(|open| open.retry_at <= now);
        if due.is_some_and(|open| open.holder.is_none() && open.key.is_none_or(is_first)) {
            self.postpone(at);
            self.make_ready(at);
        }
    }

    /// Applies a member's ack timeout: after it, all its events become ready for others. Returns the time of the next
    /// check, unless the member has no timeout or this check was not due.
    pub(super) fn check_ack_timeout(&mut self, client: ClientId, now: Time) -> Option<Time> {
        let place = self.members.iter().position(|member| member.client == client && member.next_check <= now)?;
        let member = &mut self.members[place];
        let within = member.limits.within?.max(MIN_ACK_WAIT);
        let begun = if member.window.is_empty() { now } else { member.since };
        let is_late = begun + within <= now;
        member.next_check = if is_late { now } else { begun } + within;
        let next_check = member.next_check;
        if is_late {
            member.is_stalled = true;
            member.overdue.extend(member.window.positions());
            self.requeue(place, Some("its consumer did not acknowledge it in time"));
            self.assign_keys();
        }
        Some(next_check)
    }

    /// The range without open events around a closed one: the position before it, and the last one in it.
    pub(super) fn acked_range_around(&self, at: Position) -> (Position, Position) {
        let after = self.open.range(..at).next_back().map_or(Position::default(), |(at, _)| *at);
        let next = self.open.range(at..).next().map(|(next, _)| before(*next));
        (after, next.unwrap_or(self.offset))
    }

    /// The time when the oldest open event was stored.
    pub(super) fn oldest(&self) -> Option<Time> {
        self.open.first_key_value().map(|(_, open)| open.stored)
    }

    pub(super) fn counts(&self, now: Time) -> Counts {
        let in_flight: usize = self.members.iter().map(|member| member.window.len()).sum();
        let mut ack_rate = self.ack_rate;
        ack_rate.count(0, now);
        let stalled = |member: &Member| {
            let silence = now.since(member.since);
            let is_silent = member.limits.within.is_none() && !member.window.is_empty() && silence >= STALL_THRESHOLD;
            (member.is_stalled || is_silent).then_some(silence)
        };
        let queued: usize = self.keys.values().map(|queue| queue.len() - 1).sum();
        Counts {
            consumers: self.members.len() as u64,
            in_flight: in_flight as u64,
            retrying: self.open.len().saturating_sub(in_flight + queued) as u64,
            per_minute: ack_rate.in_last,
            given_up: self.given_up,
            stalled: self.members.iter().filter_map(stalled).max(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BrokerId;

    const NOW: Time = Time(0);

    fn at(number: u64) -> Position {
        Position { incarnation: 1, number }
    }

    fn open(consumer: &mut ConsumerSet, number: u64) {
        let id = EventId { origin: BrokerId(1), incarnation: 1, sequence: number };
        consumer.open(
            at(number),
            OpenEvent::new(id, NOW, Duration::ZERO, Event::builder().build().unwrap(), [].into()),
            None,
        );
    }

    #[test]
    fn the_number_of_open_events_is_limited() {
        let mut consumer = ConsumerSet::new(true, at(0), Charge::default());
        for client in 0..20 {
            consumer.add(ClientId(client), ConsumerLimits { at_once: u16::MAX, within: None }, NOW);
        }
        let mut next = 1;
        while consumer.wants_more() {
            open(&mut consumer, next);
            let (at, client) = consumer.next_delivery().expect("a member has room");
            consumer.mark_in_flight(at, client, NOW);
            next += 1;
        }
        assert_eq!(consumer.counts(NOW).in_flight, MAX_OPEN as u64);
        consumer.remove(ClientId(0), true);
        assert_eq!(consumer.next_delivery().map(|(at, _)| at), Some(at(1)), "open events are redelivered at the limit");
        assert!(consumer.finish(Some(ClientId(1)), at(2), NOW));
        assert_eq!((consumer.acked_range_around(at(2)), consumer.counts(NOW).retrying > 0), ((at(1), at(2)), true));
    }

    #[test]
    fn a_member_has_one_timeout_check_however_often_it_attaches() {
        let (mut consumer, client, second) =
            (ConsumerSet::new(true, at(0), Charge::default()), ClientId(1), Duration::from_secs(1));
        consumer.add(client, ConsumerLimits { at_once: 1, within: Some(second) }, NOW);
        let next = consumer.check_ack_timeout(client, NOW);
        assert_eq!((next, consumer.check_ack_timeout(client, NOW)), (Some(NOW + second), None));
    }
}
