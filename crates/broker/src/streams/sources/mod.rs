//! The source's side: it retains the latest events of a stream, and tracks the progress of each reader.
//!
//! The [proxy](leaf_proxy) of a leaf broker acts as the source of that leaf's streams towards the core, so this
//! module applies to it too.

mod admission;
mod allowance;
mod declaration;
mod invariants;
mod leaf_fetch;
mod leaf_proxy;
mod leaving;
mod lineage;
mod lower_readers;
mod needs;
mod outlets;
mod positions;
mod requests;
mod response;
mod run_scopes;
mod source;
mod storage_poll;
#[cfg(test)]
mod tests;
mod unconfirmed;
mod upload;
mod upload_calls;
mod upstream;
mod waiting;

pub(crate) use needs::OwnRead;
pub(crate) use outlets::{LocalRequester, Outlets};
pub(crate) use response::Response;
pub(crate) use upload::Holdup;
pub(crate) use upstream::is_same_offer;

use super::pacing::{Destination, Flow, LiveEvent, Pacer, Predecessors};
use crate::common::{Backoff, INITIAL_RETRY_DELAY, PublicationQueue};
use crate::context::{Context, Timer, Timers};
use crate::envelope::{FetchResponse, FetchStatus, Origin, PositionKind, Request, Stream, StreamMessage};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::{BrokerId, ClientId, EventId, Position, ReliableStatus, RequestId, Time};
use declaration::Declaration;
use enroute_filter::Event;
use leaf_fetch::LeafFetches;
use lower_readers::LowerReaders;
use needs::Needs;
use smallvec::SmallVec;
use source::{Moment, Reader, ReaderState, Retained, StreamTable};
use std::collections::{BTreeMap, VecDeque};
use unconfirmed::Unconfirmed;
use upload::Upload;
use upstream::Upstream;

/// A reader with more unacknowledged bytes than this gets no live events, and fetches at its own pace.
const MAX_UNACKNOWLEDGED_BYTES: usize = 16 << 20;

/// The most bytes that a proxy caches of one stream. The leaf broker has the events itself.
const MAX_PROXY_CACHE_BYTES: usize = 1 << 20;
/// A cached event takes at least this much memory. A limited cache of tiny events would otherwise take many times its size.
const MIN_CACHED_EVENT_BYTES: usize = 128;

/// The streams that this broker serves, and its unfinished responses to their readers.
#[derive(Debug, Default)]
pub(crate) struct Sources {
    pub(crate) run_scopes: run_scopes::RunScopes,
    streams: StreamTable,
    upload: Upload,
    /// At a proxy: the needs for the durable stream of each leaf. They outlast the leaf's connection.
    needs: BTreeMap<BrokerId, Needs>,
    /// The time of the next reminder for each reader that has not fetched or acknowledged.
    reminders: Timers<(BrokerId, Origin)>,
    /// Reliable publications that wait until readers have acknowledged enough of the stream.
    publications: PublicationQueue<(ClientId, RequestId)>,
    unconfirmed: Unconfirmed,
    declaration: Declaration,
    /// The responses that continue when they get credit or their queues have drained.
    paused: BTreeMap<Destination, BTreeMap<Flow, Response>>,
    /// The responses that wait for a read from the log, by its number.
    reads: BTreeMap<u64, Response>,
    /// The responses that wait for a fence, oldest first.
    fenced: VecDeque<Response>,
    leaf_fetches: LeafFetches,
    /// At a leaf broker: the state of each of its streams on the current path.
    upstreams: [Upstream; 2],
    lower_readers: LowerReaders,
    /// The number of offers that this leaf broker has made.
    offers: u64,
    /// Whether a leaf has revealed a branch of this broker's log in this run.
    has_leaf_witness: bool,
}

impl Sources {
    /// Whether a stream has begun here, or has been offered here by its leaf broker.
    pub(crate) fn serves(&self, origin: Origin) -> bool {
        self.streams[origin].evicted.is_some()
    }

