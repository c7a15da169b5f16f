//! A leaf broker's side of its own streams: it offers them to its [proxy](super::leaf_proxy), and **pushes** its new
//! events there as the [window](crate::streams::pacing) allows.
//!
//! With [`Config::keep_unwanted_local`](crate::Config), a leaf skips the durable events that match no remote
//! filter while it has a lease. Its offer marks the stream as **partial**. The proxy then sends every fetch on to the
//! leaf, so a later subscription or replay still finds those events.
//!
//! A leaf also skips its [local](crate::overlay::interest::Interests::is_local) events. No fetch finds those, so they do not make
//! the stream partial.

use super::Sources;
use super::lower_readers::LowerReaders;
use super::outlets::Outlets;
use super::response::Response;
use super::source::{AnnouncedDelay, Moment, Retained};
use crate::common::is_expired;
use crate::context::{Context, Timer};
use crate::envelope::{FeedRequest, FetchResponse, FetchStatus, PositionKind, Pushes, Request, Stream, StreamMessage};
use crate::journal::{Journal, hidden_from_maps};
use crate::output::Output;
use crate::overlay::interest::Network;
use crate::streams::pacing::{Destination, Pacer};
use crate::streams::shared::core_of;
use crate::streams::signals::send_standby;
use crate::{BrokerId, EventId, Position, Problem, Time};
use bytes::Bytes;
use enroute_filter::{Event, Filter};
use std::time::Duration;

/// A hold ends when no response has been sent for this long, or for three round trips.
const HOLD_TIMEOUT: Duration = Duration::from_secs(2);
/// While a leaf skips all its events, it reports its position at most this often.
const POSITION_INTERVAL: Duration = Duration::from_secs(3_600);
/// A leaf reports a backlog when an event has waited this long for its uplink.
pub(super) const BACKLOG_ALERT_DELAY: Duration = Duration::from_secs(5);
/// The most barriers that wait for an answer.
const MAX_BARRIERS: usize = 4_096;
/// The bits of a prompt's number below this count the prompts for one offer.
const OFFER_SHIFT: u32 = 32;

/// The state of one stream of this leaf broker on the current path.
#[derive(Debug, Default)]
pub(super) struct Upstream {
    /// The head of the stream in its offer. The proxy gets the later events without asking.
    offered: Option<Position>,
    /// The time of that offer.
    pub(super) offered_at: Time,
    /// The time of the proxy's last fetch.
    pub(super) fetched_at: Time,
    /// The last position that the proxy has been sent, and the time.
    pushed: Moment,
    /// The delay that has been announced.
    delay: AnnouncedDelay,
    /// Set while the proxy has asked to hold back new events: the time at which that ends if no response is being sent.
    held_until: Option<Time>,
    barriers: Vec<WaitingBarrier>,
}

/// A [barrier](crate::envelope::barrier) that is answered when the events up to `head` have been pushed.
#[derive(Debug)]
struct WaitingBarrier {
    response: Response,
    head: Position,
}

impl Upstream {
    pub(super) fn is_offered(&self) -> bool {
        self.offered.is_some()
    }

    pub(super) fn has_barrier(&self, request: Request) -> bool {
        self.barriers.iter().any(|barrier| barrier.response.request() == request)
    }

    pub(super) fn drop_barrier(&mut self, request: Request) {
        self.barriers.retain(|barrier| barrier.response.request() != request);
    }
}

/// Whether the parent has answered the current scope. Before that, the proxy would not know the interested readers.
fn is_interest_known(net: &Network) -> bool {
    net.interest.has_path_to_core() && net.interest.is_leased(&net.cx) && !net.interest.scope().is_pending()
}

/// Whether it is certain that no other broker wants an event of this leaf.
pub(super) fn is_unwanted(event: &Event, below: &LowerReaders, net: &mut Network) -> bool {
    let hidden = withholds_retained(net).then(|| hidden_from_maps(event)).flatten();
    let visible = hidden.as_ref().unwrap_or(event);
    is_interest_known(net)
        && net.interest.interested(visible).is_empty()
        && !below.want(visible)
        && !net.interest.is_beyond_invitation(event)
}

