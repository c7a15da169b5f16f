//! Real nodes in this process, six core brokers and two leaves, linked over loopback TCP.

use super::expected::{LinkTraffic, Routes};
use super::scenario::{self, BROKERS, CORE};
use crate::failure::{Context, Failure};
use enroute_broker::Config;
use enroute_node::{Client, Multiaddr, Node, NodeConfig, NodeStatus};
use enroute_types::Status;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time allowed for the network to converge.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The running brokers, in the order of [`BROKERS`].
pub(super) struct Network {
    nodes: Vec<Node>,
}

impl Network {
    /// Starts the brokers in order. Each dials its neighbours that are already running.
    pub(super) async fn start() -> Result<Network, Failure> {
        let anywhere: Multiaddr = "/ip4/127.0.0.1/tcp/0".parse().context("invalid loopback address")?;
        let mut nodes: Vec<Node> = Vec::new();
        for (broker, name) in BROKERS.into_iter().enumerate() {
            let neighbours = scenario::neighbours(broker).filter(|&other| other < broker);
            let addresses: Vec<Multiaddr> = neighbours.flat_map(|neighbour| nodes[neighbour].addresses()).collect();
            let (peers, leaf) = if broker < CORE { (addresses, Vec::new()) } else { (Vec::new(), addresses) };
            let config =
                NodeConfig { listen: vec![anywhere.clone()], peers, leaf, mesh: false, ..NodeConfig::default() };
            // On one machine, round-trip times only reflect CPU load, so route by hop count.
            let core = Config { measured: false, ..Config::default() };
            let node = Node::builder().config(config).core(core).start().await;
            nodes.push(node.context(format!("cannot start broker {name}"))?);
        }
        let network = Network { nodes };
        network.converge().await?;
        Ok(network)
    }

    /// Connects an in-process client to a broker.
    pub(super) async fn client(&self, broker: usize) -> Result<Client, Failure> {
        self.nodes[broker].client().await.context(format!("cannot connect to broker {}", BROKERS[broker]))
    }

    /// Waits until every broker has all its links and a route to every other broker.
    async fn converge(&self) -> Result<(), Failure> {
        let deadline = Instant::now() + CONVERGENCE_TIMEOUT;
        while self.routes().await?.is_none() {
            if Instant::now() > deadline {
                let seconds = CONVERGENCE_TIMEOUT.as_secs();
                return Err(Failure::new(format!("the network did not converge within {seconds} s")));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns the brokers' routes, or `None` while a link is down or a broker is unreachable.
    pub(super) async fn routes(&self) -> Result<Option<Routes>, Failure> {
        let mut routes = Routes::default();
        for (at, row) in routes.iter_mut().enumerate() {
            let status = self.status(at).await?.broker;
            if !self.is_linked(at, &status) {
                return Ok(None);
            }
            for (to, next) in row.iter_mut().enumerate() {
                match self.next_hop(at, to, &status) {
                    Some(hop) => *next = hop,
                    None => return Ok(None),
                }
            }
        }
        Ok(Some(routes))
    }

    /// Whether all links of a broker are up, including its uplink and leaf links.
    fn is_linked(&self, at: usize, status: &Status) -> bool {
        scenario::neighbours(at).all(|other| {
            let id = self.nodes[other].id().to_string();
            let uplink = status.uplink.iter().filter_map(|uplink| uplink.path.first());
            status.links.iter().any(|link| link.in_sync && link.neighbour == id)
                || status.leaves.iter().map(|leaf| &leaf.id).chain(uplink).any(|other| *other == id)
        })
    }

    /// Returns the next hop from `at` to `to`. A core broker knows only its own leaves.
    fn next_hop(&self, at: usize, to: usize, status: &Status) -> Option<usize> {
        match (scenario::parent(at), scenario::parent(to)) {
            _ if at == to => Some(at),
            (Some(parent), _) => Some(parent),
            (None, Some(parent)) if parent == at => Some(to),
            (None, parent) => {
                let id = self.nodes[parent.unwrap_or(to)].id().to_string();
                let found = status.brokers.iter().find(|broker| broker.id == id);
                found.and_then(|broker| broker.next_hop.as_deref()).and_then(|hop| self.broker(hop))
            }
        }
    }

    /// Returns the number of events that each broker has sent to each neighbour.
    pub(super) async fn traffic(&self) -> Result<LinkTraffic, Failure> {
        let mut traffic = LinkTraffic::new();
        for at in 0..BROKERS.len() {
            let status = self.status(at).await?.broker;
            let core = status.links.iter().map(|link| (Some(&link.neighbour), link.events_sent));
            let leaves = status.leaves.iter().map(|leaf| (Some(&leaf.id), leaf.events_sent));
            let uplink = status.uplink.iter().map(|uplink| (uplink.path.first(), uplink.events_sent));
            for (neighbour, events_sent) in core.chain(leaves).chain(uplink) {
                if let Some(neighbour) = neighbour.and_then(|id| self.broker(id)) {
                    *traffic.entry((at, neighbour)).or_default() += events_sent;
                }
            }
        }
        Ok(traffic)
    }

    async fn status(&self, broker: usize) -> Result<NodeStatus, Failure> {
        self.nodes[broker].status().await.context(format!("cannot get the status of broker {}", BROKERS[broker]))
    }

    /// Looks up a broker by its hexadecimal id.
    fn broker(&self, id: &str) -> Option<usize> {
        self.nodes.iter().position(|node| node.id().to_string() == id)
    }

    pub(super) async fn shut_down(self) {
        for node in self.nodes {
            node.shutdown().await;
        }
    }
}
