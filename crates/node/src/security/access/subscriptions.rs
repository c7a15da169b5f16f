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
    /// A name that is gone leaves nothing in its place.
    named: Pages<Option<(Arc<str>, Named)>>,
    /// The numbers of these.
    directory: Directory,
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
            for one in all.iter_mut().filter(|one| one.kind == Kind::Plain) {
                one.has = filter.clone();
            }
        });
    }

    /// The core ends the first of a name.
    pub(super) fn remove(&mut self, name: &Arc<str>) {
        self.change(name, |all| drop(all.drain(..all.len().min(1))));
    }

    pub(super) fn remove_kind(&mut self, name: &Arc<str>, kind: Kind) {
        self.change(name, |all| all.retain(|one| one.kind != kind));
    }

    pub(super) fn remove_all(&mut self, name: &Arc<str>) {
        self.change(name, Vec::clear);
    }

    fn change(&mut self, name: &Arc<str>, change: impl FnOnce(&mut Vec<One>)) {
        let (number, mut all) = self.find(name).map_or((None, Vec::new()), |(number, it)| (Some(number), it.to_vec()));
        self.count -= all.len();
        change(&mut all);
        self.count += all.len();
        let named = match &all[..] {
            [] => None,
            [One { kind: Kind::Plain, wanted, has }] if wanted == has => Some(Named::Plain(all.swap_remove(0).has)),
            _ => Some(Named::Others(all.into())),
        };
        let (hash, named) = (self.directory.hash(&**name), named.map(|named| (name.clone(), named)));
        match (number, named) {
            (None, None) => {}
            (None, named) => self.directory.insert(hash, self.named.insert(named)),
            (Some(_), None) if self.count == 0 => *self = Placed::default(),
            (Some(number), None) => {
                self.named[number] = None;
                self.named.vacate(number);
                self.directory.remove(hash, number);
            }
            (Some(number), named) => self.named[number] = named,
        }
    }

    pub(super) fn has(&self, name: &str, kind: Kind) -> bool {
        self.of(name).iter().any(|one| one.kind == kind)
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
    pub(super) fn of(&self, name: &str) -> Vec<One> {
        self.find(name).map_or_else(Vec::new, |(_, named)| named.to_vec())
    }

    /// Those of a name, and their number.
    fn find(&self, name: &str) -> Option<(u32, &Named)> {
        let of = |number: u32| self.named[number].as_ref().filter(|(other, _)| **other == *name);
        let number = self.directory.find(self.directory.hash(name), |number| of(number).is_some())?;
        of(number).map(|(_, named)| (number, named))
    }
}