/// Whether this leaf counts a retained message as unwanted if only the maps of other brokers want it.
pub(super) fn withholds_retained(net: &Network) -> bool {
    net.cx.withholds_retained() && net.interest.has_parent()
}

/// The events that wait for a leaf's uplink.
pub(crate) struct Unsent {
    /// Their least number. It omits those that only the log has, until a reader fetches them.
    pub(crate) events: u64,
    /// Whether one has waited for [`BACKLOG_ALERT_DELAY`].
    pub(crate) is_late: bool,
}

/// Whether two prompts for a leaf's stream follow from one offer.
pub(crate) fn is_same_offer(one: Position, other: Position) -> bool {
    one.incarnation == other.incarnation && one.number.abs_diff(other.number) < 1 << (OFFER_SHIFT - 1)
}

fn is_partial(stream: Stream, net: &Network) -> bool {
    stream == Stream::Durable && net.cx.config.keep_unwanted_local
}

impl Sources {
    /// Discards the offers and the responses that belong to this leaf's previous path.
    pub(crate) fn forget_path(&mut self, pacer: &mut Pacer, journal: &mut Journal, cx: &mut Context) {
        self.on_path_lost(journal, cx);
        self.note_backlog(journal, cx);
        // Readers that were behind still are. New events would take the start of a brief connection from them.
        let held_until = std::mem::take(&mut self.upstreams)[Stream::Durable as usize].held_until;
        self.upstreams[Stream::Durable as usize].held_until = held_until;
        pacer.forget_all();
        self.paused.clear();
        self.reads.retain(|_, response| response.to == cx.identity.id);
    }

    pub(crate) fn forget_lower_readers(&mut self) {
        self.lower_readers = Default::default();
    }

    /// Notes the request for a feed or relay that a lower leaf sends to the core.
    pub(crate) fn note_lower_reader(&mut self, leaf: BrokerId, request: &FeedRequest, net: &Network) {
        if is_partial(Stream::Durable, net) {
            self.lower_readers.note(leaf, request.clone());
        }
    }

    /// Passes the unsent reliable events to the links before those close. Durable events stay in the log.
    pub(crate) fn on_stopping(&mut self, outlets: &mut Outlets, net: &mut Network) {
        let endangered = self.count_endangered(outlets.pacer, outlets.journal, net);
        self.upstreams[Stream::Reliable as usize].held_until = None;
        self.flush_reliable(outlets, net);
        self.confirm_reliable_stream(outlets.pacer, outlets.journal, net);
        self.record_upload(outlets.journal, &mut net.cx);
        // Readers that wanted none of the last events must still reach the positions of the goodbye.
        self.report_skipped_events(self.head(net.cx.own_stream(Stream::Durable)), outlets.pacer, net);
        for stream in Stream::ALL {
            self.advance_idle_readers(net.cx.own_stream(stream), outlets.pacer, net);
        }
        let source = &self.streams[net.cx.own_stream(Stream::Reliable)];
        let unsent = if net.interest.uplink.is_some() { source.events.len() - source.first_unsent() } else { 0 };
        if let events @ 1.. = unsent.max(endangered) as u64 {
            net.cx.out.push(Output::LostAtShutdown { events });
        }
    }

    /// Counts the reliable and durable events that wait at this leaf.
    pub(crate) fn unsent(&self, pacer: &Pacer, net: &Network) -> Unsent {
        let (mut events, mut is_late) = (0, false);
        for stream in Stream::ALL {
            let source = &self.streams[net.cx.own_stream(stream)];
            let first = source.first_unsent();
            // An evicted reliable event is lost, and its readers get a gap.
            let evicted = if stream == Stream::Durable { source.evicted_unsent } else { 0 };
            let outbox = pacer.outbox((core_of(net), stream));
            let queued = outbox.map_or(0, |outbox| outbox.queued_count());
            events += (source.events.len() - first + queued) as u64 + evicted;
            let waited = source.events.get(first).map(|kept| net.cx.uptime().since(kept.published));
            let in_outbox = outbox.and_then(|outbox| outbox.waiting_since()).map(|since| net.cx.now.since(since));
            is_late |= evicted > 0 || waited.max(in_outbox).is_some_and(|waited| waited >= BACKLOG_ALERT_DELAY);
        }
        Unsent { events, is_late }
    }