    /// Whether a stream has no events besides those in memory here.
    pub(crate) fn has_whole_stream(&self, origin: Origin) -> bool {
        let source = &self.streams[origin];
        !source.is_partial && source.evicted.is_some_and(|evicted| !evicted.at.is_entry())
    }

    pub(crate) fn head(&self, origin: Origin) -> Position {
        self.streams[origin].head()
    }

    /// The size of the latest durable events of this broker that are in memory.
    pub(crate) fn durable_cache_bytes(&self, cx: &Context) -> usize {
        self.streams[cx.own_stream(Stream::Durable)].bytes
    }

    /// The status of this broker's own streams.
    pub(crate) fn own_status(&self, net: &Network) -> ReliableStatus {
        let is_reachable = |broker: &BrokerId| net.router.topology().route(*broker).is_some();
        let [reliable, durable] =
            Stream::ALL.map(|stream| self.streams[net.cx.own_stream(stream)].status(is_reachable));
        ReliableStatus { behind: reliable.behind + durable.behind, ..reliable }
    }

    /// The time of the next reminder to any reader.
    pub(crate) fn next_reminder(&self) -> Option<Time> {
        self.reminders.next()
    }

    /// Continues this broker's durable stream after a position up to which its events are in the log.
    pub(crate) fn resume_after(&mut self, stored: Position, cx: &Context) {
        let (own, running) = (cx.own_stream(Stream::Durable), cx.uptime());
        self.streams[own].evicted = Some(Moment { at: stored, time: running });
    }

    /// Offers this broker's durable stream even if the log has no event of it, so that its readers get a gap.
    pub(crate) fn resume_own_stream(&mut self, pacer: &mut Pacer, journal: &Journal, net: &mut Network) {
        let own = net.cx.own_stream(Stream::Durable);
        if !self.serves(own) {
            self.resume_after(journal.last_stored(), &net.cx);
            self.move_past_log_gaps(journal, &net.cx);
            net.interest.widen_scope_to_anything(&mut net.router, &mut net.cx);
            self.prompt_all(own, pacer, net);
        }
    }

    /// Offers an empty reliable stream if a reader has the prompt of a lost run with this broker's incarnation. Nothing
    /// else would show that reader that the run has ended.
    pub(crate) fn supersede_lost_run(&mut self, prompt: Position, pacer: &mut Pacer, net: &mut Network) {
        if prompt.incarnation == net.cx.identity.incarnation && !self.serves(net.cx.own_stream(Stream::Reliable)) {
            self.begin_stream(Stream::Reliable, prompt.incarnation, pacer, net);
        }
    }

    /// Whether this broker retains events for readers. While it does, its scope must not be narrowed.
    pub(crate) fn retains_events(&self, cx: &Context) -> bool {
        let [reliable, durable] = Stream::ALL.map(|stream| &self.streams[cx.own_stream(stream)]);
        !reliable.events.is_empty() || durable.evicted.is_some()
    }

    /// The position up to which a broker has all durable events of this one that it wants, if it reads them live.
    /// That is the highest possible position if it lacks nothing.
    pub(crate) fn progress_of(&self, broker: BrokerId, net: &Network) -> Option<Position> {
        let source = &self.streams[net.cx.own_stream(Stream::Durable)];
        let reader = source.readers.get(&broker).filter(|reader| reader.state == ReaderState::Live)?;
        net.router.topology().route(broker)?;
        Some(if reader.is_due() { reader.acked } else { Position { incarnation: u64::MAX, number: u64::MAX } })
    }

    /// Whether a known reader may still need durable events of this broker at or before a position. A reader is known
    /// until it has been unreachable for [`Config::grace`](crate::Config).
    pub(crate) fn has_reader_before(&self, upto: Position, journal: &Journal, net: &Network) -> bool {
        let source = &self.streams[net.cx.own_stream(Stream::Durable)];
        let is_behind = |at| at < upto.min(source.head()) && !journal.has_nothing_published(at, upto);
        source.readers.values().any(|reader| reader.is_due() && is_behind(reader.acked))
    }

