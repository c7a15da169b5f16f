//! Where an event would go, and why not elsewhere. Nothing is sent or counted.

use crate::envelope::reserved::PARENT;
use crate::envelope::uses_reserved_attribute;
use crate::interest::FilterSet;
use crate::interest::Network;
use crate::status::abbreviate;
use crate::subscribers::Subscription;
use crate::{BrokerId, BrokerTrace, LinkId, SubscriptionTrace, Verdict};
use enroute_filter::{Conjunction, Event, Filter, Test, Timestamp, Value, ValueRef, ValueSet};
use std::collections::BTreeSet;
use std::fmt::Display;

/// Conjunctions that are looked through for those that match or come close: of clients here, and as many of other brokers.
pub(super) const MAX_COMPARED: usize = 1 << 14;
/// Subscriptions that do not match, and are told.
const MAX_NEAR_MISSES: usize = 10;
/// Subscriptions, and brokers, that are told.
const MAX_LISTED: usize = 10_000;

pub(super) fn trace_brokers(wanting: &BTreeSet<BrokerId>, tracer: &mut Tracer<'_>, net: &Network) -> Vec<BrokerTrace> {
    let others = net.router.topology().brokers().filter(|&broker| broker != net.cx.identity.id).take(MAX_LISTED);
    let trace = |id: BrokerId| {
        let filters = net.interest.remote().filters_of(id).map(|filter| filter.or_always());
        let verdict = match net.interest.bounds().of(id).filter(|bound| !bound.may_get(tracer.event)) {
            Some(bound) => tracer.broker(false, bound.subscribe.conjunctions().iter().cloned()),
            None => tracer.broker(wanting.contains(&id), filters),
        };
        BrokerTrace { id: id.to_string(), path: net.router.path_to(id, &net.cx), verdict }
    };
    others.map(trace).collect()
}

pub(super) fn trace_leaves(wanting: &BTreeSet<LinkId>, tracer: &mut Tracer<'_>, net: &Network) -> Vec<BrokerTrace> {
    let trace = |(link, id, filters): (LinkId, BrokerId, &FilterSet)| {
        let verdict = tracer.broker(wanting.contains(&link), filters.iter().map(|(filter, _)| filter.or_always()));
        BrokerTrace { id: id.to_string(), path: vec![id.to_string()], verdict }
    };
    net.interest.leaves.interests().take(MAX_LISTED).map(trace).collect()
}

/// Without a lease all goes up, whoever wants it.
pub(super) fn trace_parent(
    wanting: &BTreeSet<BrokerId>,
    tracer: &mut Tracer<'_>,
    net: &Network,
) -> Option<BrokerTrace> {
    let id = net.interest.uplink.as_ref()?.parent()?.to_string();
    let filters = net.interest.remote().filters_of(PARENT).map(|filter| filter.or_always());
    let verdict = tracer.broker(!net.interest.is_leased(&net.cx) || wanting.contains(&PARENT), filters);
    Some(BrokerTrace { path: vec![id.clone()], id, verdict })
}

/// Says why an event is wanted or not, as long as that does not take too long.
pub(super) struct Tracer<'e> {
    pub(super) event: &'e Event,
    /// Conjunctions that may still be looked at.
    pub(super) left: usize,
    /// Brokers that are still to be judged. Each has its share of what is left, and one at least.
    pub(super) brokers: usize,
}

/// How far a conjunction is from matching: how much of it does not hold, and then by how much. The latter is the bits of a float, which from 0
/// on are in the order of the floats.
type Distance = (usize, u64);

impl Tracer<'_> {
    /// By the conjunction that matches, or else comes closest.
    fn verdict(&mut self, wants: bool, conjunctions: impl Iterator<Item = Conjunction>) -> (Distance, Verdict) {
        let looked_at = conjunctions.inspect(|_| self.left = self.left.saturating_sub(1));
        let judged = looked_at.map(|one| (distance(&one, self.event), one));
        let closest = judged.min_by_key(|(distance, _)| *distance);
        // The one that matches may not have been looked at.
        let Some((distance, closest)) = closest.filter(|((fails, _), _)| !wants || *fails == 0) else {
            return ((usize::MAX, 0), Verdict { wants, ..Verdict::default() });
        };
        let fails = failing(&closest, self.event).map(|(what, _)| abbreviate(&what)).collect();
        (distance, Verdict { wants, fails, filter: Some(abbreviate(&closest)) })
    }

    fn broker(&mut self, wants: bool, filters: impl Iterator<Item = Conjunction>) -> Verdict {
        let share = self.left / self.brokers.max(1);
        self.brokers = self.brokers.saturating_sub(1);
        // Those of groups say more than what their members want.
        let filters = filters.filter(|one| !uses_reserved_attribute(&Filter::from(one.clone())));
        self.verdict(wants, filters.take(share.max(1))).1
    }

    fn subscription(
        &mut self,
        wants: bool,
        Subscription { client, name, filter, .. }: &Subscription,
    ) -> (Distance, SubscriptionTrace) {
        let conjunctions = filter.conjunctions().iter().take(self.left.max(1));
        let (distance, verdict) = self.verdict(wants, conjunctions.cloned());
        (distance, SubscriptionTrace { client: client.0, name: name.text().to_string(), verdict })
    }

    /// All that match, and some that come close.
    pub(super) fn subscriptions<'a>(
        &mut self,
        matching: Vec<&Subscription>,
        all: impl Iterator<Item = &'a Subscription>,
    ) -> Vec<SubscriptionTrace> {
        let matching = matching.into_iter().take(MAX_LISTED).map(|one| self.subscription(true, one));
        let matching: Vec<_> = matching.collect();
        let others = all.filter(|other| !other.filter.matches(self.event)).take(self.left.max(MAX_NEAR_MISSES));
        let others: Vec<&Subscription> = others.collect();
        let mut close: Vec<_> = others.into_iter().map(|one| self.subscription(false, one)).collect();
        close.sort_by_key(|(distance, _)| *distance);
        close.truncate(MAX_NEAR_MISSES);
        matching.into_iter().chain(close).map(|(_, trace)| trace).collect()
    }
}

fn distance(conjunction: &Conjunction, event: &Event) -> Distance {
    let (count, by) = failing(conjunction, event).fold((0, 0.0), |(count, by), (_, more)| (count + 1, by + more));
    (count, by.to_bits())
}

/// What of a conjunction does not hold for an event, and by how much.
fn failing<'a>(conjunction: &'a Conjunction, event: &'a Event) -> impl Iterator<Item = (&'a dyn Display, f64)> {
    let constraints = conjunction.own_constraints().filter_map(|one| {
        let value = event.get(one.attribute());
        let values = if let Test::In(values) = one.test() { Some(values) } else { None };
        (!one.matches(value)).then(|| (one as &dyn Display, value_distance(values, value)))
    });
    let formulas = conjunction.formulas().iter().filter(|one| !one.matches(event)).map(|one| {
        let value = one.formula().reckon(event);
        (one as &dyn Display, value_distance(Some(one.values()), value.as_ref().map(Value::as_ref)))
    });
    constraints.chain(formulas)
}

/// How far a value is from those that are wanted: less than 1 for a number or a time, else 1, and 2 if there is no value.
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

/// In seconds.
fn time_distance(wanted: &ValueSet, time: Timestamp) -> Option<f64> {
    let ends = wanted.times().intervals().flat_map(|(first, last)| [first, last]);
    ends.map(|end| end.0.abs_diff(time.0) as f64 / 1e9).min_by(f64::total_cmp)
}
