//! Reports the reliable and durable events that the plain subscriptions of a leaf broker have missed.
//!
//! Those subscriptions get events only as they pass the leaf's core broker, which stores nothing for them. After an
//! outage, the leaf therefore requests an **audit**. The core broker asks each source for the first matching event
//! after those that have [arrived](super::arrivals), and the leaf [checks](super::findings) each such finding.
//!
//! The gaps that a core broker reports to its own subscribers go down to its leaves too. An audit repeats those that
//! fell into the outage.

use super::LeafStreams;
use super::arrivals::{Arrival, Arrivals, Route, Trust};
use super::clearance::Clearance;
use super::findings::Continued;
use super::outage::{Outage, Phase, earliest_start};
use crate::common::FOREVER;
use crate::common::{MAX_COVER_BYTES, cover};
use crate::context::Context;
use crate::envelope::event_id;
use crate::envelope::{FeedRequest, Origin, Signal, Stream, StreamMessage};
use crate::overlay::interest::Network;
use crate::overlay::subscribers::Passage;
use crate::recipients::Recipients;
use crate::streams::pacing::Pacer;
use crate::streams::shared::{before, core_of};
use crate::streams::signals::transit_margin;
use crate::streams::sources::Sources;
use crate::{BrokerId, EventFrame, EventId, Position, Time};
use enroute_filter::Filter;
use std::collections::BTreeMap;
use std::time::Duration;

/// The audits of this leaf broker.
#[derive(Debug, Default)]
pub(super) struct Audits {
    pub(super) arrivals: BTreeMap<Origin, Arrivals>,
    /// The number of changes of the path.
    path: u64,
    /// The latest outage of each kind of stream.
    pub(super) outages: [Option<Outage>; 2],
    pub(super) last_request: u64,
    /// The time of the last request for each kind of stream.
    requested_at: [Time; 2],
    /// How much further than necessary each of those requests reaches back, until its first answer.
    margins: [Option<Duration>; 2],
    /// Twice the time that the last late request and its answer have spent in transit on this path.
    measured_margin: Duration,
    pub(super) continued: BTreeMap<Origin, Continued>,
    /// The checks of the stored filters against findings in reliable events, by source.
    pub(super) clearances: BTreeMap<BrokerId, Clearance>,
    /// The filter of the last request for durable events.
    pub(super) filter: Option<Filter>,
    /// The filters to which that audit was last narrowed, each with the creation of its oldest subscription.
    pub(super) plain_filters: Vec<(Time, Filter)>,
    /// The last range that each reliable stream has had reported on this path. A repeated audit can find it again.
    pub(super) reported: BTreeMap<BrokerId, [Position; 2]>,
    /// The incarnation of the core broker that this leaf has last heard from.
    core_run: u64,
    /// The start of the partition that the core broker has announced on this path.
    partition: Option<Time>,
    /// The requests of lower leaves that wait until the parent has acknowledged their interest.
    pub(super) held: BTreeMap<Origin, HeldAudit>,
}

#[derive(Debug)]
pub(super) struct HeldAudit {
    frame: EventFrame,
    request: FeedRequest,
    interest_version: u64,
    /// The last event of this leaf before the request. The audit can find it only after it has gone upstream.
    last_event: Position,
    arrived: Time,
}

impl Audits {
    pub(super) fn open_outage(&self, stream: Stream) -> Option<&Outage> {
        self.outages[stream as usize].as_ref().filter(|outage| outage.is_open())
    }

    pub(super) fn arrivals_of(&mut self, origin: Origin, cx: &Context) -> &mut Arrivals {
        if self.arrivals.len() >= cx.config.brokers && !self.arrivals.contains_key(&origin) {
            self.arrivals.pop_first();
        }
        self.arrivals.entry(origin).or_default()
    }

    pub(super) fn margin(&self, net: &Network) -> Duration {
        transit_margin(self.measured_margin, core_of(net), net)
    }

    fn begin_path(&mut self) {
        self.path += 1;
        self.measured_margin = Duration::ZERO;
        self.arrivals.values_mut().for_each(Arrivals::begin_path);
    }
}

impl LeafStreams {
    /// The time from which durable events may have been missed, until the audit has ended.
    pub(crate) fn unaudited_since(&self, net: &Network) -> Option<Time> {
        Some(self.audits.open_outage(Stream::Durable)?.audited_from(Stream::Durable, net))
    }

