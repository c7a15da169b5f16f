//! One matcher for the filters of all sets.

use super::outline::{MAX_CONJUNCTIONS, Outline};
use crate::Time;
use crate::common::invariants::{Checked, ensure};
use crate::common::{Batch, CleanupBudget, Expense, Matcher};
use crate::durable::schedule::{Schedule, Task};
use crate::journal::Journal;
use enroute_covering::filter_covers;
use enroute_filter::{Conjunction, Event, Filter};
use enroute_matcher::{Owner, SubscriptionId};
use std::collections::{BTreeMap, btree_map};
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;

/// A filter of a set.
pub(crate) struct Member {
    pub(crate) name: Arc<str>,
    pub(crate) filter: Arc<Filter>,
    /// Its id in the local interest.
    pub(crate) id: SubscriptionId,
    /// The time from which it wants events, on the [clock](super::clock) of the sets.
    pub(crate) since: Time,
}

/// The filters of one set that match an event.
#[derive(Debug)]
pub(crate) struct Hit {
    pub(crate) set: Arc<str>,
    /// Their sorted names. There are none if all are newer than the event.
    pub(crate) names: Vec<Arc<str>>,
    /// Whether any were left out because they are newer.
    pub(super) has_newer: bool,
}

/// A member with the number of its set.
struct Slot {
    set: u64,
    member: Member,
}

struct Set {
    /// Distinguishes it from a deleted set of the same name, whose filters may still be in the matcher.
    number: u64,
    slots: BTreeMap<Arc<str>, usize>,
    /// Only a leaf broker needs one.
    outline: Option<Outline>,
}

impl Set {
    /// Notes that a member was removed or replaced.
    fn renew_outline(&mut self, members: &[Option<Slot>]) {
        if let Some(outline) = &mut self.outline {
            let rest = self.slots.range::<str, _>((Bound::Excluded(outline.renewed_upto()), Bound::Unbounded));
            outline.renew(rest.filter_map(|(_, slot)| Some(&members[*slot].as_ref()?.member)));
        }
    }
}

/// The filters of all [sets](super). The ledger has their stored form.
#[derive(Default)]
pub(crate) struct FilterSets {
    sets: BTreeMap<Arc<str>, Set>,
    names: BTreeMap<u64, Arc<str>>,
    last_number: u64,
    /// The matcher knows each member by its slot here.
    members: Vec<Option<Slot>>,
    free_slots: Vec<usize>,
    /// The slots of deleted sets that have not been freed yet.
    garbage: Vec<btree_map::IntoValues<Arc<str>, usize>>,
    clauses: usize,
    /// Allocated only while there are filters.
    matcher: Option<Box<Matcher<SubscriptionId>>>,
    /// The slots that the last event has matched.
    matching: Vec<SubscriptionId>,
}

/// The number of conjunctions that a filter counts for.
pub(super) fn clauses_of(filter: &Filter) -> usize {
    filter.conjunctions().len().max(1)
}

impl FilterSets {
    pub(crate) fn check_invariants(&self, schedule: &Schedule, journal: &Journal) -> Checked {
        ensure!(self.garbage.is_empty() || schedule.has(&Task::FreeSets), "the filters of a deleted set are not freed");
        let indexed = self.sets.iter().map(|(name, set)| (name, set.slots.len() as u64));
        let stored =
            journal.ledger().subscriptions.iter().filter_map(|(name, it)| Some((name, it.set.as_ref()?.len())));
        ensure!(journal.failure().is_some() || indexed.eq(stored), "the indexed sets differ from the stored ones");
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sets.is_empty()
    }

    pub(super) fn set_count(&self) -> usize {
        self.sets.len()
    }

    /// The sum of [`clauses_of`] over all filters.
    pub(crate) fn clauses(&self) -> usize {
        self.clauses
    }

    pub(super) fn len_of(&self, set: &str) -> usize {
        self.sets.get(set).map_or(0, |set| set.slots.len())
    }

    pub(super) fn add_set(&mut self, name: &Arc<str>, is_leaf: bool) {
        self.last_number += 1;
        self.names.insert(self.last_number, name.clone());
        self.sets.insert(
            name.clone(),
            Set { number: self.last_number, slots: BTreeMap::new(), outline: is_leaf.then(Outline::default) },
        );
    }

    /// Deletes a set, and returns whether it existed. [`FilterSets::free_some`] frees its filters later.
    pub(super) fn delete_set(&mut self, name: &str) -> bool {
        let Some(set) = self.sets.remove(name) else { return false };
        self.names.remove(&set.number);
        self.garbage.push(set.slots.into_values());
        true
    }

    /// Frees and returns filters of deleted sets for one step. The result is empty when none are left.
    pub(super) fn free_some(&mut self) -> Vec<Member> {
        let (mut budget, mut freed) = (CleanupBudget::default(), Vec::new());
        while let Some(slots) = self.garbage.last_mut().filter(|_| !budget.is_spent()) {
            match slots.next().and_then(|slot| self.free(slot)) {
                Some(member) => {
                    budget.spend(clauses_of(&member.filter), member.filter.bytes_at_most());
                    freed.push(member);
                }
                None => drop(self.garbage.pop()),
            }
        }
        freed
    }

    fn member(&self, slot: usize) -> Option<&Member> {
        self.members[slot].as_ref().map(|slot| &slot.member)
    }

    pub(super) fn get(&self, set: &str, name: &str) -> Option<&Member> {
        self.member(*self.sets.get(set)?.slots.get(name)?)
    }

