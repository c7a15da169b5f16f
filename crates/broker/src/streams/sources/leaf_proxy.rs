//! Streams of leaf brokers, and their proxies.
//!
//! A leaf stores its own events and remains their source, whichever parent it connects to. Events that it publishes
//! while offline therefore arrive later, and a change of parent causes no duplicates. The core broker at the end of the
//! leaf's path is its **proxy**: it prompts readers, matches events, and [forwards](super::leaf_fetch) the fetches that
//! its cache of recent events cannot serve. A proxy holds no state that must survive.
//!
//! 1. A leaf offers its streams on every new path, once its parent has answered its scope. Offers are numbered, and so
//!    are the prompts that follow from them, so readers recognise stale messages of a former proxy. No reader gets
//!    an event before the leaf has sent it upstream.
//! 2. A live event names its predecessor. If the proxy has not received that one, all readers fall behind and fetch.
//! 3. A proxy prompts itself, and reads the leaf's streams like any other reader.
//! 4. Leaves on the path deliver a live event to their matching subscribers, like any event. They forward all other
//!    messages. The proxy sends them the matching events that it had to fetch.
//! 5. A live event has no age. The leaf announces how long its events have waited, and the proxy passes that on to the
//!    readers of the durable stream.

use super::Sources;
use super::outlets::Outlets;
use super::source::{AnnouncedDelay, Moment, ReaderState, Source};
use crate::common::{INITIAL_RETRY_DELAY, is_expired};
use crate::context::Timer;
use crate::envelope::{FetchResponse, Origin, Stream, StreamMessage};
use crate::overlay::interest::Network;
use crate::streams::pacing::Pacer;
use crate::{BrokerId, EventId, Position, Time};
use bytes::Bytes;
use enroute_filter::{Event, Filter};
use std::time::Duration;

impl Sources {
    /// Becomes the proxy for a stream that a leaf broker offers.
    pub(crate) fn start_proxy(
        &mut self,
        origin: Origin,
        prompt: Position,
        head: Position,
        outlets: &mut Outlets,
        net: &mut Network,
    ) {
        self.end_leaf_fetches(origin, outlets, net);
        self.remove_readers_of(origin);
        let head = Moment { at: head, time: net.cx.uptime() };
        self.streams[origin] = Source::of_leaf(prompt, head);
        self.prompt_readers_of_leaf(origin, outlets.pacer, net);
    }

    /// Makes all readers of a leaf's stream ignore the responses so far, and fetch from their positions.
    pub(crate) fn prompt_again(&mut self, origin: Origin, outlets: &mut Outlets, net: &mut Network) {
        self.end_leaf_fetches(origin, outlets, net);
        self.remove_readers_of(origin);
        self.prompt_readers_of_leaf(origin, outlets.pacer, net);
    }

    fn prompt_readers_of_leaf(&mut self, origin: Origin, pacer: &mut Pacer, net: &mut Network) {
        self.prompt_for(origin, net.cx.identity.id, pacer, net);
        self.prompt_all(origin, pacer, net);
    }

    /// The [partial](super::upstream) streams that arrive over the link to a leaf, if this broker is their proxy.
    pub(crate) fn partial_streams_from(&self, leaf: BrokerId, net: &Network) -> Vec<Origin> {
        let leaves = &net.interest.leaves;
        let sources = leaves.link_to(leaf).into_iter().flat_map(|link| leaves.sources.leaves_on(link));
        sources.map(|source| (source, Stream::Durable)).filter(|origin| self.streams[*origin].is_partial).collect()
    }

    /// Caches a live event of a leaf broker and sends it to the readers. Returns it unless it has expired.
    pub(crate) fn on_leaf_event(
        &mut self,
        origin: Origin,
        id: EventId,
        previous: Position,
        event: Bytes,
        pacer: &mut Pacer,
        net: &mut Network,
    ) -> Option<Event> {
        let (running, source) = (net.cx.uptime(), &mut self.streams[origin]);
        let event = Event::from_bytes(event, &net.cx.config.limits).ok();
        let Some(event) = event.filter(|_| source.evicted.is_some()) else {
            net.cx.counters.strays += 1;
            return None;
        };
        let (delay, is_missing) = (source.delay_of(id.into()), previous != source.head());
        if is_missing {
            source.miss(previous, running);
        }
        // A reader does not check a live event for expiry, so readers must fetch a delayed one that can expire.
        if is_missing || (!delay.is_zero() && is_expired(&event, Duration::MAX)) {
            self.make_readers_fetch(origin, net);
        }
        self.retain(origin, id, &event, pacer, net);
        self.send_live(origin, id, &event, pacer, net);
        (!is_expired(&event, delay) || delay.is_zero()).then_some(event)
    }

