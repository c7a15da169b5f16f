//! A source's responses to fetches. Recent events come from memory, and older ones from the log. A proxy gets the older
//! events of a leaf broker's stream from that leaf.
//!
//! A response that has used up its [allowance](super::allowance) is **paused** while its messages wait in the outbox. It
//! ends if it has no credit when they have all left, and the reader then fetches again.

use super::Sources;
use super::allowance::Allowance;
use super::outlets::Outlets;
use super::positions::Probe;
use super::source::{Moment, ReaderState, Retained};
use super::upstream::{is_unwanted, withholds_retained};
use crate::common::FOREVER;
use crate::common::{Backoff, INITIAL_RETRY_DELAY, PeerFilter, ReaderId, is_expired};
use crate::context::Context;
use crate::envelope::event_id;
use crate::envelope::{
    Age, EventRange, FetchResponse, FetchStatus, LostRange, Origin, PositionKind, Request, Signal, Stream,
    StreamMessage, is_barrier,
};
use crate::journal::{Entry, LogRecord, READ_BYTES, ReadResult, retained_filter};
use crate::overlay::interest::Network;
use crate::streams::fetch::{MAX_RESPONSE_SIZE, size_of_event};
use crate::streams::pacing::{Flow, Outgoing, resume_soon};
use crate::streams::shared::unknown_age_mark;
use crate::streams::signals::IMPLIED_MARGIN;
use crate::{After, BrokerId, Position, Time};
use bytes::Bytes;
use enroute_filter::{Event, Filter};
use std::sync::Arc;
use std::time::Duration;

/// The most events in memory that a response scans at a time.
const MAX_SCANNED_EVENTS: usize = 4_096;
/// The size of a read that only has to find the next block of the log with a match.
const SKIP_READ_BYTES: usize = 16 << 10;

/// The state of a response while it is being sent.
#[derive(Clone, Debug)]
pub(crate) struct Response {
    pub(super) to: BrokerId,
    pub(super) origin: Origin,
    fetch_id: Position,
    /// The filter of a replay. Without one, the reader gets all events that match its interest.
    pub(super) filter: Option<Arc<PeerFilter>>,
    /// The last position that was sent to the reader.
    previous: Position,
    /// The position up to which the stream has been scanned.
    pub(super) at: Position,
    pub(super) allowance: Allowance,
    /// The downtime that was last announced to the reader.
    downtime: Duration,
    /// The last range of unknown ages that was announced to it.
    unknown_ages: Option<EventRange>,
    pub(super) probe: Option<Probe>,
    /// At a leaf broker: the position at which the response ends.
    pub(super) limit: Option<Position>,
    /// At a leaf broker: whether events that no other broker wants are left out.
    pub(super) skips_unwanted: bool,
    /// At a proxy: whether the leaf has responded with all the events that it had.
    pub(super) has_leaf_head: bool,
    /// At a replicated broker: whether a fence has shown that it had no successor when the fetch arrived.
    pub(super) is_past_fence: bool,
}

/// A part of a stream that was read from the log.
#[derive(Debug, Default)]
struct Page {
    lost: Option<LostStart>,
    /// Positions, each with its event if it has one.
    items: Vec<(Position, Option<(Event, Age)>)>,
    /// Whether the stream ends with these items.
    is_end: bool,
}

/// A lost range before the items of a page.
#[derive(Clone, Copy, Debug)]
struct LostStart {
    until: Position,
    least_age: Age,
}

impl Response {
    /// A response that starts after the position `at`.
    pub(crate) fn new(
        to: BrokerId,
        origin: Origin,
        fetch_id: Position,
        filter: Option<Arc<Filter>>,
        at: Position,
    ) -> Response {
        let filter = filter.map(|filter| Arc::new(PeerFilter::new(filter)));
        let allowance = if filter.is_some() { Allowance::of_replay(fetch_id) } else { Allowance::default() };
        Response {
            to,
            origin,
            fetch_id,
            filter,
            previous: at,
            at,
            allowance,
            downtime: Duration::ZERO,
            unknown_ages: None,
            probe: None,
            limit: None,
            skips_unwanted: false,
            has_leaf_head: false,
            is_past_fence: false,
        }
    }

