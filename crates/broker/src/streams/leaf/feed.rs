//! The **feed**, which brings durable events to the durable subscriptions of a leaf broker.
//!
//! On every new path, a leaf requests the events that match those subscriptions, after the positions that it has
//! reached. Events that were published while it was offline therefore arrive later, once and in order. The leaf's proxy
//! serves the feed as a [replay](crate::streams::replay).
//!
//! A feed may go live only when the sources know its filter, or it would skip events. The leaf's interest covers that
//! filter, but travels on the control stream. Each leaf on the path therefore holds a request back until its parent has
//! acknowledged the interest.
//!
//! A new subscription has a [start](super::wanted). The request gives it as an age, plus a margin for its own transit.
//! The proxy answers at once, and a leaf that gets this answer later than the margin repeats the request. A request
//! without starts has a longer margin, and the first message of its feed counts as the answer.
//!
//! A request would grow with the fleet if it named every position. The proxy therefore marks a position as
//! **dispensable** if a request without it has the same result. A **brief** request omits those. The leaf keeps them, and
//! repeats the request in full if a message shows that one was needed after all.
//!
//! Filters that do not fit into a request are replaced by a wider one. The proxy then **prunes** the feed: it omits the
//! events that the leaf's announced interest does not match. A new subscription within the wider filter needs no new
//! request, unless it is confirmed before its announcement has reached the proxy.
//!
//! Durable events for the leaf's other subscriptions arrive separately, and count only for those. While the feed of a
//! directly attached leaf is live, one message serves both purposes.

use super::wanted::FeedFilters;
use super::{LeafStreams, Wanted};
use crate::common::FOREVER;
use crate::common::invariants::{Checked, ensure};
use crate::context::{Context, Timer};
use crate::envelope::{FeedItem, FeedKind, FeedRequest, MAX_UPSTREAM_HOPS, Stream, StreamMessage, is_bookmark};
use crate::journal::{Journal, LogRecord, OnCommit};
use crate::overlay::interest::Network;
use crate::streams::numbered::{FlowProgress, NumberedReceiver};
use crate::streams::readers::Readers;
use crate::streams::shared::core_of;
use crate::streams::signals::{Margin, transit_margin};
use crate::{BrokerId, EventFrame, EventId, Position, Time};
use enroute_covering::filter_covers;
use enroute_filter::Filter;
use smallvec::SmallVec;
use std::sync::Arc;
use std::time::Duration;

/// The shortest time between two feed requests for changed subscriptions. Each request joins all their filters.
const REQUEST_INTERVAL: Duration = Duration::from_millis(250);
/// The interval grows by its own length for this many conjunctions.
const CONJUNCTIONS_PER_INTERVAL: usize = 10_000;
/// A feed with more conjunctions than this is wide, as is one of all events.
const MAX_NARROW_CONJUNCTIONS: usize = 256;
/// The delay before a wide feed is adapted to changes that it already covers.
const NARROWING_DELAY: Duration = Duration::from_secs(60);
/// The wall clock measures a downtime, and may have been corrected by this much meanwhile.
const CLOCK_MARGIN: Duration = Duration::from_secs(60);

/// The state of this leaf broker's current feed.
#[derive(Debug, Default)]
pub(super) struct Feed {
    /// The number of the current feed.
    number: u64,
    /// Whether its request was brief.
    is_brief: bool,
    messages: NumberedReceiver,
    /// Whether it has brought the backlogs of all reachable sources.
    is_caught_up: bool,
    /// Its filters, if it is wide.
    wide_filters: Vec<Filter>,
    requested_at: Time,
    /// The margin of its request, until its first message arrives.
    margin: Option<Margin>,
    /// Whether its request waits until the path is confirmed, because it has starts or is brief.
    awaits_statement: bool,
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

/// The place of a message in the feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FeedOrder {
    Next,
    /// It belongs to an earlier feed.
    Stale,
    /// An earlier message is missing or the request was too slow, so the leaf needs a new feed.
    Broken,
}

