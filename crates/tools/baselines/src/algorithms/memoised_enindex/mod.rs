//! Enindex (Cui, Wu, Zhou et al., Knowledge-Based Systems 110, 2016, 110-120) with colours and balancing, evaluating
//! each predicate at most once per event. `enindex.rs` has the algorithm exactly as published. There are four
//! structures:
//!
//! - **Predicate lists.** Constraints are split into predicates (attribute, operator, operand), so `E between 2 and 9`
//!   becomes `E >= 2` and `E <= 9`. Each distinct predicate is stored once, sorted by attribute, operator and operand.
//! - **Entries.** An entry is the paper's subscription: pointers to predicates, and a count. A conjunction is one
//!   entry. So is a product of small disjunctions: the pointers of each disjunction share a *colour*, which counts
//!   once. Any other filter has one entry per conjunction, and its subscription is reported once.
//! - **Key attributes and subscription lists.** Each entry is in the list L(a) of a *key*, an attribute that every
//!   matching event has. If matching events only have one of several attributes, the entry is in the list of each. If
//!   an event can match without any attribute (TRUE, `a IS NULL`), the entry is in a short list that every event
//!   visits.
//! - **Counts.** An event visits the lists of its attributes. An entry's count is decremented for each true plain
//!   pointer and for each colour with a true pointer, and zero is a match. Matching works on a copy of the count, and
//!   abandons an entry at its first false plain pointer.
//!
//! A predicate is evaluated when the event first needs it, and the result is cached.
//!
//! The `lists` module keeps the number and length of the lists near the square root of the number of entries, without
//! ever rebuilding the index.
//!
//! The `split` module has the table that maps constraints to predicates. Inside a colour that spans attributes, a
//! constraint that needs two predicates becomes one that tests the whole set.

#[cfg(test)]
mod build;
mod colours;
mod entry;
mod lists;
mod predicate;
mod predicates;
mod scratch;
mod split;
#[cfg(test)]
mod tests;

use crate::Engine;
use crate::index::slab::Slab;
use colours::Group;
use enroute_filter::{Conjunction, Event, Filter, Limits};
use enroute_matcher::SubscriptionId;
use entry::{Entry, PLAIN, Pointer};
use lists::SubscriptionLists;
use predicate::AttributeValue;
use predicates::PredicateLists;
use scratch::Scratch;
use std::collections::HashMap;

/// Subscriptions grouped by key attribute, over shared predicates. See the [module documentation](self).
///
/// An update costs O(log list length) per predicate of the subscription. The same sequence of updates always gives the
/// same index.
#[derive(Clone, Debug, Default)]
pub(crate) struct Enindex {
    predicates: PredicateLists,
    entries: Slab<Entry>,
    lists: SubscriptionLists,
    subscriptions: Slab<Subscription>,
    by_id: HashMap<SubscriptionId, u32>,
    scratch: Scratch,
}

#[derive(Clone, Debug)]
struct Subscription {
    id: SubscriptionId,
    entries: Box<[u32]>,
    /// The filter, if it has expressions. Its entries then describe a wider filter, and their matches are verified.
    check: Option<Box<Filter>>,
}

impl Enindex {
    /// Stores a subscription with its entries and predicates, without listing it. Returns `None` if the id already
    /// exists.
    fn store(&mut self, id: SubscriptionId, filter: &Filter) -> Option<Box<[u32]>> {
        if self.by_id.contains_key(&id) {
            return None;
        }
        let has_formulas = filter.conjunctions().iter().any(|conjunction| !conjunction.formulas().is_empty());
        let check = has_formulas.then(|| Box::new(filter.clone()));
        let wider = has_formulas.then(|| {
            let conjunctions = filter.conjunctions().iter().map(Conjunction::without_formulas);
            Filter::any_of(conjunctions, &Limits::default()).unwrap_or_else(|_| Filter::always())
        });
        let subscription = self.subscriptions.insert(Subscription { id, entries: Box::default(), check });
        self.by_id.insert(id, subscription);
        let mut numbers = Vec::new();
        for groups in colours::entries(wider.as_ref().unwrap_or(filter)) {
            let entry = self.entry(subscription, &groups);
            self.lists.count_users(&entry.keys);
            numbers.push(self.entries.insert(entry));
        }
        let numbers = numbers.into_boxed_slice();
        self.subscriptions[subscription].entries = numbers.clone();
        Some(numbers)
    }

