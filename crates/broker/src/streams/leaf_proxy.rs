//! Streams of leaf brokers, and their proxies.
//!
//! A leaf stores its own events and remains their source, whichever parent it connects to. Events that it publishes
//! while offline therefore arrive later, and a change of parent causes no duplicates. The core broker at the end of the
//! leaf's path is its **proxy**: it invites readers, matches events, and forwards the fetches that its cache of recent
//! events cannot serve. A proxy holds no state that must survive.
//!
//! 1. A leaf offers its streams on every new path, once its parent has answered its scope. Offers are numbered, and so
//!    are the invitations that follow from them, so readers recognise stale messages of a former proxy. No reader gets
//!    an event before the leaf has sent it upstream.
//! 2. A live event names its predecessor. If the proxy has not received that one, all readers fall behind and fetch.
//! 3. A proxy invites itself, and reads the leaf's streams like any other reader.
//! 4. Leaves on the path deliver a live event to their matching subscribers, like any event. They forward all other
//!    messages unchanged.

use super::relay::{Relayed, is_relay};
use super::response::Page;
use super::source::{Retained, Source};
use super::{Response, Streams};
use crate::common::{INITIAL_RETRY_DELAY, is_expired};
use crate::context::Timer;
use crate::envelope::reserved::BARRIER_INCARNATION;
use crate::envelope::{
    Age, FetchResponse, FetchStatus, MAX_UPSTREAM_HOPS, Origin, Stream, StreamEnvelope, StreamMessage,
};
use crate::interest::Network;
use crate::recipients::Recipients;
use crate::{BrokerId, ClientId, EventFrame, EventId, LinkId, Position, Time};
use bytes::Bytes;
use enroute_filter::{Event, Filter};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The most fetches from leaf brokers that are remembered. The reader of a discarded one retries.
const MAX_PENDING_FETCHES: usize = 4_096;
/// A fetch from a leaf counts as lost after this long without a message. Until then, a reader's retries wait for the
/// same response. Otherwise a slow link would carry the response once for each retry.
const LEAF_FETCH_TIMEOUT: Duration = Duration::from_secs(30);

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
    /// The pending fetches from leaf brokers, by number.
    fetches: BTreeMap<u64, PendingFetch>,
    last_fetch: u64,
    /// Messages that this broker has sent to itself.
    pub(super) loopback: VecDeque<(EventId, Bytes)>,
    /// The number of offers that this leaf broker has made.
    offers: u64,
    /// Whether each of this leaf's streams has been offered on the current path.
    are_offered: [bool; 2],
}

/// A pending fetch from a leaf broker.
#[derive(Debug)]
struct PendingFetch {
    /// The time of the request, or of the last message of its response.
    last_message_at: Time,
    /// The response to the reader that waits for the result.
    response: Response,
    /// The part of the result that has arrived.
    page: Page,
    /// The downtime that the leaf has last announced in its response.
    downtime: Duration,
}

/// The leaf broker's side.
impl Streams {
    /// Offers the streams and requests the feed and the relays on a new path to the core.
    pub(crate) fn on_new_path(&mut self, net: &mut Network) {
        self.leaf_proxy.are_offered = [false; 2];
        // Lower leaves learn of the new path too, and repeat their requests.
        self.held_feed_requests.clear();
        self.send_streams_upstream(net);
        self.restart_feed(net);
        self.request_relays(net);
    }

    pub(crate) fn send_streams_upstream(&mut self, net: &mut Network) {
        for stream in Stream::ALL {
            self.send_stream_upstream(stream, net);
        }
    }

    /// Offers a stream if the path is new, and sends the unsent events that are still in memory. Waits until the parent
    /// has answered the current scope, because the proxy would not know the interested readers before that. Returns 1
    /// if it sent any event, and otherwise 0.
    pub(super) fn send_stream_upstream(&mut self, stream: Stream, net: &mut Network) -> usize {
        self.move_past_log_gaps(&net.cx);
        let (own, is_old) = (net.cx.own_stream(stream), net.interest.has_old_parent());
        let is_known = is_old
            || net.interest.has_path_to_core() && net.interest.is_leased(&net.cx) && !net.interest.scope().is_pending();
        let source = &mut self.sources[own];
        if source.evicted.is_none() || !is_known {
            return 0;
        }
        let (mut previous, unsent) = source.unsent(net.cx.config.kept_events, net.cx.config.kept_bytes);
        if !std::mem::replace(&mut self.leaf_proxy.are_offered[stream as usize], true) {
            if source.sent_up < previous {
                source.note_backlog(source.sent_up, net.cx.now);
            }
            source.sent_up = previous;
            self.offer_stream(stream, previous, net);
        }
        let count = usize::from(!unsent.is_empty());
        let (running, mut announced) = (net.cx.uptime(), Position::default());
        let waited = |kept: &Retained| Duration::from_secs(running.since(kept.published).as_secs());
        for (index, kept) in unsent.iter().enumerate() {
            let (at, event, delay) = (kept.at, &kept.event, waited(kept));
            if at > announced && !delay.is_zero() {
                let same_delay = unsent[index..].iter().take_while(|next| waited(next) == delay);
                announced = same_delay.last().map_or(at, |last| last.at);
                let part = FetchResponse { at: announced, ..FetchResponse::of_downtime(Position::default(), delay) };
                net.interest
                    .send_stream_message_up(StreamMessage::FetchResponse(part).to_bytes(stream, None), &mut net.cx);
            }
            let id = net.cx.own_id(at);
            if is_old {
                net.interest.send_event_up(id, MAX_UPSTREAM_HOPS, event, &mut net.cx);
            } else {
                let message = StreamMessage::Live { previous, event: event.as_bytes().clone() };
                net.interest.send_stream_frame_up(id, message.to_bytes(stream, None), &mut net.cx);
            }
            previous = at;
        }
        self.sources[own].sent_up = previous;
        count
    }

