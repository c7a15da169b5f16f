//! An index of one client's subscriptions by name.

use super::index::{Slot, SubscriptionIndex};
use enroute_collections::{Directory, Pages};

/// Marks the entry of a removed subscription.
const VACANT: u32 = u32::MAX;

/// The slots of a client's subscriptions. The names are stored only in the slots, because a client can have a million.
#[derive(Debug, Default)]
pub(crate) struct Names {
    /// The order is the same in every run.
    slots: Pages<u32>,
    /// Maps the hash of a name to its index in `slots`.
    directory: Directory,
}

impl Names {
    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Prefetches the memory for looking up a name.
    pub(crate) fn prefetch(&self, name: &str) {
        self.directory.prefetch(self.directory.hash(name));
    }

    pub(crate) fn get(&self, name: &str, index: &SubscriptionIndex) -> Option<Slot> {
        self.number(name, index).map(|number| Slot(self.slots[number]))
    }

    /// Sets the slot of a name, and returns its previous one.
    pub(crate) fn insert(&mut self, name: &str, slot: Slot, index: &SubscriptionIndex) -> Option<Slot> {
        let Some(number) = self.number(name, index) else {
            self.directory.insert(self.directory.hash(name), self.slots.insert(slot.0));
            return None;
        };
        Some(Slot(std::mem::replace(&mut self.slots[number], slot.0)))
    }

    pub(crate) fn remove(&mut self, name: &str, index: &SubscriptionIndex) -> Option<Slot> {
        let number = self.number(name, index)?;
        let slot = Slot(std::mem::replace(&mut self.slots[number], VACANT));
        self.directory.remove(self.directory.hash(name), number);
        self.slots.vacate(number);
        if self.slots.is_empty() {
            *self = Names::default();
        }
        Some(slot)
    }

    pub(crate) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.slots.iter().filter(|slot| **slot != VACANT).map(|slot| Slot(*slot))
    }

    pub(crate) fn into_slots(self) -> impl Iterator<Item = Slot> {
        (0..self.slots.bound() as u32).map(move |number| self.slots[number]).filter(|slot| *slot != VACANT).map(Slot)
    }

    fn number(&self, name: &str, index: &SubscriptionIndex) -> Option<u32> {
        let is_it = |number| **index[Slot(self.slots[number])].name.text() == *name;
        self.directory.find(self.directory.hash(name), is_it)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overlay::subscribers::index::{Name, Subscription};
    use crate::overlay::subscribers::owners::Holder;
    use crate::{ClientId, Time};
    use enroute_filter::Filter;
    use std::collections::{BTreeMap, BTreeSet};
    use std::sync::Arc;

    #[test]
    fn names_are_found_as_in_a_map() {
        let (mut index, mut names, mut map) = (SubscriptionIndex::default(), Names::default(), BTreeMap::new());
        for step in 0..9_000_u32 {
            let name: Arc<str> = (step.wrapping_mul(0x9E37_79B1) % 2_000).to_string().into();
            assert_eq!(names.get(&name, &index).map(|slot| slot.0), map.get(&name).copied());
            let (gone, expected) = if step % 3 == 0 {
                (names.remove(&name, &index), map.remove(&name))
            } else {
                let holder = Holder { client: ClientId(1), uses_handles: true };
                let (created_at, filter) = (Time(0), Filter::always());
                let slot =
                    index.insert(holder, Subscription { name: Name::new(name.clone(), map.len()), created_at, filter });
                (names.insert(&name, slot, &index), map.insert(name, slot.0))
            };
            assert_eq!((gone.map(|slot| slot.0), names.len()), (expected, map.len()));
            if let Some(slot) = gone {
                index.remove(slot);
            }
        }
        let all: BTreeSet<u32> = map.into_values().collect();
        assert_eq!(names.slots().map(|slot| slot.0).collect::<BTreeSet<_>>(), all);
        assert_eq!(names.into_slots().map(|slot| slot.0).collect::<BTreeSet<_>>(), all);
    }
}
