//! One matcher for the subscriptions of all clients.

use super::insertions::DeferredMatcher;
use super::owners::{Audience, Holder, Owners, Recipient};
use crate::common::{Batch, Expense, MatchCache};
use crate::overlay::interest::Subscribed;
use crate::{ClientId, Time};
use enroute_filter::{Event, Filter};
use enroute_matcher::{Owner, Scratch, SubscriptionId};
use std::ops::Index;
use std::sync::Arc;

/// The number of subscriptions per client whose list of names is prebuilt.
const MAX_PREBUILT_NAMES: usize = 1024;
/// A time after the creation of every subscription.
pub(crate) const ANY_TIME: Time = Time(u64::MAX);

/// A client's subscription.
#[derive(Debug)]
pub(crate) struct Subscription {
    pub(crate) name: Name,
    pub(crate) created_at: Time,
    pub(crate) filter: Filter,
}

/// A client's name for a subscription.
#[derive(Debug)]
pub(crate) enum Name {
    /// Stored as the list that a delivery needs, since usually only one subscription of a client matches.
    Prebuilt(Arc<[Arc<str>; 1]>),
    /// Stored without a list, which takes less memory.
    Bare(Arc<str>),
}

impl Name {
    /// Creates the name for a client that has `others` more subscriptions.
    pub(crate) fn new(name: Arc<str>, others: usize) -> Name {
        if others < MAX_PREBUILT_NAMES { Name::Prebuilt(Arc::new([name])) } else { Name::Bare(name) }
    }

    pub(crate) fn text(&self) -> &Arc<str> {
        match self {
            Name::Prebuilt(list) => &list[0],
            Name::Bare(name) => name,
        }
    }

    #[inline]
    pub(super) fn to_list(&self) -> Arc<[Arc<str>]> {
        match self {
            Name::Prebuilt(list) => Arc::<[_; 1]>::clone(list),
            Name::Bare(name) => Arc::new([name.clone()]),
        }
    }
}

/// The index of a subscription. Slots of removed subscriptions are reused.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slot(pub(crate) u32);

impl Slot {
    /// The owner id in the covering forest. It is above all ids that the broker allocates by counting.
    pub(crate) fn forest_id(self) -> SubscriptionId {
        SubscriptionId(1 << 63 | u64::from(self.0))
    }

    /// The id in the matcher. It is small, because the matcher is fastest with ids of up to 30 bits.
    fn matcher_id(self) -> SubscriptionId {
        SubscriptionId(u64::from(self.0))
    }

    /// The slot for a matcher id.
    pub(super) fn of(id: SubscriptionId) -> Slot {
        Slot(id.0 as u32)
    }
}

/// See the [module documentation](self).
#[derive(Default)]
pub(crate) struct SubscriptionIndex {
    owners: Owners,
    pub(crate) matcher: DeferredMatcher,
    cache: MatchCache<SubscriptionId>,
    /// A reusable buffer for the matcher's result.
    matching: Vec<SubscriptionId>,
    /// A reusable buffer for the recipients of an event.
    receivers: Vec<Recipient>,
}

impl Index<Slot> for SubscriptionIndex {
    type Output = Subscription;

    fn index(&self, slot: Slot) -> &Subscription {
        self.owners.subscription(slot)
    }
}

impl SubscriptionIndex {
    pub(crate) fn len(&self) -> usize {
        self.matcher.len()
    }

