//! The simulated network: links, their connections and their faults.

pub(crate) mod impairments;
pub(crate) mod leaf;
mod lifecycle;
pub(crate) mod link;
pub(crate) mod mesh;
mod reachability;
mod roles;
mod round_trip;
mod signatures;
mod spoofing;
pub(crate) mod transport;

use crate::oracle::paths::{Graph, Paths};
use crate::{Dial, Random, Settings};
use enroute_broker::{LONG_WAY, Overflow};
use enroute_types::{EventFrame, Role, Time};
use link::{Connection, Edge, EndState};
use reachability::Reachability;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The true state of all links, against which the brokers' view is checked.
#[derive(Debug, Default)]
pub(crate) struct Network {
    brokers: usize,
    pub(crate) leaves: BTreeSet<usize>,
    /// The brokers with a restricted invitation, which routes avoid.
    restricted: BTreeSet<usize>,
    /// Those of them that are core brokers at the start.
    pub(crate) restricted_hubs: Vec<usize>,
    pub(crate) edges: Vec<Edge>,
    pub(crate) connections: BTreeMap<u64, Connection>,
    /// The links and the connections of each broker, so that no change of one leaf has to search those of all.
    pub(crate) edges_at: Vec<Vec<usize>>,
    connections_at: Vec<BTreeSet<u64>>,
    pub(crate) next_connection: u64,
    pub(crate) paths: Paths,
    reachability: Reachability,
    /// The upper end of the default range of delays, in microseconds.
    max_default_delay: u64,
    /// The largest delay of any link beyond the default range, in microseconds.
    slowest: u64,
    /// The time of the last repair of a cut link.
    pub(crate) healed_at: Time,
    /// The end of the last stall.
    pub(crate) stalled_until: Time,
    /// The last time at which an extra delay of the control messages between core brokers has ended.
    pub(crate) delayed_until: Option<Time>,
    /// Set if the brokers choose their links.
    pub(crate) mesh: Option<mesh::Mesh>,
    pub(crate) transport: transport::Transport,
}

impl Network {
    /// Creates all links, without connections.
    pub(super) fn new(settings: &Settings, random: &mut Random) -> Network {
        let edges = edges(settings, random);
        let max_default_delay = settings.link.delay_us[0].max(settings.link.delay_us[1]);
        let mut network = Network {
            brokers: settings.brokers.len(),
            leaves: settings.uplinks.keys().copied().collect(),
            restricted: settings.bounds.keys().copied().collect(),
            slowest: edges.iter().map(|edge| edge.delay).max().unwrap_or(0).saturating_sub(max_default_delay),
            max_default_delay,
            restricted_hubs: settings.bounds.keys().copied().filter(|it| !settings.uplinks.contains_key(it)).collect(),
            edges_at: vec![Vec::new(); settings.brokers.len()],
            connections_at: vec![BTreeSet::new(); settings.brokers.len()],
            transport: transport::Transport { compression: settings.link.compression, keep_alive_ms: None },
            ..Network::default()
        };
        for edge in edges {
            network.add_edge(edge);
        }
        network
    }

    fn add_edge(&mut self, edge: Edge) {
        for host in BTreeSet::from(edge.hosts) {
            self.edges_at[host].push(self.edges.len());
        }
        self.edges.push(edge);
    }

    /// Adds a connection with the next number.
    pub(crate) fn add_connection(&mut self, connection: Connection) {
        let number = self.next_connection;
        self.next_connection += 1;
        for host in self.edges[connection.edge].hosts {
            self.connections_at[host].insert(number);
        }
        self.note_change(connection.edge);
        self.connections.insert(number, connection);
    }

    pub(crate) fn remove_connection(&mut self, number: u64) {
        let Some(connection) = self.connections.remove(&number) else { return };
        for host in self.edges[connection.edge].hosts {
            self.connections_at[host].remove(&number);
        }
    }

