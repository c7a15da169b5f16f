//! A source's responses to fetches. Recent events come from memory, and older ones from the log. A proxy gets the older
//! events of a leaf broker's stream from that leaf.

use super::positions::Probe;
use super::source::{ReaderState, Retained};
use super::{FOREVER, Streams};
use crate::common::PeerFilter;
use crate::common::{Backoff, INITIAL_RETRY_DELAY, MAX_RETRY_DELAY, is_expired};
use crate::envelope::{Age, FetchResponse, FetchStatus, Origin, Stream, StreamMessage};
use crate::interest::Network;
use crate::streams::durable::{Entry, LogRecord, ReadPurpose, ReadResult};
use crate::{After, BrokerId, Position, Time};
use enroute_filter::{Event, Filter};
use std::sync::Arc;
use std::time::Duration;

/// The most events that one response scans. The reader fetches again for the rest.
const MAX_RESPONSE_EVENTS: usize = 4_096;
/// A response ends when it has sent this many bytes of events.
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// A first fetch reaches back this much further than requested, to cover the transit time of the request.
const TRANSIT_MARGIN: Duration = Duration::from_secs(60);

/// The state of a response while it is being sent.
#[derive(Clone, Debug)]
pub(crate) struct Response {
    pub(super) to: BrokerId,
    pub(super) origin: Origin,
    fetch_id: Position,
    /// The filter of a [replay](super::replay). Without one, the reader gets all events that match its interest.
    pub(super) filter: Option<Arc<PeerFilter>>,
    /// The last position that was sent to the reader.
    previous: Position,
    /// The position up to which the stream has been scanned.
    pub(super) at: Position,
    /// The number of events sent so far.
    events: usize,
    bytes: usize,
    /// The downtime that was last announced to the reader.
    downtime: Duration,
    pub(super) probe: Option<Probe>,
}

/// A part of a stream that was read from the log, or received from the leaf broker that has it.
#[derive(Debug, Default)]
pub(super) struct Page {
    /// The end of a lost range before the items, and the least age of its events.
    pub(super) lost: Option<(Position, Age)>,
    /// Positions, each with its event if it has one.
    pub(super) items: Vec<(Position, Option<(Event, Age)>)>,
    /// Whether the stream ends with these items.
    pub(super) is_end: bool,
}

impl Response {
    /// A response that starts after the position `at`.
    pub(super) fn new(
        to: BrokerId,
        origin: Origin,
        fetch_id: Position,
        filter: Option<Arc<Filter>>,
        at: Position,
    ) -> Response {
        let (events, bytes, downtime) = (0, 0, Duration::ZERO);
        let filter = filter.map(|filter| Arc::new(PeerFilter::new(filter)));
        Response { to, origin, fetch_id, filter, previous: at, at, events, bytes, downtime, probe: None }
    }

    fn is_full(&self) -> bool {
        self.events >= MAX_RESPONSE_EVENTS || self.bytes >= MAX_RESPONSE_BYTES
    }

    /// Whether both responses need the same page.
    pub(super) fn needs_same_page(&self, other: &Response) -> bool {
        (self.to, self.origin, self.at) == (other.to, other.origin, other.at) && self.filter == other.filter
    }
}

impl Streams {
    /// Handles a reader's fetch of the events after a position. A first fetch has no position and reaches back by time.
    pub(super) fn on_fetch(&mut self, response: Response, invitation: Position, since: Duration, net: &mut Network) {
        let Response { to: from, origin, fetch_id, at: after, .. } = response;
        let is_synced = from == net.cx.identity.id || net.interest.knows_interest_of(from, &net.router);
        let Some(reader) = self.sources[origin].readers.get_mut(&from) else { return };
        if reader.invitation != invitation || fetch_id <= reader.fetch_id || !is_synced {
            return;
        }
        reader.fetch_id = fetch_id;
        reader.retry = Backoff::INITIAL;
        reader.acknowledge(after);
        reader.fall_behind();
        // The response may have to wait for a leaf or the log. A reminder in that time would make the reader fetch
        // again, and that fetch would meet the next reminder, without end. The late reminder covers a lost response.
        self.reminders.set((from, origin), Some(net.cx.now + MAX_RETRY_DELAY));
        self.begin_response(response, since + TRANSIT_MARGIN, net);
    }

    /// Sends one message of a response.
    fn send_response_message(&mut self, response: &Response, part: FetchResponse, net: &mut Network) {
        match response.filter {
            Some(_) if response.to == net.cx.identity.id => self.on_replay_response(part, net),
            Some(_) => self.send_message(response.to, response.origin, &StreamMessage::ReplayResponse(part), net),
            None => self.send_message(response.to, response.origin, &StreamMessage::FetchResponse(part), net),
        }
    }

