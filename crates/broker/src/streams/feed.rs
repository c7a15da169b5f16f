//! The **feed**, which brings durable events to the durable subscriptions of a leaf broker.
//!
//! On every new path, a leaf requests the events that match those subscriptions, after the positions that it has
//! reached. Events that were published while it was offline therefore arrive later, once and in order. The leaf's proxy
//! serves the feed as a [replay](super::replay).
//!
//! A feed may go live only when the sources know its filter, or it would skip events. The leaf's interest covers that
//! filter, but travels on the control stream. Each leaf on the path therefore holds a request back until its parent has
//! acknowledged the interest.
//!
//! Durable events for the leaf's other subscriptions arrive separately, and count only for those. While the feed of a
//! directly attached leaf is live, one message serves both purposes.

use super::pacing::Outgoing;
use super::replay::Target;
use super::upstream::core_of;
use super::{FOREVER, Streams, event_id, gap_of};
use crate::capabilities::{Capabilities, Capability};
use crate::context::{Context, Timer};
use crate::envelope::{FeedRequest, LostRange, MAX_UPSTREAM_HOPS, Origin, Stream, StreamMessage, is_durable_copy};
use crate::interest::Network;
use crate::output::Output;
use crate::{BrokerId, ClientId, EventFrame, EventId, Gap, LinkId, Position, Time};
use bytes::Bytes;
use enroute_filter::{Event, Filter};
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The messages of a feed or relay are acknowledged in batches of this number or this size. The window of a replay
/// holds 16 batches.
pub(super) const ACK_BATCH: u64 = 256;
pub(super) const ACK_BATCH_BYTES: usize = 1 << 20;

/// The shortest time between two feed requests for changed subscriptions. Each request joins all their filters.
const REQUEST_INTERVAL: Duration = Duration::from_millis(250);
/// The delay before a feed of all events is narrowed. It already covers every new subscription.
const NARROWING_DELAY: Duration = Duration::from_secs(60);
/// A larger filter is replaced by one that matches all events, which limits the cost of joining and sending it.
const MAX_FILTER_BYTES: usize = 32 << 10;

/// The state of this leaf broker's current feed.
#[derive(Debug, Default)]
pub(super) struct Feed {
    /// The number of the current feed.
    number: u64,
    /// The number of messages received in it.
    received: u64,
    acknowledged: u64,
    /// The size of the events since that acknowledgement.
    bytes: usize,
    /// The source's downtime for the following events.
    downtime: Duration,
    /// Whether it has brought the backlogs of all reachable sources.
    is_caught_up: bool,
    /// Whether its filter matches all events.
    is_unfiltered: bool,
    /// The earliest time of the next request for changed subscriptions.
    next_request: Time,
}

/// A feed request that waits until the parent has acknowledged this leaf's interest.
#[derive(Debug)]
pub(super) struct HeldRequest {
    request: FeedRequest,
    id: EventId,
    hop_limit: u16,
    /// The version of the interest that covers the request's filter.
    interest_version: u64,
    held_at: Time,
}

/// The key of a leaf's feed among the replays. No client has such an id.
fn feed_key(leaf: BrokerId) -> (ClientId, Arc<str>) {
    (ClientId(leaf.0), "".into())
}

/// The leaf broker's side.
impl Streams {
    fn feed(&self, cx: &Context) -> Position {
        cx.own_position(self.feed.number)
    }

    /// Whether the feed still brings a backlog. A core broker of release 0.1.1 does not say when that ends.
    pub(super) fn is_feed_behind(&self, net: &Network) -> bool {
        let core = core_of(net);
        let is_parent = net.interest.uplink.as_ref().is_some_and(|uplink| uplink.parent() == Some(core));
        let reports_end = if is_parent { net.parent_supports(Capability::Signals) } else { self.pacer.is_paced(core) };
        reports_end && !self.feed.is_caught_up
    }

    /// Adapts the feed to changed durable subscriptions. Changes in quick succession share one request.
    pub(crate) fn update_feed(&mut self, net: &mut Network) {
        if net.interest.uplink.is_none() {
            return;
        }
        if self.feed.is_unfiltered && self.storage.has_durable_subscriptions() {
            net.cx.timers.start(Timer::RequestFeed, net.cx.now + NARROWING_DELAY);
        } else if net.cx.now < self.feed.next_request {
            // The current feed must stop now: it would move the positions past events that only the new filter matches.
            let Feed { number, next_request, .. } = self.feed;
            self.feed = Feed { number: number + 1, next_request, ..Feed::default() };
            net.cx.timers.set(Timer::RequestFeed, Some(next_request));
        } else {
            self.restart_feed(net);
        }
    }

