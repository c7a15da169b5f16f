//! One matcher for the subscriptions of clients and the filters of leaves.

use super::insertions::DeferredMatcher;
use crate::common::{MatchCache, PeerIndex};
use crate::envelope::has_tests;
use crate::interest::Subscribed;
use crate::{ClientId, LinkId, Time};
use enroute_filter::{Conjunction, Event, Filter, RawText};
use enroute_matcher::{Owner, Scratch, SubscriptionId};
use enroute_tables::{Order, Pages, prefetch};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Index;
use std::sync::Arc;

/// Up to this many matches of one event are sorted without an allocation.
const INLINE_MATCHES: usize = 16;
/// The number of subscriptions per client whose list of names is prebuilt.
const MAX_PREBUILT_NAMES: usize = 1024;
/// A time after the creation of every subscription.
pub(crate) const ANY_TIME: Time = Time(u64::MAX);

/// A client's subscription.
#[derive(Debug)]
pub(crate) struct Subscription {
    pub(crate) client: ClientId,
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
    fn to_list(&self) -> Arc<[Arc<str>]> {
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

    /// The id in the matcher. It is even, and small because the matcher is fastest with ids of up to 30 bits.
    fn matcher_id(self) -> SubscriptionId {
        SubscriptionId(2 * u64::from(self.0))
    }

    /// The slot for a matcher id, or `None` if the id is a leaf's.
    fn of(id: SubscriptionId) -> Option<Slot> {
        id.0.is_multiple_of(2).then_some(Slot((id.0 / 2) as u32))
    }
}

/// The filters of leaves have the odd ids of the matcher.
fn leaf_matcher_id(id: SubscriptionId) -> SubscriptionId {
    SubscriptionId(2 * id.0 + 1)
}

/// A recipient of an event.
pub(crate) enum Receiver {
    /// A client, with the sorted names of its matching subscriptions.
    Client(ClientId, Arc<[Arc<str>]>),
    /// The leaf on a link. It can occur several times.
    Leaf(LinkId),
}

/// See the [module documentation](self).
#[derive(Default)]
pub(crate) struct SubscriptionIndex {
    owners: Owners,
    pub(crate) matcher: DeferredMatcher,
    /// The filters of leaves that have expression tests. They are not in `matcher`, and their owners are links.
    leaf_tests: PeerIndex,
    cache: MatchCache<Receiver>,
    /// A reusable buffer for the matcher's result.
    matching: Vec<SubscriptionId>,
}

/// Maps the ids in the matcher to subscriptions and leaves.
#[derive(Default)]
struct Owners {
    subscriptions: Pages<Option<Subscription>>,
    leaves: BTreeMap<SubscriptionId, LinkId>,
}

impl Owners {
    /// The subscription for a matcher id, or `None` if the id is a leaf's.
    fn subscription(&self, id: SubscriptionId) -> Option<&Subscription> {
        self.subscriptions[Slot::of(id)?.0].as_ref()
    }

