//! The keys of one owner, oldest first.
//!
//! They are kept in chunks. The queue therefore grows without moving, a checkpoint can share it, and forgotten keys
//! free whole allocations, which the allocator can return to the system.

use super::KeyEntry;
use crate::Position;
use std::collections::VecDeque;
use std::sync::Arc;

const CHUNK_KEYS: usize = 512;
/// Numbers wrap around within this mask, because a [`Directory`](enroute_collections::Directory) cannot hold `u32::MAX`.
const NUMBER_MASK: u32 = u32::MAX >> 1;

pub(super) type Chunk = Arc<VecDeque<KeyEntry>>;

/// Each entry has a number, which does not change while it is in the queue.
#[derive(Clone, Debug, Default)]
pub(super) struct Queue {
    /// No chunk is empty, and all but the first and the last are full.
    chunks: VecDeque<Chunk>,
    first_number: u32,
    len: usize,
    /// Whether the owner is one of those of the [imports](super::Imports).
    pub(super) is_import: bool,
}

impl Queue {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn oldest(&self) -> Option<&KeyEntry> {
        self.chunks.front()?.front()
    }

    pub(super) fn oldest_position(&self) -> Option<Position> {
        self.oldest().map(|(_, at)| *at)
    }

    pub(super) fn get(&self, number: u32) -> Option<&KeyEntry> {
        let index = (number.wrapping_sub(self.first_number) & NUMBER_MASK) as usize;
        let first = self.chunks.front()?;
        match index.checked_sub(first.len()) {
            Some(index) => self.chunks.get(1 + index / CHUNK_KEYS)?.get(index % CHUNK_KEYS),
            None => first.get(index),
        }
    }

    /// Returns the entry's number.
    pub(super) fn push(&mut self, entry: KeyEntry) -> u32 {
        match self.chunks.back_mut().filter(|last| last.len() < CHUNK_KEYS) {
            Some(last) => Arc::make_mut(last).push_back(entry),
            None => self.chunks.push_back(Arc::new(VecDeque::from([entry]))),
        }
        self.len += 1;
        self.number_at(self.len - 1)
    }

    /// Removes the oldest entry, and returns it with its number.
    pub(super) fn pop(&mut self) -> Option<(u32, KeyEntry)> {
        let first = Arc::make_mut(self.chunks.front_mut()?);
        let oldest = (self.first_number, first.pop_front()?);
        self.len -= 1;
        if first.is_empty() {
            self.chunks.pop_front();
            self.chunks.shrink_to(2 * self.chunks.len());
        } else if first.capacity() > 2 * self.len + 2 {
            // Otherwise every owner that once had many keys would keep a whole chunk.
            first.shrink_to_fit();
        }
        self.first_number = self.number_at(1);
        Some(oldest)
    }

    /// The entries with their numbers.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, &KeyEntry)> {
        let entries = self.chunks.iter().flat_map(|chunk| chunk.iter());
        entries.enumerate().map(|(index, entry)| (self.number_at(index), entry))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut KeyEntry> {
        self.chunks.iter_mut().flat_map(|chunk| Arc::make_mut(chunk).iter_mut())
    }

    pub(super) fn chunks(&self) -> impl Iterator<Item = &Chunk> {
        self.chunks.iter()
    }

    fn number_at(&self, index: usize) -> u32 {
        self.first_number.wrapping_add(index as u32) & NUMBER_MASK
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::entry;
    use super::*;

    #[test]
    fn numbers_find_their_entries_across_chunks_and_the_end_of_the_numbers() {
        let mut queue = Queue { first_number: NUMBER_MASK - 700, ..Queue::default() };
        let mut list = VecDeque::new();
        for number in 0..2_000 {
            list.push_back((queue.push(entry(0, number)), entry(0, number)));
            if number % 3 == 0 {
                assert_eq!(queue.pop(), list.pop_front());
            }
        }
        assert!(list.iter().all(|(number, entry)| queue.get(*number) == Some(entry)));
        assert!(queue.iter().map(|(number, entry)| (number, *entry)).eq(list.iter().copied()));
        while list.len() > 1 {
            let (number, entry) = list.pop_front().unwrap();
            assert_eq!(queue.pop(), Some((number, entry)));
            assert_eq!(queue.get(number), None);
        }
        assert!(queue.chunks().all(|chunk| chunk.capacity() <= 4));
    }
}
