//! A hash table of small items for hot lookups. A lookup usually reads one cache line, which can be prefetched.
//!
//! It uses extendible hashing: buckets are split one at a time, so no insertion moves more than one bucket's items.
//! Each bucket is an array with linear probing. Removal shifts later items back, so there are no tombstones.

use std::mem::size_of;

/// A bucket is split when it has this many items. Its array is at most half full, because most lookups miss and end at
/// the first vacant slot.
const MAX_BUCKET_ITEMS: usize = 512;
/// No bucket is split beyond this depth, so that similar hashes cannot make the directory explode.
const MAX_DEPTH: u32 = 20;

/// An item of a [`Flat`].
pub trait Item: Copy + PartialEq {
    /// The value of an empty slot. It must never be inserted.
    const VACANT: Self;
}

impl Item for u32 {
    const VACANT: Self = u32::MAX;
}

impl Item for (u32, u32) {
    const VACANT: Self = (u32::MAX, u32::MAX);
}

/// A hash table whose 64-bit hashes the caller computes.
#[derive(Clone, Debug)]
pub struct Flat<T> {
    /// The bucket number for each value of the lowest `depth` bits of [`directory_bits`].
    directory: Vec<u32>,
    buckets: Vec<Bucket<T>>,
    depth: u32,
}

#[derive(Clone, Debug)]
struct Bucket<T> {
    depth: u32,
    count: u32,
    /// The length is zero or a power of two.
    slots: Box<[T]>,
}

impl<T> Default for Flat<T> {
    fn default() -> Self {
        Flat { directory: Vec::new(), buckets: Vec::new(), depth: 0 }
    }
}

/// Returns the bits of a hash that select the bucket. The lowest bits select the slot.
fn directory_bits(hash: u64) -> usize {
    (hash >> 28) as usize
}

impl<T: Item> Bucket<T> {
    /// Returns the probe sequence of a hash, which visits each slot once.
    #[inline]
    fn slots_from(&self, hash: u64) -> impl Iterator<Item = usize> + use<T> {
        let length = self.slots.len();
        (0..length).map(move |step| (hash as usize).wrapping_add(step) & (length - 1))
    }

    #[inline]
    fn find_slot(&self, hash: u64, mut equal: impl FnMut(&T) -> bool) -> Option<usize> {
        for index in self.slots_from(hash) {
            let item = &self.slots[index];
            if *item == T::VACANT {
                return None;
            }
            if equal(item) {
                return Some(index);
            }
        }
        None
    }

    /// Returns whether the bucket is full and a split would separate any items. Equal hashes would only double the
    /// directory.
    fn should_split(&self, hash_of: &impl Fn(&T) -> u64) -> bool {
        let items = self.slots.iter().filter(|item| **item != T::VACANT);
        let mut halves = items.map(|item| directory_bits(hash_of(item)) >> self.depth & 1);
        self.count as usize >= MAX_BUCKET_ITEMS
            && self.depth < MAX_DEPTH
            && halves.next().is_some_and(|first| halves.any(|half| half != first))
    }

    fn insert(&mut self, hash: u64, item: T, hash_of: &impl Fn(&T) -> u64) {
        if (self.count as usize + 1) * 2 > self.slots.len() {
            let slots = vec![T::VACANT; (2 * self.slots.len()).max(4)].into();
            let old = std::mem::replace(&mut self.slots, slots);
            for item in old.iter().filter(|item| **item != T::VACANT) {
                self.put(hash_of(item), *item);
            }
        }
        self.put(hash, item);
        self.count += 1;
    }

    fn put(&mut self, hash: u64, item: T) {
        let index = self.slots_from(hash).find(|&index| self.slots[index] == T::VACANT);
        self.slots[index.expect("there is always a vacant slot")] = item;
    }