    /// Sends the mark of the event at a position, if its age is unknown.
    fn announce_unknown_age(&mut self, at: Position, outlets: &mut Outlets, net: &mut Network) {
        let event = event_id(self.origin.0, at);
        if let Some(message) = unknown_age_mark(self.to, event, &mut self.unknown_ages, net) {
            let id = net.cx.next_control_id();
            outlets
                .pacer
                .send_in_order(Outgoing { to: self.to, origin: self.origin, flow: self.flow(), id, message }, net);
        }
    }

    pub(super) fn past_fence(&self) -> Response {
        Response { is_past_fence: true, ..self.clone() }
    }

    pub(super) fn is_full(&self) -> bool {
        self.allowance.is_full()
    }

    /// Lets a replay's response queue as much as a reader may hold now.
    pub(super) fn fit_memory(&mut self, cx: &Context) {
        if self.filter.is_some() {
            self.allowance.limit_queue(cx.reader_memory.portion());
        }
    }

    /// The bytes of an event for a message. Those of another broker's replay count as a reader's until they are sent.
    fn hold(&self, at: Position, event: &Event, cx: &mut Context) -> Bytes {
        if self.filter.is_none() || self.to == cx.identity.id {
            return event.as_bytes().clone();
        }
        let held = cx.reader_memory.hold(ReaderId::Responses, event_id(self.origin.0, at), event.as_bytes());
        held.map_or_else(|| event.as_bytes().clone(), |(held, _)| Bytes::from_owner(held))
    }

    pub(super) fn request(&self) -> Request {
        if self.filter.is_some() { Request::Replay(self.fetch_id) } else { Request::Fetch(self.fetch_id) }
    }

    pub(super) fn answers(&self, to: BrokerId, origin: Origin, request: Request) -> bool {
        (self.to, self.origin, self.request()) == (to, origin, request)
    }

    fn flow(&self) -> Flow {
        if self.filter.is_some() { Flow::Replay(self.fetch_id) } else { Flow::Stream(self.origin.0) }
    }

    /// Whether this is for the map of retained messages, in which an expired one still replaces the one before it.
    pub(super) fn wants_expired(&self) -> bool {
        self.filter.as_ref().is_some_and(|it| *it.requested == *retained_filter())
    }

    pub(super) fn is_barrier(&self) -> bool {
        is_barrier(self.at)
    }

    /// Whether both responses need the same page.
    pub(super) fn needs_same_page(&self, other: &Response) -> bool {
        (self.to, self.origin, self.at) == (other.to, other.origin, other.at) && self.filter == other.filter
    }
}

impl Sources {
    /// Handles a reader's fetch of the events after a position. A first fetch has no position and reaches back by time.
    pub(crate) fn on_fetch(
        &mut self,
        response: Response,
        prompt: Position,
        since: Duration,
        outlets: &mut Outlets,
        net: &mut Network,
    ) {
        let Response { to: from, origin, fetch_id, at: after, .. } = response;
        let is_synced = from == net.cx.identity.id || net.interest.knows_interest_of(from, &net.router);
        let Some(reader) = self.streams[origin].readers.get_mut(&from) else {
            // A source without publishers gets no interest that would make it prompt a forgotten reader again.
            return self.prompt_for(origin, from, outlets.pacer, net);
        };
        if reader.prompt != prompt || fetch_id <= reader.fetch_id || !is_synced {
            return;
        }
        reader.fetch_id = fetch_id;
        reader.was_cut_off = false;
        reader.retry = Backoff::INITIAL;
        reader.acknowledge(after);
        reader.fall_behind();
        self.discard_flow((from, origin.1), response.flow(), outlets.pacer);
        self.reminders.set((from, origin), Some(net.cx.now + net.retry_delay(from, INITIAL_RETRY_DELAY)));
        let response = Response { allowance: Allowance::of_cursor(&net.cx.config), ..response };
        self.begin_response(response, since + IMPLIED_MARGIN, outlets, net);
    }

