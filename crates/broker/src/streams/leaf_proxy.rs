//! Streams of leaf brokers, and their proxies.
//!
//! A leaf stores its own events and remains their source, whichever parent it connects to. Events that it publishes
//! while offline therefore arrive later, and a change of parent causes no duplicates. The core broker at the end of the
//! leaf's path is its **proxy**: it invites readers, matches events, and [forwards](super::leaf_fetch) the fetches that
//! its cache of recent events cannot serve. A proxy holds no state that must survive.
//!
//! 1. A leaf offers its streams on every new path, once its parent has answered its scope. Offers are numbered, and so
//!    are the invitations that follow from them, so readers recognise stale messages of a former proxy. No reader gets
//!    an event before the leaf has sent it upstream.
//! 2. A live event names its predecessor. If the proxy has not received that one, all readers fall behind and fetch.
//! 3. A proxy invites itself, and reads the leaf's streams like any other reader.
//! 4. Leaves on the path deliver a live event to their matching subscribers, like any event. They forward all other
//!    messages. The proxy sends them the matching events that it had to fetch.

use super::relay::{Relayed, is_relay};
use super::source::Source;
use super::upstream::core_of;
use super::{Response, Streams};
use crate::capabilities::{Capabilities, Capability};
use crate::common::{INITIAL_RETRY_DELAY, is_expired};
use crate::context::Timer;
use crate::envelope::reserved::BARRIER_INCARNATION;
use crate::envelope::{Origin, Signal, Stream, StreamEnvelope, StreamMessage, is_packed};
use crate::interest::Network;
use crate::recipients::Recipients;
use crate::{BrokerId, ClientId, EventFrame, EventId, LinkId, Position};
use bytes::Bytes;
use enroute_filter::Event;
use std::collections::VecDeque;
use std::time::Duration;

/// The position that turns a replay's fetch into a **barrier**, which a leaf broker answers only when it has sent all
/// its events upstream. Without it, the leaf's proxy would respond from memory and omit acknowledged events that are in
/// transit or wait for a lease.
///
/// No stream has this position, so the fetch is forwarded to the leaf. Release 0.1.1 responds immediately, without
/// events. The number keeps a barrier from sharing the response to an earlier one.
pub(super) fn barrier(number: u64) -> Position {
    Position { incarnation: BARRIER_INCARNATION, number }
}

/// The state for the streams of leaf brokers, at a leaf and at its proxy.
#[derive(Debug, Default)]
pub(super) struct LeafProxy {
    /// Messages that this broker has sent to itself.
    pub(super) loopback: VecDeque<(EventId, Bytes)>,
    /// The number of offers that this leaf broker has made.
    pub(super) offers: u64,
}

/// The leaf broker's side. [`upstream`](super::upstream) has the part that sends.
impl Streams {
    /// Handles a stream message from the parent. It is addressed to this leaf or to one below it, or is a live event.
    pub(crate) fn on_message_from_parent(
        &mut self,
        frame: EventFrame,
        envelope: StreamEnvelope,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let from = frame.id.origin;
        let StreamEnvelope { stream, named, message } = envelope;
        if let Some(leaf) = named.filter(|leaf| *leaf != net.cx.identity.id) {
            let leaves = &net.interest.leaves;
            let is_readable = !is_packed(&frame.event)
                || leaves.link_to_source(leaf).is_none_or(|it| leaves.capabilities(it).supports(Capability::Signals));
            let body = if is_readable { frame.event } else { message.to_bytes(stream, named) };
            return leaves.send_down(leaf, frame.id, body, &mut net.cx);
        }
        if from == core_of(net) {
            self.note_release_of_sender(frame.id, net);
        }
        let own = net.cx.own_stream(stream);
        let message = match message {
            StreamMessage::SharedFeedEvent { feed, number, age, event } => {
                self.on_copy_from_parent(stream, frame.id, event.clone(), local, net);
                StreamMessage::FeedEvent { feed, number, age, event }
            }
            other => other,
        };
        match message {
            StreamMessage::Live { event, .. } if named.is_none() => {
                self.on_copy_from_parent(stream, frame.id, event, local, net)
            }
            StreamMessage::FeedEvent { feed, number, age, event } if is_relay(feed) => {
                self.on_relayed(feed, number, Relayed::FeedEvent { id: frame.id, age, event }, net);
            }
            StreamMessage::FeedGap { feed, number, after, age, lost } if is_relay(feed) => {
                self.on_relayed(feed, number, Relayed::FeedGap { after, until: frame.id, age, lost }, net);
            }
            StreamMessage::RelayStatus { feed, number, is_caught_up } => {
                self.on_relayed(feed, number, Relayed::Status { is_caught_up }, net);
            }
            StreamMessage::FeedEvent { feed, number, age, event } => {
                self.on_feed_event(frame.id, feed, number, age, event, net);
            }
            StreamMessage::FeedGap { feed, number, after, lost, .. } => {
                self.on_feed_gap(feed, number, after, frame.id, lost, net)
            }
            StreamMessage::Fetch { .. } if stream == Stream::Durable => {
                self.resume_own_stream(net);
                self.send_stream_upstream(stream, net);
            }
            StreamMessage::ReplayFetch { fetch_id, after, since, filter } => {
                self.on_fetch_from_proxy(Response::new(from, own, fetch_id, Some(filter), after), since, net);
            }
            StreamMessage::Signal(Signal::Missed(missed)) if named.is_none() => {
                self.on_gap_from_parent(stream, missed, local, net);
            }
            StreamMessage::Signal(signal) => self.on_signal(from, [own; 2], signal, local, net),
            _ => net.cx.counters.strays += 1,
        }
    }
}