    /// The connections of a broker, with their numbers.
    fn connections_of(&self, host: usize) -> impl Iterator<Item = (u64, &Connection)> {
        self.connections_at[host].iter().map(|number| (*number, &self.connections[number]))
    }

    /// The connections over a link, with their numbers.
    pub(crate) fn connections_over(&self, edge: usize) -> impl Iterator<Item = (u64, &Connection)> {
        let [first, second] = self.edges[edge].hosts;
        let host = std::cmp::min_by_key(first, second, |host| self.connections_at[*host].len());
        self.connections_of(host).filter(move |(_, connection)| connection.edge == edge)
    }

    pub(crate) fn is_leaf(&self, host: usize) -> bool {
        self.leaves.contains(&host)
    }

    /// Whether a leaf has an open or opening connection to an uplink.
    fn has_uplink(&self, host: usize) -> bool {
        self.uplinks_of(host).any(|it| matches!(it.ends[0].state, EndState::Opening | EndState::Up))
    }

    /// Whether a leaf has no connection to an uplink. It must then buffer all its events and drop none.
    fn is_offline(&self, host: usize) -> bool {
        self.is_leaf(host) && !self.uplinks_of(host).any(|it| it.ends[0].state == EndState::Up)
    }

    /// A leaf's parent, if both ends use their connection.
    fn parent(&self, host: usize) -> Option<usize> {
        if !self.is_leaf(host) {
            return None;
        }
        self.uplinks_of(host).find(|it| it.carries()).map(|connection| self.edges[connection.edge].hosts[1])
    }

    /// The parent of each leaf that has one.
    pub(crate) fn parents(&self) -> BTreeMap<usize, usize> {
        let used = self.connections.values().filter(|it| it.carries()).map(|it| &self.edges[it.edge]);
        used.filter(|edge| edge.uplink).map(|edge| (edge.hosts[0], edge.hosts[1])).collect()
    }

    /// The connection numbers and sides at which a broker is an end.
    pub(crate) fn ends_of(&self, host: usize) -> Vec<(u64, usize)> {
        let ends = self.connections_of(host).flat_map(|(number, it)| [0, 1].map(|side| (number, side, it.edge)));
        ends.filter(|&(_, side, edge)| self.edges[edge].hosts[side] == host).map(|it| (it.0, it.1)).collect()
    }

    /// A leaf's connections to its uplinks.
    fn uplinks_of(&self, host: usize) -> impl Iterator<Item = &Connection> {
        let all = self.connections_of(host).map(|(_, connection)| connection);
        all.filter(move |it| self.edges[it.edge].uplink && self.edges[it.edge].hosts[0] == host)
    }

    /// A broker followed by its ancestors.
    pub(crate) fn chain(&self, host: usize) -> Vec<usize> {
        let mut chain = vec![host];
        while let Some(parent) = chain.last().and_then(|&last| self.parent(last)) {
            if chain.contains(&parent) {
                break;
            }
            chain.push(parent);
        }
        chain
    }

    /// A leaf and all its descendants.
    pub(crate) fn leaves_below(&self, leaf: usize) -> Vec<usize> {
        let mut found = BTreeSet::from([leaf]);
        let mut next = vec![leaf];
        while let Some(parent) = next.pop() {
            let diallers = self.connections_of(parent).map(|(_, connection)| self.edges[connection.edge].hosts[0]);
            next.extend(diallers.filter(|child| self.parent(*child) == Some(parent) && found.insert(*child)));
        }
        found.into_iter().filter(|host| self.is_leaf(*host)).collect()
    }

    /// The leaves among a broker and all those whose uplinks can lead to it.
    fn possible_leaves_below(&self, host: usize) -> BTreeSet<usize> {
        let mut found = BTreeSet::from([host]);
        let mut next = vec![host];
        while let Some(parent) = next.pop() {
            let uplinks = self.edges_at[parent].iter().map(|edge| &self.edges[*edge]).filter(|edge| edge.uplink);
            next.extend(uplinks.map(|edge| edge.hosts[0]).filter(|leaf| found.insert(*leaf)));
        }
        found.retain(|host| self.is_leaf(*host));
        found
    }

