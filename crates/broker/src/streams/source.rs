//! The source's side: it retains the latest events of a stream, and tracks the progress of each reader.
//!
//! The [proxy](super::leaf_proxy) of a leaf broker acts as the source of that leaf's streams towards the core, so this
//! module applies to it too.

use super::Streams;
use super::pacing::{Flow, Outgoing};
use super::upstream::core_of;
use crate::common::{Backoff, INITIAL_RETRY_DELAY};
use crate::context::{Context, Timer};
use crate::envelope::reserved::PARTIAL_STREAM_BIT;
use crate::envelope::{FetchResponse, FetchStatus, Origin, Request, Stream, StreamMessage};
use crate::interest::Network;
use crate::recipients::Recipients;
use crate::{BrokerId, EventId, Position, ReliableStatus, Time};
use enroute_filter::Event;
use smallvec::SmallVec;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A reader with more unacknowledged bytes than this gets no live events, and fetches at its own pace.
const MAX_UNACKNOWLEDGED_BYTES: usize = 16 << 20;

/// The most bytes that a proxy caches of one stream. The leaf broker has the events itself.
const MAX_PROXY_CACHE_BYTES: usize = 1 << 20;

/// A leaf broker assumes for this long after a request that its backlog is still being read.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(30);

/// A proxy expects the delayed events that its leaf has announced for this long after the leaf's last message.
const DELAYED_EVENT_TIMEOUT: Duration = Duration::from_secs(10);

/// An event that is retained in memory.
#[derive(Clone, Debug)]
pub(super) struct Retained {
    pub(super) at: Position,
    /// The publication time, measured in the broker's total running time.
    pub(super) published: Time,
    /// The time that the event waited at its leaf broker before `published`.
    pub(super) delay: Duration,
    pub(super) event: Event,
}

/// The state of a reader, as its source sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ReaderState {
    /// The reader has not fetched yet.
    #[default]
    Invited,
    /// The reader has to fetch again.
    Behind,
    /// The reader gets each matching event as it is published.
    Live,
}

/// A source's record of one reader.
#[derive(Debug, Default)]
pub(super) struct Reader {
    pub(super) invitation: Position,
    /// The id of the last accepted fetch.
    pub(super) fetch_id: Position,
    pub(super) state: ReaderState,
    sent: Position,
    /// The time at which messages were last seen to be on their way to the reader.
    sent_at: Time,
    acked: Position,
    /// The acknowledged position when the last reminder was due.
    reminded: Position,
    pub(super) retry: Backoff,
    /// The possibly unacknowledged bytes that were sent up to `mark`, and those sent after it.
    unacked_bytes: [usize; 2],
    mark: Position,
}

impl Reader {
    /// Stops live events until the reader has fetched again.
    pub(super) fn fall_behind(&mut self) {
        if self.state == ReaderState::Live {
            self.state = ReaderState::Behind;
        }
    }

    /// Whether the reader still has to fetch or to acknowledge.
    fn is_due(&self) -> bool {
        self.state != ReaderState::Live || self.acked < self.sent
    }

    fn sent(&mut self, at: Position, bytes: usize, now: Time) {
        (self.sent, self.sent_at) = (at, now);
        self.unacked_bytes[1] += bytes;
    }

    /// Records a response of this size that ended at a position.
    pub(super) fn note_response(&mut self, at: Position, bytes: usize, state: ReaderState, now: Time) {
        self.state = state;
        (self.unacked_bytes, self.mark) = ([0, 0], at);
        self.sent(at, bytes, now);
    }

    pub(super) fn acknowledge(&mut self, upto: Position) {
        self.acked = self.acked.max(upto.min(self.sent));
        if self.acked >= self.mark {
            self.unacked_bytes = [self.unacked_bytes[1], 0];
            self.mark = self.sent;
        }
        if self.acked == self.sent {
            self.unacked_bytes = [0, 0];
        }
    }
}

