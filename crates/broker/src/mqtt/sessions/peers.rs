//! The brokers with which this one shares sessions, and the channels to them.

use super::channel::{Agreement, Channel};
use super::site::stays_at_site;
use super::{Layers, SessionTimer, Sessions};
use crate::context::Context;
use crate::envelope::session::{Epoch, Packet, SessionMessage};
use crate::overlay::interest::Network;
use crate::overlay::routing::FAILOVER_TIMEOUT;
use crate::{BrokerId, LinkId, Neighbour, Role, Time, is_replicated};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The delay before the first probe on a fast link. It doubles with each probe, this many times.
const PROBE_DELAY: Duration = Duration::from_millis(400);
const MAX_PROBE_DOUBLINGS: u32 = 6;
/// Claims stop waiting for a peer that has not answered when this many probes are due.
const PROBES_UNTIL_SILENT: u32 = 3;
/// A broker that has not answered the first contact by this probe is no longer waited for.
const PROBES_UNTIL_ABSENT: u32 = 6;
/// The delays of the extra probes after a route change. The later ones allow for brokers that learn of it later.
const REROUTE_PROBE_DELAYS: [Duration; 3] = [Duration::from_millis(50), PROBE_DELAY, Duration::from_millis(1_600)];
/// An acknowledgement waits this long for a message to travel with.
const ACK_DELAY: Duration = Duration::from_millis(100);

/// A peer's place relative to this broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerKind {
    Core,
    Parent,
    Leaf(LinkId),
}

#[derive(Debug)]
struct Peer {
    kind: PeerKind,
    /// The incarnations of this broker and of a core peer when the entry was made.
    incarnations: (u64, Option<u64>),
    /// `None` if either end has declined.
    channel: Option<Channel>,
    /// Whether its listings have arrived.
    is_synced: bool,
}

#[derive(Debug, Default)]
pub(super) struct Peers {
    all: BTreeMap<BrokerId, Peer>,
    /// The core peers and the parent, which are few among the leaves of a hub.
    upper: BTreeSet<BrokerId>,
    /// The peers whose channels may have packets to send.
    unflushed: BTreeSet<BrokerId>,
    /// Whether the network has changed since the peers were determined.
    is_stale: bool,
    /// The leaves whose link or rights have changed since then. That concerns no other peer.
    stale_leaves: BTreeSet<BrokerId>,
    /// The highest number of any epoch so far.
    last_epoch: u64,
    /// Whether the latest parent, which may be gone, is replicated.
    is_parent_replicated: bool,
    /// The end of the wait for a new parent, after a replicated one was lost.
    parent_awaited_until: Time,
    /// Brokers that may not read or publish everything. They could otherwise take over any session.
    restricted_cores: BTreeSet<BrokerId>,
    restricted_links: BTreeSet<LinkId>,
}

impl Peer {
    fn is_up(&self) -> bool {
        self.channel.as_ref().is_some_and(|channel| channel.is_up)
    }

    fn is_responsive(&self) -> bool {
        self.channel.as_ref().is_some_and(|channel| channel.probes < PROBES_UNTIL_SILENT)
    }

    fn is_leaf(&self) -> bool {
        matches!(self.kind, PeerKind::Leaf(_))
    }
}

impl Peers {
    fn upper(&self) -> impl Iterator<Item = (&BrokerId, &Peer)> {
        self.upper.iter().filter_map(|id| self.all.get_key_value(id))
    }

    fn remove(&mut self, id: BrokerId) {
        self.all.remove(&id);
        self.upper.remove(&id);
    }

    fn channel(&mut self, peer: BrokerId) -> Option<&mut Channel> {
        let channel = self.all.get_mut(&peer)?.channel.as_mut()?;
        self.unflushed.insert(peer);
        Some(channel)
    }

    pub(super) fn probe(&mut self, peer: BrokerId) {
        if let Some(channel) = self.channel(peer) {
            channel.probe();
        }
    }