    /// Whether a broker is in the core or has a core ancestor.
    pub(crate) fn reaches_core(&self, host: usize) -> bool {
        self.chain(host).last().is_some_and(|&last| !self.is_leaf(last))
    }

    /// The core links that are up, with their costs.
    pub(crate) fn graph(&self) -> Graph {
        self.graph_of(|edge| !edge.uplink)
    }

    /// All links that are up, including uplinks.
    pub(crate) fn graph_with_leaves(&self) -> Graph {
        self.graph_of(|_| true)
    }

    fn graph_of(&self, which: impl Fn(&Edge) -> bool) -> Graph {
        let links = self.connections.values().filter(|connection| connection.carries()).filter_map(|connection| {
            let edge = &self.edges[connection.edge];
            let is_long = edge.hosts.iter().any(|host| self.restricted.contains(host));
            let cost = edge.cost() + if is_long { u64::from(LONG_WAY) } else { 0 };
            (!edge.is_loop() && which(edge)).then_some((edge.hosts, cost))
        });
        Graph::new(self.brokers, links)
    }

    /// The time until the oracle relies on a new link. Its ends must first synchronise and then flood their link
    /// states.
    pub(crate) fn propagation_time(&self) -> Duration {
        Duration::from_micros(1_000_000 + 20 * (self.max_default_delay + self.slowest))
    }

    /// Whether the event queue at one side of a connection lacks room for a frame of `bytes`. An empty one has room.
    pub(super) fn is_full(&self, number: u64, side: usize, frame: &EventFrame, bytes: u64, now: Time) -> bool {
        let connection = &self.connections[&number];
        let edge = &self.edges[connection.edge];
        if let Some(wire) = connection.wire.as_ref().map(|it| &it.wire) {
            let queued = wire.queued_bytes(side);
            return queued > 0 && queued + bytes > edge.queue && !wire.has_reserve_for(side, frame);
        }
        let Some(bandwidth) = edge.impairments.bandwidth.or(edge.bandwidth) else { return false };
        let backlog = connection.ends[side].events.backlog(now).as_secs_f64();
        backlog > 0.0 && backlog * bandwidth as f64 + bytes as f64 > edge.queue as f64
    }

    /// Decides on a frame for which the queue at one side of a connection has no room.
    pub(super) fn on_overflow(&mut self, number: u64, side: usize, frame: &EventFrame, now: Time) -> Overflow {
        let Some(connection) = self.connections.get_mut(&number) else { return Overflow::Drop };
        let to = match (self.edges[connection.edge].uplink, side) {
            (false, _) => Role::Core,
            (true, 0) => Role::Parent,
            (true, _) => Role::Leaf,
        };
        connection.ends[side].dropped.on_overflow(to, frame, now)
    }
}

/// Creates the core's links, the leaves' uplinks and the self-dials, in that order.
fn edges(settings: &Settings, random: &mut Random) -> Vec<Edge> {
    let Settings { brokers, links, uplinks, link, own, .. } = settings;
    let mut edge = |hosts: [usize; 2], dials| {
        let pair = [hosts[0].min(hosts[1]), hosts[0].max(hosts[1])];
        Edge::new(link, own.get(&pair), random, hosts, dials)
    };
    let mut edges: Vec<Edge> = settings.pairs().map(|hosts| edge(hosts, [true, link.dial == Dial::Both])).collect();
    for edge in &mut edges[links.len()..] {
        (edge.uplink, edge.dials) = (true, [true, false]);
    }
    if link.self_dials {
        let core = (0..brokers.len()).filter(|host| !uplinks.contains_key(host));
        edges.extend(core.map(|host| edge([host, host], [true, false])));
    }
    edges
}
