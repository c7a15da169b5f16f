//! What a broker says of itself when asked: plain numbers for people and programs.

use crate::broker::Broker;
use crate::envelope::reserved::PARENT;
use crate::{BrokerId, BrokerStatus, ImperfectStatus, MergingStatus, PredicateStatus, RootStatus, Status};
use enroute_covering::{Budget, MergingConfig, PredicateSummary, RootSummary};
use std::fmt;

/// Roots that the status lists.
const ROOTS: usize = 8;
/// Characters of a filter that are told: some filters have megabytes.
const SHOWN: usize = 500;

/// What somebody wants, or the beginning of it.
pub(crate) fn in_short(what: &impl fmt::Display) -> String {
    format!("{what:.SHOWN$}")
}

fn predicate_status(summary: PredicateSummary) -> PredicateStatus {
    PredicateStatus {
        attribute: summary.attribute.to_string(),
        roots: summary.users as u64,
        predicates: summary.shape.map(|shape| shape.predicates as u64),
        depth: summary.shape.map(|shape| shape.depth as u64),
    }
}

fn root_status(summary: &RootSummary) -> RootStatus {
    RootStatus {
        filter: in_short(&summary.conjunction),
        subscriptions: summary.owners as u64,
        example: summary.example.as_ref().map(in_short),
    }
}

impl Broker {
    /// A picture of the state. O(links + brokers + their links), and some milliseconds for the predicates of a large
    /// forest.
    pub fn status(&mut self) -> Status {
        Status {
            brokers: self.mesh.topology().brokers().map(|broker| self.broker_status(broker)).collect(),
            unsigned: self.mesh.topology().unsigned(),
            ..self.own_status()
        }
    }

    /// As [`Broker::status`], but without what is known of other brokers.
    pub fn own_status(&mut self) -> Status {
        Status {
            predicates: self.interests.local().predicates().into_iter().map(predicate_status).collect(),
            roots: self.interests.local().clients().largest_roots(ROOTS).iter().flatten().map(root_status).collect(),
            ..self.brief_status()
        }
    }

    /// As [`Broker::own_status`], but without what the forest is made of, which takes time.
    pub fn brief_status(&mut self) -> Status {
        let (subscriptions, advertisements) = self.clients.filters();
        Status {
            id: self.identity.id.to_string(),
            peer_id: self.identity.peer_id.to_string(),
            incarnation: self.identity.incarnation,
            starting: self.mesh.is_starting(),
            complete: self.view_is_complete(),
            links: self.mesh.status(),
            brokers: Vec::new(),
            unsigned: 0,
            clients: self.clients.count() as u64,
            leaves: self.leaves.status(),
            uplink: self.uplink.as_ref().map(|uplink| uplink.status(self.interests.remote().count(PARENT))),
            subscriptions: subscriptions as u64,
            forest_nodes: self.interests.local().clients().len() as u64,
            forest_roots: self.interests.local().root_count() as u64,
            announced: self.interests.announced_count() as u64,
            merging: self.merging_status(),
            predicates: Vec::new(),
            roots: Vec::new(),
            advertisements: advertisements as u64,
            scope: self.mesh.topology().scope(self.identity.id).describe(),
            waiting_publications: self.events.waiting_publications() as u64,
            parked_events: self.events.parked_events() as u64,
            reliable: self.reliable_status(),
            durable: self.durable_status(),
            groups: self.groups.status(),
            counters: self.counters,
        }
    }

    /// Where what goes to another broker goes next, and the sum of the link costs of the whole path; none without a
    /// path.
    pub fn route_to(&self, broker: BrokerId) -> Option<(BrokerId, u64)> {
        self.mesh.topology().route(broker).map(|route| (route.next_hop, route.distance.cost))
    }

    /// How many filters of other brokers are held here, and how many have been told others, each as often as there are
    /// brokers.
    pub fn interest_held_and_told(&self) -> [u64; 2] {
        [self.interests.remote().total(), self.interests.announcements().total_told()]
    }

    /// How many filters of clients and of other brokers an event is matched against.
    pub fn filter_count(&self) -> u64 {
        let remote = self.interests.remote();
        self.clients.subscribers.len() as u64 + remote.total() + remote.count(PARENT)
    }

    fn merging_status(&self) -> Option<MergingStatus> {
        let MergingConfig { perfect, imperfect } = self.config.merging;
        let budget = |Budget { filters, false_interest }| ImperfectStatus {
            filters: filters as u64,
            false_interest,
            estimate: self.interests.local().false_interest(),
        };
        (perfect || imperfect.is_some()).then(|| MergingStatus { perfect, imperfect: imperfect.map(budget) })
    }

    fn broker_status(&self, broker: BrokerId) -> BrokerStatus {
        let record = self.mesh.topology().link_state(broker);
        let route = self.mesh.topology().route(broker);
        BrokerStatus {
            id: broker.to_string(),
            peer_id: record.map_or(String::new(), |record| record.peer_id.to_string()),
            reachable: route.is_some() || broker == self.identity.id,
            next_hop: route.map(|route| route.next_hop.to_string()),
            parent: self.mesh.topology().before(broker).map(|parent| parent.to_string()),
            distance: route.map_or(0, |route| route.distance.cost),
            neighbours: record.iter().flat_map(|record| &record.links).map(|link| link.neighbour.to_string()).collect(),
            addresses: record.map_or(Vec::new(), |record| record.addresses.clone()),
            scope: self.mesh.topology().scope(broker).describe(),
            interest: self.interests.remote().count(broker),
            announced: self.interests.announcements().told(broker),
        }
    }
}
