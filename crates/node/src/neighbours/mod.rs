//! Chooses a broker's neighbours. [`peers`] redials the configured ones, and [`NeighbourSelector`] adds and removes
//! links between core brokers.
//!
//! A task periodically takes a snapshot of the core's topology and passes it to the swarm task, which knows the dials
//! and connections. There the selector combines both into a [`View`] and applies the [rules](enroute_broker::mesh). The swarm
//! task executes the resulting actions.

pub(crate) mod address_book;
pub(crate) mod hub_choice;
pub(crate) mod peers;
pub(crate) mod refuge;
pub(crate) mod rejoin;
mod undialable;

use crate::channels::event_loop::{ControlInput, CoreHandle};
use crate::channels::swarm::{DialWarning, LinkLoss, SwarmCommand};
use crate::local::LocalBroker;
use crate::neighbours::peers::backoff;
use crate::storage::file_writer::FileWriter;
use address_book::{AddressBook, AddressScope, usable_addresses};
use enroute_broker::cost_of;
use enroute_broker::mesh::{Action, Demands, LinkLimits, Member, Purpose, Reason, SwapDecision, View};
use enroute_broker::mesh::{decide, decide_swap, reason_after};
use enroute_client_core::{LinkReason, MemberStatus};
use enroute_types::{BrokerId, LinkState};
use libp2p::swarm::ConnectionId;
use libp2p::{Multiaddr, PeerId};
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use undialable::Undialable;

/// The mean interval between decisions.
const DECISION_INTERVAL: Duration = Duration::from_millis(500);
/// The mean interval between measurements of the round-trip time to a member.
const MEASURE_INTERVAL: Duration = Duration::from_secs(60);
const MEASURE_TIMEOUT: Duration = Duration::from_secs(40);
/// The delay after the first failed dial. It doubles with each failure.
const INITIAL_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The longest delay, which also applies when a member has no room for a link.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
/// The most failed dials to one host within [`MAX_RETRY_DELAY`]. Without it, invented members could make brokers flood
/// a host with dials.
const MAX_FAILED_DIALS_PER_HOST: usize = 32;
/// A member leaves the address book after it has been unreachable for this long.
const FORGET_AFTER: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// The state that a broker keeps between two decisions.
pub(crate) struct NeighbourSelector {
    me: BrokerId,
    limits: LinkLimits,
    random: StdRng,
    /// The other brokers in the last snapshot, and those in the address book.
    others: BTreeMap<BrokerId, RemoteBroker>,
    /// This broker in that snapshot.
    own: Member,
    remembered: AddressBook,
    /// The time since which each member of the address book has been unreachable while this broker had links.
    absent_since: BTreeMap<PeerId, Instant>,
    /// Brokers from an earlier run's address book that have not been dialled yet.
    untried: BTreeSet<BrokerId>,
    retries: BTreeMap<BrokerId, Retry>,
    dials: BTreeMap<BrokerId, Dial>,
    /// The links that this broker has chosen, or that their diallers have demanded.
    reasons: BTreeMap<BrokerId, Reason>,
    demands: Demands,
    /// Links that are being closed.
    dropped: BTreeSet<BrokerId>,
    swap: Option<(BrokerId, BrokerId)>,
    uncounted_links: usize,
    measure_at: Instant,
    /// Whether to keep looking for nearer neighbours. Each measurement costs a handshake of several kilobytes.
    measures: bool,
    /// The narrowest scope of this broker's addresses. An address of a narrower scope would lead to the wrong machine.
    scope: AddressScope,
    /// The recent failed dials, by time and host.
    failed_hosts: VecDeque<(Instant, Multiaddr)>,
    undialable: Undialable,
}

struct RemoteBroker {
    peer: PeerId,
    addresses: Vec<Multiaddr>,
    /// Its link state is the source of the other fields, unless it is only in the address book.
    member: Member,
}

/// The backoff after a failed dial.
struct Retry {
    at: Instant,
    failures: u32,
    /// Whether the member has answered that it has no room.
    is_full: bool,
    error: String,
    /// The member's addresses at which another broker has answered. That one would win each race of the addresses.
    misleading: Vec<Multiaddr>,
}

