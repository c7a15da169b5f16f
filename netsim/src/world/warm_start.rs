//! Warm starts, which build a network directly in the state that a cold start converges to.
//!
//! A cold start floods every link to every broker, which for thousands of brokers takes longer than the scenario
//! itself. After a warm start, brokers share the link states, as they do with flooded ones, and also their member
//! numbering until they learn of another broker. Each broker still computes its own routes. They store each other's
//! filters in one index ([`super::shared_filters`]).
//!
//! The initial subscriptions and advertisements must also start converged. Scopes and end-to-end control messages
//! therefore bypass the links at first. The brokers handle them as usual.

use crate::World;
use crate::world::SimEvent;
use crate::world::network::link::{Connection, End, EndState};
use enroute_broker::{Broker, Input, Members, Neighbour};
use enroute_types::{BrokerId, ControlBatch, LinkId, Message, Version};
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::time::Duration;

/// The most messages that may wait in the bypass, which limits its memory.
pub(crate) const MAX_BYPASS_MESSAGES: usize = 500_000;

/// Delivers scopes and end-to-end control messages immediately, without using links.
#[derive(Debug, Default)]
pub(crate) struct Bypass {
    /// For each host, a link on which the messages appear to arrive. A host without one is unreachable.
    links: Vec<Option<LinkId>>,
    hosts: BTreeMap<BrokerId, usize>,
    /// The pending messages, grouped by host for cache locality.
    messages: BTreeMap<usize, Vec<Message>>,
    /// The number of pending messages, and whether they are being delivered.
    count: usize,
    is_flushing: bool,
    /// The last scope that was broadcast.
    last_scope: Option<(BrokerId, Version)>,
}

impl Bypass {
    fn add(&mut self, host: usize, message: Message) {
        self.messages.entry(host).or_default().push(message);
        self.count += 1;
    }
}

impl World {
    /// Starts all core brokers except clones, with every intact link synchronised. They must never have run before.
    /// Leaves and clients start normally. Until [`World::end_warm_start`], scopes and end-to-end control messages
    /// arrive immediately and are not counted, so the subscriptions up to then also start converged.
    pub fn start_settled(&mut self) {
        self.oracle.disturb();
        self.share_filters();
        let stays_down =
            |world: &World, host: &usize| world.net.is_leaf(*host) || world.settings.clones.contains_key(host);
        let core: Vec<usize> = (0..self.hosts.len()).filter(|host| !stays_down(self, host)).collect();
        for &host in &core {
            self.create(host);
        }
        let first = self.net.next_connection;
        let mut links = self.connect_all_hosts();
        let a_link = links.iter().map(|links| links.first().map(|&(link, _)| link)).collect();
        let mut records = Vec::with_capacity(core.len());
        for &host in &core {
            let Some(broker) = &mut self.hosts[host].core else { continue };
            broker.gather_for(Duration::ZERO);
            let record = broker.link_settled(std::mem::take(&mut links[host])).cloned();
            records.extend(record.map(|record| self.signed_links(host, record)));
        }
        let hosts = core.iter().map(|&host| (self.hosts[host].id, host)).collect();
        self.bypass = Some(Bypass { links: a_link, hosts, ..Bypass::default() });
        let members = Members::new(records);
        self.know_all(&members);
        for &host in &core {
            self.restart_timer(host);
            self.connect_clients_soon(host);
        }
        self.net.record_reachability(self.now);
        for number in first..self.net.next_connection {
            for side in 0..2 {
                self.on_probe(number, side);
            }
        }
        for leaf in self.net.leaves.clone() {
            self.start(leaf);
        }
    }

    /// Makes the brokers that start from now on store remote filters in one shared index. This changes only the memory
    /// use.
    pub fn share_filters(&mut self) {
        self.shared.get_or_insert_default();
    }

    /// Ends a warm start. From now on, all messages travel over links.
    pub fn end_warm_start(&mut self) {
        self.flush_bypass(0);
        if self.bypass.take().is_some() {
            let gather = self.settings.config.gather;
            for broker in self.hosts.iter_mut().filter_map(|host| host.core.as_mut()) {
                broker.gather_for(gather);
            }
        }
    }

