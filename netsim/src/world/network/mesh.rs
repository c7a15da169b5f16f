//! Lets the core brokers choose their links by the node's [rules](enroute_broker::mesh), after a `choose-links` step.
//!
//! The later broker of each link of the topology has the earlier one as a peer. Any other pair of brokers gets an [`Edge`] when
//! one first dials the other. This module stands in for the node's dials, refusals and backoff.

use super::link::{Connection, Edge, EndState};
use super::round_trip::round_trip;
use crate::World;
use crate::world::SimEvent;
use enroute_broker::mesh::{self, Action, Demands, LinkLimits, Purpose, Reason, SwapDecision, View};
use enroute_broker::{Input, cost_of};
use enroute_types::{BrokerId, Placement, Time};
use rand::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The ranges of the node's intervals between decisions and between measurements, in microseconds.
const DECISION_INTERVAL_US: [u64; 2] = [250_000, 750_000];
const MEASURE_INTERVAL_US: [u64; 2] = [30_000_000, 90_000_000];
/// The delay after a failed dial doubles from the first to the second. A refusal has the second.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(60)];

/// After this many decisions without an action, the next ones are skipped until their input changes.
const MAX_QUIET_DECISIONS: u32 = 8;

/// See [`Step::ChooseLinks`](crate::Step::ChooseLinks).
#[derive(Clone, Debug)]
pub(crate) struct MeshPlan {
    /// The placement of each core broker.
    pub(crate) placements: BTreeMap<usize, Placement>,
    /// The brokers that other regions cannot dial.
    pub(crate) firewalled: BTreeSet<usize>,
    /// The one-way delay between regions, in microseconds.
    pub(crate) between_us: u64,
    pub(crate) limits: LinkLimits,
}

impl MeshPlan {
    pub(crate) fn region(&self, host: usize) -> Option<&str> {
        self.placements.get(&host)?.region.as_deref()
    }

    pub(crate) fn are_apart(&self, [a, b]: [usize; 2]) -> bool {
        self.region(a).zip(self.region(b)).is_some_and(|(a, b)| a != b)
    }

    fn chooses(&self, host: usize) -> bool {
        self.placements.get(&host).is_some_and(|placement| !placement.has_fixed_links)
    }
}

/// The state of a network whose brokers choose their links.
#[derive(Debug)]
pub(crate) struct Mesh {
    pub(crate) plan: MeshPlan,
    hosts: BTreeMap<BrokerId, usize>,
    /// The edge between two core brokers, from each end.
    edges: BTreeMap<[usize; 2], usize>,
    selectors: BTreeMap<usize, Selector>,
    /// The groups of each partition, which also separate brokers that have no edge yet.
    pub(super) partitions: Vec<Vec<Vec<usize>>>,
    /// The number of connections that have been opened or closed.
    pub(crate) changes: u64,
    /// The core brokers that each broker has linked to. Its data directory keeps their addresses.
    address_books: BTreeMap<usize, BTreeSet<usize>>,
}

/// The state that a running broker keeps between decisions, by the index of the other broker.
#[derive(Debug, Default)]
struct Selector {
    /// The connections to each neighbour.
    links: BTreeMap<usize, BTreeSet<(u64, usize)>>,
    reasons: BTreeMap<usize, Reason>,
    dials: BTreeMap<usize, Purpose>,
    /// The earliest time of the next dial, and the number of failures.
    retries: BTreeMap<usize, (Time, u32)>,
    demands: Demands,
    /// The brokers that are dialling it, and say that they cannot do without the link.
    demanded: BTreeSet<usize>,
    swap: Option<(BrokerId, BrokerId)>,
    measure_at: Time,
    /// The decisions in a row that had the same input and no action, with all members reachable.
    quiet_decisions: u32,
}

