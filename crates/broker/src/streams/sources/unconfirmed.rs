//! Reports the reliable events of an earlier run to the readers that have never heard of its stream.
//!
//! A reader that knows a reliable stream reports a gap when the source restarts. One that was cut off since before the
//! first event cannot, so a source with a log stores a **marker** before it acknowledges that event. A start that finds
//! the marker begins its reliable stream with a gap. A stop clears the marker if all readers have confirmed the stream:
//! each one either reads it, or has said goodbye after it had all events that it wanted.

use super::Sources;
use super::response::Response;
use super::source::{Moment, ReaderState, Source};
use crate::context::Context;
use crate::envelope::{PositionKind, Stream};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::pacing::Pacer;
use crate::streams::shared::core_of;
use crate::{BrokerId, Position, Time};
use std::collections::BTreeMap;

/// The state of the marker in this process.
#[derive(Debug, Default)]
pub(super) struct Unconfirmed {
    found: Option<Marker>,
    /// The start of the stream, if it began with an event.
    pub(super) start: Position,
    /// Whether an unreachable broker has been forgotten, so that a reader may be unknown.
    has_purged: bool,
    /// The readers that have said goodbye and lacked nothing, each with the head of the stream at that time.
    departed: BTreeMap<BrokerId, Position>,
}

/// The marker that this start has found.
#[derive(Clone, Copy, Debug)]
struct Marker {
    incarnation: u64,
    end_of_gap: Position,
}

impl Sources {
    /// Begins the reliable stream with a gap, if the recovered log has the marker.
    pub(crate) fn report_lost_reliable_events(&mut self, journal: &Journal, net: &mut Network) {
        let Some(incarnation) = journal.positions(&net.cx).lineage.unconfirmed_reliable else { return };
        let end = Position::from(net.cx.next_event_id());
        self.unconfirmed.found = Some(Marker { incarnation, end_of_gap: end });
        let scope = journal.run_scope(end).filter(|_| !net.cx.config.run.is_restored);
        self.run_scopes.set(net.cx.own_stream(Stream::Reliable), scope.map(Into::into), &net.cx);
        self.streams[net.cx.own_stream(Stream::Reliable)].evicted = Some(Moment { at: end, time: net.cx.uptime() });
    }

    /// Whether the gap of the marker includes a run.
    pub(crate) fn has_reported_run(&self, incarnation: u64) -> bool {
        self.unconfirmed.found.is_some_and(|it| incarnation < it.end_of_gap.incarnation)
    }

    /// Moves a response to the start of this run's reliable stream, if its reader has accounted for all earlier runs
    /// that had events.
    pub(super) fn skip_runs_without_events(&self, response: &mut Response) {
        let found = self.unconfirmed.found;
        if !response.at.is_entry() && found.map_or(0, |it| it.incarnation) < response.at.incarnation {
            response.at = response.at.max(found.map_or(self.unconfirmed.start, |it| it.end_of_gap));
        }
    }

    /// Handles a core broker's goodbye. A crash would not do, because it can lose events that were acknowledged.
    pub(crate) fn note_goodbye(&mut self, broker: BrokerId, journal: &Journal, cx: &Context) {
        let source = &self.streams[cx.own_stream(Stream::Reliable)];
        let Some((reader, record)) = source.readers.get(&broker).zip(journal.roster_record(broker)) else { return };
        // The goodbye may have been delayed, and the broker's next run may want the events since then.
        let is_current = last_published(source).is_some_and(|time| record.age(cx) <= cx.uptime().since(time));
        if !reader.is_due() && is_current && self.unconfirmed.departed.len() < cx.config.brokers {
            self.unconfirmed.departed.insert(broker, source.head());
        }
    }

    pub(crate) fn note_purge(&mut self, broker: BrokerId, journal: &Journal, cx: &Context) {
        self.declaration.note_purge(broker, journal, cx);
        self.unconfirmed.has_purged |= !self.unconfirmed.departed.contains_key(&broker);
    }

