//! Decides whether the finding of an [audit](super::audit) is a gap.
//!
//! 1. A finding names the first matching event. If the leaf has received that one, the audit of its source continues
//!    after the copies that have [arrived](super::arrivals), until it has passed the events that existed at its start.
//! 2. One audit serves all clients. A finding may concern only those that retrieve missed events, or a subscription that
//!    did not exist at its time or has ended since. It may also have had its gap before. The audit of that source then
//!    continues in a **narrow** form, which skips such events.

use super::LeafStreams;
use super::outage::Phase;
use crate::common::{MAX_COVER_BYTES, cover};
use crate::context::{Context, Receiver};
use crate::envelope::event_id;
use crate::envelope::{
    FeedStart, MAX_FEED_STARTS, Missed, Origin, PositionKind, Recheck, Signal, Stream, StreamMessage,
};
use crate::overlay::interest::Network;
use crate::overlay::subscribers::Clients;
use crate::streams::pacing::Pacer;
use crate::streams::shared::core_of;
use crate::streams::signals::MIN_TRANSIT_MARGIN;
use crate::{EventId, Gap, Position, Time};
use enroute_filter::Filter;
use std::cmp::Reverse;

/// The audit of a stream reports a gap instead of continuing more often than this.
const MAX_CONTINUATIONS: u32 = 256;

/// The clients whose filters a finding matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Concerned {
    Any,
    /// Those that do not retrieve missed events.
    Plain,
}

/// The step after a finding that had arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// The leaf has all events that existed at the start of the audit.
    End,
    Check,
    GiveUp,
}

/// The audit of a stream whose first finding had arrived.
#[derive(Debug)]
pub(super) struct Continued {
    /// The audit ends when the leaf has all events up to here.
    target: Position,
    count: u32,
}

/// The filters of the clients that need gaps, in groups of similar age. Each has the time of its oldest subscription.
fn plain_filters(clients: &Clients, latest: Time) -> Vec<(Time, Filter)> {
    let mut all: Vec<_> =
        clients.filters_of(latest, |it| Receiver::of(it).client().is_some() && !clients.retrieves_all(it)).collect();
    all.sort_by_key(|(created, _)| *created);
    let pause_before = |index: &usize| all[*index].0.since(all[index - 1].0);
    let mut cuts: Vec<usize> = (1..all.len()).filter(|it| pause_before(it) > MIN_TRANSIT_MARGIN).collect();
    cuts.sort_by_key(|it| Reverse(pause_before(it)));
    cuts.truncate(MAX_FEED_STARTS as usize - 1);
    let max_bytes = MAX_COVER_BYTES / (cuts.len() + 1);
    cuts.extend([0, all.len()]);
    cuts.sort_unstable();
    let groups = cuts.windows(2).map(|ends| &all[ends[0]..ends[1]]);
    groups
        .filter_map(|it| Some((it.first()?.0, cover(it.iter().flat_map(|(_, it)| it.conjunctions()), max_bytes))))
        .collect()
}

impl LeafStreams {
    /// The gap for a report of missed events, and the latest time of their publication. Returns `None` if this leaf has
    /// received them, or has asked for the audit to continue.
    pub(crate) fn check_missed(
        &mut self,
        stream: Stream,
        missed: Missed,
        concerned: Concerned,
        pacer: &mut Pacer,
        net: &mut Network,
    ) -> Option<(Gap, Time)> {
        let Missed { source, after, until, first, age } = missed;
        let origin = (source, stream);
        let received = self.received_upto(origin, first, &net.cx);
        if source == net.cx.identity.id
            || received.is_some_and(|last| self.check_after(origin, [last, until], concerned, pacer, net))
        {
            return None;
        }
        let after = received.unwrap_or(after);
        if stream == Stream::Reliable
            && self.audits.open_outage(stream).is_some_and(|outage| outage.has_core_restarted)
            && self.audits.reported.insert(source, [after, until]) == Some([after, until])
        {
            return None;
        }
        Some((Gap { after: event_id(source, after), until: event_id(source, until) }, net.cx.latest_publish_time(age)))
    }

    /// The position up to which all wanted events have arrived, if the first one of a finding has.
    pub(super) fn received_upto(&self, origin: Origin, first: Option<Position>, cx: &Context) -> Option<Position> {
        let first = first?;
        let end = self.audits.arrivals.get(&origin).and_then(|it| it.end_of_span(first));
        end.or(self.has_delivered(event_id(origin.0, first), origin.1, cx).then_some(first))
    }