    /// Finds the start of a response, by position or, if it has none, by reaching back `since`. Events that are no
    /// longer in memory are read from the log, or reported as a gap if the stream has no log.
    pub(super) fn begin_response(&mut self, mut response: Response, since: Duration, net: &mut Network) {
        let since = (response.at == Position::default()).then_some(since);
        let (origin, is_own) = (response.origin, response.origin.0 == net.cx.identity.id);
        self.move_past_log_gaps(&net.cx);
        if since.is_none() && is_own {
            self.skip_lost_positions(&mut response, net);
        } else if since.is_none() && !self.sources[origin].knows_position(response.at, origin.1) {
            return self.fetch_from_leaf(response, Duration::ZERO, net);
        }
        let begin = since.map(|since| Time(net.cx.uptime().0.saturating_sub(since.min(FOREVER).as_micros() as u64)));
        let source = &self.sources[response.origin];
        let (evicted, evicted_at) = source.evicted.unwrap_or_default();
        let is_evicted = match begin {
            Some(begin) => evicted.number > 0 && evicted_at >= begin,
            None => response.at < evicted,
        };
        let start = match begin {
            Some(begin) => source.events.partition_point(|kept| kept.published < begin),
            None => source.events.partition_point(|kept| kept.at <= response.at),
        };
        if is_evicted && response.origin.0 != net.cx.identity.id {
            return self.fetch_from_leaf(response, since.unwrap_or_default(), net);
        }
        if is_evicted && response.origin.1 == Stream::Durable {
            let after = begin.map_or(After::Position(response.at), After::Ran);
            self.storage.fetch(ReadPurpose::Response(response), after, &mut net.cx);
            return;
        }
        if is_evicted {
            self.respond_with_gap(&mut response, evicted, Age::uptime(net.cx.uptime().since(evicted_at)), net);
        }
        self.respond_from_memory(response, start, net);
    }

    /// Reports that the events up to a position are lost.
    pub(super) fn respond_with_gap(&mut self, response: &mut Response, at: Position, age: Age, net: &mut Network) {
        self.announce_downtime(response, age.downtime, net);
        let gap = FetchResponse::empty(response.fetch_id, response.previous, at, FetchStatus::Gap);
        self.send_response_message(response, FetchResponse { age: age.running, ..gap }, net);
        (response.previous, response.at) = (at, at);
    }

    /// Announces the downtime separately from the age in a message. Readers use that age to skip subscriptions that are
    /// newer than an event, so a wrong clock must not add to it.
    fn announce_downtime(&mut self, response: &mut Response, downtime: Duration, net: &mut Network) {
        if std::mem::replace(&mut response.downtime, downtime) != downtime {
            self.send_response_message(response, FetchResponse::of_downtime(response.fetch_id, downtime), net);
        }
    }

    /// Sends an event if the reader wants it and it has not expired.
    fn respond_with_event(
        &mut self,
        response: &mut Response,
        at: Position,
        event: &Event,
        age: Age,
        net: &mut Network,
    ) {
        let (fetch_id, previous) = (response.fetch_id, response.previous);
        response.at = at;
        let is_wanted = match &response.filter {
            Some(filter) => filter.may_match(event) && net.interest.bounds().may_get(response.to, event),
            None if response.to == net.cx.identity.id => true,
            None => net.interest.interested(event).iter().any(|owner| owner.0 == response.to.0),
        };
        // An expired retained message still replaces the one before it.
        let is_for_map = || response.filter.as_ref().is_some_and(|it| *it.requested == *super::retained_filter());
        if is_wanted && (!is_expired(event, age.total()) || is_for_map()) {
            self.announce_downtime(response, age.downtime, net);
            let event = event.as_bytes().clone();
            response.events += 1;
            response.bytes += event.len();
            response.previous = at;
            let part =
                FetchResponse { fetch_id, previous, at, age: age.running, status: FetchStatus::Continues, event };
            self.send_response_message(response, part, net);
        }
    }

    /// Sends the matching events in memory from index `start`, up to the size limit of a response.
    fn respond_from_memory(&mut self, mut response: Response, start: usize, net: &mut Network) {
        let source = &self.sources[response.origin];
        let visible_head = source.visible_head(responds_to_proxy(&response, net));
        let last = source.events.partition_point(|kept| kept.at <= visible_head);
        let end = last.min(start + MAX_RESPONSE_EVENTS);
        let mut next = start;
        while next < end && !response.is_full() {
            let Retained { at, published, delay, event } = self.sources[response.origin].events[next].clone();
            let age = Age { running: net.cx.uptime().since(published), downtime: delay };
            self.respond_with_event(&mut response, at, &event, age, net);
            next += 1;
        }
        let is_all = next >= last;
        if is_all {
            response.at = response.at.max(visible_head);
        }
        self.end_response(&response, if is_all { FetchStatus::CaughtUp } else { FetchStatus::HasMore }, net);
    }

