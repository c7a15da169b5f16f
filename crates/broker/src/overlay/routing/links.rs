//! Links to neighbouring core brokers, and their initial sync.
//!
//! Both ends of a new connection offer the versions of their records. Unreachable origins are left out, so that purged
//! records do not come back. Each end sends the records that the other's offer lacks, followed by `Synced`, and the
//! other responds with `SyncedAck`. A broker that has received both lists the link in its link state. The link is used
//! for routing once both ends list it.

use super::Router;
use super::batch::PendingBatch;
use super::cost::{COST_CHANGE_INTERVAL, Cost, CostChange};
use super::departure::LEAVING;
use super::incarnation::{accepts_authenticated, implausible_incarnation};
use super::surcharges::Surcharge;
use crate::context::Context;
use crate::output::Output;
use crate::{BrokerId, CloseReason, LinkEnd, LinkId, LinkStatus, Message, Neighbour, RecordVersions, Version};
use enroute_collections::Order;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The extra cost of a link to a restricted broker. Traffic for other brokers takes such a link only if there is no
/// other path.
pub const LONG_WAY: u32 = 1 << 24;

/// The number of records in one part of an offer, which keeps it far below the frame limit.
const OFFER_PART_RECORDS: usize = 4_096;

/// One connection.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) neighbour: Neighbour,
    nonce: u64,
    pub(super) cost: Cost,
    pub(super) surcharge: Surcharge,
    /// Whether the neighbour has a [bound](crate::Bound).
    is_bound: bool,
    offered: BTreeMap<BrokerId, (Version, Version)>,
    they_synced: bool,
    we_synced: bool,
    pub(super) counts: LinkCounts,
    /// The routed control messages that wait to be sent.
    pub(super) batch: PendingBatch,
}

/// The traffic counters of a link.
#[derive(Debug, Default)]
pub(crate) struct LinkCounts {
    pub(crate) control_sent: u64,
    pub(crate) control_received: u64,
    pub(crate) events_sent: u64,
    pub(crate) events_received: u64,
}

impl Link {
    fn new(neighbour: Neighbour, nonce: u64, in_sync: bool, is_bound: bool) -> Link {
        let cost = Cost::new(neighbour.cost);
        Link {
            neighbour,
            nonce,
            cost,
            surcharge: Surcharge::default(),
            is_bound,
            offered: BTreeMap::new(),
            they_synced: in_sync,
            we_synced: in_sync,
            counts: LinkCounts::default(),
            batch: PendingBatch::default(),
        }
    }

    /// Whether both directions are in sync.
    pub(super) fn in_sync(&self) -> bool {
        self.they_synced && self.we_synced
    }

    pub(super) fn status(&self, id: LinkId, cost: u32) -> LinkStatus {
        LinkStatus {
            link: id.0,
            neighbour: self.neighbour.broker.to_string(),
            peer_id: self.neighbour.peer_id.to_string(),
            cost,
            round_trip_us: self.cost.round_trip(),
            in_sync: self.in_sync(),
            control_sent: self.counts.control_sent,
            control_received: self.counts.control_received,
            events_sent: self.counts.events_sent,
            events_received: self.counts.events_received,
        }
    }
}

/// All connections, at most one of which is in use for each neighbour.
#[derive(Debug, Default)]
pub(super) struct Links {
    links: BTreeMap<LinkId, Link>,
    by_neighbour: BTreeMap<BrokerId, LinkId>,
}

impl Links {
    pub(super) fn get(&self, link: LinkId) -> Option<&Link> {
        self.links.get(&link)
    }

    pub(super) fn get_mut(&mut self, link: LinkId) -> Option<&mut Link> {
        self.links.get_mut(&link)
    }

    /// The connection in use to a neighbour.
    pub(super) fn to(&self, neighbour: BrokerId) -> Option<LinkId> {
        self.by_neighbour.get(&neighbour).copied()
    }

    pub(super) fn neighbours(&self) -> impl Iterator<Item = BrokerId> {
        self.by_neighbour.keys().copied()
    }