    /// Probes the core peers that owe an answer, whatever their backoff is.
    pub(super) fn repeat_probes(&mut self) {
        for (id, peer) in self.all.iter_mut().filter(|(_, peer)| peer.kind == PeerKind::Core) {
            if let Some(channel) = peer.channel.as_mut().filter(|channel| channel.is_waiting()) {
                channel.repeat_probe();
                self.unflushed.insert(*id);
            }
        }
    }

    pub(super) fn acknowledge(&mut self, peer: BrokerId) {
        if let Some(channel) = self.channel(peer) {
            channel.acknowledge();
        }
    }

    /// Sends a message to a peer. It is lost if the channel is down or ends.
    pub(super) fn send(&mut self, peer: BrokerId, message: &SessionMessage) {
        if let Some(channel) = self.channel(peer).filter(|channel| channel.is_up) {
            channel.send(&message.to_bytes());
        }
    }

    /// Sends a message to the parent, or to all other core brokers.
    pub(super) fn send_upwards(&mut self, message: &SessionMessage) {
        let mut encoded = None;
        for id in &self.upper {
            if let Some(channel) =
                self.all.get_mut(id).and_then(|peer| peer.channel.as_mut()).filter(|channel| channel.is_up)
            {
                channel.send(encoded.get_or_insert_with(|| message.to_bytes()));
                self.unflushed.insert(*id);
            }
        }
    }

    pub(super) fn is_leaf(&self, peer: BrokerId) -> bool {
        self.all.get(&peer).is_some_and(Peer::is_leaf)
    }

    /// Whether a peer has announced all its sessions.
    pub(super) fn is_synced(&self, peer: BrokerId) -> bool {
        self.all.get(&peer).is_some_and(|peer| peer.is_synced)
    }

    /// The core peers, or the parent, that can be asked now.
    pub(super) fn responsive(&self, kind: PeerKind) -> impl Iterator<Item = BrokerId> {
        let peers = self.upper().filter(move |(_, peer)| peer.kind == kind && peer.is_up() && peer.is_responsive());
        peers.map(|(id, _)| *id)
    }

    /// Whether a core broker or the parent is about to become a peer, so that a claim should wait.
    pub(super) fn is_joining(&self, net: &Network) -> bool {
        net.router.is_starting()
            || net.interest.uplink.as_ref().is_some_and(|uplink| uplink.waits_for_path())
            || self.upper().any(|(_, peer)| !peer.is_synced && peer.is_responsive())
    }

    /// Whether every core peer and the parent have announced their sessions and still answer.
    pub(super) fn are_all_heard(&self) -> bool {
        self.upper().all(|(_, peer)| match &peer.channel {
            Some(channel) if channel.is_up => peer.is_synced && peer.is_responsive(),
            Some(channel) => channel.probes >= PROBES_UNTIL_ABSENT,
            None => true,
        })
    }

    /// Whether this leaf has just lost a replicated parent, whose successor is about to take over.
    pub(super) fn awaits_parent(&self, now: Time) -> bool {
        now < self.parent_awaited_until
    }

    fn is_restricted(&self, peer: BrokerId, kind: PeerKind) -> bool {
        match kind {
            PeerKind::Core => self.restricted_cores.contains(&peer),
            PeerKind::Leaf(link) => self.restricted_links.contains(&link),
            PeerKind::Parent => false,
        }
    }

    /// Adds a peer, with a new channel unless it is restricted.
    fn add(&mut self, id: BrokerId, kind: PeerKind, net: &Network) {
        self.last_epoch = self.last_epoch.saturating_add(1);
        let mut epoch = Epoch { incarnations: [0; 2], number: self.last_epoch };
        epoch.incarnations[own_end(id, &net.cx)] = net.cx.identity.incarnation;
        let channel = (!self.is_restricted(id, kind)).then(|| Channel::new(epoch));
        match kind {
            PeerKind::Leaf(_) => self.upper.remove(&id),
            PeerKind::Core | PeerKind::Parent => self.upper.insert(id),
        };
        self.all.insert(id, Peer { kind, incarnations: incarnations_with(id, net), channel, is_synced: false });
        self.unflushed.insert(id);
    }
}

