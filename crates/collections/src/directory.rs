//! A hash index for values that are stored elsewhere.

use crate::{Flat, hash_number};
use std::hash::{BuildHasher, Hash};

/// Maps 32-bit hashes to numbers, such as indexes into the caller's own storage. `u32::MAX` is not a valid number.
#[derive(Clone, Debug, Default)]
pub struct Directory {
    /// Pairs of hash and number. The hash is stored because recomputing it can be slow.
    items: Flat<(u32, u32)>,
    /// Each directory has its own random seed, so that clients cannot choose colliding keys.
    hasher: foldhash::fast::RandomState,
}

impl Directory {
    /// Returns this directory's hash of a key.
    #[inline]
    pub fn hash(&self, key: impl Hash) -> u32 {
        self.hasher.hash_one(key) as u32
    }

    /// Prefetches the memory that a lookup of `hash` will read.
    #[inline]
    pub fn prefetch(&self, hash: u32) {
        self.items.prefetch(spread(hash));
    }

    /// Returns the number under `hash` that satisfies `is_match`.
    #[inline]
    pub fn find(&self, hash: u32, mut is_match: impl FnMut(u32) -> bool) -> Option<u32> {
        self.items.find(spread(hash), |&(other, number)| other == hash && is_match(number)).map(|&(_, number)| number)
    }

    /// Adds a number that is not yet present.
    pub fn insert(&mut self, hash: u32, number: u32) {
        self.items.insert(spread(hash), (hash, number), |&(hash, _)| spread(hash));
    }

    /// Removes a number from under `hash`, and returns whether it was there.
    pub fn remove(&mut self, hash: u32, number: u32) -> bool {
        self.items.remove(spread(hash), |item| *item == (hash, number), |&(hash, _)| spread(hash))
    }

    /// Returns all numbers if the directory has never held more than `most`. See [`Flat::all_if_few`].
    #[inline]
    pub fn all_if_few(&self, most: usize) -> Option<impl Iterator<Item = u32>> {
        Some(self.items.all_if_few(most)?.map(|&(_, number)| number))
    }

    /// Returns the allocated memory in bytes.
    pub fn memory_usage(&self) -> usize {
        self.items.memory_usage()
    }
}

#[inline]
fn spread(hash: u32) -> u64 {
    hash_number(hash.into(), 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_that_share_a_hash_are_found_until_they_are_removed() {
        let find = |directory: &Directory, number| directory.find(number / 3, |other| other == number);
        let mut directory = Directory::default();
        for number in 0..1_200 {
            directory.insert(number / 3, number);
        }
        for removed in 0..1_200 {
            assert!(directory.remove(removed / 3, removed) && !directory.remove(removed / 3, removed));
            assert!((0..1_200).all(|number| find(&directory, number) == (number > removed).then_some(number)));
        }
    }
}