    /// Reports those events, unless they are only briefly queued. Without any, it reports those that are not stored.
    pub(crate) fn backlog_problem(&self, pacer: &Pacer, journal: &Journal, net: &Network) -> Option<Problem> {
        net.interest.uplink.as_ref()?;
        let Unsent { events, is_late } = self.unsent(pacer, net);
        let unsent = (is_late || events > 0 && !net.interest.has_path_to_core()).then(|| {
            Problem::new(
                "uplink_backlog",
                format!("this leaf has not sent all its reliable and durable events yet: at least {events} wait"),
                "keep the leaf running until this clears; durable events survive a restart, and reliable ones do not",
            )
        });
        unsent.or_else(|| self.holdup_problem(pacer, journal, net))
    }

    pub(crate) fn send_streams_upstream(&mut self, outlets: &mut Outlets, net: &mut Network) {
        for stream in Stream::ALL {
            self.send_stream_upstream(stream, outlets, net);
        }
    }

    /// Offers a stream if the path is new, and pushes the unsent events that are still in memory. Returns 1 if the
    /// latest event is on its way, and otherwise 0.
    pub(crate) fn send_stream_upstream(&mut self, stream: Stream, outlets: &mut Outlets, net: &mut Network) -> usize {
        self.move_past_log_gaps(outlets.journal, &net.cx);
        let own = net.cx.own_stream(stream);
        // A leaf without publishers gets no lease, but its reliable stream may have a gap to report.
        let scope = net.interest.scope();
        let needs_no_lease =
            stream == Stream::Reliable && scope.is_nobody() && !scope.is_pending() && net.interest.has_path_to_core();
        if !self.serves(own) || !(is_interest_known(net) || needs_no_lease) {
            return 0;
        }
        if !self.upstreams[stream as usize].is_offered() {
            self.offer_stream(stream, outlets.pacer, outlets.journal, net);
        }
        self.release((core_of(net), stream), outlets, net);
        let is_skipped = is_partial(stream, net)
            && self.streams[own].events.back().is_some_and(|kept| is_unwanted(&kept.event, &self.lower_readers, net));
        usize::from(!is_skipped)
    }

    fn offer_stream(&mut self, stream: Stream, pacer: &mut Pacer, journal: &mut Journal, net: &mut Network) {
        let (own, core) = (net.cx.own_stream(stream), core_of(net));
        let source = &mut self.streams[own];
        let head = source.before_unsent(net.cx.config.kept_events, net.cx.config.kept_bytes);
        (source.sent_up, source.evicted_unsent) = (head, 0);
        let upstream = &mut self.upstreams[stream as usize];
        (upstream.offered, upstream.pushed) = (Some(head), Moment { at: head, time: net.cx.now });
        upstream.offered_at = net.cx.now;
        pacer.pace(core);
        self.extend_hold(stream, net);
        self.offers += 1;
        let number = (self.offers << OFFER_SHIFT) + net.cx.ids.base;
        let pushes = if is_partial(stream, net) { Pushes::Wanted } else { Pushes::All };
        let prompt = pushes.mark(net.cx.own_position(number));
        let offer = StreamMessage::Offer { prompt, head, scope: self.run_scopes.get(net.cx.own_stream(stream)) };
        net.interest.send_stream_message_up(offer.to_bytes(stream, None), &mut net.cx);
        pacer.measure_base((core, stream), net);
        if stream == Stream::Durable {
            self.begin_upload(prompt, pacer, journal, net);
        }
    }

