//! The requests for a leaf's [feeds](super::feed).
//!
//! A feed may go live only when the sources know its filter, or it would skip events. The leaf's interest covers that
//! filter, but travels on the control stream. Each leaf on the path therefore holds a request back until its parent has
//! acknowledged the interest.
//!
//! A new reader has a [start](super::wanted). The request gives it as an age, plus a margin for its own transit. The
//! proxy answers at once, and a leaf that gets this answer later than the margin repeats the request. A request without
//! starts has a longer margin, and the first message of its feed counts as the answer.
//!
//! A request would grow with the fleet if it named every position. The proxy therefore marks a position in a durable
//! stream as **dispensable** if a request without it has the same result. A **brief** request omits those. The leaf keeps
//! them, and repeats the request in full if a message shows that one was needed after all.

use super::feed::{NARROWING_DELAY, Requested, State};
use super::wanted::FeedFilters;
use super::{LeafStreams, Wanted};
use crate::common::FOREVER;
use crate::context::{Context, Timer};
use crate::envelope::{FeedRequest, FeedStart, MAX_UPSTREAM_HOPS, Signal, Stream, StreamMessage};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::readers::Readers;
use crate::streams::shared::core_of;
use crate::streams::signals::{Margin, transit_margin};
use crate::{BrokerId, EventFrame, EventId, Time};
use enroute_covering::filter_covers;
use enroute_filter::Filter;
use smallvec::SmallVec;
use std::time::Duration;

/// The shortest time between two requests for new filters. Each request joins all filters.
const REQUEST_INTERVAL: Duration = Duration::from_millis(250);
/// The interval grows by its own length for this many conjunctions.
const CONJUNCTIONS_PER_INTERVAL: usize = 10_000;
/// The most conjunctions that are compared with those of a feed, which takes quadratic time.
const MAX_COMPARED: usize = 256;
/// The wall clock measures a downtime, and may have been corrected by this much meanwhile.
const CLOCK_MARGIN: Duration = Duration::from_secs(60);

/// A request that waits until the parent has acknowledged this leaf's interest.
#[derive(Debug)]
pub(super) struct HeldRequest {
    request: FeedRequest,
    id: EventId,
    hop_limit: u16,
    /// The version of the interest that covers the request's filter.
    interest_version: u64,
    held_at: Time,
}

impl LeafStreams {
    /// Whether a feed waits for its request.
    pub(crate) fn is_feed_due(&self, stream: Stream) -> bool {
        matches!(self.feeds[stream as usize].state, State::Due)
    }

    /// Whether the readers still need all filters of a running feed.
    pub(crate) fn is_feed_narrow(&self, stream: Stream, wanted: &Wanted) -> bool {
        let requested = self.feeds[stream as usize].requested().filter(|_| wanted.0.len() <= MAX_COMPARED);
        let needed = requested.and_then(|requested| Some((requested, wanted.cover()?)));
        needed.is_some_and(|(requested, needed)| requested.filters.iter().all(|it| filter_covers(&needed, it)))
    }

    /// Drops the positions if they are older than the `earliest` reader. They would only make the sources search their past.
    pub(crate) fn drop_outdated_positions(
        &mut self,
        stream: Stream,
        earliest: Option<Time>,
        readers: &mut Readers,
        journal: &mut Journal,
        cx: &mut Context,
    ) {
        let heard_at = self.feeds[stream as usize].heard_at;
        if earliest.is_none_or(|start| heard_at < Some(start)) {
            readers.forget_positions(stream, journal, cx);
            if stream == Stream::Durable {
                self.dispensable.clear();
            }
        }
    }

    /// Requests a new feed, which continues after the positions that this leaf has reached.
    pub(crate) fn request_feed(
        &mut self,
        stream: Stream,
        wanted: &Wanted,
        readers: &Readers,
        journal: &Journal,
        net: &mut Network,
    ) {
        let now = net.cx.now;
        let feed = &mut self.feeds[stream as usize];
        feed.state = State::Due;
        // A broker of release 0.1.7 would take a reliable feed for the durable one.
        if stream == Stream::Reliable && !net.has_confirmed_path() {
            return;
        } else if stream == Stream::Reliable && self.has_old_path {
            feed.state = State::Off;
            return self.request_audit(wanted, net);
        } else if wanted.0.is_empty() && feed.number == 0 {
            feed.state = State::Off;
            return;
        }
        let FeedFilters { filter, mut starts } = wanted.split(feed.settled_at, &net.cx);
        if feed.needs_width(now) && !wanted.0.is_empty() {
            starts.insert(0, FeedStart { age: Duration::ZERO, filter: Filter::always() });
            net.cx.timers.set(Timer::RequestFeed(stream), Some(now + NARROWING_DELAY));
        }
        let is_brief = stream == Stream::Durable && !self.dispensable.is_empty();
        if (is_brief || !starts.is_empty()) && !net.has_confirmed_path() {
            return;
        }
        feed.number += 1;
        feed.next_request = now + REQUEST_INTERVAL * (1 + wanted.0.len() / CONJUNCTIONS_PER_INTERVAL) as u32;
        let filters = starts.iter().map(|start| &start.filter).chain([&filter]).cloned().collect();
        feed.state = match wanted.0.is_empty() {
            true => State::Off,
            false => State::Requested(Requested { at: now, filters, is_brief, ..Requested::default() }),
        };
        let id = feed.id(&net.cx);
        let read = readers
            .offsets()
            .filter(|((source, of), _)| *of == stream && !(is_brief && self.dispensable.contains(source)));
        let read = read.filter(|(origin, _)| *origin != net.cx.own_stream(Stream::Reliable));
        let after = read.map(|((source, _), at)| (source, at)).collect();
        let since = reach(stream, wanted, readers, journal, &net.cx) + self.transit_margin(stream, net);
        let request = FeedRequest { feed: id, since, after, filter, starts };
        self.hold_request(stream, net.cx.next_control_id(), MAX_UPSTREAM_HOPS, request, net);
    }