/// The side of the proxy, and of the leaf brokers in between.
impl Streams {
    /// Handles a stream message from a leaf broker.
    pub(crate) fn on_message_from_leaf(
        &mut self,
        link: LinkId,
        mut frame: EventFrame,
        envelope: StreamEnvelope,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let leaf = frame.id.origin;
        let of_core =
            leaf == net.cx.identity.id || net.interest.uplink.is_none() && net.router.topology().route(leaf).is_some();
        let StreamEnvelope { stream, named, message } = envelope;
        // The limit keeps forged leaf ids from using up memory.
        let links = &net.interest.leaves.sources;
        let is_too_many = links.len() >= net.cx.config.brokers && !links.contains_key(&leaf);
        if of_core || is_too_many || net.interest.leaves.control_capable_leaf(link).is_none() {
            net.cx.counters.strays += 1;
            return;
        }
        match (&message, named) {
            (StreamMessage::ProxyEnded { .. }, Some(leaf))
                if net.interest.leaves.link_to_source(leaf) == Some(link) =>
            {
                self.stop_proxy(leaf, net)
            }
            (StreamMessage::ProxyEnded { .. }, _) => return,
            _ => _ = net.interest.leaves.sources.insert(leaf, link),
        }
        if let StreamMessage::Signal(Signal::Capabilities { hop, capabilities }) = message {
            return self.on_statement_from_leaf(link, &frame, hop, capabilities, net);
        }
        if net.interest.uplink.is_some() {
            if is_packed(&frame.event) && !net.parent_supports(Capability::Signals) {
                frame.event = message.to_bytes(stream, named);
            }
            return self.forward_upstream(link, frame, stream, &message, local, net);
        }
        let origin = (leaf, stream);
        if !matches!(message, StreamMessage::ProxyEnded { .. }) {
            self.note_release_of_sender(frame.id, net);
        }
        if let Some(source) = self.sources.streams.get_mut(&origin)
            && matches!(message, StreamMessage::Live { .. } | StreamMessage::ReplayResponse(_))
        {
            source.heard_at = net.cx.now;
        }
        match message {
            StreamMessage::Offer { invitation, head } => self.start_proxy(origin, invitation, head, net),
            StreamMessage::Live { previous, event } if event.is_empty() && self.sources[origin].evicted.is_some() => {
                self.on_leaf_position(origin, previous, frame.id.into(), net)
            }
            StreamMessage::Live { previous, event } => {
                self.on_leaf_event(origin, frame.id, previous, event, local, net)
            }
            StreamMessage::FetchResponse(part) => self.sources[origin].delay = (part.at, part.age),
            StreamMessage::ReplayResponse(part) if named == Some(net.cx.identity.id) => {
                self.on_leaf_response(origin, frame.id.incarnation, part, net)
            }
            StreamMessage::Feed(request) => self.feed_leaf(leaf, request, net),
            StreamMessage::Relay(request) => self.relay_to_leaf(leaf, request, net),
            StreamMessage::RelayAck { feed, number } => self.on_relay_ack(leaf, feed, number, net),
            StreamMessage::Ack { upto } => self.on_feed_ack(leaf, upto, net),
            StreamMessage::Signal(signal) => self.on_signal(leaf, [origin; 2], signal, local, net),
            _ => {}
        }
    }

