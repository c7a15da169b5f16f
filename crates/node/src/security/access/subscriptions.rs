//! The subscriptions of a client, for the day on which the rules change.

use enroute_filter::Filter;
use enroute_tables::{Directory, Pages};
use std::sync::Arc;

/// What a subscription is, in the order in which the core ends those of one name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Plain,
    Replay,
    Member,
    Durable,
}

/// One of them. Both filters are mostly the same, and share their parts.
#[derive(Clone, Debug)]
pub(super) struct Subscription {
    pub(super) kind: Kind,
    /// What the client has asked for.
    pub(super) requested: Filter,
    /// What the core has been told.
    pub(super) effective: Filter,
}

/// Those of one name. There may be a million names, and nearly all stand for the first kind.
#[derive(Debug)]
enum NameEntry {
    /// A plain one that has what it wanted.
    Plain(Filter),
    Others(Box<[Subscription]>),
}

/// All of one client, by their names.
#[derive(Debug, Default)]
pub(super) struct SubscriptionTable {
    /// A name that is gone leaves nothing in its place.
    named: Pages<Option<(Arc<str>, NameEntry)>>,
    /// The numbers of these.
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

    /// The plain one of a name has another filter.
    pub(super) fn narrow(&mut self, name: &Arc<str>, filter: &Filter) {
        self.change(name, |all| {
            for subscription in all.iter_mut().filter(|subscription| subscription.kind == Kind::Plain) {
                subscription.effective = filter.clone();
            }
        });
    }

    /// The core ends the first of a name.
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
        let (hash, named) = (self.directory.hash(&**name), named.map(|named| (name.clone(), named)));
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

    /// Each name has a smaller number, for as long as it is there.
    pub(super) fn bound(&self) -> u32 {
        self.named.bound() as u32
    }

    /// The name with a number, if there is one.
    pub(super) fn name(&self, number: u32) -> Option<Arc<str>> {
        (number < self.bound()).then(|| self.named[number].as_ref())?.map(|(name, _)| name.clone())
    }

    /// Those of a name.
    pub(super) fn of(&self, name: &str) -> Vec<Subscription> {
        self.find(name).map_or_else(Vec::new, |(_, named)| named.to_vec())
    }

    /// Those of a name, and their number.
    fn find(&self, name: &str) -> Option<(u32, &NameEntry)> {
        let of = |number: u32| self.named[number].as_ref().filter(|(other, _)| **other == *name);
        let number = self.directory.find(self.directory.hash(name), |number| of(number).is_some())?;
        of(number).map(|(_, named)| (number, named))
    }
}
