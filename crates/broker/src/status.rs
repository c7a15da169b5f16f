//! Helpers that build a broker's [`Status`](crate::Status).

use crate::envelope::restore_tests;
use crate::overlay::interest::Network;
use crate::{BrokerId, BrokerStatus, ImperfectStatus, MergingStatus, PredicateStatus, RootStatus};
use enroute_covering::{Budget, MergingConfig, PredicateSummary, RootSummary};
use std::fmt;

pub(super) const MAX_LISTED_ROOTS: usize = 8;
/// The number of characters of a filter that are shown. A filter can have megabytes.
const MAX_FILTER_CHARS: usize = 500;

/// Formats a filter, truncated to [`MAX_FILTER_CHARS`].
pub(crate) fn abbreviate(what: &impl fmt::Display) -> String {
    format!("{what:.MAX_FILTER_CHARS$}")
}

pub(super) fn predicate_status(summary: PredicateSummary) -> PredicateStatus {
    PredicateStatus {
        attribute: summary.attribute.to_string(),
        roots: summary.users as u64,
        predicates: summary.shape.map(|shape| shape.predicates as u64),
        depth: summary.shape.map(|shape| shape.depth as u64),
    }
}

pub(super) fn root_status(summary: &RootSummary) -> RootStatus {
    RootStatus {
        filter: abbreviate(&restore_tests(&summary.conjunction)),
        subscriptions: summary.owners as u64,
        example: summary.example.as_ref().map(|example| abbreviate(&restore_tests(example))),
    }
}

pub(super) fn merging_status(net: &Network) -> Option<MergingStatus> {
    let MergingConfig { perfect, imperfect } = net.cx.config.merging;
    let budget = |Budget { filters, false_interest }| ImperfectStatus {
        filters: filters as u64,
        false_interest,
        estimate: net.interest.local().false_interest(),
    };
    (perfect || imperfect.is_some()).then(|| MergingStatus { perfect, imperfect: imperfect.map(budget) })
}

/// The scope of a core broker, or of this leaf. That of a leaf includes the advertisements of the lower ones.
pub(super) fn describe_scope(broker: BrokerId, net: &Network) -> String {
    let scope = net.router.topology().scope(broker);
    scope.describe_unless(net.interest.hides_other_filters() && net.interest.leaves.has_had_advertisements())
}

pub(super) fn broker_status(broker: BrokerId, net: &Network) -> BrokerStatus {
    let record = net.router.topology().link_state(broker);
    let route = net.router.topology().route(broker);
    BrokerStatus {
        id: broker.to_string(),
        peer_id: record.map_or(String::new(), |record| record.peer_id.to_string()),
        reachable: route.is_some() || broker == net.cx.identity.id,
        next_hop: route.map(|route| route.next_hop.to_string()),
        parent: net.router.topology().predecessor(broker).map(|parent| parent.to_string()),
        distance: route.map_or(0, |route| route.distance.cost),
        neighbours: record.iter().flat_map(|record| &record.links).map(|link| link.neighbour.to_string()).collect(),
        addresses: record.map_or(Vec::new(), |record| record.addresses.clone()),
        scope: describe_scope(broker, net),
        interest: net.interest.remote().count(broker),
        announced: net.interest.announcements().announced_to(broker),
    }
}
