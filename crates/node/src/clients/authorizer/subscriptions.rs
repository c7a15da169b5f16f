//! A client's subscriptions, kept so that they can be rechecked when the rules change.

use enroute_collections::{Directory, Pages};
use enroute_filter::Filter;
use std::sync::Arc;

/// The kind of a subscription. The core ends subscriptions of the same name in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Plain,
    Replay,
    Member,
    Durable,
}

/// One subscription. Its two filters are usually equal, and then share their memory.
#[derive(Clone, Debug)]
pub(super) struct Subscription {
    pub(super) kind: Kind,
    /// The filter that the client asked for.
    pub(super) requested: Filter,
    /// The filter that the core applies.
    pub(super) effective: Filter,
}

/// The subscriptions of one name. There may be a million names, so the common case is compact.
#[derive(Debug)]
enum NameEntry {
    /// A single plain subscription whose filter was granted unchanged.
    Plain(Filter),
    Others(Box<[Subscription]>),
}

/// All subscriptions of one client, by name.
#[derive(Debug, Default)]
pub(super) struct SubscriptionTable {
    /// The slot of a removed name holds `None`.
    named: Pages<Option<(Arc<str>, NameEntry)>>,
    /// The hash index from names to slots.
    directory: Directory,
    count: usize,
}

impl NameEntry {
    fn to_vec(&self) -> Vec<Subscription> {
        match self {
            NameEntry::Plain(filter) => {
                vec![Subscription { kind: Kind::Plain, requested: filter.clone(), effective: filter.clone() }]
            }
            NameEntry::Others(all) => all.to_vec(),
        }
    }
}

impl SubscriptionTable {
    pub(super) fn put(&mut self, name: &Arc<str>, kind: Kind, requested: Filter, effective: Filter) {
        self.change(name, |all| {
            all.retain(|subscription| subscription.kind != kind);
            all.insert(
                all.partition_point(|subscription| subscription.kind < kind),
                Subscription { kind, requested, effective },
            );
        });
    }

    /// Replaces the effective filter of the name's plain subscription.
    pub(super) fn narrow(&mut self, name: &Arc<str>, filter: &Filter) {
        self.change(name, |all| {
            for subscription in all.iter_mut().filter(|subscription| subscription.kind == Kind::Plain) {
                subscription.effective = filter.clone();
            }
        });
    }

    /// Removes the first subscription of a name, as the core does for `Unsubscribe`.
    pub(super) fn remove(&mut self, name: &Arc<str>) {
        self.change(name, |all| drop(all.drain(..all.len().min(1))));
    }

    pub(super) fn remove_kind(&mut self, name: &Arc<str>, kind: Kind) {
        self.change(name, |all| all.retain(|subscription| subscription.kind != kind));
    }

    pub(super) fn remove_all(&mut self, name: &Arc<str>) {
        self.change(name, Vec::clear);
    }

    fn change(&mut self, name: &Arc<str>, change: impl FnOnce(&mut Vec<Subscription>)) {
        let (number, mut all) = self.find(name).map_or((None, Vec::new()), |(number, it)| (Some(number), it.to_vec()));
        self.count -= all.len();
        change(&mut all);
        self.count += all.len();
        let named = match &all[..] {
            [] => None,
            [Subscription { kind: Kind::Plain, requested, effective }] if requested == effective => {
                Some(NameEntry::Plain(all.swap_remove(0).effective))
            }
            _ => Some(NameEntry::Others(all.into())),
        };
        let hash = self.directory.hash(&**name);
        let named = named.map(|named| (name.clone(), named));
        match (number, named) {
            (None, None) => {}
            (None, named) => self.directory.insert(hash, self.named.insert(named)),
            (Some(_), None) if self.count == 0 => *self = SubscriptionTable::default(),
            (Some(number), None) => {
                self.named[number] = None;
                self.named.vacate(number);
                self.directory.remove(hash, number);
            }
            (Some(number), named) => self.named[number] = named,
        }
    }

    pub(super) fn has(&self, name: &str, kind: Kind) -> bool {
        self.of(name).iter().any(|subscription| subscription.kind == kind)
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// An upper bound on slot numbers. A name keeps its slot until it is removed.
    pub(super) fn bound(&self) -> u32 {
        self.named.bound() as u32
    }

    /// The name in a slot, if the slot is in use.
    pub(super) fn name(&self, number: u32) -> Option<Arc<str>> {
        (number < self.bound()).then(|| self.named[number].as_ref())?.map(|(name, _)| name.clone())
    }

    /// The subscriptions of a name.
    pub(super) fn of(&self, name: &str) -> Vec<Subscription> {
        self.find(name).map_or_else(Vec::new, |(_, named)| named.to_vec())
    }

    /// The slot and the entry of a name.
    fn find(&self, name: &str) -> Option<(u32, &NameEntry)> {
        let of = |number: u32| self.named[number].as_ref().filter(|(other, _)| **other == *name);
        let number = self.directory.find(self.directory.hash(name), |number| of(number).is_some())?;
        of(number).map(|(_, named)| (number, named))
    }
}
