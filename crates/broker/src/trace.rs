//! Explains where an event would go, and why other filters reject it. Tracing sends and counts nothing.
//!
//! The recipients come from the functions that forwarding calls. This module only finds the filters that explain them.
//! A leaf whose invitation has filters says whether another broker wants the event, but never why.

use crate::common::TestRestorer;
use crate::envelope::reserved::PARENT;
use crate::envelope::reserved::attribute::ENROUTE_PREFIX;
use crate::envelope::{GroupMarker, has_reserved_constraint};
use crate::overlay::interest::{FilterSet, Network};
use crate::overlay::subscribers::Subscription;
use crate::status::abbreviate;
use crate::{AnnouncedFilter, Bound, BrokerId, BrokerTrace, ClientId, LinkId, SubscriptionTrace, Verdict};
use enroute_filter::{Conjunction, Event, Filter, Test, Timestamp, Value, ValueRef, ValueSet};
use enroute_types::diagnostics::is_internal_filter;
use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::fmt::Display;

/// The maximum number of conjunctions that are searched for matches and near misses. It applies separately to plain
/// subscriptions, durable subscriptions, groups and other brokers.
const MAX_COMPARED: usize = 1 << 14;
/// The maximum number of non-matching subscriptions of each kind in a trace.
const MAX_NEAR_MISSES: usize = 10;
/// The maximum numbers of matching subscriptions and of brokers in a trace.
const MAX_LISTED: usize = 10_000;

pub(super) fn trace_brokers(tracer: &mut Tracer<'_>, net: &mut Network) -> Vec<BrokerTrace> {
    let recipients: BTreeSet<_> = net.interest.interested(tracer.event).iter().map(|owner| BrokerId(owner.0)).collect();
    let net = &*net;
    let others = net.router.topology().brokers().filter(|&broker| broker != net.cx.identity.id).take(MAX_LISTED);
    let trace = |id: BrokerId| {
        let filters = net.interest.remote().filters_of(id);
        let verdict = tracer.bounded(recipients.contains(&id), net.interest.bounds().of(id), filters);
        BrokerTrace { id: id.to_string(), path: net.router.path_to(id, &net.cx), verdict }
    };
    others.map(trace).collect()
}

pub(super) fn trace_leaves(tracer: &mut Tracer<'_>, net: &mut Network) -> Vec<BrokerTrace> {
    let recipients: BTreeSet<_> = net.interest.leaves.recipients(tracer.event).into_iter().collect();
    let trace = |(link, id, filters): (LinkId, BrokerId, &FilterSet)| {
        let filters = filters.iter().map(|(filter, _)| filter);
        let wants = recipients.contains(&link);
        let verdict = match net.interest.hides_other_filters() {
            true => unexplained(wants),
            false => tracer.bounded(wants, net.interest.leaves.bound_on(link), filters),
        };
        BrokerTrace { id: id.to_string(), path: vec![id.to_string()], verdict }
    };
    net.interest.leaves.interests().take(MAX_LISTED).map(trace).collect()
}

pub(super) fn trace_parent(tracer: &mut Tracer<'_>, net: &mut Network) -> Option<BrokerTrace> {
    let id = net.interest.uplink.as_ref()?.parent()?.to_string();
    let wants = net.interest.would_send_up(tracer.event, &net.cx);
    let verdict = match net.interest.confinement().filter(|bound| !bound.may_publish(tracer.event)) {
        Some(bound) => tracer.broker(wants, bound.publish.conjunctions().iter().cloned().map(RemoteFilter::plain)),
        None if net.interest.hides_other_filters() => unexplained(wants),
        None => tracer.bounded(wants, None, net.interest.remote().filters_of(PARENT)),
    };
    Some(BrokerTrace { path: vec![id.clone()], id, verdict })
}

fn unexplained(wants: bool) -> Verdict {
    Verdict { wants, ..Verdict::default() }
}

/// The nearest misses among durable subscriptions, which have no client.
pub(super) fn durable_misses<'a>(
    event: &Event,
    filters: impl Iterator<Item = (&'a str, &'a Filter)>,
) -> Vec<SubscriptionTrace> {
    Tracer::new(event, 0).near_misses(filters.map(|(name, filter)| (ClientId(0), name, filter)))
}