/// This broker's index in the epoch of a channel.
fn own_end(peer: BrokerId, cx: &Context) -> usize {
    usize::from(cx.identity.id > peer)
}

fn incarnations_with(peer: BrokerId, net: &Network) -> (u64, Option<u64>) {
    (net.cx.identity.incarnation, net.router.topology().incarnation(peer))
}

fn is_connected(peer: BrokerId, kind: PeerKind, net: &Network) -> bool {
    match kind {
        PeerKind::Core => net.router.topology().route(peer).is_some(),
        PeerKind::Parent => net.interest.uplink.as_ref().is_some_and(|uplink| uplink.parent() == Some(peer)),
        PeerKind::Leaf(link) => net.interest.leaves.link_to(peer) == Some(link),
    }
}

fn transmit(peer: BrokerId, kind: PeerKind, packet: &Packet, net: &mut Network) {
    match kind {
        PeerKind::Core => net.router.send_control(SmallVec::from([peer]), packet.to_bytes(), &mut net.cx),
        PeerKind::Parent => _ = net.interest.send_control_to_parent(packet.to_bytes(), &mut net.cx),
        PeerKind::Leaf(link) => {
            let id = net.cx.next_control_id();
            net.interest.leaves.send_to_child(link, id, packet.to_bytes(), &mut net.cx);
        }
    }
}

impl Sessions {
    /// Routes, the uplink or the start phase have changed.
    pub(crate) fn on_network_changed(&mut self) {
        self.peers.is_stale = true;
        self.is_touched = true;
    }

    /// A path across the core has changed, so packets on the old one may be lost.
    pub(crate) fn on_rerouted(&mut self, now: Time) {
        if self.is_active {
            for delay in REROUTE_PROBE_DELAYS {
                self.timers.set(SessionTimer::Rerouted(delay), Some(now + delay));
            }
        }
    }

    /// Whether a name stays at this site, and a peer is outside it.
    pub(super) fn crosses_site_border(&self, name: &str, peer: BrokerId, net: &Network) -> bool {
        stays_at_site(name, &net.cx) && peer != net.cx.identity.id && !self.peers.is_leaf(peer)
    }

    pub(crate) fn on_link_up(&mut self, neighbour: &Neighbour, net: &Network) {
        // A second uplink is refused.
        if neighbour.role == Role::Parent && net.interest.uplink.as_ref().is_some_and(|it| it.parent().is_none()) {
            self.peers.is_parent_replicated = is_replicated(neighbour.start_nonce);
        }
    }

    /// Records whether a core broker, or the leaf on a link, is restricted.
    pub(crate) fn set_restricted(&mut self, peer: BrokerId, kind: PeerKind, is_restricted: bool) {
        let peers = &mut self.peers;
        match (kind, is_restricted) {
            (PeerKind::Leaf(link), true) => _ = peers.restricted_links.insert(link),
            (PeerKind::Leaf(link), false) => _ = peers.restricted_links.remove(&link),
            (_, true) => _ = peers.restricted_cores.insert(peer),
            (_, false) => _ = peers.restricted_cores.remove(&peer),
        }
        if self.is_active && matches!(kind, PeerKind::Leaf(_)) {
            peers.stale_leaves.insert(peer);
            self.is_touched = true;
        } else {
            self.on_network_changed();
        }
    }

