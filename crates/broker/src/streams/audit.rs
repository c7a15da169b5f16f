//! Reports the reliable and durable events that the plain subscriptions of a leaf broker have missed.
//!
//! Those subscriptions get events only as they pass the leaf's core broker, which stores nothing for them. After an
//! outage, the leaf therefore requests an **audit**. The core broker asks each source for the first matching event
//! after the last one that the leaf received. The leaf reports a gap unless it has received that event meanwhile.
//!
//! The gaps that a core broker reports to its own subscribers go down to its leaves too.

use super::upstream::core_of;
use super::{FOREVER, Response, Streams, event_id};
use crate::capabilities::Capability;
use crate::common::PeerFilter;
use crate::context::{Context, Timer};
use crate::envelope::{
    FeedRequest, FetchResponse, FetchStatus, Missed, Origin, Signal, Stream, StreamMessage, has_reserved_constraint,
};
use crate::interest::Network;
use crate::recipients::Recipients;
use crate::{BrokerId, EventId, Gap, Output, Position, Time};
use enroute_filter::{Event, Filter};
use enroute_tables::SortedMap;
use std::sync::Arc;
use std::time::Duration;

/// An audit reaches back this much further than the link's timeout, for the events that were queued.
const QUEUEING_MARGIN: Duration = Duration::from_secs(15);
/// A source that does not answer within this time is reported as a gap.
const AUDIT_TIMEOUT: Duration = Duration::from_secs(60);
/// With more conjunctions than this, an audit asks for all events.
const MAX_CONJUNCTIONS: usize = 256;

/// The audits of this leaf broker, or those that this core broker runs for its leaves.
#[derive(Debug, Default)]
pub(super) struct Audits {
    /// The last event that has come down from each source, and when.
    received: SortedMap<Origin, (Position, Time)>,
    /// The outage of each kind of stream that has not been audited yet.
    outages: [Option<Outage>; 2],
    last_request: u64,
    /// The pending fetches, by number.
    fetches: SortedMap<u64, AuditFetch>,
    /// The number of those fetches for each leaf and kind of stream.
    pending: SortedMap<(BrokerId, Stream), usize>,
    /// The gaps for the attached leaves, each with the latest time at which its events were published.
    pub(super) gaps: Vec<(Stream, Gap, Time)>,
}

#[derive(Debug)]
struct Outage {
    /// Events that were published before this time have arrived.
    start: Time,
    /// The last events before the outage, if they are more recent than `start`.
    after: Vec<(BrokerId, Position)>,
    /// The version of the interest that the parent must acknowledge before the request is sent.
    interest_version: Option<u64>,
    request: u64,
}

#[derive(Clone, Debug)]
struct AuditFetch {
    leaf: BrokerId,
    audit: Position,
    origin: Origin,
    filter: Arc<PeerFilter>,
    after: Position,
    /// The start of the outage and of the audit.
    period: [Time; 2],
}

/// The leaf broker's side.
impl Streams {
    /// Records an event of a stream that has come from the parent.
    pub(super) fn note_from_parent(&mut self, id: EventId, stream: Stream, cx: &Context) {
        let received = &mut self.audits.received;
        received.insert((id.origin, stream), (id.into(), cx.now));
        if received.len() > cx.config.brokers {
            received.pop_first();
        }
    }

    /// Records that this leaf has lost its path to the core, if it has ever had one.
    pub(crate) fn on_path_lost(&mut self, net: &Network) {
        if net.interest.uplink.as_ref().is_none_or(|uplink| uplink.last_path().is_empty()) {
            return;
        }
        let margin = QUEUEING_MARGIN + 3 * (net.cx.config_ext.keep_alive + net.uplink_round_trip());
        let start = Time(net.cx.now.0.saturating_sub(margin.as_micros() as u64));
        let Audits { received, outages, .. } = &mut self.audits;
        received.retain(|_, (_, at)| *at >= start);
        for stream in Stream::ALL {
            let last = received.iter().filter(|((_, of), _)| *of == stream);
            let after = last.map(|((source, _), (at, _))| (*source, *at)).collect();
            let outage =
                outages[stream as usize].get_or_insert(Outage { start, after, interest_version: None, request: 0 });
            (outage.interest_version, outage.request) = (None, 0);
        }
    }