/// Moves a cursor or a bookmark. Returns whether a source's position is new.
fn advance(id: EventId, readers: &mut Readers, journal: &mut Journal, cx: &mut Context) -> bool {
    let (origin, at) = ((id.origin, Stream::Durable), Position::from(id));
    if is_bookmark(at) {
        readers.set_bookmark(origin, at);
        return false;
    }
    readers.advance(origin, at, journal, cx)
}

impl LeafStreams {
    pub(crate) fn check_invariants(&self) -> Checked {
        let feed = &self.feed;
        ensure!(!feed.awaits_statement || !self.has_feed_begun(), "the feed has messages before its request");
        Ok(())
    }

    fn feed(&self, cx: &Context) -> Position {
        let kind = if self.feed.is_brief { FeedKind::BriefFeed } else { FeedKind::Feed };
        cx.own_position(kind.number(self.feed.number))
    }

    /// The id of the feed, and the number of messages that it has brought.
    pub(crate) fn feed_progress(&self, cx: &Context) -> FlowProgress {
        FlowProgress { feed: self.feed(cx), received: self.feed.messages.received() }
    }

    /// Whether the feed on the current path has yet to bring its backlog.
    pub(crate) fn is_feed_behind(&self, net: &Network) -> bool {
        net.interest.has_path_to_core() && !self.feed.is_caught_up
    }

    fn has_feed_begun(&self) -> bool {
        self.feed.messages.received() > 0
    }

    /// Adapts the feed to changed durable subscriptions. Changes in quick succession share one request.
    /// Returns true if the caller has to request a new feed now.
    pub(crate) fn adapt_feed(
        &mut self,
        has_subscriptions: bool,
        added: &[Arc<Filter>],
        readers: &Readers,
        net: &mut Network,
    ) -> bool {
        if net.interest.uplink.is_none() {
            return false;
        }
        // A full request brings fresh positions, as a bookmark does, before a new filter can match their history.
        if !added.is_empty() && !readers.has_bookmark() {
            self.dispensable.clear();
        }
        let wide = &self.feed.wide_filters;
        let is_covered = |new: &Arc<Filter>| wide.iter().any(|filter| filter_covers(filter, new));
        if has_subscriptions && !wide.is_empty() && added.iter().all(is_covered) {
            net.cx.timers.start(Timer::RequestFeed, net.cx.now + NARROWING_DELAY);
        } else if net.cx.now < self.feed.next_request {
            self.interrupt_feed(&mut net.cx);
        } else {
            return true;
        }
        false
    }

    /// Stops a feed that would move the positions past events which only a new filter matches, and schedules the next.
    fn interrupt_feed(&mut self, cx: &mut Context) {
        let Feed { number, next_request, .. } = self.feed;
        self.feed = Feed { number: number + 1, next_request, ..Feed::default() };
        cx.timers.set(Timer::RequestFeed, Some(next_request.max(cx.now)));
    }

    /// Handles a subscription that was confirmed without a broker. If that is on the path to the core, the proxy may
    /// still prune the events of the new filter.
    pub(crate) fn on_unconfirmed(&mut self, missing: BrokerId, net: &mut Network) {
        let is_on_path = net.interest.uplink.as_ref().is_some_and(|uplink| uplink.path().contains(&missing));
        let has_changes = !self.feed.wide_filters.is_empty() && net.cx.timers.is_running(Timer::RequestFeed);
        if is_on_path && has_changes {
            self.interrupt_feed(&mut net.cx);
        }
    }