    pub(super) fn ids(&self) -> Vec<LinkId> {
        self.links.keys().copied().collect()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (LinkId, &Link)> {
        self.links.iter().map(|(&id, link)| (id, link))
    }

    fn remove(&mut self, id: LinkId) -> Option<Link> {
        let link = self.links.remove(&id)?;
        if self.to(link.neighbour.broker) == Some(id) {
            self.by_neighbour.remove(&link.neighbour.broker);
        }
        Some(link)
    }
}

/// A hash that is equal at both ends of a link, and differs for each pair of incarnations.
fn link_nonce(mut incarnations: [(BrokerId, u64, u64); 2]) -> u64 {
    incarnations.order();
    let mut bytes = Vec::with_capacity(48);
    for (broker, incarnation, start_nonce) in incarnations {
        for number in [broker.0, incarnation, start_nonce] {
            bytes.extend_from_slice(&number.to_le_bytes());
        }
    }
    xxhash_rust::xxh3::xxh3_64(&bytes)
}

/// Whether the newer of two connections to a broker is kept. Both ends decide alike: the neighbour's later incarnation
/// wins, then the later dial from the same side, and then the dial from the lower id.
fn newer_wins(older: &Neighbour, newer: &Neighbour) -> bool {
    if older.incarnation != newer.incarnation {
        return newer.incarnation > older.incarnation;
    }
    if older.dialled_by == newer.dialled_by {
        return newer.dial > older.dial;
    }
    newer.dialled_by < older.dialled_by
}

/// The reason for refusing a neighbour whose id belongs to another peer.
fn clash(held_by: Arc<str>, refused: &Neighbour) -> CloseReason {
    CloseReason::IdClash { id: refused.broker, held_by, refused: refused.peer_id.clone() }
}

impl Router {
    /// The cost that this end lists for a link with a surcharge.
    pub(super) fn listed_cost(&self, link: &Link, surcharge: Surcharge) -> u32 {
        let current = surcharge.on(link.cost.get());
        let cost = self.departure.as_ref().map_or(current, |it| it.cost_to(link.neighbour.broker, current));
        cost.saturating_add(if link.is_bound { LONG_WAY } else { 0 })
    }

    /// The links to list in this broker's link state.
    pub(super) fn listed_links(&self) -> Vec<LinkEnd> {
        let end = |(&neighbour, id): (&BrokerId, &LinkId)| {
            let link = self.links.get(*id).filter(|link| link.in_sync())?;
            Some(LinkEnd { neighbour, cost: self.listed_cost(link, link.surcharge), nonce: link.nonce })
        };
        self.links.by_neighbour.iter().filter_map(end).collect()
    }

    /// See [`Broker::link_nonce`](crate::Broker::link_nonce).
    pub(crate) fn link_nonce_of(&self, neighbour: BrokerId) -> Option<u64> {
        self.links.get(self.links.to(neighbour)?).map(|link| link.nonce)
    }

    /// Handles a new connection to a core broker. Returns whether it has become the link to that neighbour.
    pub(crate) fn on_core_up(&mut self, id: LinkId, neighbour: Neighbour, cx: &mut Context) -> bool {
        if let Err(reason) = self.admit(&neighbour, cx) {
            // The newer record lets the neighbour start a higher incarnation, or detect a second broker with its
            // identity.
            if let (CloseReason::OldIncarnation, Some(held)) = (&reason, self.topology.link_state(neighbour.broker)) {
                cx.out.push(Output::Send { link: id, message: Message::LinkState(held.clone()) });
            }
            cx.close_link(id, reason);
            return false;
        }
        let broker = neighbour.broker;
        let mut is_same_incarnations = false;
        let mut cost = None;
        if let Some(older_id) = self.links.to(broker) {
            let older = &self.links.links[&older_id];
            if !newer_wins(&older.neighbour, &neighbour) {
                cx.close_link(id, CloseReason::Duplicate);
                return false;
            }
            is_same_incarnations = older.neighbour.incarnation == neighbour.incarnation
                && older.neighbour.start_nonce == neighbour.start_nonce
                && older.neighbour.told_incarnation == neighbour.told_incarnation
                && older.in_sync();
            cost = self.detach_link(older_id).filter(|_| is_same_incarnations).map(|older| older.cost);
            cx.close_link(older_id, CloseReason::Duplicate);
        }
        // A replacement between the same incarnations stays in sync, so that the topology does not change.
        self.insert_link(id, neighbour, is_same_incarnations, cost, cx);
        self.offer(id, cx);
        true
    }

