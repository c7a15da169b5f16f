//! The routing subsystem: links to core brokers, link states, shortest paths, event forwarding and reliable control
//! channels.

mod absent_regions;
mod batch;
mod channel;
mod cost;
mod deferral;
mod departure;
mod failover;
mod flood;
mod forward;
mod incarnation;
mod index;
mod internal_parts;
mod link_states;
mod links;
mod paths;
mod preload;
mod reachability;
mod start;
mod surcharges;
mod topology;

pub use cost::cost_of;
pub use links::LONG_WAY;
pub use preload::Members;
pub use surcharges::MAX_FIXED_COST;

pub(crate) use absent_regions::AbsentBroker;
pub(crate) use channel::{CHANNEL_WINDOW, ChannelEvent};
pub(crate) use departure::{LEAVING, is_leaving};
pub(crate) use failover::FAILOVER_TIMEOUT;
pub(crate) use flood::RecordUpdate;
pub(crate) use forward::{SentCopies, count_drop};
pub(crate) use incarnation::{accepts_authenticated, implausible_incarnation};
pub(crate) use internal_parts::{is_internal, part_contains, without_internal_mark};
pub(crate) use links::LinkCounts;
pub(crate) use paths::Route;
pub(crate) use topology::{MAX_SCOPE_BYTES, MAX_SCOPE_FILTERS, RouteChange, ScopeView, Topology};

use crate::{BrokerId, LinkId, LinkStatus, Routed, Time};
use channel::Channel;
use departure::Departure;
use forward::Parked;
use incarnation::Incarnations;
use links::Links;
use std::collections::{BTreeMap, BTreeSet};
use surcharges::Surcharges;

/// The state of the routing subsystem.
#[derive(Debug)]
pub(crate) struct Router {
    links: Links,
    topology: Topology,
    /// Whether this broker is in its start phase.
    starting: bool,
    /// Whether every configured peer has been dialled.
    peers_tried: bool,
    /// The sequence of this broker's link state, and the time of its last flood.
    link_state_sequence: u64,
    flooded_at: Option<Time>,
    /// The time at which an established link last changed its cost.
    cost_changed_at: Option<Time>,
    incarnations: Incarnations,
    channels: BTreeMap<BrokerId, Channel>,
    last_epoch: u64,
    unsettled: Unsettled,
    parked: Parked,
    /// The brokers that have a [`Bound`](crate::Bound). Routes avoid them.
    bounded: BTreeSet<BrokerId>,
    surcharges: Surcharges,
    /// Set once this broker has begun to leave.
    departure: Option<Departure>,
}

/// Changes whose consequences are deferred to the end of an input, so that each is applied once.
#[derive(Debug, Default)]
struct Unsettled {
    /// This broker's links have changed.
    links: bool,
    /// A link state has changed.
    routes: bool,
    /// The links with pending control messages.
    batches: BTreeSet<LinkId>,
    /// The pending control messages of removed links.
    orphaned: Vec<Routed>,
}

impl Router {
    /// Whether no deferred work is pending.
    #[inline]
    pub(crate) fn is_settled(&self) -> bool {
        let Unsettled { links, routes, batches, orphaned } = &self.unsettled;
        !links && !routes && !self.surcharges.is_stale() && batches.is_empty() && orphaned.is_empty()
    }

    /// Creates a router without links, which can know at most `brokers` brokers.
    pub(crate) fn new(me: BrokerId, brokers: usize) -> Router {
        Router {
            links: Links::default(),
            topology: Topology::new(me, brokers),
            starting: true,
            peers_tried: false,
            link_state_sequence: 0,
            flooded_at: None,
            cost_changed_at: None,
            incarnations: Incarnations::default(),
            channels: BTreeMap::new(),
            last_epoch: 0,
            unsettled: Unsettled::default(),
            parked: Parked::default(),
            bounded: BTreeSet::new(),
            surcharges: Surcharges::default(),
            departure: None,
        }
    }

    pub(crate) fn topology(&self) -> &Topology {
        &self.topology
    }

    pub(crate) fn is_starting(&self) -> bool {
        self.starting
    }

    /// Whether a core broker is at the other end of a link.
    pub(crate) fn has_link(&self, link: LinkId) -> bool {
        self.links.get(link).is_some()
    }

    /// The core brokers at the other ends of the links.
    pub(crate) fn neighbours(&self) -> impl Iterator<Item = BrokerId> {
        self.links.neighbours()
    }

    /// The link to the next hop towards a broker, unless that hop is `from`.
    pub(crate) fn link_towards(&self, destination: BrokerId, from: Option<BrokerId>) -> Option<LinkId> {
        let next_hop = self.topology.route(destination)?.next_hop;
        if Some(next_hop) == from { None } else { self.links.to(next_hop) }
    }

    /// Counts a received control message. Returns false if the link does not lead to a core broker.
    pub(crate) fn count_control_received(&mut self, link: LinkId) -> bool {
        self.links.get_mut(link).map(|link| link.counts.control_received += 1).is_some()
    }

    /// Counts a received frame if it is an event, and returns the neighbour that sent it.
    pub(crate) fn count_event_received(&mut self, link: LinkId, is_event: bool) -> Option<BrokerId> {
        let link = self.links.get_mut(link)?;
        link.counts.events_received += u64::from(is_event);
        Some(link.neighbour.broker)
    }

    pub(crate) fn count_event_sent(&mut self, link: LinkId) {
        if let Some(link) = self.links.get_mut(link) {
            link.counts.events_sent += 1;
        }
    }

    /// The number of unacknowledged messages on the channel to a broker.
    pub(crate) fn unacknowledged(&self, by: BrokerId) -> usize {
        self.channels.get(&by).map_or(0, Channel::unacknowledged)
    }

    /// The sequence of the last message that a broker has acknowledged, or `None` without a channel.
    pub(crate) fn acknowledged(&self, by: BrokerId) -> Option<u64> {
        self.channels.get(&by).map(Channel::acknowledged)
    }

    pub(crate) fn status(&self) -> Vec<LinkStatus> {
        self.links.iter().map(|(id, link)| link.status(id, self.listed_cost(link, link.surcharge))).collect()
    }
}

/// A minimal link state. The links must be sorted by neighbour.
#[cfg(test)]
pub(crate) fn link_state_with(origin: BrokerId, links: Vec<crate::LinkEnd>) -> crate::LinkState {
    crate::LinkState {
        origin,
        peer_id: "".into(),
        start_nonce: 0,
        version: crate::Version { incarnation: 1, sequence: 1 },
        starting: false,
        addresses: vec![],
        links,
        invitation: None,
        letter_key: None,
        seal: None,
    }
}

#[cfg(test)]
impl Router {
    /// Stores a link state without links for a broker, so that it is known but unreachable.
    pub(crate) fn add_known_broker(&mut self, broker: BrokerId) {
        self.topology.accept_link_state(std::sync::Arc::new(link_state_with(broker, Vec::new())));
    }
}
