//! Distinct predicates, each stored once, and the conjunctions that use them.

use crate::index::coded::Primitive;
use crate::index::slab::{Slab, grow_to};
use smallvec::SmallVec;
use std::collections::HashMap;

/// Most predicates have very few users, which are then stored inline.
type SmallList = SmallVec<[u32; 3]>;

/// The numbered predicates of an index, with the conjunctions that use them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Users {
    numbers: HashMap<(u32, Primitive), u32>,
    predicates: Slab<Used>,
    /// For each predicate, the conjunctions that use it.
    users: Vec<SmallList>,
    /// For each conjunction, its predicates and its position among the users of each.
    needs: Vec<Box<[Need]>>,
}

#[derive(Clone, Debug)]
struct Used {
    slot: u32,
    primitive: Primitive,
    /// Parallel to the predicate's `users`: the index of this predicate in that user's `refs`.
    need: SmallList,
}

#[derive(Clone, Copy, Debug)]
struct Need {
    predicate: u32,
    place: u32,
}

impl Users {
    /// Registers a conjunction with its predicates, which must be distinct. Calls `new` with the number, slot and
    /// primitive of each predicate that was not stored yet.
    pub(crate) fn add(
        &mut self,
        conjunction: u32,
        predicates: &[(u32, Primitive)],
        mut new: impl FnMut(u32, u32, Primitive),
    ) {
        let acquire = |(need, &(slot, primitive)): (usize, &(u32, Primitive))| {
            let predicate = *self.numbers.entry((slot, primitive)).or_insert_with(|| {
                let predicate = self.predicates.insert(Used { slot, primitive, need: SmallList::new() });
                new(predicate, slot, primitive);
                predicate
            });
            let users = grow_to(&mut self.users, predicate);
            users.push(conjunction);
            self.predicates[predicate].need.push(need as u32);
            Need { predicate, place: users.len() as u32 - 1 }
        };
        *grow_to(&mut self.needs, conjunction) = predicates.iter().enumerate().map(acquire).collect();
    }

    /// Unregisters a conjunction. Calls `gone` for each predicate that is no longer used.
    pub(crate) fn remove(&mut self, conjunction: u32, mut gone: impl FnMut(u32, u32, Primitive)) {
        for Need { predicate, place } in std::mem::take(&mut self.needs[conjunction as usize]) {
            let (used, users) = (&mut self.predicates[predicate], &mut self.users[predicate as usize]);
            users.swap_remove(place as usize);
            used.need.swap_remove(place as usize);
            if let Some(&moved) = users.get(place as usize) {
                let need = used.need[place as usize];
                self.needs[moved as usize][need as usize].place = place;
            }
            if users.is_empty() {
                *users = SmallList::new();
                let Used { slot, primitive, .. } = self.predicates.remove(predicate);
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
        let lists = self.users.iter().chain(self.predicates.values().map(|used| &used.need));
        lists.filter(|list| list.spilled()).map(|list| list.capacity() * size_of::<u32>()).sum::<usize>()
            + self.users.capacity() * size_of::<SmallList>()
            + self.predicates.memory_usage()
            + self.needs.iter().map(|needs| size_of_val(&**needs)).sum::<usize>()
            + self.needs.capacity() * size_of::<Box<[Need]>>()
            + self.numbers.capacity() * size_of::<((u32, Primitive), u32)>()
    }
}

#[cfg(test)]
impl Users {
    /// The slot and primitive of every predicate, in the order of their numbers.
    pub(crate) fn primitives(&self) -> Vec<(u32, Primitive)> {
        self.predicates.values().map(|used| (used.slot, used.primitive)).collect()
    }

    /// The number of distinct predicates and the number of references to them.
    pub(crate) fn counts(&self) -> (usize, usize) {
        (self.numbers.len(), self.needs.iter().map(|needs| needs.len()).sum())
    }
}