    /// Lets the audits wait for the interest on a new path. Events can be missed until the sources have it.
    pub(super) fn schedule_audits(&mut self, net: &Network) {
        for outage in self.audits.outages.iter_mut().flatten() {
            outage.interest_version = Some(net.interest.version());
        }
    }

    /// Requests the audits whose interest the parent has acknowledged.
    pub(crate) fn request_audits(&mut self, local: &Recipients, net: &mut Network) {
        for stream in Stream::ALL {
            let slot = &mut self.audits.outages[stream as usize];
            let Some(outage) = slot else { continue };
            if outage.interest_version.take_if(|version| net.interest.parent_has_acked(*version)).is_none() {
                continue;
            }
            let (mut wanted, mut oldest) = (Vec::new(), net.cx.now);
            for subscription in local.clients.subscriptions() {
                oldest = oldest.min(subscription.created_at);
                let room = (MAX_CONJUNCTIONS + 1).saturating_sub(wanted.len());
                wanted.extend(subscription.filter.conjunctions().iter().take(room).cloned());
            }
            // The feed brings only durable events.
            if stream == Stream::Reliable && self.storage.has_durable_subscriptions() {
                oldest = oldest.min(net.cx.started_at);
                wanted.extend(self.storage.durable_filter(&net.cx).conjunctions().iter().cloned());
            }
            if wanted.is_empty() || !net.parent_supports(Capability::Signals) {
                *slot = None;
                continue;
            }
            let filter = (wanted.len() <= MAX_CONJUNCTIONS).then(|| Filter::any_of(wanted, &net.cx.config.limits).ok());
            let filter = filter.flatten().unwrap_or_else(Filter::always);
            self.audits.last_request += 1;
            outage.request = self.audits.last_request;
            let (feed, since) = (net.cx.own_position(outage.request), net.cx.now.since(outage.start.max(oldest)));
            let request = FeedRequest { feed, since, after: outage.after.clone(), filter };
            // A core broker of release 0.1.1 above that parent ignores the request.
            let message = StreamMessage::Signal(Signal::Audit(request));
            self.send_message(core_of(net), net.cx.own_stream(stream), &message, net);
        }
    }

    pub(super) fn on_audited(&mut self, stream: Stream, id: Position, cx: &Context) {
        self.audits.outages[stream as usize].take_if(|outage| id == cx.own_position(outage.request));
    }

    /// Reports missed events to the subscribers of this leaf.
    pub(super) fn on_missed(&mut self, stream: Stream, missed: Missed, local: &Recipients, net: &mut Network) {
        let Missed { source, after, until, first, age } = missed;
        let cx = &mut net.cx;
        if source == cx.identity.id || first != Position::default() && cx.has_seen_event(event_id(source, first)) {
            return;
        }
        let (gap, latest) =
            (Gap { after: event_id(source, after), until: event_id(source, until) }, cx.latest_publish_time(age));
        let clients = local.clients.subscribed_by(latest);
        let mut is_reported = !clients.is_empty();
        cx.out.extend(clients.into_iter().map(|client| Output::Gap { client, gap }));
        if stream == Stream::Reliable {
            is_reported |= self.replays.report_reliable_gap(gap, latest, cx);
            is_reported |= self.store_gap_and_cursors(gap, cx);
        }
        cx.counters.gaps += u64::from(is_reported);
    }

    /// Handles a gap of the core broker, which concerns the lower leaves too.
    pub(super) fn on_gap_from_parent(&mut self, stream: Stream, missed: Missed, local: &Recipients, net: &mut Network) {
        send_to_leaves(stream, missed, net);
        self.on_missed(stream, missed, local, net);
    }
}