/// A stream that this broker serves: its own, or that of a leaf broker whose proxy it is.
#[derive(Debug, Default)]
pub(super) struct Source {
    pub(super) events: VecDeque<Retained>,
    bytes: usize,
    /// The position and time of the last event evicted from memory, or the start of the stream. `None` if the stream
    /// has not begun.
    pub(super) evicted: Option<(Position, Time)>,
    pub(super) readers: BTreeMap<BrokerId, Reader>,
    /// The leaf broker's incarnation, if this broker is its proxy.
    pub(super) leaf_incarnation: Option<u64>,
    /// That leaf has pushed its events after this position, so the leaves in between have delivered them.
    pub(super) pushed_after: Option<Position>,
    /// Whether that leaf [skips](super::upstream) unwanted events, so that `events` may lack some.
    pub(super) is_partial: bool,
    /// Whether that leaf has been asked to hold back its new events.
    pub(super) is_held: bool,
    /// The time of the last event or response from that leaf.
    pub(super) heard_at: Time,
    invited: u64,
    /// At a leaf broker: the last event that was sent upstream.
    pub(super) sent_up: Position,
    /// At a leaf broker: the events after `sent_up` that have been evicted from memory.
    pub(super) evicted_unsent: u64,
    /// The delay that a leaf broker has announced for its events up to a position.
    pub(super) delay: (Position, Duration),
    /// At a leaf broker: the lowest position that readers have recently needed, and when that assumption expires.
    backlog: (Position, Time),
    /// Every live reader has been sent its events, or an empty message, up to this position.
    announced: Position,
    /// All reachable readers have acknowledged their events up to here, or are no longer waited for.
    acked: Position,
}

impl Source {
    /// A proxy's copy of a leaf broker's stream, which has events up to `head`.
    pub(super) fn of_leaf(invitation: Position, head: (Position, Time)) -> Source {
        let Position { incarnation, number } = invitation;
        let is_partial = number & PARTIAL_STREAM_BIT != 0;
        Source {
            evicted: Some(head),
            leaf_incarnation: Some(incarnation),
            is_partial,
            pushed_after: Some(head.0),
            invited: number,
            ..Source::default()
        }
    }

    /// Records that the proxy has missed events up to a position, so that all readers must fetch.
    pub(super) fn miss(&mut self, upto: Position, now: Time) {
        self.events.clear();
        self.pushed_after = Some(upto);
        (self.bytes, self.evicted) = (0, Some((upto, now)));
        for reader in self.readers.values_mut() {
            reader.fall_behind();
        }
    }

    pub(super) fn status(&self, is_reachable: impl Fn(&BrokerId) -> bool) -> ReliableStatus {
        let behind = self.readers.iter().filter(|(broker, reader)| reader.is_due() && is_reachable(broker));
        ReliableStatus {
            kept: self.events.len() as u64,
            kept_bytes: self.bytes as u64,
            behind: behind.count() as u64,
            asking: 0,
        }
    }

    /// Whether there are readers, and each has fetched. Such a reader reports the end of the stream by itself.
    pub(super) fn is_known_to_all_readers(&self) -> bool {
        !self.readers.is_empty() && self.readers.values().all(|reader| reader.state != ReaderState::Invited)
    }

    pub(super) fn head(&self) -> Position {
        self.events.back().map(|kept| kept.at).or(self.evicted.map(|(at, _)| at)).unwrap_or_default()
    }

    /// The index of the first event that has not been sent upstream.
    pub(super) fn first_unsent(&self) -> usize {
        // Usually that is the latest one.
        match self.events.len().checked_sub(2) {
            Some(index) if self.events[index].at == self.sent_up => index + 1,
            _ => self.events.partition_point(|kept| kept.at <= self.sent_up),
        }
    }

    /// The position before the latest events that have not been sent upstream and are within both limits.
    pub(super) fn before_unsent(&self, events: usize, bytes: usize) -> Position {
        let mut left = bytes;
        let latest = self.events.iter().rev().take(events).take_while(|kept| {
            let fits = kept.event.as_bytes().len() <= left;
            left = left.saturating_sub(kept.event.as_bytes().len());
            fits && kept.at > self.sent_up
        });
        let first = self.events.len() - latest.count();
        let before = first.checked_sub(1).map(|before| self.events[before].at);
        before.or(self.evicted.map(|(at, _)| at)).unwrap_or_default()
    }

    /// Records at a leaf broker that some reader needs the events after a position.
    pub(super) fn note_backlog(&mut self, after: Position, now: Time) {
        if after <= self.backlog.0 || self.backlog.1 <= now {
            self.backlog = (after, now + BACKLOG_TIMEOUT);
        }
    }

    /// The last position that a response may reveal.
    pub(super) fn visible_head(&self, is_on_leaf: bool) -> Position {
        if is_on_leaf { self.sent_up } else { self.head() }
    }

