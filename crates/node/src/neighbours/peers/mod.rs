//! The dial schedule for configured peers and uplinks. It does no I/O.

use crate::channels::swarm::LinkLoss;
use crate::config::peers::ConfiguredPeer;
use enroute_client_core::PeerStatus;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::ConnectionId;
use libp2p::{Multiaddr, PeerId};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;
use tokio::time::Instant;

const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);
/// The retry delay for a peer that has enough links and is reachable through other brokers.
const FULL_PEER_RETRY_DELAY: Duration = Duration::from_secs(60);
/// The retry delay for a peer that knows a later incarnation of this broker.
const IDENTITY_CONFLICT_RETRY_DELAY: Duration = Duration::from_secs(60);
/// The retry delays after a refusal on a metered link. Each attempt costs a handshake of several kilobytes.
const INITIAL_REFUSAL_RETRY_DELAY: Duration = Duration::from_secs(60);
const MAX_REFUSAL_RETRY_DELAY: Duration = Duration::from_secs(30 * 60);
/// The retry delays for an address that has led to this broker itself. A load balancer or a shared host name may lead
/// to another broker the next time.
const INITIAL_SELF_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_SELF_RETRY_DELAY: Duration = Duration::from_secs(30);

/// The most addresses of a replicated peer that are remembered.
const MAX_REPLICA_ADDRESSES: usize = 12;

/// The configured peers, and the current links.
#[derive(Default)]
pub(crate) struct Peers {
    /// Whether the entries are a leaf broker's uplinks, in order of preference, of which only one is linked at a time.
    one_is_enough: bool,
    /// The entries by their numbers, which ascend in the order of their addition.
    entries: BTreeMap<usize, Entry>,
    next_entry: usize,
    /// The number of links to each linked peer, whichever side dialled.
    links: BTreeMap<PeerId, usize>,
    /// The entry of each dial in progress.
    dials: HashMap<ConnectionId, usize>,
    /// The addresses that only mDNS has added.
    discovered: BTreeSet<Multiaddr>,
}

/// One address to keep a link to.
struct Entry {
    address: Multiaddr,
    /// Whether it comes from the setting `peers`, so that a reload can remove it.
    is_in_file: bool,
    cost: Option<u32>,
    /// The peer id, from the address or from the last handshake.
    peer: Option<PeerId>,
    state: State,
    /// Whether it has been linked or has failed once.
    tried: bool,
    /// Whether it has been dialled since the last link, or since all uplinks that were due have had their turns.
    has_had_turn: bool,
    /// Whether a dial has become a link.
    reached: bool,
    failures: u32,
    /// The number of refusals on a metered link since the last link.
    refusals: u32,
    /// Whether the last attempt was declined because the peer has enough links and is reachable by another path.
    is_full: bool,
    /// The number of dials in a row that have led to this broker itself.
    self_dials: u32,
    /// The broker that the address has led to, even if it refused the link.
    answered: Option<PeerId>,
    /// That broker and the addresses of its replicas, if it is replicated.
    replicas: Option<(PeerId, Vec<Multiaddr>)>,
    last_error: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    /// To be dialled at this time, unless the peer is linked by then.
    Waiting(Instant),
    /// A dial or a handshake is in progress.
    Busy,
    /// The address ends in this broker's peer id, so it is never dialled.
    OwnPeerId,
}

impl Peers {
    /// Creates an empty list of uplinks for a leaf broker.
    pub(crate) fn uplinks() -> Peers {
        Peers { one_is_enough: true, ..Peers::default() }
    }

    /// Adds an address to dial immediately. For a known address, it cancels the backoff.
    pub(crate) fn add(&mut self, address: Multiaddr, now: Instant) {
        self.discovered.remove(&address);
        if let Some(entry) = self.entries.values_mut().find(|entry| entry.address == address) {
            if let State::Waiting(at) = &mut entry.state {
                *at = now;
            }
            return;
        }
        let peer = peer_id_in(&address);
        let state = State::Waiting(now);
        self.next_entry += 1;
        let entry = Entry {
            address,
            is_in_file: false,
            cost: None,
            peer,
            state,
            tried: false,
            has_had_turn: false,
            reached: false,
            failures: 0,
            refusals: 0,
            is_full: false,
            self_dials: 0,
            answered: None,
            replicas: None,
            last_error: None,
        };
        self.entries.insert(self.next_entry - 1, entry);
    }