/// A dial in progress.
struct Dial {
    purpose: Purpose,
    since: Instant,
    connection: Option<ConnectionId>,
    /// Whether the dial waits for a round-trip time on its connection.
    measuring: bool,
}

impl NeighbourSelector {
    /// Creates the selector with the address book from the data directory.
    pub(crate) fn open(
        local: &LocalBroker,
        mut remembered: AddressBook,
        limits: LinkLimits,
        now: Instant,
    ) -> NeighbourSelector {
        remembered.retain(|peer| *peer != local.peer);
        let measures = !local.config.has_long_keep_alive();
        NeighbourSelector { measures, ..NeighbourSelector::new(local.broker, limits, remembered, now, rand::random()) }
    }

    fn new(me: BrokerId, limits: LinkLimits, remembered: AddressBook, now: Instant, seed: u64) -> NeighbourSelector {
        let untried = remembered.iter().map(|(peer, _)| id_of(peer)).collect();
        let mut mesh = NeighbourSelector {
            me,
            limits,
            random: StdRng::seed_from_u64(seed),
            others: BTreeMap::new(),
            own: Member::default(),
            remembered,
            absent_since: BTreeMap::new(),
            untried,
            retries: BTreeMap::new(),
            dials: BTreeMap::new(),
            reasons: BTreeMap::new(),
            demands: Demands::default(),
            dropped: BTreeSet::new(),
            swap: None,
            uncounted_links: 0,
            measure_at: now,
            measures: true,
            scope: AddressScope::Machine,
            failed_hosts: VecDeque::new(),
            undialable: Undialable::default(),
        };
        // New links may list inflated costs for a minute, and any member would then seem nearer.
        mesh.measure_later(now + MEASURE_INTERVAL);
        mesh
    }

    /// Applies a snapshot of the topology. Returns the new text of the address book if that has changed.
    pub(crate) fn update_topology(&mut self, mut known: BTreeMap<BrokerId, Member>, now: Instant) -> Option<String> {
        let mut before = std::mem::take(&mut self.others);
        self.own = known.remove(&self.me).unwrap_or_default();
        let own = self.own.record.iter().flat_map(|it| &it.addresses).filter_map(|address| address.parse().ok());
        self.scope = own.map(|address| AddressScope::of(&address)).min().unwrap_or(AddressScope::Machine);
        for (id, member) in known {
            let Some(record) = &member.record else { continue };
            let is_read = |other: &RemoteBroker| other.member.record.as_ref().is_some_and(|it| Arc::ptr_eq(it, record));
            if let Some(other) = before.remove(&id).filter(is_read).or_else(|| RemoteBroker::read(record)) {
                self.others.insert(id, RemoteBroker { member, ..other });
            }
        }
        let has_forgotten = self.forget_absent(now);
        let text = (self.remember() || has_forgotten).then(|| self.remembered.to_text());
        for (peer, addresses) in self.remembered.iter() {
            let other = self.others.entry(id_of(peer)).or_insert_with(|| RemoteBroker::remembered(*peer));
            if other.addresses.is_empty() {
                other.addresses = addresses.to_vec();
            }
        }
        let others = &self.others;
        self.retries.retain(|id, retry| others.contains_key(id) && now < retry.at + 2 * MAX_RETRY_DELAY);
        self.demands.update(|id| others.get(id).map(|it| &it.member));
        self.dials.retain(|_, dial| !dial.measuring || now < dial.since + MEASURE_TIMEOUT);
        text
    }

    /// Updates the address book with the current neighbours and the addresses of earlier ones. Other members are not
    /// stored, because they may be invented. Returns whether it has changed.
    fn remember(&mut self) -> bool {
        let is_known =
            |id: &BrokerId, other: &RemoteBroker| self.is_listed(*id) || self.remembered.contains(&other.peer);
        let within = self
            .others
            .iter()
            .filter(|(id, other)| other.member.reachable && !other.addresses.is_empty() && is_known(id, other));
        let mut within: Vec<(&BrokerId, &RemoteBroker)> = within.collect();
        within.sort_by_key(|(id, _)| !self.is_listed(**id));
        let within = within.into_iter().map(|(_, other)| (other.peer, other.addresses.clone())).collect();
        self.remembered.update(within)
    }