    pub(super) fn end_response(&mut self, response: &Response, status: FetchStatus, net: &mut Network) {
        let Response { to, origin, fetch_id, previous, at, bytes, .. } = *response;
        self.send_response_message(response, FetchResponse::empty(fetch_id, previous, at, status), net);
        if response.filter.is_some() {
            return;
        }
        if let Some(reader) = self.sources[origin].readers.get_mut(&to) {
            let state = if status == FetchStatus::CaughtUp { ReaderState::Live } else { ReaderState::Behind };
            reader.note_response(at, bytes, state);
        }
        self.reminders.set((to, origin), Some(net.cx.now + INITIAL_RETRY_DELAY));
    }

    fn is_superseded(&self, response: &Response) -> bool {
        let reader = self.sources[response.origin].readers.get(&response.to);
        response.filter.is_none() && reader.is_none_or(|reader| reader.fetch_id != response.fetch_id)
    }

    /// Continues a response with entries that were read from the log.
    pub(crate) fn on_read_for_response(&mut self, response: Response, found: &ReadResult, net: &mut Network) {
        if self.is_superseded(&response) {
            return;
        }
        let Some(response) = self.check_window_start(response, found, net) else { return };
        let age_of = |at: Position, stored: Time| {
            let running = net.cx.uptime().since(stored);
            Age { running, downtime: self.storage.age_with_downtime(at, stored, &net.cx).saturating_sub(running) }
        };
        let item = |Entry { at, stored, record, event }: &Entry| {
            let event = event.as_ref().filter(|_| matches!(record, LogRecord::Published { .. }));
            (*at, event.map(|event| (event.clone(), age_of(*at, *stored))))
        };
        // Lost events are at least as old as the first entry after them.
        let least_age = found.entries.first().map_or(Age::default(), |entry| age_of(entry.at, entry.stored));
        let lost = found.lost.map(|(until, _)| (until, least_age));
        let page = Page { lost, items: found.entries.iter().map(item).collect(), is_end: found.is_end };
        self.continue_response(response, &page, net);
    }

    /// Continues a response with a page, and then from memory if that reaches back far enough.
    pub(super) fn continue_response(&mut self, mut response: Response, page: &Page, net: &mut Network) {
        if self.is_superseded(&response) {
            return;
        }
        if let Some((until, age)) = page.lost {
            // The leaf's proxy would put the loss before the events, and so skip them.
            if responds_to_proxy(&response, net) && response.events > 0 {
                return self.end_response(&response, FetchStatus::HasMore, net);
            }
            self.respond_with_gap(&mut response, until, age, net);
        }
        // Entries without an event never move the position past the last event. A leaf hides the events that it has not
        // sent upstream yet.
        let (source, is_upwards) = (&self.sources[response.origin], responds_to_proxy(&response, net));
        let (head, visible_head) = (source.head(), source.visible_head(is_upwards));
        for (at, event) in page.items.iter().filter(|(at, _)| !is_upwards || *at <= visible_head) {
            if self.stops_at_log_gap(&mut response, *at, net) {
                return;
            }
            match event {
                Some((event, age)) => self.respond_with_event(&mut response, *at, event, *age, net),
                None => response.at = response.at.max((*at).min(head)),
            }
        }
        let is_all = page.is_end && page.items.is_empty();
        if is_all && self.stops_at_log_gap(&mut response, head, net) {
            return;
        }
        let source = &self.sources[response.origin];
        if is_all || source.evicted.is_none_or(|(evicted, _)| response.at >= evicted) {
            let start = source.events.partition_point(|kept| kept.at <= response.at);
            self.respond_from_memory(response, start, net);
        } else if !response.is_full() {
            self.read_next_page(response, net);
        } else {
            self.end_response(&response, FetchStatus::HasMore, net);
        }
    }

    /// Reads the next page of a response. The reader first gets the current position, so that a retry does not scan the
    /// same range again.
    fn read_next_page(&mut self, mut response: Response, net: &mut Network) {
        let (fetch_id, previous, at) = (response.fetch_id, response.previous, response.at);
        if previous < at {
            let progress = FetchResponse::empty(fetch_id, previous, at, FetchStatus::Continues);
            self.send_response_message(&response, progress, net);
            response.previous = at;
        }
        if response.origin.0 == net.cx.identity.id {
            self.storage.fetch(ReadPurpose::Response(response), After::Position(at), &mut net.cx);
        } else {
            self.fetch_from_leaf(response, Duration::ZERO, net);
        }
    }
}

/// Whether this is a leaf broker's response to its proxy, and not to one of its own replays.
fn responds_to_proxy(response: &Response, net: &Network) -> bool {
    net.interest.uplink.is_some() && response.to != net.cx.identity.id
}
