//! Reports the reliable and durable events that the plain subscriptions of a leaf broker have missed.
//!
//! Those subscriptions get events only as they pass the leaf's core broker, which stores nothing for them. After an
//! outage, the leaf therefore requests an **audit**. The core broker asks each source for the first matching event
//! after the last one that the leaf received. The leaf reports a gap unless it has received that event meanwhile.
//! If that was before the sources had its interest, it may still lack the next one, so it lets the audit continue.
//!
//! One audit serves all clients. If some of them retrieve missed events, a finding may concern only those, so the audit
//! of that source continues with the filter of the others before they get a gap.
//!
//! The gaps that a core broker reports to its own subscribers go down to its leaves too. An audit repeats those that
//! fell into the outage.

use super::LeafStreams;
use crate::capabilities::Capability;
use crate::common::{MAX_COVER_BYTES, cover};
use crate::context::Context;
use crate::envelope::reserved::is_internal_client;
use crate::envelope::{FeedRequest, Missed, Origin, Signal, Stream, StreamMessage, is_same_run};
use crate::interest::Network;
use crate::recipients::Recipients;
use crate::streams::pacing::Pacer;
use crate::streams::shared::{FOREVER, before, core_of, event_id};
use crate::streams::sources::Sources;
use crate::{BrokerId, EventFrame, EventId, Gap, Position, Time};
use enroute_filter::Filter;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// An audit reaches back this much further than the link's timeout, for the events that were queued.
const QUEUEING_MARGIN: Duration = Duration::from_secs(15);
/// It reaches back at least this much further than the oldest subscription.
const MIN_TRANSIT_MARGIN: Duration = Duration::from_secs(2);
/// An audit that would have to continue more often than this reports a gap instead.
const MAX_CONTINUATIONS: u64 = 256;

/// The audits of this leaf broker.
#[derive(Debug, Default)]
pub(super) struct Audits {
    /// The last event that has arrived from each source, and when.
    received: BTreeMap<Origin, (Position, Time)>,
    /// The last event before a hole, and when the one after it arrived. Another leaf can pass that one on before the core
    /// broker has sent its backlog, or has reported the loss of a reliable run.
    holes: BTreeMap<Origin, (Position, Time)>,
    /// The first event of each source since the last request.
    resumed: BTreeMap<Origin, Position>,
    /// The outage of each kind of stream that has not been audited yet.
    outages: [Option<Outage>; 2],
    last_request: u64,
    continuations: u64,
    /// The filter of the clients that need gaps for durable events, if the last request has also included others.
    plain_filter: Option<Filter>,
    /// The streams whose audit continues with that filter.
    narrowed: BTreeSet<Origin>,
    /// The highest event of each source that has arrived before a lower one of its run.
    overtaking: BTreeMap<Origin, Position>,
    /// The last range that each reliable stream has had reported on this path. A repeated audit can find it again.
    reported: BTreeMap<BrokerId, [Position; 2]>,
    /// The incarnation of the core broker that this leaf has last heard from.
    core_run: u64,
    /// The requests of lower leaves that wait until the parent has acknowledged their interest.
    held: BTreeMap<Origin, HeldAudit>,
}

#[derive(Debug)]
struct HeldAudit {
    frame: EventFrame,
    request: FeedRequest,
    interest_version: u64,
    /// The last event of this leaf before the request. The audit can find it only after it has gone upstream.
    last_event: Position,
    arrived: Time,
}

#[derive(Debug)]
struct Outage {
    /// The core broker that the leaf had. Events that reached it before `start` have arrived.
    core: Option<BrokerId>,
    /// Whether that broker has restarted since, and so may not know what it had yet to read.
    has_core_restarted: bool,
    start: Time,
    /// The last event of each source before the outage, and the time of its arrival.
    after: Vec<(BrokerId, Position, Time)>,
    /// The version of the interest that the parent must acknowledge before the request is sent.
    interest_version: Option<u64>,
    request: u64,
}

/// The filter of the clients that get gaps, because they do not retrieve what they have missed.
fn plain_filter(local: &Recipients) -> Option<Filter> {
    let filters =
        local.clients.filters_of(|client| !is_internal_client(client) && !local.clients.retrieves_all(client));
    let wanted: Vec<_> = filters.flat_map(Filter::conjunctions).collect();
    (!wanted.is_empty()).then(|| cover(wanted, MAX_COVER_BYTES))
}

