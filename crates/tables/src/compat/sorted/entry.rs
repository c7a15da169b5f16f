//! The place of one key in a map, for changes that need only one lookup.

use super::chunks::{Chunks, Place};

/// The result of [`SortedMap::entry`](super::SortedMap::entry).
pub enum Entry<'a, K, V> {
    /// The map does not have the key.
    Vacant(VacantEntry<'a, K, V>),
    /// The map has the key.
    Occupied(OccupiedEntry<'a, K, V>),
}

/// A key that a map does not have.
pub struct VacantEntry<'a, K, V> {
    pub(super) chunks: &'a mut Chunks<(K, V)>,
    pub(super) place: Place,
    pub(super) key: K,
}

/// A key that a map has.
pub struct OccupiedEntry<'a, K, V> {
    pub(super) chunks: &'a mut Chunks<(K, V)>,
    pub(super) place: Place,
}

impl<'a, K, V> Entry<'a, K, V> {
    /// Returns the value, after inserting the given one if there was none.
    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with(|| value)
    }

    /// Returns the value, after inserting the function's result if there was none.
    pub fn or_insert_with(self, value: impl FnOnce() -> V) -> &'a mut V {
        match self {
            Entry::Vacant(entry) => entry.insert(value()),
            Entry::Occupied(entry) => entry.into_mut(),
        }
    }

    /// Returns the value, after inserting the default if there was none.
    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }
}

impl<'a, K, V> VacantEntry<'a, K, V> {
    /// Inserts the key with a value.
    pub fn insert(self, value: V) -> &'a mut V {
        let place = self.chunks.insert(self.place, (self.key, value));
        &mut self.chunks[place].1
    }
}

impl<'a, K, V> OccupiedEntry<'a, K, V> {
    /// The key.
    pub fn key(&self) -> &K {
        &self.chunks[self.place].0
    }

    /// The value.
    pub fn get(&self) -> &V {
        &self.chunks[self.place].1
    }

    /// The value, for changing it.
    pub fn get_mut(&mut self) -> &mut V {
        &mut self.chunks[self.place].1
    }

    /// The value, with the lifetime of the map's borrow.
    pub fn into_mut(self) -> &'a mut V {
        &mut self.chunks[self.place].1
    }

    /// Removes the entry, and returns its value.
    pub fn remove(self) -> V {
        self.remove_entry().1
    }

    /// Removes the entry, and returns its key and value.
    pub fn remove_entry(mut self) -> (K, V) {
        self.chunks.remove(&mut self.place)
    }
}