    /// Queues a message in the bypass during a warm start. Returns the message if it must use the link.
    pub(crate) fn intercept(&mut self, from: usize, message: Message) -> Option<Message> {
        let Some(bypass) = &mut self.bypass else { return Some(message) };
        match &message {
            // Its origin has already sent it to all brokers, so it is not flooded further.
            Message::Scope(record) if record.origin != self.hosts[from].id => {}
            Message::Scope(record) => {
                // Broadcast it once, although the broker sends it over every link.
                let scope = Some((record.origin, record.version));
                if std::mem::replace(&mut bypass.last_scope, scope) != scope {
                    let others: Vec<usize> = bypass.hosts.values().copied().filter(|&host| host != from).collect();
                    for host in others {
                        bypass.add(host, message.clone());
                    }
                }
            }
            Message::Routed(ControlBatch(batch)) => {
                for routed in batch {
                    if let Some(&host) = bypass.hosts.get(&routed.destination.broker) {
                        bypass.add(host, Message::Routed(ControlBatch(vec![routed.clone()])));
                    }
                }
            }
            Message::Offer { .. } | Message::Synced | Message::SyncedAck | Message::LinkState(_) | Message::Leaf(_) => {
                return Some(message);
            }
        }
        None
    }

    /// Delivers the messages in the bypass and their replies, if there are more than `most`.
    pub(crate) fn flush_bypass(&mut self, most: usize) {
        let Some(bypass) = self.bypass.as_mut().filter(|bypass| bypass.count > most && !bypass.is_flushing) else {
            return;
        };
        bypass.is_flushing = true;
        while let Some(bypass) = self.bypass.as_mut().filter(|bypass| bypass.count > 0) {
            bypass.count = 0;
            for (host, messages) in std::mem::take(&mut bypass.messages) {
                for message in messages {
                    self.deliver_bypassed(host, message);
                }
            }
        }
        if let Some(bypass) = &mut self.bypass {
            bypass.is_flushing = false;
        }
    }

    fn deliver_bypassed(&mut self, host: usize, message: Message) {
        let link = self.bypass.as_ref().and_then(|bypass| bypass.links[host]);
        let out_of_reach = match (&self.hosts[host].core, &message) {
            (None, _) => true,
            (Some(core), Message::Scope(record)) => core.route_to(record.origin).is_none(),
            (Some(_), _) => false,
        };
        if let Some(link) = link.filter(|_| !out_of_reach) {
            self.feed(host, Input::Message { link, message });
        }
    }

    /// Gives each running broker all members. The brokers compute their routes on all CPU cores.
    fn know_all(&mut self, members: &Members) {
        let mut brokers: Vec<&mut Broker> = self.hosts.iter_mut().filter_map(|host| host.core.as_deref_mut()).collect();
        let processors = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let share = brokers.len().div_ceil(processors).max(1);
        std::thread::scope(|scope| {
            for brokers in brokers.chunks_mut(share) {
                scope.spawn(|| {
                    for broker in brokers {
                        broker.know_settled(members);
                    }
                });
            }
        });
    }

    /// Connects each intact core link between running brokers, and returns each broker's links.
    fn connect_all_hosts(&mut self) -> Vec<Vec<(LinkId, Neighbour)>> {
        self.invalidate_links();
        let mut links = vec![Vec::new(); self.hosts.len()];
        for edge in 0..self.net.edges.len() {
            let hosts = self.net.edges[edge].hosts;
            let both_up = hosts.iter().all(|&host| self.hosts[host].core.is_some());
            if self.net.edges[edge].is_loop() || self.net.edges[edge].uplink || self.net.edges[edge].cut || !both_up {
                continue;
            }
            let dialler = usize::from(!self.net.edges[edge].dials[0]);
            self.hosts[hosts[dialler]].dials += 1;
            let dial = self.hosts[hosts[dialler]].dials;
            let told = hosts.map(|host| self.hosts[host].incarnation);
            let ends = [0, 1].map(|_| End { state: EndState::Up, ..End::new(self.now) });
            let wire = self.new_wire(edge, dialler, self.now);
            let connection = Connection { edge, dialler, dial, told, broken: None, ends, wire };
            for side in 0..2 {
                let link = Connection::link(self.net.next_connection, side);
                links[hosts[side]].push((link, self.neighbour(&connection, side)));
            }
            self.net.add_connection(connection);
            self.net.edges[edge].is_trusted = true;
        }
        links
    }

    /// Schedules the connection of a starting broker's clients.
    pub(crate) fn connect_clients_soon(&mut self, host: usize) {
        for client in self.clients.at(host) {
            let at = self.after([1_000, 10_000]);
            self.schedule(at, SimEvent::Connect { client, generation: self.hosts[host].generation });
        }
    }
}
