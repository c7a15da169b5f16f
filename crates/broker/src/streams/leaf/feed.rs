//! The **feeds**, which bring the events of other brokers to a leaf's readers. There is one for each kind of stream.
//!
//! On every new path, a leaf [requests](super::request) the events that match its readers, after the positions that it
//! has reached. Events that were published while it was offline therefore arrive later, once and in order. The leaf's
//! proxy serves each feed as a [replay](crate::streams::replay), in numbered messages. If one is missing, the leaf
//! requests a new feed.
//!
//! The proxy **prunes** a feed: it omits the events that the leaf's announced interest does not match. A new filter that
//! the feed covers therefore needs no request, unless it is confirmed before its announcement has reached the proxy. Any
//! other one stops the feed, which would move the positions past its events. A leaf that often has such filters asks for
//! all events instead, and narrows that **wide** feed when they have stopped to change.

use super::LeafStreams;
use crate::common::invariants::{Checked, ensure};
use crate::context::{Context, Timer};
use crate::envelope::{FeedItem, FeedKind, Stream, StreamMessage, is_bookmark};
use crate::journal::{Journal, LogRecord, OnCommit, RETIREMENT_TIME};
use crate::overlay::interest::Network;
use crate::streams::numbered::{FlowProgress, NumberedReceiver};
use crate::streams::readers::Readers;
use crate::streams::signals::Margin;
use crate::{BrokerId, EventId, Position, Time};
use enroute_covering::filter_covers;
use enroute_filter::Filter;
use std::time::Duration;

/// A feed is narrowed when its filters have not changed for this long.
pub(super) const NARROWING_DELAY: Duration = Duration::from_secs(60);
/// A feed becomes wide when new filters have stopped it this often within [`NARROWING_DELAY`].
const MAX_STOPS: u32 = 8;

/// The state of one of this leaf's feeds.
#[derive(Debug, Default)]
pub(super) struct Feed {
    /// The number of the latest request.
    pub(super) number: u64,
    pub(super) state: State,
    /// The earliest time of the next request for a new filter.
    pub(super) next_request: Time,
    /// The time of the first recent stop for a new filter, and the number of those stops.
    stops: (Time, u32),
    /// The request time of the last feed that has caught up. The positions have passed all earlier starts.
    pub(super) settled_at: Time,
    /// Twice the time that the last late feed took to begin, until a feed catches up.
    pub(super) measured_margin: Duration,
    /// The time at which the positions have last been updated.
    pub(super) heard_at: Option<Time>,
    /// The number of requests that have caught up.
    completed: u64,
    /// The number of sources whose events the last of those could not bring, because they were absent.
    absent_sources: u64,
}

#[derive(Debug, Default)]
pub(super) enum State {
    /// It has to be requested: on a path, after the confirmation of that, or when its timer fires.
    #[default]
    Due,
    /// No reader needs it.
    Off,
    Requested(Requested),
}

#[derive(Debug, Default)]
pub(super) struct Requested {
    pub(super) at: Time,
    pub(super) filters: Vec<Filter>,
    /// Whether the request omits the dispensable positions.
    pub(super) is_brief: bool,
    /// The margin of the request, until the first message arrives.
    pub(super) margin: Option<Margin>,
    pub(super) messages: NumberedReceiver,
    /// Whether the feed has brought the backlogs of all reachable sources.
    pub(super) is_caught_up: bool,
    /// Whether it also serves filters that are younger than the request.
    pub(super) has_new_filters: bool,
}

/// The place of a message in a feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FeedOrder {
    Next,
    /// It belongs to an earlier feed.
    Stale,
    /// An earlier message is missing or the request was too slow, so the leaf needs a new feed.
    Broken,
}

impl Feed {
    pub(super) fn requested(&self) -> Option<&Requested> {
        if let State::Requested(requested) = &self.state { Some(requested) } else { None }
    }

    pub(super) fn requested_mut(&mut self) -> Option<&mut Requested> {
        if let State::Requested(requested) = &mut self.state { Some(requested) } else { None }
    }

    pub(super) fn has_caught_up(&self) -> bool {
        match &self.state {
            State::Due => false,
            State::Off => true,
            State::Requested(requested) => requested.is_caught_up,
        }
    }

    pub(super) fn id(&self, cx: &Context) -> Position {
        let kind = if self.requested().is_some_and(|it| it.is_brief) { FeedKind::BriefFeed } else { FeedKind::Feed };
        cx.own_position(kind.number(self.number))
    }

    /// Whether the next request has to ask for all events.
    pub(super) fn needs_width(&self, now: Time) -> bool {
        let (first, count) = self.stops;
        count >= MAX_STOPS && now < first + NARROWING_DELAY
    }

    fn count_stop(&mut self, now: Time) {
        let (first, count) = self.stops;
        self.stops = if count > 0 && now < first + NARROWING_DELAY { (first, count + 1) } else { (now, 1) };
    }
}

impl LeafStreams {
    pub(crate) fn check_invariants(&self) -> Checked {
        let is_requested = self.feeds[Stream::Reliable as usize].requested().is_some();
        ensure!(!(self.has_old_path && is_requested), "a reliable feed is expected on a path that has none");
        Ok(())
    }