/// The nearest misses among the members of groups that get nothing. One member stands for all with the same filter.
pub(super) fn group_misses<'a>(
    event: &Event,
    members: impl Iterator<Item = Traced<'a>>,
    matching: &[String],
) -> Vec<SubscriptionTrace> {
    let matching: BTreeSet<&str> = matching.iter().map(String::as_str).collect();
    let mut seen = BTreeSet::new();
    let missing = members.filter(|&(_, group, filter)| !matching.contains(group) && seen.insert((group, filter)));
    Tracer::new(event, 0).near_misses(missing)
}

/// A subscription or a replay: its client, name and filter.
type Traced<'a> = (ClientId, &'a str, &'a Filter);

pub(super) fn traced((client, subscription): (ClientId, &Subscription)) -> Traced<'_> {
    (client, subscription.name.text(), &subscription.filter)
}

/// A conjunction of another broker's interest or invitation.
struct RemoteFilter {
    conjunction: Conjunction,
    is_of_group: bool,
}

impl RemoteFilter {
    fn plain(conjunction: Conjunction) -> RemoteFilter {
        RemoteFilter { conjunction, is_of_group: false }
    }

    fn announced(filter: &AnnouncedFilter) -> RemoteFilter {
        match GroupMarker::detach(filter) {
            Some((_, conjunction)) => RemoteFilter { conjunction, is_of_group: true },
            None => RemoteFilter::plain(filter.or_always()),
        }
    }
}

/// Explains why filters match an event or not, within a budget.
pub(super) struct Tracer<'e> {
    event: &'e Event,
    /// The number of conjunctions that may still be examined.
    left: usize,
    /// The number of brokers still to be traced. Each gets an equal share of `left`, and at least one conjunction.
    brokers: usize,
    restorer: TestRestorer<'e>,
}

/// The distance of a conjunction from a match. The fields are compared in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Distance {
    is_miss: bool,
    /// A user's filter explains more than one of Enroute's own, however close that is.
    is_internal: bool,
    /// The number of failing predicates.
    failures: usize,
    /// Their total distance, as the bits of a float, which sort like the float if it is not negative.
    total: u64,
}

impl Distance {
    const MAX: Distance = Distance { is_miss: true, is_internal: true, failures: usize::MAX, total: u64::MAX };
}

impl<'e> Tracer<'e> {
    /// A tracer that shares its limit among this many other brokers.
    pub(super) fn new(event: &'e Event, brokers: usize) -> Tracer<'e> {
        Tracer { event, left: MAX_COMPARED, brokers, restorer: TestRestorer::new(event) }
    }

    /// The verdict for the matching or closest conjunction.
    fn verdict(&mut self, wants: bool, conjunctions: impl Iterator<Item = Conjunction>) -> (Distance, Verdict) {
        let looked_at = conjunctions.inspect(|_| self.left = self.left.saturating_sub(1));
        let judged = looked_at.map(|one| (distance(&one, self.event), one));
        let closest = judged.min_by_key(|(distance, _)| *distance);
        // The budget may have run out before the matching conjunction.
        let Some((distance, closest)) = closest.filter(|(distance, _)| !wants || !distance.is_miss) else {
            return (Distance::MAX, unexplained(wants));
        };
        let fails = failing(&closest, self.event).map(|(what, _)| abbreviate(&what)).collect();
        (distance, Verdict { wants, fails, filter: Some(abbreviate(&closest)) })
    }

    fn broker(&mut self, wants: bool, filters: impl Iterator<Item = RemoteFilter>) -> Verdict {
        let share = self.left / self.brokers.max(1);
        self.brokers = self.brokers.saturating_sub(1);
        let mut explaining = Vec::new();
        for filter in filters.filter(|it| !has_reserved_constraint(&it.conjunction)).take(share.max(1)) {
            let conjunction = self.restorer.restore(filter.conjunction);
            // A group that matches says nothing about this broker, because a member at another may get the event.
            if !filter.is_of_group || !conjunction.matches(self.event) {
                explaining.push(conjunction);
            }
        }
        self.verdict(wants, explaining.into_iter()).1
    }

    /// As [`Tracer::broker`], but shows the broker's invitation if that excludes the event.
    fn bounded(
        &mut self,
        wants: bool,
        bound: Option<&Bound>,
        filters: impl Iterator<Item: Borrow<AnnouncedFilter>>,
    ) -> Verdict {
        match bound.filter(|bound| !bound.may_get(self.event)) {
            Some(bound) => self.broker(wants, bound.subscribe.conjunctions().iter().cloned().map(RemoteFilter::plain)),
            None => self.broker(wants, filters.map(|filter| RemoteFilter::announced(filter.borrow()))),
        }
    }

    fn subscription(&mut self, wants: bool, (client, name, filter): Traced<'_>) -> (Distance, SubscriptionTrace) {
        let conjunctions = filter.conjunctions().iter().take(self.left.max(1));
        let (distance, verdict) = self.verdict(wants, conjunctions.cloned());
        (distance, SubscriptionTrace { client: client.0, name: name.to_owned(), verdict })
    }

    /// Traces all matching subscriptions and the nearest misses.
    pub(super) fn subscriptions<'a>(
        &mut self,
        matching: impl Iterator<Item = Traced<'a>>,
        all: impl Iterator<Item = Traced<'a>>,
    ) -> Vec<SubscriptionTrace> {
        let mut traces: Vec<_> = matching.take(MAX_LISTED).map(|one| self.subscription(true, one).1).collect();
        traces.extend(self.near_misses(all));
        traces
    }