fn send_to_leaves(stream: Stream, missed: Missed, net: &mut Network) {
    let (leaves, body) = (&net.interest.leaves, StreamMessage::Signal(Signal::Missed(missed)).to_bytes(stream, None));
    for (link, _, filters) in leaves.interests() {
        if leaves.capabilities(link).supports(Capability::Signals) && filters.iter().next().is_some() {
            leaves.send_to_child(link, net.cx.next_control_id(), body.clone(), &mut net.cx);
        }
    }
}

/// The core broker's side.
impl Streams {
    /// Sends this broker's new gaps to its leaves.
    pub(super) fn send_gaps_to_leaves(&mut self, net: &mut Network) {
        for (stream, gap, latest) in std::mem::take(&mut self.audits.gaps) {
            let (source, after, until) = (gap.until.origin, gap.after.into(), gap.until.into());
            let missed = Missed { source, after, until, first: Position::default(), age: net.cx.now.since(latest) };
            send_to_leaves(stream, missed, net);
        }
    }

    /// Starts an audit, in place of the leaf's previous one. A source that is unreachable has delivered nothing that
    /// the leaf could have missed.
    pub(super) fn audit_for_leaf(&mut self, leaf: BrokerId, stream: Stream, request: &FeedRequest, net: &mut Network) {
        self.end_audit(leaf, stream, net);
        if request.filter.conjunctions().iter().any(has_reserved_constraint) {
            return;
        }
        let own = Some(net.cx.own_stream(stream)).filter(|own| self.sources[*own].evicted.is_some());
        let others = self.cursors.keys().copied().filter(|it| it.1 == stream && self.is_source_reachable(*it, net));
        let origins: Vec<Origin> = own.into_iter().chain(others).filter(|origin| origin.0 != leaf).collect();
        let filter = Arc::new(PeerFilter::new(Arc::new(request.filter.clone())));
        let start = Time(net.cx.now.0.saturating_sub(request.since.min(FOREVER).as_micros() as u64));
        let positions: SortedMap<BrokerId, Position> = request.after.iter().copied().collect();
        let mut numbers = Vec::new();
        for origin in origins {
            let (after, period) = (positions.get(&origin.0).copied().unwrap_or_default(), [start, net.cx.now]);
            let fetch = AuditFetch { leaf, audit: request.feed, origin, filter: filter.clone(), after, period };
            numbers.push(self.register_audit_fetch(fetch, &mut net.cx));
        }
        if numbers.is_empty() {
            self.send_signal(leaf, (leaf, stream), Signal::Audited(request.feed), net);
        }
        // This broker answers itself immediately, and the audit must not end with that answer.
        for number in numbers {
            self.send_audit_fetch(number, net);
        }
    }

    fn register_audit_fetch(&mut self, fetch: AuditFetch, cx: &mut Context) -> u64 {
        let number = self.replays.next_fetch_number();
        *self.audits.pending.entry((fetch.leaf, fetch.origin.1)).or_default() += 1;
        self.audits.fetches.insert(number, fetch);
        cx.timers.set(Timer::AuditDeadline(number), Some(cx.now + AUDIT_TIMEOUT));
        number
    }

    fn send_audit_fetch(&mut self, number: u64, net: &mut Network) {
        let Some(AuditFetch { origin, filter, after, period, .. }) = self.audits.fetches.get(&number).cloned() else {
            return;
        };
        let (proxy, fetch_id) = (self.proxy_or_source(origin), net.cx.own_position(number));
        let (since, filter) = (net.cx.now.since(period[0]), filter.requested.clone());
        if proxy == net.cx.identity.id {
            self.begin_response(Response::new(proxy, origin, fetch_id, Some(filter), after), since, net);
        } else {
            self.send_message(proxy, origin, &StreamMessage::ReplayFetch { fetch_id, after, since, filter }, net);
        }
    }