    /// Whether the position of a copy shows that it has arrived before, or was not wanted then. A core broker repeats
    /// events after a crash, long after the window for duplicates has forgotten them.
    pub(crate) fn has_passed(&mut self, id: EventId, stream: Stream, net: &Network) -> bool {
        let Some(arrivals) = self.audits.arrivals.get_mut(&(id.origin, stream)) else { return false };
        let Some(first) = arrivals.start_of_span(id.into()) else { return false };
        // The window is exact for a span whose first copy it still has.
        let has_seen = |at| net.cx.has_seen_event(event_id(id.origin, at));
        let is_new = has_seen(first) && !has_seen(id.into());
        if is_new {
            arrivals.dissolve_span(id.into());
        }
        !is_new
    }

    /// Records a copy from the parent or from a lower leaf. Returns whether it begins to overtake earlier events.
    pub(crate) fn note_arrival(&mut self, id: EventId, stream: Stream, passage: Passage, net: &Network) -> bool {
        let (audits, time) = (&mut self.audits, net.cx.now);
        let outage = audits.outages[stream as usize].as_ref().filter(|it| it.is_open() || it.is_provisional(time));
        let trust = match outage.map(|outage| outage.phase) {
            None => Trust::Past,
            Some(Phase::Audited) => Trust::Route,
            Some(_) if passage.from.is_some() => Trust::Route,
            Some(Phase::Requested(_)) => Trust::Interest,
            Some(_) => Trust::Nothing,
        };
        let horizon = outage.map_or_else(|| earliest_start(net), |outage| outage.audited_from(stream, net));
        let route = Route { path: passage.from.is_none().then_some(audits.path), chain: passage.chain };
        audits.arrivals_of((id.origin, stream), &net.cx).note(Arrival { at: id.into(), route, time, trust, horizon })
    }

    /// Records that this leaf has been sent all wanted reliable events of its core broker, up to the last one of its run.
    pub(crate) fn note_end_of_run(&mut self, last: EventId, net: &Network) {
        if self.audits.open_outage(Stream::Reliable).is_none() {
            self.note_arrival(last, Stream::Reliable, Passage::of(Stream::Reliable), net);
            self.audits.arrivals_of((last.origin, Stream::Reliable), &net.cx).renew(net.cx.now);
        }
    }

    /// Records that this leaf has lost its path to the core, or has started without one.
    pub(crate) fn on_path_lost(&mut self, net: &Network) {
        self.audits.begin_path();
        for outage in &mut self.audits.outages {
            *outage = Some(Outage::begin(outage.take(), net));
        }
        if let Some(outage) = &mut self.audits.outages[Stream::Durable as usize] {
            outage.partition = outage.partition.into_iter().chain(self.audits.partition.take()).min();
        }
    }

    /// Records for how long the core broker has been cut off from some sources.
    pub(crate) fn note_partition(&mut self, age: Option<Duration>, net: &Network) {
        self.audits.partition = age.map(|age| before(earliest_start(net), age));
    }

    /// Notes the incarnation of the core broker. Returns whether an audit has to be requested again, further back.
    pub(crate) fn note_core_run(&mut self, incarnation: u64, net: &Network) -> bool {
        let previous = std::mem::replace(&mut self.audits.core_run, incarnation);
        if previous == incarnation || previous == 0 {
            return false;
        }
        let mut is_due = false;
        for outage in
            self.audits.outages.iter_mut().flatten().filter(|it| it.is_open() && it.core == Some(core_of(net)))
        {
            if !std::mem::replace(&mut outage.has_core_restarted, true) && matches!(outage.phase, Phase::Requested(_)) {
                (outage.phase, is_due) = (Phase::AwaitsInterest(net.interest.version()), true);
            }
        }
        is_due
    }