    fn near_misses<'a>(&mut self, all: impl Iterator<Item = Traced<'a>>) -> Vec<SubscriptionTrace> {
        let others = all.filter(|(_, _, filter)| !filter.matches(self.event)).take(self.left.max(MAX_NEAR_MISSES));
        let others: Vec<_> = others.collect();
        let mut close: Vec<_> = others.into_iter().map(|one| self.subscription(false, one)).collect();
        close.sort_by_key(|(distance, _)| *distance);
        close.truncate(MAX_NEAR_MISSES);
        close.into_iter().map(|(_, trace)| trace).collect()
    }
}

/// The conditions that an event fails in the closest alternative of a filter, as a trace names them.
pub fn failed_conditions(filter: &Filter, event: &Event) -> Vec<String> {
    Tracer::new(event, 0).verdict(false, filter.conjunctions().iter().cloned()).1.fails
}

fn distance(conjunction: &Conjunction, event: &Event) -> Distance {
    let (count, by) = failing(conjunction, event).fold((0, 0.0), |(count, by), (_, more)| (count + 1, by + more));
    // The first test avoids formatting the filters of users.
    let is_internal = conjunction.constraints().first().is_some_and(|it| it.attribute().starts_with(ENROUTE_PREFIX))
        && is_internal_filter(&abbreviate(conjunction));
    Distance { is_miss: count > 0, is_internal, failures: count, total: by.to_bits() }
}

/// The predicates of a conjunction that an event fails, each with its distance.
fn failing<'a>(conjunction: &'a Conjunction, event: &'a Event) -> impl Iterator<Item = (&'a dyn Display, f64)> {
    let constraints = conjunction.own_constraints().filter_map(|one| {
        let event = event.expanded();
        let value = event.get(one.attribute());
        let values = if let Test::In(values) = one.test() { Some(values) } else { None };
        (!one.matches(value)).then(|| (one as &dyn Display, value_distance(values, value)))
    });
    let formulas = conjunction.formulas().iter().filter(|one| !one.matches(event)).map(|one| {
        let value = one.formula().evaluate(event);
        (one as &dyn Display, value_distance(Some(one.values()), value.as_ref().map(Value::as_ref)))
    });
    constraints.chain(formulas)
}

/// The distance of a value from a set: less than 1 for a number or a time, 2 for a missing value, and otherwise 1.
fn value_distance(wanted: Option<&ValueSet>, value: Option<ValueRef<'_>>) -> f64 {
    let Some(value) = value else { return 2.0 };
    let gap = wanted.and_then(|wanted| match value {
        ValueRef::Int(int) => number_distance(wanted, int as f64),
        ValueRef::Float(float) => number_distance(wanted, float),
        ValueRef::Time(time) => time_distance(wanted, time),
        ValueRef::Bool(_) | ValueRef::String(_) => None,
    });
    gap.map_or(1.0, |gap| 1.0 - 1.0 / (1.0 + gap))
}

fn number_distance(wanted: &ValueSet, number: f64) -> Option<f64> {
    let ends = wanted.numbers().intervals().flat_map(|(first, last)| [first, last]);
    ends.map(|end| (end.to_f64_rounded() - number).abs()).min_by(f64::total_cmp)
}

/// The distance in seconds.
fn time_distance(wanted: &ValueSet, time: Timestamp) -> Option<f64> {
    let ends = wanted.times().intervals().flat_map(|(first, last)| [first, last]);
    ends.map(|end| end.0.abs_diff(time.0) as f64 / 1e9).min_by(f64::total_cmp)
}