    /// Retains a newly published event, evicting older ones if necessary, and sends it to the live readers that want
    /// it. Returns the number of recipients.
    pub(crate) fn publish_in_stream(
        &mut self,
        stream: Stream,
        id: EventId,
        event: &Event,
        outlets: &mut Outlets,
        net: &mut Network,
    ) -> usize {
        let (own, is_local) = (net.cx.own_stream(stream), net.interest.is_local(event));
        if is_local {
            net.cx.note_local_event(event);
        }
        // Only other brokers read the reliable stream. They would take the eviction of a skipped event for a loss.
        if is_local && stream == Stream::Reliable {
            return 0;
        }
        if !self.serves(own) {
            // The broker may have jumped to a new incarnation while the event was waiting for the disk.
            self.begin_stream(stream, id.incarnation, outlets.pacer, net);
        }
        self.retain(own, id, event, outlets.pacer, net);
        match net.interest.uplink {
            Some(_) => self.send_stream_upstream(stream, outlets, net).min(usize::from(!is_local)),
            None => self.send_live(own, id, event, outlets.pacer, net),
        }
    }

    /// Retains an event in memory for later fetches.
    fn retain(&mut self, origin: Origin, id: EventId, event: &Event, pacer: &mut Pacer, net: &mut Network) {
        let (published, bytes) = (net.cx.uptime(), event.as_bytes().len());
        let source = &mut self.streams[origin];
        let cache_bytes = net.cx.config.durable_cache_bytes.filter(|_| origin == net.cx.own_stream(Stream::Durable));
        let limit = match cache_bytes {
            _ if source.leaf_incarnation.is_some() => MAX_PROXY_CACHE_BYTES,
            Some(limit) => limit,
            None => net.cx.config.stream_bytes,
        };
        // A leaf's cache is small already, and it uploads from there.
        let max_events =
            cache_bytes.filter(|_| !net.cx.config.leaf).map_or(usize::MAX, |it| it / MIN_CACHED_EVENT_BYTES);
        while (source.bytes + bytes > limit || source.events.len() >= max_events) && !source.events.is_empty() {
            source.evict_oldest();
        }
        if source.events.get(source.events.len() / 2).is_some_and(|kept| kept.at > source.announced) {
            self.advance_idle_readers(origin, pacer, net);
        }
        let source = &mut self.streams[origin];
        source.bytes += bytes;
        // A local durable event was already copied out of its frame before it was stored.
        let has_own = origin == (net.cx.identity.id, Stream::Durable);
        let event = if has_own { event.clone() } else { event.unshared() };
        let delay = source.delay_of(id.into());
        source.events.push_back(Retained { at: id.into(), published, awake: net.cx.time_awake(), delay, event });
        net.cx.timers.start(Timer::EvictEvents(origin), net.cx.now + net.cx.config.stream_age / 2);
    }

    /// Starts one of this broker's streams in an incarnation, and prompts the other brokers.
    fn begin_stream(&mut self, stream: Stream, incarnation: u64, pacer: &mut Pacer, net: &mut Network) {
        let own = net.cx.own_stream(stream);
        let beginning = Position::start_of(incarnation);
        self.streams[own].evicted = Some(Moment { at: beginning, time: net.cx.uptime() });
        match stream {
            Stream::Reliable => self.unconfirmed.start = beginning,
            Stream::Durable => self.streams[own].sent_up = beginning,
        }
        self.prompt_all(own, pacer, net);
    }

    fn prompt_all(&mut self, origin: Origin, pacer: &mut Pacer, net: &mut Network) {
        let others: Vec<BrokerId> = net.router.topology().reachable().collect();
        for broker in others {
            self.prompt_for(origin, broker, pacer, net);
        }
    }