    /// Pushes or skips the next event of a stream. Returns false if there is none, or it has to wait.
    pub(super) fn push_one(&mut self, (core, stream): Destination, pacer: &mut Pacer, net: &mut Network) -> bool {
        let own = net.cx.own_stream(stream);
        if self.streams[own].sent_up >= self.streams[own].head()
            || !self.upstreams[stream as usize].is_offered()
            || !is_interest_known(net)
            || pacer.outbox((core, stream)).is_some_and(|outbox| !outbox.has_room())
            || self.is_held((core, stream), pacer, net)
        {
            return false;
        }
        let (source, upstream) = (&mut self.streams[own], &mut self.upstreams[stream as usize]);
        let evicted = source.evicted.unwrap_or_default().at;
        if source.sent_up < evicted {
            // The proxy sees that events are missing, and its readers fetch them.
            source.sent_up = evicted;
            upstream.pushed.at = evicted;
            source.evicted_unsent = 0;
        }
        let index = source.first_unsent();
        let Some(Retained { at, event, .. }) = source.events.get(index).cloned() else {
            self.push_position(stream, pacer, net);
            self.note_pushed(net);
            return false;
        };
        source.sent_up = at;
        let is_local = net.interest.is_local(&event);
        if is_local || is_partial(stream, net) && is_unwanted(&event, &self.lower_readers, net) {
            net.cx.counters.quenched += u64::from(!is_local);
            if net.cx.now.since(upstream.pushed.time) >= POSITION_INTERVAL {
                self.push_position(stream, pacer, net);
            }
        } else {
            self.announce_delay(stream, index, pacer, net);
            self.push(stream, at, event.as_bytes().clone(), pacer, net);
        }
        self.note_pushed(net);
        true
    }

    pub(super) fn push(&mut self, stream: Stream, at: Position, event: Bytes, pacer: &mut Pacer, net: &mut Network) {
        let previous =
            std::mem::replace(&mut self.upstreams[stream as usize].pushed, Moment { at, time: net.cx.now }).at;
        send_pushed(stream, net.cx.own_id(at), &StreamMessage::Live { previous, event }, pacer, net);
    }

    /// Tells the proxy how far the stream has advanced without an event for it.
    fn push_position(&mut self, stream: Stream, pacer: &mut Pacer, net: &mut Network) {
        self.push(stream, self.streams[net.cx.own_stream(stream)].sent_up, Bytes::new(), pacer, net);
    }

    /// Moves the readers past the skipped events up to a position, so that deleting those causes no gap.
    pub(super) fn report_skipped_events(&mut self, upto: Position, pacer: &mut Pacer, net: &mut Network) {
        let (upstream, own) = (&self.upstreams[Stream::Durable as usize], net.cx.own_stream(Stream::Durable));
        if upstream.is_offered() && upstream.pushed.at < upto.min(self.streams[own].sent_up) {
            self.push_position(Stream::Durable, pacer, net);
        }
    }

    /// Announces how long the event at an index in memory has waited here. One announcement serves the following events
    /// too while it is at most a quarter too short. It is exact to the second for an event that can expire.
    fn announce_delay(&mut self, stream: Stream, index: usize, pacer: &mut Pacer, net: &mut Network) {
        let (events, running) = (&self.streams[net.cx.own_stream(stream)].events, net.cx.uptime());
        let waited = |kept: &Retained| Duration::from_secs(running.since(kept.published).as_secs());
        let (kept, AnnouncedDelay { upto, length: announced }) =
            (&events[index], self.upstreams[stream as usize].delay);
        let delay = waited(kept);
        if delay.is_zero() {
            return;
        }
        let tolerance = if is_expired(&kept.event, Duration::MAX) { Duration::ZERO } else { delay / 8 };
        if kept.at <= upto && delay <= announced + 2 * tolerance {
            return;
        }
        let last = &events[events.partition_point(|it| waited(it) + tolerance >= delay).max(index + 1) - 1];
        let (at, delay) = (last.at, waited(last));
        self.upstreams[stream as usize].delay = AnnouncedDelay { upto: at, length: delay };
        let part = FetchResponse::of_delay(at, delay);
        send_pushed(stream, net.cx.next_control_id(), &StreamMessage::FetchResponse(part), pacer, net);
    }