    fn offer_stream(&mut self, stream: Stream, head: Position, net: &mut Network) {
        self.leaf_proxy.offers += 1;
        let number = self.leaf_proxy.offers << 32;
        let invitation = net.cx.own_position(number);
        net.interest
            .send_stream_message_up(StreamMessage::Offer { invitation, head }.to_bytes(stream, None), &mut net.cx);
    }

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
            return net.interest.leaves.send_down(leaf, frame.id, frame.event, &mut net.cx);
        }
        match message {
            StreamMessage::Live { event, .. } if named.is_none() => {
                self.on_durable_from_parent(stream, frame.id, event, local, net)
            }
            StreamMessage::FeedEvent { feed, number, age, event } if is_relay(feed) => {
                self.on_relayed(feed, number, Relayed::FeedEvent { id: frame.id, age, event }, net);
            }
            StreamMessage::FeedGap { feed, number, after } if is_relay(feed) => {
                self.on_relayed(feed, number, Relayed::FeedGap { after, until: frame.id }, net);
            }
            StreamMessage::RelayStatus { feed, number, is_caught_up } => {
                self.on_relayed(feed, number, Relayed::Status { is_caught_up }, net);
            }
            StreamMessage::FeedEvent { feed, number, age, event } => {
                self.on_feed_event(frame.id, feed, number, age, event, net);
            }
            StreamMessage::FeedGap { feed, number, after } => self.on_feed_gap(feed, number, after, frame.id, net),
            StreamMessage::ReplayFetch { fetch_id, after, .. } if after == barrier(after.number) => {
                let own = net.cx.own_stream(stream);
                // The replay repeats a barrier that gets no response.
                if self.sources[own].sent_up >= self.sources[own].head() {
                    let part = FetchResponse::empty(fetch_id, after, after, FetchStatus::CaughtUp);
                    self.send_message(from, own, &StreamMessage::ReplayResponse(part), net);
                }
            }
            StreamMessage::ReplayFetch { fetch_id, after, since, filter } => {
                let own = net.cx.own_stream(stream);
                self.sources[own].note_backlog(after, net.cx.now);
                self.begin_response(Response::new(from, own, fetch_id, Some(filter), after), since, net);
            }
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
        frame: EventFrame,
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
        if net.interest.uplink.is_some() {
            return self.forward_upstream(link, frame, stream, &message, local, net);
        }
        let origin = (leaf, stream);
        match message {
            StreamMessage::Offer { invitation, head } => self.start_proxy(origin, invitation, head, net),
            StreamMessage::Live { previous, event } => {
                self.on_leaf_event(origin, frame.id, previous, event, local, net)
            }
            StreamMessage::FetchResponse(part) => self.sources[origin].delay = (part.at, part.age),
            StreamMessage::ReplayResponse(part) if named == Some(net.cx.identity.id) => {
                self.on_leaf_response(leaf, part, net)
            }
            StreamMessage::Feed(request) => self.feed_leaf(leaf, request, net),
            StreamMessage::Relay(request) => self.relay_to_leaf(leaf, request, net),
            StreamMessage::RelayAck { feed, number } => self.on_relay_ack(leaf, feed, number, net),
            StreamMessage::Ack { upto } => self.on_feed_ack(leaf, upto, net),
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
        }
        if let StreamMessage::Live { event, .. } = message
            && let Ok(event) = Event::from_bytes(event.clone(), &net.cx.config.limits)
        {
            self.deliver_in_transit(link, frame.id, stream, &event, local, net);
            if net.interest.has_old_parent() {
                net.interest.send_event_up(frame.id, hop_limit, &event, &mut net.cx);
            }
        }
        net.interest.forward_up(EventFrame { hop_limit, ..frame }, &mut net.cx);
    }

    /// Becomes the proxy for a stream that a leaf broker offers.
    fn start_proxy(&mut self, origin: Origin, invitation: Position, head: Position, net: &mut Network) {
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
            for (&broker, reader) in &mut source.readers {
                reader.fall_behind();
                self.reminders.start((broker, origin), net.cx.now + INITIAL_RETRY_DELAY);
            }
        }
        self.retain(origin, id, &event, net);
        self.send_live(origin, id, &event, net);
        if !is_expired(&event, delay) || delay.is_zero() {
            local.groups.assign(id, &event, &mut local.requests, net);
        }
    }

    /// Fetches the next page of a response from a leaf broker. `since` applies if the response has no position yet.
    pub(super) fn fetch_from_leaf(&mut self, response: Response, since: Duration, net: &mut Network) {
        let ((leaf, stream), after) = (response.origin, response.at);
        let filter = response.filter.as_ref().map_or_else(|| Arc::new(Filter::always()), |it| it.requested.clone());
        let (now, leaf_proxy) = (net.cx.now, &mut self.leaf_proxy);
        leaf_proxy.fetches.retain(|_, fetch_id| now < fetch_id.last_message_at + LEAF_FETCH_TIMEOUT);
        if let Some(same) =
            leaf_proxy.fetches.values_mut().find(|fetch_id| fetch_id.response.needs_same_page(&response))
        {
            same.response = response;
            return;
        }
        leaf_proxy.last_fetch += 1;
        let fetch_id = net.cx.own_position(leaf_proxy.last_fetch);
        leaf_proxy.fetches.insert(
            leaf_proxy.last_fetch,
            PendingFetch { last_message_at: now, response, page: Page::default(), downtime: Duration::ZERO },
        );
        if leaf_proxy.fetches.len() > MAX_PENDING_FETCHES {
            leaf_proxy.fetches.pop_first();
        }
        let message = StreamMessage::ReplayFetch { fetch_id, after, since, filter };
        let id = net.cx.next_control_id();
        net.interest.leaves.send_down(leaf, id, message.to_bytes(stream, Some(leaf)), &mut net.cx);
    }

    /// Collects a message of a leaf broker's response. When the page is complete, the reader's response continues with
    /// it.
    fn on_leaf_response(&mut self, leaf: BrokerId, part: FetchResponse, net: &mut Network) {
        let Position { incarnation, number } = part.fetch_id;
        let fetches = &mut self.leaf_proxy.fetches;
        let last_fetch = fetches.get_mut(&number).filter(|fetch_id| fetch_id.response.origin.0 == leaf);
        let Some(PendingFetch { last_message_at, page, downtime, .. }) =
            last_fetch.filter(|_| incarnation == net.cx.identity.incarnation)
        else {
            return;
        };
        *last_message_at = net.cx.now;
        if let Some(announced) = part.downtime() {
            *downtime = announced;
            return;
        }
        let age = Age { running: part.age, downtime: *downtime };
        if part.status == FetchStatus::Gap {
            page.lost = Some((part.at, age));
        }
        let event = Event::from_bytes(part.event, &net.cx.config.limits).ok();
        page.items.push((part.at, event.map(|event| (event, age))));
        page.is_end = part.status == FetchStatus::CaughtUp;
        if matches!(part.status, FetchStatus::HasMore | FetchStatus::CaughtUp)
            && let Some(PendingFetch { response, page, .. }) = fetches.remove(&number)
        {
            self.continue_response(response, &page, net);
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
        self.end_replays(ClientId(leaf.0), net);
        self.leaf_proxy.fetches.retain(|_, fetch_id| fetch_id.response.origin.0 != leaf);
        for origin in Stream::ALL.map(|stream| (leaf, stream)) {
            // Readers must learn that the leaf is gone, so that they can report it if it never returns.
            let readers = self.sources[origin].readers.iter();
            let readers: Vec<_> = readers.map(|(broker, reader)| (*broker, reader.invitation)).collect();
            for (broker, invitation) in readers {
                self.send_message(broker, origin, &StreamMessage::ProxyEnded { invitation }, net);
            }
            self.remove_readers_of(origin);
            net.cx.timers.set(Timer::EvictEvents(origin), None);
            self.sources.forget(origin);
        }
    }

    /// Whether this broker has messages to itself waiting.
    #[inline]
    pub(crate) fn has_loopback(&self) -> bool {
        !self.leaf_proxy.loopback.is_empty()
    }

    /// Handles the messages that this broker has sent to itself. Returns whether there were any.
    pub(crate) fn take_loopback(&mut self, local: &mut Recipients, net: &mut Network) -> bool {
        if !self.has_loopback() {
            return false;
        }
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

    /// Otherwise a slow link would carry nothing but copies of the same response.
    #[test]
    fn a_retried_fetch_waits_for_the_pending_response_of_the_leaf() {
        let (mut streams, mut net) = (Streams::default(), Network::for_test("proxy", Config::default()));
        let mut fetches_after = |seconds: u64, number: u64, after: u64| {
            net.cx.now = Time(0) + Duration::from_secs(seconds);
            let response = Response::new(BrokerId(8), (LEAF, Stream::Durable), at(number), None, at(after));
            streams.fetch_from_leaf(response, Duration::ZERO, &mut net);
            streams.leaf_proxy.last_fetch
        };
        assert_eq!([fetches_after(0, 1, 7), fetches_after(1, 2, 7), fetches_after(2, 3, 8)], [1, 1, 2]);
        assert_eq!(fetches_after(LEAF_FETCH_TIMEOUT.as_secs(), 4, 7), 3);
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
}
