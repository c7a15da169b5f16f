//! Stores equal values once, with a reference count, so that rows can refer to them by number.

use enroute_collections::{Directory, Pages};
use std::hash::Hash;

/// A set of reference-counted values. A released value stays in memory until its number is reused.
#[derive(Clone, Debug)]
pub(crate) struct Interner<T> {
    entries: Pages<Interned<T>>,
    numbers: Directory,
}

#[derive(Clone, Debug)]
struct Interned<T> {
    value: T,
    hash: u32,
    references: u32,
}

impl<T> Default for Interner<T> {
    fn default() -> Self {
        Interner { entries: Pages::default(), numbers: Directory::default() }
    }
}

impl<T: Clone + Hash + PartialEq> Interner<T> {
    pub(crate) fn find(&self, value: &T) -> Option<u32> {
        self.numbers.find(self.numbers.hash(value), |number| self[number] == *value)
    }

    /// Adds a reference to a value, and returns its number.
    pub(crate) fn acquire(&mut self, value: &T) -> u32 {
        let number = self.find(value).unwrap_or_else(|| {
            let hash = self.numbers.hash(value);
            let number = self.entries.insert(Interned { value: value.clone(), hash, references: 0 });
            self.numbers.insert(hash, number);
            number
        });
        self.entries[number].references += 1;
        number
    }

    /// Drops a reference, and returns whether it was the last.
    pub(crate) fn release(&mut self, number: u32) -> bool {
        self.entries[number].references -= 1;
        let is_last = self.references(number) == 0;
        if is_last {
            self.numbers.remove(self.entries[number].hash, number);
            self.entries.vacate(number);
        }
        is_last
    }

    pub(crate) fn references(&self, number: u32) -> u32 {
        self.entries[number].references
    }

    pub(crate) fn memory_usage(&self) -> usize {
        // An estimate of the heap memory of a formula with one interval.
        const VALUE_BYTES: usize = 128;
        self.entries.memory_usage() + self.numbers.memory_usage() + self.entries.bound() * VALUE_BYTES
    }
}

impl<T> std::ops::Index<u32> for Interner<T> {
    type Output = T;

    fn index(&self, number: u32) -> &T {
        &self.entries[number].value
    }
}
