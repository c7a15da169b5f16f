//! A hash table with several values for each key.

use crate::{Directory, Pages};

/// Maps numbers to lists of values. The order of a list depends only on the insertions and removals under its key.
///
/// This type is internal to Enroute, and may change in any release.
#[derive(Clone, Debug)]
pub struct Multimap<T> {
    lists: Pages<(u64, Vec<T>)>,
    numbers: Directory,
}

impl<T> Default for Multimap<T> {
    fn default() -> Self {
        Multimap { lists: Pages::default(), numbers: Directory::default() }
    }
}

impl<T> Multimap<T> {
    fn find(&self, key: u64) -> Option<u32> {
        self.numbers.find(self.numbers.hash(key), |number| self.lists[number].0 == key)
    }

    /// Returns the values under a key.
    pub fn get(&self, key: u64) -> &[T] {
        self.find(key).map_or(&[], |number| &self.lists[number].1)
    }

    /// Adds a value under a key.
    pub fn insert(&mut self, key: u64, value: T) {
        match self.find(key) {
            Some(number) => self.lists[number].1.push(value),
            None => self.numbers.insert(self.numbers.hash(key), self.lists.insert((key, vec![value]))),
        }
    }

    /// Removes the first value under a key that satisfies `is_match`, and returns whether there was one. The cost is
    /// linear in the number of values under the key.
    pub fn remove(&mut self, key: u64, is_match: impl FnMut(&T) -> bool) -> bool {
        let Some(number) = self.find(key) else { return false };
        let values = &mut self.lists[number].1;
        let Some(position) = values.iter().position(is_match) else { return false };
        values.swap_remove(position);
        if values.is_empty() {
            *values = Vec::new();
            self.numbers.remove(self.numbers.hash(key), number);
            self.lists.vacate(number);
        }
        true
    }

    /// Returns the allocated memory in bytes. The cost is linear in the number of keys.
    pub fn memory_usage(&self) -> usize {
        let values: usize = self.lists.iter().map(|(_, values)| values.capacity()).sum();
        self.lists.memory_usage() + self.numbers.memory_usage() + values * size_of::<T>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_found_until_they_are_removed() {
        let mut map = Multimap::default();
        for value in 0..300 {
            map.insert(value % 100, value);
        }
        for removed in 0..300 {
            let mut remove = || map.remove(removed % 100, |value| *value == removed);
            assert!(remove() && !remove());
            assert!((0..300).all(|value| map.get(value % 100).contains(&value) == (value > removed)));
        }
        assert!(map.lists.is_empty());
    }
}
