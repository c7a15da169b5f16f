//! A leaf broker's side of the streams of other brokers.
//!
//! A leaf fetches from no source itself. All its readers get reliable and durable events from two [feeds](feed), by
//! position. An event also passes as an unnumbered **copy**, which serves only the subscriptions that are not tracked,
//! and the events that no feed can bring.

mod audit;
mod children;
mod feed;
mod inquiries;
mod repairs;
mod request;
#[cfg(test)]
mod tests;
mod transit;
mod wanted;

pub(crate) use feed::FeedOrder;
pub(crate) use wanted::Wanted;

use super::readers::Readers;
use super::sources::Sources;
use crate::context::Context;
use crate::envelope::{Origin, Stream};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::{BrokerId, EventId, Position};
use audit::Outage;
use feed::Feed;
use request::HeldRequest;
use std::collections::{BTreeMap, BTreeSet};
use transit::Transit;

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct LeafStreams {
    pub(crate) inquiries: inquiries::Inquiries,
    pub(crate) repairs: repairs::Repairs,
    pub(crate) children: children::ChildFeeds,
    feeds: [Feed; 2],
    /// The sources whose positions a brief feed request omits.
    dispensable: BTreeSet<BrokerId>,
    /// The requests that have not been sent upstream yet, by the leaf that made them.
    held_requests: BTreeMap<Origin, HeldRequest>,
    /// The positions after which the plain subscriptions have had the loss of an absent source.
    losses: BTreeMap<Origin, Position>,
    /// Whether the last confirmed path has had a broker of release 0.1.7.
    has_old_path: bool,
    outage: Option<Outage>,
    transit: Transit,
}

impl LeafStreams {
    pub(crate) fn restore(&mut self, journal: &Journal) {
        self.dispensable = journal.ledger().dispensable.clone();
    }

    /// Records a live event of a lower leaf on its way to the core. Returns its [chain](transit).
    pub(crate) fn chain_in_transit(
        &mut self,
        id: EventId,
        stream: Stream,
        previous: Position,
        cx: &Context,
    ) -> Position {
        self.transit.extend_chain(id, stream, previous, 2 * cx.config.brokers)
    }

    /// Records that the plain subscriptions take such an event, and returns whether it is new to them.
    pub(crate) fn accept_in_transit(&mut self, id: EventId, stream: Stream, previous: Position, cx: &Context) -> bool {
        let is_new = !self.has_delivered(id, stream, cx);
        self.transit.record(id, stream, previous);
        is_new
    }

    /// Records that they take an event from the parent, and returns whether it is known to be new to them.
    pub(crate) fn accept_from_parent(&mut self, id: EventId, stream: Stream, cx: &mut Context) -> bool {
        !self.transit.contains(id, stream) && cx.is_new_stream_event(id, stream)
    }

    /// Whether this leaf remembers that it has delivered an event to its plain subscriptions.
    pub(crate) fn has_delivered(&self, id: EventId, stream: Stream, cx: &Context) -> bool {
        cx.has_seen_event(id) || self.transit.contains(id, stream)
    }

    /// Whether the plain subscriptions have had the loss of a source's events after a position. Each feed repeats it.
    pub(crate) fn has_lost(&self, origin: Origin, after: Position) -> bool {
        self.losses.get(&origin) == Some(&after)
    }

    pub(crate) fn note_loss(&mut self, origin: Origin, after: Position, cx: &Context) {
        if self.losses.len() >= 2 * cx.config.brokers {
            self.losses.pop_first();
        }
        self.losses.insert(origin, after);
    }

    /// Whether a backlog is known to be on its way from a reachable broker.
    pub(crate) fn is_catching_up(&self, readers: &Readers, sources: &Sources, net: &Network) -> bool {
        if let Some(uplink) = &net.interest.uplink {
            // A consumer can attach without a path, and must not take an empty backlog for the end.
            let is_first_dial = uplink.last_path().is_empty() && !net.router.has_tried_peers();
            let is_joining = is_first_dial || uplink.waits_for_path();
            // Durable subscriptions store reliable events too, and a device may sleep as soon as it has caught up.
            return is_joining || net.interest.has_path_to_core() && !self.feeds.iter().all(Feed::has_caught_up);
        }
        readers.has_backlog(sources, net)
    }
}
