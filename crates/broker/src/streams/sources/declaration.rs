//! The evidence of reliable events at a broker that cannot store a [marker](super::unconfirmed).
//!
//! 1. Before its first reliable event, a run **declares** its stream. It begins the stream, and says so in the roster.
//! 2. That event waits until a neighbour has acknowledged the entry, or the hub has echoed the offer. The end of the run
//!    is then a gap unless it says goodbye, so a broker that never publishes reliable events must not declare.
//! 3. A hub has no such neighbour if all core brokers that it has met, and their leaves, have said goodbye without
//!    durable subscriptions. It then waits until a leaf has a position in the stream.
//! 4. A broker that is **alone** does not wait. That is a leaf that has never had a link, or such a hub if no leaf has
//!    a reliable feed and it is not cut off from its leaves. One that declares at its start is alone until it has a hub.

use super::Sources;
use crate::BrokerId;
use crate::context::Context;
use crate::envelope::Stream;
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::pacing::Pacer;
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(super) struct Declaration {
    /// The incarnation that has declared its stream.
    made_in: Option<u64>,
    /// The incarnation that needs no further evidence.
    settled_in: Option<u64>,
    /// The core brokers without a goodbye that the routing has forgotten.
    vanished: BTreeSet<BrokerId>,
    /// Whether a leaf has a reliable feed.
    has_waiting_leaves: bool,
}

impl Declaration {
    pub(super) fn note_purge(&mut self, broker: BrokerId, journal: &Journal, cx: &Context) {
        if journal.goodbye_of(broker).is_none() && self.vanished.len() < cx.config.brokers {
            self.vanished.insert(broker);
        }
    }

    /// See rule 4.
    pub(super) fn is_alone(&self, journal: &Journal, net: &Network) -> bool {
        let cx = &net.cx;
        if let Some(uplink) = &net.interest.uplink {
            let has_had_hub = net.interest.has_path_to_core() || !uplink.last_path().is_empty();
            return !cx.wall_clock.has_had_link() || cx.config.declares_reliable && !has_had_hub;
        }
        let leaves = journal.ledger().roster.values().filter(|it| it.entry.is_leaf() && !it.is_online(net));
        let mut absent = leaves.filter(|it| !has_left(it.entry.id, journal) && !it.expected_for(cx).is_zero());
        // A hub that never had a log must not refuse events for as long as any one of its leaves is away.
        let may_refuse = journal.has_log() || net.interest.leaves.is_empty() && !cx.config.declares_reliable;
        let mut is_cut_off = || may_refuse && absent.next().is_some();
        !self.has_waiting_leaves && !is_cut_off() && self.has_no_core_peers(journal, net)
    }

    fn has_no_core_peers(&self, journal: &Journal, net: &Network) -> bool {
        let routed = net.router.topology().link_states().map(|(it, _)| it.origin);
        // The leaves of a hub that has stopped may still be owed events.
        let others = journal
            .ledger()
            .roster
            .values()
            .filter(|it| it.entry.hub != net.cx.identity.id && !journal.is_retired(it.entry.hub));
        let listed =
            others.filter(|it| !it.entry.is_leaf() || !it.expected_for(&net.cx).is_zero()).map(|it| it.entry.id);
        let mut met = routed.chain(listed).chain(self.vanished.iter().copied());
        net.router.neighbours().next().is_none() && met.all(|it| it == net.cx.identity.id || has_left(it, journal))
    }
}

/// Whether a broker has gone, and is owed no events meanwhile.
fn has_left(broker: BrokerId, journal: &Journal) -> bool {
    journal.goodbye_of(broker).is_some_and(|it| it.durable_subscriptions == 0) || journal.is_retired(broker)
}

impl Sources {
    /// Whether the next reliable event depends on a declaration.
    #[inline]
    pub(crate) fn lacks_evidence(&self, journal: &Journal, cx: &Context) -> bool {
        self.declaration.settled_in != Some(cx.identity.incarnation) && !journal.records_lineage()
    }

    /// See rule 3.
    pub(crate) fn has_no_core_peers(&self, journal: &Journal, net: &Network) -> bool {
        self.declaration.has_no_core_peers(journal, net)
    }

    pub(crate) fn note_waiting_leaves(&mut self, has_feeds: bool) {
        self.declaration.has_waiting_leaves = has_feeds;
    }

    pub(crate) fn note_evidence(&mut self, cx: &Context) {
        self.declaration.settled_in = Some(cx.identity.incarnation);
    }

    pub(crate) fn has_declared(&self, cx: &Context) -> bool {
        self.declaration.made_in == Some(cx.identity.incarnation)
    }

    /// Begins the reliable stream. Returns false if this run has declared it already.
    pub(crate) fn declare(&mut self, pacer: &mut Pacer, net: &mut Network) -> bool {
        if self.has_declared(&net.cx) {
            return false;
        }
        self.declaration.made_in = Some(net.cx.identity.incarnation);
        if !self.serves(net.cx.own_stream(Stream::Reliable)) {
            self.begin_stream(Stream::Reliable, net.cx.identity.incarnation, pacer, net);
        }
        true
    }
}