    /// Removes a link, and keeps its pending control messages for rerouting.
    fn detach_link(&mut self, id: LinkId) -> Option<Link> {
        let mut link = self.links.remove(id)?;
        self.unsettled.orphaned.append(&mut link.batch.take().0);
        Some(link)
    }

    /// Removes a link and updates the link state. Returns false if it is not a link to a core broker.
    pub(crate) fn remove_link(&mut self, id: LinkId) -> bool {
        let is_gone = self.detach_link(id).is_some();
        if is_gone {
            self.links_changed();
        }
        is_gone
    }

    /// Makes a connection the link to its neighbour.
    pub(super) fn insert_link(
        &mut self,
        id: LinkId,
        neighbour: Neighbour,
        in_sync: bool,
        cost: Option<Cost>,
        cx: &Context,
    ) {
        let broker = neighbour.broker;
        let me = (cx.identity.id, neighbour.told_incarnation, cx.identity.start_nonce);
        let nonce = link_nonce([me, (broker, neighbour.incarnation, neighbour.start_nonce)]);
        let is_bound = self.bounded.contains(&broker);
        let mut link = Link::new(neighbour, nonce, in_sync, is_bound);
        link.cost = cost.unwrap_or(link.cost);
        self.links.links.insert(id, link);
        self.links.by_neighbour.insert(broker, id);

        self.links_changed();
    }

    /// Whether a broker has a bound. This one learns that of itself from the costs that its neighbours list.
    pub(crate) fn is_restricted(&self, broker: BrokerId, cx: &Context) -> bool {
        let avoids_me = |neighbour| {
            let end = self.topology.link_state(neighbour).and_then(|record| record.link_to(broker));
            end.is_some_and(|end| end.cost % LEAVING >= LONG_WAY)
        };
        self.bounded.contains(&broker) || broker == cx.identity.id && self.links.neighbours().any(avoids_me)
    }

    /// Records whether a broker has a bound, which raises the cost of the link to it.
    pub(crate) fn set_restricted(&mut self, broker: BrokerId, is_bound: bool) {
        if is_bound {
            self.bounded.insert(broker);
        } else {
            self.bounded.remove(&broker);
        }
        let link = self.links.to(broker).and_then(|link| self.links.get_mut(link));
        if let Some(link) = link.filter(|link| link.is_bound != is_bound) {
            link.is_bound = is_bound;
            self.links_changed();
        }
    }

    pub(crate) fn on_round_trip(&mut self, id: LinkId, took: Duration, cx: &mut Context) {
        self.extend_start(took, cx);
        let may_change = self.cost_changed_at.is_none_or(|at| cx.now.since(at) >= COST_CHANGE_INTERVAL);
        let Some(link) = self.links.get_mut(id).filter(|_| cx.config.measured) else { return };
        let is_correction = link.cost.round_trip().is_some();
        match link.cost.measure(took, cx.now, may_change) {
            CostChange::Same => return,
            CostChange::Initial => {}
            CostChange::Changed => self.cost_changed_at = Some(cx.now),
        }
        if !(is_correction && self.defer_costs(cx)) {
            self.links_changed();
        }
    }

    fn admit(&self, neighbour: &Neighbour, cx: &Context) -> Result<(), CloseReason> {
        if cx.config.leaf {
            return Err(CloseReason::Violation(
                "a leaf broker accepts no links from core brokers, and connects only to its parent".into(),
            ));
        }
        if neighbour.broker == cx.identity.id && neighbour.peer_id == cx.identity.peer_id {
            return Err(CloseReason::Oneself);
        }
        if neighbour.broker == cx.identity.id {
            return Err(clash(cx.identity.peer_id.clone(), neighbour));
        }
        if BrokerId::of_peer(&neighbour.peer_id) != neighbour.broker {
            return Err(CloseReason::Violation("the broker id is not the hash of the peer id".into()));
        }
        if !accepts_authenticated(neighbour.incarnation) {
            return Err(CloseReason::Violation(implausible_incarnation(neighbour.incarnation)));
        }
        if self.links.links.len() >= cx.config.links {
            return Err(CloseReason::Violation(format!(
                "this broker has reached its limit of {} links",
                cx.config.links
            )));
        }
        match self.topology.link_state(neighbour.broker) {
            Some(held) if held.peer_id != neighbour.peer_id => Err(clash(held.peer_id.clone(), neighbour)),
            Some(held) if held.version.incarnation > neighbour.incarnation => Err(CloseReason::OldIncarnation),
            Some(_) | None => Ok(()),
        }
    }