    /// Whether the leaf broker is pushing events that have waited there.
    pub(super) fn expects_delayed_events(&self, now: Time) -> bool {
        self.delay.0 > self.head() && now.since(self.heard_at) < DELAYED_EVENT_TIMEOUT
    }

    pub(super) fn delay_of(&self, at: Position) -> Duration {
        if at <= self.delay.0 { self.delay.1 } else { Duration::ZERO }
    }

    /// Removes the events up to a position from memory, so that readers before it are served from the log.
    pub(super) fn evict_up_to(&mut self, end: Position) {
        while self.events.front().is_some_and(|kept| kept.at <= end) {
            self.evict_oldest();
        }
        if let Some((evicted, _)) = &mut self.evicted {
            *evicted = end.max(*evicted);
        }
    }

    /// Whether a reader's position in a leaf's stream is known to be valid. Otherwise only the leaf can tell.
    pub(super) fn knows_position(&self, at: Position, stream: Stream) -> bool {
        let is_known = || {
            self.evicted.is_some_and(|(evicted, _)| evicted == at)
                || self.events.binary_search_by_key(&at, |kept| kept.at).is_ok()
        };
        Some(at.incarnation) <= self.leaf_incarnation && (stream == Stream::Reliable || is_known())
    }

    fn evict_oldest(&mut self) {
        if let Some(kept) = self.events.pop_front() {
            self.bytes -= kept.event.as_bytes().len();
            self.evicted_unsent += u64::from(kept.at > self.sent_up);
            self.evicted = Some((kept.at, kept.published));
        }
    }
}

impl Streams {
    /// Whether this broker retains events for readers. While it does, its scope must not be narrowed.
    pub(crate) fn retains_events(&self, cx: &Context) -> bool {
        let [reliable, durable] = Stream::ALL.map(|stream| &self.sources[cx.own_stream(stream)]);
        !reliable.events.is_empty() || durable.evicted.is_some()
    }

    /// The position up to which a broker has all durable events of this one that it wants, if it reads them live.
    /// That is the highest possible position if it lacks nothing.
    pub(crate) fn progress_of(&self, broker: BrokerId, net: &Network) -> Option<Position> {
        let source = &self.sources[net.cx.own_stream(Stream::Durable)];
        let reader = source.readers.get(&broker).filter(|reader| reader.state == ReaderState::Live)?;
        net.router.topology().route(broker)?;
        Some(if reader.is_due() { reader.acked } else { Position { incarnation: u64::MAX, number: u64::MAX } })
    }

    /// Whether a known reader may still need durable events of this broker at or before a position. A reader is known
    /// until it has been unreachable for [`Config::grace`](crate::Config).
    pub(crate) fn has_reader_before(&self, upto: Position, net: &Network) -> bool {
        let source = &self.sources[net.cx.own_stream(Stream::Durable)];
        let upto = upto.min(source.head());
        if net.interest.uplink.is_some() {
            let (needed, expires) = source.backlog;
            let is_responding = self.pacer.outbox((core_of(net), Stream::Durable)).is_some_and(|it| it.is_busy());
            return source.sent_up < upto || (needed < upto && (net.cx.now < expires || is_responding));
        }
        source.readers.values().any(|reader| reader.is_due() && reader.acked < upto)
    }

    /// Makes room for a reliable event by evicting events that all reachable readers have acknowledged. Returns false
    /// if that is not enough.
    pub(crate) fn make_room(&mut self, event: &Event, net: &Network) -> bool {
        let (own, limit) = (net.cx.own_stream(Stream::Reliable), net.cx.config.stream_bytes);
        while self.sources[own].bytes + event.as_bytes().len() > limit {
            let source = &self.sources[own];
            let Some(oldest) = source.events.front().map(|kept| kept.at) else { return true };
            if oldest > source.acked {
                let acked = self.acked_by_all(net);
                self.sources[own].acked = acked;
                if oldest > acked {
                    return false;
                }
            }
            self.sources[own].evict_oldest();
        }
        true
    }

    /// Allows all retained events to be evicted, after the wait for readers has timed out. A reader that never
    /// acknowledges thus delays publishers once, and not for each event.
    pub(crate) fn stop_waiting_for_readers(&mut self, cx: &Context) {
        let own = cx.own_stream(Stream::Reliable);
        let source = &mut self.sources[own];
        source.acked = source.head();
    }

