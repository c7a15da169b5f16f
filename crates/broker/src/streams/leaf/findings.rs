//! Decides whether the finding of an [audit](super::audit) is a gap.
//!
//! 1. A finding names the first matching event. If the leaf has received that one, the audit of its source continues
//!    after the copies that have [arrived](super::arrivals), until it has passed the events that existed at its start.
//! 2. One audit serves all clients. A finding may concern only those that retrieve missed events, or a subscription that
//!    has ended since. The audit of that source then continues with the filter of the others before they get a gap.

use super::LeafStreams;
use super::arrivals::MAX_SINGLE_COPIES;
use super::outage::Phase;
use crate::capabilities::Capability;
use crate::common::{MAX_COVER_BYTES, cover};
use crate::envelope::reserved::is_internal_client;
use crate::envelope::{Missed, Origin, Recheck, Signal, Stream, StreamMessage};
use crate::interest::Network;
use crate::streams::pacing::Pacer;
use crate::streams::shared::{core_of, event_id};
use crate::subscribers::Clients;
use crate::{EventId, Gap, Position, Time};
use enroute_filter::Filter;

/// The audit of a stream reports a gap instead of continuing more often than this.
const MAX_CONTINUATIONS: u32 = 256;

/// The clients whose filters a finding matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Concerned {
    Any,
    /// Those that do not retrieve missed events.
    Plain,
}

/// The audit of a stream whose first finding had arrived.
#[derive(Debug)]
pub(super) struct Continued {
    /// The audit ends when the leaf has all events up to here.
    target: Position,
    count: u32,
}

impl LeafStreams {
    /// The gap for a report of missed events, and the latest time of their publication. Returns `None` if this leaf has
    /// received them, or lets the audit continue.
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
        let is_delivered = first != Position::default() && self.has_delivered(event_id(source, first), stream, &net.cx);
        let received = self.audits.arrivals.get(&origin).and_then(|it| it.end_of_span(first));
        let received = received.or(is_delivered.then_some(first));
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

    /// Records that the clients have been given the gap of a finding.
    pub(crate) fn note_reported(&mut self, stream: Stream, missed: Missed, net: &Network) {
        if missed.first != Position::default() {
            self.audits.arrivals_of((missed.source, stream), &net.cx).note_gap(missed.until);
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
        let filters =
            clients.filters_of(latest, |client| !is_internal_client(client) && !clients.retrieves_all(client));
        let plain = cover(filters.flat_map(Filter::conjunctions), MAX_COVER_BYTES);
        let asks = !plain.conjunctions().is_empty()
            && self.audits.filter.as_ref() != Some(&plain)
            && net.supports(core_of(net), Capability::Inquiries);
        if asks {
            self.audits.plain_filter = Some(plain);
            self.continue_audit((after.origin, Stream::Durable), after.into(), Concerned::Plain, pacer, net);
        }
        asks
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
        let highest = self.audits.arrivals.get(&origin).map_or(after, |it| it.highest().max(after));
        // A core broker that does not know the end of the stream has sent its backlog before the finding.
        let target =
            if until.number > 0 { until } else { Position { number: highest.number.saturating_add(1), ..highest } };
        let continued = self.audits.continued.entry(origin).or_insert(Continued { target, count: 0 });
        if after >= continued.target || !net.supports(core_of(net), Capability::Lineage) {
            return true;
        }
        continued.count += 1;
        let may_continue = continued.count <= MAX_CONTINUATIONS;
        if may_continue {
            self.continue_audit(origin, after, concerned, pacer, net);
        }
        may_continue
    }

    /// Lets the audit of a stream continue after a position. The outage stays open until the answer.
    fn continue_audit(
        &mut self,
        origin @ (source, stream): Origin,
        after: Position,
        concerned: Concerned,
        pacer: &mut Pacer,
        net: &mut Network,
    ) {
        let audits = &mut self.audits;
        audits.last_request += 1;
        if let Some(outage) = &mut audits.outages[stream as usize]
            && matches!(outage.phase, Phase::Requested(_) | Phase::Audited)
        {
            outage.phase = Phase::Requested(audits.last_request);
        }
        let id = net.cx.own_position(audits.last_request);
        let signal = if net.supports(core_of(net), Capability::Inquiries) {
            let received = audits.arrivals.get(&origin).into_iter().flat_map(|it| it.single_copies_after(after));
            let received = received.take(MAX_SINGLE_COPIES).collect();
            let filter = audits.plain_filter.clone().filter(|_| concerned == Concerned::Plain);
            Signal::Recheck(Box::new(Recheck { id, source, after, received, filter }))
        } else {
            Signal::ContinueAudit { id, source, after }
        };
        pacer.send_message(core_of(net), net.cx.own_stream(stream), &StreamMessage::Signal(signal), net);
    }
}