    fn forward_upstream(
        &mut self,
        link: LinkId,
        frame: EventFrame,
        stream: Stream,
        message: &StreamMessage,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let Some(hop_limit) = frame.hop_limit.checked_sub(1) else { return net.cx.counters.strays += 1 };
        if let StreamMessage::Feed(request) = message {
            return self.send_feed_request(frame.id, hop_limit, request.clone(), net);
        } else if let StreamMessage::Signal(Signal::Audit(request)) = message {
            return self.forward_audit(EventFrame { hop_limit, ..frame }, stream, request.clone(), net);
        } else if matches!(message, StreamMessage::Relay(_)) && !net.parent_supports(Capability::ReplayRelay) {
            return;
        }
        if let StreamMessage::Live { event, previous } = message
            && let Ok(event) = Event::from_bytes(event.clone(), &net.cx.config.limits)
        {
            self.deliver_in_transit(link, frame.id, stream, &event, local, net);
            self.transit.record(frame.id, stream, *previous, 2 * net.cx.config.brokers);
            if net.interest.has_old_parent() {
                net.interest.send_event_up(frame.id, hop_limit, &event, &mut net.cx);
            }
        }
        net.interest.forward_up(EventFrame { hop_limit, ..frame }, &mut net.cx);
    }

    /// Becomes the proxy for a stream that a leaf broker offers.
    fn start_proxy(&mut self, origin: Origin, invitation: Position, head: Position, net: &mut Network) {
        if origin.1 == Stream::Durable {
            self.standby.remove(origin.0);
        }
        self.end_leaf_fetches(origin, net);
        self.remove_readers_of(origin);
        let head = (head, net.cx.uptime());
        self.sources[origin] = Source::of_leaf(invitation, head);
        self.invite_to(origin, net.cx.identity.id, net);
        self.invite_all(origin, net);
    }

    /// Caches a live event of a leaf broker and sends it to the readers.
    fn on_leaf_event(
        &mut self,
        origin: Origin,
        id: EventId,
        previous: Position,
        event: Bytes,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let (running, source) = (net.cx.uptime(), &mut self.sources[origin]);
        let event = Event::from_bytes(event, &net.cx.config.limits).ok();
        let Some(event) = event.filter(|_| source.evicted.is_some()) else { return net.cx.counters.strays += 1 };
        let (delay, is_missing) = (source.delay_of(id.into()), previous != source.head());
        if is_missing {
            source.miss(previous, running);
        }
        // A live event has no age, so readers must fetch a delayed one that can expire.
        if is_missing || (!delay.is_zero() && is_expired(&event, Duration::MAX)) {
            self.make_readers_fetch(origin, net);
        }
        self.retain(origin, id, &event, net);
        self.send_live(origin, id, &event, net);
        if !is_expired(&event, delay) || delay.is_zero() {
            local.groups.assign(id, &event, &mut local.requests, net);
        }
    }

    /// Handles the report that a leaf's stream has reached a position without an event for the proxy.
    fn on_leaf_position(&mut self, origin: Origin, previous: Position, at: Position, net: &mut Network) {
        if previous != self.sources[origin].head() {
            self.sources[origin].miss(at, net.cx.uptime());
            return self.make_readers_fetch(origin, net);
        }
        self.sources[origin].evict_up_to(at);
        self.advance_idle_readers(origin, net);
    }

    pub(super) fn make_readers_fetch(&mut self, origin: Origin, net: &Network) {
        for (&broker, reader) in &mut self.sources[origin].readers {
            reader.fall_behind();
            self.reminders.start((broker, origin), net.cx.now + INITIAL_RETRY_DELAY);
        }
    }

    /// Ends the streams of all leaf brokers that were reached over a link that has closed.
    pub(crate) fn end_leaf_streams(&mut self, link: LinkId, net: &mut Network) {
        let links = net.interest.leaves.sources.iter();
        let leaves: Vec<BrokerId> = links.filter(|(_, by)| **by == link).map(|(leaf, _)| *leaf).collect();
        for leaf in leaves {
            self.stop_proxy(leaf, net);
            let away = StreamMessage::ProxyEnded { invitation: Position::default() };
            net.interest.send_stream_message_up(away.to_bytes(Stream::Durable, Some(leaf)), &mut net.cx);
        }
    }

