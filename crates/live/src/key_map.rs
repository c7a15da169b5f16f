//! A map from keys to values that stays compact at millions of entries, and never pauses to grow.

use crate::Key;
use enroute_collections::{Directory, Pages};

/// Each entry has a slot, whose number stays the same until the entry is removed.
#[derive(Debug)]
pub(crate) struct KeyMap<T> {
    slots: Pages<Option<(Key, T)>>,
    pub(crate) index: Directory,
}

impl<T> Default for KeyMap<T> {
    fn default() -> KeyMap<T> {
        KeyMap { slots: Pages::default(), index: Directory::default() }
    }
}

impl<T> KeyMap<T> {
    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Returns the slot and the value of an encoded key.
    pub(crate) fn find(&self, key: &[u8]) -> Option<(u32, &T)> {
        let has_key = |slot: u32| self.at(slot).as_ref().is_some_and(|(other, _)| other.as_bytes() == key);
        let slot = self.index.find(self.index.hash(key), has_key)?;
        Some((slot, &self.at(slot).as_ref()?.1))
    }

    pub(crate) fn at(&self, slot: u32) -> &Option<(Key, T)> {
        &self.slots[slot]
    }

    pub(crate) fn get_mut(&mut self, key: &[u8]) -> Option<&mut T> {
        self.at_mut(self.find(key)?.0)
    }

    pub(crate) fn at_mut(&mut self, slot: u32) -> Option<&mut T> {
        Some(&mut self.slots[slot].as_mut()?.1)
    }

    /// Returns the occupied slots with their values.
    pub(crate) fn slots(&self) -> impl Iterator<Item = (u32, &T)> {
        (0..).zip(self.slots.iter()).filter_map(|(slot, entry)| Some((slot, &entry.as_ref()?.1)))
    }

    /// Adds a key that the map does not have, and returns its slot.
    pub(crate) fn add(&mut self, key: Key, value: T) -> u32 {
        let hash = self.index.hash(key.as_bytes());
        let slot = self.slots.insert(Some((key, value)));
        self.index.insert(hash, slot);
        slot
    }

    /// Replaces the value in an occupied slot, and returns the old one.
    pub(crate) fn replace(&mut self, slot: u32, value: T) -> Option<T> {
        Some(std::mem::replace(&mut self.slots[slot].as_mut()?.1, value))
    }

    pub(crate) fn take(&mut self, slot: u32) -> Option<(Key, T)> {
        let (key, value) = self.slots[slot].take()?;
        self.slots.vacate(slot);
        self.index.remove(self.index.hash(key.as_bytes()), slot);
        Some((key, value))
    }

    pub(crate) fn insert(&mut self, key: &Key, value: T) -> Option<T> {
        if let Some((slot, _)) = self.find(key.as_bytes()) {
            return self.replace(slot, value);
        }
        self.add(key.clone(), value);
        None
    }

    pub(crate) fn remove(&mut self, key: &Key) -> Option<T> {
        Some(self.take(self.find(key.as_bytes())?.0)?.1)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(Key, T)> {
        self.slots.iter().flatten()
    }
}