    /// Requests a new feed, which continues after the positions that this leaf has reached.
    pub(crate) fn restart_feed(&mut self, net: &mut Network) {
        net.cx.timers.set(Timer::RequestFeed, None);
        if !self.storage.has_durable_subscriptions() && self.feed.number == 0 {
            return;
        }
        let filter =
            Some(self.storage.durable_filter(&net.cx)).filter(|filter| filter.to_bytes().len() <= MAX_FILTER_BYTES);
        let filter = filter.unwrap_or_else(Filter::always);
        self.feed = Feed {
            number: self.feed.number + 1,
            is_caught_up: filter.conjunctions().is_empty(),
            is_unfiltered: filter == Filter::always(),
            next_request: net.cx.now + REQUEST_INTERVAL,
            ..Feed::default()
        };
        let read = self.cursors.iter().filter(|((_, stream), _)| *stream == Stream::Durable);
        let after = read.map(|((source, _), cursor)| (*source, cursor.offset())).collect();
        // Once this leaf has had a position for every source, all events of any other source are new to it. Until then
        // only the clock keeps out events that are older than the subscriptions.
        let has_positions = self.cursors.contains_key(&net.cx.own_stream(Stream::Durable));
        let since = if has_positions {
            self.first_contact_span(&net.cx)
        } else {
            self.storage.interested_since(&net.cx).min(FOREVER)
        };
        let request = FeedRequest { feed: self.feed(&net.cx), since, after, filter };
        let id = net.cx.next_control_id();
        self.send_feed_request(id, MAX_UPSTREAM_HOPS, request, net);
    }

    /// Sends a feed request of this leaf or of a lower one upstream, as soon as the parent has the current interest.
    pub(super) fn send_feed_request(&mut self, id: EventId, hop_limit: u16, request: FeedRequest, net: &mut Network) {
        let (interest_version, held_at) = (net.interest.version(), net.cx.now);
        self.held_feed_requests.insert(id.origin, HeldRequest { request, id, hop_limit, interest_version, held_at });
        self.release_feed_requests(net);
    }

    /// Sends the feed requests whose interest the parent has acknowledged.
    pub(crate) fn release_feed_requests(&mut self, net: &mut Network) {
        let is_covered = |_: &BrokerId, held: &mut HeldRequest| net.interest.parent_has_acked(held.interest_version);
        let released: Vec<_> = self.held_feed_requests.extract_if(.., is_covered).collect();
        for (_, HeldRequest { mut request, id, hop_limit, held_at, .. }) in released {
            request.since = request.since.saturating_add(net.cx.now.since(held_at)).min(FOREVER);
            let event = StreamMessage::Feed(request).to_bytes(Stream::Durable, None);
            net.interest.forward_up(EventFrame { hop_limit, destinations: SmallVec::new(), id, event }, &mut net.cx);
        }
    }

    /// Handles a feed message with an event or a position.
    pub(super) fn on_feed_event(
        &mut self,
        id: EventId,
        feed: Position,
        number: u64,
        age: Duration,
        event: Bytes,
        net: &mut Network,
    ) {
        if !self.is_next(feed, number, net) {
            return;
        }
        self.feed.bytes += event.len();
        let (origin, at) = ((id.origin, Stream::Durable), Position::from(id));
        if id.origin == net.cx.identity.id {
            self.feed.is_caught_up = true;
            self.advance(origin, at, &mut net.cx);
            self.store_cursors(&mut net.cx);
        } else if at == Position::default() {
            self.feed.downtime = age;
        } else if self.advance(origin, at, &mut net.cx) {
            // A message without an event carries only a position. A restored source can lead the feed back too far.
            if !self.cursors[&origin].is_rereading()
                && let Ok(event) = Event::from_bytes(event, &net.cx.config.limits)
            {
                let (latest, age) = (net.cx.latest_publish_time(age), age.saturating_add(self.feed.downtime));
                self.storage.store_for_durable(id, Some(Stream::Durable), &event, latest, age, &mut net.cx);
            }
            self.storage.store_new_stream(origin, at, &mut net.cx);
        }
        self.acknowledge_feed(net);
    }

    /// Whether a message is the next one of the current feed. If an earlier one is missing, a new feed is requested.
    fn is_next(&mut self, feed: Position, number: u64, net: &mut Network) -> bool {
        if feed != self.feed(&net.cx) {
            return false;
        }
        if number != self.feed.received + 1 {
            self.restart_feed(net);
            return false;
        }
        self.feed.received = number;
        true
    }