    /// Drops the peers that are gone, and opens channels to new ones.
    pub(super) fn refresh_peers(&mut self, lower: &mut Layers) {
        let mut stale = std::mem::take(&mut self.peers.stale_leaves);
        if std::mem::take(&mut self.peers.is_stale) {
            stale = self.peers.all.keys().copied().collect();
        } else if stale.is_empty() {
            return;
        }
        for id in stale {
            let Some(Peer { kind, incarnations, channel, .. }) = self.peers.all.get(&id) else { continue };
            let kind = *kind;
            let epoch = channel.as_ref().map(|channel| channel.epoch);
            let is_restricted = self.peers.is_restricted(id, kind);
            if !is_connected(id, kind, lower.net) {
                self.drop_peer(id, lower);
            } else if let Some(epoch) = epoch.filter(|_| is_restricted) {
                transmit(id, kind, &Packet::Declined(epoch), lower.net);
                self.reset_peer(id, kind, lower);
            } else if *incarnations != incarnations_with(id, lower.net)
                || (epoch.is_none() && !is_restricted && matches!(kind, PeerKind::Leaf(_)))
            {
                self.reset_peer(id, kind, lower);
            }
        }
        let net = &*lower.net;
        let topology = net.router.topology();
        let cores = topology.reachable().map(|id| (id, PeerKind::Core));
        let parent = net.interest.uplink.as_ref().and_then(|uplink| uplink.parent());
        let parent = parent.filter(|_| net.interest.has_path_to_core());
        for (id, kind) in cores.chain(parent.map(|id| (id, PeerKind::Parent))) {
            if id != net.cx.identity.id && !self.peers.all.contains_key(&id) {
                self.peers.add(id, kind, net);
            }
        }
    }

    fn reset_peer(&mut self, id: BrokerId, kind: PeerKind, lower: &mut Layers) {
        self.drop_peer(id, lower);
        self.peers.add(id, kind, lower.net);
    }

    /// Ends everything that went through a peer.
    fn drop_peer(&mut self, id: BrokerId, lower: &mut Layers) {
        // The messages that have arrived count, and must not be taken for those of the next channel.
        while let Some((from, message)) = self.inbox.pop_front() {
            self.on_message(from, message, lower);
        }
        if !self.peers.is_leaf(id) {
            self.absences.on_routes_changed();
        }
        let is_parent = |peer: &Peer| peer.kind == PeerKind::Parent && peer.is_synced;
        if self.peers.is_parent_replicated && self.peers.all.get(&id).is_some_and(is_parent) {
            self.peers.parent_awaited_until = lower.net.cx.now + FAILOVER_TIMEOUT;
        }
        if self.peers.all.get(&id).is_some_and(Peer::is_up) {
            self.drop_routes_through(id, lower);
            self.drop_circuits_through(id, lower);
            // The locks that are granted now must not count an unreachable peer as a silent one.
            if self.peers.all.get(&id).is_some_and(|peer| !is_connected(id, peer.kind, lower.net)) {
                self.peers.remove(id);
            }
            self.stop_asking(id, lower);
        }
        match lower.streams.journal.session_peers().get(&id) {
            Some(role) if self.alarms_from.is_some() => self.await_former_peer(id, *role, lower.net),
            Some(Role::Leaf) => lower.streams.journal.set_session_peer(id, None, &mut lower.net.cx),
            _ => {}
        }
        self.peers.remove(id);
        self.timers.set(SessionTimer::Probe(id), None);
    }