    /// The members of a set from a name on, in name order.
    pub(crate) fn range<'a>(&'a self, set: &str, start: Bound<&str>) -> impl Iterator<Item = &'a Member> + use<'a> {
        let slots = self.sets.get(set).map(|set| set.slots.range::<str, _>((start, Bound::Unbounded)));
        slots.into_iter().flatten().filter_map(|(_, slot)| self.member(*slot))
    }

    /// Conjunctions that cover a set, each with the time from which it wants events. Those of a small set are exact.
    pub(crate) fn wanted(&self, set: &str) -> Vec<(Time, &Conjunction)> {
        let members = self.range(set, Bound::Unbounded);
        let mut all = members.flat_map(|member| member.filter.conjunctions().iter().map(|it| (member.since, it)));
        let Some(outline) = self.sets.get(set).and_then(|set| set.outline.as_ref()) else { return all.collect() };
        let first = all.by_ref().take(MAX_CONJUNCTIONS).collect();
        if all.next().is_none() { first } else { outline.conjunctions().collect() }
    }

    /// The name of a filter of a set that `within` does not cover.
    pub(crate) fn find_outside(&self, set: &str, within: &Filter) -> Option<&str> {
        self.range(set, Bound::Unbounded).find(|it| !filter_covers(within, &it.filter)).map(|it| &*it.name)
    }

    /// Prefetches the memory that inserting these filters will need.
    pub(super) fn prefetch<'a>(&self, filters: impl Iterator<Item = &'a Filter>) {
        if let Some(engine) = self.matcher.as_deref().map(Matcher::engine) {
            engine.prefetch_subscriptions((self.members.len() as u64..).map(SubscriptionId).zip(filters));
        }
    }

    /// Adds a member to an existing set, and returns the one that it replaces.
    pub(super) fn insert(&mut self, set: &str, member: Member) -> Option<Member> {
        let set = self.sets.get_mut(set)?;
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            self.members.push(None);
            self.members.len() - 1
        });
        self.clauses += clauses_of(&member.filter);
        let engine = self.matcher.get_or_insert_default().engine_mut();
        engine.insert(SubscriptionId(slot as u64), Owner(0), &member.filter);
        let replaced = set.slots.insert(member.name.clone(), slot);
        if let Some(outline) = &mut set.outline {
            outline.add(&member);
        }
        self.members[slot] = Some(Slot { set: set.number, member });
        if replaced.is_some() {
            set.renew_outline(&self.members);
        }
        self.free(replaced?)
    }

    pub(super) fn remove(&mut self, set: &str, name: &str) -> Option<Member> {
        let set = self.sets.get_mut(set)?;
        let slot = set.slots.remove(name)?;
        set.renew_outline(&self.members);
        self.free(slot)
    }

    fn free(&mut self, slot: usize) -> Option<Member> {
        let Slot { member, .. } = self.members[slot].take()?;
        self.matcher.as_mut()?.engine_mut().remove(SubscriptionId(slot as u64));
        self.free_slots.push(slot);
        self.clauses -= clauses_of(&member.filter);
        if self.clauses == 0 {
            self.matcher = None;
            self.matching = Vec::new();
            self.members = Vec::new();
            self.free_slots = Vec::new();
        }
        Some(member)
    }

    pub(crate) fn most_expensive(&self) -> Option<Expense<'_>> {
        let (slot, steps) = self.matcher.as_ref()?.engine().costliest()?;
        let Slot { set, member } = self.members[slot.0 as usize].as_ref()?;
        let name = format!("filter '{}' of the set '{}'", member.name, self.names.get(set)?);
        Some(Expense { name, filter: &member.filter, steps })
    }

    /// The names of one set's filters that match an event, in any order.
    pub(super) fn matching_names(&mut self, set: &str, event: &Event) -> impl Iterator<Item = &Arc<str>> {
        let (number, members) = (self.sets.get(set).map(|set| set.number), &self.members);
        if let Some(matcher) = &mut self.matcher {
            matcher.find(event, &mut self.matching);
        }
        let found = self.matching.iter().filter_map(|slot| members[slot.0 as usize].as_ref());
        found.filter(move |slot| Some(slot.set) == number).map(|slot| &slot.member.name)
    }

    pub(crate) fn match_batch(&mut self, batch: &mut Batch) {
        if let Some(matcher) = &mut self.matcher {
            matcher.match_batch(batch);
        }
    }

    /// Matches an event that was published at `latest` or before.
    pub(crate) fn matches(&mut self, event: &Event, latest: Time) -> Vec<Hit> {
        let Some(matcher) = &mut self.matcher else { return Vec::new() };
        matcher.find(event, &mut self.matching);
        let mut found: Vec<_> =
            self.matching.iter().filter_map(|slot| self.members[slot.0 as usize].as_ref()).collect();
        found.sort_unstable_by_key(|slot| (slot.set, &*slot.member.name));
        let hit = |same: &[&Slot]| {
            let names: Vec<_> =
                same.iter().filter(|it| it.member.since <= latest).map(|it| it.member.name.clone()).collect();
            Some(Hit { set: self.names.get(&same[0].set)?.clone(), has_newer: names.len() < same.len(), names })
        };
        found.chunk_by(|a, b| a.set == b.set).filter_map(hit).collect()
    }
}

impl fmt::Debug for FilterSets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.sets.iter().map(|(name, set)| (name, set.slots.len()))).finish()
    }
}