    /// Requests a new feed, which continues after the positions that this leaf has reached.
    pub(crate) fn request_feed(&mut self, wanted: &Wanted, readers: &Readers, journal: &Journal, net: &mut Network) {
        net.cx.timers.set(Timer::RequestFeed, None);
        if wanted.0.is_empty() && self.feed.number == 0 {
            self.feed.is_caught_up = true;
            return;
        }
        let FeedFilters { filter, starts } = wanted.split(self.settled_at, &net.cx);
        let next_request = net.cx.now + REQUEST_INTERVAL * (1 + wanted.0.len() / CONJUNCTIONS_PER_INTERVAL) as u32;
        let needs_confirmation = !starts.is_empty() || !self.dispensable.is_empty();
        if needs_confirmation && !net.has_confirmed_path() {
            self.feed = Feed { number: self.feed.number + 1, awaits_statement: true, next_request, ..Feed::default() };
            return;
        }
        let filters = starts.iter().map(|start| &start.filter).chain([&filter]);
        let is_wide = wanted.0.len() > MAX_NARROW_CONJUNCTIONS || filters.clone().any(|it| *it == Filter::always());
        self.feed = Feed {
            number: self.feed.number + 1,
            is_caught_up: wanted.0.is_empty(),
            is_brief: !self.dispensable.is_empty(),
            wide_filters: filters.filter(|_| is_wide).cloned().collect(),
            requested_at: net.cx.now,
            next_request,
            ..Feed::default()
        };
        let read = readers.cursors().iter().filter(|((_, stream), _)| *stream == Stream::Durable);
        let named = read.filter(|((source, _), _)| !(self.feed.is_brief && self.dispensable.contains(source)));
        let after = named.map(|((source, _), cursor)| (*source, cursor.offset())).collect();
        // Once this leaf has had a position for every source, all events of any other source are new to it. Until then
        // only the clock keeps out events that are older than the subscriptions, unless it is known to be wrong.
        let has_positions = readers.cursors().contains_key(&net.cx.own_stream(Stream::Durable));
        let since = if has_positions || journal.has_unmeasured_downtime() {
            journal.first_contact_span(Stream::Durable, &net.cx)
        } else if journal.has_subscriptions_from_earlier_runs(&net.cx) {
            (journal.interested_since(&net.cx) + CLOCK_MARGIN).min(FOREVER)
        } else {
            journal.interested_since(&net.cx).min(FOREVER)
        };
        let since = since + self.transit_margin(net);
        let request = FeedRequest { feed: self.feed(&net.cx), since, after, filter, starts };
        let id = net.cx.next_control_id();
        self.send_feed_request(id, MAX_UPSTREAM_HOPS, request, net);
    }