impl World {
    /// Prepares a world whose brokers have not started.
    pub(crate) fn choose_links(&mut self, plan: MeshPlan) {
        self.settings.link.measured = true;
        self.net.slowest = self.net.slowest.max(plan.between_us);
        let mut edges = BTreeMap::new();
        for (number, edge) in self.net.edges.iter_mut().enumerate().filter(|(_, edge)| !edge.uplink) {
            let [a, b] = edge.hosts;
            let has_own_delay = self.settings.own.get(&[a.min(b), a.max(b)]).is_some_and(|it| it.delay_us.is_some());
            if plan.are_apart(edge.hosts) && !has_own_delay {
                edge.delay += plan.between_us;
            }
            edge.costs = [cost_of(round_trip(edge)); 2];
            edge.dials.reverse();
            edges.extend([([a, b], number), ([b, a], number)]);
        }
        let hosts = plan.placements.keys().map(|&host| (self.hosts[host].id, host)).collect();
        self.net.mesh = Some(Mesh {
            plan,
            hosts,
            edges,
            selectors: Default::default(),
            partitions: Default::default(),
            changes: Default::default(),
            address_books: Default::default(),
        });
    }

    /// The placement that a broker adds to its link state.
    pub(crate) fn placement(&self, broker: BrokerId) -> Option<&Placement> {
        let mesh = self.net.mesh.as_ref()?;
        mesh.plan.placements.get(mesh.hosts.get(&broker)?)
    }

    pub(super) fn start_choosing(&mut self, host: usize) {
        if self.net.mesh.as_ref().is_some_and(|mesh| mesh.plan.chooses(host)) {
            let measure_at = self.after(MEASURE_INTERVAL_US) + RETRY_DELAYS[1];
            self.net
                .mesh
                .as_mut()
                .map(|mesh| mesh.selectors.insert(host, Selector { measure_at, ..Selector::default() }));
            self.schedule(self.now, SimEvent::Decide { host, generation: self.hosts[host].generation });
        }
    }

    /// Notes an input that may change the next decision.
    pub(crate) fn note_topology_input(&mut self, host: usize) {
        self.selector(host).into_iter().for_each(|selector| selector.quiet_decisions = 0);
    }

    fn selector(&mut self, host: usize) -> Option<&mut Selector> {
        self.net.mesh.as_mut()?.selectors.get_mut(&host)
    }

    /// Forgets the links and dials that have ended, and returns the input of a decision.
    fn view(&mut self, host: usize) -> Option<View> {
        let mesh = self.net.mesh.as_mut()?;
        let connections = &self.net.connections;
        let now = self.now;
        let (selector, id) = (mesh.selectors.get_mut(&host)?, |host: &usize| self.hosts[*host].id);
        let is_up = |(number, side): &(u64, usize)| {
            connections.get(number).is_some_and(|it| it.ends[*side].state == EndState::Up)
        };
        selector.links.retain(|_, ends| ends.iter().any(is_up));
        selector.reasons.retain(|to, _| selector.links.contains_key(to));
        selector.retries.retain(|_, (at, _)| now < *at + 2 * RETRY_DELAYS[1]);
        let mut members = self.hosts[host].core.as_ref()?.mesh_members();
        for remembered in mesh.address_books.get(&host).into_iter().flatten() {
            members.entry(id(remembered)).or_default();
        }
        selector.demands.update(|id| members.get(id));
        for member in members.values_mut() {
            member.dialable = true;
        }
        for (other, (at, failures)) in &selector.retries {
            members.entry(id(other)).and_modify(|it| (it.dialable, it.failures) = (*at <= now, *failures));
        }
        let reason = |to: &usize| {
            let edge = &self.net.edges[mesh.edges[&[host, *to]]];
            let is_configured = edge.dials[usize::from(edge.hosts[0] != host)];
            if is_configured {
                Reason::Configured
            } else {
                selector.reasons.get(to).copied().unwrap_or(Reason::Accepted)
            }
        };
        Some(View {
            me: id(&host),
            limits: mesh.plan.limits,
            members,
            links: selector.links.keys().map(|to| (id(to), reason(to))).collect(),
            dials: selector.dials.iter().map(|(to, purpose)| (id(to), *purpose)).collect(),
            swap: selector.swap,
            measure: selector.measure_at <= now,
        })
    }