    /// Stops live events for the readers that have not answered a scope that covers this event, until they have.
    fn pause_unsynced_readers(&mut self, origin: Origin, event: &Event, net: &Network) {
        let unsynced: Vec<BrokerId> = match net.interest.is_scope_announced_for(event, &net.router, &net.cx) {
            false => self.streams[origin].readers.keys().copied().collect(),
            true => net.interest.silent_for(event).collect(),
        };
        for broker in unsynced.into_iter().filter(|broker| *broker != net.cx.identity.id) {
            if let Some(reader) = self.streams[origin].readers.get_mut(&broker) {
                reader.fall_behind();
                self.reminders.start((broker, origin), net.cx.now + INITIAL_RETRY_DELAY);
            }
        }
    }

    /// Sends an event to the live readers that want it, and returns the number of interested brokers.
    fn send_live(&mut self, origin: Origin, id: EventId, event: &Event, pacer: &mut Pacer, net: &mut Network) -> usize {
        self.pause_unsynced_readers(origin, event, net);
        let wanted = net.interest.interested(event).iter().map(|owner| BrokerId(owner.0));
        let mut wanted: SmallVec<BrokerId, 4> = wanted.collect();
        if origin.0 != net.cx.identity.id {
            wanted.push(net.cx.identity.id);
        }
        let mut live = Predecessors::new();
        for &broker in &wanted {
            let Some(reader) = self.streams[origin].readers.get_mut(&broker) else {
                continue;
            };
            if reader.was_cut_off {
                // The event would cross that fetch, whose response repeats it.
                reader.fall_behind();
                self.reminders.start((broker, origin), net.cx.now + INITIAL_RETRY_DELAY);
            } else if reader.state == ReaderState::Live {
                live.push((broker, reader.sent));
                reader.sent(id.into(), event.as_bytes().len(), net.cx.now);
                if reader.unacked.bytes() > MAX_UNACKNOWLEDGED_BYTES {
                    reader.fall_behind();
                }
                self.reminders.start((broker, origin), net.cx.now + INITIAL_RETRY_DELAY);
            }
        }
        self.pass_on_delay(origin, id.into(), &live, pacer, net);
        pacer.send_live(&LiveEvent { origin, id, event: event.as_bytes().clone() }, &live, net);
        wanted.len()
    }

    /// Prompts a broker that has answered the current scope, or reminds it to fetch if it has fallen behind.
    pub(crate) fn prompt(&mut self, broker: BrokerId, pacer: &mut Pacer, net: &mut Network) {
        let origins: SmallVec<Origin, 2> = self.streams.origins().collect();
        for origin in origins {
            self.prompt_for(origin, broker, pacer, net);
        }
    }

    /// Prompts the reachable brokers that have not heard of this broker's reliable stream, which may have a gap for them.
    pub(crate) fn prompt_unmet_readers(&mut self, pacer: &mut Pacer, net: &mut Network) {
        let origin = net.cx.own_stream(Stream::Reliable);
        let unmet = net.router.topology().reachable().filter(|it| !self.streams[origin].readers.contains_key(it));
        for broker in Vec::from_iter(unmet.filter(|it| *it != net.cx.identity.id)) {
            self.prompt_for(origin, broker, pacer, net);
        }
    }

    fn prompt_for(&mut self, origin: Origin, broker: BrokerId, pacer: &mut Pacer, net: &mut Network) {
        let has_begun = self.serves(origin);
        let is_known = broker == net.cx.identity.id
            || net.router.knows(broker) && net.interest.knows_interest_of(broker, &net.router);
        if !has_begun || !is_known {
            return;
        }
        if origin.1 == Stream::Reliable
            && broker != net.cx.identity.id
            && net.router.topology().scope_record(net.cx.identity.id).is_none()
        {
            // The reader must learn that no filters are expected of it.
            net.interest.announce_new_scope_version(&mut net.router, &mut net.cx);
        }
        let source = &mut self.streams[origin];
        let incarnation = source.leaf_incarnation.unwrap_or(net.cx.identity.incarnation);
        if !source.readers.contains_key(&broker) {
            // A lost run with the same incarnation must not have sent the same prompt.
            source.prompted = 1 + if source.leaf_incarnation.is_some() {
                source.prompted
            } else {
                source.prompted.max(net.cx.ids.base)
            };
            source.readers.insert(
                broker,
                Reader { prompt: Position { incarnation, number: source.prompted }, ..Reader::default() },
            );
        }
        if source.readers.get(&broker).is_some_and(|reader| reader.state != ReaderState::Live) {
            self.remind(origin, broker, pacer, net);
        }
    }