    /// Removes members that have been unreachable for [`FORGET_AFTER`] from the address book, and returns whether there
    /// were any. A broker without links forgets nobody, because the outage may be its own.
    fn forget_absent(&mut self, now: Instant) -> bool {
        let absent = self.remembered.iter().filter(|(peer, _)| !self.own.links().is_empty() && !self.reaches(peer));
        let since = |peer: &PeerId| self.absent_since.get(peer).copied().unwrap_or(now);
        self.absent_since = absent.map(|(peer, _)| (*peer, since(peer))).collect();
        let expired = self.absent_since.extract_if(.., |_, since| now >= *since + FORGET_AFTER);
        let expired: Vec<PeerId> = expired.map(|(peer, _)| peer).collect();
        for peer in &expired {
            tracing::info!(%peer, "forgetting a broker that has been unreachable for a week");
            self.untried.remove(&id_of(peer));
        }
        self.remembered.retain(|peer| !expired.contains(peer));
        !expired.is_empty()
    }

    /// Applies the rules. `linked` maps each neighbour to whether it is a configured peer.
    pub(crate) fn decide(&mut self, linked: &BTreeMap<PeerId, bool>, now: Instant) -> Vec<Action> {
        let measure = self.measures && self.measure_at <= now;
        if measure {
            self.measure_later(now);
        }
        let view = self.view(linked, measure, now);
        self.review_undialable(&view, now);
        // A swap is decided once, when the new link is synchronized.
        self.swap = self.swap.filter(|(new, old)| {
            let comes = view.dials.contains_key(new) || view.links.contains_key(new) && view.cost(*new).is_none();
            comes && view.links.contains_key(old)
        });
        let actions = decide(&view, &mut || self.random.next_u64());
        self.uncounted_links = view.links.len() - view.counted_links();
        for action in &actions {
            if let Action::Drop(neighbour) = action {
                self.dropped.insert(*neighbour);
                self.demands.on_closed(*neighbour, view.members.get(neighbour));
            }
        }
        actions
    }

    /// Keeps the failed dials that hold this broker below its minimum of links: those to reachable members of its region.
    fn review_undialable(&mut self, view: &View, now: Instant) {
        let region_of = |id: &BrokerId| view.members.get(id).and_then(|member| member.placement.region.as_deref());
        let region = region_of(&self.me);
        let is_apart = |id: &BrokerId| region.zip(region_of(id)).is_some_and(|(own, other)| own != other);
        let is_short = view.links.keys().filter(|id| !is_apart(id)).count() < self.limits.min;
        let is_wanted = |id: &BrokerId, other: &RemoteBroker| {
            let is_near = region.is_none() || region_of(id) == region;
            is_short && is_near && other.member.reachable && !view.links.contains_key(id)
        };
        // The rules never dial these.
        for (id, _) in self.others.iter().filter(|(id, other)| other.addresses.is_empty() && is_wanted(id, other)) {
            self.undialable.add(*id, &[], "it announces no address", now);
        }
        let others = &self.others;
        self.undialable
            .retain(|id, dialled| others.get(&id).is_some_and(|it| is_wanted(&id, it) && it.addresses == dialled));
    }

    /// The warning for the status, if members cannot be dialled.
    pub(crate) fn dial_warning(&self, now: Instant) -> Option<DialWarning> {
        self.undialable.warning(now)
    }

    /// The same, unless it has been logged.
    pub(crate) fn take_unlogged_warning(&mut self, now: Instant) -> Option<DialWarning> {
        self.undialable.take_unlogged(now)
    }

    fn measure_later(&mut self, now: Instant) {
        self.measure_at = now + MEASURE_INTERVAL.mul_f64(self.random.random_range(0.5..1.5));
    }