    /// Algorithms 2 and 3 for one entry: finds or stores its predicates, and points to them.
    fn entry(&mut self, subscription: u32, groups: &[Group]) -> Entry {
        let (mut plain, mut coloured, mut colour) = (Vec::new(), Vec::new(), PLAIN);
        for group in groups {
            let is_plain = group.len() == 1;
            colour += u32::from(!is_plain);
            for (attribute, predicate) in group {
                let predicate = self.predicates.acquire(attribute, predicate);
                if is_plain {
                    plain.push(Pointer { predicate, colour: PLAIN });
                } else {
                    coloured.push(Pointer { predicate, colour });
                }
            }
        }
        plain.append(&mut coloured);
        let count = groups.len() as u32;
        let keys = colours::keys(&plain, &self.predicates);
        Entry { subscription, count, pointers: plain.into(), keys, postings: Vec::new() }
    }

    /// The outer loop of algorithm 4: calls `test` for every entry that is listed under one of the event's attributes
    /// or has no key.
    fn visit<'e>(
        &self,
        event: &'e Event,
        scratch: &mut Scratch,
        mut test: impl FnMut(&Entry, &[AttributeValue<'e>], &mut Scratch),
    ) {
        let mut readings = Vec::with_capacity(event.attribute_count());
        let mut keys = Vec::with_capacity(event.attribute_count());
        self.predicates.read(event, |attribute, reading| {
            scratch.set_reading(attribute, readings.len());
            readings.push(reading);
            keys.push(attribute);
        });
        let listed = keys.iter().flat_map(|&attribute| self.lists.list(attribute));
        for &number in self.lists.unkeyed().iter().chain(listed) {
            test(&self.entries[number], &readings, scratch);
        }
    }

    /// An entry's count, minus one per true plain pointer and per colour with a true pointer. Zero is a match.
    ///
    /// With `STOP`, returns at the first false plain pointer, because the count can no longer reach zero.
    fn remaining_count<const STOP: bool>(
        &self,
        entry: &Entry,
        readings: &[AttributeValue<'_>],
        scratch: &mut Scratch,
    ) -> u32 {
        let mut left = entry.count;
        let mut last_taken = PLAIN;
        for pointer in &entry.pointers {
            let plain = pointer.colour == PLAIN;
            if !plain && pointer.colour == last_taken {
                continue;
            }
            let truth = scratch.evaluate(pointer.predicate, |scratch| {
                let place = scratch.reading(self.predicates.attribute(pointer.predicate));
                self.predicates.predicate(pointer.predicate).holds(place.map(|place| readings[place]))
            });
            if truth {
                left -= 1;
                last_taken = pointer.colour;
            } else if plain && STOP {
                break;
            }
        }
        left
    }
}

impl Engine for Enindex {
    fn name(&self) -> &'static str {
        "enindex"
    }

    fn insert(&mut self, id: SubscriptionId, filter: &Filter) -> bool {
        let Some(entries) = self.store(id, filter) else { return false };
        for number in entries {
            self.lists.add(number, &mut self.entries, &self.predicates);
        }
        true
    }

    fn remove(&mut self, id: SubscriptionId) -> bool {
        let Some(number) = self.by_id.remove(&id) else { return false };
        let subscription = self.subscriptions.remove(number);
        for &number in &subscription.entries {
            let entry = self.entries.remove(number);
            self.lists.remove(&entry, &mut self.entries, &self.predicates);
            for pointer in &entry.pointers {
                self.predicates.release(pointer.predicate);
            }
        }
        if self.is_empty() {
            *self = Self::default();
        }
        true
    }

    fn matches(&mut self, event: &Event, out: &mut Vec<SubscriptionId>) {
        out.clear();
        let mut scratch = std::mem::take(&mut self.scratch);
        scratch.begin(self.predicates.predicate_bound(), self.predicates.attribute_bound(), self.subscriptions.bound());
        self.visit(event, &mut scratch, |entry, readings, scratch| {
            if self.remaining_count::<true>(entry, readings, scratch) == 0 && scratch.report(entry.subscription) {
                let Subscription { id, check, .. } = &self.subscriptions[entry.subscription];
                if check.as_ref().is_none_or(|filter| filter.matches(event)) {
                    out.push(*id);
                }
            }
        });
        self.scratch = scratch;
        out.sort_unstable();
    }

    fn len(&self) -> usize {
        self.by_id.len()
    }

    fn memory_usage(&self) -> usize {
        let entry = |entry: &Entry| {
            size_of_val(&*entry.pointers)
                + entry.keys.memory_usage()
                + entry.postings.capacity() * size_of::<entry::Posting>()
        };
        let numbers: usize = self.subscriptions.values().map(|subscription| size_of_val(&*subscription.entries)).sum();
        self.predicates.memory_usage()
            + self.entries.memory_usage()
            + self.entries.values().map(entry).sum::<usize>()
            + self.lists.memory_usage()
            + self.subscriptions.memory_usage()
            + numbers
            + self.by_id.capacity() * size_of::<(SubscriptionId, u32)>()
    }
}
