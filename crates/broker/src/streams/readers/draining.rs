//! Accepts the events that are still in flight when their source loses its route.
//!
//! Link state overtakes events, so a broker can vanish long before its last events have crossed a slow link. They are
//! safe to accept for as long as each follows the cursor's position. After a clean stop, no fetch could repeat the
//! reliable ones, so their run does not end with the source's restart either, while they keep arriving.
//!
//! Each message also skips the events that the source's copy of this broker's filters does not match. A subscription
//! does not wait for an unreachable source, so a cursor stops draining when that copy is outdated. A source that has
//! stopped cleanly has published nothing that a later subscription could miss.

use super::cursor::{Cursor, Drain, Phase};
use super::{FollowUp, Readers};
use crate::envelope::{Origin, PositionKind, Stream};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::pacing::Pacer;
use crate::{BrokerId, Time};

impl Readers {
    /// Lets a cursor accept what is in flight from a proxy that has lost its route.
    pub(crate) fn drain(&mut self, origin: Origin, pacer: &mut Pacer, journal: &Journal, net: &mut Network) {
        let Some(cursor) = self.cursors.get_mut(&origin) else { return };
        if matches!(cursor.phase, Phase::Behind) {
            cursor.resync();
        } else {
            let has_left = cursor.proxy.is_some_and(|proxy| net.router.has_left(proxy));
            cursor.phase = Phase::Draining(Drain { is_live: cursor.accepts_live(), has_left });
        }
        self.fetch(origin, pacer, journal, net);
    }

    /// Whether a source has stopped cleanly before an incarnation, and the rest of its reliable events may still arrive.
    pub(crate) fn expects_rest_of_run(&self, source: BrokerId, incarnation: u64, journal: &Journal) -> bool {
        let Some(cursor) = self.cursors.get(&(source, Stream::Reliable)) else { return false };
        let goodbye = journal.roster_record(source).and_then(|it| it.entry.goodbye);
        let has_stopped = match cursor.phase {
            Phase::Behind => false,
            Phase::Draining(Drain { has_left: true, .. }) => true,
            _ => goodbye.is_some_and(|it| it.incarnation == cursor.prompt.incarnation),
        };
        has_stopped && cursor.prompt.is_entry() && cursor.prompt.incarnation < incarnation
    }

    /// The time at which the cursor in a stream last moved.
    pub(crate) fn moved_at(&self, origin: Origin) -> Option<Time> {
        self.cursors.get(&origin)?.active_at
    }
}

impl Cursor {
    /// Resyncs a draining cursor if a fetch can bring what is in flight, or if that may skip wanted events.
    #[inline]
    pub(super) fn review_drain(&mut self, origin: Origin, net: &Network) {
        if let Phase::Draining(drain) = self.phase
            && !self.may_drain(drain, origin, net)
        {
            self.resync();
        }
    }

    fn may_drain(&self, drain: Drain, (source, stream): Origin, net: &Network) -> bool {
        let Some(proxy) = self.proxy else { return false };
        let topology = net.router.topology();
        let is_run_over = proxy == source && topology.incarnation(source) > Some(self.prompt.incarnation);
        let is_gone = topology.route(proxy).is_none() || stream == Stream::Reliable && drain.has_left && is_run_over;
        is_gone && (drain.has_left || net.interest.has_current_interest(proxy, &net.router))
    }

    /// Adapts the reaction to an accepted message. A draining cursor has no route on which to answer.
    pub(super) fn while_draining(&mut self, follow_up: FollowUp) -> FollowUp {
        let Phase::Draining(drain) = &mut self.phase else { return follow_up };
        drain.is_live |= follow_up == FollowUp::GoLive;
        match follow_up {
            FollowUp::FetchMore | FollowUp::Resync => FollowUp::Resync,
            _ => FollowUp::KeepWaiting,
        }
    }
}