    /// Sends one message of a response.
    fn send_response_message(
        &mut self,
        response: &Response,
        part: FetchResponse,
        outlets: &mut Outlets,
        net: &mut Network,
    ) {
        let can_share = response.filter.is_none() && !part.event.is_empty();
        let message = match response.filter {
            Some(_) if response.to == net.cx.identity.id => {
                return outlets.requester.on_response(part, self, outlets.pacer, outlets.journal, net);
            }
            Some(_) => StreamMessage::ReplayResponse(part),
            None => StreamMessage::FetchResponse(part),
        };
        let id = net.cx.next_control_id();
        let outgoing = Outgoing { to: response.to, origin: response.origin, flow: response.flow(), id, message };
        match can_share {
            true => outlets.pacer.send_fetched(outgoing, net),
            false => outlets.pacer.send_in_order(outgoing, net),
        }
    }

    /// Sends the position of a response without an event.
    pub(super) fn send_position(
        &mut self,
        response: &Response,
        status: FetchStatus,
        outlets: &mut Outlets,
        net: &mut Network,
    ) {
        let part = FetchResponse::empty(response.fetch_id, response.previous, response.at, status);
        self.send_response_message(response, part, outlets, net);
    }

    /// Moves the reader past the events that it does not want, so that a retry does not scan the same range again.
    pub(super) fn send_progress(&mut self, response: &mut Response, outlets: &mut Outlets, net: &mut Network) {
        if response.previous < response.at {
            self.send_position(response, FetchStatus::Continues, outlets, net);
            response.previous = response.at;
        }
    }

    /// Moves a response to a later position. A reader gets the end of each run, because its trail has to name them all.
    pub(super) fn advance_response(
        &mut self,
        response: &mut Response,
        at: Position,
        outlets: &mut Outlets,
        net: &mut Network,
    ) {
        let ends_run = at.incarnation != response.at.incarnation && response.origin.1 == Stream::Durable;
        if ends_run {
            self.send_progress(response, outlets, net);
        }
        response.at = at;
    }

    /// Finds the start of a response, by position or, if it has none, by reaching back `since`. Events that are no
    /// longer in memory are read from the log, or reported as a gap if the stream has no log.
    pub(crate) fn begin_response(
        &mut self,
        mut response: Response,
        since: Duration,
        outlets: &mut Outlets,
        net: &mut Network,
    ) {
        response.fit_memory(&net.cx);
        self.note_replay(&response, true);
        let since = (response.at.is_unset()).then_some(since);
        let (origin, is_own) = (response.origin, response.origin.0 == net.cx.identity.id);
        self.move_past_log_gaps(outlets.journal, &net.cx);
        // A fetch with a position gets no shortcut, because only the leaf can validate that.
        if since.is_some() && response.filter.as_ref().is_some_and(|it| self.cannot_match(origin, &it.requested, net)) {
            response.at = self.streams[origin].head();
            return self.end_response(&response, FetchStatus::CaughtUp, outlets, net);
        } else if self.streams[origin].is_partial {
            return self.fetch_from_leaf(response, since.unwrap_or_default(), outlets, net);
        } else if since.is_none() && is_own {
            let may_follow_successor = response.at.incarnation > net.cx.identity.incarnation;
            if may_follow_successor && self.fence_response(&response, outlets.journal, &mut net.cx) {
                return;
            }
            self.skip_lost_positions(&mut response, outlets, net);
        } else if since.is_none() && !self.streams[origin].knows_position(response.at, origin.1) {
            return self.fetch_from_leaf(response, Duration::ZERO, outlets, net);
        }
        if is_own {
            self.confirm_start(&response, outlets, net);
        }
        let begin = since.map(|since| Time(net.cx.uptime().0.saturating_sub(since.min(FOREVER).as_micros() as u64)));
        let source = &self.streams[response.origin];
        let Moment { at: evicted, time: evicted_at } = source.evicted.unwrap_or_default();
        let is_evicted = match begin {
            Some(begin) => evicted.is_entry() && evicted_at >= begin,
            None => response.at < evicted,
        };
        let start = match begin {
            Some(begin) => source.events.partition_point(|kept| kept.published < begin),
            None => source.events.partition_point(|kept| kept.at <= response.at),
        };
        if is_evicted && response.origin.0 != net.cx.identity.id {
            return self.fetch_from_leaf(response, since.unwrap_or_default(), outlets, net);
        }
        if !is_own && start < source.events.len() {
            self.confirm_start(&response, outlets, net);
        }
        if is_evicted && response.origin.1 == Stream::Durable {
            let after = begin.map_or(After::Position(response.at), After::Ran);
            self.read_for_response(response, after, READ_BYTES, outlets.journal, net);
            return;
        }
        if is_evicted {
            self.respond_with_gap(&mut response, evicted, Age::uptime(net.cx.uptime().since(evicted_at)), outlets, net);
        }
        self.respond_from_memory(response, start, outlets, net);
    }