    pub(super) fn is_audit_fetch(&self, number: u64) -> bool {
        self.audits.fetches.contains_key(&number)
    }

    /// Handles a message of the response to an audit's fetch.
    pub(super) fn on_audit_response(&mut self, part: &FetchResponse, net: &mut Network) {
        let number = part.fetch_id.number;
        let Some(fetch) = self.audits.fetches.get_mut(&number) else { return };
        let event = Event::from_bytes(part.event.clone(), &net.cx.config.limits).ok();
        let is_match = event.is_some_and(|event| fetch.filter.may_match(&event));
        // A position is more exact than a time, because an event can reach the core long after its publication.
        let is_recent = fetch.after != Position::default() || net.cx.latest_publish_time(part.age) >= fetch.period[0];
        match part.status {
            FetchStatus::Gap if is_recent => self.report_missed(number, None, net),
            FetchStatus::Continues if is_match && is_recent => self.report_missed(number, Some(part.at), net),
            FetchStatus::Continues | FetchStatus::Gap => {}
            FetchStatus::CaughtUp => self.close_audit_fetch(number, net),
            FetchStatus::HasMore => {
                let next = AuditFetch { after: part.at, ..fetch.clone() };
                let next = self.register_audit_fetch(next, &mut net.cx);
                self.close_audit_fetch(number, net);
                self.send_audit_fetch(next, net);
            }
        }
    }

    /// Reports a source that has not answered an audit.
    pub(crate) fn on_audit_due(&mut self, number: u64, net: &mut Network) {
        self.report_missed(number, None, net);
    }

    /// Tells the leaf that it may have missed events from `first` on. Only the broker that serves the stream knows
    /// where they end. Any other reports the rest of the source's incarnation.
    fn report_missed(&mut self, number: u64, first: Option<Position>, net: &mut Network) {
        let Some(AuditFetch { leaf, origin, after, period, .. }) = self.audits.fetches.get(&number).cloned() else {
            return;
        };
        let after = first.map_or(after, |first| Position { number: first.number.saturating_sub(1), ..first });
        let until = match self.cursors.get(&origin) {
            Some(cursor) if self.sources[origin].evicted.is_none() => {
                Position { incarnation: cursor.invitation().incarnation.saturating_add(1), number: 0 }
            }
            _ => self.sources[origin].head(),
        };
        let (first, age) = (first.unwrap_or_default(), net.cx.now.since(period[1]));
        let missed = Missed { source: origin.0, after, until: until.max(first), first, age };
        self.send_signal(leaf, (leaf, origin.1), Signal::Missed(missed), net);
        self.cancel_fetch(origin, number, net);
        self.close_audit_fetch(number, net);
    }

    fn close_audit_fetch(&mut self, number: u64, net: &mut Network) {
        net.cx.timers.set(Timer::AuditDeadline(number), None);
        let Some(AuditFetch { leaf, audit, origin, .. }) = self.audits.fetches.remove(&number) else { return };
        let Some(pending) = self.audits.pending.get_mut(&(leaf, origin.1)) else { return };
        *pending -= 1;
        if *pending == 0 {
            self.audits.pending.remove(&(leaf, origin.1));
            self.send_signal(leaf, (leaf, origin.1), Signal::Audited(audit), net);
        }
    }

    pub(super) fn end_audit(&mut self, leaf: BrokerId, stream: Stream, net: &mut Network) {
        if self.audits.pending.remove(&(leaf, stream)).is_none() {
            return;
        }
        let ended = self.audits.fetches.extract_if(.., |_, fetch| (fetch.leaf, fetch.origin.1) == (leaf, stream));
        for (number, fetch) in ended.collect::<Vec<_>>() {
            net.cx.timers.set(Timer::AuditDeadline(number), None);
            self.cancel_fetch(fetch.origin, number, net);
        }
    }
}
