//! Compares a network with a freshly built one that has the same links and subscriptions.

use crate::{Settings, World, read_filter};
use enroute_broker::Config;
use enroute_filter::Event;
use enroute_types::{Counters, DurableSubscriptionStatus, NO_PUBLISHERS, ReliableStatus, Status};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The scope in the status of a broker that may publish anything.
const ANYTHING: &str = "anything";

impl World {
    /// Compares all tables with those of a freshly built network with the same running brokers, links and
    /// subscriptions. Call it when the network has converged and all temporary state has expired.
    ///
    /// Differences are reported in [`World::complaints`].
    pub fn check_fresh(&mut self) {
        let mut fresh = self.fresh();
        // Copy the scopes first, or different filters might represent the same scope.
        let sources = self.keep_scopes(&mut fresh);
        self.repeat_requests(&mut fresh);
        self.repeat_mqtt(&mut fresh);
        if let Err(unsettled) = fresh.settle(Duration::from_secs(6), Duration::from_secs(600)) {
            return self.complain(format!("the freshly built network does not converge: {unsettled}"));
        }
        if let Err(unsettled) = self.finish_withdrawals().and(fresh.finish_withdrawals()) {
            return self.complain(format!("covered filters are not withdrawn: {unsettled}"));
        }
        let waiting_leaves = self.oracle.durable.homes_awaiting_sources().filter(|&home| self.net.is_leaf(home));
        let relays: BTreeSet<usize> = waiting_leaves.filter_map(|leaf| self.net.chain(leaf).last().copied()).collect();
        for host in 0..self.hosts.len() {
            let (Some(mut mine), Some(mut other)) = (self.status(host), fresh.status(host)) else { continue };
            if sources.contains(&host) {
                (other.clients, other.advertisements) = (mine.clients, mine.advertisements);
            }
            // The connections of gateways and the backlogs of sessions are not part of the tables.
            if self.mqtt.is_used() {
                other.clients = mine.clients;
                mine.durable.subscriptions.retain(|it| !self.mqtt.has_device(&it.name));
            }
            // A core broker keeps the filter of a leaf's backfill for as long as that waits for a source.
            if relays.contains(&host) {
                other.forest_nodes = mine.forest_nodes;
                other.predicates.clone_from(&mine.predicates);
            }
            // An offline leaf keeps the scope that its buffered events need. A fresh build has no such events.
            if mine.uplink.as_ref().is_some_and(|uplink| uplink.kept_events > 0) {
                for broker in mine.brokers.iter_mut().filter(|it| it.scope == mine.scope) {
                    broker.scope.clone_from(&other.scope);
                }
                mine.scope.clone_from(&other.scope);
            }
            let differences = differences(&plain(mine), &plain(other));
            if !differences.is_empty() {
                self.complain(format!("{} differs from a fresh build: {differences}", self.hosts[host].name));
            }
        }
    }

    /// A broker with durable events never narrows its scope, so an extra client advertises that scope in the fresh
    /// build. Returns these brokers.
    fn keep_scopes(&mut self, fresh: &mut World) -> BTreeSet<usize> {
        let mut sources = self.oracle.reliable.durable_sources();
        // A broker that has lost the tail of its log cannot know whether it had durable events.
        sources.extend((0..self.hosts.len()).filter(|&host| self.hosts[host].disk.log.has_lost_tail()));
        // Neither can one that has learnt of an abandoned branch.
        sources.extend((0..self.hosts.len()).filter(|&host| self.log(host).records_branch()));
        for &host in &sources {
            let Some(scope) = self.hosts[host].core.as_mut().map(|core| core.brief_status().scope) else { continue };
            let client = fresh.add_client("scope", host);
            if scope == ANYTHING {
                fresh.publish(client, &Event::builder().build().expect("nothing is within all limits"));
            } else if scope != NO_PUBLISHERS
                && let Ok(filter) = read_filter(&scope)
            {
                fresh.advertise(client, "scope", filter);
            }
        }
        sources
    }

    /// The costs that the two ends of a core link use.
    fn costs_in_use(&mut self, edge: usize) -> [u32; 2] {
        let (hosts, drawn) = (self.net.edges[edge].hosts, self.net.edges[edge].costs);
        [0, 1].map(|side| {
            let neighbour = self.hosts[hosts[1 - side]].id.to_string();
            let status = if self.settings.link.measured { self.status(hosts[side]) } else { None };
            let link = status.and_then(|status| status.links.into_iter().find(|link| link.neighbour == neighbour));
            link.map_or(drawn[side], |link| link.cost)
        })
    }

