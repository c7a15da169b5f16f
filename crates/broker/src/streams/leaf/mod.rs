//! A leaf broker's side of the streams of other brokers.
//!
//! A leaf fetches from no source itself. Its durable subscriptions get a [feed], and its other subscriptions get the
//! events that pass, with an [audit] after each outage.

mod arrivals;
mod audit;
mod clearance;
mod feed;
mod findings;
mod inquiries;
mod outage;
#[cfg(test)]
mod tests;
mod transit;
mod wanted;

pub(crate) use clearance::Outcome;
pub(crate) use feed::FeedOrder;
pub(crate) use findings::Concerned;
pub(crate) use wanted::Wanted;

use super::readers::Readers;
use super::sources::Sources;
use crate::context::Context;
use crate::envelope::{Origin, Stream};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::{BrokerId, EventId, Position, Time};
use audit::Audits;
use feed::{Feed, HeldRequest};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use transit::Transit;

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct LeafStreams {
    pub(crate) inquiries: inquiries::Inquiries,
    feed: Feed,
    /// The sources whose positions a brief feed request omits.
    dispensable: BTreeSet<BrokerId>,
    /// The request time of the last feed that has caught up. The positions have passed all earlier starts.
    settled_at: Time,
    /// Twice the time that the last late feed took to begin, until a feed catches up.
    measured_margin: Duration,
    /// The feed requests that have not been sent upstream yet, by the leaf that made them.
    held_feed_requests: BTreeMap<BrokerId, HeldRequest>,
    audits: Audits,
    transit: Transit,
}

impl LeafStreams {
    pub(crate) fn restore(&mut self, journal: &Journal) {
        self.dispensable = journal.ledger().dispensable.clone();
    }

    /// The [chain](transit) of a lower leaf's event that follows a position.
    pub(crate) fn chain_after(&self, origin: Origin, previous: Position) -> Position {
        self.transit.chain_after(origin, previous)
    }

    /// Records a live event of a lower leaf on its way to the core, and returns whether it is new here.
    pub(crate) fn accept_in_transit(&mut self, id: EventId, stream: Stream, previous: Position, net: &Network) -> bool {
        let is_new = !self.has_delivered(id, stream, &net.cx);
        self.transit.record(id, stream, previous, 2 * net.cx.config.brokers);
        is_new
    }

    /// Records an event from the parent, and returns whether it is new here.
    pub(crate) fn accept_from_parent(
        &mut self,
        id: EventId,
        stream: Stream,
        may_be_new: bool,
        cx: &mut Context,
    ) -> bool {
        // This leaf has delivered its own events already. One that was late on an old path can return after a restart.
        let is_foreign = id.origin != cx.identity.id;
        let is_new =
            may_be_new && is_foreign && !self.transit.contains(id, stream) && cx.is_new_stream_event(id, stream);
        cx.counters.seen_again += u64::from(!is_new);
        is_new
    }

    /// Discards the held requests of all leaves.
    pub(crate) fn drop_held_requests(&mut self) {
        self.held_feed_requests.clear();
        self.audits.held.clear();
    }

    /// Discards the held requests of a lower leaf that has left.
    pub(crate) fn forget_leaf(&mut self, leaf: BrokerId) {
        self.held_feed_requests.remove(&leaf);
        self.drop_held_audits(leaf);
    }

    /// Whether this leaf remembers that it has delivered an event.
    fn has_delivered(&self, id: EventId, stream: Stream, cx: &Context) -> bool {
        cx.has_seen_event(id) || self.transit.contains(id, stream)
    }

    /// Whether a backlog of durable events is known to be on its way from a reachable broker.
    pub(crate) fn is_catching_up(&self, readers: &Readers, sources: &Sources, net: &Network) -> bool {
        if let Some(uplink) = &net.interest.uplink {
            // A consumer can attach without a path, and must not take an empty backlog for the end.
            let is_first_dial = uplink.last_path().is_empty() && !net.router.has_tried_peers();
            let is_joining = is_first_dial || uplink.waits_for_path();
            return is_joining || self.is_feed_behind(net);
        }
        readers.has_backlog(sources, net)
    }
}