impl Outage {
    fn audited_from(&self, stream: Stream, net: &Network) -> Time {
        // The former core broker may have been cut off from a source for this long without reporting it.
        let lag = if stream == Stream::Durable { net.cx.config.stream_age } else { net.cx.config.grace };
        if self.core.is_none_or(|core| core == core_of(net) && !self.has_core_restarted) {
            self.start
        } else {
            before(self.start, lag)
        }
    }
}

impl Audits {
    /// Numbers the request that lets an audit continue after a position. The outage stays open until its answer.
    fn continuation(&mut self, (source, stream): Origin, after: Position, cx: &Context) -> Signal {
        self.last_request += 1;
        if let Some(outage) = self.outages[stream as usize].as_mut().filter(|outage| outage.request != 0) {
            outage.request = self.last_request;
        }
        let id = cx.own_position(self.last_request);
        match self.plain_filter.clone().filter(|_| self.narrowed.contains(&(source, stream))) {
            Some(filter) => Signal::NarrowAudit(FeedRequest {
                feed: id,
                since: Duration::ZERO,
                after: vec![(source, after)],
                filter,
                starts: Vec::new(),
            }),
            None => Signal::ContinueAudit { id, source, after },
        }
    }
}

impl LeafStreams {
    /// The time from which durable events may have been missed, until the audit has ended.
    pub(crate) fn unaudited_since(&self, net: &Network) -> Option<Time> {
        Some(self.audits.outages[Stream::Durable as usize].as_ref()?.audited_from(Stream::Durable, net))
    }

    /// Records a hole, if a lower leaf's event follows a position that has not arrived here. Returns whether it does.
    pub(crate) fn note_hole(&mut self, origin: Origin, previous: Position, cx: &Context) -> bool {
        let last = self.audits.received.get(&origin).map_or_else(Position::default, |(last, _)| *last);
        let is_hole = last < previous && previous.number > 0;
        if is_hole {
            self.audits.holes.insert(origin, (last, cx.now));
        }
        is_hole
    }

    /// Records an event of a stream that has come from the parent or from a lower leaf.
    pub(super) fn note_arrival(&mut self, id: EventId, stream: Stream, cx: &Context) {
        let Audits { received, holes, resumed, overtaking, .. } = &mut self.audits;
        if let Some(&(last, _)) = received.get(&(id.origin, stream))
            && is_same_run(last, id.into())
            && last > id.into()
        {
            overtaking.insert((id.origin, stream), last);
        }
        if let Some((last, _)) = received.insert((id.origin, stream), (id.into(), cx.now))
            && stream == Stream::Reliable
            && last.incarnation < id.incarnation
        {
            holes.insert((id.origin, stream), (last, cx.now));
        }
        resumed.entry((id.origin, stream)).or_insert(id.into());
        if received.len() > cx.config.brokers
            && let Some((origin, _)) = received.pop_first()
        {
            resumed.remove(&origin);
            holes.remove(&origin);
            overtaking.remove(&origin);
        }
    }

    /// Records that this leaf has lost its path to the core, or has started without one.
    pub(crate) fn on_path_lost(&mut self, net: &Network) {
        let core = net.interest.uplink.as_ref().and_then(|uplink| uplink.last_path().last().copied());
        let margin = QUEUEING_MARGIN + 3 * (net.cx.config_ext.keep_alive + net.uplink_round_trip());
        let start = if core.is_some() { before(net.cx.now, margin) } else { net.cx.started_at };
        let Audits { received, outages, .. } = &mut self.audits;
        for stream in Stream::ALL {
            let last = received.iter().filter(|((_, of), _)| *of == stream);
            let after = last.map(|((source, _), (at, time))| (*source, *at, *time)).collect();
            let outage = outages[stream as usize].get_or_insert(Outage {
                core,
                has_core_restarted: false,
                start,
                after,
                interest_version: None,
                request: 0,
            });
            (outage.interest_version, outage.request) = (None, 0);
        }
    }