    /// The start of the gap for durable events that an audit has found after a position. A new core broker may have
    /// skipped a backlog from before the audit's window, so the gap then begins at the last event that has arrived.
    pub(crate) fn start_of_gap(&self, after: EventId, net: &Network) -> EventId {
        let outage = self.audits.outages[Stream::Durable as usize].as_ref();
        if after.origin == core_of(net)
            || !outage.is_some_and(|it| it.is_provisional(net.cx.now) || !it.has_same_core(net))
        {
            return after;
        }
        let arrivals = self.audits.arrivals.get(&(after.origin, Stream::Durable));
        event_id(after.origin, arrivals.map(|it| it.last_upto(after.into())).unwrap_or_default())
    }

    /// Records that the clients have been given the gap of a finding.
    pub(crate) fn note_reported(&mut self, stream: Stream, missed: Missed, net: &Network) {
        if missed.first.is_some() {
            self.audits
                .arrivals_of((missed.source, stream), &net.cx)
                .note_gap([missed.after, missed.until], net.cx.now);
        }
    }

    /// Applies rule 2 to a finding after a position. Returns whether the audit continues.
    pub(crate) fn narrow_audit(
        &mut self,
        after: EventId,
        latest: Time,
        clients: &Clients,
        pacer: &mut Pacer,
        net: &mut Network,
    ) -> bool {
        let audits = &mut self.audits;
        let origin = (after.origin, Stream::Durable);
        let plain = plain_filters(clients, latest);
        let arrivals = audits.arrivals.get(&origin);
        let may_repeat = arrivals.is_some_and(|it| it.reported(after.into(), net.cx.now).is_some());
        // The audit of an interrupted source reaches back further than this leaf has asked.
        let may_predate = |created| arrivals.is_none_or(|it| it.audit_position(created).is_none());
        let is_exact = !may_repeat
            && matches!(&plain[..], [(created, only)] if audits.filter.as_ref() == Some(only) && !may_predate(*created));
        if plain.is_empty() || is_exact {
            return false;
        }
        let mut request = self.recheck(origin, after.into(), Concerned::Plain, net);
        if self.audits.plain_filters != plain {
            let margin = self.audits.margin(net);
            let to_start = |(created, filter)| FeedStart { age: net.cx.now.since(created) + margin, filter };
            request.starts = plain.iter().cloned().map(to_start).collect();
            self.audits.plain_filters = plain;
        }
        send(request, Stream::Durable, pacer, net);
        true
    }

    /// Applies rule 1 to the events after a received one. Returns false if they cannot be checked.
    fn check_after(
        &mut self,
        origin: Origin,
        [after, until]: [Position; 2],
        concerned: Concerned,
        pacer: &mut Pacer,
        net: &mut Network,
    ) -> bool {
        let next = self.next_after(origin, [after, until]);
        if next == Next::Check {
            send(self.recheck(origin, after, concerned, net), origin.1, pacer, net);
        }
        next != Next::GiveUp
    }

    /// Decides whether the audit of a stream continues after an event that has arrived.
    pub(super) fn next_after(&mut self, origin: Origin, [after, until]: [Position; 2]) -> Next {
        let highest = self.audits.arrivals.get(&origin).map_or(after, |it| it.highest().max(after));
        // A core broker that does not know the end of the stream has sent its backlog before the finding.
        let target =
            if until.is_entry() { until } else { Position { number: highest.number.saturating_add(1), ..highest } };
        let continued = self.audits.continued.entry(origin).or_insert(Continued { target, count: 0 });
        if after >= continued.target {
            return Next::End;
        }
        continued.count += 1;
        if continued.count <= MAX_CONTINUATIONS { Next::Check } else { Next::GiveUp }
    }

    /// The request that continues the audit of a stream after a position. The outage stays open until its answer.
    pub(super) fn recheck(
        &mut self,
        origin @ (source, stream): Origin,
        after: Position,
        concerned: Concerned,
        net: &Network,
    ) -> Recheck {
        let audits = &mut self.audits;
        audits.last_request += 1;
        if let Some(outage) = &mut audits.outages[stream as usize]
            && matches!(outage.phase, Phase::Requested(_) | Phase::Audited)
        {
            outage.phase = Phase::Requested(audits.last_request);
        }
        let id = net.cx.own_position(audits.last_request);
        let arrivals = audits.arrivals_of(origin, &net.cx);

        Recheck {
            received: arrivals.listed_after(after).take(Recheck::MAX_RECEIVED).collect(),
            narrow: (concerned == Concerned::Plain).then(|| arrivals.reported(after, net.cx.now).unwrap_or_default()),
            ..Recheck::after(id, source, after)
        }
    }
}

pub(super) fn send(request: Recheck, stream: Stream, pacer: &mut Pacer, net: &mut Network) {
    let signal = Signal::Recheck(Box::new(request));
    pacer.send_message(core_of(net), net.cx.own_stream(stream), &StreamMessage::Signal(signal), net);
}