    /// Tells a replay that the start of its window has been determined. Its first event may take much longer to arrive,
    /// and the replay would then have to assume that its fetch was delayed.
    pub(super) fn confirm_start(&mut self, response: &Response, outlets: &mut Outlets, net: &mut Network) {
        if response.filter.is_some() && response.at.is_unset() {
            self.send_response_message(
                response,
                FetchResponse::of_downtime(response.fetch_id, response.downtime),
                outlets,
                net,
            );
        }
    }

    /// Reports that the events up to a position are lost.
    pub(super) fn respond_with_gap(
        &mut self,
        response: &mut Response,
        at: Position,
        age: Age,
        outlets: &mut Outlets,
        net: &mut Network,
    ) {
        self.respond_with_loss(response, at, None, age, outlets, net);
    }

    /// Moves the reader to a position and reports a loss. A reader that cannot read the range gets a gap up to there.
    pub(super) fn respond_with_loss(
        &mut self,
        response: &mut Response,
        at: Position,
        lost: Option<LostRange>,
        age: Age,
        outlets: &mut Outlets,
        net: &mut Network,
    ) {
        self.announce_downtime(response, age.downtime, outlets, net);
        let gap = FetchResponse::empty(response.fetch_id, response.previous, at, FetchStatus::Gap);
        self.send_response_message(response, FetchResponse { age: age.running, lost, ..gap }, outlets, net);
        (response.previous, response.at) = (at, at);
    }

    /// Announces the downtime separately from the age in a message. Readers use that age to skip subscriptions that are
    /// newer than an event, so a wrong clock must not add to it.
    fn announce_downtime(
        &mut self,
        response: &mut Response,
        downtime: Duration,
        outlets: &mut Outlets,
        net: &mut Network,
    ) {
        if std::mem::replace(&mut response.downtime, downtime) != downtime {
            self.send_response_message(response, FetchResponse::of_downtime(response.fetch_id, downtime), outlets, net);
        }
    }

    /// Sends an event if the reader wants it and it has not expired.
    pub(super) fn respond_with_event(
        &mut self,
        response: &mut Response,
        at: Position,
        event: &Event,
        age: Age,
        outlets: &mut Outlets,
        net: &mut Network,
    ) {
        self.advance_response(response, at, outlets, net);
        let (fetch_id, previous) = (response.fetch_id, response.previous);
        let is_wanted = match &response.filter {
            _ if responds_to_proxy(response, net) && net.interest.is_local(event) => false,
            Some(_) if response.skips_unwanted && is_unwanted(event, &self.lower_readers, net) => false,
            // The comparison of the maps brings them the latest values instead.
            Some(it)
                if withholds_retained(net)
                    && response.to != net.cx.identity.id
                    && *it.requested == *retained_filter() =>
            {
                false
            }
            Some(filter) => filter.may_match(event) && net.interest.bounds().may_get(response.to, event),
            None if response.to == net.cx.identity.id => true,
            None => net.interest.interested(event).iter().any(|owner| owner.0 == response.to.0),
        };
        if is_wanted && (!is_expired(event, age.total()) || response.wants_expired()) {
            if responds_to_proxy(response, net) {
                self.note_fetched(response.origin, at, net);
            }
            self.note_needed(response, previous);
            self.announce_downtime(response, age.downtime, outlets, net);
            response.announce_unknown_age(at, outlets, net);
            let event = response.hold(at, event, &mut net.cx);
            response.allowance.used += size_of_event(event.len());
            response.previous = at;
            let part = FetchResponse {
                fetch_id,
                previous,
                at,
                age: age.running,
                status: FetchStatus::Continues,
                event,
                lost: None,
            };
            self.send_response_message(response, part, outlets, net);
        }
    }

