//! The index of the durable subscriptions, and the times from which they want events.
//!
//! The ledger has their definitions and backlogs. It has no times, because a subscription of an earlier incarnation
//! wants every event that arrives.

use super::lower::Lower;
use super::sets::FilterSets;
use crate::common::invariants::{Checked, ensure};
use crate::common::{Batch, Expense, FilterIndex};
use crate::context::{Context, Waiter};
use crate::journal::{BackfillRange, Entry, Journal, event_size};
use crate::overlay::interest::Network;
use crate::streams::leaf::Wanted;
use crate::{BrokerId, Time};
use enroute_covering::overlaps;
use enroute_filter::{Event, Filter};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct SubscriptionStore {
    /// The filters of the subscriptions that are not sets.
    filters: FilterIndex<Arc<str>>,
    /// The creation times of the subscriptions that this incarnation has created.
    created: BTreeMap<Arc<str>, Time>,
    /// The [histories](super::backfills::handover) of the subscriptions that this incarnation has moved into the past.
    histories: BTreeMap<Arc<str>, BackfillRange>,
    replaced_filters: BTreeMap<Arc<str>, ReplacedFilter>,
}

/// The filter that the feed has served before a subscription was changed.
#[derive(Debug)]
struct ReplacedFilter {
    changed_at: Time,
    filter: Arc<Filter>,
}

/// A backlog that has an event.
pub(super) struct Waiting {
    pub(super) name: Arc<str>,
    /// The event's present age.
    pub(super) age: Duration,
}

/// Filters.
impl SubscriptionStore {
    pub(super) fn check_invariants(&self, journal: &Journal) -> Checked {
        // A log that has failed takes no definitions.
        if journal.failure().is_some() {
            return Ok(());
        }
        let subscriptions = &journal.ledger().subscriptions;
        for name in self.created.keys().chain(self.histories.keys()).chain(self.replaced_filters.keys()) {
            ensure!(subscriptions.contains_key(name), "the start of {name} has outlived its subscription");
        }
        let has_only_sets = subscriptions.values().all(|it| it.set.is_some());
        ensure!(self.filters.is_empty() == has_only_sets, "the indexed subscriptions differ from the stored ones");
        Ok(())
    }

    /// Whether there are no subscriptions other than sets.
    pub(super) fn is_empty(&self) -> bool {
        self.filters.is_empty()
    }

    pub(super) fn match_batch(&mut self, batch: &mut Batch) {
        self.filters.match_batch(batch);
    }

    pub(super) fn matches(&mut self, event: &Event) -> Vec<Arc<str>> {
        self.filters.matches(event)
    }

    pub(super) fn most_expensive(&self) -> Option<Expense<'_>> {
        self.filters.most_expensive(|name| format!("durable subscription '{name}'"))
    }

    /// Registers the subscriptions of a checkpoint with the matcher.
    pub(super) fn register_recovered(&mut self, journal: &Journal, net: &mut Network) {
        let subscriptions = journal.ledger().subscriptions.iter().filter(|(_, it)| it.set.is_none());
        let subscriptions: Vec<_> = subscriptions.map(|(name, it)| (name.clone(), it.filter.clone())).collect();
        for (name, filter) in subscriptions {
            self.register(&name, &filter, net);
        }
    }

    /// Registers a subscription's filter with the matcher and the network, in place of its previous one.
    pub(super) fn register(&mut self, name: &Arc<str>, filter: &Arc<Filter>, net: &mut Network) {
        let id = net.cx.new_subscription_id();
        let replaced = self.filters.insert(id, name.clone(), filter);
        net.interest.replace_subscriptions(&[(id, filter.clone())], replaced.as_slice(), &mut net.router, &mut net.cx);
    }

    pub(super) fn unregister(&mut self, name: &Arc<str>, net: &mut Network) {
        let removed = self.filters.remove(name);
        net.interest.replace_subscriptions(&[], removed.as_slice(), &mut net.router, &mut net.cx);
    }

    /// Adds an event that is about to be appended to the backlogs of the subscriptions that match it, and returns them.
    pub(super) fn add_to_backlog(&mut self, event: &Event, journal: &mut Journal, cx: &Context) -> Vec<Arc<str>> {
        let names = self.filters.matches(event);
        journal.count_waiting(&names, event_size(event), cx);
        names
    }

    /// The subscriptions that have an entry's event in their backlog, expired or not.
    pub(super) fn backlogs_with(&mut self, entry: &Entry, journal: &Journal, cx: &Context) -> Vec<Waiting> {
        let Some(event) = &entry.event else { return Vec::new() };
        let names = match entry.record.as_queued() {
            Some(message) => vec![message.set.clone()],
            None => self.filters.matches(event),
        };
        let with_age = |name: Arc<str>| {
            let subscription = journal.ledger().subscriptions.get(&name).filter(|it| !it.acked.has(entry.at))?;
            let (_, age) = subscription.offer(&name, cx.identity.id, entry)?;
            Some(Waiting { name, age: age + journal.age_with_downtime(entry.at, entry.stored, cx) })
        };
        names.into_iter().filter_map(with_age).collect()
    }
}