    /// Notes the incarnation of the core broker. Returns whether an audit has to be requested again, further back.
    pub(crate) fn note_core_run(&mut self, incarnation: u64, net: &Network) -> bool {
        let previous = std::mem::replace(&mut self.audits.core_run, incarnation);
        if previous == incarnation || previous == 0 {
            return false;
        }
        let mut is_due = false;
        for outage in self.audits.outages.iter_mut().flatten().filter(|it| it.core == Some(core_of(net))) {
            if !std::mem::replace(&mut outage.has_core_restarted, true) && outage.request != 0 {
                (outage.interest_version, outage.request, is_due) = (Some(net.interest.version()), 0, true);
            }
        }
        is_due
    }

    /// Lets the audits wait for the interest on a new path. Events can be missed until the sources have it.
    pub(crate) fn schedule_audits(&mut self, net: &Network) {
        // Lower leaves learn of the new path too, and repeat their requests.
        self.audits.held.clear();
        self.audits.reported.clear();
        for outage in self.audits.outages.iter_mut().flatten() {
            outage.interest_version = Some(net.interest.version());
        }
    }

    /// Passes on the request of a lower leaf, which cannot tell when its interest has travelled along a new path.
    pub(crate) fn forward_audit(
        &mut self,
        frame: EventFrame,
        stream: Stream,
        request: FeedRequest,
        sources: &Sources,
        net: &mut Network,
    ) {
        let last_event = sources.last_event(stream, &net.cx);
        let held =
            HeldAudit { frame, request, last_event, interest_version: net.interest.version(), arrived: net.cx.now };
        self.audits.held.insert((held.frame.id.origin, stream), held);
        self.release_audits(sources, net);
    }

    pub(crate) fn release_audits(&mut self, sources: &Sources, net: &mut Network) {
        let ready = self.audits.held.extract_if(.., |(_, stream), held| {
            net.interest.parent_has_acked(held.interest_version)
                && sources.has_sent_up(*stream, held.last_event, &net.cx)
        });
        for ((_, stream), HeldAudit { frame, mut request, arrived, .. }) in ready.collect::<Vec<_>>() {
            request.since = request.since.min(FOREVER) + net.cx.now.since(arrived);
            let event = StreamMessage::Signal(Signal::Audit(request)).to_bytes(stream, Some(core_of(net)));
            net.interest.forward_up(EventFrame { event, ..frame }, &mut net.cx);
        }
    }

    /// Requests the audits whose interest the parent has acknowledged. `durable_filter` returns the filter of the
    /// durable subscriptions, if there are any.
    pub(crate) fn send_audit_requests(
        &mut self,
        durable_filter: impl Fn() -> Option<Filter>,
        pacer: &mut Pacer,
        local: &Recipients,
        net: &mut Network,
    ) {
        for stream in Stream::ALL {
            let slot = &mut self.audits.outages[stream as usize];
            let Some(outage) = slot else { continue };
            if outage.interest_version.take_if(|version| net.interest.parent_has_acked(*version)).is_none() {
                continue;
            }
            let (mut wanted, mut oldest) = (Vec::new(), net.cx.now);
            for subscription in local.clients.subscriptions() {
                oldest = oldest.min(subscription.created_at);
                wanted.extend(subscription.filter.conjunctions());
            }
            // The feed brings only durable events.
            let durable = (stream == Stream::Reliable).then(&durable_filter).flatten();
            if let Some(filter) = &durable {
                oldest = oldest.min(net.cx.started_at);
                wanted.extend(filter.conjunctions());
            }
            if wanted.is_empty() || !net.parent_supports(Capability::Signals) {
                *slot = None;
                continue;
            }
            let filter = cover(wanted, MAX_COVER_BYTES);
            self.audits.resumed.retain(|origin, _| origin.1 != stream);
            self.audits.continuations = 0;
            if stream == Stream::Durable {
                self.audits.narrowed.clear();
                self.audits.plain_filter = plain_filter(local).filter(|plain| *plain != filter);
            }
            self.audits.last_request += 1;
            outage.request = self.audits.last_request;
            let start = outage.audited_from(stream, net);
            let recent = outage.after.iter().filter(|(.., arrived)| *arrived >= start);
            let position =
                |&(source, at, _): &(BrokerId, Position, Time)| match self.audits.holes.get(&(source, stream)) {
                    Some(&(last, left)) if left >= start => (source, at.min(last)),
                    _ => (source, at),
                };
            let after = recent.map(position).collect();
            // The source measures from the arrival of its fetch.
            let oldest = before(oldest, net.retry_delay(core_of(net), MIN_TRANSIT_MARGIN));
            let (feed, since) = (net.cx.own_position(outage.request), net.cx.now.since(start.max(oldest)));
            // An outage since the start has no margin yet. The longer it was, the more events are queued before the request.
            let lacks_margin = outage.core.is_none() && oldest <= start;
            let since = if lacks_margin { since + (since / 3).min(QUEUEING_MARGIN) } else { since };
            let request = FeedRequest { feed, since, after, filter, starts: Vec::new() };
            // A core broker of release 0.1.1 above that parent ignores the request.
            let message = StreamMessage::Signal(Signal::Audit(request));
            pacer.send_message(core_of(net), net.cx.own_stream(stream), &message, net);
        }
    }