    /// Replaces a leaf's uplinks. All are due now, and those that stay remember their brokers.
    pub(crate) fn set_uplinks(&mut self, addresses: Vec<Multiaddr>, now: Instant) {
        let earlier = std::mem::take(&mut self.entries);
        self.dials.clear();
        for address in addresses {
            self.add(address, now);
        }
        for old in earlier.into_values() {
            if let Some(entry) = self.entries.values_mut().find(|entry| entry.address == old.address) {
                entry.peer = old.peer;
                entry.answered = old.answered;
                entry.replicas = old.replicas;
            }
        }
    }

    /// Adds an address that mDNS has found.
    #[cfg(any(feature = "mdns", test))]
    pub(crate) fn add_discovered(&mut self, address: Multiaddr, now: Instant) {
        if self.entries.values().all(|entry| entry.address != address) {
            self.add(address.clone(), now);
            self.discovered.insert(address);
        }
    }

    /// Removes an address whose mDNS record has expired, unless it has also been added in another way.
    #[cfg(any(feature = "mdns", test))]
    pub(crate) fn remove_discovered(&mut self, address: &Multiaddr) {
        if self.discovered.remove(address) {
            self.entries.retain(|_, entry| entry.address != *address);
        }
    }

    /// Replaces the entries of the setting `peers`. Returns the brokers that no entry leads to any more.
    pub(crate) fn configure(&mut self, peers: &[ConfiguredPeer], now: Instant) -> Vec<PeerId> {
        let is_removed = |entry: &Entry| entry.is_in_file && peers.iter().all(|peer| peer.address != entry.address);
        let removed = self.entries.extract_if(.., |_, entry| is_removed(entry));
        let mut removed: Vec<PeerId> = removed.filter_map(|(_, entry)| entry.peer).collect();
        for ConfiguredPeer { address, cost } in peers {
            self.add(address.clone(), now);
            for entry in self.entries.values_mut().filter(|entry| entry.address == *address) {
                entry.is_in_file = true;
                entry.cost = *cost;
            }
        }
        removed.retain(|peer| self.entries.values().all(|entry| entry.peer != Some(*peer)));
        removed
    }

    /// The fixed cost of each peer whose id is known.
    pub(crate) fn fixed_costs(&self) -> impl Iterator<Item = (PeerId, u32)> {
        self.entries.values().filter_map(|entry| entry.answered.or(entry.peer).zip(entry.cost))
    }

    /// Ends the long wait for some of the peers that have declined a link because they had enough.
    pub(crate) fn retry_full(&mut self, is_needed: impl Fn(&PeerId) -> bool, now: Instant) {
        for entry in self.entries.values_mut().filter(|it| it.is_full && it.answered.as_ref().is_some_and(&is_needed)) {
            if let State::Waiting(at) = &mut entry.state {
                *at = now;
            }
        }
    }

    /// Returns the entries to dial now, and marks them as busy. Report each dial with [`Peers::dialling`] or
    /// [`Peers::failed`].
    pub(crate) fn take_due(&mut self, now: Instant) -> Vec<(usize, Multiaddr)> {
        if self.has_enough() {
            return Vec::new();
        }
        let is_due = |entry: &Entry| {
            !entry.peer.is_some_and(|peer| self.links.contains_key(&peer))
                && matches!(entry.state, State::Waiting(at) if at <= now)
        };
        // A silent uplink takes longer to fail than the others wait, so without turns the first two could starve a third.
        let turns = Vec::from_iter(self.entries.values().filter(|entry| is_due(entry)).map(|entry| entry.has_had_turn));
        if self.one_is_enough && !turns.is_empty() && !turns.contains(&false) {
            self.entries.values_mut().for_each(|entry| entry.has_had_turn = false);
        }
        let mut due = Vec::from_iter(self.entries.iter_mut().filter(|(_, entry)| is_due(entry)));
        if self.one_is_enough {
            due.retain(|(_, entry)| !entry.has_had_turn);
            due.truncate(1);
        }
        let take = |(index, entry): (&usize, &mut Entry)| {
            entry.state = State::Busy;
            entry.has_had_turn = true;
            (*index, entry.address.clone())
        };
        due.into_iter().map(take).collect()
    }