    fn fresh(&mut self) -> World {
        let up = self.net.connections.values().filter(|connection| connection.carries());
        let edges: BTreeSet<usize> = up.map(|connection| connection.edge).collect();
        let costs: BTreeMap<usize, [u32; 2]> = edges.iter().map(|&edge| (edge, self.costs_in_use(edge))).collect();
        let of_core = |edge: usize| !self.net.edges[edge].uplink && !self.net.edges[edge].is_loop();
        let uplinks = self
            .settings
            .uplinks
            .keys()
            .map(|&leaf| (leaf, self.net.chain(leaf).get(1).copied().into_iter().collect()));
        let uplinks = uplinks.collect();
        let settings = Settings {
            links: edges.iter().filter(|&&edge| of_core(edge)).map(|&edge| self.net.edges[edge].hosts).collect(),
            uplinks,
            link: crate::LinkSettings { self_dials: false, ..self.settings.link.clone() },
            // Measured costs follow a change only if it is large, so the fresh build adopts them.
            config: Config { measured: false, ..self.settings.config.clone() },
            ..self.settings.clone()
        };
        let mut fresh = World::new(settings);
        for (edge, &own) in fresh.net.edges.iter_mut().zip(edges.iter().filter(|&&edge| of_core(edge))) {
            (edge.costs, edge.delay) = (costs[&own], self.net.edges[own].delay);
        }
        for host in self.brokers(true) {
            fresh.hosts[host].profile.peer_costs.clone_from(&self.hosts[host].profile.peer_costs);
            fresh.start(host);
        }
        for client in self.clients.iter() {
            fresh.add_client(&client.name, client.host);
        }
        fresh
    }

    /// Repeats the clients' subscriptions and advertisements in the fresh build.
    fn repeat_requests(&self, fresh: &mut World) {
        for (number, client) in self.clients.iter().enumerate() {
            if client.publishes_anything {
                fresh.publish(number, &Event::builder().build().expect("nothing is within all limits"));
            }
            for (name, filter) in &client.advertisements {
                fresh.advertise(number, name, filter.clone());
            }
            for (name, filter) in &client.subscriptions {
                fresh.subscribe(number, name, filter.clone());
            }
        }
        for (number, client) in self.clients.iter().enumerate() {
            for (name, (filter, by)) in &client.memberships.wanted {
                fresh.join(number, name, filter.clone(), by.as_deref());
            }
        }
        for (client, filter) in self.oracle.replays.active() {
            fresh.subscribe_since(client, filter.clone(), Duration::ZERO);
        }
        for ((_, name), client, filter) in self.oracle.durable.subscriptions() {
            fresh.subscribe_durably(client, name, filter.clone(), false);
        }
    }
}

/// Removes the fields that differ between equivalent networks: incarnations, counters, link ids and events.
fn plain(mut status: Status) -> Status {
    status.incarnation = 0;
    status.complete |= status.scope == NO_PUBLISHERS;
    status.counters = Counters::default();
    // If several roots cover a filter, the choice depends on the order of insertion.
    status.roots.clear();
    status.reliable = ReliableStatus::default();
    status.scope = canonical_scope(&status.scope);
    for broker in &mut status.brokers {
        broker.scope = canonical_scope(&broker.scope);
    }
    for it in &mut status.durable.subscriptions {
        let (name, filter) = (std::mem::take(&mut it.name), std::mem::take(&mut it.filter));
        *it = DurableSubscriptionStatus { name, filter, ..DurableSubscriptionStatus::default() };
    }
    // Events that wait for a returning member are not part of the tables.
    status.groups.retain(|group| group.members > 0);
    for group in &mut status.groups {
        group.in_hand = 0;
        group.waiting = 0;
        group.done = 0;
    }
    for link in &mut status.links {
        link.link = 0;
        link.control_sent = 0;
        link.control_received = 0;
        link.events_sent = 0;
        link.events_received = 0;
        link.round_trip_us = None;
    }
    for leaf in &mut status.leaves {
        leaf.scope = canonical_scope(&leaf.scope);
        leaf.link = 0;
        leaf.control_sent = 0;
        leaf.control_received = 0;
        leaf.events_sent = 0;
        leaf.events_received = 0;
    }
    status.leaves.sort_by(|a, b| a.id.cmp(&b.id));
    if let Some(uplink) = &mut status.uplink {
        uplink.control_sent = 0;
        uplink.control_received = 0;
        uplink.events_sent = 0;
        uplink.events_received = 0;
        // A fresh build has no events that an offline leaf has buffered.
        (uplink.link, uplink.kept_events) = (None, 0);
    }
    status.links.sort_by(|a, b| a.neighbour.cmp(&b.neighbour));
    status
}

/// The canonical text of a scope.
fn canonical_scope(scope: &str) -> String {
    read_filter(scope).map_or(scope.to_owned(), |filter| filter.to_string())
}

/// Describes the differences between two statuses.
fn differences(mine: &Status, other: &Status) -> String {
    let (mine, other) = (json(mine), json(other));
    let mut words = Vec::new();
    for (key, is) in &mine {
        let should = &other[key];
        match (is, should) {
            (Value::Array(is), Value::Array(should)) => {
                let only = |these: &[Value], those: &[Value]| -> Vec<String> {
                    these.iter().filter(|entry| !those.contains(entry)).map(Value::to_string).collect()
                };
                let (more, less) = (only(is, should), only(should, is));
                if !more.is_empty() || !less.is_empty() {
                    words.push(format!("{key} has {} instead of {}", more.join(", "), less.join(", ")));
                }
            }
            _ if is != should => words.push(format!("{key} is {is} instead of {should}")),
            _ => {}
        }
    }
    words.join("; ")
}

fn json(status: &Status) -> serde_json::Map<String, Value> {
    match serde_json::to_value(status) {
        Ok(Value::Object(fields)) => fields,
        Ok(_) | Err(_) => unreachable!("a status is a structure of plain fields"),
    }
}
