//! Finds things that stand elsewhere, by a hash of them.

use crate::{Flat, hash_number};
use std::hash::{BuildHasher, Hash};

/// Numbers under hashes of 32 bits. The caller knows what a number stands for. `u32::MAX` is no number.
#[derive(Clone, Debug, Default)]
pub struct Directory {
    /// Each hash with its number. A hash is kept, as it takes long to compute it anew.
    items: Flat<(u32, u32)>,
    /// Each directory has a secret of its own, so that nobody can choose keys that share a hash.
    hasher: foldhash::fast::RandomState,
}

impl Directory {
    /// The hash of a key in this directory.
    #[inline]
    pub fn hash(&self, key: impl Hash) -> u32 {
        self.hasher.hash_one(key) as u32
    }

    /// Asks the processor for what finding this hash will need.
    #[inline]
    pub fn prefetch(&self, hash: u32) {
        self.items.prefetch(spread(hash));
    }

    /// The number under this hash that `is_match` holds of.
    #[inline]
    pub fn find(&self, hash: u32, mut is_match: impl FnMut(u32) -> bool) -> Option<u32> {
        self.items.find(spread(hash), |&(other, number)| other == hash && is_match(number)).map(|&(_, number)| number)
    }

    /// Adds a number that is not there yet.
    pub fn insert(&mut self, hash: u32, number: u32) {
        self.items.insert(spread(hash), (hash, number), |&(hash, _)| spread(hash));
    }

    /// Removes a number, if it is under this hash. Says whether it was.
    pub fn remove(&mut self, hash: u32, number: u32) -> bool {
        self.items.remove(spread(hash), |item| *item == (hash, number), |&(hash, _)| spread(hash))
    }

    /// All numbers, if there never were more than so many: see [`Flat::all_if_few`].
    #[inline]
    pub fn all_if_few(&self, most: usize) -> Option<impl Iterator<Item = u32>> {
        Some(self.items.all_if_few(most)?.map(|&(_, number)| number))
    }

    /// Bytes in use.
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