    /// Handles the report that a leaf's stream has reached a position without an event for the proxy.
    pub(crate) fn on_leaf_position(
        &mut self,
        origin: Origin,
        previous: Position,
        at: Position,
        pacer: &mut Pacer,
        net: &mut Network,
    ) {
        if previous != self.streams[origin].head() {
            self.streams[origin].miss(at, net.cx.uptime());
            return self.make_readers_fetch(origin, net);
        }
        self.streams[origin].evict_up_to(at);
        self.advance_idle_readers(origin, pacer, net);
    }

    pub(super) fn make_readers_fetch(&mut self, origin: Origin, net: &Network) {
        for (&broker, reader) in &mut self.streams[origin].readers {
            reader.fall_behind();
            self.reminders.start((broker, origin), net.cx.now + INITIAL_RETRY_DELAY);
        }
    }

    /// Stops being the proxy for one stream of a leaf broker.
    pub(crate) fn stop_serving(&mut self, origin: Origin, outlets: &mut Outlets, net: &mut Network) {
        self.end_leaf_fetches(origin, outlets, net);
        // Readers at the same position share their next fetch from the leaf.
        self.advance_idle_readers(origin, outlets.pacer, net);
        // Readers must learn that the leaf is gone, so that they can report it if it never returns.
        let readers = self.streams[origin].readers.iter();
        let readers: Vec<_> = readers.map(|(broker, reader)| (*broker, reader.prompt)).collect();
        for (broker, prompt) in readers {
            outlets.pacer.send_to_reader(broker, origin, StreamMessage::ProxyEnded { prompt: Some(prompt) }, net);
        }
        self.remove_readers_of(origin);
        net.cx.timers.set(Timer::EvictEvents(origin), None);
        self.streams.forget(origin);
    }

    /// Whether this is the proxy of a durable stream in which no event so far can match a filter. A
    /// leaf's scope covers its whole log, and arrives before the events.
    pub(crate) fn cannot_match(&self, origin: Origin, filter: &Filter, net: &Network) -> bool {
        origin.1 == Stream::Durable
            && self.serves(origin)
            && !self.streams[origin].has_new_loss
            && net.interest.leaves.scope_of_source(origin.0).is_some_and(|scope| !scope.overlaps_any(filter))
    }

    pub(crate) fn note_leaf_loss(&mut self, origin: Origin) {
        if let Some(source) = self.streams.get_mut(origin) {
            source.has_new_loss = true;
        }
    }

    /// Records that an event or a response has arrived from a leaf.
    pub(crate) fn note_leaf_activity(&mut self, origin: Origin, now: Time) {
        if let Some(source) = self.streams.get_mut(origin) {
            source.heard_at = now;
        }
    }

    /// Records the delay that a leaf has announced for its events up to a position.
    pub(crate) fn on_leaf_delay(&mut self, origin: Origin, upto: Position, delay: Duration) {
        self.streams[origin].delay = AnnouncedDelay { upto, length: delay };
    }

    /// Announces the delay of a live event to those of its readers that do not know it yet.
    pub(super) fn pass_on_delay(
        &mut self,
        origin: Origin,
        at: Position,
        readers: &[(BrokerId, Position)],
        pacer: &mut Pacer,
        net: &mut Network,
    ) {
        let (source, own) = (&mut self.streams[origin], net.cx.identity.id);
        if origin.1 != Stream::Durable || source.delay_of(at).is_zero() {
            return;
        }
        let delay = source.delay;
        for &(broker, _) in readers.iter().filter(|(broker, _)| *broker != own) {
            if let Some(reader) = source.readers.get_mut(&broker)
                && reader.delay != (reader.fetch_id, delay)
            {
                reader.delay = (reader.fetch_id, delay);
                let part = FetchResponse::of_delay(delay.upto, delay.length);
                pacer.send_to_reader(broker, origin, StreamMessage::FetchResponse(part), net);
            }
        }
    }

    /// The time for which an event that has just been pushed has waited at its leaf.
    pub(crate) fn delay_of(&self, origin: Origin, at: Position) -> Duration {
        self.streams[origin].delay_of(at)
    }

    pub(crate) fn expects_delayed_events(&self, origin: Origin, now: Time) -> bool {
        self.streams[origin].expects_delayed_events(now)
    }

    /// Whether a reader has to fetch again. Its cursor learns that only from the next reminder.
    pub(crate) fn is_reader_behind(&self, origin: Origin, reader: BrokerId) -> bool {
        self.streams[origin].readers.get(&reader).is_some_and(|it| it.state == ReaderState::Behind)
    }

    /// Whether a leaf has pushed an event, so that the leaves in between have delivered it.
    pub(crate) fn was_pushed(&self, origin: Origin, at: Position) -> bool {
        self.streams[origin].pushed_after.is_some_and(|after| after < at)
    }
}