    /// Handles a feed message that reports lost events or an unreachable source.
    pub(super) fn on_feed_gap(
        &mut self,
        feed: Position,
        number: u64,
        after: Position,
        until: EventId,
        lost: Option<LostRange>,
        net: &mut Network,
    ) {
        if !self.is_next(feed, number, net) {
            return;
        }
        let (origin, resume) = ((until.origin, Stream::Durable), Position::from(until));
        let gap = if resume == Position::default() {
            let offset = self.cursors.get(&origin).map(|cursor| cursor.offset());
            let gap = Gap::unreachable(event_id(origin.0, offset.unwrap_or_default()));
            // Every new feed repeats the report.
            Some(gap).filter(|gap| !self.storage.log_history().was_unreachable(gap.after))
        } else if resume < after {
            self.move_feed_cursor(origin, resume, &mut net.cx);
            self.storage.note_rewind(origin.0, [after, resume], &mut net.cx);
            Some(gap_of(origin.0, [after, resume], lost))
        } else {
            self.advance(origin, resume, &mut net.cx).then(|| gap_of(origin.0, [after, resume], lost))
        };
        if let Some(gap) = gap {
            net.cx.counters.gaps += 1;
            self.store_gap_and_cursors(gap, &mut net.cx);
        }
        self.acknowledge_feed(net);
    }

    /// Lets the proxy send more, if the disk keeps up and a batch is complete.
    pub(crate) fn acknowledge_feed(&mut self, net: &mut Network) {
        let Feed { received, acknowledged, bytes, .. } = self.feed;
        if (received >= acknowledged + ACK_BATCH || bytes >= ACK_BATCH_BYTES) && !self.storage.is_disk_behind(&net.cx) {
            (self.feed.acknowledged, self.feed.bytes) = (received, 0);
            let upto = Position { number: received, ..self.feed(&net.cx) };
            net.interest
                .send_stream_message_up(StreamMessage::Ack { upto }.to_bytes(Stream::Durable, None), &mut net.cx);
        }
    }

    /// Moves the position in a stream forward. Returns false if it had been reached already.
    fn advance(&mut self, origin: Origin, at: Position, cx: &mut Context) -> bool {
        let is_new = self.cursors.get(&origin).is_none_or(|cursor| cursor.offset() < at);
        if is_new {
            self.move_feed_cursor(origin, at, cx);
        }
        is_new
    }
}

/// The proxy's side.
impl Streams {
    /// Starts a feed for a leaf broker, in place of its previous one.
    pub(super) fn feed_leaf(&mut self, leaf: BrokerId, request: FeedRequest, net: &mut Network) {
        let FeedRequest { feed, since, after, filter } = request;
        let key = feed_key(leaf);
        self.end_replay(&key, net);
        if !filter.conjunctions().is_empty() {
            self.begin_replay(&key, Target::Feed(leaf, feed), filter, since, after, net);
            self.replays.resend_read_ahead(&key, leaf, net);
            self.resume_replay(&key, net);
        }
    }

    /// Sends the unsent feed messages. One with the event `id` replaces the plain copy that has just been output for
    /// the same leaf, if no earlier message of its feed would then be overtaken.
    pub(super) fn share_plain_copies(&mut self, id: EventId, net: &mut Network) {
        let mut copies: BTreeMap<LinkId, usize> = BTreeMap::new();
        for (index, output) in net.cx.out.iter().enumerate().rev() {
            match output {
                Output::Forward { link, frame } if frame.id == id && is_durable_copy(&frame.event) => {
                    copies.insert(*link, index);
                }
                Output::Forward { frame, .. }
                    if frame.id != id && Capabilities::of_control_frame(frame.id).is_none() =>
                {
                    break;
                }
                _ => {}
            }
        }
        for outgoing in std::mem::take(&mut self.replays.unsent) {
            let Outgoing { to, flow, .. } = outgoing;
            let link = net.interest.leaves.link_to(to);
            let is_next = self.pacer.outbox((to, Stream::Durable)).is_some_and(|outbox| !outbox.has_queued(flow));
            match (outgoing.message, link.and_then(|link| copies.remove(&link))) {
                (StreamMessage::FeedEvent { feed, number, age, event }, Some(index))
                    if is_next && outgoing.id == id =>
                {
                    let message = StreamMessage::SharedFeedEvent { feed, number, age, event };
                    if let Output::Forward { frame, .. } = &mut net.cx.out[index] {
                        frame.event = message.encode(Stream::Durable, Some(to), true);
                    }
                }
                (message, _) => self.send_in_order(Outgoing { message, ..outgoing }, net),
            }
        }
    }

    pub(super) fn on_feed_ack(&mut self, leaf: BrokerId, upto: Position, net: &mut Network) {
        let key = feed_key(leaf);
        let upto = Position { incarnation: key.0.0, ..upto };
        self.replays.read_ahead.acknowledge(leaf, upto.number);
        self.acknowledge_replay(&key, upto, net);
    }

    pub(crate) fn drop_read_ahead(&mut self, leaf: BrokerId, cx: &mut Context) {
        self.replays.read_ahead.forget(leaf, cx);
    }
}