    pub(crate) fn most_expensive(&self) -> Option<Expense<'_>> {
        let (id, steps) = self.matcher.possibly_stale().costliest()?;
        let slot = Slot::of(id);
        let name = format!("subscription '{}' of client {}", self[slot].name.text(), self.client(slot).0);
        Some(Expense { name, filter: &self[slot].filter, steps })
    }

    /// Prefetches the memory for inserting these filters.
    pub(crate) fn prefetch_insertions(&self, client: ClientId, filters: &[&Filter]) {
        if !self.matcher.is_deferring() {
            let ids = self.owners.likely_slots(client).map(Slot::matcher_id);
            self.matcher.possibly_stale().prefetch_subscriptions(ids.zip(filters.iter().copied()));
        }
    }

    /// The client that has the subscription in a slot.
    pub(crate) fn client(&self, slot: Slot) -> ClientId {
        self.owners.client(slot)
    }

    pub(crate) fn insert(&mut self, holder: Holder, subscription: Subscription) -> Slot {
        let slot = self.owners.insert(holder, subscription);
        self.cache.invalidate();
        self.matcher.insert(slot.matcher_id(), Owner(holder.client.0), &self.owners.subscription(slot).filter);
        slot
    }

    /// Removes a subscription. The caller must remove the result from the forest before the slot is reused.
    pub(crate) fn remove(&mut self, slot: Slot) -> Subscribed {
        self.cache.invalidate();
        self.matcher.remove(slot.matcher_id());
        (slot.forest_id(), Arc::new(self.owners.remove(slot).filter))
    }

    /// Calls `each` with the recipients of an event. Each client occurs once and in order, with its subscriptions that
    /// existed at `latest`. The second argument is the number of recipients that the matcher has found.
    ///
    /// If the caller `may_share` the event, it may get all clients as the result instead.
    pub(crate) fn receivers(
        &mut self,
        event: &Event,
        latest: Time,
        may_share: bool,
        mut each: impl FnMut(Recipient, usize),
    ) -> Option<Audience> {
        if self.matcher.len() == 0 {
            return None;
        }
        self.cache.find(self.matcher.index(), event, &mut self.matching);
        if let Some(receiver) = self.owners.only_receiver(&self.matching, latest) {
            each(receiver, 1);
            return None;
        } else if may_share && let Some(audience) = self.owners.repeated_audience(&self.matching, latest) {
            return Some(audience);
        }
        self.owners.receivers(&self.matching, latest, &mut self.receivers);
        let count = self.receivers.len();
        for mut receiver in self.receivers.drain(..) {
            if let Recipient::Handles(_, handles) = &mut receiver {
                self.owners.define(handles);
            }
            each(receiver, count);
        }
        None
    }

    /// Makes the next delivery define a subscription's handle again, because its client has not got the definition.
    pub(super) fn undefine(&mut self, slot: Slot) {
        self.owners.undefine(slot);
    }

    pub(crate) fn match_batch(&mut self, batch: &mut Batch) {
        // Taking the matcher back would wait for its deferred insertions.
        if batch.events.is_empty() {
            return self.cache.invalidate();
        }
        self.cache.fill(self.matcher.index(), batch);
    }

    /// The number of cached match results.
    #[cfg(test)]
    pub(crate) fn cached_results(&self) -> usize {
        self.cache.len()
    }

    pub(crate) fn should_prefetch_events(&self) -> bool {
        self.cache.should_prefetch(self.matcher.possibly_stale())
    }

    /// Prefetches the memory for matching these events.
    pub(crate) fn prefetch_events(&mut self, events: &[&Event]) {
        self.cache.prefetch(self.matcher.possibly_stale(), events);
    }

    pub(crate) fn should_match_batch(&self) -> bool {
        self.matcher.len() > 0 && self.cache.has_many_comparisons()
    }

    /// The subscriptions that match an event.
    pub(crate) fn matches(&mut self, event: &Event) -> Vec<Slot> {
        let mut matching = Vec::new();
        self.matcher.index().matches(event, &mut Scratch::default(), &mut matching);
        matching.into_iter().map(Slot::of).collect()
    }

    /// Whether any subscription matches an event.
    pub(crate) fn has_match(&mut self, event: &Event) -> bool {
        self.cache.find(self.matcher.index(), event, &mut self.matching);
        !self.matching.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use std::collections::{BTreeMap, BTreeSet};

    #[test]
    fn a_repeated_audience_follows_the_subscriptions() {
        let (mut index, event) = (SubscriptionIndex::default(), Event::builder().build().expect("an event"));
        let insert = |index: &mut SubscriptionIndex, client: u64| {
            let subscription =
                Subscription { name: Name::new("all".into(), 0), created_at: Time(client), filter: Filter::always() };
            index.insert(Holder { client: ClientId(client), uses_handles: true }, subscription)
        };
        let audience = |index: &mut SubscriptionIndex, latest| {
            Some(Vec::from_iter(index.receivers(&event, latest, true, |_, _| {})?.iter().map(|(client, _)| client.0)))
        };
        let slots = [1, 2].map(|client| insert(&mut index, client));
        assert_eq!([ANY_TIME, ANY_TIME, Time(1)].map(|at| audience(&mut index, at)), [None, Some(vec![1, 2]), None]);
        index.remove(slots[1]);
        assert_eq!(insert(&mut index, 3).0, slots[1].0, "the matches stay the same");
        assert_eq!([ANY_TIME; 2].map(|at| audience(&mut index, at)), [None, Some(vec![1, 3])]);
    }

    #[test]
    fn each_client_occurs_once_with_its_names_or_handles() {
        let mut index = SubscriptionIndex::default();
        let name = |number: u64| Arc::<str>::from(format!("{}{number}", "é, ".repeat(number as usize % 7)));
        let insert = |index: &mut SubscriptionIndex, number: u64| {
            let holder = Holder { client: ClientId(number % 2), uses_handles: number % 2 == 1 };
            let name = Name::new(name(number), number as usize);
            index.insert(holder, Subscription { name, created_at: Time(number), filter: Filter::always() })
        };
        let slots: Vec<Slot> = (0..2_000).map(|number| insert(&mut index, number)).collect();
        for slot in &slots[..500] {
            index.remove(*slot);
        }
        for number in 2_000..2_500 {
            insert(&mut index, number);
        }
        assert_eq!(index.owners.slot_bound(), 2_048, "slots are reused");

        let (event, mut defined) = (Event::builder().build().expect("an event"), BTreeMap::new());
        for end in [2_400, 2_400, 2_500] {
            let mut clients = Vec::new();
            index.receivers(&event, Time(end - 1), false, |receiver, _| match receiver {
                Recipient::Client(client, names) => clients.push((client.0, names.to_vec())),
                Recipient::Handles(client, handles) => {
                    for (handle, name) in handles.definitions {
                        assert_eq!(defined.insert(handle, name), None, "a handle is defined once");
                    }
                    let mut names: Vec<_> = handles.matching.iter().map(|handle| defined[handle].clone()).collect();
                    names.sort();
                    clients.push((client.0, names));
                }
            });
            let sorted = |client: u64| Vec::from_iter(BTreeSet::from_iter((500 + client..end).step_by(2).map(name)));
            assert_eq!(clients, [(0, sorted(0)), (1, sorted(1))]);
            assert_eq!(defined.len(), sorted(1).len());
        }
    }
}