    pub(crate) fn on_audited(&mut self, stream: Stream, id: Position, cx: &Context) {
        self.audits.outages[stream as usize].take_if(|outage| id == cx.own_position(outage.request));
    }

    pub(super) fn drop_held_audits(&mut self, leaf: BrokerId) {
        for stream in Stream::ALL {
            self.audits.held.remove(&(leaf, stream));
        }
    }

    /// The gap for a report of missed events, and the latest time of their publication. Returns `None` if this leaf has
    /// received them, or lets the audit continue.
    pub(crate) fn check_missed(
        &mut self,
        stream: Stream,
        missed: Missed,
        pacer: &mut Pacer,
        net: &mut Network,
    ) -> Option<(Gap, Time)> {
        let Missed { source, after, until, first, age } = missed;
        let has_first = first != Position::default() && self.has_delivered(event_id(source, first), stream, &net.cx);
        if source == net.cx.identity.id
            || has_first && (first == until || self.check_after((source, stream), [first, until], pacer, net))
        {
            return None;
        }
        let after = if has_first { first } else { after };
        if stream == Stream::Reliable
            && self.audits.outages[stream as usize].as_ref().is_some_and(|outage| outage.has_core_restarted)
            && self.audits.reported.insert(source, [after, until]) == Some([after, until])
        {
            return None;
        }
        Some((Gap { after: event_id(source, after), until: event_id(source, until) }, net.cx.latest_publish_time(age)))
    }

    /// Asks whether the clients that need gaps have missed anything after a position, if only other clients may have
    /// caused a finding there. Returns whether it has asked.
    pub(crate) fn narrow_audit(&mut self, after: EventId, pacer: &mut Pacer, net: &mut Network) -> bool {
        let (audits, origin) = (&mut self.audits, (after.origin, Stream::Durable));
        // Only an open audit is repeated if the path fails.
        let asks = audits.outages[Stream::Durable as usize].as_ref().is_some_and(|outage| outage.request != 0)
            && audits.plain_filter.is_some()
            && net.supports(core_of(net), Capability::Inquiries)
            && audits.narrowed.insert(origin);
        if asks {
            let message = StreamMessage::Signal(audits.continuation(origin, after.into(), &net.cx));
            pacer.send_message(core_of(net), net.cx.own_stream(Stream::Durable), &message, net);
        }
        asks
    }

    /// Lets the audit continue after a received event, if later ones may be missing. Returns false if it cannot.
    fn check_after(
        &mut self,
        (source, stream): Origin,
        [mut after, until]: [Position; 2],
        pacer: &mut Pacer,
        net: &mut Network,
    ) -> bool {
        let audits = &mut self.audits;
        let has_rest = audits.resumed.get(&(source, stream)).is_some_and(|resumed| *resumed <= after);
        // The core sends down the rest of a run that it has fetched, but not what a leaf of this site has pushed since.
        let has_later_run = after.incarnation < until.incarnation && until.number > 0;
        if let Some((last, _)) = audits
            .received
            .get(&(source, stream))
            .filter(|(last, _)| has_rest && has_later_run && is_same_run(*last, after))
        {
            after = after.max(*last);
        }
        let is_overtaken =
            audits.overtaking.get(&(source, stream)).is_some_and(|it| is_same_run(*it, after) && after < *it);
        if has_rest && !has_later_run && !is_overtaken || !net.supports(core_of(net), Capability::Lineage) {
            return true;
        } else if audits.continuations >= MAX_CONTINUATIONS {
            return false;
        }
        audits.continuations += 1;
        let signal = audits.continuation((source, stream), after, &net.cx);
        pacer.send_message(core_of(net), net.cx.own_stream(stream), &StreamMessage::Signal(signal), net);
        true
    }
}
