//! Distinct predicates, each stored once, and the conjunctions that use them.

use crate::index::coded::Primitive;
use crate::index::slab::{Slab, grow_to};
use smallvec::SmallVec;
use std::collections::HashMap;

/// Most predicates have very few users, which are then stored inline.
type SmallList = SmallVec<u32, 3>;

/// The numbered predicates of an index, with the conjunctions that use them.
#[derive(Clone, Debug, Default)]
pub(crate) struct PredicateTable {
    numbers: HashMap<(u32, Primitive), u32>,
    predicates: Slab<StoredPredicate>,
    /// For each predicate, the conjunctions that use it.
    users: Vec<SmallList>,
    /// For each conjunction, its predicates and its position among the users of each.
    refs: Vec<Box<[PredicateRef]>>,
}

#[derive(Clone, Debug)]
struct StoredPredicate {
    slot: u32,
    primitive: Primitive,
    /// Parallel to the predicate's `users`: the index of this predicate in that user's `refs`.
    ref_index: SmallList,
}

#[derive(Clone, Copy, Debug)]
struct PredicateRef {
    predicate: u32,
    position: u32,
}

impl PredicateTable {
    /// Registers a conjunction with its predicates, which must be distinct. Calls `new` with the number, slot and
    /// primitive of each predicate that was not stored yet.
    pub(crate) fn add(
        &mut self,
        conjunction: u32,
        predicates: &[(u32, Primitive)],
        mut new: impl FnMut(u32, u32, Primitive),
    ) {
        let acquire = |(ref_index, &(slot, primitive)): (usize, &(u32, Primitive))| {
            let predicate = *self.numbers.entry((slot, primitive)).or_insert_with(|| {
                let predicate =
                    self.predicates.insert(StoredPredicate { slot, primitive, ref_index: SmallList::new() });
                new(predicate, slot, primitive);
                predicate
            });
            let users = grow_to(&mut self.users, predicate);
            users.push(conjunction);
            self.predicates[predicate].ref_index.push(ref_index as u32);
            PredicateRef { predicate, position: users.len() as u32 - 1 }
        };
        *grow_to(&mut self.refs, conjunction) = predicates.iter().enumerate().map(acquire).collect();
    }

    /// Unregisters a conjunction. Calls `gone` for each predicate that is no longer used.
    pub(crate) fn remove(&mut self, conjunction: u32, mut gone: impl FnMut(u32, u32, Primitive)) {
        for PredicateRef { predicate, position } in std::mem::take(&mut self.refs[conjunction as usize]) {
            let (used, users) = (&mut self.predicates[predicate], &mut self.users[predicate as usize]);
            users.swap_remove(position as usize);
            used.ref_index.swap_remove(position as usize);
            if let Some(&moved) = users.get(position as usize) {
                let ref_index = used.ref_index[position as usize];
                self.refs[moved as usize][ref_index as usize].position = position;
            }
            if users.is_empty() {
                *users = SmallList::new();
                let StoredPredicate { slot, primitive, .. } = self.predicates.remove(predicate);
                self.numbers.remove(&(slot, primitive));
                gone(predicate, slot, primitive);
            }
        }
    }

    /// Appends the conjunctions that use these predicates to `hits`.
    #[inline]
    pub(crate) fn collect(&self, predicates: &[u32], hits: &mut Vec<u32>) {
        for &predicate in predicates {
            hits.extend_from_slice(&self.users[predicate as usize]);
        }
    }

    pub(crate) fn memory_usage(&self) -> usize {
        let lists = self.users.iter().chain(self.predicates.values().map(|used| &used.ref_index));
        lists.filter(|list| list.spilled()).map(|list| list.capacity() * size_of::<u32>()).sum::<usize>()
            + self.users.capacity() * size_of::<SmallList>()
            + self.predicates.memory_usage()
            + self.refs.iter().map(|refs| size_of_val(&**refs)).sum::<usize>()
            + self.refs.capacity() * size_of::<Box<[PredicateRef]>>()
            + self.numbers.capacity() * size_of::<((u32, Primitive), u32)>()
    }
}

#[cfg(test)]
impl PredicateTable {
    /// The slot and primitive of every predicate, in the order of their numbers.
    pub(crate) fn primitives(&self) -> Vec<(u32, Primitive)> {
        self.predicates.values().map(|used| (used.slot, used.primitive)).collect()
    }

    /// The number of distinct predicates and the number of references to them.
    pub(crate) fn counts(&self) -> (usize, usize) {
        (self.numbers.len(), self.refs.iter().map(|refs| refs.len()).sum())
    }
}