    /// Handles the proxy's request to hold back new events while all its readers fetch older ones, or its end.
    pub(crate) fn on_hold(
        &mut self,
        (core, stream): Destination,
        holds: bool,
        outlets: &mut Outlets,
        net: &mut Network,
    ) {
        self.upstreams[stream as usize].held_until = holds.then_some(net.cx.now);
        self.extend_hold(stream, net);
        self.release((core, stream), outlets, net);
    }

    pub(super) fn extend_hold(&mut self, stream: Stream, net: &Network) {
        if let Some(until) = &mut self.upstreams[stream as usize].held_until {
            *until = net.cx.now + net.retry_delay(core_of(net), HOLD_TIMEOUT);
        }
    }

    fn is_held(&mut self, (core, stream): Destination, pacer: &Pacer, net: &mut Network) -> bool {
        let held_until = &mut self.upstreams[stream as usize].held_until;
        let Some(until) = *held_until else { return false };
        if pacer.outbox((core, stream)).is_some_and(|outbox| outbox.is_busy()) {
            return true;
        }
        if net.cx.now < until {
            net.cx.timers.start(Timer::Resume(core, stream), until);
        } else {
            *held_until = None;
        }
        held_until.is_some()
    }

    /// Handles a fetch from the proxy.
    pub(crate) fn on_fetch_from_proxy(
        &mut self,
        mut response: Response,
        since: Duration,
        outlets: &mut Outlets,
        net: &mut Network,
    ) {
        let (own, after) = (response.origin, response.at);
        if response.is_barrier() {
            let barriers = &mut self.upstreams[own.1 as usize].barriers;
            if barriers.len() < MAX_BARRIERS {
                barriers.push(WaitingBarrier { response, head: self.streams[own].head() });
            }
            return self.answer_barriers(own.1, outlets, net);
        }
        self.upstreams[own.1 as usize].fetched_at = net.cx.now;
        self.note_reader(own, net);
        if is_partial(own.1, net) {
            // The proxy fetches for its readers without a filter.
            response.skips_unwanted = response.filter.as_ref().is_some_and(|it| *it.requested == Filter::always());
        } else if after.is_set() {
            // The proxy probably still has the events that were pushed after the offer.
            response.limit = self.upstreams[own.1 as usize].offered.filter(|offered| after < *offered);
        }
        self.begin_response(response, since, outlets, net);
    }

    pub(super) fn answer_barriers(&mut self, stream: Stream, outlets: &mut Outlets, net: &mut Network) {
        let sent_up = self.streams[net.cx.own_stream(stream)].sent_up;
        let barriers = &mut self.upstreams[stream as usize].barriers;
        let passed: Vec<_> = barriers.extract_if(.., |barrier| barrier.head <= sent_up).collect();
        for barrier in passed {
            self.end_response(&barrier.response, FetchStatus::CaughtUp, outlets, net);
        }
    }

    /// Tells the core broker at the end of a new path that this leaf may have durable events.
    pub(crate) fn announce_standby(&mut self, pacer: &mut Pacer, journal: &Journal, net: &mut Network) {
        let is_offered = self.upstreams[Stream::Durable as usize].is_offered();
        if journal.has_log() && !is_offered && net.interest.has_parent() {
            send_standby(core_of(net), None, pacer, net);
        }
    }

    /// Handles a question at a leaf. If the leaf has durable events, its offer is the answer.
    pub(crate) fn on_standby_question(&mut self, question: Option<u64>, pacer: &mut Pacer, net: &mut Network) {
        if !self.serves(net.cx.own_stream(Stream::Durable)) {
            send_standby(core_of(net), question, pacer, net);
        }
    }
}

fn send_pushed(stream: Stream, id: EventId, message: &StreamMessage, pacer: &mut Pacer, net: &mut Network) {
    let core = core_of(net);
    pacer.measure_base((core, stream), net);
    let body = message.encode(stream, None, true);
    let bytes = body.len();
    net.interest.send_stream_frame_up(id, body, &mut net.cx);
    pacer.count_sent((core, stream), bytes, net);
}