    /// Removes a reader that has a new incarnation or has been unreachable for too long.
    pub(crate) fn remove_reader(&mut self, broker: BrokerId) {
        let origins: SmallVec<Origin, 2> = self.streams.origins().collect();
        for origin in origins {
            self.streams[origin].readers.remove(&broker);
            self.reminders.set((broker, origin), None);
        }
    }

    /// Removes all readers, because this broker starts a new incarnation.
    pub(crate) fn remove_readers(&mut self, pacer: &mut Pacer, net: &mut Network) {
        let origins: SmallVec<Origin, 2> = self.streams.origins().collect();
        for origin in origins {
            self.remove_readers_of(origin);
            if origin.0 != net.cx.identity.id {
                self.prompt_for(origin, net.cx.identity.id, pacer, net);
            }
        }
    }

    fn remove_readers_of(&mut self, origin: Origin) {
        for broker in std::mem::take(&mut self.streams[origin].readers).into_keys() {
            self.reminders.set((broker, origin), None);
        }
    }

    /// Sends the reminders that are due.
    pub(crate) fn remind_readers(&mut self, pacer: &mut Pacer, net: &mut Network) {
        while let Some((broker, origin)) = self.reminders.pop(net.cx.now) {
            self.on_reminder_due(broker, origin, pacer, net);
        }
    }

    fn on_reminder_due(&mut self, broker: BrokerId, origin: Origin, pacer: &mut Pacer, net: &mut Network) {
        let readers = &mut self.streams[origin].readers;
        let Some(reader) = readers.get_mut(&broker).filter(|reader| reader.is_due()) else { return };
        if pacer.outbox((broker, origin.1)).is_some_and(|outbox| outbox.has_queued(Flow::Stream(origin.0))) {
            reader.sent_at = net.cx.now;
        }
        let allowance = pacer.ack_allowance((broker, origin.1), reader.sent_at);
        let ack_due = reader.sent_at + net.retry_delay(broker, INITIAL_RETRY_DELAY) + allowance;
        if reader.state == ReaderState::Live && (reader.acked > reader.reminded || net.cx.now < ack_due) {
            reader.reminded = reader.acked;
            reader.retry = Backoff::INITIAL;
            // The check comes again soon in case the reader falls behind meanwhile.
            let next = net.cx.now + INITIAL_RETRY_DELAY;
            self.reminders.start((broker, origin), if net.cx.now < ack_due { next.min(ack_due) } else { next });
        } else {
            self.remind(origin, broker, pacer, net);
        }
    }

    /// Repeats the prompt, or the last position without its event.
    fn remind(&mut self, origin: Origin, broker: BrokerId, pacer: &mut Pacer, net: &mut Network) {
        let Some(reader) = self.streams[origin].readers.get_mut(&broker) else { return };
        let (fetch_id, at) = (reader.fetch_id, reader.sent);
        let part = |status| StreamMessage::FetchResponse(FetchResponse::empty(fetch_id, at, at, status));
        let message = match reader.state {
            ReaderState::Prompted => StreamMessage::Prompt {
                prompt: reader.prompt,
                stated: net.cx.statement(),
                scope: self.run_scopes.get(origin),
            },
            ReaderState::Behind => part(FetchStatus::HasMore),
            ReaderState::Live => part(FetchStatus::Continues),
        };
        let retry = net.retry_delay(broker, reader.retry.advance());
        self.reminders.set((broker, origin), Some(net.cx.now + retry));
        // A reminder in the middle of a response would make the reader fetch again.
        if self.find_response(broker, origin, Request::Fetch(fetch_id)).is_none() {
            pacer.send_to_reader(broker, origin, message, net);
        }
    }

