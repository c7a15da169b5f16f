//! Where members stand in a long list, so that nobody has to search it to remove one.

use crate::engine::random_secrets;
use enroute_tables::{Flat, hash_number};
use std::mem::size_of;

/// Shorter lists are searched.
const LONG: usize = 64;

/// Finds members of a list that somebody else keeps, by a key that each of them has. Several may have the same.
#[derive(Clone, Debug, Default)]
pub(crate) struct Places {
    /// None if the list is short.
    long: Option<Box<Long>>,
}

#[derive(Clone, Debug)]
struct Long {
    /// Of all members, by their keys.
    places: Flat<u32>,
    secret: u64,
}

impl Places {
    /// Notes that a member was appended, and that there are `count` now. `key_at` says the key at a place.
    pub(crate) fn append(&mut self, count: usize, key_at: impl Fn(usize) -> u64) {
        let first_new = match self.long {
            Some(_) => count - 1,
            None if count < LONG => return,
            None => 0,
        };
        let new = || Box::new(Long { places: Flat::default(), secret: random_secrets()[0] });
        let Long { places, secret } = &mut **self.long.get_or_insert_with(new);
        let hash_at = |place: &u32| hash_number(key_at(*place as usize), *secret);
        for place in first_new as u32..count as u32 {
            places.insert(hash_at(&place), place, hash_at);
        }
    }

    /// The place of a member with this key, to be removed from there; the last of the `count` members has to take its place.
    pub(crate) fn take(&mut self, key: u64, count: usize, key_at: impl Fn(usize) -> u64) -> Option<usize> {
        let Some(long) = &mut self.long else { return (0..count).find(|&place| key_at(place) == key) };
        let Long { places, secret } = &mut **long;
        let hash_at = |place: &u32| hash_number(key_at(*place as usize), *secret);
        let place = *places.find(hash_number(key, *secret), |&place| key_at(place as usize) == key)?;
        places.remove(hash_at(&place), |&other| other == place, hash_at);
        let last = count - 1;
        if let Some(moved) = places.find_mut(hash_number(key_at(last), *secret), |&other| other as usize == last) {
            *moved = place;
        }
        if last < LONG / 2 {
            self.long = None;
        }
        Some(place as usize)
    }

    pub(crate) fn memory_usage(&self) -> usize {
        self.long.as_ref().map_or(0, |long| size_of::<Long>() + long.places.memory_usage())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    /// Fills a list with these keys, then removes them in this order; says how many keys one removal looked at, at most.
    fn looked_at(mut keys: Vec<u64>, order: impl IntoIterator<Item = u64>) -> usize {
        let mut places = Places::default();
        for count in 1..=keys.len() {
            places.append(count, |place| keys[place]);
        }
        let mut most = 0;
        for key in order {
            let looked_at = Cell::new(0);
            let place = places.take(key, keys.len(), |place| {
                looked_at.set(looked_at.get() + 1);
                keys[place]
            });
            assert_eq!(keys.swap_remove(place.unwrap()), key);
            most = most.max(looked_at.get());
        }
        assert!(keys.is_empty() && places.long.is_none());
        most
    }

    #[test]
    fn no_removal_looks_at_many() {
        let keys = || 0..20_000;
        for most in [looked_at(keys().collect(), keys()), looked_at(keys().collect(), keys().rev())] {
            assert!(most <= 3 * LONG, "{most}");
        }
    }

    #[test]
    fn a_list_may_grow_and_shrink_around_the_length_that_is_long() {
        let (mut places, mut keys, mut next) = (Places::default(), Vec::new(), 0);
        for most in [LONG, LONG / 2, LONG, LONG / 2 - 2, LONG + 1, 0] {
            while keys.len() < most {
                next += 1;
                keys.push(next);
                places.append(keys.len(), |place| keys[place]);
            }
            while keys.len() > most {
                let key = keys[next as usize % keys.len()];
                let place = places.take(key, keys.len(), |place| keys[place]).expect("it is there");
                assert_eq!(keys.swap_remove(place), key);
                // One comes for every third that goes.
                next += 1;
                if next % 3 == 0 {
                    keys.push(next);
                    places.append(keys.len(), |place| keys[place]);
                }
            }
        }
    }

    #[test]
    fn members_may_have_the_same_key() {
        let keys = || (0..3_000).map(|number| if number % 3 == 0 { 7 } else { 100 + number });
        assert!(looked_at(keys().collect(), keys()) >= 1);
    }

    #[test]
    fn what_is_not_there_is_not_found() {
        let (mut places, keys) = (Places::default(), [1; 100]);
        assert_eq!(places.take(1, 0, |place| keys[place]), None);
        for count in 1..=100 {
            places.append(count, |place| keys[place]);
        }
        assert_eq!(places.take(2, 100, |place| keys[place]), None);
    }
}