/// Starts.
impl SubscriptionStore {
    pub(super) fn note_created(&mut self, name: &Arc<str>, now: Time) {
        self.created.insert(name.clone(), now);
    }

    /// The time when a subscription was created, unless an earlier incarnation did that.
    pub(super) fn created_at(&self, name: &str) -> Option<Time> {
        self.created.get(name).copied()
    }

    pub(super) fn begin_history(&mut self, name: &Arc<str>, range: BackfillRange) {
        self.histories.insert(name.clone(), range);
    }

    pub(super) fn end_history(&mut self, name: &str) {
        self.histories.remove(name);
    }

    /// Whether a subscription's history includes a durable event of this age.
    pub(super) fn is_in_history(&self, name: &str, age: Duration, journal: &Journal, cx: &Context) -> bool {
        self.histories.get(name).is_some_and(|history| age <= history.length(journal.lifetime(cx)))
    }

    /// The subscriptions with a history that miss the events of a gap from before this run. Those from the start ask
    /// only for the events that are retained, so a source's retention is no gap for them.
    pub(super) fn missing_history(&self, is_retention: bool) -> Vec<Arc<str>> {
        let concerned = self.histories.iter().filter(|(_, it)| it.since.is_some() || !is_retention);
        concerned.map(|(name, _)| name.clone()).collect()
    }

    /// Remembers the filter of a subscription before it is replaced, so that only the new part gets a new start.
    pub(super) fn note_replaced_filter(&mut self, name: &Arc<str>, lower: &Lower, now: Time) {
        if let Some(old) = lower.journal.ledger().subscriptions.get(name)
            && self.replaced_filters.get(name).is_none_or(|it| lower.leaf_streams.is_settled(it.changed_at))
        {
            self.replaced_filters.insert(name.clone(), ReplacedFilter { changed_at: now, filter: old.filter.clone() });
        }
    }

    /// Forgets the start of a subscription that ends.
    pub(super) fn forget_start(&mut self, name: &str) {
        self.created.remove(name);
        self.histories.remove(name);
        self.replaced_filters.remove(name);
    }

    /// The sources that a subscription has been notified of as unreachable, and has not caught up with.
    pub(super) fn delayed_sources(&self, name: &str, cx: &Context) -> BTreeSet<BrokerId> {
        let created = self.created_at(name);
        let shared =
            cx.delays.of(&Waiter::Stored).filter(|(_, delay)| created.is_none_or(|at| at <= delay.reported_at));
        shared.chain(cx.delays.of(&Waiter::Subscription(name.into()))).map(|((source, _), _)| *source).collect()
    }

    /// The filters of all durable subscriptions and stored sessions. `to_local` converts the times of sets.
    pub(super) fn wanted<'a>(
        &self,
        sets: &'a FilterSets,
        journal: &'a Journal,
        to_local: impl Fn(Time) -> Time,
    ) -> Wanted<'a> {
        let mut wanted = Vec::new();
        for (name, subscription) in &journal.ledger().subscriptions {
            if subscription.set.is_some() {
                wanted.extend(sets.wanted(name).into_iter().map(|(since, it)| (to_local(since), it)));
                continue;
            }
            let created =
                self.created.get(name).filter(|_| !self.histories.contains_key(name)).copied().unwrap_or_default();
            let start = |new| match self.replaced_filters.get(name) {
                Some(ReplacedFilter { changed_at, filter: old })
                    if !old.conjunctions().iter().any(|old| overlaps(old, new)) =>
                {
                    *changed_at
                }
                _ => created,
            };
            wanted.extend(subscription.filter.conjunctions().iter().map(|it| (start(it), it)));
        }
        let sessions = journal.ledger().sessions.sessions.values().filter(|session| session.subscriptions > 0);
        for keyed in sessions.flat_map(|session| &session.values) {
            let conjunctions = keyed.value.filter.iter().flat_map(|filter| filter.conjunctions());
            wanted.extend(conjunctions.map(|it| (keyed.subscribed_at, it)));
        }
        Wanted(wanted)
    }
}