    /// The position up to which all reachable readers have acknowledged the reliable stream.
    fn acked_by_all(&self, net: &Network) -> Position {
        let source = &self.sources[net.cx.own_stream(Stream::Reliable)];
        if net.interest.has_path_to_core() && self.upstreams[Stream::Reliable as usize].is_offered() {
            return source.sent_up;
        }
        let reachable = source.readers.iter().filter(|(broker, _)| net.router.topology().route(**broker).is_some());
        let acked = reachable.map(|(_, reader)| if reader.is_due() { reader.acked } else { source.head() });
        acked.min().unwrap_or(source.head())
    }

    /// Retains a newly published event, evicting older ones if necessary, and sends it to the live readers that want
    /// it. Brokers without stream support get it as a plain event. Returns the number of recipients.
    pub(crate) fn publish_in_stream(&mut self, stream: Stream, id: EventId, event: &Event, net: &mut Network) -> usize {
        let own = net.cx.own_stream(stream);
        if self.sources[own].evicted.is_none() {
            self.begin_stream(stream, net);
        }
        self.retain(own, id, event, net);
        match net.interest.uplink {
            Some(_) => self.send_stream_upstream(stream, net),
            None => self.send_live(own, id, event, net),
        }
    }

    /// Retains an event in memory for later fetches.
    pub(super) fn retain(&mut self, origin: Origin, id: EventId, event: &Event, net: &mut Network) {
        let (published, bytes) = (net.cx.uptime(), event.as_bytes().len());
        let source = &mut self.sources[origin];
        let limit = if source.leaf_incarnation.is_some() { MAX_PROXY_CACHE_BYTES } else { net.cx.config.stream_bytes };
        while source.bytes + bytes > limit && !source.events.is_empty() {
            source.evict_oldest();
        }
        if source.events.get(source.events.len() / 2).is_some_and(|kept| kept.at > source.announced) {
            self.advance_idle_readers(origin, net);
        }
        let source = &mut self.sources[origin];
        source.bytes += bytes;
        // A local durable event was already copied out of its frame before it was stored.
        let has_own = origin == (net.cx.identity.id, Stream::Durable);
        let event = if has_own { event.clone() } else { event.unshared() };
        let delay = source.delay_of(id.into());
        source.events.push_back(Retained { at: id.into(), published, delay, event });
        net.cx.timers.start(Timer::EvictEvents(origin), net.cx.now + net.cx.config.stream_age / 2);
    }

    /// Starts one of this broker's streams at its first event, and invites the other brokers.
    fn begin_stream(&mut self, stream: Stream, net: &mut Network) {
        let own = net.cx.own_stream(stream);
        let beginning = net.cx.own_position(0);
        self.sources[own].evicted = Some((beginning, net.cx.uptime()));
        if stream == Stream::Reliable {
            self.unconfirmed.start = beginning;
        }
        self.invite_all(own, net);
    }

    pub(super) fn invite_all(&mut self, origin: Origin, net: &mut Network) {
        let others: Vec<BrokerId> = net.router.topology().reachable().collect();
        for broker in others {
            self.invite_to(origin, broker, net);
        }
    }

    /// Stops live events for the readers that have not answered a scope that covers this event, until they have.
    fn pause_unsynced_readers(&mut self, origin: Origin, event: &Event, net: &Network) {
        let unsynced: Vec<BrokerId> = match net.interest.is_scope_announced_for(event, &net.router, &net.cx) {
            false => self.sources[origin].readers.keys().copied().collect(),
            true => net.interest.silent().collect(),
        };
        for broker in unsynced.into_iter().filter(|broker| *broker != net.cx.identity.id) {
            if let Some(reader) = self.sources[origin].readers.get_mut(&broker) {
                reader.fall_behind();
                self.reminders.start((broker, origin), net.cx.now + INITIAL_RETRY_DELAY);
            }
        }
    }