    /// Calls `each` with the recipients for the matching ids. Each client occurs once and in order, with its
    /// subscriptions that existed at `latest`.
    fn receivers(&self, matching: &[SubscriptionId], latest: Time, mut each: impl FnMut(Receiver)) {
        if let [only] = matching
            && let Some(it) = self.subscription(*only).filter(|it| it.created_at <= latest)
        {
            return each(Receiver::Client(it.client, it.name.to_list()));
        }
        for slot in matching.iter().filter_map(|id| Slot::of(*id)) {
            prefetch(&self.subscriptions[slot.0]);
        }
        // Each entry has room for the first bytes of its name, which decide nearly all comparisons.
        let mut names = SmallVec::<[_; INLINE_MATCHES]>::with_capacity(matching.len());
        for id in matching {
            match self.subscription(*id) {
                Some(it) if it.created_at <= latest => names.push((it.client, 0, &it.name)),
                Some(_) => {}
                None => each(Receiver::Leaf(self.leaves[id])),
            }
        }
        if names.len() > INLINE_MATCHES {
            // Separate passes let the cache misses of many names overlap.
            let texts: Vec<&str> = names.iter().map(|(_, _, name)| &**name.text()).collect();
            for first in texts.iter().filter_map(|text| text.as_bytes().first()) {
                prefetch(first);
            }
            for ((_, head, _), text) in names.iter_mut().zip(texts) {
                *head = RawText::from(text).head().swap_bytes();
            }
        }
        names.order_by(|a, b| (a.0, a.1).cmp(&(b.0, b.1)).then_with(|| a.2.text().cmp(b.2.text())));
        for names in names.chunk_by(|one, other| one.0 == other.0) {
            let all: Arc<[Arc<str>]> = match names {
                [(_, _, only)] => only.to_list(),
                names => names.iter().map(|(_, _, name)| name.text().clone()).collect(),
            };
            each(Receiver::Client(names[0].0, all));
        }
    }
}

impl Index<Slot> for SubscriptionIndex {
    type Output = Subscription;

    fn index(&self, slot: Slot) -> &Subscription {
        self.owners.subscription(slot.matcher_id()).expect("a subscription with a place has not been removed")
    }
}

impl SubscriptionIndex {
    /// The number of filters of clients and leaves.
    pub(crate) fn len(&self) -> usize {
        self.matcher.len() + self.leaf_tests.len()
    }

    /// Prefetches the memory for inserting these filters.
    pub(crate) fn prefetch_insertions(&self, filters: &[&Filter]) {
        if !self.matcher.is_deferring() {
            let ids = self.owners.subscriptions.next_numbers().map(|slot| Slot(slot).matcher_id());
            self.matcher.possibly_stale().prefetch_subscriptions(ids.zip(filters.iter().copied()));
        }
    }

    pub(crate) fn insert(&mut self, subscription: Subscription) -> Slot {
        let slot = Slot(self.owners.subscriptions.insert(None));
        self.cache.invalidate();
        self.matcher.insert(slot.matcher_id(), Owner(subscription.client.0), &subscription.filter);
        self.owners.subscriptions[slot.0] = Some(subscription);
        slot
    }

    /// Removes a subscription. The caller must remove the result from the forest before the slot is reused.
    pub(crate) fn remove(&mut self, slot: Slot) -> Subscribed {
        self.cache.invalidate();
        self.matcher.remove(slot.matcher_id());
        let subscriptions = &mut self.owners.subscriptions;
        let subscription = subscriptions[slot.0].take().expect("a subscription is removed once");
        subscriptions.vacate(slot.0);
        if subscriptions.is_empty() {
            *subscriptions = Pages::default();
        }
        (slot.forest_id(), Arc::new(subscription.filter))
    }

    pub(crate) fn insert_leaf_filter(&mut self, link: LinkId, id: SubscriptionId, conjunction: &Conjunction) {
        if has_tests(conjunction) {
            return self.leaf_tests.insert(id, Owner(link.0), std::slice::from_ref(conjunction));
        }
        self.cache.invalidate();
        self.matcher.insert(leaf_matcher_id(id), Owner(link.0), &Filter::from(conjunction.clone()));
        self.owners.leaves.insert(leaf_matcher_id(id), link);
    }

    pub(crate) fn remove_leaf_filter(&mut self, id: SubscriptionId) {
        self.cache.invalidate();
        self.matcher.remove(leaf_matcher_id(id));
        self.owners.leaves.remove(&leaf_matcher_id(id));
        self.leaf_tests.remove(id);
    }

    /// The links to the leaves whose filters with expression tests match an event.
    #[inline]
    fn leaves_by_tests(&mut self, event: &Event) -> impl Iterator<Item = LinkId> + use<> {
        let mut owners = Vec::new();
        self.leaf_tests.add_owners(event, &mut owners);
        owners.into_iter().map(|owner| LinkId(owner.0))
    }