    /// Sends the matching events in memory from index `start`, up to the size limit of a response.
    fn respond_from_memory(&mut self, mut response: Response, start: usize, outlets: &mut Outlets, net: &mut Network) {
        response.fit_memory(&net.cx);
        let (source, visible_head) = (&self.streams[response.origin], self.visible_head(&response, net));
        let last = source.events.partition_point(|kept| kept.at <= visible_head);
        let end = last.min(start + MAX_SCANNED_EVENTS);
        let (mut next, size_before) = (start, response.allowance.used);
        while next < end && !response.is_full() {
            let Retained { at, published, delay, event, .. } = self.streams[response.origin].events[next].clone();
            let age = Age { running: net.cx.uptime().since(published), downtime: delay };
            self.respond_with_event(&mut response, at, &event, age, outlets, net);
            next += 1;
        }
        // A replay without a match in all these events is likely to find few in the next ones. Unlike the memory, the
        // log can skip them.
        let is_sparse = response.filter.is_some() && response.allowance.used == size_before && next > start;
        if is_sparse && last > next + MAX_SCANNED_EVENTS && response.origin == net.cx.own_stream(Stream::Durable) {
            self.send_progress(&mut response, outlets, net);
            let after = After::Position(response.at);
            self.read_for_response(response, after, SKIP_READ_BYTES, outlets.journal, net);
            return;
        }
        let is_all = next >= last;
        if is_all {
            let at = response.at.max(visible_head);
            self.advance_response(&mut response, at, outlets, net);
        }
        self.pause_or_end(response, if is_all { FetchStatus::CaughtUp } else { FetchStatus::HasMore }, outlets, net);
    }

    /// The last position that a response may reveal.
    pub(super) fn visible_head(&self, response: &Response, net: &Network) -> Position {
        let head = self.streams[response.origin].visible_head(responds_to_proxy(response, net));
        response.limit.map_or(head, |limit| limit.min(head))
    }

    /// Whether all later events of a response are in memory.
    pub(super) fn continues_in_memory(&self, response: &Response) -> bool {
        let source = &self.streams[response.origin];
        source.evicted.is_none_or(|evicted| response.at >= evicted.at) && (!source.is_partial || response.has_leaf_head)
    }

    /// Sends the matching events in memory after the position of a response.
    pub(super) fn respond_after_position(&mut self, response: Response, outlets: &mut Outlets, net: &mut Network) {
        let start = self.streams[response.origin].events.partition_point(|kept| kept.at <= response.at);
        self.respond_from_memory(response, start, outlets, net);
    }

    /// Ends a response, unless it can continue later. Even one that has caught up waits for its queue, so that its end
    /// is up to date when it leaves.
    pub(super) fn pause_or_end(
        &mut self,
        response: Response,
        status: FetchStatus,
        outlets: &mut Outlets,
        net: &mut Network,
    ) {
        let Response { to, origin, .. } = response;
        let flow = response.flow();
        let has_more = status == FetchStatus::HasMore && response.allowance.has_credit();
        let outbox = outlets.pacer.outbox((to, origin.1)).filter(|_| response.at.is_set());
        let Some(outbox) = outbox.filter(|outbox| has_more || outbox.has_queued(flow)) else {
            return self.end_response(&response, status, outlets, net);
        };
        if !outbox.has_queued(flow) {
            // The delay ends the current input, so that a long scan does not hold up other work.
            resume_soon((to, origin.1), net);
        }
        self.paused.entry((to, origin.1)).or_default().insert(flow, response.clone());
        self.note_response(&response, ReaderState::Behind, net);
    }

    /// Handles a paused response whose messages have all been sent.
    pub(super) fn on_response_drained(&mut self, mut response: Response, outlets: &mut Outlets, net: &mut Network) {
        response.allowance.on_drained();
        if !response.is_full() {
            self.resume_response(response, outlets, net);
        } else if !self.is_superseded(&response) {
            self.end_response(&response, FetchStatus::HasMore, outlets, net);
        }
    }

    pub(super) fn resume_response(&mut self, response: Response, outlets: &mut Outlets, net: &mut Network) {
        if !self.may_continue(&response, outlets, net) {
        } else if response.origin.0 != net.cx.identity.id && self.continues_in_memory(&response) {
            self.respond_after_position(response, outlets, net);
        } else {
            self.begin_response(response, Duration::ZERO, outlets, net);
        }
    }