    /// Sends a request of this leaf or of a lower one upstream, as soon as the parent has the current interest.
    pub(crate) fn hold_request(
        &mut self,
        stream: Stream,
        id: EventId,
        hop_limit: u16,
        request: FeedRequest,
        net: &mut Network,
    ) {
        if net.interest.leaves.link_to(id.origin).is_some() {
            self.children.note((id.origin, stream), &request);
        }
        let held =
            HeldRequest { request, id, hop_limit, interest_version: net.interest.version(), held_at: net.cx.now };
        self.held_requests.insert((id.origin, stream), held);
        self.release_requests(net);
    }

    /// Sends the requests whose interest the parent has acknowledged.
    pub(crate) fn release_requests(&mut self, net: &mut Network) {
        let released =
            self.held_requests.extract_if(.., |_, held| net.interest.parent_has_acked(held.interest_version));
        for ((leaf, stream), HeldRequest { mut request, id, hop_limit, held_at, .. }) in Vec::from_iter(released) {
            let waited = net.cx.now.since(held_at);
            request.since = request.since.saturating_add(waited).min(FOREVER);
            for start in &mut request.starts {
                start.age = start.age.saturating_add(waited);
            }
            let is_own = leaf == net.cx.identity.id;
            if is_own {
                self.set_margin(stream, &mut request, net);
            }
            let event = match is_own && stream == Stream::Reliable && self.has_old_path {
                true => StreamMessage::Signal(Signal::Audit(request)).to_bytes(stream, Some(core_of(net))),
                false => StreamMessage::Feed(request).to_bytes(stream, None),
            };
            net.interest.forward_up(EventFrame { hop_limit, destinations: SmallVec::new(), id, event }, &mut net.cx);
        }
    }

    /// Discards the requests of all leaves.
    pub(crate) fn drop_held_requests(&mut self) {
        self.held_requests.clear();
        self.children = Default::default();
    }

    /// Discards the requests of a lower leaf that has left.
    pub(crate) fn forget_leaf(&mut self, leaf: BrokerId) {
        self.children.forget(leaf);
        for stream in Stream::ALL {
            self.held_requests.remove(&(leaf, stream));
        }
    }

    pub(super) fn transit_margin(&self, stream: Stream, net: &Network) -> Duration {
        transit_margin(self.feeds[stream as usize].measured_margin, core_of(net), net)
    }

    /// Notes the margin of this leaf's request and adds it to the starts.
    fn set_margin(&mut self, stream: Stream, request: &mut FeedRequest, net: &Network) {
        let margin = self.transit_margin(stream, net);
        if let Some(requested) = self.feeds[stream as usize].requested_mut() {
            requested.margin = match request.starts.is_empty() {
                true => Margin::with_implied(request.since, margin, net.cx.now),
                false => Some(Margin { sent_at: net.cx.now, length: margin }),
            };
        }
        for start in &mut request.starts {
            start.age += margin;
        }
    }
}

/// How far a feed reaches back in a source without a position: to the start of the oldest reader.
fn reach(stream: Stream, wanted: &Wanted, readers: &Readers, journal: &Journal, cx: &Context) -> Duration {
    let earliest = wanted.earliest().unwrap_or(cx.now);
    if earliest > cx.started_at {
        return cx.longest_since(earliest);
    }
    // Once this leaf has had a position for every source, all events of any other source are new to it. Until then
    // only the clock keeps out events that are older than the subscriptions, unless it is known to be wrong.
    if stream == Stream::Reliable && readers.lacks_reliable_positions(cx) {
        cx.longest_since(cx.started_at)
    } else if readers.has_caught_up(cx) || journal.has_unmeasured_downtime(cx) {
        journal.first_contact_span(stream, cx)
    } else if journal.has_subscriptions_from_earlier_runs(cx) {
        (journal.interested_since(cx) + CLOCK_MARGIN).min(FOREVER)
    } else {
        journal.interested_since(cx).min(FOREVER)
    }
}