    /// Handles a reader's acknowledgement. Returns false if there is no such reader.
    pub(crate) fn on_ack(&mut self, from: BrokerId, origin: Origin, upto: Position, pacer: &Pacer) -> bool {
        let Some(reader) = self.streams[origin].readers.get_mut(&from) else { return false };
        let outbox = pacer.outbox((from, origin.1));
        let previous_of = |message: &StreamMessage| match message {
            StreamMessage::Live { previous, .. } => Some(*previous),
            _ => None,
        };
        let last_sent = outbox.and_then(|outbox| outbox.queued(Flow::Stream(origin.0)).find_map(previous_of));
        reader.acknowledge(last_sent.map_or(upto, |last_sent| last_sent.min(upto)));
        true
    }

    /// Evicts the events that have exceeded the age limit. Runs at intervals of half that limit.
    pub(crate) fn on_eviction_due(&mut self, origin: Origin, pacer: &mut Pacer, net: &mut Network) {
        self.advance_idle_readers(origin, pacer, net);
        let (age, now) = (net.cx.config.stream_age, net.cx.time_awake());
        self.leaf_fetches.drop_ended(origin, 0);
        let is_pushing = net.interest.has_path_to_core() && self.upstreams[origin.1 as usize].is_offered();
        let source = &mut self.streams[origin];
        // An event that only waits for its turn on a slow uplink stays.
        let upto = source.visible_head(is_pushing);
        // A suspend must not end a reliable event. A durable one can still be read from the log.
        let is_old = |kept: &Retained| match origin.1 {
            Stream::Reliable => now >= kept.awake + age,
            Stream::Durable => net.cx.uptime() >= kept.published + age,
        };
        while source.events.front().is_some_and(|kept| kept.at <= upto && is_old(kept)) {
            source.evict_oldest();
        }
        if !source.events.is_empty() {
            net.cx.timers.set(Timer::EvictEvents(origin), Some(net.cx.now + age / 2));
        }
    }

    /// Advances the live readers that wanted none of the latest events, so that they do not fetch that range after it
    /// is evicted.
    fn advance_idle_readers(&mut self, origin: Origin, pacer: &mut Pacer, net: &mut Network) {
        let source = &mut self.streams[origin];
        source.announced = source.head();
        self.advance_readers(origin, |_| true, pacer, net);
    }

    /// Advances the readers that retention does not wait for, because they would take a deletion for a loss.
    pub(crate) fn on_new_segment(&mut self, pacer: &mut Pacer, net: &mut Network) {
        self.advance_readers(net.cx.own_stream(Stream::Durable), |reader| !reader.is_due(), pacer, net);
    }

    fn advance_readers(&mut self, origin: Origin, which: fn(&Reader) -> bool, pacer: &mut Pacer, net: &mut Network) {
        let source = &mut self.streams[origin];
        let upto = source.head();
        // One that was cut off may have further filters by now.
        let is_idle = |reader: &Reader| reader.state == ReaderState::Live && reader.sent < upto && !reader.was_cut_off;
        for (&broker, reader) in source.readers.iter_mut().filter(|(_, reader)| is_idle(reader) && which(reader)) {
            let part = FetchResponse::empty(reader.fetch_id, reader.sent, upto, FetchStatus::Continues);
            reader.sent(upto, 0, net.cx.now);
            self.reminders.start((broker, origin), net.cx.now + INITIAL_RETRY_DELAY);
            pacer.send_to_reader(broker, origin, StreamMessage::FetchResponse(part), net);
        }
    }
}