    fn view(&self, linked: &BTreeMap<PeerId, bool>, measure: bool, now: Instant) -> View {
        let member = |(&id, other): (&BrokerId, &RemoteBroker)| {
            let retry = self.retries.get(&id);
            let waits = retry.is_some_and(|retry| now < retry.at) || self.dropped.contains(&id);
            let dialable = !other.addresses.is_empty() && !waits;
            let failures = retry.filter(|it| !it.is_full).map_or(0, |it| it.failures);
            (id, Member { dialable, failures, ..other.member.clone() })
        };
        let links = linked.iter().map(|(peer, configured)| (id_of(peer), self.reason(id_of(peer), *configured)));
        View {
            me: self.me,
            limits: self.limits,
            members: self.others.iter().map(member).chain([(self.me, self.own.clone())]).collect(),
            links: links.filter(|(id, _)| !self.dropped.contains(id)).collect(),
            dials: self.dials.iter().map(|(id, dial)| (*id, dial.purpose)).collect(),
            swap: self.swap,
            measure,
        }
    }

    fn reason(&self, neighbour: BrokerId, configured: bool) -> Reason {
        if configured { Reason::Configured } else { self.reasons.get(&neighbour).copied().unwrap_or(Reason::Accepted) }
    }

    /// Whether this broker lists a link to another one.
    fn is_listed(&self, id: BrokerId) -> bool {
        self.own.record.as_ref().is_some_and(|own| own.link_to(id).is_some())
    }

    /// The number of links that did not count against the maximum at the last decision.
    pub(crate) fn uncounted_links(&self) -> usize {
        self.uncounted_links
    }

    /// Whether a peer that is being dialled may refuse the link if it is full.
    pub(crate) fn is_spare(&self, peer: &PeerId, linked: &BTreeMap<PeerId, bool>, now: Instant) -> bool {
        let is_bridge = self.dials.get(&id_of(peer)).is_some_and(|dial| dial.purpose == Purpose::Bridge);
        !is_bridge && self.view(linked, false, now).is_spare(id_of(peer))
    }

    /// Starts a dial, and returns the member's peer id and addresses. `None` if no address is worth trying.
    pub(crate) fn dial(&mut self, to: BrokerId, purpose: Purpose, now: Instant) -> Option<(PeerId, Vec<Multiaddr>)> {
        self.untried.remove(&to);
        while self.failed_hosts.pop_front_if(|(at, _)| now >= *at + MAX_RETRY_DELAY).is_some() {}
        let other = self.others.get(&to)?;
        let is_worth_it = |address: &&Multiaddr| {
            let failed_hosts = self.failed_hosts.iter().filter(|(_, host)| *host == host_of(address)).count();
            AddressScope::of(address) >= self.scope && failed_hosts < MAX_FAILED_DIALS_PER_HOST
        };
        let peer = other.peer;
        let mut addresses = other.addresses.iter().filter(is_worth_it).cloned().collect::<Vec<_>>();
        if let Some(Retry { misleading, .. }) = self.retries.get_mut(&to) {
            if addresses.iter().all(|address| misleading.contains(address)) {
                misleading.clear();
            }
            addresses.retain(|address| !misleading.contains(address));
        }
        if addresses.is_empty() {
            let error = "the broker announces no address that is reachable from here";
            self.undialable.add(to, &other.addresses, error, now);
            self.failed(to, error.into(), true, now);
            self.retries.entry(to).and_modify(|retry| retry.is_full = false);
            return None;
        }
        let measuring = purpose == Purpose::Measure;
        self.dials.insert(to, Dial { purpose, since: now, connection: None, measuring });
        Some((peer, addresses))
    }

    /// Records the connection of a dial.
    pub(crate) fn dialling(&mut self, to: BrokerId, connection: ConnectionId) {
        if let Some(dial) = self.dials.get_mut(&to) {
            dial.connection = Some(connection);
        }
    }

    /// Records that a dial has connected to its member.
    pub(crate) fn connected(&mut self, connection: ConnectionId) {
        if let Some((id, _)) = self.dialled(connection) {
            self.undialable.remove(id);
        }
    }

