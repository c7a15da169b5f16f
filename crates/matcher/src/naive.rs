//! The naive scan, which is the reference for testing other engines.

use crate::{Owner, Scratch, SubscriptionId};
use enroute_filter::{Event, Filter};
use std::collections::{BTreeMap, BTreeSet};

/// The reference engine, which calls [`Filter::matches`] for every subscription.
#[derive(Clone, Debug, Default)]
pub struct NaiveScan {
    subscriptions: BTreeMap<SubscriptionId, (Owner, Filter)>,
    by_owner: BTreeMap<Owner, BTreeSet<SubscriptionId>>,
}

impl NaiveScan {
    /// Creates an empty engine.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a subscription. Returns `false` and changes nothing if the id is already in use.
    pub fn insert(&mut self, id: SubscriptionId, owner: Owner, filter: &Filter) -> bool {
        if self.contains(id) {
            return false;
        }
        self.subscriptions.insert(id, (owner, filter.clone()));
        self.by_owner.entry(owner).or_default().insert(id);
        true
    }

    /// Removes a subscription. Returns `false` if the id is unknown.
    pub fn remove(&mut self, id: SubscriptionId) -> bool {
        let Some((owner, _)) = self.subscriptions.remove(&id) else { return false };
        let ids = self.by_owner.get_mut(&owner).expect("every subscription is listed under its owner");
        ids.remove(&id);
        if ids.is_empty() {
            self.by_owner.remove(&owner);
        }
        true
    }

    /// Replaces the contents of `out` with the subscriptions that match the event, each once and in arbitrary order.
    pub fn matches(&self, event: &Event, scratch: &mut Scratch, out: &mut Vec<SubscriptionId>) {
        scratch.counts.tested = self.subscriptions.len();
        out.clear();
        out.extend(self.subscriptions.iter().filter(|(_, (_, filter))| filter.matches(event)).map(|(id, _)| *id));
    }

    /// Replaces the contents of `out` with the sorted owners that have a matching subscription.
    pub fn interested(&self, event: &Event, scratch: &mut Scratch, out: &mut Vec<Owner>) {
        scratch.counts.tested = 0;
        out.clear();
        for (owner, ids) in &self.by_owner {
            let interested = ids.iter().any(|id| {
                scratch.counts.tested += 1;
                self.subscriptions[id].1.matches(event)
            });
            if interested {
                out.push(*owner);
            }
        }
    }

    /// Returns the number of subscriptions.
    pub fn len(&self) -> usize {
        self.subscriptions.len()
    }

    /// Returns whether there are no subscriptions.
    pub fn is_empty(&self) -> bool {
        self.subscriptions.is_empty()
    }

    /// Returns whether a subscription has this id.
    pub fn contains(&self, id: SubscriptionId) -> bool {
        self.subscriptions.contains_key(&id)
    }

    /// Estimates the memory in use, in bytes. The cost is linear in the number of subscriptions.
    pub fn memory_usage(&self) -> usize {
        let subscription = size_of::<(SubscriptionId, (Owner, Filter))>() + size_of::<SubscriptionId>();
        let owner = size_of::<(Owner, BTreeSet<SubscriptionId>)>();
        let filters: usize = self.subscriptions.values().map(|(_, filter)| filter_heap(filter)).sum();
        self.subscriptions.len() * subscription + self.by_owner.len() * owner + filters
    }
}

/// Estimates the heap memory of a filter, from its fixed parts and the encoded size of its operands.
fn filter_heap(filter: &Filter) -> usize {
    let constraint = size_of::<(enroute_filter::Constraint, std::sync::Arc<str>, enroute_filter::Test)>();
    let fixed: usize = filter
        .conjunctions()
        .iter()
        .map(|conjunction| size_of_val(conjunction) + conjunction.constraints().len() * constraint)
        .sum();
    fixed + filter.to_bytes().len()
}