    pub(crate) fn on_decide(&mut self, host: usize, generation: u64) {
        if self.hosts[host].generation != generation || !self.hosts[host].is_serving() {
            return;
        }
        let [next, measure_at] = [DECISION_INTERVAL_US, MEASURE_INTERVAL_US].map(|range| self.after(range));
        self.schedule(next, SimEvent::Decide { host, generation });
        let now = self.now;
        let is_quiet = |it: &mut Selector| {
            it.quiet_decisions >= MAX_QUIET_DECISIONS && it.retries.is_empty() && now < it.measure_at
        };
        if self.is_suspended(host) || self.selector(host).is_some_and(is_quiet) {
            return;
        }
        let Some(view) = self.view(host) else { return };
        let actions = mesh::decide(&view, &mut || self.random.next_u64());
        if let Some(selector) = self.selector(host) {
            let is_quiet = actions.is_empty() && view.members.values().all(|member| member.reachable);
            selector.quiet_decisions = if is_quiet { selector.quiet_decisions + 1 } else { 0 };
            selector.measure_at = if view.measure { measure_at } else { selector.measure_at };
            selector.swap.take_if(|(new, _)| !view.dials.contains_key(new) && view.cost(*new).is_some());
        }
        for action in actions {
            let (Action::Dial(other, _) | Action::Drop(other)) = action;
            let Some(&to) = self.net.mesh.as_ref().and_then(|mesh| mesh.hosts.get(&other)) else { continue };
            self.trace(host, &action);
            match action {
                Action::Dial(_, purpose) => self.dial_member([host, to], purpose, &view),
                Action::Drop(_) => self.drop_links([host, to], &view),
            }
        }
    }

    /// The edge between two core brokers, which is created if necessary.
    fn edge_between(&mut self, hosts: [usize; 2]) -> Option<usize> {
        let (mesh, number) = (self.net.mesh.as_mut()?, self.net.edges.len());
        if let Some(&known) = mesh.edges.get(&hosts) {
            return Some(known);
        }
        mesh.edges.extend([(hosts, number), ([hosts[1], hosts[0]], number)]);
        let mut edge = Edge::new(&self.settings.link, None, &mut self.random, hosts, [false; 2]);
        edge.delay += if mesh.plan.are_apart(hosts) { mesh.plan.between_us } else { 0 };
        edge.costs = [cost_of(round_trip(&edge)); 2];
        let group = |groups: &[Vec<usize>], host| groups.iter().position(|group| group.contains(&host));
        edge.cut = mesh.partitions.iter().any(|groups| group(groups, hosts[0]) != group(groups, hosts[1]));
        self.net.add_edge(edge);
        self.metrics.add_link();
        Some(number)
    }

    fn dial_member(&mut self, [host, to]: [usize; 2], mut purpose: Purpose, view: &View) {
        let Some(edge) = self.edge_between([host, to]) else { return };
        let (side, member) = (usize::from(self.net.edges[edge].hosts[0] != host), self.hosts[to].id);
        if !self.can_connect(edge) || self.is_behind_firewall([host, to]) {
            return self.back_off([host, to], RETRY_DELAYS[0]);
        }
        if purpose == Purpose::Measure {
            let decision = mesh::decide_swap(view, member, self.net.edges[edge].costs[side]);
            match (decision, self.selector(host)) {
                (SwapDecision::Replace(old), Some(selector)) => selector.swap = Some((member, old)),
                (SwapDecision::KeepAsFar, _) => {}
                _ => return,
            }
            purpose = Purpose::Grow { far: decision == SwapDecision::KeepAsFar };
        }
        if purpose != Purpose::Bridge && view.is_spare(member) && self.is_full(to) {
            return self.back_off([host, to], RETRY_DELAYS[1]);
        }
        self.selector(host).map(|selector| selector.dials.insert(to, purpose));
        self.open(edge, side);
    }

    fn is_behind_firewall(&self, [host, to]: [usize; 2]) -> bool {
        self.net.mesh.as_ref().is_some_and(|mesh| mesh.plan.firewalled.contains(&to) && mesh.plan.are_apart([host, to]))
    }