    /// Whether every core broker has all reliable events, or has fetched and so reports their end by itself.
    fn is_known_to_core(&self, journal: &Journal, net: &Network) -> bool {
        let (source, topology) = (&self.streams[net.cx.own_stream(Stream::Reliable)], net.router.topology());
        let departed = &self.unconfirmed.departed;
        // Until then, a reader may have restarted unnoticed, and its new subscriptions may want the last events.
        let is_settled = last_published(source).is_none_or(|at| net.cx.uptime().since(at) >= net.cx.config.unreachable);
        let is_informed = |broker: BrokerId| {
            // A broker becomes a reader only when it has answered the scope.
            let reader = source.readers.get(&broker).filter(|it| it.state != ReaderState::Prompted);
            let has_fetched = reader.is_some_and(|it| is_settled && !it.is_due() || it.acked >= source.head());
            departed.get(&broker) == Some(&source.head()) || topology.route(broker).is_some() && has_fetched
        };
        let others = topology.link_states().map(|(it, _)| it.origin).chain(departed.keys().copied());
        // Without any reader, this broker may have been cut off from its first start on.
        !(self.unconfirmed.has_purged || source.readers.is_empty() && departed.is_empty())
            && others
                .chain(remembered_brokers(journal, &net.cx))
                .filter(|it| *it != net.cx.identity.id)
                .all(is_informed)
    }

    /// The reachable brokers that have not acknowledged all the reliable events which they may want.
    pub(crate) fn unacknowledging_readers(&self, net: &Network) -> impl Iterator<Item = BrokerId> {
        let source = &self.streams[net.cx.own_stream(Stream::Reliable)];
        let lacks = move |broker: &BrokerId, last: Position| {
            *broker != net.cx.identity.id
                // A broker becomes a reader only when its filters have arrived.
                && source.readers.get(broker).is_none_or(|reader| reader.is_due() && reader.acked < last)
        };
        let last = source.events.back().map(|it| it.at);
        net.router.topology().reachable().filter(move |broker| last.is_some_and(|last| lacks(broker, last)))
    }

    /// Asks those readers for their acknowledgements, which they would otherwise delay by up to two seconds.
    pub(crate) fn request_acknowledgements(&mut self, pacer: &mut Pacer, net: &mut Network) {
        // A reader that wanted none of the last events may have restarted unnoticed, and with other filters.
        if net.interest.uplink.is_none() && self.serves(net.cx.own_stream(Stream::Reliable)) {
            self.advance_idle_readers(net.cx.own_stream(Stream::Reliable), pacer, net);
        }
        for broker in Vec::from_iter(self.unacknowledging_readers(net)) {
            self.remind(net.cx.own_stream(Stream::Reliable), broker, pacer, net);
        }
    }

    /// Clears the marker at a stop, unless some broker may not know of the reliable stream.
    pub(super) fn confirm_reliable_stream(&mut self, pacer: &Pacer, journal: &mut Journal, net: &mut Network) {
        let source = &self.streams[net.cx.own_stream(Stream::Reliable)];
        let is_drained = match net.interest.uplink {
            // Without an echo, the offer may have gone into a dead link.
            Some(_) if pacer.outbox((core_of(net), Stream::Reliable)).is_some_and(|it| !it.has_echo()) => false,
            // The next run has to report the events that this one has not sent.
            Some(_) if source.first_unsent() < source.events.len() => false,
            Some(_) => net.interest.has_path_to_core() && self.upstreams[Stream::Reliable as usize].is_offered(),
            None => self.is_known_to_core(journal, net),
        };
        if is_drained {
            journal.confirm_reliable_events(&mut net.cx);
        }
    }
}

fn last_published(source: &Source) -> Option<Time> {
    source.events.back().map(|it| it.published).or(source.evicted.map(|it| it.time))
}

/// The core brokers that the log knows. A start in a partition never learns their link states.
fn remembered_brokers(journal: &Journal, cx: &Context) -> impl Iterator<Item = BrokerId> {
    let ledger = journal.ledger();
    let listed = ledger.roster.keys().chain(ledger.homes.keys()).copied();
    journal.remembered_sources(cx).chain(listed).filter(|&broker| {
        !journal.is_retired(broker) && !journal.roster_record(broker).is_some_and(|it| it.entry.is_leaf())
    })
}