    pub(crate) fn on_packet(&mut self, from: BrokerId, kind: PeerKind, packet: Packet, lower: &mut Layers) {
        if from == lower.net.cx.identity.id || !is_connected(from, kind, lower.net) {
            return;
        }
        let is_restricted = self.peers.is_restricted(from, kind);
        if matches!(kind, PeerKind::Leaf(_)) && !is_restricted {
            self.activate();
        }
        if self.is_active {
            self.is_touched = true;
            self.refresh_peers(lower);
        }
        let (header, data) = match packet {
            Packet::Segment(header, data) => (header, data),
            Packet::Declined(epoch) => return self.on_declined(from, kind, epoch, lower),
        };
        if is_restricted || !self.is_active {
            if self.is_active && !self.peers.all.contains_key(&from) {
                self.peers.add(from, kind, lower.net);
            }
            return transmit(from, kind, &Packet::Declined(header.epoch), lower.net);
        }
        if header.epoch.incarnations[own_end(from, &lower.net.cx)] > lower.net.cx.identity.incarnation {
            return;
        }
        self.peers.last_epoch = self.peers.last_epoch.max(header.epoch.number);
        if self.peers.channel(from).is_none() {
            self.peers.add(from, kind, lower.net);
        }
        let Some(channel) = self.peers.channel(from) else { return };
        let mut was_up = channel.is_up;
        let mut agreement = channel.agree(header.epoch);
        if let Agreement::Restarted(epoch) = agreement {
            self.reset_peer(from, kind, lower);
            let Some(channel) = self.peers.channel(from) else { return };
            *channel = Channel::new(epoch);
            was_up = false;
            agreement = channel.agree(header.epoch);
        }
        if agreement != Agreement::Same {
            return;
        }
        if !was_up {
            if !self.peers.is_leaf(from) {
                self.send_listings(from, lower);
            }
            self.peers.send(from, &SessionMessage::Synced);
        }
        let Some(channel) = self.peers.channel(from) else { return };
        if channel.on_segment(&header, &data) || !was_up {
            self.timers.set(SessionTimer::Probe(from), None);
        }
        while let Some(message) = channel.next_message() {
            match message {
                Some(message) => self.inbox.push_back((from, message)),
                None => lower.net.cx.report_unknown_message(from),
            }
        }
        if channel.is_overfull() {
            self.reset_peer(from, kind, lower);
        }
    }

    fn on_declined(&mut self, from: BrokerId, kind: PeerKind, epoch: Epoch, lower: &mut Layers) {
        if self.peers.channel(from).is_some_and(|channel| channel.epoch == epoch) {
            self.reset_peer(from, kind, lower);
            if let Some(peer) = self.peers.all.get_mut(&from) {
                peer.channel = None;
            }
            self.note_answered(from, kind, lower);
        }
    }

    /// A peer has announced all its sessions.
    pub(super) fn on_synced(&mut self, from: BrokerId, lower: &mut Layers) {
        let Some(peer) = self.peers.all.get_mut(&from) else { return };
        peer.is_synced = true;
        let kind = peer.kind;
        if !peer.is_leaf() {
            self.absences.on_routes_changed();
        }
        self.note_answered(from, kind, lower);
        let role = match kind {
            PeerKind::Core => Role::Core,
            PeerKind::Parent => Role::Parent,
            PeerKind::Leaf(_) => Role::Leaf,
        };
        lower.streams.journal.set_session_peer(from, Some(role), &mut lower.net.cx);
    }

    /// Stops waiting for a former peer. Any parent speaks for all earlier ones.
    fn note_answered(&mut self, peer: BrokerId, kind: PeerKind, lower: &mut Layers) {
        self.former_peers.set(peer, None);
        if kind == PeerKind::Parent {
            self.peers.parent_awaited_until = Time::default();
            let others =
                lower.streams.journal.session_peers().iter().filter(|(id, role)| **id != peer && **role != Role::Leaf);
            for other in others.map(|(id, _)| *id).collect::<Vec<_>>() {
                self.former_peers.set(other, None);
                lower.streams.journal.set_session_peer(other, None, &mut lower.net.cx);
            }
        }
    }

    /// Sends the packets of all channels, and sets their timers.
    pub(super) fn flush(&mut self, net: &mut Network) {
        while let Some(id) = self.peers.unflushed.pop_first() {
            let Some(Peer { kind, channel: Some(channel), .. }) = self.peers.all.get_mut(&id) else { continue };
            while let Some(packet) = channel.next_packet() {
                transmit(id, *kind, &packet, net);
            }
            if channel.is_waiting() {
                let delay = net.retry_delay(id, PROBE_DELAY) * (1 << channel.probes.min(MAX_PROBE_DOUBLINGS));
                self.timers.start(SessionTimer::Probe(id), net.cx.now + delay);
            } else {
                self.timers.set(SessionTimer::Probe(id), None);
            }
            match channel.owes_ack() {
                true => _ = self.timers.start(SessionTimer::Ack(id), net.cx.now + ACK_DELAY),
                false => self.timers.set(SessionTimer::Ack(id), None),
            }
        }
    }
}
