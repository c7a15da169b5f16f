//! Reports the reliable events of an earlier run to the readers that have never heard of its stream.
//!
//! A reader that knows a reliable stream reports a gap when the source restarts. One that was cut off since before the
//! first event cannot, so a source with a log stores a **marker** before it acknowledges that event. A start that finds
//! the marker begins its reliable stream with a gap. A stop clears the marker if all readers have confirmed the stream.

use super::Sources;
use super::response::Response;
use crate::Position;
use crate::capabilities::Capability;
use crate::envelope::Stream;
use crate::interest::Network;
use crate::streams::journal::Journal;
use crate::streams::pacing::Pacer;
use crate::streams::shared::core_of;

/// The state of the marker in this process.
#[derive(Debug, Default)]
pub(super) struct Unconfirmed {
    /// The incarnation of the marker that this start has found, and the end of its gap.
    lost: Option<(u64, Position)>,
    /// The start of the stream, if it began with an event.
    pub(super) start: Position,
    /// Whether an unreachable broker has been forgotten, so that a reader may be unknown.
    has_purged: bool,
}

impl Sources {
    /// Begins the reliable stream with a gap, if the recovered log has the marker.
    pub(crate) fn report_lost_reliable_events(&mut self, journal: &Journal, net: &mut Network) {
        let marker = journal.positions(&net.cx).lineage.unconfirmed_reliable;
        let Some(incarnation) = marker.filter(|_| net.cx.capabilities().supports(Capability::Lineage)) else { return };
        let end = Position::from(net.cx.next_event_id());
        self.unconfirmed.lost = Some((incarnation, end));
        let scope = journal.run_scope(end).filter(|_| net.cx.config_ext.run.is_some_and(|run| !run.is_restored));
        self.run_scopes.set(net.cx.own_stream(Stream::Reliable), scope.map(Into::into), &net.cx);
        self.streams[net.cx.own_stream(Stream::Reliable)].evicted = Some((end, net.cx.uptime()));
    }

    /// Moves a response to the start of this run's reliable stream, if its reader has accounted for all earlier runs
    /// that had events.
    pub(super) fn skip_runs_without_events(&self, response: &mut Response, net: &Network) {
        let (marked, start) = self.unconfirmed.lost.unwrap_or((0, self.unconfirmed.start));
        if net.cx.capabilities().supports(Capability::Lineage)
            && response.at.number == 0
            && marked < response.at.incarnation
        {
            response.at = response.at.max(start);
        }
    }

    pub(crate) fn note_purge(&mut self) {
        self.unconfirmed.has_purged = true;
    }

    /// Clears the marker at a stop, unless some broker may not know of the reliable stream.
    pub(super) fn confirm_reliable_stream(&mut self, pacer: &Pacer, journal: &mut Journal, net: &mut Network) {
        let source = &self.streams[net.cx.own_stream(Stream::Reliable)];
        let is_drained = match net.interest.uplink {
            // Without an echo, the offer may have gone into a dead link.
            Some(_) if pacer.outbox((core_of(net), Stream::Reliable)).is_some_and(|it| !it.has_echo()) => false,
            Some(_) => net.interest.has_path_to_core() && self.upstreams[Stream::Reliable as usize].is_offered(),
            None => {
                let are_all_here = !self.unconfirmed.has_purged && net.router.topology().unreachable().next().is_none();
                // A broker becomes a reader only when it has answered the scope.
                let is_unprompted = |it| {
                    it != net.cx.identity.id && net.router.supports_streams(it) && !source.readers.contains_key(&it)
                };
                are_all_here
                    && !net.router.topology().reachable().any(is_unprompted)
                    && !remembers_absent_broker(journal, net)
                    && source.is_known_to_all_readers()
            }
        };
        if is_drained {
            journal.confirm_reliable_events(&mut net.cx);
        }
    }
}

/// Whether the log knows of a core broker that is unreachable. A start in a partition never learns its link state.
fn remembers_absent_broker(journal: &Journal, net: &Network) -> bool {
    let ledger = journal.ledger();
    let listed = ledger.roster.keys().chain(ledger.homes.keys()).copied();
    journal.remembered_sources(&net.cx).chain(listed).any(|broker| {
        broker != net.cx.identity.id
            && !journal.is_retired(broker)
            && net.router.topology().route(broker).is_none()
            && !journal.roster_record(broker).is_some_and(|it| it.entry.is_leaf())
    })
}