    /// Records that a dial has not connected to its member. Another broker may have answered at the address `misleading`.
    pub(crate) fn not_connected(&mut self, id: BrokerId, error: String, misleading: Option<&Multiaddr>, now: Instant) {
        let addresses = self.others.get(&id).map_or(&[][..], |other| &other.addresses);
        self.undialable.add(id, addresses, &error, now);
        // The address of the error ends in the peer id.
        let misleading = addresses.iter().find(|it| misleading.is_some_and(|dialled| dialled.starts_with(it))).cloned();
        self.failed(id, error, false, now);
        self.retries.entry(id).and_modify(|retry| match misleading {
            Some(address) => retry.misleading.push(address),
            // The other addresses are no better, and the member may have taken over one of these.
            None => retry.misleading.clear(),
        });
    }

    /// The member that a connection was dialled for, and whether a measurement must precede the handshake.
    pub(crate) fn dialled(&self, connection: ConnectionId) -> Option<(BrokerId, bool)> {
        let (id, dial) = self.dials.iter().find(|(_, dial)| dial.connection == Some(connection))?;
        Some((*id, dial.measuring))
    }

    /// Handles a measured round-trip time, and returns whether to open a link.
    pub(crate) fn measured(
        &mut self,
        id: BrokerId,
        took: Duration,
        linked: &BTreeMap<PeerId, bool>,
        now: Instant,
    ) -> bool {
        let view = self.view(linked, false, now);
        let far = match decide_swap(&view, id, cost_of(took)) {
            SwapDecision::Ignore => {
                self.dials.remove(&id);
                return false;
            }
            SwapDecision::KeepAsFar => true,
            SwapDecision::Replace(old) => {
                self.swap = Some((id, old));
                false
            }
        };
        if let Some(dial) = self.dials.get_mut(&id) {
            dial.purpose = Purpose::Grow { far };
            dial.measuring = false;
        }
        true
    }

    /// Records that a dial has become a link.
    pub(crate) fn reached(&mut self, id: BrokerId, linked: &BTreeMap<PeerId, bool>, now: Instant) {
        if let Some(dial) = self.dials.remove(&id) {
            self.reasons.insert(id, reason_after(dial.purpose, &self.view(linked, false, now)));
        }
    }

    /// Makes the link to a peer that a reload has removed a chosen one, which the rules may close.
    pub(crate) fn adopt(&mut self, peer: &PeerId) {
        self.reasons.insert(id_of(peer), Reason::Chosen { far: false });
    }

    /// Ends a dial to a member that is already linked.
    pub(crate) fn not_needed(&mut self, id: BrokerId) {
        self.dials.remove(&id);
    }

    /// Records a new link, whichever side dialled.
    pub(crate) fn link_up(&mut self, peer: &PeerId, is_demanded: bool) {
        let id = id_of(peer);
        self.untried.remove(&id);
        if self.demands.on_link_up(id, self.others.get(&id).map(|it| &it.member), is_demanded) {
            self.reasons.insert(id, Reason::Demanded);
        }
    }

    /// Records the end of the last link to a peer. A link that ended early counts as a failed dial.
    pub(crate) fn link_down(&mut self, peer: &PeerId, loss: LinkLoss, reason: String, now: Instant) {
        let id = id_of(peer);
        self.reasons.remove(&id);
        if self.dropped.remove(&id) || matches!(loss, LinkLoss::Stable | LinkLoss::Silent) {
            self.retries.remove(&id);
        } else {
            self.failed(id, reason, loss == LinkLoss::IdentityConflict, now);
        }
    }

    /// Records a failed dial. If the member had no room, the retry has the longest delay.
    pub(crate) fn failed(&mut self, id: BrokerId, error: String, full: bool, now: Instant) {
        self.dials.remove(&id);
        if let Some(other) = self.others.get(&id).filter(|_| !full) {
            self.failed_hosts.extend(other.addresses.iter().map(|address| (now, host_of(address))));
        }
        let earlier = self.retries.remove(&id);
        let failures = earlier.as_ref().map_or(0, |retry| retry.failures);
        let first = if full { MAX_RETRY_DELAY } else { INITIAL_RETRY_DELAY };
        let at = now + backoff(first, MAX_RETRY_DELAY, failures, self.random.random());
        let misleading = earlier.map(|retry| retry.misleading).unwrap_or_default();
        self.retries.insert(id, Retry { at, failures: failures.saturating_add(1), is_full: full, error, misleading });
    }

