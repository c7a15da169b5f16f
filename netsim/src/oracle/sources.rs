//! Sets of sources that brokers share. In a fleet, a set for each broker would take quadratic time and memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The indices of some brokers.
pub(super) type Sources = Arc<BTreeSet<usize>>;

/// The sources that each broker has a path to.
pub(super) fn reachable(brokers: usize, sources: &[usize], joins: impl Fn(usize, usize) -> bool) -> Vec<Sources> {
    let mut parts: Vec<(usize, Sources)> = Vec::new();
    let of = |host: usize| {
        if let Some((_, known)) = parts.iter().find(|(first, _)| joins(*first, host)) {
            return Arc::clone(known);
        }
        let new = Arc::new(sources.iter().copied().filter(|source| joins(*source, host)).collect());
        parts.push((host, Arc::clone(&new)));
        new
    };
    (0..brokers).map(of).collect()
}

/// Adds to each set its partner.
pub(super) fn extend<'a>(pairs: impl Iterator<Item = (&'a mut Sources, Sources)>) {
    let mut unions = BTreeMap::new();
    for (own, more) in pairs {
        // The map keeps both sets, so that no other one gets their addresses.
        let key = [Arc::as_ptr(own), Arc::as_ptr(&more)];
        let (united, _) =
            unions.entry(key).or_insert_with(|| (union(own, &more), [Arc::clone(own), Arc::clone(&more)]));
        *own = Arc::clone(united);
    }
}

fn union(one: &Sources, other: &Sources) -> Sources {
    if one.is_subset(other) {
        Arc::clone(other)
    } else if other.is_subset(one) {
        Arc::clone(one)
    } else {
        Arc::new(&**one | &**other)
    }
}

/// Removes a source from each set.
pub(super) fn remove<'a>(sets: impl Iterator<Item = &'a mut Sources>, source: usize) {
    let mut rests = BTreeMap::new();
    for own in sets.filter(|own| own.contains(&source)) {
        let without = || Arc::new(own.iter().copied().filter(|other| *other != source).collect());
        let (rest, _) = rests.entry(Arc::as_ptr(own)).or_insert_with(|| (without(), Arc::clone(own)));
        *own = Arc::clone(rest);
    }
}