    /// Calls `each` with the recipients of an event. Each client occurs once and in order, with its subscriptions that
    /// existed at `latest`.
    pub(crate) fn receivers(&mut self, event: &Event, latest: Time, mut each: impl FnMut(Receiver)) {
        for link in self.leaves_by_tests(event) {
            each(Receiver::Leaf(link));
        }
        match self.cache.take(event).filter(|_| latest == ANY_TIME) {
            Some(receivers) => {
                for receiver in receivers {
                    each(receiver);
                }
            }
            None if self.matcher.len() == 0 => {}
            None => {
                self.matcher.index().matches(event, self.cache.scratch(), &mut self.matching);
                self.owners.receivers(&self.matching, latest, each);
            }
        }
    }

    /// Matches the next events on several threads, and caches their recipients.
    pub(crate) fn match_batch(&mut self, events: &[Event], threads: usize) {
        let SubscriptionIndex { owners, matcher, cache, .. } = self;
        let matcher = &*matcher.index();
        cache.fill(events, threads, |event: &Event, scratch: &mut Scratch, out: &mut Vec<Receiver>| {
            let mut matching = Vec::new();
            matcher.matches(event, scratch, &mut matching);
            owners.receivers(&matching, ANY_TIME, |receiver| out.push(receiver));
        });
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
        self.matcher.possibly_stale().prefetch_events(events, self.cache.scratch());
    }

    pub(crate) fn should_match_batch(&self) -> bool {
        self.matcher.len() > 0 && self.cache.should_batch()
    }

    /// The subscriptions that match an event, and the links of the leaves with a matching filter.
    pub(crate) fn matches(&mut self, event: &Event) -> (Vec<Slot>, BTreeSet<LinkId>) {
        let mut matching = Vec::new();
        self.matcher.index().matches(event, &mut Scratch::default(), &mut matching);
        let subscriptions = matching.iter().filter_map(|id| Slot::of(*id)).collect();
        let mut links: BTreeSet<LinkId> = self.leaves_by_tests(event).collect();
        links.extend(matching.iter().filter_map(|id| self.owners.leaves.get(id).copied()));
        (subscriptions, links)
    }

    /// Whether any subscription or leaf matches an event.
    pub(crate) fn has_match(&mut self, event: &Event) -> bool {
        self.matcher.index().matches(event, self.cache.scratch(), &mut self.matching);
        !self.matching.is_empty() || self.leaves_by_tests(event).next().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_is_named_once_with_its_names_in_order() {
        let mut index = SubscriptionIndex::default();
        let name = |number: u64| Arc::<str>::from(format!("{}{number}", "é, ".repeat(number as usize % 7)));
        let subscription = |number: u64| Subscription {
            client: ClientId(number % 2),
            name: Name::new(name(number), number as usize),
            created_at: Time(number),
            filter: Filter::always(),
        };
        let slots: Vec<Slot> = (0..2_000).map(|number| index.insert(subscription(number))).collect();
        for slot in &slots[..500] {
            index.remove(*slot);
        }
        for number in 2_000..2_500 {
            index.insert(subscription(number));
        }
        assert_eq!(index.owners.subscriptions.bound(), 2_000, "places are used again");
        index.insert_leaf_filter(LinkId(9), SubscriptionId(700), &Conjunction::always());

        let (mut clients, mut leaves) = (Vec::new(), Vec::new());
        index.receivers(&Event::builder().build().expect("an event"), Time(2_399), |receiver| match receiver {
            Receiver::Client(client, names) => clients.push((client.0, names.to_vec())),
            Receiver::Leaf(link) => leaves.push(link),
        });
        let sorted = |client: u64| Vec::from_iter(BTreeSet::from_iter((500 + client..2_400).step_by(2).map(name)));
        assert_eq!(clients, [(0, sorted(0)), (1, sorted(1))]);
        assert_eq!(leaves, [LinkId(9)]);
    }
}
