//! The subscriptions of a client, for the day on which the rules change.

use enroute_filter::Filter;
use std::collections::btree_map::{BTreeMap, Entry};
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
pub(super) struct One {
    pub(super) kind: Kind,
    /// What the client has asked for.
    pub(super) wanted: Filter,
    /// What the core has been told.
    pub(super) has: Filter,
}

/// Those of one name. There may be a million names, and nearly all stand for the first kind.
#[derive(Debug)]
enum Named {
    /// A plain one that has what it wanted.
    Plain(Filter),
    Others(Box<[One]>),
}

/// All of one client, by their names.
#[derive(Debug, Default)]
pub(super) struct Placed {
    named: BTreeMap<Arc<str>, Named>,
    count: usize,
}

impl Named {
    fn to_vec(&self) -> Vec<One> {
        match self {
            Named::Plain(filter) => vec![One { kind: Kind::Plain, wanted: filter.clone(), has: filter.clone() }],
            Named::Others(all) => all.to_vec(),
        }
    }
}

impl Placed {
    pub(super) fn put(&mut self, name: &Arc<str>, kind: Kind, wanted: Filter, has: Filter) {
        self.change(name, |all| {
            all.retain(|one| one.kind != kind);
            all.insert(all.partition_point(|one| one.kind < kind), One { kind, wanted, has });
        });
    }

    /// The plain one of a name has another filter.
    pub(super) fn narrow(&mut self, name: &Arc<str>, filter: &Filter) {
        self.change(name, |all| {
            all.iter_mut().filter(|one| one.kind == Kind::Plain).for_each(|one| one.has = filter.clone())
        });
    }

    /// The core ends the first of a name.
    pub(super) fn remove(&mut self, name: &Arc<str>) {
        self.change(name, |all| drop(all.drain(..all.len().min(1))));
    }

    pub(super) fn remove_all(&mut self, name: &Arc<str>) {
        self.change(name, Vec::clear);
    }

    fn change(&mut self, name: &Arc<str>, change: impl FnOnce(&mut Vec<One>)) {
        let entry = self.named.entry(name.clone());
        let mut all = if let Entry::Occupied(entry) = &entry { entry.get().to_vec() } else { Vec::new() };
        self.count -= all.len();
        change(&mut all);
        self.count += all.len();
        match (&all[..], entry) {
            ([], Entry::Vacant(_)) => {}
            ([], Entry::Occupied(entry)) => _ = entry.remove(),
            ([One { kind: Kind::Plain, wanted, has }], entry) if wanted == has => {
                entry.insert_entry(Named::Plain(all.swap_remove(0).has));
            }
            (_, entry) => _ = entry.insert_entry(Named::Others(all.into())),
        }
    }

    pub(super) fn has(&self, name: &str, kind: Kind) -> bool {
        self.of(name).iter().any(|one| one.kind == kind)
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(super) fn names(&self) -> Vec<Arc<str>> {
        self.named.keys().cloned().collect()
    }

    /// Those of a name.
    pub(super) fn of(&self, name: &str) -> Vec<One> {
        self.named.get(name).map_or_else(Vec::new, Named::to_vec)
    }
}