    /// Lets the audits wait for the interest on a new path. Events can be missed until the sources have it.
    pub(crate) fn schedule_audits(&mut self, net: &Network) {
        self.audits.reported.clear();
        self.audits.begin_path();
        for outage in self.audits.outages.iter_mut().flatten().filter(|outage| outage.is_open()) {
            outage.phase = Phase::AwaitsInterest(net.interest.version());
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
                // The audit would omit a source that the core broker has not met, whose backlog never comes back down.
                && !sources.is_offer_due(*stream, net)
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
            let margin = self.audits.margin(net);
            let slot = &mut self.audits.outages[stream as usize];
            let Some(outage) = slot else { continue };
            if !matches!(outage.phase, Phase::AwaitsInterest(version) if net.interest.parent_has_acked(version)) {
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
            if stream == Stream::Reliable {
                self.audits.clearances.values_mut().for_each(Clearance::abandon);
            }
            if wanted.is_empty() || !net.interest.has_parent() {
                *slot = None;
                continue;
            }
            let filter = cover(wanted, MAX_COVER_BYTES);
            self.audits.continued.retain(|origin, _| origin.1 != stream);
            self.audits.requested_at[stream as usize] = net.cx.now;
            if stream == Stream::Durable {
                (self.audits.filter, self.audits.plain_filters) = (Some(filter.clone()), Vec::new());
            }
            self.audits.last_request += 1;
            outage.phase = Phase::Requested(self.audits.last_request);
            let start = outage.audited_from(stream, net);
            // Events of any age may have been uploaded beyond a partition, so a known position decides.
            let has_left_partition = outage.partition.is_some() && !outage.has_same_core(net);
            let position = |it: &Arrivals| {
                it.audit_position(start).or_else(|| it.last_before(start).filter(|_| has_left_partition))
            };
            let arrivals = self.audits.arrivals.iter().filter(|(origin, _)| origin.1 == stream);
            // The events that a delay has held up can be far older than the outage. A delay from during the outage
            // starts at the core broker's position, which this leaf may not have reached.
            let mut after = net.cx.delays.starts(outage.noticed_at, |client| {
                stream == Stream::Durable && local.clients.has_subscriptions(client)
            });
            after.extend(arrivals.filter_map(|(origin, it)| Some((origin.0, position(it)?))));
            let after = after.into_iter().collect();
            // The source measures from the arrival of its fetch.
            let feed = net.cx.own_position(self.audits.last_request);
            let since = net.cx.now.since(start.max(oldest));
            // The start of a later outage includes a margin of its own.
            let needs_margin = outage.core.is_none() || start < oldest;
            self.audits.margins[stream as usize] = needs_margin.then_some(margin);
            let since = if needs_margin { since + margin } else { since };
            let request = FeedRequest { feed, since, after, filter, starts: Vec::new() };
            let message = StreamMessage::Signal(Signal::Audit(request));
            pacer.send_message(core_of(net), net.cx.own_stream(stream), &message, net);
        }
    }

    /// Makes an audit due again if its request may have outlasted its margin, and returns whether it does. The core broker
    /// has sent an answer when the audit had this age.
    pub(crate) fn revoke_late_audit(&mut self, stream: Stream, age: Duration, net: &Network) -> bool {
        let Audits { outages, requested_at, margins, measured_margin, .. } = &mut self.audits;
        // A greater age shows the answer to an earlier request.
        if let Some(transit) = net.cx.now.since(requested_at[stream as usize]).checked_sub(age)
            && margins[stream as usize].take().is_some_and(|margin| transit > margin)
            && let Some(Outage { phase: phase @ Phase::Requested(_), .. }) = &mut outages[stream as usize]
        {
            (*phase, *measured_margin) = (Phase::AwaitsInterest(net.interest.version()), 2 * transit);
            return true;
        }
        false
    }

    pub(crate) fn on_audited(&mut self, stream: Stream, id: Position, pacer: &mut Pacer, net: &mut Network) {
        let is_answered =
            |it: &&mut Outage| it.phase == Phase::Requested(id.number) && id == net.cx.own_position(id.number);
        let Some(outage) = self.audits.outages[stream as usize].as_mut().filter(is_answered) else { return };
        outage.phase = Phase::Audited;
        if stream == Stream::Durable {
            outage.await_discovery(stream, net);
        }
        if !outage.is_provisional(net.cx.now) {
            let crossed = self.audits.requested_at[stream as usize];
            for (_, arrivals) in self.audits.arrivals.iter_mut().filter(|(origin, _)| origin.1 == stream) {
                arrivals.close_seams(crossed);
            }
        }
        if stream == Stream::Reliable {
            self.clear_open_groups(pacer, net);
        }
    }

    pub(super) fn drop_held_audits(&mut self, leaf: BrokerId) {
        for stream in Stream::ALL {
            self.audits.held.remove(&(leaf, stream));
        }
    }
}