    /// Whether the last snapshot has a path to a peer.
    pub(crate) fn reaches(&self, peer: &PeerId) -> bool {
        self.others.get(&id_of(peer)).is_some_and(|other| other.member.reachable)
    }

    /// Whether every member that was remembered at the start has been tried.
    pub(crate) fn all_tried(&self) -> bool {
        self.untried.is_empty() && !self.dials.values().any(|dial| dial.purpose == Purpose::Heal)
    }

    /// The origin of the link to a peer, for the status.
    pub(crate) fn link_reason(&self, peer: &PeerId, configured: bool) -> LinkReason {
        match self.reason(id_of(peer), configured) {
            Reason::Configured => LinkReason::Configured,
            Reason::Chosen { far: true } => LinkReason::ChosenFar,
            Reason::Chosen { far: false } => LinkReason::Chosen,
            Reason::Accepted | Reason::Demanded => LinkReason::Accepted,
        }
    }

    /// The members that are remembered across restarts.
    pub(crate) fn status(&self) -> Vec<MemberStatus> {
        let is_linked = |peer: &PeerId| self.is_listed(id_of(peer));
        let status = |(peer, addresses): (&PeerId, &[Multiaddr])| MemberStatus {
            peer_id: peer.to_string(),
            addresses: addresses.iter().map(ToString::to_string).collect(),
            reachable: self.reaches(peer),
            last_error: self.retries.get(&id_of(peer)).filter(|_| !is_linked(peer)).map(|retry| retry.error.clone()),
        };
        self.remembered.iter().map(status).collect()
    }
}

impl RemoteBroker {
    /// Returns `None` if the record's peer id is invalid.
    fn read(record: &LinkState) -> Option<RemoteBroker> {
        let peer = record.peer_id.parse::<PeerId>().ok()?;
        Some(RemoteBroker { addresses: usable_addresses(&record.addresses, peer), ..RemoteBroker::remembered(peer) })
    }

    fn remembered(peer: PeerId) -> RemoteBroker {
        RemoteBroker { peer, addresses: Vec::new(), member: Member::default() }
    }
}

/// An address without its port.
fn host_of(address: &Multiaddr) -> Multiaddr {
    address.iter().take(1).collect()
}

pub(crate) fn id_of(peer: &PeerId) -> BrokerId {
    BrokerId::of_peer(&peer.to_string())
}

/// The range in which the broker keeps its number of links. `None` if it does not choose neighbours itself.
pub(crate) fn link_limits(local: &LocalBroker) -> Option<LinkLimits> {
    let chooses = local.config.mesh && !local.is_leaf();
    chooses.then_some(LinkLimits { min: local.config.min_links, max: local.config.max_links })
}

/// Triggers periodic decisions in the swarm task, and stores the address book, until the node stops.
pub(crate) async fn watch(
    core: CoreHandle,
    swarm: mpsc::Sender<SwarmCommand>,
    stopping: CancellationToken,
    file_writer: Option<FileWriter>,
) {
    while let Some(known) = core.query(ControlInput::Members).await {
        let (remember, text) = oneshot::channel();
        if swarm.send(SwarmCommand::Topology { known, remember }).await.is_err() {
            return;
        }
        if let (Ok(Some(text)), Some(file_writer)) = (text.await, &file_writer) {
            file_writer.write((address_book::FILE, text));
        }
        tokio::select! {
            () = tokio::time::sleep(DECISION_INTERVAL.mul_f64(rand::random_range(0.5..1.5))) => {} // sleep: until the next decision
            () = stopping.cancelled() => return,
        }
    }
}

#[cfg(test)]
mod tests;