    fn remove(&mut self, mut gap: usize, hash_of: &impl Fn(&T) -> u64) {
        let mask = self.slots.len() - 1;
        let mut index = gap;
        loop {
            index = (index + 1) & mask;
            let item = self.slots[index];
            if item == T::VACANT {
                break;
            }
            // The item may move back, unless that would put it before its home slot.
            let distance = index.wrapping_sub(hash_of(&item) as usize) & mask;
            if distance >= (index.wrapping_sub(gap) & mask) {
                self.slots[gap] = item;
                gap = index;
            }
        }
        self.slots[gap] = T::VACANT;
        self.count -= 1;
    }
}

impl<T: Item> Flat<T> {
    #[inline]
    fn bucket(&self, hash: u64) -> Option<&Bucket<T>> {
        let bucket = *self.directory.get(directory_bits(hash) & ((1 << self.depth) - 1))?;
        Some(&self.buckets[bucket as usize])
    }

    #[inline]
    fn bucket_mut(&mut self, hash: u64) -> Option<&mut Bucket<T>> {
        let bucket = *self.directory.get(directory_bits(hash) & ((1 << self.depth) - 1))?;
        Some(&mut self.buckets[bucket as usize])
    }

    /// Prefetches the memory that a lookup of `hash` will read.
    #[inline]
    pub fn prefetch(&self, hash: u64) {
        if let Some(bucket) = self.bucket(hash)
            && let Some(slot) = bucket.slots.get(hash as usize & bucket.slots.len().wrapping_sub(1))
        {
            crate::prefetch(slot);
        }
    }

    /// Returns the item with this hash that satisfies `equal`.
    #[inline]
    pub fn find(&self, hash: u64, equal: impl FnMut(&T) -> bool) -> Option<&T> {
        let bucket = self.bucket(hash)?;
        bucket.find_slot(hash, equal).map(|index| &bucket.slots[index])
    }

    /// Like [`Flat::find`], but mutable. The item's hash must not change.
    pub fn find_mut(&mut self, hash: u64, equal: impl FnMut(&T) -> bool) -> Option<&mut T> {
        let bucket = self.bucket_mut(hash)?;
        bucket.find_slot(hash, equal).map(|index| &mut bucket.slots[index])
    }

    /// Returns all items in arbitrary order, if the table has never held more than `most`. A table that was once larger
    /// keeps its capacity, which would be slow to scan.
    #[inline]
    pub fn all_if_few(&self, most: usize) -> Option<impl Iterator<Item = &T>> {
        let slots: &[T] = match &*self.buckets {
            [] => &[],
            [only] if only.slots.len() <= 2 * most => &only.slots,
            _ => return None,
        };
        Some(slots.iter().filter(|item| **item != T::VACANT))
    }

    /// Adds an item that is not yet present. `hash_of` returns the hash of any stored item.
    pub fn insert(&mut self, hash: u64, item: T, hash_of: impl Fn(&T) -> u64) {
        if self.buckets.is_empty() {
            self.buckets.push(Bucket { depth: 0, count: 0, slots: Box::default() });
            self.directory.push(0);
        }
        while self.bucket(hash).is_some_and(|bucket| bucket.should_split(&hash_of)) {
            self.split(self.directory[directory_bits(hash) & ((1 << self.depth) - 1)], &hash_of);
        }
        self.bucket_mut(hash).expect("there is a bucket").insert(hash, item, &hash_of);
    }

    fn split(&mut self, number: u32, hash_of: &impl Fn(&T) -> u64) {
        let depth = self.buckets[number as usize].depth;
        if depth == self.depth {
            self.directory.extend_from_within(..);
            self.depth += 1;
        }
        let empty = || Bucket { depth: depth + 1, count: 0, slots: vec![T::VACANT; 2 * MAX_BUCKET_ITEMS].into() };
        let (mut low, mut high) = (empty(), empty());
        for item in self.buckets[number as usize].slots.iter().filter(|item| **item != T::VACANT) {
            let hash = hash_of(item);
            let half = if directory_bits(hash) >> depth & 1 == 0 { &mut low } else { &mut high };
            half.insert(hash, *item, hash_of);
        }
        self.buckets[number as usize] = low;
        let new = self.buckets.len() as u32;
        self.buckets.push(high);
        for (bits, bucket) in self.directory.iter_mut().enumerate() {
            if *bucket == number && bits >> depth & 1 == 1 {
                *bucket = new;
            }
        }
    }

