//! Finds the position of a member in a long list, so that removing it needs no linear search.

use crate::engine::random_secrets;
use enroute_collections::{Flat, hash_number};
use std::mem::size_of;

/// Shorter lists are searched linearly.
const MIN_INDEXED_LEN: usize = 64;

/// Indexes a list that the caller stores, by a key of each member. Keys need not be unique.
#[derive(Clone, Debug, Default)]
pub(crate) struct PositionIndex {
    /// `None` while the list is short.
    table: Option<Box<Table>>,
}

#[derive(Clone, Debug)]
struct Table {
    /// The indexes of all members, hashed by their keys.
    indexes: Flat<u32>,
    secret: u64,
}

impl PositionIndex {
    /// Records that a member was appended, making `count` in total. `key_at` returns the key at an index.
    pub(crate) fn append(&mut self, count: usize, key_at: impl Fn(usize) -> u64) {
        let first_new = match self.table {
            Some(_) => count - 1,
            None if count < MIN_INDEXED_LEN => return,
            None => 0,
        };
        let new = || Box::new(Table { indexes: Flat::default(), secret: random_secrets()[0] });
        let Table { indexes, secret } = &mut **self.table.get_or_insert_with(new);
        let hash_at = |index: &u32| hash_number(key_at(*index as usize), *secret);
        for index in first_new as u32..count as u32 {
            indexes.insert(hash_at(&index), index, hash_at);
        }
    }

    /// Unregisters a member with this key, and returns its index. The caller must move the last of the `count` members
    /// there.
    pub(crate) fn take(&mut self, key: u64, count: usize, key_at: impl Fn(usize) -> u64) -> Option<usize> {
        let Some(table) = &mut self.table else { return (0..count).find(|&index| key_at(index) == key) };
        let Table { indexes, secret } = &mut **table;
        let hash_at = |index: &u32| hash_number(key_at(*index as usize), *secret);
        let index = *indexes.find(hash_number(key, *secret), |&index| key_at(index as usize) == key)?;
        indexes.remove(hash_at(&index), |&other| other == index, hash_at);
        let last = count - 1;
        if let Some(moved) = indexes.find_mut(hash_number(key_at(last), *secret), |&other| other as usize == last) {
            *moved = index;
        }
        if last < MIN_INDEXED_LEN / 2 {
            self.table = None;
        }
        Some(index as usize)
    }

    pub(crate) fn memory_usage(&self) -> usize {
        self.table.as_ref().map_or(0, |table| size_of::<Table>() + table.indexes.memory_usage())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    /// Fills a list with `keys`, removes them in `order`, and returns the most keys that one removal read.
    fn max_lookups(mut keys: Vec<u64>, order: impl IntoIterator<Item = u64>) -> usize {
        let mut indexes = PositionIndex::default();
        for count in 1..=keys.len() {
            indexes.append(count, |index| keys[index]);
        }
        let mut most = 0;
        for key in order {
            let max_lookups = Cell::new(0);
            let index = indexes.take(key, keys.len(), |index| {
                max_lookups.set(max_lookups.get() + 1);
                keys[index]
            });
            assert_eq!(keys.swap_remove(index.unwrap()), key);
            most = most.max(max_lookups.get());
        }
        assert!(keys.is_empty() && indexes.table.is_none());
        most
    }

    #[test]
    fn a_removal_reads_few_keys() {
        let keys = || 0..20_000;
        for most in [max_lookups(keys().collect(), keys()), max_lookups(keys().collect(), keys().rev())] {
            // Linear probing can read a run of other keys, but the number must not grow with the list.
            assert!(most <= 3 * MIN_INDEXED_LEN, "{most}");
        }
    }

    #[test]
    fn a_list_may_cross_the_threshold_repeatedly() {
        let (mut indexes, mut keys, mut next) = (PositionIndex::default(), Vec::new(), 0);
        for most in
            [MIN_INDEXED_LEN, MIN_INDEXED_LEN / 2, MIN_INDEXED_LEN, MIN_INDEXED_LEN / 2 - 2, MIN_INDEXED_LEN + 1, 0]
        {
            while keys.len() < most {
                next += 1;
                keys.push(next);
                indexes.append(keys.len(), |index| keys[index]);
            }
            while keys.len() > most {
                let key = keys[next as usize % keys.len()];
                let index = indexes.take(key, keys.len(), |index| keys[index]).expect("it is there");
                assert_eq!(keys.swap_remove(index), key);
                // One member is added for every third removal.
                next += 1;
                if next % 3 == 0 {
                    keys.push(next);
                    indexes.append(keys.len(), |index| keys[index]);
                }
            }
        }
    }

    #[test]
    fn members_may_have_the_same_key() {
        let keys = || (0..3_000).map(|number| if number % 3 == 0 { 7 } else { 100 + number });
        assert!(max_lookups(keys().collect(), keys()) >= 1);
    }

    #[test]
    fn missing_keys_are_not_found() {
        let (mut indexes, keys) = (PositionIndex::default(), [1; 100]);
        assert_eq!(indexes.take(1, 0, |index| keys[index]), None);
        for count in 1..=100 {
            indexes.append(count, |index| keys[index]);
        }
        assert_eq!(indexes.take(2, 100, |index| keys[index]), None);
    }
}