    /// Like [`Peers::take_due`], for an uplink that may lead to another broker than the linked `hub`. They take turns.
    pub(crate) fn take_alternative(&mut self, hub: PeerId, turn: usize) -> Option<(usize, Multiaddr)> {
        let is_other = |(index, entry): &(&usize, &Entry)| {
            matches!(entry.state, State::Waiting(_))
                && (entry.peer != Some(hub) || self.answered_for_name(**index).is_some())
        };
        let others = Vec::from_iter(self.entries.iter().filter(is_other).map(|(index, _)| *index));
        let index = others[turn.checked_rem(others.len())?];
        let entry = self.entries.get_mut(&index)?;
        entry.state = State::Busy;
        Some((index, entry.address.clone()))
    }

    /// Whether a leaf broker has its uplink, or is dialling one.
    fn has_enough(&self) -> bool {
        self.one_is_enough && (!self.links.is_empty() || self.entries.values().any(|entry| entry.state == State::Busy))
    }

    /// The time of the next dial.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        if self.has_enough() {
            return None;
        }
        let waiting = self.entries.values().filter(|e| !e.peer.is_some_and(|peer| self.links.contains_key(&peer)));
        waiting.filter_map(|e| if let State::Waiting(at) = e.state { Some(at) } else { None }).min()
    }

    /// Records the connection of a dial.
    pub(crate) fn dialling(&mut self, entry: usize, connection: ConnectionId) {
        self.dials.insert(connection, entry);
    }

    /// Records the broker that a dial has led to.
    pub(crate) fn connected(&mut self, entry: usize, peer: PeerId) {
        if let Some(entry) = self.entries.get_mut(&entry) {
            entry.answered = Some(peer);
        }
    }

    /// The broker that the last dial of an uplink has led to, if its address is a host name that may have others.
    pub(crate) fn answered_for_name(&self, entry: usize) -> Option<PeerId> {
        let Entry { address, answered, .. } = self.entries.get(&entry)?;
        let is_name = matches!(address.iter().next(), Some(Protocol::Dns(_) | Protocol::Dns4(_) | Protocol::Dns6(_)));
        answered.filter(|_| self.one_is_enough && is_name && peer_id_in(address).is_none())
    }

    /// Records the addresses of a broker's replicas, or none, in each entry that leads to that broker.
    pub(crate) fn set_replicas(&mut self, peer: PeerId, mut addresses: Vec<Multiaddr>) {
        addresses.truncate(MAX_REPLICA_ADDRESSES);
        for entry in self.entries.values_mut().filter(|entry| entry.answered.or(entry.peer) == Some(peer)) {
            entry.replicas = (!addresses.is_empty()).then(|| (peer, addresses.clone()));
        }
    }

    /// The replicated broker behind an entry, and the addresses to dial together, because any one may be silent. An
    /// entry that has never answered belongs to the broker that lists its address.
    pub(crate) fn replicas_of(&self, entry: usize) -> Option<(PeerId, Vec<Multiaddr>)> {
        let entry = self.entries.get(&entry)?;
        let is_listed = |(peer, addresses): &&(PeerId, Vec<Multiaddr>)| {
            let own = entry.address.clone().with_p2p(*peer);
            addresses.iter().any(|address| address.clone().with_p2p(*peer) == own)
        };
        let mut others = self.entries.values().filter_map(|other| other.replicas.as_ref());
        let (peer, addresses) = entry.replicas.as_ref().or_else(|| others.find(is_listed))?;
        Some((*peer, [entry.address.clone()].into_iter().chain(addresses.iter().cloned()).collect()))
    }

    /// Ends a dial, and returns its entry.
    pub(crate) fn dialled(&mut self, connection: ConnectionId) -> Option<usize> {
        self.dials.remove(&connection)
    }

    /// Records a failed dial or handshake. Only the first failure of a series is logged. `jitter` is from 0 to 1.
    pub(crate) fn failed(&mut self, entry: usize, error: String, now: Instant, jitter: f64) {
        let Some(entry) = self.entries.get_mut(&entry) else { return };
        if entry.failures == 0 {
            tracing::warn!(address = %entry.address, error, "cannot reach a peer; the broker keeps trying");
        }
        entry.tried = true;
        entry.is_full = false;
        entry.self_dials = 0;
        entry.last_error = Some(error);
        entry.state = State::Waiting(now + backoff(INITIAL_RETRY_DELAY, MAX_RETRY_DELAY, entry.failures, jitter));
        entry.failures = entry.failures.saturating_add(1);
    }

    /// Records a refusal that lasts until an operator acts, where frequent attempts would use up a data plan.
    pub(crate) fn refused_on_metered_link(&mut self, entry: usize, error: String, now: Instant, jitter: f64) {
        self.failed(entry, error, now, jitter);
        let Some(entry) = self.entries.get_mut(&entry) else { return };
        let delay = backoff(INITIAL_REFUSAL_RETRY_DELAY, MAX_REFUSAL_RETRY_DELAY, entry.refusals, jitter);
        tracing::info!(address = %entry.address, seconds = delay.as_secs(), "the link is metered, so the next attempt waits");
        entry.state = State::Waiting(now + delay);
        entry.refusals = entry.refusals.saturating_add(1);
    }

    /// Whether an entry has the long delay that follows a refusal on a metered link, and no link makes it unnecessary.
    pub(crate) fn waits_after_refusal(&self) -> bool {
        !self.has_enough() && self.entries.values().any(|entry| entry.refusals > 0)
    }

    /// Counts a suspend towards those delays. A site that is rarely awake would otherwise wait for days.
    pub(crate) fn note_suspend(&mut self, length: Duration, now: Instant) {
        for entry in self.entries.values_mut().filter(|entry| entry.refusals > 0) {
            if let State::Waiting(at) = &mut entry.state {
                *at = now + at.saturating_duration_since(now).saturating_sub(length);
            }
        }
    }

    /// Records that a dial has brought a later invitation. Earlier refusals say nothing about that one.
    pub(crate) fn renewed(&mut self, dialled: usize, now: Instant) {
        for (&index, entry) in &mut self.entries {
            entry.has_had_turn = false;
            if std::mem::take(&mut entry.refusals) > 0 || index == dialled {
                entry.state = State::Waiting(now);
            }
        }
    }

    /// Records that a peer has enough links and is reachable through other brokers, so the retry can wait.
    pub(crate) fn full(&mut self, entry: usize, error: String, now: Instant, jitter: f64) {
        let Some(entry) = self.entries.get_mut(&entry) else { return };
        tracing::info!(address = %entry.address, error, "peer is at its link limit and is reachable through other brokers");
        entry.tried = true;
        entry.is_full = true;
        entry.self_dials = 0;
        entry.last_error = Some(error);
        entry.state = State::Waiting(now + backoff(FULL_PEER_RETRY_DELAY, FULL_PEER_RETRY_DELAY, 0, jitter));
    }

    /// Maps each linked peer to whether it is configured.
    pub(crate) fn linked(&self) -> BTreeMap<PeerId, bool> {
        let named = |peer: PeerId| self.entries.values().any(|entry| entry.peer == Some(peer));
        self.links.keys().map(|&peer| (peer, named(peer))).collect()
    }

    /// Records that a dial has led to this broker, whose peer id is `own`.
    pub(crate) fn reached_self(&mut self, entry: usize, own: PeerId, now: Instant, jitter: f64) {
        let Some(entry) = self.entries.get_mut(&entry) else { return };
        if entry.self_dials == 0 {
            tracing::info!(address = %entry.address, "peer address leads to this broker itself");
        }
        entry.tried = true;
        entry.is_full = false;
        entry.last_error = None;
        entry.state = if peer_id_in(&entry.address) == Some(own) {
            State::OwnPeerId
        } else {
            State::Waiting(now + backoff(INITIAL_SELF_RETRY_DELAY, MAX_SELF_RETRY_DELAY, entry.self_dials, jitter))
        };
        entry.self_dials = entry.self_dials.saturating_add(1);
    }

    /// Records that a dial has become a link. Call [`Peers::link_up`] as well.
    pub(crate) fn reached(&mut self, entry: usize, peer: PeerId, now: Instant) {
        let Some(entry) = self.entries.get_mut(&entry) else { return };
        entry.peer = Some(peer);
        entry.tried = true;
        entry.reached = true;
        entry.refusals = 0;
        entry.self_dials = 0;
        entry.last_error = None;
        entry.state = State::Waiting(now);
    }

    /// Records a new link, whichever side dialled.
    pub(crate) fn link_up(&mut self, peer: PeerId) {
        *self.links.entry(peer).or_default() += 1;
        self.entries.values_mut().for_each(|entry| entry.has_had_turn = false);
        for entry in self.entries.values_mut().filter(|entry| entry.peer == Some(peer)) {
            entry.tried = true;
            entry.last_error = None;
        }
    }

    /// Records the end of a link, and schedules a dial with a backoff that grows while links keep ending early. Returns
    /// whether this was the last link to the peer.
    pub(crate) fn link_down(&mut self, peer: PeerId, loss: LinkLoss, reason: &str, now: Instant, jitter: f64) -> bool {
        if let Some(count) = self.links.get_mut(&peer)
            && *count > 1
        {
            *count -= 1;
            return false;
        }
        self.links.remove(&peer);
        self.retry_full(|_| true, now);
        for entry in self.entries.values_mut().filter(|entry| entry.peer == Some(peer)) {
            entry.is_full = false;
            entry.last_error = Some(reason.to_owned());
            let (failures, wait) = match loss {
                LinkLoss::Stable | LinkLoss::Silent => (0, backoff(INITIAL_RETRY_DELAY, MAX_RETRY_DELAY, 0, jitter)),
                // Any wait would move the leaf to its next uplink.
                LinkLoss::Renewed => (0, Duration::ZERO),
                LinkLoss::Brief => (
                    entry.failures.saturating_add(1),
                    backoff(INITIAL_RETRY_DELAY, MAX_RETRY_DELAY, entry.failures, jitter),
                ),
                LinkLoss::IdentityConflict => {
                    (entry.failures, backoff(IDENTITY_CONFLICT_RETRY_DELAY, IDENTITY_CONFLICT_RETRY_DELAY, 0, jitter))
                }
            };
            entry.failures = failures;
            if let State::Waiting(at) = &mut entry.state {
                *at = now + wait;
            }
        }
        true
    }

    /// Whether there is a link to a peer.
    pub(crate) fn is_linked(&self, peer: PeerId) -> bool {
        self.links.contains_key(&peer)
    }

    /// Whether every entry has been linked or has failed once. For a leaf broker, one linked uplink is enough.
    pub(crate) fn all_tried(&self) -> bool {
        let enough = self.one_is_enough && self.entries.values().any(|entry| entry.reached);
        enough || self.entries.values().all(|entry| entry.tried)
    }

    /// The addresses of the peers that have declined a link because they have enough.
    pub(crate) fn full_addresses(&self) -> Vec<String> {
        self.entries.values().filter(|entry| entry.is_full).map(|entry| entry.address.to_string()).collect()
    }

    /// The status of all entries, in the order in which they were added.
    pub(crate) fn status(&self) -> Vec<PeerStatus> {
        let status = |entry: &Entry| PeerStatus {
            address: entry.address.to_string(),
            peer_id: entry.peer.map(|peer| peer.to_string()),
            linked: entry.peer.is_some_and(|peer| self.is_linked(peer)),
            oneself: entry.self_dials > 0,
            last_error: entry.last_error.clone(),
        };
        self.entries.values().map(status).collect()
    }
}

/// The peer id at the end of an address.
pub(crate) fn peer_id_in(address: &Multiaddr) -> Option<PeerId> {
    match address.iter().last() {
        Some(Protocol::P2p(peer)) => Some(peer),
        _ => None,
    }
}

/// Exponential backoff from `first` to `last`. Half of the delay is jitter, so that many brokers do not retry together.
pub(crate) fn backoff(first: Duration, last: Duration, failures: u32, jitter: f64) -> Duration {
    let full = first.saturating_mul(1 << failures.min(16)).min(last);
    full.mul_f64(0.5 + 0.5 * jitter.clamp(0.0, 1.0))
}

#[cfg(test)]
mod tests;