    fn is_full(&mut self, host: usize) -> bool {
        self.view(host).is_some_and(|view| view.counted_links() >= view.limits.max)
    }

    fn back_off(&mut self, [host, to]: [usize; 2], first: Duration) {
        let failures = self.selector(host).and_then(|it| it.retries.get(&to)).map_or(0, |(_, failures)| *failures);
        let delay = (first * (1 << failures.min(8))).min(RETRY_DELAYS[1]).as_micros() as u64;
        let at = self.after([delay / 2, delay]);
        if let Some(selector) = self.selector(host) {
            selector.dials.remove(&to);
            selector.retries.insert(to, (at, if first < RETRY_DELAYS[1] { failures + 1 } else { 0 }));
        }
    }

    /// Whether the dial of a configured peer fails. If the peer has declined a spare link, the dial is repeated later.
    pub(super) fn is_peer_dial_refused(&mut self, edge: usize, side: usize) -> bool {
        let [host, to] = [side, 1 - side].map(|side| self.net.edges[edge].hosts[side]);
        if self.is_behind_firewall([host, to]) {
            return true;
        }
        let is_spare = self.view(host).is_some_and(|view| view.is_spare(self.hosts[to].id));
        if is_spare && self.is_full(to) {
            let generation = self.hosts[host].generation;
            self.schedule(self.now + RETRY_DELAYS[1], SimEvent::SlowDial { edge, side, generation });
            return true;
        }
        if !is_spare && let Some(selector) = self.selector(to) {
            selector.demanded.insert(host);
        }
        false
    }

    /// Records that one side of a connection between core brokers has come up.
    pub(super) fn note_link(&mut self, number: u64, side: usize, [host, to]: [usize; 2]) {
        let Some(mesh) = &mut self.net.mesh else { return };
        mesh.changes += 1;
        mesh.address_books.entry(host).or_default().insert(to);
        let (id, is_demanded) = (self.hosts[to].id, self.selector(host).is_some_and(|it| it.demanded.remove(&to)));
        let member = is_demanded.then(|| self.view(host)?.members.remove(&id)).flatten();
        let Some(selector) = self.selector(host) else { return };
        selector.links.entry(to).or_default().insert((number, side));
        selector.retries.remove(&to);
        if selector.demands.on_link_up(id, member.as_ref(), is_demanded) {
            selector.reasons.insert(to, Reason::Demanded);
        }
        if let Some(purpose) = selector.dials.remove(&to)
            && let Some(reason) = self.view(host).map(|view| mesh::reason_after(purpose, &view))
        {
            self.selector(host).map(|selector| selector.reasons.insert(to, reason));
        }
        self.oracle.disturb();
    }

    /// Records that a dial has ended without a link.
    pub(super) fn note_failed_dial(&mut self, edge: usize, side: usize) {
        let [host, to] = [side, 1 - side].map(|side| self.net.edges[edge].hosts[side]);
        if self.selector(host).is_some_and(|selector| selector.dials.contains_key(&to)) {
            self.back_off([host, to], RETRY_DELAYS[0]);
        }
    }

    fn drop_links(&mut self, [host, to]: [usize; 2], view: &View) {
        let id = self.hosts[to].id;
        let Some(selector) = self.selector(host) else { return };
        selector.demands.on_closed(id, view.members.get(&id));
        for (number, side) in selector.links.remove(&to).unwrap_or_default() {
            if self.net.connections.get(&number).is_some_and(|it| it.ends[side].state == EndState::Up) {
                self.net.mesh.iter_mut().for_each(|mesh| mesh.changes += 1);
                self.drop_link(host, Connection::link(number, side));
            }
        }
    }

    /// Closes a link for the driver. The messages in flight still arrive.
    pub(crate) fn drop_link(&mut self, host: usize, link: enroute_types::LinkId) {
        let (number, side) = Connection::of_link(link);
        self.oracle.disturb();
        self.close_end(number, side, false);
        self.feed(host, Input::LinkDown { link, unsent: Vec::new() });
    }
}