    /// Sends an event to the live readers that want it, and returns the number of interested brokers.
    pub(super) fn send_live(&mut self, origin: Origin, id: EventId, event: &Event, net: &mut Network) -> usize {
        self.pause_unsynced_readers(origin, event, net);
        let wanted = net.interest.interested(event).iter().map(|owner| BrokerId(owner.0));
        let mut wanted: SmallVec<[BrokerId; 4]> = wanted.collect();
        if origin.0 != net.cx.identity.id {
            wanted.push(net.cx.identity.id);
        }
        let mut plain = SmallVec::new();
        for &broker in &wanted {
            let Some(reader) = self.sources[origin].readers.get_mut(&broker) else {
                if !net.router.reads_streams(broker, &net.cx) {
                    plain.push(broker);
                }
                continue;
            };
            if reader.state == ReaderState::Live {
                let previous = reader.sent;
                reader.sent(id.into(), event.as_bytes().len(), net.cx.now);
                if reader.unacked_bytes.iter().sum::<usize>() > MAX_UNACKNOWLEDGED_BYTES {
                    reader.fall_behind();
                }
                let message = StreamMessage::Live { previous, event: event.as_bytes().clone() };
                self.send_in_order(Outgoing { to: broker, origin, flow: Flow::Stream(origin.0), id, message }, net);
                self.reminders.start((broker, origin), net.cx.now + INITIAL_RETRY_DELAY);
            }
        }
        if !plain.is_empty() {
            net.router.send_to(plain, id, event.as_bytes().clone(), &mut net.cx);
        }
        wanted.len()
    }

    /// Invites a broker that has answered the current scope, or reminds it to fetch if it has fallen behind.
    pub(crate) fn invite(&mut self, broker: BrokerId, net: &mut Network) {
        let origins: SmallVec<[Origin; 2]> = self.sources.origins().collect();
        for origin in origins {
            self.invite_to(origin, broker, net);
        }
    }

    pub(super) fn invite_to(&mut self, origin: Origin, broker: BrokerId, net: &mut Network) {
        let has_begun = self.sources[origin].evicted.is_some();
        let is_known = broker == net.cx.identity.id || net.interest.knows_interest_of(broker, &net.router);
        if !has_begun || !is_known || !net.router.reads_streams(broker, &net.cx) {
            return;
        }
        let source = &mut self.sources[origin];
        let incarnation = source.leaf_incarnation.unwrap_or(net.cx.identity.incarnation);
        if !source.readers.contains_key(&broker) {
            // A lost run with the same incarnation must not have sent the same invitation.
            source.invited = 1 + if source.leaf_incarnation.is_some() {
                source.invited
            } else {
                source.invited.max(net.cx.ids.base)
            };
            source.readers.insert(
                broker,
                Reader { invitation: Position { incarnation, number: source.invited }, ..Reader::default() },
            );
        }
        if source.readers.get(&broker).is_some_and(|reader| reader.state != ReaderState::Live) {
            self.remind(origin, broker, net);
        }
    }

    /// Removes a reader that has a new incarnation or has been unreachable for too long.
    pub(crate) fn remove_reader(&mut self, broker: BrokerId) {
        let origins: SmallVec<[Origin; 2]> = self.sources.origins().collect();
        for origin in origins {
            self.sources[origin].readers.remove(&broker);
            self.reminders.set((broker, origin), None);
        }
        self.pacer.forget(broker);
    }

    /// Removes all readers, because this broker starts a new incarnation.
    pub(crate) fn remove_readers(&mut self, net: &mut Network) {
        let origins: SmallVec<[Origin; 2]> = self.sources.origins().collect();
        for origin in origins {
            self.remove_readers_of(origin);
            if origin.0 != net.cx.identity.id {
                self.invite_to(origin, net.cx.identity.id, net);
            }
        }
    }

    pub(super) fn remove_readers_of(&mut self, origin: Origin) {
        for broker in std::mem::take(&mut self.sources[origin].readers).into_keys() {
            self.reminders.set((broker, origin), None);
        }
    }

    /// Sends the reminders that are due.
    pub(crate) fn remind_readers(&mut self, net: &mut Network) {
        while let Some((broker, origin)) = self.reminders.pop(net.cx.now) {
            self.on_reminder_due(broker, origin, net);
        }
    }

    fn on_reminder_due(&mut self, broker: BrokerId, origin: Origin, net: &mut Network) {
        let readers = &mut self.sources[origin].readers;
        let Some(reader) = readers.get_mut(&broker).filter(|reader| reader.is_due()) else { return };
        if self.pacer.outbox((broker, origin.1)).is_some_and(|outbox| outbox.has_queued(Flow::Stream(origin.0))) {
            reader.sent_at = net.cx.now;
        }
        let allowance = self.pacer.ack_allowance((broker, origin.1), reader.sent_at);
        let ack_due = reader.sent_at + net.retry_delay(broker, INITIAL_RETRY_DELAY) + allowance;
        if reader.state == ReaderState::Live && (reader.acked > reader.reminded || net.cx.now < ack_due) {
            reader.reminded = reader.acked;
            reader.retry = Backoff::INITIAL;
            // The check comes again soon in case the reader falls behind meanwhile.
            let next = net.cx.now + INITIAL_RETRY_DELAY;
            self.reminders.start((broker, origin), if net.cx.now < ack_due { next.min(ack_due) } else { next });
        } else {
            self.remind(origin, broker, net);
        }
    }