    pub(super) fn end_response(
        &mut self,
        response: &Response,
        status: FetchStatus,
        outlets: &mut Outlets,
        net: &mut Network,
    ) {
        let completes_replay = status == FetchStatus::CaughtUp
            && response.filter.is_some()
            && response.origin == net.cx.own_stream(Stream::Durable)
            && response.at.is_set();
        if completes_replay && self.fence_response(response, outlets.journal, &mut net.cx) {
            return;
        }
        self.send_position(response, status, outlets, net);
        self.note_replay(response, status != FetchStatus::CaughtUp);
        if response.filter.is_some() {
            return;
        }
        let Response { to, origin, .. } = *response;
        let is_live = status == FetchStatus::CaughtUp;
        outlets.pacer.leave_convoy((to, origin.1), response.flow());
        self.note_response(response, if is_live { ReaderState::Live } else { ReaderState::Behind }, net);
        let delay = if is_live { INITIAL_RETRY_DELAY } else { net.retry_delay(to, INITIAL_RETRY_DELAY) };
        self.reminders.set((to, origin), Some(net.cx.now + delay));
        if is_live && std::mem::take(&mut self.streams[origin].is_held) {
            outlets.pacer.send_signal(origin.0, origin, Signal::Hold(false), net);
        }
        if is_live {
            self.ask_again(to, origin, outlets.pacer, net);
        }
    }

    fn note_response(&mut self, response: &Response, state: ReaderState, net: &Network) {
        if response.filter.is_none()
            && let Some(reader) = self.streams[response.origin].readers.get_mut(&response.to)
        {
            // The whole allowance would leave no room for live events, so the reader would fall behind again.
            let size = response.allowance.uncredited().min(MAX_RESPONSE_SIZE);
            reader.note_response(response.at, size as usize, state, net.cx.now);
        }
    }

    pub(super) fn is_superseded(&self, response: &Response) -> bool {
        let reader = self.streams[response.origin].readers.get(&response.to);
        response.filter.is_none() && reader.is_none_or(|reader| reader.fetch_id != response.fetch_id)
    }

    /// Whether a response that has waited may continue. It ends if the scope has changed meanwhile, because the
    /// reader's filters for the new part are not known yet.
    pub(super) fn may_continue(&mut self, response: &Response, outlets: &mut Outlets, net: &mut Network) -> bool {
        if response.to == net.cx.identity.id {
            return if response.filter.is_some() {
                outlets.requester.is_waiting(response.fetch_id.number)
            } else {
                !self.is_superseded(response)
            };
        } else if self.is_superseded(response) {
            return false;
        }
        let is_synced = response.filter.is_some() || net.interest.knows_interest_of(response.to, &net.router);
        if !is_synced {
            self.end_response(response, FetchStatus::HasMore, outlets, net);
        }
        is_synced
    }

    /// Continues a response with entries that were read from the log.
    pub(super) fn on_read_for_response(
        &mut self,
        response: Response,
        found: &ReadResult,
        outlets: &mut Outlets,
        net: &mut Network,
    ) {
        if !self.may_continue(&response, outlets, net) {
            return;
        }
        // The memory may still have events that the log has lost.
        if found.lost.is_some() && response.at.is_set() && self.continues_in_memory(&response) {
            return self.respond_after_position(response, outlets, net);
        }
        let Some(response) = self.check_window_start(response, found, outlets, net) else { return };
        let age_of = |at: Position, stored: Time| {
            let running = net.cx.uptime().since(stored);
            Age { running, downtime: outlets.journal.age_with_downtime(at, stored, &net.cx).saturating_sub(running) }
        };
        let item = |Entry { at, stored, record, event }: &Entry| {
            let event = event.as_ref().filter(|_| matches!(record, LogRecord::Published { .. }));
            (*at, event.map(|event| (event.clone(), age_of(*at, *stored))))
        };
        // Lost events are at least as old as the first entry after them.
        let least_age = found.entries.first().map_or(Age::default(), |entry| age_of(entry.at, entry.stored));
        let lost = found.lost.map(|(until, _)| LostStart { until, least_age });
        let page = Page { lost, items: found.entries.iter().map(item).collect(), is_end: found.is_end };
        self.continue_response(response, &page, outlets, net);
    }