    /// The id of a feed and the number of messages that it has brought, unless no reader needs it.
    pub(crate) fn feed_progress(&self, stream: Stream, cx: &Context) -> Option<FlowProgress> {
        let feed = &self.feeds[stream as usize];
        let received = feed.requested().map_or(0, |it| it.messages.received());
        (!matches!(feed.state, State::Off)).then(|| FlowProgress { feed: feed.id(cx), received })
    }

    /// Whether the durable feed has brought its backlog, or is not needed.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.feeds[Stream::Durable as usize].has_caught_up()
    }

    /// The number of durable feeds that have caught up in this run.
    pub(crate) fn completed_feeds(&self) -> u64 {
        self.feeds[Stream::Durable as usize].completed
    }

    /// The number of absent sources that may have had further events when the durable feed last caught up.
    pub(crate) fn absent_sources(&self) -> u64 {
        let feed = &self.feeds[Stream::Durable as usize];
        if feed.requested().is_some() { feed.absent_sources } else { 0 }
    }

    /// Whether the durable feed on the current path has yet to bring its backlog.
    pub(crate) fn is_feed_behind(&self, net: &Network) -> bool {
        net.interest.has_path_to_core() && !self.has_caught_up()
    }

    /// The request time of the last feed that has caught up.
    pub(crate) fn settled_at(&self, stream: Stream) -> Time {
        self.feeds[stream as usize].settled_at
    }

    /// Whether a durable feed has caught up that was requested at this time or later.
    pub(crate) fn is_settled(&self, time: Time) -> bool {
        time <= self.settled_at(Stream::Durable)
    }

    /// Makes a feed bring the events of a new filter. Filters in quick succession share one request.
    pub(crate) fn widen_feed(&mut self, stream: Stream, added: &Filter, readers: &Readers, cx: &mut Context) {
        if !cx.config.leaf || stream == Stream::Reliable && self.has_old_path {
            return;
        }
        let feed = &mut self.feeds[stream as usize];
        if let Some(requested) = feed.requested_mut() {
            // A wide filter is the first.
            if requested.filters.iter().any(|filter| filter_covers(filter, added)) {
                requested.has_new_filters = true;
                if requested.filters[0] == Filter::always() {
                    cx.timers.set(Timer::RequestFeed(stream), Some(cx.now + NARROWING_DELAY));
                }
                return;
            }
            feed.count_stop(cx.now);
        }
        // A full request brings fresh positions, as a bookmark does, before the new filter can match their history.
        if stream == Stream::Durable && !readers.has_bookmark() {
            self.dispensable.clear();
        }
        self.renew_feed(stream, cx);
    }

    /// Notes that a reader has left, so that the feeds may be narrowed later.
    pub(crate) fn narrow_feeds(&mut self, cx: &mut Context) {
        for stream in Stream::ALL {
            if self.feeds[stream as usize].requested().is_some() {
                cx.timers.start(Timer::RequestFeed(stream), cx.now + NARROWING_DELAY);
            }
        }
    }

    /// Stops a feed, and schedules the next request.
    pub(crate) fn renew_feed(&mut self, stream: Stream, cx: &mut Context) {
        let feed = &mut self.feeds[stream as usize];
        feed.state = State::Due;
        cx.timers.set(Timer::RequestFeed(stream), Some(feed.next_request.max(cx.now)));
    }

    /// Stops both feeds, which the dispatcher requests again.
    pub(crate) fn forget_feeds(&mut self, cx: &Context) {
        for stream in Stream::ALL {
            self.feeds[stream as usize].state = State::Due;
            self.held_requests.remove(&cx.own_stream(stream));
        }
    }

    /// Handles a subscription that was confirmed without a broker. If that is on the path to the core, the proxy may
    /// still prune the events of the new filter.
    pub(crate) fn on_unconfirmed(&mut self, missing: BrokerId, net: &mut Network) {
        if net.interest.uplink.as_ref().is_some_and(|uplink| uplink.path().contains(&missing)) {
            for stream in Stream::ALL {
                if self.feeds[stream as usize].requested().is_some_and(|it| it.has_new_filters) {
                    self.renew_feed(stream, &mut net.cx);
                }
            }
        }
    }

    /// Counts a message if it is the next one of the current feed.
    pub(crate) fn accept_in_feed(&mut self, stream: Stream, id: Position, number: u64, cx: &Context) -> FeedOrder {
        let feed = &mut self.feeds[stream as usize];
        let is_current = id == feed.id(cx);
        let Some(requested) = feed.requested_mut().filter(|_| is_current) else { return FeedOrder::Stale };
        if !requested.messages.is_next(number) {
            FeedOrder::Broken
        } else if let Some(waited) = requested.margin.take().and_then(|margin| margin.exceeded_by(cx.now)) {
            feed.measured_margin = 2 * waited;
            FeedOrder::Broken
        } else {
            requested.messages.accept();
            feed.heard_at = Some(cx.now);
            FeedOrder::Next
        }
    }

    /// Whether an accepted item calls for a full request, because it needs a position that the request may have omitted.
    pub(crate) fn revoke_brief_request(&mut self, stream: Stream, item: &FeedItem, readers: &Readers) -> bool {
        if !self.feeds[stream as usize].requested().is_some_and(|it| it.is_brief) {
            return false;
        }
        let offset = |id: &EventId| readers.cursors().get(&(id.origin, stream)).map(|it| it.offset());
        let needed = match item {
            FeedItem::Event { id, .. } => (Some(Position::from(*id)) <= offset(id)).then_some(id.origin),
            FeedItem::Position(id) | FeedItem::Dispensable(id) => {
                (Some(Position::from(*id)) < offset(id)).then_some(id.origin)
            }
            FeedItem::Required(source) => Some(*source),
            FeedItem::Unreachable(absence) => Some(absence.source),
            FeedItem::Gap(gap) => Some(gap.until.origin),
            FeedItem::Downtime { .. } | FeedItem::CaughtUp { .. } => None,
        };
        let is_revoked = needed.is_some_and(|source| self.dispensable.contains(&source));
        if is_revoked {
            self.dispensable.clear();
        }
        is_revoked
    }

    /// Applies an accepted item, unless it is a gap. Returns whether it has moved the cursor in a source's stream. The
    /// `journal` is given if the positions are stored.
    pub(crate) fn apply_feed_item(
        &mut self,
        stream: Stream,
        item: &FeedItem,
        readers: &mut Readers,
        journal: Option<&mut Journal>,
        cx: &mut Context,
    ) -> bool {
        if let Some(requested) = self.feeds[stream as usize].requested_mut() {
            requested.messages.note(item);
        }
        let id = match *item {
            FeedItem::Event { id, .. } | FeedItem::Position(id) => id,
            // The reliable feed says so of a source that the network has forgotten.
            FeedItem::Dispensable(id) if stream == Stream::Reliable => {
                // A hub that has long been cut off can be wrong, and would then repeat the events.
                if readers.moved_at((id.origin, stream)).is_some_and(|at| cx.now.since(at) < RETIREMENT_TIME) {
                    return false;
                }
                readers.forget_broker(id.origin);
                if let Some(journal) = journal {
                    journal.withdraw_cursor((id.origin, stream), cx);
                }
                return false;
            }
            FeedItem::Dispensable(id) => id,
            FeedItem::CaughtUp { absent } => {
                self.feeds[stream as usize].absent_sources = absent;
                self.on_feed_caught_up(stream, readers, journal, cx);
                return false;
            }
            FeedItem::Downtime { .. } | FeedItem::Required(_) | FeedItem::Gap(_) | FeedItem::Unreachable(_) => {
                return false;
            }
        };
        if matches!(item, FeedItem::Dispensable(_)) {
            self.dispensable.insert(id.origin);
        } else if stream == Stream::Durable {
            self.dispensable.remove(&id.origin);
        }
        if is_bookmark(id.into()) {
            readers.set_bookmark((id.origin, stream), id.into());
            return false;
        }
        readers.advance((id.origin, stream), id.into(), journal, cx)
    }

    /// The age of an event of a feed, including its source's downtime.
    pub(crate) fn total_age(&self, stream: Stream, running: Duration) -> Duration {
        self.feeds[stream as usize].requested().map_or(running, |it| it.messages.age(running).total())
    }

    fn on_feed_caught_up(
        &mut self,
        stream: Stream,
        readers: &mut Readers,
        journal: Option<&mut Journal>,
        cx: &mut Context,
    ) {
        let feed = &mut self.feeds[stream as usize];
        let Some(requested) = feed.requested_mut() else { return };
        requested.is_caught_up = true;
        feed.settled_at = requested.at;
        feed.completed += 1;
        // The request was on time, so the next one needs no extra margin.
        feed.measured_margin = Duration::ZERO;
        // A cursor in its own durable stream records that this leaf has had a position for every source. Release 0.1.7
        // has stored it without one in the reliable stream, which then waits for that feed.
        if stream == Stream::Reliable || !readers.cursors().contains_key(&cx.own_stream(stream)) {
            readers.advance(cx.own_stream(Stream::Reliable), Position::default(), None, cx);
        }
        readers.advance(cx.own_stream(stream), Position::default(), None, cx);
        let Some(journal) = journal else { return };
        readers.store_cursors(journal, cx);
        let is_news = stream == Stream::Durable && journal.ledger().dispensable != self.dispensable;
        if is_news && readers.has_bookmark() && journal.records_lineage() {
            journal.append(&LogRecord::Dispensable(self.dispensable.clone()), None, OnCommit::Nothing, cx);
        }
    }

    /// Lets the proxy send more, if a batch is complete.
    pub(crate) fn acknowledge_feed(&mut self, stream: Stream, net: &mut Network) {
        let feed = &mut self.feeds[stream as usize];
        if let Some(number) = feed.requested_mut().and_then(|it| it.messages.take_ack()) {
            let upto = Position { number, ..feed.id(&net.cx) };
            net.interest.send_stream_message_up(StreamMessage::Ack { upto }.to_bytes(stream, None), &mut net.cx);
        }
    }
}