    /// Repeats the invitation, or the last position without its event.
    fn remind(&mut self, origin: Origin, broker: BrokerId, net: &mut Network) {
        let Some(reader) = self.sources[origin].readers.get_mut(&broker) else { return };
        let (fetch_id, at) = (reader.fetch_id, reader.sent);
        let part = |status| StreamMessage::FetchResponse(FetchResponse::empty(fetch_id, at, at, status));
        let message = match reader.state {
            ReaderState::Invited => {
                StreamMessage::Invite { invitation: reader.invitation, stated: net.cx.stated_capabilities() }
            }
            ReaderState::Behind => part(FetchStatus::HasMore),
            ReaderState::Live => part(FetchStatus::Continues),
        };
        let retry = net.retry_delay(broker, reader.retry.advance());
        self.reminders.set((broker, origin), Some(net.cx.now + retry));
        // A reminder in the middle of a response would make the reader fetch again.
        if self.find_response(broker, origin, Request::Fetch(fetch_id)).is_none() {
            self.send_to_reader(broker, origin, message, net);
        }
    }

    /// Handles a reader's acknowledgement.
    pub(super) fn on_ack(
        &mut self,
        from: BrokerId,
        origin: Origin,
        upto: Position,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        if let Some(reader) = self.sources[origin].readers.get_mut(&from) {
            let outbox = self.pacer.outbox((from, origin.1));
            let previous_of = |message: &StreamMessage| match message {
                StreamMessage::Live { previous, .. } => Some(*previous),
                _ => None,
            };
            let last_sent = outbox.and_then(|outbox| outbox.queued(Flow::Stream(origin.0)).find_map(previous_of));
            reader.acknowledge(last_sent.map_or(upto, |last_sent| last_sent.min(upto)));
            self.publish_queued(local, net);
        }
    }

    /// Evicts the events that have exceeded the age limit. Runs at intervals of half that limit.
    pub(crate) fn on_eviction_due(&mut self, origin: Origin, net: &mut Network) {
        self.advance_idle_readers(origin, net);
        let (age, now) = (net.cx.config.stream_age, net.cx.uptime());
        self.leaf_fetches.drop_ended(origin, 0);
        let is_pushing = net.interest.has_path_to_core() && self.upstreams[origin.1 as usize].is_offered();
        let source = &mut self.sources[origin];
        // An event that only waits for its turn on a slow uplink stays.
        let upto = source.visible_head(is_pushing);
        while source.events.front().is_some_and(|kept| kept.at <= upto && now.since(kept.published) >= age) {
            source.evict_oldest();
        }
        if !source.events.is_empty() {
            net.cx.timers.set(Timer::EvictEvents(origin), Some(net.cx.now + age / 2));
        }
    }

    /// Advances the live readers that wanted none of the latest events, so that they do not fetch that range after it
    /// is evicted.
    pub(super) fn advance_idle_readers(&mut self, origin: Origin, net: &mut Network) {
        let source = &mut self.sources[origin];
        let upto = source.head();
        source.announced = upto;
        let quiet = |(_, reader): &(&BrokerId, &Reader)| reader.state == ReaderState::Live && reader.sent < upto;
        let quiet: Vec<BrokerId> = source.readers.iter().filter(quiet).map(|(&broker, _)| broker).collect();
        for broker in quiet {
            let Some(reader) = self.sources[origin].readers.get_mut(&broker) else { continue };
            let (fetch_id, previous) = (reader.fetch_id, reader.sent);
            reader.sent(upto, 0, net.cx.now);
            let part = FetchResponse::empty(fetch_id, previous, upto, FetchStatus::Continues);
            self.reminders.start((broker, origin), net.cx.now + INITIAL_RETRY_DELAY);
            self.send_to_reader(broker, origin, StreamMessage::FetchResponse(part), net);
        }
    }
}
