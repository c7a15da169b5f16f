//! The evidence of reliable events at a broker that cannot store a [marker](super::unconfirmed).
//!
//! 1. Before its first reliable event, a run **declares** its stream. It begins the stream, and says so in the roster.
//! 2. That event waits until a neighbour has acknowledged the entry, or the hub has echoed the offer. The end of the run
//!    is then a gap unless it says goodbye, so a broker that never publishes reliable events must not declare.
//! 3. A broker that is **alone** does not wait: it has never had a hub, or all core brokers that it has met have said
//!    goodbye. Leaves keep no roster, so they do not count.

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
}

impl Declaration {
    pub(super) fn note_purge(&mut self, broker: BrokerId, journal: &Journal, cx: &Context) {
        if journal.goodbye_of(broker).is_none() && self.vanished.len() < cx.config.brokers {
            self.vanished.insert(broker);
        }
    }

    /// See rule 3.
    pub(super) fn is_alone(&self, journal: &Journal, net: &Network) -> bool {
        if let Some(uplink) = &net.interest.uplink {
            return !net.interest.has_path_to_core() && uplink.last_path().is_empty();
        }
        let routed = net.router.topology().link_states().map(|(it, _)| it.origin);
        let listed = journal.ledger().roster.values().filter(|it| !it.entry.is_leaf()).map(|it| it.entry.id);
        let mut met = routed.chain(listed).chain(self.vanished.iter().copied());
        let has_left = |broker| journal.goodbye_of(broker).is_some() || journal.is_retired(broker);
        net.router.neighbours().next().is_none() && met.all(|it| it == net.cx.identity.id || has_left(it))
    }
}

impl Sources {
    /// Whether the next reliable event depends on a declaration.
    #[inline]
    pub(crate) fn lacks_evidence(&self, journal: &Journal, cx: &Context) -> bool {
        self.declaration.settled_in != Some(cx.identity.incarnation) && !journal.records_lineage()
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