    /// Sends a feed request of this leaf or of a lower one upstream, as soon as the parent has the current interest.
    pub(crate) fn send_feed_request(&mut self, id: EventId, hop_limit: u16, request: FeedRequest, net: &mut Network) {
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
            for start in &mut request.starts {
                start.age = start.age.saturating_add(net.cx.now.since(held_at));
            }
            if id.origin == net.cx.identity.id {
                self.set_margin(&mut request, net);
            }
            let event = StreamMessage::Feed(request).to_bytes(Stream::Durable, None);
            net.interest.forward_up(EventFrame { hop_limit, destinations: SmallVec::new(), id, event }, &mut net.cx);
        }
    }

    fn transit_margin(&self, net: &Network) -> Duration {
        transit_margin(self.measured_margin, core_of(net), net)
    }

    /// Notes the margin of this leaf's request and adds it to the starts.
    fn set_margin(&mut self, request: &mut FeedRequest, net: &Network) {
        let margin = self.transit_margin(net);
        self.feed.margin = match request.starts.is_empty() {
            true => Margin::with_implied(request.since, margin, net.cx.now),
            false => Some(Margin { sent_at: net.cx.now, length: margin }),
        };
        for start in &mut request.starts {
            start.age += margin;
        }
    }

    /// Resumes a request that has waited for the confirmation of the path.
    pub(crate) fn on_path_statement(&mut self, net: &mut Network) {
        if self.feed.awaits_statement {
            net.cx.timers.set(Timer::RequestFeed, Some(net.cx.now));
        }
    }

    /// Whether a feed has caught up that was requested at this time or later.
    pub(crate) fn is_settled(&self, time: Time) -> bool {
        time <= self.settled_at
    }

    /// Discards this leaf's own request, if it is held.
    pub(crate) fn drop_feed_request(&mut self, net: &Network) {
        self.held_feed_requests.remove(&net.cx.identity.id);
    }

    /// Counts a message if it is the next one of the current feed.
    pub(crate) fn accept_in_feed(&mut self, feed: Position, number: u64, cx: &Context) -> FeedOrder {
        if feed != self.feed(cx) {
            FeedOrder::Stale
        } else if !self.feed.messages.is_next(number) {
            FeedOrder::Broken
        } else if let Some(waited) = self.feed.margin.take().and_then(|margin| margin.exceeded_by(cx.now)) {
            self.measured_margin = 2 * waited;
            FeedOrder::Broken
        } else {
            self.feed.messages.accept();
            FeedOrder::Next
        }
    }

    /// Whether an accepted item calls for a full request, because it needs a position that the request may have omitted.
    pub(crate) fn revoke_brief_request(&mut self, item: &FeedItem, readers: &Readers) -> bool {
        let offset = |id: &EventId| readers.cursors().get(&(id.origin, Stream::Durable)).map(|it| it.offset());
        let needed = match item {
            FeedItem::Event { id, .. } => (Some(Position::from(*id)) <= offset(id)).then_some(id.origin),
            FeedItem::Position(id) | FeedItem::Dispensable(id) => {
                (Some(Position::from(*id)) < offset(id)).then_some(id.origin)
            }
            FeedItem::Required(source) | FeedItem::Unreachable(source) => Some(*source),
            FeedItem::Gap(gap) => Some(gap.until.origin),
            FeedItem::Downtime { .. } | FeedItem::CaughtUp => None,
        };
        let is_revoked = self.feed.is_brief && needed.is_some_and(|source| self.dispensable.contains(&source));
        if is_revoked {
            self.dispensable.clear();
        }
        is_revoked
    }

    /// Applies an accepted item, unless it is a gap. Returns whether it has moved the cursor in a source's stream.
    pub(crate) fn apply_feed_item(
        &mut self,
        item: &FeedItem,
        readers: &mut Readers,
        journal: &mut Journal,
        cx: &mut Context,
    ) -> bool {
        self.feed.messages.note(item);
        match *item {
            FeedItem::Event { id, .. } | FeedItem::Position(id) => {
                self.dispensable.remove(&id.origin);
                return advance(id, readers, journal, cx);
            }
            FeedItem::Dispensable(id) => {
                self.dispensable.insert(id.origin);
                return advance(id, readers, journal, cx);
            }
            FeedItem::CaughtUp => self.on_feed_caught_up(readers, journal, cx),
            FeedItem::Downtime { .. } | FeedItem::Required(_) | FeedItem::Gap(_) | FeedItem::Unreachable(_) => {}
        }
        false
    }

    /// The age of an event of the feed, including its source's downtime.
    pub(crate) fn total_age(&self, running: Duration) -> Duration {
        self.feed.messages.age(running).total()
    }

    fn on_feed_caught_up(&mut self, readers: &mut Readers, journal: &mut Journal, cx: &mut Context) {
        self.feed.is_caught_up = true;
        (self.settled_at, self.measured_margin) = (self.feed.requested_at, Duration::ZERO);
        // A cursor in its own stream records that this leaf has had a position for every source.
        readers.advance(cx.own_stream(Stream::Durable), Position::default(), journal, cx);
        readers.store_cursors(journal, cx);
        if readers.has_bookmark() && journal.ledger().dispensable != self.dispensable && journal.records_lineage() {
            journal.append(&LogRecord::Dispensable(self.dispensable.clone()), None, OnCommit::Nothing, cx);
        }
    }

    /// Lets the proxy send more, if the disk keeps up and a batch is complete.
    pub(crate) fn acknowledge_feed(&mut self, journal: &Journal, net: &mut Network) {
        if !journal.is_disk_behind(&net.cx)
            && let Some(number) = self.feed.messages.take_ack()
        {
            let upto = Position { number, ..self.feed(&net.cx) };
            net.interest
                .send_stream_message_up(StreamMessage::Ack { upto }.to_bytes(Stream::Durable, None), &mut net.cx);
        }
    }
}