    /// Continues a response with a page, and then from memory if that reaches back far enough.
    fn continue_response(&mut self, mut response: Response, page: &Page, outlets: &mut Outlets, net: &mut Network) {
        response.fit_memory(&net.cx);
        let is_needed = |lost: &LostStart| !outlets.journal.has_nothing_published(response.at, lost.until);
        if let Some(LostStart { until, least_age: age }) = page.lost.filter(is_needed) {
            let is_damage = !outlets.journal.may_have_evicted(until);
            let range = outlets.journal.positions(&net.cx).deleted_range(response.at, until);
            let lost = (is_damage || range != LostRange { after: response.at, until }).then_some(range);
            // No other response passes the last event, so a backfill could never reach a reader that is beyond it.
            let head = self.streams[response.origin].head();
            let until = if is_damage || head <= response.at { until } else { until.min(head) };
            // A reader ignores a loss that it knows, so the events that were deleted after its record need their own gap.
            let recorded = outlets.journal.positions(&net.cx).next_loss(response.at).map(|loss| loss.until);
            let precedes_events = |at: &Position| *at < until && outlets.journal.may_have_published(*at, until);
            match recorded.filter(|_| lost.is_some() && !is_damage).filter(precedes_events) {
                Some(recorded) => {
                    self.respond_with_loss(&mut response, recorded, lost, age, outlets, net);
                    self.respond_with_gap(&mut response, until, age, outlets, net);
                }
                None => self.respond_with_loss(&mut response, until, lost, age, outlets, net),
            }
        }
        // Entries without an event never move the position past the last event. A leaf hides the events that it has not
        // sent upstream yet.
        let (source, is_upwards) = (&self.streams[response.origin], responds_to_proxy(&response, net));
        let (head, visible_head) = (source.head(), self.visible_head(&response, net));
        for (at, event) in page.items.iter().filter(|(at, _)| !is_upwards || *at <= visible_head) {
            // The rest of the page costs less to read again than to hold, but only while memory is short.
            if response.is_full() && response.allowance.reduced_size().is_some() {
                return self.pause_or_end(response, FetchStatus::HasMore, outlets, net);
            }
            if self.stops_at_log_gap(&mut response, *at, outlets, net) {
                return;
            }
            match event {
                Some((event, age)) => self.respond_with_event(&mut response, *at, event, *age, outlets, net),
                None => {
                    let at = response.at.max((*at).min(head));
                    self.advance_response(&mut response, at, outlets, net);
                }
            }
        }
        let is_all = page.is_end && page.items.is_empty();
        if is_all && self.stops_at_log_gap(&mut response, head, outlets, net) {
            return;
        }
        if is_upwards && page.items.last().is_some_and(|(at, _)| *at > visible_head) {
            if !self.stops_at_log_gap(&mut response, visible_head, outlets, net) {
                response.at = response.at.max(visible_head);
                self.pause_or_end(response, FetchStatus::CaughtUp, outlets, net);
            }
        } else if is_all || self.continues_in_memory(&response) {
            self.respond_after_position(response, outlets, net);
        } else if !response.is_full() {
            self.read_next_page(response, outlets, net);
        } else {
            self.pause_or_end(response, FetchStatus::HasMore, outlets, net);
        }
    }

    /// Reads the next page of a response, from the log or from a leaf broker.
    pub(super) fn read_next_page(&mut self, mut response: Response, outlets: &mut Outlets, net: &mut Network) {
        let at = response.at;
        self.send_progress(&mut response, outlets, net);
        if response.origin.0 == net.cx.identity.id {
            self.read_for_response(response, After::Position(at), READ_BYTES, outlets.journal, net);
        } else {
            self.fetch_from_leaf(response, Duration::ZERO, outlets, net);
        }
    }
}

/// Whether this is a leaf broker's response to its proxy, and not to one of its own replays.
pub(super) fn responds_to_proxy(response: &Response, net: &Network) -> bool {
    net.interest.uplink.is_some() && response.to != net.cx.identity.id
}