    /// Removes the item that satisfies `equal`, and returns whether there was one.
    pub fn remove(&mut self, hash: u64, equal: impl FnMut(&T) -> bool, hash_of: impl Fn(&T) -> u64) -> bool {
        let Some(bucket) = self.bucket_mut(hash) else { return false };
        bucket.find_slot(hash, equal).map(|index| bucket.remove(index, &hash_of)).is_some()
    }

    /// Returns the allocated memory in bytes.
    pub fn memory_usage(&self) -> usize {
        let slots: usize = self.buckets.iter().map(|bucket| size_of_val(&*bucket.slots)).sum();
        slots + self.buckets.capacity() * size_of::<Bucket<T>>() + self.directory.capacity() * size_of::<u32>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash_number;
    use enroute_testkit::Random;
    use std::collections::BTreeSet;

    #[test]
    fn only_a_table_that_stayed_small_lists_its_items() {
        let hash = |item: &(u32, u32)| hash_number(item.0.into(), 7);
        let mut table = Flat::<(u32, u32)>::default();
        assert_eq!(table.all_if_few(16).map(Iterator::count), Some(0));
        for number in 0..1_000 {
            table.insert(hash(&(number, 0)), (number, 0), hash);
            let all = table.all_if_few(16).map(|all| all.map(|item| item.0).collect::<BTreeSet<u32>>());
            assert_eq!(all, (number < 16).then(|| (0..=number).collect()));
        }
        assert!((1..1_000).all(|number| table.remove(hash(&(number, 0)), |item| item.0 == number, hash)));
        assert_eq!(table.all_if_few(16).map(Iterator::count), None);
    }

    #[test]
    fn holds_what_was_inserted_and_not_removed() {
        let number_of = |item: &(u32, u32)| u64::from(item.0);
        // The masks give good hashes, many collisions, and only collisions.
        for mask in [u64::MAX, 31, 0] {
            let hash = |item: &(u32, u32)| hash_number(number_of(item), 7) & mask;
            let (mut table, mut model, mut random) = (Flat::<(u32, u32)>::default(), BTreeSet::new(), Random(1));
            for step in 0..12_000 {
                let number = random.below(if step < 6_000 { 900 } else { 300 }) as u32;
                let item = (number, number ^ 1);
                let found = table.find(hash(&item), |other| *other == item).copied();
                assert_eq!(found, model.contains(&number).then_some(item));
                if model.insert(number) {
                    table.insert(hash(&item), item, hash);
                } else {
                    model.remove(&number);
                    table.remove(hash(&item), |other| *other == item, hash);
                }
            }
            for number in 0..900 {
                let item = (number, number ^ 1);
                assert_eq!(table.find(hash(&item), |other| *other == item).is_some(), model.contains(&number));
            }
        }
    }

    #[test]
    fn equal_hashes_do_not_grow_the_directory() {
        let mut table = Flat::default();
        for number in 0..3_000_u32 {
            table.insert(5, number, |_| 5);
        }
        assert_eq!((table.find(5, |&item| item == 2_999), table.depth), (Some(&2_999), 0));
    }

    #[test]
    fn buckets_are_split() {
        let hash = |item: &(u32, u32)| hash_number(item.0.into(), 7);
        let mut table = Flat::<(u32, u32)>::default();
        for number in 0..20_000 {
            table.insert(hash(&(number, 0)), (number, 0), hash);
        }
        assert!(table.depth >= 5, "{}", table.depth);
        assert!((0..20_000).all(|number| table.find(hash(&(number, 0)), |item| item.0 == number).is_some()));
        assert!((0..20_000).all(|number| table.remove(hash(&(number, 0)), |item| item.0 == number, hash)));
        assert!(
            table
                .buckets
                .iter()
                .all(|bucket| bucket.count == 0 && bucket.slots.iter().all(|&item| item == Item::VACANT))
        );
    }
}
