//! Explains where an event would go, and why other filters reject it. Tracing sends and counts nothing.
//!
//! The recipients come from the functions that forwarding calls. This module only finds the filters that explain them.

use crate::common::TestRestorer;
use crate::envelope::has_reserved_constraint;
use crate::envelope::reserved::PARENT;
use crate::envelope::reserved::attribute::ENROUTE_PREFIX;
use crate::interest::{FilterSet, Network};
use crate::status::abbreviate;
use crate::subscribers::Subscription;
use crate::{Bound, BrokerId, BrokerTrace, ClientId, LinkId, SubscriptionTrace, Verdict};
use enroute_filter::{Conjunction, Event, Filter, Test, Timestamp, Value, ValueRef, ValueSet};
use enroute_protocol::diagnostics::is_internal_filter;
use std::collections::BTreeSet;
use std::fmt::Display;

/// The maximum number of conjunctions that are searched for matches and near misses. It applies separately to local
/// clients and to other brokers.
const MAX_COMPARED: usize = 1 << 14;
/// The maximum number of non-matching subscriptions in a trace.
const MAX_NEAR_MISSES: usize = 10;
/// The maximum numbers of matching subscriptions and of brokers in a trace.
const MAX_LISTED: usize = 10_000;

pub(super) fn trace_brokers(tracer: &mut Tracer<'_>, net: &mut Network) -> Vec<BrokerTrace> {
    let recipients: BTreeSet<_> = net.interest.interested(tracer.event).iter().map(|owner| BrokerId(owner.0)).collect();
    let net = &*net;
    let others = net.router.topology().brokers().filter(|&broker| broker != net.cx.identity.id).take(MAX_LISTED);
    let trace = |id: BrokerId| {
        let filters = net.interest.remote().filters_of(id).map(|filter| filter.or_always());
        let verdict = tracer.bounded(recipients.contains(&id), net.interest.bounds().of(id), filters);
        BrokerTrace { id: id.to_string(), path: net.router.path_to(id, &net.cx), verdict }
    };
    others.map(trace).collect()
}

pub(super) fn trace_leaves(tracer: &mut Tracer<'_>, net: &mut Network) -> Vec<BrokerTrace> {
    let recipients: BTreeSet<_> = net.interest.leaves.recipients(tracer.event).into_iter().collect();
    let trace = |(link, id, filters): (LinkId, BrokerId, &FilterSet)| {
        let filters = filters.iter().map(|(filter, _)| filter.or_always());
        let verdict = tracer.bounded(recipients.contains(&link), net.interest.leaves.bound_on(link), filters);
        BrokerTrace { id: id.to_string(), path: vec![id.to_string()], verdict }
    };
    net.interest.leaves.interests().take(MAX_LISTED).map(trace).collect()
}

pub(super) fn trace_parent(tracer: &mut Tracer<'_>, net: &mut Network) -> Option<BrokerTrace> {
    let id = net.interest.uplink.as_ref()?.parent()?.to_string();
    let wants = net.interest.would_send_up(tracer.event, &net.cx);
    let verdict = match net.interest.confinement().filter(|bound| !bound.may_publish(tracer.event)) {
        Some(bound) => tracer.broker(wants, bound.publish.conjunctions().iter().cloned()),
        None => tracer.broker(wants, net.interest.remote().filters_of(PARENT).map(|filter| filter.or_always())),
    };
    Some(BrokerTrace { path: vec![id.clone()], id, verdict })
}

/// A subscription or a replay: its client, name and filter.
type Traced<'a> = (ClientId, &'a str, &'a Filter);

pub(super) fn traced((client, subscription): (ClientId, &Subscription)) -> Traced<'_> {
    (client, subscription.name.text(), &subscription.filter)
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
            return (Distance::MAX, Verdict { wants, ..Verdict::default() });
        };
        let fails = failing(&closest, self.event).map(|(what, _)| abbreviate(&what)).collect();
        (distance, Verdict { wants, fails, filter: Some(abbreviate(&closest)) })
    }

    fn broker(&mut self, wants: bool, filters: impl Iterator<Item = Conjunction>) -> Verdict {
        let share = self.left / self.brokers.max(1);
        self.brokers = self.brokers.saturating_sub(1);
        // The filters of groups are skipped, because they contain a marker besides the members' filter.
        let filters = filters.filter(|one| !has_reserved_constraint(one)).take(share.max(1));
        let filters: Vec<Conjunction> = filters.map(|one| self.restorer.restore(one)).collect();
        self.verdict(wants, filters.into_iter()).1
    }

    /// As [`Tracer::broker`], but shows the broker's invitation if that excludes the event.
    fn bounded(&mut self, wants: bool, bound: Option<&Bound>, filters: impl Iterator<Item = Conjunction>) -> Verdict {
        match bound.filter(|bound| !bound.may_get(self.event)) {
            Some(bound) => self.broker(wants, bound.subscribe.conjunctions().iter().cloned()),
            None => self.broker(wants, filters),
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
        let matching = matching.take(MAX_LISTED).map(|one| self.subscription(true, one));
        let matching: Vec<_> = matching.collect();
        let others = all.filter(|(_, _, filter)| !filter.matches(self.event)).take(self.left.max(MAX_NEAR_MISSES));
        let others: Vec<_> = others.collect();
        let mut close: Vec<_> = others.into_iter().map(|one| self.subscription(false, one)).collect();
        close.sort_by_key(|(distance, _)| *distance);
        close.truncate(MAX_NEAR_MISSES);
        matching.into_iter().chain(close).map(|(_, trace)| trace).collect()
    }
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