    pub(super) fn offer(&mut self, link: LinkId, cx: &mut Context) {
        let held = self.topology.offer();
        let parts = held.len().div_ceil(OFFER_PART_RECORDS).max(1);
        for part in 0..parts {
            let from = part * OFFER_PART_RECORDS;
            let held = held[from..held.len().min(from + OFFER_PART_RECORDS)].to_vec();
            self.send(link, Message::Offer { held, last: part + 1 == parts }, cx);
        }
    }

    pub(crate) fn on_offer(
        &mut self,
        id: LinkId,
        held: Vec<RecordVersions>,
        last: bool,
        cx: &mut Context,
    ) -> Result<(), CloseReason> {
        let capacity = cx.config.brokers;
        let Some(link) = self.links.get_mut(id) else { return Ok(()) };
        link.offered.extend(held.into_iter().map(|held| (held.origin, (held.links, held.scope))));
        if link.offered.len() > capacity {
            return Err(CloseReason::Violation(format!("the peer offered records of more than {capacity} brokers")));
        }
        if !last {
            return Ok(());
        }
        let offered = std::mem::take(&mut link.offered);
        let neighbour = link.neighbour.clone();
        // A restored broker can repeat an incarnation. The record of the earlier run makes it start a higher one.
        let is_other_run = |held: &std::sync::Arc<crate::LinkState>| {
            held.version.incarnation == neighbour.incarnation && held.start_nonce != neighbour.start_nonce
        };
        if self.topology.link_state(neighbour.broker).is_some_and(is_other_run) {
            self.send_link_state(id, neighbour.broker, cx);
        }
        self.topology.withhold_unreachable();
        for held in self.topology.offer() {
            let (links, scope) = offered.get(&held.origin).copied().unwrap_or_default();
            if held.links > links {
                self.send_link_state(id, held.origin, cx);
            }
            if held.scope > scope {
                self.send_scope(id, held.origin, cx);
            }
        }
        self.send(id, Message::Synced, cx);
        Ok(())
    }

    /// Notes that a link has been added or removed, or has changed its cost or sync state.
    pub(crate) fn links_changed(&mut self) {
        self.unsettled.links = true;
        self.surcharges.mark_stale();
    }

    pub(crate) fn on_synced(&mut self, id: LinkId, cx: &mut Context) {
        let Some(link) = self.links.get_mut(id) else { return };
        link.they_synced = true;
        self.send(id, Message::SyncedAck, cx);
        self.links_changed();
    }

    pub(crate) fn on_synced_ack(&mut self, id: LinkId) {
        let Some(link) = self.links.get_mut(id) else { return };
        link.we_synced = true;
        self.links_changed();
    }

    pub(super) fn send_link_state(&mut self, link: LinkId, origin: BrokerId, cx: &mut Context) {
        if let Some(record) = self.topology.link_state(origin).cloned() {
            self.send(link, Message::LinkState(record), cx);
        }
    }

    pub(super) fn send_scope(&mut self, link: LinkId, origin: BrokerId, cx: &mut Context) {
        if let Some(record) = self.topology.scope_record(origin).cloned() {
            self.send(link, Message::Scope(record), cx);
        }
    }

    /// Sends and counts a control message.
    pub(super) fn send(&mut self, link: LinkId, message: Message, cx: &mut Context) {
        if let Some(link) = self.links.get_mut(link) {
            link.counts.control_sent += 1;
        }
        cx.out.push(Output::Send { link, message });
    }

    /// Sends a message on all links except `from`.
    pub(crate) fn flood(&mut self, message: &Message, from: Option<LinkId>, cx: &mut Context) {
        for link in self.links.ids() {
            if Some(link) != from {
                self.send(link, message.clone(), cx);
            }
        }
    }
}