    fn stop_proxy(&mut self, leaf: BrokerId, net: &mut Network) {
        net.interest.leaves.sources.remove(&leaf);
        self.held_feed_requests.remove(&leaf);
        self.standby.remove(leaf);
        net.cx.statements.set(leaf, Capabilities::NONE);
        self.end_replays(ClientId(leaf.0), net);
        self.pacer.forget(leaf);
        for stream in Stream::ALL {
            self.end_audit(leaf, stream, net);
            self.stop_serving((leaf, stream), net);
        }
    }

    /// Stops being the proxy for one stream of a leaf broker.
    pub(super) fn stop_serving(&mut self, origin: Origin, net: &mut Network) {
        self.end_leaf_fetches(origin, net);
        // Readers at the same position share their next fetch from the leaf.
        self.advance_idle_readers(origin, net);
        // Readers must learn that the leaf is gone, so that they can report it if it never returns.
        let readers = self.sources[origin].readers.iter();
        let readers: Vec<_> = readers.map(|(broker, reader)| (*broker, reader.invitation)).collect();
        for (broker, invitation) in readers {
            self.send_to_reader(broker, origin, StreamMessage::ProxyEnded { invitation }, net);
        }
        self.remove_readers_of(origin);
        net.cx.timers.set(Timer::EvictEvents(origin), None);
        self.sources.forget(origin);
    }

    /// Whether this broker has messages to itself, or to its leaves, waiting for the end of the current input.
    #[inline]
    pub(crate) fn has_loopback(&self) -> bool {
        !self.leaf_proxy.loopback.is_empty() || !self.replays.unsent.is_empty() || !self.audits.gaps.is_empty()
    }

    /// Handles or sends those messages. Returns whether there were any.
    pub(crate) fn take_loopback(&mut self, local: &mut Recipients, net: &mut Network) -> bool {
        if !self.has_loopback() {
            return false;
        }
        for outgoing in std::mem::take(&mut self.replays.unsent) {
            self.send_in_order(outgoing, net);
        }
        self.send_gaps_to_leaves(net);
        for (id, body) in std::mem::take(&mut self.leaf_proxy.loopback) {
            if let Some(message) = StreamMessage::read(&body) {
                self.on_message(id, message, local, net);
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use crate::streams::event_id;

    const LEAF: BrokerId = BrokerId(7);

    fn at(number: u64) -> Position {
        Position { incarnation: 1, number }
    }

    #[test]
    fn a_proxy_reads_the_live_events_of_its_leaf_up_to_the_first_missing_one() {
        let (mut streams, mut net) = (Streams::default(), Network::for_test("proxy", Config::default()));
        let (origin, mut local) = ((LEAF, Stream::Reliable), Recipients::default());
        let event = Event::builder().build().expect("an event").as_bytes().clone();
        streams.start_proxy(origin, at(1 << 32), at(0), &mut net);
        while streams.take_loopback(&mut local, &mut net) {}
        let offsets = [1, 2, 4].map(|number| {
            let id = event_id(LEAF, at(number));
            streams.on_leaf_event(origin, id, at(number - 1), event.clone(), &mut local, &mut net);
            while streams.take_loopback(&mut local, &mut net) {}
            streams.cursors[&origin].offset()
        });
        assert_eq!(offsets, [at(1), at(2), at(2)]);
    }

    #[test]
    fn an_event_that_another_lane_has_overtaken_is_no_duplicate() {
        let (mut streams, mut net) = (Streams::default(), Network::for_test("leaf", Config::default()));
        let (mut local, id) = (Recipients::default(), |number: u64| event_id(BrokerId(8), at(number)));
        let event = Event::builder().build().expect("an event").as_bytes().clone();
        assert!(net.cx.is_new_event(id(1_000_000)));
        let seen_again = [1, 1, 1_000_000, 2_000_000].map(|number| {
            streams.on_copy_from_parent(Stream::Durable, id(number), event.clone(), &mut local, &mut net);
            net.cx.counters.seen_again
        });
        assert_eq!(seen_again, [0, 1, 2, 2]);
        assert_eq!([1_000_001, 2_000_000].map(|number| net.cx.is_new_event(id(number))), [true, false]);
    }
}
